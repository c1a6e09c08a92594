package plan_test

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/plan"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/room"
	"github.com/tidemark-project/tidemark/internal/reason"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

func refusing(reason string) func(*corev1.Pod) string {
	return func(*corev1.Pod) string { return reason }
}

func TestDecisions(t *testing.T) {
	raise := func(c *cluster) { c.recommend(500, 2048, rolling) }
	lower := func(c *cluster) { c.recommend(500, 512, rolling) }
	rescue := func(c *cluster) { c.rescue("db-1", 1100, 1280, rolling) }
	for name, test := range map[string]struct {
		cluster, change func(*cluster)
		memory          []int64
		next            int64  // what a new pod gets
		reason          string // part of the last one
		disruptions     int
	}{
		"a raise":      {nil, raise, []int64{2048, 2048, 2048}, 2048, "", 0},
		"a scale-down": {nil, lower, []int64{512, 512, 512}, 512, "", 0},

		"a quota is shared evenly":           {func(c *cluster) { c.quota = 3372 }, raise, []int64{1124, 1124, 1124}, 1124, "ResourceQuota team", 0},
		"a killed pod comes first":           {func(c *cluster) { c.quota = 3428 }, rescue, []int64{1074, 1280, 1074}, 1074, "ResourceQuota team", 0},
		"a LimitRange's maximum":             {func(c *cluster) { c.most = 1200 }, rescue, []int64{1200, 1200, 1200}, 1200, "has a maximum of 1200Mi", 0},
		"a LimitRange's minimum":             {func(c *cluster) { c.least = 700 }, lower, []int64{700, 700, 700}, 700, "has a minimum of 700Mi", 0},
		"a node is shared too":               {func(c *cluster) { c.nodes = []int64{3328} }, rescue, []int64{1024, 1280, 1024}, 1280, "the node 0 has 3328Mi", 0},
		"the kubelet says what is free":      {func(c *cluster) { c.nodes, c.hidden = []int64{2048, 2048, 2048}, 900 }, rescue, []int64{1148, 1148, 1148}, 1280, "has no room", 0},
		"a DaemonSet fits its smallest node": {func(c *cluster) { c.kind, c.nodes = pods.DaemonSet, []int64{4096, 1500, 4096} }, raise, []int64{1500, 1500, 1500}, 1500, "node 1", 0},
		"a quota of other pods": {func(c *cluster) {
			c.quota, c.quotaScope = 3072, &corev1.ScopeSelector{MatchExpressions: []corev1.ScopedResourceSelectorRequirement{
				{ScopeName: corev1.ResourceQuotaScopePriorityClass, Operator: corev1.ScopeSelectorOpIn, Values: []string{"batch"}},
			}}
		}, raise, []int64{2048, 2048, 2048}, 2048, "", 0},
		"a quota admits only some replicas, so the others keep their size": {func(c *cluster) { c.quota = 4500 }, func(c *cluster) {
			c.recommend(500, 512, rolling).Target.Replicas = 6
		}, []int64{1024, 1024, 1024, 1024}, 1024, "it gets 4 replicas instead of 6", 0},
		"replicas stay until the others are large enough": {func(c *cluster) { c.most = 1200 }, func(c *cluster) {
			c.recommend(500, 2048, rolling).Target.Replicas = 2
		}, []int64{1200, 1200, 1200}, 1200, "LimitRange range", 0},
		"a limit that is cut is named": {
			func(c *cluster) { c.template, c.most = resources(500, 0, 512, 1024), 1024 },
			func(c *cluster) { c.rescue("db-1", 1100, 640, none) },
			[]int64{640, 640, 640},
			640, "(limit 1Gi) of memory instead of 640Mi (limit 1280Mi)", 0,
		},

		"pods move to a larger node":     {func(c *cluster) { c.nodes = []int64{1500, 1500, 1500, 9000} }, raise, []int64{2048, 2048, 2048}, 2048, "", 3},
		"a deferred resize moves no pod": {func(c *cluster) { c.kubeletRefuses = refusing(corev1.PodReasonDeferred) }, raise, []int64{1024, 1024, 1024}, 2048, "has no room", 0},
		"memory goes alone where CPU cannot change": {func(c *cluster) {
			c.kubeletRefuses = func(pod *corev1.Pod) string {
				return map[bool]string{true: corev1.PodReasonInfeasible}[pod.Spec.Containers[0].Resources.Requests.Cpu().MilliValue() != 500]
			}
		}, func(c *cluster) { c.recommend(900, 2048, none) }, []int64{2048, 2048, 2048}, 2048, "900m of cpu is not tried again", 0},

		"an init container is a floor":     {func(c *cluster) { c.initMemory = 800 }, lower, []int64{800, 800, 800}, 800, "init container init, so less would free nothing: lower", 0},
		"a derived setting is a floor":     {func(c *cluster) { c.kind = mongo }, lower, []int64{1024, 1024, 1024}, 1024, "derives wiredTigerCacheSizeGB", 0},
		"a primary is not deleted":         {func(c *cluster) { c.kind = postgres }, raise, []int64{2048, 2048, 2048}, 2048, "", 0},
		"a primary may be switched over":   {func(c *cluster) { c.kind, c.switchover = postgres, true }, raise, []int64{2048, 2048, 2048}, 2048, "", 3},
		"a field that Argo CD owns stays":  {func(c *cluster) { c.kind, c.switchover, c.fieldOwner = postgres, true, "argocd-controller" }, raise, []int64{2048, 2048, 2048}, 2048, "", 0},
		"the operator refuses less memory": {func(c *cluster) { c.kind, c.switchover, c.sharedBuffers = postgres, true, 900 }, lower, []int64{1024, 1024, 1024}, 1024, "shared_buffers", 0},
		"a broker's limit is not lowered in place": {
			func(c *cluster) { c.kind = kafka }, func(c *cluster) { c.recommend(500, 512, none) },
			[]int64{1024, 1024, 1024},
			1024, "the operator restarts a pod", 0,
		},
		"a broker's stuck resize is taken back": {
			func(c *cluster) { c.kind, c.kubeletRefuses = kafka, refusing(corev1.PodReasonDeferred) },
			func(c *cluster) { c.recommend(500, 2048, none) },
			[]int64{1024, 1024, 1024},
			1024, "the operator restarts such a pod", 0,
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, test.cluster)
			test.change(c)
			c.run(8 * time.Minute)
			require.Equal(t, test.memory, c.memory(), c.last.Reason)
			require.Equal(t, test.next, c.nextMemory())
			require.Contains(t, c.last.Reason, test.reason)
			require.Equal(t, test.disruptions, c.disruptions)
		})
	}
}

