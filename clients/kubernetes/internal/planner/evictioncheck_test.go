package planner_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

func TestOnlyTheEvictionCheckMakesAnEviction(t *testing.T) {
	own, err := filepath.Glob("*.go")
	require.NoError(t, err)
	ofAgent, err := filepath.Glob("../../*.go")
	require.NoError(t, err)
	var makers []string
	for _, name := range append(own, ofAgent...) {
		source, err := os.ReadFile(name)
		require.NoError(t, err)
		if !strings.HasSuffix(name, "_test.go") && strings.Contains(string(source), "EvictPod{") {
			makers = append(makers, name)
		}
	}
	require.Equal(t, []string{"evictioncheck.go"}, makers)
}

func requesting(name corev1.ResourceName) func(*corev1.Pod) {
	return func(pod *corev1.Pod) { pod.Spec.Containers[0].Resources.Requests[name] = resource.MustParse("1") }
}

func withAllocatable(name corev1.ResourceName, amount string) func(*service) {
	return func(db *service) {
		for i := range db.Nodes() {
			db.editNode(i, func(node *corev1.Node) { node.Status.Allocatable[name] = resource.MustParse(amount) })
		}
	}
}

func underKarpenter(db *service) {
	for i := range db.Nodes() {
		db.editNode(i, func(node *corev1.Node) { node.Labels[simcluster.NodePoolLabel] = "default" })
	}
}

func spreading(when corev1.UnsatisfiableConstraintAction) func(*setup) {
	return withPod(func(pod *corev1.Pod) {
		pod.Spec.TopologySpreadConstraints = []corev1.TopologySpreadConstraint{{MaxSkew: 1, TopologyKey: corev1.LabelHostname, WhenUnsatisfiable: when}}
	})
}

func withHighPriority(c *setup) {
	withPod(func(pod *corev1.Pod) { pod.Spec.Priority = new(int32(1000)) })(c)
}

