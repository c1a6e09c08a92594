package planner_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// change recommends a size to pods that may have been resized before, and confirms what they get.
func (s *service) change(cpuMillis int32, memory int64) {
	r := s.recommend(cpuMillis, memory, none)
	r.Current, r.CurrentLimits = pods.SizeOf(asked(s.pod(0))).ToAPI(s.describe())
	s.run(time.Minute)
	r.Target, r.TargetLimits = pods.SizeOf(asked(s.pod(0))).ToAPI(s.describe())
	s.confirm()
}

// nextInit replaces the first replica, and returns the size of its last init container. The agent does not act meanwhile.
func (w *workload) nextInit() pods.Size {
	w.drain(0)
	w.Step(w.Now().Add(tick))
	return lastInit(&w.pod(0).Spec)
}

func lastInit(spec *corev1.PodSpec) pods.Size {
	return pods.SizeOf(spec.InitContainers[len(spec.InitContainers)-1].Resources)
}

func TestInitContainerFollowsInTheResourcesThatWereDeclaredAlike(t *testing.T) {
	declared := func(init corev1.ResourceRequirements) func(*setup) { return func(c *setup) { c.init = &init } }
	for name, test := range map[string]struct {
		setup  func(*setup)
		memory int64
		gets   corev1.ResourceRequirements
	}{
		"less":              {withFollower, 512, resources(300, 0, 512, 512)},
		"more":              {withFollower, 2048, resources(300, 0, 2048, 2048)},
		"only memory":       {declared(resources(100, 0, 1024, 1024)), 512, resources(100, 0, 512, 512)},
		"only CPU":          {declared(resources(500, 0, 64, 64)), 512, resources(300, 0, 64, 64)},
		"another limit":     {declared(resources(100, 0, 1024, 4096)), 2048, resources(100, 0, 1024, 4096)},
		"an operator's pod": {underPostgres, 512, resources(300, 0, 512, 512)},
		"a DaemonSet":       {all(ofKind(pods.DaemonSet), onNodes(2048, 2048, 2048), withFollower), 512, resources(300, 0, 512, 512)},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, test.setup)
			db.change(300, test.memory)
			require.Equal(t, planner.Done, db.last.Outcome, db.last.Reason)
			require.Equal(t, []int64{test.memory, test.memory, test.memory}, db.memory())
			require.Equal(t, pods.SizeOf(test.gets), db.nextInit())
			require.Zero(t, db.disruptions())
		})
	}
}

func TestInitContainerKeepsFollowingAfterFurtherResizes(t *testing.T) {
	for _, change := range []func(*setup){withFollower, underPostgres} {
		db := newService(t, change)
		db.change(500, 900)
		db.nextInit()
		for _, memory := range []int64{800, 700, 600} {
			db.change(500, memory)
			require.Equal(t, []int64{memory, memory, memory}, db.memory(), db.last.Reason)
		}
		require.Equal(t, pods.SizeOf(resources(500, 0, 600, 600)), db.nextInit())
	}
}

func TestInitContainerWithItsOwnSizeDoesNotFollowOnceTheServiceHasThatSize(t *testing.T) {
	for template, strategy := range map[int64]func(*setup){1024: nil, 800: onDelete} { // Under OnDelete, the template gets that size too.
		db := newService(t, func(c *setup) { c.init = new(resources(0, 0, 800, 800)) }, strategy)
		db.change(500, 800)
		require.Equal(t, template, memoryOf(db.template()))
		db.nextInit()
		db.change(500, 512)
		require.Equal(t, []int64{800, 800, 800}, db.memory())
		require.Contains(t, db.last.Reason, "reserve 800Mi for the init container prepare")
		require.Equal(t, pods.SizeOf(resources(0, 0, 800, 800)), db.nextInit())
	}
}

