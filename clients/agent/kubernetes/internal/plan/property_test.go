package plan_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/plan"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/testenv"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// drawCluster returns a workload whose replicas of 1 GiB all run, with little or much room around it.
func drawCluster(t *rapid.T) *cluster {
	spare := func(label string) int64 {
		return rapid.SampledFrom([]int64{0, 100, 256, 700, 1024, 3000}).Draw(t, label)
	}
	maybe := func(label string, amount int64) int64 {
		if rapid.Bool().Draw(t, "has "+label) {
			return amount + spare(label)
		}
		return 0
	}
	c := newCluster(t, func(c *cluster) {
		c.kind = rapid.SampledFrom([]string{pods.StatefulSet, pods.StatefulSet, pods.DaemonSet, postgres, mongo}).Draw(t, "kind")
		c.replicas = rapid.IntRange(1, 4).Draw(t, "replicas")
		limit := rapid.SampledFrom([]int64{1024, 1536}).Draw(t, "limit")
		c.template = resources(500, 0, 1024, limit)
		c.restarts, c.switchover, c.deletesVolumes = rapid.Bool().Draw(t, "restarts"), rapid.Bool().Draw(t, "switchover"), rapid.Bool().Draw(t, "volumes")
		c.initMemory = rapid.SampledFrom([]int64{0, 800}).Draw(t, "init")
		if c.kind != postgres && rapid.Bool().Draw(t, "following init") {
			c.init = new(c.template)
		}
		if c.kind == postgres {
			c.sharedBuffers = rapid.SampledFrom([]int64{128, 900}).Draw(t, "shared_buffers")
		}
		c.quota, c.limitQuota = maybe("quota", int64(c.replicas)*1024), maybe("quota of limits", int64(c.replicas)*limit)
		c.most, c.least = maybe("maximum", limit), rapid.SampledFrom([]int64{0, 700}).Draw(t, "minimum")
		if c.kind != postgres && c.init == nil && !c.restarts { // Such pods cannot give back what they took of a node whose room was unknown.
			c.hidden = rapid.SampledFrom([]int64{0, 0, 300}).Draw(t, "hidden")
		}
		nodes, each := c.replicas, int64(1024)
		if c.kind != pods.DaemonSet && rapid.Bool().Draw(t, "one node") {
			nodes, each = 1, int64(c.replicas)*1024
		}
		c.nodes = nil
		for range nodes {
			c.nodes = append(c.nodes, c.hidden+each+spare("node"))
		}
	})
	require.Equal(t, c.replicas, c.countReady())
	return c
}

func drawDisruption(t *rapid.T) tidemarkv1.Disruption {
	return rapid.SampledFrom([]tidemarkv1.Disruption{none, rolling, restart}).Draw(t, "disruption")
}

func drawPod(t *rapid.T, c *cluster) string {
	return fmt.Sprint("db-", rapid.IntRange(0, c.replicas-1).Draw(t, "pod"))
}

func drawRescue(t *rapid.T, c *cluster) {
	need := pods.SizeOf(c.template)[pods.Memory].Limit/mi + rapid.Int64Range(1, 250).Draw(t, "need")
	c.rescue(drawPod(t, c), need, rapid.SampledFrom([]int64{1280, 2048, 9000}).Draw(t, "target"), drawDisruption(t))
}

func drawChange(t *rapid.T, c *cluster) {
	if rapid.Bool().Draw(t, "rescue") {
		drawRescue(t, c)
		return
	}
	c.recommend(rapid.SampledFrom([]int32{200, 500, 900}).Draw(t, "cpu"), rapid.SampledFrom([]int64{256, 768, 1280, 2048, 9000}).Draw(t, "target"), drawDisruption(t))
}

// risksSiblingsRoom reports the known limit of docs/guides/packed-clusters.md: a replica that its node could not rescue has had the full
// size noted, and its siblings cannot give memory back in place. If two of them are then replaced at once, one may take the room of both.
func (c *cluster) risksSiblingsRoom() bool {
	givesBack := c.kind != postgres && c.init == nil && !c.restarts
	return !givesBack && c.workload().NoteOf(container).IsAhead()
}

func TestNoChangeCostsAReplica(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		c := drawCluster(t)
		drawChange(t, c)
		for i := range rapid.IntRange(1, 3).Draw(t, "drains") {
			c.run(time.Duration(rapid.IntRange(0, 12).Draw(t, "steps")) * 5 * time.Second)
			if i > 0 && c.risksSiblingsRoom() {
				break
			}
			c.drain(drawPod(t, c))
		}
		c.run(6 * time.Minute)
		require.GreaterOrEqual(t, c.countReady(), c.replicas-len(c.need), "%s", c.last.Reason)
		if c.hidden == 0 || len(c.need) == 0 { // Otherwise the deferred resize of the killed pod may get the room of a drained one.
			require.NotContains(t, c.memory(), int64(0), "%s", c.last.Reason)
		}

		writes := len(c.writes)
		c.run(time.Minute)
		require.Zero(t, len(c.writes)-writes, "the agent has come to rest")
	})
}

func TestRescueRestartsNoHealthyPod(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		c := drawCluster(t)
		drawRescue(t, c)
		c.run(9 * time.Minute)
		require.Zero(t, c.disruptions)
		require.GreaterOrEqual(t, c.countReady(), c.replicas-1)
	})
}