// Each case ends with something that must not have happened 15 seconds before its time, and must have 30 seconds after it.
func TestTimeouts(t *testing.T) {
	raised := func(c *cluster) {
		c.recommend(500, 2048, rolling)
		c.run(time.Minute)
		c.confirm()
	}
	strand := func(c *cluster) {
		raised(c)
		c.nodes[0] = 5500
		c.drain("db-0")
		c.play()
	}
	isBack := func(c *cluster) bool { return c.memory()[0] == 1024 }
	for name, test := range map[string]struct {
		cluster, begin func(*cluster)
		after          time.Duration
		happened       func(*cluster) bool
	}{
		"a refused pod gets the last size": {nil, func(c *cluster) {
			raised(c)
			c.most = 1500
			c.drain("db-0")
		}, 20 * time.Second, isBack},
		"a pod without a node gets the last size": {nil, strand, time.Minute, isBack},
		"later if Events cannot be read":          {func(c *cluster) { c.scaleUps = nil }, strand, 2 * time.Minute, isBack},
		"later if a node is being added": {nil, func(c *cluster) {
			strand(c)
			c.scaleUps[c.pod("db-0").UID] = c.now
		}, 15 * time.Minute, isBack},
		"healthy pods give back for a pod without a node": {nil, func(c *cluster) {
			strand(c)
			c.nodes[0] = 4500
		}, time.Minute, isBack},
		"a limit that cannot fall is kept": {
			func(c *cluster) { c.kubeletRefuses = refusing(corev1.PodReasonError) },
			func(c *cluster) { c.recommend(500, 512, none) }, 5 * time.Minute, func(c *cluster) bool { return c.last.Outcome == plan.Refuse },
		},
		"healthy pods restart after a rescue": {
			func(c *cluster) { c.restarts = true },
			func(c *cluster) { c.rescue("db-1", 1100, 1280, rolling) }, 10 * time.Minute, func(c *cluster) bool { return c.disruptions > 0 },
		},
		"an operator's field follows a rescue": {func(c *cluster) { c.kind, c.switchover = postgres, true }, func(c *cluster) {
			c.rescue("db-1", 1100, 1280, rolling)
			c.run(30 * time.Second)
			c.confirm()
		}, 9*time.Minute + 30*time.Second, func(c *cluster) bool { return memoryOf(c.template) == 1280 }},
		"a size that failed is tried again": {nil, func(c *cluster) {
			strand(c)
			c.run(70 * time.Second)
			c.nodes[0] = 65536
			c.recommend(500, 2048, rolling)
		}, time.Hour - 10*time.Second, func(c *cluster) bool { return c.memory()[0] == 2048 }},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, test.cluster)
			test.begin(c)
			c.run(test.after - 15*time.Second)
			require.False(t, test.happened(c), c.last.Reason)
			c.run(45 * time.Second)
			require.True(t, test.happened(c), c.last.Reason)
		})
	}
}

