package planner_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// startBoosted replaces the first replica under a policy with a boost. The new pod stays unready until finishStart.
func (s *service) startBoosted(boost *tidemarkv1.StartupBoost) {
	s.surge(cpuIn(s.template()), cpuIn(s.template())).StartupBoost = boost
	s.holdStart()
	s.drain(0)
	s.run(15 * time.Second)
}

var threefold = &tidemarkv1.StartupBoost{Factor: 3}

func TestPodStartsWithTheBoostThatFitsAndCanBeTakenBack(t *testing.T) {
	for name, test := range map[string]struct {
		setup     func(*setup)
		boost     *tidemarkv1.StartupBoost
		has, gets cpu
	}{
		"a factor":         {nil, threefold, half, cpu{1500, 1500}},
		"an amount":        {nil, &tidemarkv1.StartupBoost{CpuMillis: 2000}, cpu{500, 1000}, cpu{2500, 3000}},
		"no limit":         {nil, &tidemarkv1.StartupBoost{CpuMillis: 2000}, cpu{500}, cpu{2500}},
		"no request":       {nil, &tidemarkv1.StartupBoost{CpuMillis: 2000}, cpu{}, cpu{}},
		"to whole cores":   {nil, &tidemarkv1.StartupBoost{Factor: 4}, half, cpu{1999, 1999}},
		"from whole cores": {nil, threefold, one, one},
		"CloudNativePG":    {underPostgres, threefold, half, cpu{1500, 1500}},
		"a quota":          {withCPUQuota(1800), threefold, half, cpu{800, 800}},
		"full nodes":       {func(c *setup) { c.freeCPU = 900 }, threefold, half, half},
		"a restart":        {restartsForCPU, threefold, half, half},
		"a broker":         {ofKind(kafka), threefold, half, half},
	} {
		t.Run(name, func(t *testing.T) {
			db := serviceWith(t, test.has, test.setup)
			db.startBoosted(test.boost)
			require.Equal(t, test.gets, cpuIn(granted(db.pod(0))))
			db.finishStart()
			db.run(10 * time.Second)
			db.requireCPU(test.has)
			require.Empty(t, db.object().GetAnnotations())
		})
	}
}

func TestBoostEndsOnTimeWhateverTheServerSays(t *testing.T) {
	for name, change := range map[string]func(*service){
		"a hold":         (*service).hold,
		"an outage":      func(db *service) { db.agent.Pause = agent.PausedByOutage },
		"another policy": func(db *service) { db.recommendation.StartupBoost = nil },
		"nothing":        func(db *service) { db.recommendation = nil },
	} {
		t.Run(name, func(t *testing.T) {
			db := serviceWith(t, half)
			db.startBoosted(&tidemarkv1.StartupBoost{Factor: 3, Duration: durationpb.New(time.Minute)})
			change(db)
			db.finishStart()
			db.run(55 * time.Second)
			require.Equal(t, cpu{1500, 1500}, cpuOf(db.pod(0)))
			require.Equal(t, 10*time.Second, db.step(byEvent).Revisit)
			db.run(15 * time.Second)
			db.requireCPU(half)
		})
	}
}

func TestForgedBoostGivesAPodNoCPU(t *testing.T) {
	for name, value := range map[string]string{
		kube.BoostPrefix + "db":  `{"request": 8000, "limit": 8000, "boostedRequest": 1500, "boostedLimit": 1500}`,
		kube.BoostKeptAnnotation: "2100-01-01T00:00:00Z",
	} {
		t.Run(name, func(t *testing.T) {
			db := serviceWith(t, half, nil)
			db.startBoosted(threefold)
			db.editPod(0, func(pod *corev1.Pod) { pod.Annotations[name] = value })
			db.finishStart()
			db.run(time.Minute)
			db.requireCPU(half)
		})
	}
}

func TestBoostOfAPodThatIsNeverReadyEnds(t *testing.T) {
	db := serviceWith(t, half)
	db.startBoosted(threefold)
	db.run(9 * time.Minute)
	require.Equal(t, cpu{1500, 1500}, cpuOf(db.pod(0)))
	db.run(2 * time.Minute)
	db.requireCPU(half)
}

func TestHeldServiceGetsNoBoost(t *testing.T) {
	db := serviceWith(t, half)
	db.surge(half, half).StartupBoost = threefold
	db.hold()
	db.holdStart()
	db.drain(0)
	db.run(15 * time.Second)
	db.requireCPU(half)
}