func TestInitContainerFollowsNeitherASidecarNorTheNoteOfAReleasedAgent(t *testing.T) {
	db := newService(t, withFollower)
	r := db.recommend(500, 2048, none)
	r.Service, r.Workload.Container = r.GetService()+":"+container, container
	db.run(time.Minute)
	require.EqualValues(t, 2048, db.nextMemory())
	require.Equal(t, pods.SizeOf(db.template()), db.nextInit())

	db = newService(t, withFollower)
	db.change(500, 2048)
	db.annotate(kube.NotePrefix+container, strings.Replace(db.object().GetAnnotations()[kube.NotePrefix+container], `,"main":true`, "", 1))
	require.EqualValues(t, 2048, db.nextMemory())
	require.Equal(t, pods.SizeOf(db.template()), db.nextInit())
}

func TestInitContainerFollowsTheTemplateAndItsRollback(t *testing.T) {
	db := newService(t, withFollower)
	db.recommend(500, 512, rolling).NeedsRestart = true
	db.run(5 * time.Second)
	require.Equal(t, pods.SizeOf(resources(500, 0, 512, 512)), lastInit(&simcluster.TemplateOf(db.object()).Spec))
	db.setLimitRange(db.namespace, 700, 0) // New pods are refused.
	db.run(2 * time.Minute)
	require.Equal(t, pods.SizeOf(resources(500, 0, 1024, 1024)), lastInit(&simcluster.TemplateOf(db.object()).Spec))
	require.Equal(t, []int64{1024, 1024, 1024}, db.memory())
}

func TestPodWhoseFollowerIsKilledIsReplacedAfterTheRaise(t *testing.T) {
	db := newService(t, withFollower)
	db.change(500, 512)
	db.SetProgram("prod/db-0/prepare", simcluster.Program{Memory: 800 * mi})
	db.nextInit()
	stuck := db.pod(0)
	db.run(time.Minute)
	require.Zero(t, db.evictions(), "its successor would be killed too")

	r := db.recommend(500, 1024, none)
	r.Current, r.CurrentLimits = pods.SizeOf(asked(stuck)).ToAPI(db.describe())
	r.Reasons = reasons(reason.ScaleDownReverted)
	for range 6 {
		db.step(byAdmission)
	}
	require.Nil(t, db.pod(0))
	db.run(time.Minute)
	require.EqualValues(t, 1024, memoryOf(db.pod(0).Spec.InitContainers[0].Resources))
	require.Zero(t, db.disruptions())
}

func TestInitContainerGetsNoBoost(t *testing.T) {
	db := serviceWith(t, half, withFollower)
	db.change(300, 512)
	db.recommendation.StartupBoost = threefold
	db.holdStart()
	require.Equal(t, pods.SizeOf(resources(300, 300, 512, 512)), db.nextInit())
	require.Equal(t, cpu{900, 900}, cpuOf(db.pod(0)))
}

func TestPodThatFindsNoNodeWithARaisedInitContainerIsReplaced(t *testing.T) {
	db := newService(t, withFollower)
	db.change(500, 2048)
	db.setNodeMemory(0, 5500)
	db.drain(0)
	db.run(2 * time.Minute)
	require.Equal(t, []int64{1024, 2048, 2048}, db.memory())
}

// Each case has a pod that does not start after a scale-down, and then the size from before again.
func TestPodThatDoesNotStartIsReplacedOnlyIfItsSuccessorWould(t *testing.T) {
	killing := func(name string) func(*service) {
		return func(db *service) { db.SetProgram("prod/db-0/"+name, simcluster.Program{Memory: 800 * mi}) }
	}
	for name, test := range map[string]struct {
		before, after func(*service)
		target        int64
		evictions     int
	}{
		"its follower is killed":              {killing("prepare"), nil, 900, 1},
		"that of its successor is killed too": {killing("prepare"), nil, 700, 1},
		"another init container is":           {killing("init"), nil, 900, 0},
		"it has no node":                      {func(db *service) { db.Cordon(db.Nodes()[0]) }, nil, 900, 0},
		"a new pod would not get the size":    {killing("prepare"), withoutWebhook, 900, 0},
		"it would, from the template":         {killing("prepare"), withoutWebhook, 1024, 1},
		"it has started after all": {killing("prepare"), func(db *service) {
			db.SetProgram("prod/db-0/prepare", simcluster.Program{})
			db.Step(db.Now().Add(tick))
		}, 900, 0},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, withReplicas(2), withFollower, func(c *setup) { c.initMemory = 100 })
			db.change(500, 512)
			db.do(test.before)
			db.nextInit()
			db.do(test.after)
			r := db.recommend(500, test.target, none)
			r.Current, r.CurrentLimits = pods.SizeOf(resources(500, 0, 512, 512)).ToAPI(db.describe())
			db.run(30 * time.Second)
			require.Equal(t, test.evictions, db.evictions())
		})
	}
}

