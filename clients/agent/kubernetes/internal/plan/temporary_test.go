package plan_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/plan"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/reason"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// cpu is a request and a limit.
type cpu [2]int64

func cpuIn(r corev1.ResourceRequirements) cpu {
	return cpu{r.Requests.Cpu().MilliValue(), r.Limits.Cpu().MilliValue()}
}

func cpuOf(pod *corev1.Pod) cpu { return cpuIn(pod.Spec.Containers[0].Resources) }

func (a cpu) toAPI() *tidemarkv1.Cpu {
	return &tidemarkv1.Cpu{RequestMillis: int32(a[0]), LimitMillis: int32(a[1])}
}

func (c *cluster) requestedCPU() (sum int64) {
	for _, pod := range c.pods {
		sum += cpuOf(pod)[0]
	}
	return sum
}

// lackOfCPU returns the kubelet's message if a pod does not fit on a node.
func (c *cluster) lackOfCPU(pod *corev1.Pod, node string) string {
	used := 64000 - c.freeCPU
	for _, other := range c.pods {
		if other != pod && other.Spec.NodeName == node {
			used += cpuIn(*other.Status.ContainerStatuses[0].Resources)[0]
		}
	}
	if c.freeCPU == 0 || used+cpuOf(pod)[0] <= 64000 {
		return ""
	}
	return fmt.Sprintf("Node didn't have enough resource: cpu, requested: %d, used: %d, capacity: 64000", cpuOf(pod)[0], used)
}

func (c *cluster) requireCPU(want cpu) {
	require.Len(c.t, c.pods, c.replicas)
	for _, pod := range c.pods {
		require.Equal(c.t, want, cpuOf(pod), "%s: %s", pod.Name, c.last.Reason)
		require.Equal(c.t, want, cpuIn(*pod.Status.ContainerStatuses[0].Resources))
	}
}

func (c *cluster) nextCPU() cpu { return cpuIn(c.workload().Admit(&c.podSpec().Containers[0])) }

// surge recommends a temporary change of CPU above that of the template. It allows restarts, which the agent must not use.
func (c *cluster) surge(from, to cpu) *tidemarkv1.Recommendation {
	r, lasting := c.recommend(int32(to[0]), memoryOf(c.template), restart), cpuIn(c.template)
	r.Current.CpuMillis, r.CurrentLimits.CpuMillis, r.TargetLimits.CpuMillis = int32(from[0]), int32(from[1]), int32(to[1])
	if from != lasting || to != lasting {
		r.LastingCpu = &tidemarkv1.LastingCpu{Current: lasting.toAPI(), Target: lasting.toAPI()}
	}
	c.isApplying = from != to
	if c.isApplying {
		r.Adjustments = []*tidemarkv1.Adjustment{{Resource: "cpu", Temporary: true, Urgent: to[0] > from[0] || to[1] > from[1]}}
	}
	return r
}

func clusterWith(t testingT, has cpu, change func(*cluster)) *cluster {
	return newCluster(t, func(c *cluster) {
		c.template, c.nodes = resources(has[0], has[1], 1024, 1024), []int64{4096, 4096, 4096}
		if change != nil {
			change(c)
		}
	})
}

func autoscaled(least, most int32) func(*cluster) {
	metric := &autoscalingv2.ResourceMetricSource{Name: "cpu", Target: autoscalingv2.MetricTarget{AverageUtilization: new(int32(70))}}
	hpa := &autoscalingv2.HorizontalPodAutoscaler{Spec: autoscalingv2.HorizontalPodAutoscalerSpec{
		MinReplicas: &least, MaxReplicas: most, Metrics: []autoscalingv2.MetricSpec{{Resource: metric}},
	}}
	hpa.Name = "busy"
	return func(c *cluster) { c.autoscalers = []kube.Autoscaler{kube.ReadAutoscaler(hpa)} }
}

func underPostgres(c *cluster) { c.kind, c.switchover = postgres, true }

var half, one, two = cpu{500, 500}, cpu{1000, 1000}, cpu{2000, 2000}

