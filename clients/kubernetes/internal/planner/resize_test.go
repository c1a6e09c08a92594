package planner_test

import (
	"maps"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

func TestGuaranteedPodWithWholeCoresGetsAFractionOnlyAsItsTarget(t *testing.T) {
	for name, test := range map[string]struct {
		setup        func(*setup)
		target, want int64
		outcome      planner.Outcome
	}{
		"less":                  {nil, 400, 400, planner.Done},
		"more":                  {nil, 2100, 2100, planner.Done},
		"cut to a quota":        {withCPUQuota(10500), 5000, 3000, planner.Refuse},
		"pinned by its kubelet": {func(c *setup) { c.kubelet.PinsCPUs = true }, 400, 2000, planner.Refuse},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, func(c *setup) { c.resources = resources(2000, 2000, 1024, 1024) }, test.setup)
			db.recommend(int32(test.target), 1024, none)
			db.run(tick)
			db.within(50*time.Second, func() bool { return db.last.Outcome == planner.Done || db.last.Outcome == planner.Refuse })
			require.Equal(t, test.outcome, db.last.Outcome, db.last.Reason)
			db.requireCPU(cpu{test.want, test.want})
			require.Equal(t, cpu{test.want, test.want}, db.nextCPU())
		})
	}
}

func TestCPUThatRestartsDoesNotHoldUpMemory(t *testing.T) {
	db := newService(t, restartsForCPU)
	db.recommend(900, 2048, none)
	db.run(time.Minute)
	require.Equal(t, []int64{2048, 2048, 2048}, db.memory())
	require.Contains(t, db.last.Reason, "allows no restart")
}

// label adds labels such as "a=b,c=d" to the pod of a replica.
func (w *workload) label(replica int, text string) {
	set, err := labels.ConvertSelectorToLabelsMap(text)
	require.NoError(w.t, err)
	w.editPod(replica, func(pod *corev1.Pod) { maps.Copy(pod.Labels, set) })
}

func TestLeaderIsScaledDownLast(t *testing.T) {
	for leader, others := range map[string]string{
		"role=primary":                                  "role=replica",
		"spilo-role=master":                             "spilo-role=replica",
		"role=standby_leader":                           "role=replica",
		"cnpg.io/instanceRole=primary":                  "cnpg.io/instanceRole=replica",
		"postgres-operator.crunchydata.com/role=master": "",
		"mysql.percona.com/primary=true":                "",
		"mysql.oracle.com/cluster-role=PRIMARY":         "mysql.oracle.com/cluster-role=SECONDARY",
		"redisfailovers-role=master":                    "redisfailovers-role=slave",
		"kubeblocks.io/role=leader":                     "kubeblocks.io/role=follower",
		"moco.cybozu.com/role=primary":                  "moco.cybozu.com/role=replica",
		"vault-active=true":                             "vault-active=false,inactive=true,follows=leader",
		"role=master,isMaster=true":                     "role=master",
	} {
		t.Run(leader, func(t *testing.T) {
			db := newService(t)
			db.label(0, leader)
			db.label(1, others)
			db.label(2, others)
			lower(db)
			db.run(time.Minute)
			require.Equal(t, []string{"db-1", "db-2", "db-0"}, db.resized())
		})
	}
}

func TestLeaderRestartsLastAlsoIfItWasKilledOnceOrTheRoleMoves(t *testing.T) {
	db := newService(t, restartsForMemory, withReplicas(4))
	db.crash(1)
	db.runLong(2 * time.Hour)
	db.label(1, "role=primary")
	raise(db)
	db.run(10 * time.Second)
	require.Equal(t, []string{"db-0", "db-2"}, db.resized())
	db.label(1, "role=replica")
	db.label(3, "role=primary")
	db.run(time.Minute)
	require.Equal(t, []string{"db-0", "db-2", "db-1", "db-3"}, db.resized())
}

func TestDaemonSetStaysWithinANodeWhosePodIsBeingReplaced(t *testing.T) {
	for name, test := range map[string]struct {
		stopSeconds int64
		change      func(*service)
		next        int64
	}{
		"it is gone":        {0, func(*service) {}, 1500},
		"it is terminating": {30, func(*service) {}, 1500},
		"its successor is not scheduled yet": {0, func(db *service) {
			successor := db.pod(0).DeepCopy()
			successor.Name, successor.UID, successor.Spec.NodeName = "db-new", "", ""
			db.create(successor)
		}, 1500},
		"another pod is on the node": {0, func(db *service) { db.addPod("node-1", 0, 300, nil) }, 1200},
		"a smaller node is not for it": {0, func(db *service) {
			db.editNode(1, func(node *corev1.Node) {
				node.Spec.Taints = []corev1.Taint{{Key: "gpu", Effect: corev1.TaintEffectNoSchedule}}
			})
		}, 2048},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, ofKind(pods.DaemonSet), onNodes(4096, 1500, 4096), stoppingFor(test.stopSeconds), withSight)
			db.drain(1)
			test.change(db)
			raise(db)
			db.step(byAdmission)
			require.Equal(t, test.next, db.nextMemory())
		})
	}
}