func TestFieldFollowsARescueOnlyWhereAnOrdinaryChangeWouldChangeIt(t *testing.T) {
	for name, change := range map[string]func(*cluster){
		"no switchover": func(c *cluster) { c.switchover = false },
		"no restarts":   func(c *cluster) { c.recommendation.Disruption = none },
		"Flux":          func(c *cluster) { c.fieldOwner = "kustomize-controller" },
		"observe-only":  func(c *cluster) { c.recommendation.Reasons = []*tidemarkv1.Reason{{Code: reason.ObserveOnly}} },
		"a hold":        func(c *cluster) { c.recommendation.Reasons = []*tidemarkv1.Reason{{Code: reason.Hold}} },
		"a pause":       func(c *cluster) { c.agent.Pause = agent.PausedByOutage },
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, func(c *cluster) { c.kind, c.switchover = postgres, true })
			c.rescue("db-1", 1100, 1280, rolling)
			c.run(time.Minute)
			c.confirm()
			change(c)
			c.run(20 * time.Minute)
			require.Zero(t, c.disruptions)
			require.EqualValues(t, 1280, c.nextMemory())
		})
	}
}

func TestChangeRightAfterARescueRestartsNoHealthyPod(t *testing.T) {
	operated := func(c *cluster) { c.kind, c.switchover = postgres, true }
	for name, test := range map[string]struct {
		cluster      func(*cluster)
		cpu          int32
		memory, soon int64
	}{
		"a raise under an operator is made in place": {operated, 2000, 2048, 2048},
		"less CPU under an operator waits":           {operated, 300, 1280, 1280},
		"a raise that needs a restart waits":         {func(c *cluster) { c.restarts = true }, 500, 2048, 1024},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, test.cluster)
			c.rescue("db-1", 1100, 1280, rolling)
			c.run(time.Minute)
			c.confirm()
			c.recommend(test.cpu, test.memory, rolling)
			c.run(8 * time.Minute)
			require.Zero(t, c.disruptions, c.last.Reason)
			require.Equal(t, test.soon, c.memory()[0], c.last.Reason)
			if c.last.Outcome == plan.Done {
				c.confirm()
			}
			c.run(90 * time.Minute)
			require.Positive(t, c.disruptions, c.last.Reason)
			require.Equal(t, []int64{test.memory, test.memory, test.memory}, c.memory())
		})
	}
}

func TestUrgentCPUComesInPlaceAndThenReachesTheField(t *testing.T) {
	c := newCluster(t, func(c *cluster) { c.kind, c.switchover = postgres, true })
	c.recommend(2000, 1024, rolling).Adjustments = []*tidemarkv1.Adjustment{{Resource: "cpu", Cause: reason.ScaleDownReverted, Urgent: true}}
	c.run(time.Minute)
	require.Zero(t, c.disruptions)
	for _, pod := range c.pods {
		require.EqualValues(t, 2000, pod.Spec.Containers[0].Resources.Requests.Cpu().MilliValue())
	}
	require.EqualValues(t, 500, c.template.Requests.Cpu().MilliValue())

	c.confirm()
	c.run(15 * time.Minute)
	require.EqualValues(t, 2000, c.template.Requests.Cpu().MilliValue())
}