func TestTemporaryCPUComesAndGoesInPlace(t *testing.T) {
	for name, test := range map[string]struct {
		cluster           func(*cluster)
		has, target, gets cpu
		constraint        string
	}{
		"through whole cores":    {nil, half, two, two, ""},
		"from whole cores":       {nil, one, cpu{1250, 1250}, cpu{1250, 1250}, ""},
		"only the limit":         {nil, cpu{500, 1000}, cpu{500, 2000}, cpu{500, 2000}, ""},
		"without a limit":        {nil, cpu{500}, cpu{1000}, cpu{1000}, ""},
		"OnDelete":               {func(c *cluster) { c.onDelete = true }, half, two, two, ""},
		"CloudNativePG":          {underPostgres, half, two, two, ""},
		"a full node":            {func(c *cluster) { c.freeCPU = 1300 }, one, two, cpu{1300, 1300}, "node 0"},
		"a limit on a full node": {func(c *cluster) { c.freeCPU = 500 }, cpu{500, 1000}, cpu{1000, 2000}, cpu{500, 2000}, "node 0"},
		"a small node":           {nil, half, cpu{80000, 80000}, cpu{64000, 64000}, "node 0"},
		"a quota":                {func(c *cluster) { c.cpuQuota = 2400 }, half, two, cpu{800, 800}, "ResourceQuota cores"},
		"pinned cores":           {func(c *cluster) { c.kubeletRefuses = refusing(corev1.PodReasonInfeasible) }, one, two, one, "node 0"},
		"a restart":              {func(c *cluster) { c.restartsForCPU = true }, half, two, half, "resizePolicy"},
		"a broker's limit":       {func(c *cluster) { c.kind = kafka }, cpu{500, 1000}, cpu{500, 2000}, cpu{500, 2000}, ""},
		"an HPA that can act":    {autoscaled(1, 9), half, two, half, "HorizontalPodAutoscaler busy"},
		"an HPA at its maximum":  {autoscaled(1, 3), half, two, two, ""},
		"a limit under an HPA":   {autoscaled(1, 9), cpu{500, 1000}, cpu{500, 2000}, cpu{500, 2000}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			c := clusterWith(t, test.has, test.cluster)
			c.surge(test.has, test.target)
			c.run(45 * time.Second)
			c.requireCPU(test.gets)
			require.Equal(t, test.constraint, c.last.Constraint, c.last.Reason)
			require.Equal(t, test.constraint == "", c.last.Outcome == plan.Done, c.last.Reason)
			require.Equal(t, pods.Amount{Request: test.gets[0], Limit: test.gets[1]}, c.last.Size[pods.CPU])

			c.surge(test.gets, test.gets)
			c.drain("db-1")
			c.run(15 * time.Minute)
			c.requireCPU(test.gets)
			require.Equal(t, test.has, c.nextCPU())

			c.surge(test.gets, test.has)
			c.run(20 * time.Second)
			c.requireCPU(test.has)
			require.False(t, c.isApplying, c.last.Reason)
			require.Zero(t, c.disruptions+c.generation)
		})
	}
}

func TestNoSequenceOfSurgesLeavesATrace(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		sizes := rapid.SampledFrom([][]cpu{{half, one, {1250, 1250}, two}, {{500, 1000}, {500, 2000}, {900, 1000}, {1000, 4000}}}).Draw(t, "sizes")
		c := clusterWith(t, sizes[0], func(c *cluster) {
			c.kind, c.switchover = rapid.SampledFrom([]string{pods.StatefulSet, postgres, kafka}).Draw(t, "kind"), true
			c.freeCPU, c.cpuQuota = rapid.SampledFrom([]int64{0, 1500, 2600}).Draw(t, "free"), rapid.SampledFrom([]int64{0, 2500}).Draw(t, "quota")
			c.nodes = c.nodes[:rapid.IntRange(1, 3).Draw(t, "nodes")]
		})
		current, factor := sizes[0], rapid.SampledFrom([]float64{1, 2}).Draw(t, "boost")
		recommend := func(target cpu) {
			if !slices.ContainsFunc(c.pods, func(pod *corev1.Pod) bool { return cpuOf(pod) == current }) && len(c.pods) > 0 { // as a source does
				current = cpuOf(c.pods[0])
			}
			c.surge(current, target).StartupBoost = &tidemarkv1.StartupBoost{Factor: factor}
		}
		for range rapid.IntRange(1, 5).Draw(t, "targets") {
			recommend(rapid.SampledFrom(sizes).Draw(t, "target"))
			if rapid.Bool().Draw(t, "drain") {
				c.drain(drawPod(t, c))
			}
			c.run(time.Duration(rapid.IntRange(1, 8).Draw(t, "steps")) * 5 * time.Second)
			require.Equal(t, sizes[0], c.nextCPU())
		}
		c.run(90 * time.Second)
		require.Equal(t, c.replicas, c.countReady())
		recommend(sizes[0])
		c.run(time.Minute)
		c.requireCPU(sizes[0])
		require.Equal(t, sizes[0], c.nextCPU())
		require.Zero(t, c.disruptions+c.generation)
	})
}