func TestScaleDownBelowTheUsageIsRefusedAndKillsNoPod(t *testing.T) {
	db := newService(t)
	db.need(everyReplica, 800)
	db.recommend(500, 512, none)
	db.run(7 * time.Minute)
	require.Equal(t, planner.Refuse, db.last.Outcome, db.last.Reason)
	require.Equal(t, []int64{1024, 1024, 1024}, db.memory())
	require.True(t, db.runs())
}

func TestContainerRestartsForItsResizeOnlyIfTheOthersCanStandIn(t *testing.T) {
	for name, test := range map[string]struct {
		setup       func(*setup)
		changes     []func(*service)
		disruptions int
		reason      string
	}{
		"one after another":           {nil, nil, 3, ""},
		"no restarts":                 {nil, steps(allowing(none)), 0, "allows no restart"},
		"a single replica":            {withReplicas(1), nil, 0, "a single replica"},
		"a budget":                    {nil, steps(withBudget("db", 0)), 0, "allows no disruption now"},
		"a budget of an operator":     {ofKind(postgres), steps(budgetOfInstances), 0, "allows no disruption now"},
		"a pod that is not ready":     {nil, steps(secondIsUnready, allowing(restart)), 0, "only 2 of its 3 replicas are ready"},
		"a pod that does not recover": {nil, steps(func(db *service) { db.SetProgram("*/*/*", simcluster.Program{Starts: 50 * time.Second}) }), 1, "are ready"},
		"one pod is protected": {nil, steps(func(db *service) {
			db.editPod(0, func(pod *corev1.Pod) { pod.Annotations = map[string]string{"karpenter.sh/do-not-disrupt": "true"} })
		}), 2, "the pod db-0 asks not to be disrupted"},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, restartsForMemory, test.setup)
			raise(db)
			db.do(test.changes...)
			db.run(40 * time.Second)
			require.Equal(t, test.disruptions, db.disruptions(), db.last.Reason)
			require.Contains(t, db.last.Reason, test.reason)
		})
	}
}

func budgetOfInstances(db *service) {
	budget := simcluster.NewBudget(db.namespace, db.name, 0)
	budget.Spec.Selector.MatchLabels = map[string]string{"cnpg.io/cluster": db.name}
	db.create(budget)
}

func TestContainerThatIsNotReadyRestartsAtOnceIfItMay(t *testing.T) {
	for name, test := range map[string]struct {
		setup      func(*setup)
		disruption tidemarkv1.Disruption
		memory     int64
	}{
		"it may":          {nil, rolling, 2048},
		"no restarts":     {nil, none, 1024},
		"it is protected": {annotated("karpenter.sh/do-not-disrupt", "true"), rolling, 1024},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, restartsForMemory, test.setup)
			db.makeUnready(1)
			db.recommend(500, 2048, test.disruption)
			db.run(20 * time.Second)
			require.Equal(t, []int64{1024, test.memory, 1024}, db.memory())
		})
	}
}

func TestScaleDownWaitsWhileAnythingElseHappens(t *testing.T) {
	for name, test := range map[string]struct {
		setup  func(*setup)
		change func(*service)
		memory []int64
	}{
		"nothing does":       {nil, nil, []int64{512, 512, 512}},
		"a pod is not ready": {nil, secondIsUnready, []int64{1024, 512, 1024}},
		"its engine must restart": {nil, func(db *service) {
			secondIsUnready(db)
			db.recommendation.NeedsRestart = true
		}, []int64{1024, 1024, 1024}},
		"a rollout":                {nil, stuckRelease, []int64{1024, 1024, 1024}},
		"a rollout of a DaemonSet": {all(ofKind(pods.DaemonSet), onNodes(2048, 2048, 2048)), stuckRelease, []int64{1024, 1024, 1024}},
		"a paused operator":        {ofKind(postgres), func(db *service) { db.annotate("cnpg.io/hibernation", "on") }, []int64{1024, 1024, 1024}},
		"an operator at work":      {ofKind(postgres), secondIsUnready, []int64{1024, 1024, 1024}},
		"a kubelet fails":          {refusing(corev1.PodReasonError), nil, []int64{1024, 1024, 1024}},
		"a person has resized a pod": {nil, func(db *service) {
			db.resizeByHand(resources(500, 0, 2048, 2048), 0)
			secondIsUnready(db)
		}, []int64{2048, 1024, 1024}},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, test.setup)
			lower(db)
			db.do(test.change)
			db.run(30 * time.Second)
			require.Equal(t, test.memory, db.memory(), db.last.Reason)
			if db.Kubelet.Refuse != nil {
				require.Len(t, db.resized(), 1)
			}
		})
	}
}