func TestRoomIsCertainOnlyIfEachConstraintIsEvaluated(t *testing.T) {
	const gpu, noRoom = "nvidia.com/gpu", "no other node is known to have room, and it still serves"
	beside := func(change func(*corev1.Pod)) func(*service) {
		return func(db *service) { db.addPod("node-1", 1, 0, change) }
	}
	inProd := func(affinity *corev1.Affinity) func(*service) {
		return beside(func(pod *corev1.Pod) {
			pod.Namespace, pod.Labels, pod.Spec.Affinity = "prod", map[string]string{"app": "cache"}, affinity
		})
	}
	avoiding := func(name string) func(*setup) {
		return withPod(func(pod *corev1.Pod) { pod.Spec.Affinity = simcluster.OnePerNode(name) })
	}
	volumeLabelled := func(label, zones string) func(*setup) {
		return withVolume(planner.Volume{Labels: map[string]string{label: zones}})
	}
	inZones := func(db *service) {
		for i, zone := range []string{"a", "b"} {
			db.editNode(i, func(node *corev1.Node) { node.Labels[corev1.LabelTopologyZone] = zone })
		}
	}
	attaching := func(limit int32) func(*setup) {
		return withVolume(planner.Volume{Limits: map[string]int32{"node-1": limit}})
	}
	claiming := func(pod *corev1.Pod) {
		claim := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "other"}}
		pod.Spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: claim}}
	}
	usingFeature := withPod(func(pod *corev1.Pod) {
		pod.Spec.Containers[0].RestartPolicyRules = []corev1.ContainerRestartRule{{Action: corev1.ContainerRestartRuleActionRestartAllContainers}}
	})
	declaring := func(nodes ...int) func(*service) {
		return func(db *service) {
			for _, i := range nodes {
				db.editNode(i, func(node *corev1.Node) {
					node.Status.DeclaredFeatures = []string{"RestartAllContainersOnContainerExits"}
				})
			}
		}
	}
	withGPU := all(withPod(requesting(gpu)), preparing(withAllocatable(gpu, "1")))
	besideItself := &corev1.Affinity{PodAffinity: &corev1.PodAffinity{
		RequiredDuringSchedulingIgnoredDuringExecution: simcluster.OnePerNode("db").PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution,
	}}
	for name, test := range map[string]struct {
		setup  func(*setup)
		change func(*service)
		stays  string
	}{
		"an anti-affinity that the node meets": {avoiding("db"), inProd(nil), ""},
		"another replica is there":             {all(avoiding("db"), withReplicas(2)), nil, noRoom},
		"it avoids a pod that is there":        {avoiding("cache"), inProd(nil), noRoom},
		"a pod that is there avoids it":        {nil, inProd(simcluster.OnePerNode("db")), noRoom},
		"that pod means another namespace":     {nil, beside(func(pod *corev1.Pod) { pod.Spec.Affinity = simcluster.OnePerNode("db") }), ""},
		"another pod is about to get the node": {nil, func(db *service) {
			db.avoid("node-1")
			db.addPod("", 0, 7500, nil)
		}, noRoom},
		"a release asks for other nodes": {all(ofKind(pods.Deployment), preparing(func(db *service) { db.avoid("node-1") })), editDeployment(func(d *appsv1.DeploymentSpec) {
			d.Paused, d.Template.Spec.NodeSelector = true, map[string]string{"disk": "fast"}
		}), "its template asks for other nodes"},
		"the label of its volume names another zone": {volumeLabelled(corev1.LabelTopologyZone, "a"), inZones, noRoom},
		"the older label does":                       {volumeLabelled(corev1.LabelFailureDomainBetaZone, "a"), inZones, noRoom},
		"the label names both zones":                 {volumeLabelled(corev1.LabelTopologyZone, "a__b"), inZones, ""},
		"a pod avoids the role that it starts with": {withPod(func(pod *corev1.Pod) { pod.Labels["role"] = "replica" }), func(db *service) {
			db.editPod(0, func(pod *corev1.Pod) { pod.Labels["role"] = "primary" })
			affinity := simcluster.OnePerNode("db")
			affinity.PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution[0].LabelSelector.MatchLabels = map[string]string{"role": "replica"}
			inProd(affinity)(db)
		}, noRoom},
		"the node attaches one more volume":   {attaching(2), beside(claiming), ""},
		"it has reached its limit of volumes": {attaching(1), beside(claiming), noRoom},
		"that limit is unknown":               {withVolume(planner.Volume{LimitsErr: errors.New("forbidden")}), nil, "which could attach its volume data: forbidden"},
		"both nodes declare its feature":      {usingFeature, declaring(0, 1), ""},
		"only its own node does":              {usingFeature, declaring(0), noRoom},
		"the cluster declares no features":    {usingFeature, nil, ""},
		"a GPU is free":                       {withGPU, nil, ""},
		"the GPU is taken":                    {withGPU, beside(requesting(gpu)), noRoom},
		"the node takes no more pods":         {preparing(withAllocatable(corev1.ResourcePods, "1")), beside(nil), noRoom},
		"a spread that is preferred":          {spreading(corev1.ScheduleAnyway), nil, ""},
		"a spread that is required":           {spreading(corev1.DoNotSchedule), nil, "does not evaluate its topology spread"},
		"an affinity to pods":                 {withPod(func(pod *corev1.Pod) { pod.Spec.Affinity = besideItself }), nil, "does not evaluate its affinity"},
		"a host port":                         {withPod(func(pod *corev1.Pod) { pod.Spec.Containers[0].Ports = []corev1.ContainerPort{{HostPort: 80}} }), nil, "its host ports"},
		"another scheduler":                   {withPod(func(pod *corev1.Pod) { pod.Spec.SchedulerName = "volcano" }), nil, "its scheduler volcano"},
		"a scheduling gate":                   {withPod(func(pod *corev1.Pod) { pod.Spec.SchedulingGates = []corev1.PodSchedulingGate{{}} }), nil, "its scheduling gates"},
		"a resource claim":                    {withPod(func(pod *corev1.Pod) { pod.Spec.ResourceClaims = []corev1.PodResourceClaim{{}} }), nil, "its resource claims"},
		"an ephemeral volume":                 {mounting("tmp", "/tmp", corev1.VolumeSource{Ephemeral: &corev1.EphemeralVolumeSource{}}), nil, "its ephemeral volumes"},
	} {
		t.Run(name, func(t *testing.T) {
			db := onFullNode(t, owned, test.setup)
			db.do(test.change)
			db.killAfterServing(db.numberOf(db.pods()[0]))
			db.rescue(0, 0, 1280, rolling)
			db.run(20 * time.Second)
			require.Equal(t, test.stays == "", db.evictions() == 1, db.last.Reason)
			require.Contains(t, db.last.Reason+db.lastWatch.Warning, test.stays)
		})
	}
}