func TestRescuedSizeOutlastsARevertOfTheFieldButNotAPersonsChange(t *testing.T) {
	for memory, want := range map[int64]int64{1024: 1280, 1200: 1200} {
		c := newCluster(t, func(c *cluster) { c.kind, c.switchover = postgres, true })
		c.rescue("db-1", 1100, 1280, rolling)
		c.run(time.Minute)
		c.confirm()
		c.run(15 * time.Minute)
		require.EqualValues(t, 1280, memoryOf(c.template))
		c.setTemplate(resources(500, 0, memory, memory))
		c.run(30 * time.Minute)
		require.Equal(t, []int64{want, want, want}, c.memory())
		require.Equal(t, memory, memoryOf(c.template), "the agent does not fight over the field")
	}
}

func TestStablePodOfACanaryGetsTheRescuedMemory(t *testing.T) {
	c := newCluster(t, func(c *cluster) { c.kind = postgres })
	c.rescue("db-1", 1100, 1280, rolling)
	c.run(time.Minute)
	c.generation++ // Pods of two templates run.
	gets := c.workload().Admit(&corev1.Container{Name: container, Resources: resources(200, 0, 900, 900)})
	require.Equal(t, pods.SizeOf(resources(200, 0, 1280, 1280)), pods.SizeOf(gets))
}

func TestPodThatIsKilledAgainGetsWhatHealthyOnesWereGiven(t *testing.T) {
	c := newCluster(t, func(c *cluster) { c.quota = 3584 })
	c.rescue("db-1", 1100, 1280, none)
	c.run(time.Minute)
	require.Equal(t, []int64{1152, 1280, 1152}, c.memory())
	c.rescue("db-1", 1500, 1600, none)
	c.run(time.Minute)
	require.Equal(t, []int64{1024, 1536, 1024}, c.memory())
}

func TestGuaranteedPodWithWholeCoresGetsAFractionOnlyAsItsTarget(t *testing.T) {
	for name, test := range map[string]struct {
		target, quota, want int64
		kubelet             string
		outcome             plan.Outcome
	}{
		"less":                  {400, 0, 400, "", plan.Done},
		"more":                  {2100, 0, 2100, "", plan.Done},
		"cut to a quota":        {5000, 10500, 3000, "", plan.Refuse},
		"pinned by its kubelet": {400, 0, 2000, corev1.PodReasonInfeasible, plan.Refuse},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, func(c *cluster) {
				c.template, c.cpuQuota, c.kubeletRefuses = resources(2000, 2000, 1024, 1024), test.quota, refusing(test.kubelet)
			})
			c.recommend(int32(test.target), 1024, none)
			for c.run(5 * time.Second); c.last.Outcome == plan.Change || c.last.Outcome == plan.Wait; c.run(5 * time.Second) {
				require.Less(t, c.now.Sub(c.recommendation.GetEvaluateTime().AsTime()), time.Minute, c.last.Reason)
			}
			require.Equal(t, test.outcome, c.last.Outcome, c.last.Reason)
			c.requireCPU(cpu{test.want, test.want})
			require.Equal(t, cpu{test.want, test.want}, c.nextCPU())
		})
	}
}

func TestStatedLargestNodeLetsAnAutoscalerAddOne(t *testing.T) {
	for largest, want := range map[int64]int64{0: 1024, 8 << 30: 2048} {
		c := newCluster(t, func(c *cluster) { c.nodes = []int64{1500, 1500, 1500} })
		c.agent.LargestNode = pods.SizeFromAPI(&tidemarkv1.Size{CpuMillis: 4000, MemoryBytes: largest}, nil)
		c.recommend(500, 2048, rolling)
		c.run(time.Minute)
		require.Equal(t, want, memoryOf(c.template), c.last.Reason)
	}
}

func TestTwoStuckBrokersDoNotTakeTurns(t *testing.T) {
	c := newCluster(t, func(c *cluster) {
		c.kind, c.nodes, c.kubeletRefuses = kafka, []int64{4096, 4096, 4096}, refusing(corev1.PodReasonDeferred)
	})
	c.need["db-0"] = 1100
	c.rescue("db-1", 1100, 1280, none)
	c.recommendation.Target.CpuMillis = 900
	c.run(2 * time.Minute)
	writes := len(c.writes)
	c.run(30 * time.Minute)
	require.Zero(t, len(c.writes)-writes)
}