func TestScaleDownWaitsUntilTheControllerHasSeenAChange(t *testing.T) {
	db := newService(t)
	db.release()
	lower(db)
	require.Empty(t, db.step(byAdmission).Writes)
}

func TestOnlyOnePodShrinksAtATime(t *testing.T) {
	db := newService(t, withSidecar)
	proxy := db.follow(sidecar)
	proxy.recommend(100, 64, none)
	lower(db)
	db.run(tick)
	require.Len(t, append(db.resized(), proxy.resized()...), 1, "the two services of a pod take turns")
}

func TestLimitRangeCutsAChangeToWhatItAllows(t *testing.T) {
	memory := func(mebibytes int64) corev1.ResourceList { return resources(0, 0, mebibytes, 0).Requests }
	ratio := corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("2")}
	for name, test := range map[string]struct {
		setup        func(*setup)
		item         corev1.LimitRangeItem
		target, gets int64
	}{
		"the maximum of a pod": {withSidecar, corev1.LimitRangeItem{Type: corev1.LimitTypePod, Max: memory(1628)}, 2048, 1500},
		"a default limit":      {sized(resources(500, 0, 1024, 0)), corev1.LimitRangeItem{Type: corev1.LimitTypeContainer, Default: memory(1500)}, 2048, 1500},
		"a ratio to that":      {sized(resources(500, 0, 1024, 0)), corev1.LimitRangeItem{Type: corev1.LimitTypeContainer, Default: memory(1500), MaxLimitRequestRatio: ratio}, 512, 750},
		"a ratio that is kept": {nil, corev1.LimitRangeItem{Type: corev1.LimitTypeContainer, MaxLimitRequestRatio: ratio}, 2048, 2048},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, withReplicas(1), test.setup)
			db.do(reading(func(known *planner.Constraints) {
				known.LimitRanges = []corev1.LimitRange{{Spec: corev1.LimitRangeSpec{Limits: []corev1.LimitRangeItem{test.item}}}}
			}))
			db.recommend(500, test.target, none)
			db.run(20 * time.Second)
			require.Equal(t, []int64{test.gets}, db.memory())
			require.Equal(t, test.gets, db.nextMemory())
		})
	}
}

func TestQuotaCutsRequestAndLimitApartWithoutChangingTheClassOfAPod(t *testing.T) {
	for name, test := range map[string]struct {
		quota     simcluster.Size
		has, gets corev1.ResourceRequirements
	}{
		"of limits":       {simcluster.Size{MemoryLimit: 1600 * mi}, resources(500, 500, 1024, 1536), resources(500, 500, 1599, 1600)},
		"of requests":     {simcluster.Size{MemoryRequest: 1200 * mi}, resources(500, 500, 1024, 1536), resources(500, 500, 1200, 3072)},
		"without a limit": {simcluster.Size{MemoryRequest: 1200 * mi}, resources(500, 500, 1024, 0), resources(500, 500, 1200, 0)},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, withReplicas(1), sized(test.has), func(c *setup) { c.quota = test.quota })
			db.recommend(500, 2048, none)
			db.run(20 * time.Second)
			require.Equal(t, pods.SizeOf(test.gets), pods.SizeOf(granted(db.pod(0))))
		})
	}
}

func TestRescueLeavesRoomInAQuotaOfLimitsBesideInitContainers(t *testing.T) {
	following := func(c *setup) { c.init = new(c.resources) }
	for name, test := range map[string]struct {
		setup func(*setup)
		quota int64
	}{
		"one that follows":  {following, 2600},
		"an operator's":     {underPostgres, 2600},
		"one with its own":  {func(c *setup) { c.initMemory = 1500 }, 3000},
		"one of both kinds": {all(following, func(c *setup) { c.initMemory = 1500 }), 3000},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, withReplicas(2), test.setup, func(c *setup) { c.quota.MemoryLimit = test.quota * mi })
			db.rescue(0, 1100, 2048, none)
			db.run(5 * time.Second)
			db.drain(0)
			db.run(2 * time.Minute)
			require.Equal(t, 2, db.countReady())
		})
	}
}