func TestSurgeWaitsForNoOtherChange(t *testing.T) {
	withMemory := func(c *cluster, memory int64) {
		r := c.surge(half, two)
		r.Target.MemoryBytes, r.TargetLimits.MemoryBytes = memory*mi, memory*mi
	}
	stuck := func(memory int64, reason string) func(*cluster) {
		return func(c *cluster) {
			c.kubeletRefuses = func(pod *corev1.Pod) string {
				return map[bool]string{true: reason}[memoryOf(pod.Spec.Containers[0].Resources) != 1024]
			}
			c.recommend(500, memory, none)
			c.run(30 * time.Second)
			withMemory(c, memory)
		}
	}
	for name, begin := range map[string]func(*cluster){
		"a rollout": func(c *cluster) {
			c.starting = true
			c.generation++
			c.surge(half, two)
		},
		"a rescue": func(c *cluster) {
			c.rescue("db-1", 1100, 1280, rolling)
			c.run(5 * time.Second)
			withMemory(c, 1280)
		},
		"memory that cannot fall": stuck(512, corev1.PodReasonError),
		"memory that cannot rise": stuck(2048, corev1.PodReasonDeferred),
	} {
		t.Run(name, func(t *testing.T) {
			c := clusterWith(t, half, nil)
			begin(c)
			c.run(time.Minute)
			c.requireCPU(two)
			require.Equal(t, half, c.nextCPU())
		})
	}
}

func TestTemplatesAndFieldsGetOnlyLastingCPU(t *testing.T) {
	for name, test := range map[string]struct {
		cluster  func(*cluster)
		lasting  cpu
		memory   int64
		isRescue bool
	}{
		"OnDelete":                      {func(c *cluster) { c.onDelete = true }, cpu{700, 700}, 2048, false},
		"a rollout":                     {nil, cpu{300, 300}, 512, false},
		"a field":                       {underPostgres, cpu{700, 700}, 2048, false},
		"a lower field":                 {underPostgres, cpu{300, 300}, 512, false},
		"a field that follows a rescue": {underPostgres, half, 1280, true},
	} {
		t.Run(name, func(t *testing.T) {
			c := clusterWith(t, half, test.cluster)
			r := c.surge(half, two)
			r.Target.MemoryBytes, r.TargetLimits.MemoryBytes, r.LastingCpu.Target, r.NeedsRestart = test.memory*mi, test.memory*mi, test.lasting.toAPI(), true
			r.Adjustments = append(r.Adjustments, &tidemarkv1.Adjustment{Resource: "memory", Urgent: test.isRescue})
			c.run(3 * time.Minute)
			require.Equal(t, plan.Done, c.last.Outcome, c.last.Reason)
			c.confirm()
			c.run(15 * time.Minute)
			c.requireCPU(two)
			require.Equal(t, test.memory, memoryOf(c.template))
			require.Equal(t, test.lasting, cpuIn(c.template))
			require.Equal(t, 1, c.generation)

			c.surge(two, test.lasting)
			c.run(time.Minute)
			c.requireCPU(test.lasting)
		})
	}
}