func TestQuotaThatRefusesAPodDoesNotUndoAScaleDown(t *testing.T) {
	c := newCluster(t, nil)
	c.recommend(500, 512, none)
	c.run(time.Minute)
	c.confirm()
	c.quota = 1400
	c.drain("db-0")
	c.run(5 * time.Minute)
	c.quota = 1600
	c.run(time.Minute)
	require.Equal(t, []int64{512, 512, 512}, c.memory())
}

func TestCPUThatRestartsDoesNotHoldUpMemory(t *testing.T) {
	c := newCluster(t, nil)
	for _, pod := range c.pods {
		pod.Spec.Containers[0].ResizePolicy = []corev1.ContainerResizePolicy{{ResourceName: "cpu", RestartPolicy: corev1.RestartContainer}}
	}
	c.recommend(900, 2048, none)
	c.run(time.Minute)
	require.Equal(t, []int64{2048, 2048, 2048}, c.memory())
	require.Contains(t, c.last.Reason, "allows no restart")
}

func TestDecreaseThatTheOperatorRefusesDoesNotHoldUpARaise(t *testing.T) {
	c := newCluster(t, func(c *cluster) { c.kind, c.template, c.sharedBuffers = kafka, resources(500, 0, 1024, 2048), 800 })
	c.recommend(500, 900, none)
	c.run(time.Minute)
	c.recommend(900, 512, none).Current.MemoryBytes = 900 * mi
	c.run(time.Minute)
	require.Equal(t, pods.SizeOf(resources(900, 0, 900, 2048)), pods.SizeOf(c.pods[2].Spec.Containers[0].Resources))
	require.Contains(t, c.last.Reason, "the operator does not accept that")
}

func TestRescueIsNotDoneWhileAPodIsBeingReplaced(t *testing.T) {
	for _, replicas := range []int{1, 3} {
		c := newCluster(t, func(c *cluster) { c.replicas = replicas })
		c.rescue("db-0", 1100, 1280, rolling)
		c.run(time.Minute)
		c.rescue("db-0", 1400, 1600, rolling)
		c.drain("db-0")
		for range 5 {
			require.NotEqual(t, plan.Done, c.step(plan.Applying).Outcome)
		}
		c.run(time.Minute)
		require.Equal(t, slices.Repeat([]int64{1600}, replicas), c.memory())
	}
}

func TestUnknownUpdateStrategyCountsAsAllAtOnce(t *testing.T) {
	for _, test := range []struct {
		strategy   appsv1.StatefulSetUpdateStrategyType
		disruption tidemarkv1.Disruption
		template   int64
		reason     string
	}{
		{"RollingUpdate", rolling, 512, ""},
		{"Recreate", rolling, 1024, "all of them at once"},
		{"BlueGreen", rolling, 1024, "all of them at once"},
		{"Recreate", restart, 512, ""},
	} {
		c := newCluster(t, func(c *cluster) { c.strategy = test.strategy })
		c.recommend(500, 512, test.disruption).NeedsRestart = true
		c.run(time.Minute)
		require.Equal(t, test.template, memoryOf(c.template), test.strategy)
		require.Contains(t, c.last.Reason, test.reason)
	}
}

// resized returns the pods that the agent has resized, in order.
func (c *cluster) resized() (names []string) {
	for _, write := range c.writes {
		if resize, ok := write.(plan.ResizePod); ok {
			names = append(names, resize.Pod.Name)
		}
	}
	return names
}

func (c *cluster) label(pod, text string) {
	set, err := labels.ConvertSelectorToLabelsMap(text)
	require.NoError(c.t, err)
	maps.Copy(c.pod(pod).Labels, set)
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
			c := newCluster(t, nil)
			c.label("db-0", leader)
			c.label("db-1", others)
			c.label("db-2", others)
			c.recommend(500, 512, rolling)
			c.run(time.Minute)
			require.Equal(t, []string{"db-1", "db-2", "db-0"}, c.resized())
		})
	}
}