func TestBoostIsNoPartOfAnotherChange(t *testing.T) {
	for name, test := range map[string]struct {
		change     func(*service)
		gets, next cpu
	}{
		"a rescue":                   {func(db *service) { db.rescue(0, 1100, 1280, rolling) }, half, half},
		"a raise":                    {func(db *service) { db.recommend(700, 1024, rolling) }, cpu{700, 700}, cpu{700, 700}},
		"a scale-down":               {func(db *service) { db.recommend(300, 512, rolling) }, cpu{300, 300}, cpu{300, 300}},
		"a surge to the same amount": {func(db *service) { db.surge(half, cpu{1500, 1500}) }, cpu{1500, 1500}, half},
	} {
		t.Run(name, func(t *testing.T) {
			db := serviceWith(t, half)
			db.startBoosted(threefold)
			test.change(db)
			db.run(time.Minute)
			require.Equal(t, cpu{1500, 1500}, cpuOf(db.pod(0)))
			db.finishStart()
			db.run(time.Minute)
			db.requireCPU(test.gets)
			require.Equal(t, test.next, db.nextCPU())
			require.Equal(t, planner.Done, db.last.Outcome, db.last.Reason)
		})
	}
}

func TestBoostThatHasEndedIsRemovedFromThePodIfTheAgentMay(t *testing.T) {
	for _, mayPatch := range []bool{true, false} {
		db := serviceWith(t, half)
		db.agent.MayPatchPods = mayPatch
		db.startBoosted(threefold)
		db.finishStart()
		db.run(time.Minute)
		require.Equal(t, mayPatch, kube.ReadBoost(db.pod(0).Annotations, container) == nil)
		db.surge(half, cpu{1500, 1500})
		db.run(time.Minute)
		db.requireCPU(cpu{1500, 1500})
	}
}

func TestBoostThatAKubeletKeepsIsNoSizeAndIsLeftAlone(t *testing.T) {
	for name, change := range map[string]func(*service){
		"a scale-down":      func(db *service) { db.recommend(300, 1024, rolling) },
		"a raise within it": func(db *service) { db.recommend(700, 1024, rolling) },
		"a raise beyond it": func(db *service) { db.recommend(1700, 1024, rolling) },
		"a surge":           func(db *service) { db.surge(half, cpu{1700, 1700}) },
	} {
		t.Run(name, func(t *testing.T) {
			db := serviceWith(t, half, withReplicas(1), refusing(corev1.PodReasonInfeasible))
			db.startBoosted(threefold)
			db.finishStart()
			db.run(time.Minute)
			require.EqualValues(t, 500, planner.SmallestSize(db.snapshot(byEvent)).GetCpuMillis())
			generation := db.pod(0).Generation
			change(db)
			db.run(5 * time.Minute)
			require.Equal(t, planner.Refuse, db.last.Outcome)
			require.Contains(t, db.last.Reason, "the node of the pod db-0")
			require.Equal(t, generation, db.pod(0).Generation, "the kubelet is not asked again")
			require.Equal(t, half, db.nextCPU())
		})
	}
}

func TestBoostThatAKubeletKeepsIsNotGivenAgain(t *testing.T) {
	db := serviceWith(t, half, refusing(corev1.PodReasonInfeasible))
	db.startBoosted(threefold)
	db.finishStart()
	db.run(time.Minute)
	require.Nil(t, kube.Condition(db.pod(0), corev1.PodResizePending), "it would block a rescue")
	db.startBoosted(threefold)
	db.requireCPU(half)

	db.Step(db.Now().Add(25 * time.Hour)) // What the node can do does not change overnight.
	db.startBoosted(threefold)
	db.requireCPU(half)
}