func TestReplicaThatIsKilledBeforeItIsReadyIsDownHoweverLongItRuns(t *testing.T) {
	db := onFullNode(t, withoutRoom, func(c *setup) { c.lasts, c.starts = 45*time.Second, 50*time.Second })
	db.rescue(0, 1100, 1280, rolling)
	db.within(3*time.Minute, func() bool { return db.evictions() == 1 })
}

func TestReplicaThatServesWaitsForANodeOnlyIfItsPolicyAsksAnAutoscaler(t *testing.T) {
	for name, test := range map[string]struct {
		change         func(*service)
		movesWhenShort bool
		evictions      int
	}{
		"Karpenter":               {underKarpenter, true, 1},
		"--largest-node":          {func(db *service) { db.agent.LargestNode = pods.SizeOf(resources(8000, 0, 8192, 0)) }, true, 1},
		"no autoscaler":           {nil, true, 0},
		"the policy does not ask": {underKarpenter, false, 0},
	} {
		t.Run(name, func(t *testing.T) {
			db := onFullNode(t, withoutRoom)
			db.do(test.change)
			db.killAfterServing(0)
			db.rescue(0, 0, 1280, rolling)
			db.recommendation.MovesWhenShort = test.movesWhenShort
			db.run(20 * time.Second)
			require.Equal(t, test.evictions, db.evictions(), db.last.Reason)
		})
	}
}

func TestReplicaThatHasOutgrownAllNodesNamesTheFlag(t *testing.T) {
	db := onFullNode(t, onNodes(1024))
	db.rescue(0, 1100, 1280, rolling)
	db.run(30 * time.Second)
	require.Zero(t, db.evictions())
	require.Contains(t, db.last.Reason, "pass --largest-node")
}

func TestPodThatIsDownIsNotEvictedAgainstItsPodOrInTheDark(t *testing.T) {
	twoBudgets := func(db *service) {
		second := simcluster.NewBudget("prod", "db", 1)
		db.create(second)
		second.Name = "second"
		db.create(second)
	}
	for stays, change := range map[string]func(*service){
		"the policy of its container proxy allows no restart":      func(db *service) { db.follow(sidecar).recommend(100, 128, none) },
		"its policy allows no restart":                             func(db *service) { db.recommendation.PolicyDisruption = none },
		"cannot tell whether a successor would be admitted":        reading(func(known *planner.Constraints) { known.Err = errors.New("timeout") }),
		"which does not keep the node autoscaler from evicting it": func(db *service) { db.do(underKarpenter, allowing(none)) },
		"its policy does not size its memory":                      inMode(tidemarkv1.Mode_MODE_OBSERVE_ONLY),
		"more than one PodDisruptionBudget covers it":              twoBudgets,
	} {
		t.Run(stays, func(t *testing.T) {
			db := onFullNode(t, withSidecar, onNodes(1152, 8192), owned)
			db.rescue(0, 1100, 1280, rolling)
			change(db)
			db.run(40 * time.Second)
			require.Zero(t, db.evictions())
			require.Contains(t, db.last.Reason, stays)
		})
	}
}

func TestEvictionThatKeepsFailingIsCountedOnce(t *testing.T) {
	db := onFullNode(t)
	db.do(rejecting[planner.EvictPod](errors.New("the pod has just changed")))
	db.rescue(0, 1100, 1280, rolling)
	db.run(5 * time.Minute)
	require.Less(t, db.countWrites(), 15)
	db.reject = nil
	db.within(20*time.Second, db.runs)
}

func TestRoomOfAnEvictedReplicaIsKeptFromTheAgentsRaises(t *testing.T) {
	f := newFleet(t, 1)
	db, cache := f.addApp("shop", "db", nil), f.addApp("shop", "cache", func(a *app) { a.disruption = none })
	f.pack(1000, 0)
	f.run(time.Minute)
	cache.starve()
	db.starve()
	f.within(time.Minute, func() bool { return db.evictions() == 1 })
	f.restart()
	f.run(2 * time.Minute)
	require.Equal(t, []int64{1024}, db.memory(), "it is back")

	f.addNode(nodeCPU, nodeMemory)
	f.within(90*time.Second, func() bool { return db.runs() && cache.runs() })
}