func TestLeaderRestartsLastAlsoIfItWasKilledOnceOrTheRoleMoves(t *testing.T) {
	c := newCluster(t, func(c *cluster) { c.restarts, c.replicas = true, 4 })
	c.need["db-1"] = 1100
	c.play()
	clear(c.need)
	c.run(2 * time.Hour)
	c.label("db-1", "role=primary")
	c.recommend(500, 2048, rolling)
	c.run(10 * time.Second)
	require.Equal(t, []string{"db-0", "db-2"}, c.resized())
	c.label("db-1", "role=replica")
	c.label("db-3", "role=primary")
	c.run(time.Minute)
	require.Equal(t, []string{"db-0", "db-2", "db-1", "db-3"}, c.resized())
}

func TestDaemonSetStaysWithinANodeWhosePodIsBeingReplaced(t *testing.T) {
	gone := func(s *plan.Snapshot) { s.Pods = slices.Delete(s.Pods, 1, 2) }
	for name, test := range map[string]struct {
		change func(*plan.Snapshot)
		next   int64
	}{
		"it is gone":                         {gone, 1500},
		"it is terminating":                  {func(s *plan.Snapshot) { s.Pods[1].DeletionTimestamp = &s.Pods[1].CreationTimestamp }, 1500},
		"its successor is not scheduled yet": {func(s *plan.Snapshot) { s.Pods[1].Spec.NodeName, s.Pods[1].Status = "", corev1.PodStatus{} }, 1500},
		"another pod is on the node": {func(s *plan.Snapshot) {
			gone(s)
			s.Constraints.Neighbours = []*room.Neighbour{neighbour("other", "1", 300)}
		}, 1200},
		"a smaller node is not for it": {func(s *plan.Snapshot) {
			gone(s)
			s.Constraints.Nodes[1].Spec.Taints = []corev1.Taint{{Key: "gpu", Effect: corev1.TaintEffectNoSchedule}}
		}, 2048},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, func(c *cluster) { c.kind, c.nodes = pods.DaemonSet, []int64{4096, 1500, 4096} })
			c.recommend(500, 2048, rolling)
			s := c.snapshot()
			s.Mode = plan.Applying
			test.change(s)
			for _, write := range plan.Next(s, c.now).Writes {
				require.NoError(t, c.write(write))
			}
			require.Equal(t, test.next, c.nextMemory())
		})
	}
}

func TestStrictOperatorIsToldFromToolsThatDeploy(t *testing.T) {
	owner := func(apiVersion, kind string) []metav1.OwnerReference {
		return []metav1.OwnerReference{{APIVersion: apiVersion, Kind: kind, UID: "1"}}
	}
	for _, test := range []struct {
		creator, labels string
		owners          []metav1.OwnerReference
		want            string
	}{
		{"velero-server", "application=spilo,cluster-name=db", nil, "postgresql"},
		{"postgres-operator", "application=spilo,cluster-name=db", owner("example.com/v1", "Stack"), "postgresql"},
		{"postgres-operator", "", owner("acid.zalan.do/v1", "postgresql"), "postgresql"},
		{"postgres-operator", "app=renamed", nil, "postgres-operator"},
		{"manager", "app.kubernetes.io/managed-by=cache-operator", nil, "cache-operator"},
		{"cache-operator", "", owner("example.com/v1", "Cache"), ""},
		{"helm", "cluster-name=db,app.kubernetes.io/managed-by=Helm", nil, ""},
		{"kubectl-client-side-apply", "app.kubernetes.io/managed-by=cache-operator", nil, ""},
		{"argocd-controller", "", nil, ""},
		{"helm-operator", "", nil, ""},
		{"flux-operator", "", nil, ""},
	} {
		set := &appsv1.StatefulSet{Spec: appsv1.StatefulSetSpec{Replicas: new(int32(1))}}
		set.Labels, _ = labels.ConvertSelectorToLabelsMap(test.labels)
		set.OwnerReferences, set.ManagedFields = test.owners, []metav1.ManagedFieldsEntry{
			{Manager: "backup-operator", FieldsV1: metav1.NewFieldsV1(`{"f:metadata": {"f:annotations": {}}}`)},
			{Manager: test.creator, FieldsV1: metav1.NewFieldsV1(`{"f:spec": {"f:selector": {}}}`)},
		}
		require.Equal(t, test.want, pods.NewWorkload(set).StrictOperator, "%+v", test)
	}
}