func TestCPUDoesNotWaitForMemoryThatTheKubeletLacks(t *testing.T) {
	db := newService(t, withReplicas(1), func(c *setup) { c.nodes, c.hidden = []int64{1324}, 300 })
	db.recommend(900, 2048, none)
	db.settle(6 * time.Minute)
	require.Equal(t, cpu{900}, cpuIn(granted(db.pod(0))))
	db.requireNoWrites(5 * time.Minute)
}

func TestScaleDownSaysWhetherItHasTakenAnythingAway(t *testing.T) {
	for name, test := range map[string]struct {
		setup      func(*setup)
		changes    []func(*service)
		notStarted bool
	}{
		"it waits for a rollout":   {nil, steps(stuckRelease, lower), true},
		"a pod has shrunk":         {refusing(corev1.PodReasonError), steps(lower), false},
		"the template has changed": {nil, steps(lowerByRestart, func(db *service) { db.step(byAdmission) }), false},
		"the field has changed":    {underPostgres, steps(lower, func(db *service) { db.step(byAdmission) }), false},
		"a raise waits":            {restartsForMemory, steps(stuckRelease, raise, allowing(none)), false},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, test.setup)
			db.do(test.changes...)
			db.within(tick, func() bool { return db.step(byAdmission).Outcome == planner.Wait })
			require.Equal(t, test.notStarted, db.step(byAdmission).NotStarted)
		})
	}
}

func TestPodThatWaitsForANodeGetsNoRaise(t *testing.T) {
	db := newService(t)
	db.Cordon(db.Nodes()[0])
	db.drain(0)
	db.run(tick)
	raise(db)
	db.run(15 * time.Second)
	require.Equal(t, []string{"db-1", "db-2"}, db.resized())
}

func TestCPUThatASourceHasRoundedUpIsNotResized(t *testing.T) {
	for target, want := range map[int32]int64{8051: 8050, 8050: 8050, 9000: 9000} {
		db := newService(t, withReplicas(1), sized(resources(8050, 0, 1024, 1024)))
		db.recommend(target, 512, none).Current.CpuMillis = 8051
		db.run(15 * time.Second)
		require.Equal(t, pods.SizeOf(resources(want, 0, 512, 512)), pods.SizeOf(asked(db.pod(0))))
	}
}

func TestScaleDownGoesOnWhereOnlyTheAgentHasChangedAPodSinceItsEvaluation(t *testing.T) {
	for name, test := range map[string]struct {
		change func(*service)
		gets   corev1.ResourceRequirements
	}{
		"the source reports no limits": {func(db *service) { db.recommend(500, 512, none).CurrentLimits = nil }, resources(500, 0, 512, 512)},
		"an earlier one is halfway": {func(db *service) {
			db.recommend(500, 800, none)
			db.run(tick)
			db.recommend(500, 512, none)
		}, resources(500, 0, 512, 512)},
		"CPU that follows the load has risen": {func(db *service) {
			db.recommend(900, 1024, none)
			db.run(tick)
			db.recommend(300, 1024, none).Reasons = reasons(reason.FollowsLoad)
		}, resources(300, 0, 1024, 1024)},
		"other CPU has, so it waits": {func(db *service) {
			db.recommend(900, 1024, none)
			db.run(tick)
			db.recommend(300, 1024, none)
		}, resources(900, 0, 1024, 1024)},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, withReplicas(2))
			test.change(db)
			db.run(20 * time.Second)
			require.Equal(t, pods.SizeOf(test.gets), pods.SizeOf(asked(db.pod(1))), db.last.Reason)
		})
	}
}

func TestWithdrawnScaleDownGoesBackOnlyToTheOneBeforeIt(t *testing.T) {
	db := newService(t, withReplicas(2))
	db.recommend(300, 1024, none).Reasons = reasons(reason.FollowsLoad)
	db.within(20*time.Second, func() bool {
		return pods.SizeOf(asked(db.pod(0))) == pods.SizeOf(asked(db.pod(1))) && len(db.resized()) == 2
	})
	db.recommend(290, 1024, none).Reasons = reasons(reason.FollowsLoad)
	db.within(20*time.Second, func() bool { return len(db.resized()) > 2 })

	db.recommend(300, 1024, none)
	db.confirm()
	db.run(20 * time.Second)

	for i := range 2 {
		require.Equal(t, pods.SizeOf(resources(300, 0, 1024, 1024)), pods.SizeOf(asked(db.pod(i))))
	}
}