func TestTwoReplicasThatServeDoNotCountOnTheSameRoom(t *testing.T) {
	f := newFleet(t, 1)
	db, cache := f.addApp("shop", "db", nil), f.addApp("shop", "cache", nil)
	f.pack(1000, 0)
	f.addNode(nodeCPU, 2000)
	for range 2 {
		f.Step(f.Now().Add(time.Minute))
		db.crash(0)
		cache.crash(0)
	}
	f.run(25 * time.Second)
	require.Equal(t, 1, db.evictions()+cache.evictions())
}

func TestRepairLeavesNoDataBehindAndPreemptsNobody(t *testing.T) {
	inHostPath := mounting("data", "/data", corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/mnt/db"}})
	onFirstNode := withPod(func(pod *corev1.Pod) { pod.Spec.NodeSelector = map[string]string{corev1.LabelHostname: "node-0"} })
	besideAVictim := all(withHighPriority, withoutRoom, onNodes(2400))
	for name, test := range map[string]struct {
		setup     func(*setup)
		evictions int
	}{
		"a hostPath":                                          {inHostPath, 0},
		"a hostPath on the node that it names":                {all(inHostPath, onFirstNode), 1},
		"a hostPath on the only node":                         {all(inHostPath, onNodes(4096)), 1},
		"a persistent volume that is a directory of any node": {withVolume(planner.Volume{IsLocal: true}), 0},
		"an autoscaler may add a second":                      {all(inHostPath, onNodes(4096), preparing(underKarpenter)), 0},
		"a volume that cannot be read":                        {withVolume(planner.Volume{Err: errors.New("timeout")}), 0},
		"a successor that comes after the pod":                {besideAVictim, 1},
		"a successor that comes at once":                      {all(besideAVictim, ofKind(pods.Deployment)), 0},
		"that of an Argo Rollout":                             {all(besideAVictim, asRollout), 0},
		"an Argo Rollout with room":                           {all(withHighPriority, onNodes(4096), asRollout), 1},
	} {
		t.Run(name, func(t *testing.T) {
			db := onFullNode(t, withKubeletBug, onNodes(4096, 4096), test.setup)
			db.rescue(everyReplica, 1100, 1280, rolling)
			db.run(40 * time.Second)
			require.Equal(t, test.evictions, db.evictions(), db.last.Reason)
		})
	}
}

func TestKillThatTheSourceHasConfirmedEndsTheRepair(t *testing.T) {
	db := newService(t, withKubeletBug, withReplicas(1))
	db.rescue(0, 1400, 1280, rolling)
	db.recommendation.ConfirmedKillMemoryBytes = 1280 * mi
	db.run(time.Minute)
	require.Zero(t, db.evictions()+db.nudges)
}

func TestRaiseThatIsCutKeepsTheRoomForItsRepair(t *testing.T) {
	for name, bound := range map[string]func(*setup){
		"a node": onNodes(2224), "a quota": withQuota(2224), "a LimitRange": func(c *setup) { c.most = 1200 },
		"a kubelet": func(c *setup) { c.nodes, c.hidden, c.seesAllPods = []int64{3224}, 1000, false },
	} {
		t.Run(name, func(t *testing.T) {
			db := onFullNode(t, withKubeletBug, withReplicas(2), onNodes(8192), (*setup).loadsData, bound)
			db.need(0, 1100)
			for db.pod(0).Status.ContainerStatuses[0].RestartCount < 2 || db.pod(0).Status.ContainerStatuses[0].State.Running != nil {
				db.Step(db.Now().Add(tick))
			}
			db.rescue(0, 1100, 1280, none)
			db.step(byAdmission)
			db.within(90*time.Second, db.runs)
			require.Positive(t, db.nudges)
		})
	}
}

func TestNewPodGetsNoSizeWithWhichItWouldPreempt(t *testing.T) {
	rescued, declared := pods.Amount{Request: 1280 * mi, Limit: 1280 * mi}, pods.Amount{Request: 1024 * mi, Limit: 1024 * mi}
	for name, test := range map[string]struct {
		setup      func(*setup)
		secondNode int64
		gets       pods.Amount
	}{
		"no node has room":                      {nil, 1, declared},
		"its limit takes no room":               {sized(resources(500, 0, 1024, 1024)), 1, pods.Amount{Request: 1024 * mi, Limit: 1280 * mi}},
		"another node has room":                 {nil, 8192, rescued},
		"the scheduler may not allow that node": {spreading(corev1.DoNotSchedule), 8192, declared},
		"all nodes have room":                   {all(spreading(corev1.DoNotSchedule), onNodes(8192)), 8192, rescued},
		"the agent does not see all pods":       {withoutSight, 8192, declared},
	} {
		t.Run(name, func(t *testing.T) {
			db := onFullNode(t, withHighPriority, withoutRoom, test.setup)
			db.addNode(largeNodeCPU, test.secondNode)
			db.rescue(0, 1100, 1280, none)
			db.run(20 * time.Second)
			db.drain(0)
			db.Step(db.Now().Add(tick))
			require.Equal(t, test.gets, pods.SizeOf(asked(db.pod(0)))[pods.Memory])
			require.Len(t, simcluster.List[*corev1.Pod](db.Cluster, foreign), 1)
		})
	}
}

func TestReplicaThatIsDownStaysIfItsConstraintsBarItsReturn(t *testing.T) {
	ofApp := func(name string) []corev1.PodAffinityTerm {
		return simcluster.OnePerNode(name).PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution
	}
	spread := func(maxSkew int32) func(*corev1.Pod) {
		return func(pod *corev1.Pod) {
			pod.Spec.TopologySpreadConstraints = []corev1.TopologySpreadConstraint{{
				MaxSkew: maxSkew, TopologyKey: corev1.LabelHostname, WhenUnsatisfiable: corev1.DoNotSchedule, LabelSelector: ofApp("db")[0].LabelSelector,
			}}
		}
	}
	beside := func(name string) func(*corev1.Pod) {
		return func(pod *corev1.Pod) {
			pod.Spec.Affinity = &corev1.Affinity{PodAffinity: &corev1.PodAffinity{RequiredDuringSchedulingIgnoredDuringExecution: ofApp(name)}}
		}
	}
	for name, test := range map[string]struct {
		constraint func(*corev1.Pod)
		taken      int64 // of the new node's 4096 MiB
		evictions  int
	}{
		"a spread that allows two":           {spread(2), 4096, 1},
		"a spread that a new node has upset": {spread(1), 4096, 0},
		"that node has room":                 {spread(1), 0, 1},
		"its host port may be taken there": {func(pod *corev1.Pod) {
			spread(1)(pod)
			pod.Spec.Containers[0].Ports = []corev1.ContainerPort{{HostPort: 80}}
		}, 0, 0},
		"the pod that it needs is there": {beside("db"), 4096, 1},
		"the pod that it needs has left": {beside("cache"), 4096, 0},
	} {
		t.Run(name, func(t *testing.T) {
			var cache *corev1.Pod
			db := onFullNode(t, owned, withReplicas(2), onNodes(2048), withPod(test.constraint), preparing(func(db *service) {
				cache = db.addPod("node-0", 1, 0, func(pod *corev1.Pod) { pod.Namespace, pod.Labels = "prod", map[string]string{"app": "cache"} })
			}))
			db.Delete("a person", cache)
			db.addPod(db.addNode(largeNodeCPU, 4096), 0, test.taken, nil)
			db.rescue(0, 1100, 1280, rolling)
			db.run(30 * time.Second)
			require.Equal(t, test.evictions, db.evictions(), db.last.Reason)
		})
	}
}

func TestReplicaThatServesWaitsUntilTheLastSuccessorIsReady(t *testing.T) {
	db := onFullNode(t, owned, withReplicas(2), onNodes(1024, 1024, 8192))
	db.crash(1)
	db.killAfterServing(0)
	db.crash(1)
	db.holdStart()
	db.rescue(0, 0, 1280, rolling)
	db.run(time.Minute)
	require.Equal(t, 1, db.evictions())
	require.True(t, db.hasSaid("has to be ready first"))
}

func TestContainerThatWasNotEvaluatedKeepsNoPodFromMoving(t *testing.T) {
	db := onFullNode(t, withSidecar, onNodes(1152, 8192))
	db.follow(sidecar)
	db.rescue(0, 1100, 1280, rolling)
	db.within(40*time.Second, db.runs)
}

func TestOnlyTheSuccessorOfAThrottledPodWaitsForANodeWithItsTemporaryCPU(t *testing.T) {
	db := throttled(t)
	db.addPod("node-2", largeNodeCPU, 0, nil)
	underKarpenter(db)
	r := db.surge(cpu{500}, cpu{900})
	r.MovesWhenShort, r.Reasons, r.Disruption, r.PolicyDisruption = true, reasons(reason.CPUShortage), none, rolling
	db.run(30 * time.Second)
	db.scale(3)
	db.run(tick)
	require.Equal(t, []cpu{{900}, {500}}, []cpu{cpuOf(db.pod(0)), cpuOf(db.pod(2))})

	db.scale(2)
	db.within(3*time.Minute, db.runs) // No node comes.
}

func TestNobodyIsToldToDeleteAPodWhoseSuccessorWouldBeRefused(t *testing.T) {
	db := onFullNode(t, owned)
	db.do(rejecting[planner.ProbeEviction](errors.New("it violates PodSecurity")))
	db.killAfterServing(0)
	db.rescue(0, 0, 1280, rolling)
	db.run(2 * time.Minute)
	require.Contains(t, db.last.Reason, "it violates PodSecurity")
	require.NotContains(t, db.last.Reason, "delete the pod")
}

func TestPeopleAreToldToDeleteAPodOnlyIfThatHelpsAndHarmsNobody(t *testing.T) {
	serving := func(db *service) { db.killAfterServing(0) }
	down := func(db *service) { db.need(0, 1100) }
	for name, test := range map[string]struct {
		setup     func(*setup)
		change    func(*service)
		isAdvised bool
	}{
		"another node has room":           {nil, serving, true},
		"it is down":                      {withoutRoom, down, true},
		"it serves, and no node has room": {withoutRoom, serving, false},
		"an autoscaler would add one":     {all(withoutRoom, preparing(underKarpenter)), serving, true},
		"its successor would preempt":     {all(withoutRoom, withHighPriority), down, false},
		"a release is held back":          {onDelete, func(db *service) { db.do((*service).release, down) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			db := onFullNode(t, owned, test.setup)
			db.do(test.change)
			afterKill(db.recommend(500, 1280, none))
			db.run(20 * time.Second)
			require.Equal(t, test.isAdvised, db.hasSaid("delete the pod"), db.last.Reason)
		})
	}
}

func TestSuccessorThatNoNodeTakesIsNamed(t *testing.T) {
	db := onFullNode(t, withoutRoom)
	db.avoid("node-0")
	db.rescue(0, 1100, 1280, rolling)
	db.run(3 * time.Minute)
	require.Contains(t, db.lastWatch.Problem, "it lacks a pod since an eviction")
}

func TestRoomOfAPodThatIsPendingForItsNotedSizeIsKeptFromTheAgentsRaises(t *testing.T) {
	f, inPlace := newFleet(t, 1), func(a *app) { a.disruption = none }
	db, cache := f.addApp("shop", "db", inPlace), f.addApp("shop", "cache", inPlace)
	f.pack(1000, 0)
	f.run(time.Minute)
	cache.starve()
	db.starve()
	f.run(30 * time.Second)
	db.drain(0)
	f.run(2 * time.Minute)
	require.Equal(t, []int64{1024}, db.memory(), "it is back")
}

func TestHoldStopsTheReplacementOfAPodWhoseResizeDidNotTake(t *testing.T) {
	for evictions, change := range []func(*service){(*service).hold, nil} {
		db := onFullNode(t, withKubeletBug, onNodes(4096))
		db.rescue(0, 1100, 1280, rolling)
		db.step(byAdmission)
		db.confirm()
		db.do(change)
		db.run(40 * time.Second)
		require.Equal(t, evictions, db.evictions())
	}
}

func TestPodWithALocalVolumeStaysIfItsNodeHasNoRoomForTheNotedSize(t *testing.T) {
	for name, test := range map[string]struct {
		setup func(*setup)
		free  int64
	}{
		"the agent sees that":             {nil, 0},
		"the kubelet defers the resize":   {withoutSight, 0},
		"the kubelet has had only a part": {withoutSight, 50},
	} {
		t.Run(name, func(t *testing.T) {
			db := onFullNode(t, owned, withReplicas(2), withStorage(simcluster.LocalStorage), onNodes(4096, 4096), test.setup)
			db.rescue(0, 1100, 1280, rolling)
			db.run(time.Minute)
			db.confirm()
			db.do(withoutWebhook)
			db.drain(0)
			db.Step(db.Now().Add(time.Minute))
			db.addPod("node-0", 0, 3072-test.free, nil)
			db.agent.Webhook = planner.WebhookRegistered
			db.run(2 * time.Minute)
			require.Zero(t, db.evictions())
			require.True(t, db.hasSaid("its volume data is local to its node"))
		})
	}
}

func TestPodWithALocalVolumeIsReplacedForThePartThatItsKubeletHasGranted(t *testing.T) {
	db := onFullNode(t, owned, withKubeletBug, withStorage(simcluster.LocalStorage), withoutSight, onNodes(2200), func(c *setup) { c.hidden = 1000 })
	db.rescue(0, 1100, 1280, rolling)
	db.within(time.Minute, db.runs)
	require.Equal(t, 1, db.evictions())
}

func TestRoomOnAnotherNodeDoesNotCountForAPodThatNamesItsOwn(t *testing.T) {
	db := onFullNode(t, withKubeletBug, onNodes(4096, 2048), withPod(func(pod *corev1.Pod) { pod.Spec.NodeName = "node-0" }))
	db.addPod("", 0, 4000, nil)
	db.rescue(0, 1100, 1280, rolling)
	db.run(40 * time.Second)
	require.Zero(t, db.evictions())
	require.True(t, db.hasSaid("another pod waits for the room"))
}

func TestEvictionThatHasFailedIsRepeatedAtOnce(t *testing.T) {
	db := onFullNode(t)
	db.do(rejecting[planner.EvictPod](errors.New("the pod has just changed")))
	db.rescue(0, 1100, 1280, rolling)
	db.within(time.Minute, func() bool { return db.note().UnfinishedEviction() != nil })
	db.reject = nil
	db.within(15*time.Second, func() bool { return db.evictions() == 1 })
}

func TestEvictionThatHasFailedWaitsForASiblingThatHasLeftSince(t *testing.T) {
	db := onFullNode(t, owned, withReplicas(2), onNodes(1024, 1024, 8192), stoppingFor(600))
	db.do(rejecting[planner.EvictPod](errors.New("the pod has just changed")))
	db.rescue(0, 1100, 1280, rolling)
	db.within(time.Minute, func() bool { return db.note().UnfinishedEviction() != nil })
	db.drain(1)
	db.reject = nil
	db.run(2 * time.Minute)
	require.Zero(t, db.evictions())
	db.within(15*time.Minute, func() bool { return db.evictions() == 1 })
}

func TestReplicaThatIsDownWaitsOnlyForTheNodeOfTheLastSuccessor(t *testing.T) {
	avoidingAll := func(db *service) {
		db.Scheduler.Filter = func(*corev1.Pod, *corev1.Node) string { return "node(s) were avoided" }
	}
	for name, test := range map[string]struct {
		change    func(*service)
		evictions int
	}{
		"the successor is not ready":    {(*service).holdStart, 2},
		"no node takes the successor":   {avoidingAll, 1},
		"no node takes another replica": {func(db *service) { db.do(avoidingAll, func(db *service) { db.scale(3) }) }, 1},
	} {
		t.Run(name, func(t *testing.T) {
			db := onFullNode(t, owned, withKubeletBug, withReplicas(2), onNodes(4096, 4096), spreading(corev1.DoNotSchedule))
			db.do(test.change)
			db.rescue(everyReplica, 1100, 1280, rolling)
			db.run(time.Minute)
			require.Equal(t, test.evictions, db.evictions())
		})
	}
}

func TestThrottledPodsMoveTenMinutesApartAndReturnTheirCPU(t *testing.T) {
	db := throttled(t, withoutSight)
	underKarpenter(db)
	r := db.surge(cpu{500}, cpu{900})
	r.MovesWhenShort, r.Reasons, r.Disruption, r.PolicyDisruption = true, reasons(reason.CPUShortage), none, rolling
	db.run(5 * time.Minute)
	require.Equal(t, 1, db.evictions())

	db.surge(cpu{900}, cpu{500})
	db.run(time.Minute)
	db.requireCPU(cpu{500})
}

func TestPodThatServesIsNotEvictedForAFewMebibytes(t *testing.T) {
	for memory, evictions := range map[int64]int{1030: 0, 1100: 1} {
		db := onFullNode(t, owned)
		db.killAfterServing(0)
		db.rescue(0, 0, memory, rolling)
		db.run(20 * time.Second)
		require.Equal(t, evictions, db.evictions(), db.last.Reason)
	}
}

func TestOnlyAReplicaThatIsDownFollowsItsSpreadWithoutBeingAbleToReturn(t *testing.T) {
	spread := withPod(func(pod *corev1.Pod) {
		pod.Spec.TopologySpreadConstraints = []corev1.TopologySpreadConstraint{{
			MaxSkew: 1, TopologyKey: corev1.LabelHostname, WhenUnsatisfiable: corev1.DoNotSchedule,
			LabelSelector: simcluster.OnePerNode("db").PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution[0].LabelSelector,
		}}
	})
	for evictions, kill := range []func(*service){func(db *service) { db.killAfterServing(0) }, func(db *service) { db.need(0, 1100) }} {
		db := onFullNode(t, owned, withReplicas(2), onNodes(2048), spread)
		db.addNode(largeNodeCPU, 4096)
		db.do(underKarpenter, kill)
		r := db.recommend(500, 1280, rolling)
		r.MovesWhenShort = true
		afterKill(r)
		db.run(20 * time.Second)
		require.Equal(t, evictions, db.evictions(), db.last.Reason)
	}
}

func TestRaiseThatMayPreemptTakesOnlyRoomThatIsCertain(t *testing.T) {
	for name, test := range map[string]struct {
		priority                    int32
		resizesPreempt, seesAllPods bool
		gets                        int64
	}{
		"with unknown neighbours":       {1000, true, false, 1024},
		"with known neighbours":         {1000, true, true, 1280},
		"before resizes preempt":        {1000, false, false, 1280},
		"without a priority to preempt": {0, true, false, 1280},
	} {
		t.Run(name, func(t *testing.T) {
			db := onFullNode(t, onNodes(8192), withPod(func(pod *corev1.Pod) { pod.Spec.Priority = &test.priority }), func(c *setup) {
				c.seesAllPods = test.seesAllPods
			})
			db.changeConstraints = func(known *planner.Constraints) { known.ResizesPreempt = test.resizesPreempt }
			db.rescue(0, 1100, 1280, none)
			db.run(time.Minute)
			require.Equal(t, test.gets*mi, pods.SizeOf(db.pod(0).Spec.Containers[0].Resources)[pods.Memory].Request/mi*mi)
		})
	}
}

func TestPodOfAnEarlierReleaseMovesOnlyWithRoomForTheRaiseOfItsPeer(t *testing.T) {
	db := onFullNode(t, withReplicas(2), onNodes(1024, 1024), func(c *setup) { c.lasts = 5 * time.Minute })
	db.setNodeMemory(1, 2600)
	raised := slices.IndexFunc([]int{0, 1}, func(replica int) bool { return db.pod(replica).Spec.NodeName == "node-1" })
	db.rescue(raised, 2000, 2560, none)
	db.run(time.Minute)
	require.EqualValues(t, 2560, memoryOf(db.pod(raised).Spec.Containers[0].Resources))

	db.addNode(nodeCPU, 1500)
	db.rescue(1-raised, 1100, 2560, rolling)
	db.recommendation.EarlierReleases = &tidemarkv1.EarlierReleases{Names: []string{kube.ReleaseOf(db.pod(0))}, MemoryBytes: 1280 * mi}
	db.run(12 * time.Minute)
	require.Zero(t, db.evictions(), db.last.Reason)

	db.addNode(nodeCPU, 4096)
	db.run(7 * time.Minute)
	require.EqualValues(t, 2560, memoryOf(db.pod(1 - raised).Spec.Containers[0].Resources), db.last.Reason)
	require.Equal(t, 2, db.countReady())
}