func TestPodGetsNoBoostThatCouldKeepItFromStartingOrStayForGood(t *testing.T) {
	keptOn := func(node string) func(*service) {
		return func(db *service) {
			kept := &kube.Failure{Nodes: []string{node}, Until: metav1.NewTime(db.Now().Add(time.Hour))}
			require.NoError(t, db.setNote(&kube.Note{Size: db.template(), Template: db.template(), FixedCPU: kept}))
		}
	}
	refusedRecently := func(db *service) {
		refusal := &kube.Failure{Until: metav1.NewTime(db.Now().Add(time.Hour))}
		require.NoError(t, db.setNote(&kube.Note{Size: db.template(), Template: db.template(), TemporaryFailure: refusal}))
	}
	selecting := func(label, value string) func(*setup) {
		return withPod(func(pod *corev1.Pod) { pod.Spec.NodeSelector = map[string]string{label: value} })
	}
	onSystem := func(name corev1.OSName) func(*setup) {
		return withPod(func(pod *corev1.Pod) { pod.Spec.OS = &corev1.PodOS{Name: name} })
	}
	unknownNodes := reading(func(known *planner.Constraints) { known.Nodes = nil })
	burstable := sized(resources(500, 1000, 1024, 1024))
	for name, test := range map[string]struct {
		setup   func(*setup)
		changes []func(*service)
		request int64
	}{
		"Linux":                        {onSystem(corev1.Linux), nil, 1500},
		"Windows":                      {onSystem(corev1.Windows), nil, 500},
		"a pod that names its node":    {withPod(func(pod *corev1.Pod) { pod.Spec.NodeName = "node-0" }), nil, 500},
		"a workload that opts out":     {nil, steps(func(db *service) { db.annotate(kube.OptOutAnnotation, "true") }), 500},
		"a VPA":                        {nil, steps(reading(func(known *planner.Constraints) { known.Vertical = &kube.Autoscaler{} })), 500},
		"a LimitRange":                 {nil, steps(limitingCPU(corev1.LimitRangeItem{Max: resources(800, 0, 0, 0).Requests})), 800},
		"small nodes":                  {nil, steps(reading(func(known *planner.Constraints) { known.Nodes = []corev1.Node{smallNode()} })), 900},
		"a kubelet has just refused":   {nil, steps(refusedRecently), 500},
		"a node has kept one":          {nil, steps(keptOn("node-1")), 500},
		"the nodes are unknown":        {nil, steps(unknownNodes), 500},
		"a node that it cannot get":    {selecting(corev1.LabelHostname, "node-0"), steps(keptOn("node-1")), 1500},
		"a pod that gets no own cores": {burstable, steps(keptOn("node-1")), 1500},
	} {
		t.Run(name, func(t *testing.T) {
			db := serviceWith(t, half, withReplicas(1), test.setup)
			db.surge(cpuIn(db.template()), cpuIn(db.template())).StartupBoost = threefold
			db.do(test.changes...)
			db.drain(0)
			db.Step(db.Now().Add(tick))
			require.Equal(t, test.request, cpuOf(db.pod(0))[0])
			require.Equal(t, test.request != 500, db.pod(0).Annotations[kube.BoostPrefix+container] != "")
		})
	}
}

func smallNode() corev1.Node {
	return corev1.Node{Status: corev1.NodeStatus{Allocatable: resources(900, 0, 4096, 0).Requests}}
}

// limitingCPU adds a LimitRange with one item for containers.
func limitingCPU(item corev1.LimitRangeItem) func(*service) {
	item.Type = corev1.LimitTypeContainer
	return func(db *service) {
		db.create(&corev1.LimitRange{ObjectMeta: metav1.ObjectMeta{Namespace: db.namespace, Name: "cores"}, Spec: corev1.LimitRangeSpec{Limits: []corev1.LimitRangeItem{item}}})
	}
}

func TestBoostOfAPodThatWaitsForAnythingButRoomStays(t *testing.T) {
	db := serviceWith(t, half, onNodes(4096))
	db.avoid("node-0")
	db.startBoosted(threefold)
	require.Equal(t, cpu{1500, 1500}, cpuOf(db.pod(0)))
}

func TestPodGetsNoBoostThatTheAgentCouldNotTakeBack(t *testing.T) {
	for name, test := range map[string]struct {
		change    func(*planner.Snapshot, *corev1.Pod)
		isBoosted bool
	}{
		"it could":               {func(*planner.Snapshot, *corev1.Pod) {}, true},
		"of a CronJob":           {func(s *planner.Snapshot, _ *corev1.Pod) { s.Workload.Kind = pods.CronJob }, false},
		"with a size of its own": {func(_ *planner.Snapshot, pod *corev1.Pod) { pod.Spec.Resources = new(resources(500, 0, 1024, 0)) }, false},
		"for a node with Windows": {func(s *planner.Snapshot, pod *corev1.Pod) {
			s.Constraints.Nodes, pod.Spec.NodeSelector = nil, map[string]string{corev1.LabelOSStable: "windows"}
		}, false},
		"of an unknown resource": {func(s *planner.Snapshot, _ *corev1.Pod) {
			s.Workload.Operated = &pods.Operated{Err: errors.New("forbidden")}
		}, false},
		"that a quota leaves nothing of": {func(s *planner.Snapshot, _ *corev1.Pod) {
			s.Constraints.Quotas = []corev1.ResourceQuota{*simcluster.NewQuota("prod", "team", simcluster.Size{CPURequest: 500})}
		}, false},
	} {
		db := serviceWith(t, half, withReplicas(1))
		db.surge(half, half).StartupBoost = threefold
		snapshot, pod := db.snapshot(byEvent), &corev1.Pod{Spec: *simcluster.TemplateOf(db.object()).Spec.DeepCopy()}
		db.readConstraints(snapshot)
		test.change(snapshot, pod)
		require.Equal(t, test.isBoosted, planner.Boost(snapshot, pod, db.Now()) != nil, name)
	}
}

func TestBoostIsNotReportedAsTheSizeOfAService(t *testing.T) {
	db := serviceWith(t, half, withReplicas(1))
	db.startBoosted(threefold)
	require.EqualValues(t, 500, planner.SmallestSize(db.snapshot(byEvent)).GetCpuMillis())
}