func TestTemporaryCPUThatBecomesLastingReachesNewPods(t *testing.T) {
	c := clusterWith(t, half, nil)
	c.surge(half, two)
	c.run(time.Minute)
	c.surge(two, two).LastingCpu = nil
	c.run(time.Minute)
	c.requireCPU(two)
	require.Equal(t, two, c.nextCPU())
}

func TestLastingCPUThatFellDuringASurgeIsReached(t *testing.T) {
	c, less := clusterWith(t, half, nil), cpu{300, 300}
	c.surge(half, two)
	for range 3 {
		c.run(time.Minute)
		c.surge(cpuOf(c.pods[0]), less).LastingCpu = &tidemarkv1.LastingCpu{Current: less.toAPI(), Target: less.toAPI()}
	}
	c.run(time.Minute)
	c.requireCPU(less)
	require.Equal(t, less, c.nextCPU())
}

func TestRequestFollowsTheLoadUnderATemporaryLimit(t *testing.T) {
	for name, change := range map[string]func(*cluster){"OnDelete": func(c *cluster) { c.onDelete = true }, "CloudNativePG": underPostgres} {
		t.Run(name, func(t *testing.T) {
			has := cpu{500, 1000}
			c := clusterWith(t, has, change)
			for _, target := range []cpu{{800, 2000}, {600, 2000}, {900, 4000}, {700, 1000}} {
				r := c.surge(has, target)
				r.LastingCpu = &tidemarkv1.LastingCpu{Current: cpu{has[0], 1000}.toAPI(), Target: cpu{target[0], 1000}.toAPI()}
				r.Reasons = []*tidemarkv1.Reason{{Code: reason.FollowsLoad}}
				c.run(time.Minute)
				c.requireCPU(target)
				require.Equal(t, cpu{target[0], 1000}, c.nextCPU())
				has = target
			}
			require.Zero(t, c.disruptions+c.generation)
		})
	}
}

func TestGivingBackKeepsWhatTheOwnerAddedDuringTheSurge(t *testing.T) {
	c := clusterWith(t, half, nil)
	giveBack := c.surge(two, half)
	c.surge(half, two)
	c.run(time.Minute)
	c.confirm()
	c.setTemplate(resources(800, 800, 1024, 1024))
	c.run(2 * time.Minute)
	c.requireCPU(two)
	c.recommendation, c.isApplying = giveBack, true
	c.run(time.Minute)
	c.requireCPU(cpu{800, 800})
}

func TestTemporaryCPUMakesRoomForANewReplica(t *testing.T) {
	for name, change := range map[string]func(*cluster){
		"in a quota": func(c *cluster) { c.cpuQuota = 6000 },
		"on a node":  func(c *cluster) { c.freeCPU = 2000 },
	} {
		t.Run(name, func(t *testing.T) {
			c := clusterWith(t, half, change)
			c.surge(half, two)
			c.run(time.Minute)
			c.confirm()
			c.replicas++
			c.run(time.Minute)
			require.Equal(t, 4, c.countReady())
			require.EqualValues(t, 6000, c.requestedCPU(), "the surge keeps what is left")
		})
	}
}

func TestThrottlingAfterAScaleDownIsAnsweredUnderAnAutoscaler(t *testing.T) {
	for _, adjustment := range []*tidemarkv1.Adjustment{
		{Resource: "cpu", Cause: "CPU_AT_LIMIT"}, {Resource: "cpu", Cause: "SCALE_DOWN_REVERTED", Urgent: true},
	} {
		c := newCluster(t, autoscaled(3, 9))
		c.recommend(900, 1024, none).Adjustments = []*tidemarkv1.Adjustment{adjustment}
		c.run(time.Minute)
		c.requireCPU(cpu{900})
	}
}

func TestRequestMovesOnlyWhereItsAutoscalerCannotAct(t *testing.T) {
	for _, test := range []struct{ least, most, target, want int32 }{{3, 9, 200, 200}, {3, 9, 900, 500}, {1, 3, 900, 900}, {1, 3, 200, 500}} {
		c := newCluster(t, autoscaled(test.least, test.most))
		c.recommend(test.target, 1024, none)
		c.run(time.Minute)
		c.requireCPU(cpu{int64(test.want)})
	}
}