func TestPodThatDoesNotStartLeavesItsFullNodeOnlyIfItMayMove(t *testing.T) {
	for disruption, evictions := range map[tidemarkv1.Disruption]int{none: 0, rolling: 1} {
		db := onFullNode(t, withFollower, owned)
		db.SetProgram("prod/db-0/prepare", simcluster.Program{Memory: 1100 * mi})
		db.nextInit()
		db.recommend(500, 1280, disruption)
		db.run(30 * time.Second)
		require.Equal(t, evictions, db.evictions())
	}
}

func TestOnlyAFollowerShrinksInPlace(t *testing.T) {
	for name, test := range map[string]struct {
		setup    func(*setup)
		features []string
		resizes  int
	}{
		"a follower":            {withFollower, []string{simcluster.ResizesInitContainers}, 2},
		"on a node that cannot": {withFollower, nil, 1},
		"one with its own size": {func(c *setup) { c.init = new(resources(900, 0, 100, 100)) }, []string{simcluster.ResizesInitContainers}, 1},
		"that of an operator":   {ofKind(postgres), []string{simcluster.ResizesInitContainers}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, withReplicas(1), test.setup, func(c *setup) { c.nodeFeatures = test.features })
			db.recommend(500, 512, none)
			db.run(20 * time.Second)
			require.Len(t, db.resized(), test.resizes)
			require.NotContains(t, db.Story(time.Time{}), "rejects")
		})
	}
}

func TestInitContainerDoesNotFollowASidecarOfItsSizeIntoTheTemplate(t *testing.T) {
	proxy := newService(t, withSidecar, func(c *setup) { c.init = new(resources(100, 100, 128, 128)) }).follow(sidecar)
	proxy.recommend(100, 64, rolling).NeedsRestart = true
	proxy.run(tick)
	require.Equal(t, 1, proxy.templateChanges())
	require.Equal(t, pods.SizeOf(*proxy.init), lastInit(&simcluster.TemplateOf(proxy.object()).Spec))
}

func TestPodShrinksOnlyAsFarAsALimitRangeAdmitsItsSuccessor(t *testing.T) {
	db := newService(t, withReplicas(1), withFollower) // The init container keeps the present pod above the minimum.
	db.do(reading(func(known *planner.Constraints) {
		known.LimitRanges = []corev1.LimitRange{{Spec: corev1.LimitRangeSpec{Limits: []corev1.LimitRangeItem{
			{Type: corev1.LimitTypePod, Min: resources(400, 0, 0, 0).Requests},
		}}}}
	}))
	db.change(200, 1024)
	db.requireCPU(cpu{400})
}

func TestInitContainerWithItsOwnSizeDoesNotFollowOnceTheFieldHasThatSize(t *testing.T) {
	db := newService(t, underPostgres, withReplicas(2), func(c *setup) { c.init = new(resources(0, 0, 800, 800)) })
	db.recommend(500, 800, rolling)
	db.run(time.Minute)
	require.EqualValues(t, 800, memoryOf(db.template()))
	db.change(500, 512)
	require.Equal(t, pods.SizeOf(resources(0, 0, 800, 800)), db.nextInit())
}