func TestKilledPodGetsWhatItNeedsIfThatIsAllowed(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		c := drawCluster(t)
		c.restarts = false
		for _, pod := range c.pods {
			pod.Spec.Containers[0].ResizePolicy = nil
		}
		drawRescue(t, c)
		killed := c.pods[slices.IndexFunc(c.pods, func(pod *corev1.Pod) bool { return !isReady(pod) })]
		need, has := c.need[killed.Name], killed.Spec.Containers[0].Resources

		// The least that would help is tried by hand first.
		request := map[bool]int64{true: need, false: 1024}[has.Requests.Memory().Equal(*has.Limits.Memory())]
		killed.Spec.Containers[0].Resources = resources(500, 0, request, need)
		requested, used := c.room(killed, killed.Spec.NodeName)
		isAllowed := c.admit(killed, 0, 0) == nil && requested+used <= c.nodes[killed.Spec.NodeName[0]-'0']*mi &&
			(c.kind != pods.DaemonSet || requested <= slices.Min(c.nodes)*mi)
		killed.Spec.Containers[0].Resources = has

		c.run(2 * time.Minute)
		require.True(t, !isAllowed || c.countReady() == c.replicas, "%s", c.last.Reason)
	})
}

func TestTargetIsCutOnlyByANamedConstraint(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		c := drawCluster(t)
		c.restarts, c.hidden = false, 0
		for _, pod := range c.pods {
			pod.Spec.Containers[0].ResizePolicy = nil
		}
		target := rapid.SampledFrom([]int64{1280, 2048, 9000}).Draw(t, "target")
		c.recommend(900, target, none)
		c.run(2 * time.Minute)
		for _, pod := range c.pods {
			require.EqualValues(t, 900, pod.Spec.Containers[0].Resources.Requests.Cpu().MilliValue(), "CPU does not wait for memory")
		}
		if slices.Min(c.memory()) == target {
			return
		}
		require.Equal(t, plan.Refuse, c.last.Outcome, "%s", c.last.Reason)
		require.NotEmpty(t, c.last.Constraint)

		// The smallest pods could not all have a little more.
		more, fits := slices.Min(c.memory())+2, true
		for _, pod := range c.pods {
			if has := pod.Spec.Containers[0].Resources; memoryOf(has) < more {
				pod.Spec.Containers[0].Resources = pods.Resized(has, &tidemarkv1.Size{MemoryBytes: more * mi})
				pod.Status.ContainerStatuses[0].Resources = &pod.Spec.Containers[0].Resources
			}
		}
		for _, pod := range c.pods {
			requested, used := c.room(pod, pod.Spec.NodeName)
			fits = fits && c.admit(pod, 0, 0) == nil && requested+used <= c.nodes[pod.Spec.NodeName[0]-'0']*mi
		}
		require.False(t, fits, "%s", c.last.Reason)
	})
}

func TestInPlaceIsNoWayAroundTheOwnerOrTheKubelet(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		c := drawCluster(t)
		if refusal := rapid.SampledFrom([]string{"", corev1.PodReasonDeferred, corev1.PodReasonError}).Draw(t, "refusal"); refusal != "" {
			c.kubeletRefuses = func(*corev1.Pod) string { return refusal }
		}
		drawChange(t, c)
		for range 6 {
			c.run(time.Minute)
			for _, pod := range c.pods {
				has := memoryOf(pod.Spec.Containers[0].Resources)
				require.GreaterOrEqual(t, has, c.sharedBuffers)
				require.True(t, c.kind != mongo || has >= 1024, "the cache size follows only the field")
				if c.kind != postgres && len(pod.ManagedFields) > 0 { // The init container of CloudNativePG follows.
					require.GreaterOrEqual(t, has, min(c.initMemory, memoryOf(c.template)), "less frees nothing")
				}
				// New pods get what is only deferred, unless they are bound to their nodes.
				isRefused := func(r corev1.PodCondition) bool {
					return r.Reason != "" && (r.Reason != corev1.PodReasonDeferred || c.kind == pods.DaemonSet) && c.now.Sub(r.LastTransitionTime.Time) > 30*time.Second
				}
				if slices.ContainsFunc(pod.Status.Conditions, isRefused) && c.generation == 0 {
					granted := memoryOf(*pod.Status.ContainerStatuses[0].Resources)
					require.True(t, has == granted || c.nextMemory() != has, "new pods get the %d MiB that the kubelet has refused", has)
				}
			}
		}
	})
}

func TestNoVolumeIsDeletedWithoutAnOptIn(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		c := drawCluster(t)
		c.restarts = false
		isAllowed, before := rapid.Bool().Draw(t, "opt-in"), c.replicas
		c.annotations["tidemark.dev/delete-volumes"] = fmt.Sprint(isAllowed)
		c.recommend(500, 1024, drawDisruption(t)).Target.Replicas = 1
		c.run(2 * time.Minute)
		want := 1
		switch {
		case c.kind == pods.DaemonSet, c.kind == mongo, !isAllowed && (c.deletesVolumes || c.kind == postgres):
			want = before
		case c.kind == postgres:
			want = min(before, 2)
		}
		require.Equal(t, want, c.replicas, "%s", c.last.Reason)
	})
}
