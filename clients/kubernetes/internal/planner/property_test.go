package planner_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// risksSiblingsRoom reports the known limit of docs/reference/agent.md: a replica that its node could not rescue has had the full
// size noted, and its siblings cannot give memory back in place. If two of them are then replaced at once, one may take the room of both.
func (w *workload) risksSiblingsRoom() bool {
	return !w.givesBackInPlace() && w.note().IsAheadOfPods()
}

// withSize returns a copy of a pod whose main container asks for other resources.
func withSize(pod *corev1.Pod, has corev1.ResourceRequirements) *corev1.Pod {
	pod = pod.DeepCopy()
	pod.Spec.Containers[0].Resources = has
	return pod
}

func resizesWithoutRestart(c *setup) { c.restartsFor = "" }

func TestNoChangeCostsAReplica(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		hasHiddenPods := false
		db := drawService(t, func(c *setup) { hasHiddenPods = c.hidden > 0 })
		drawRestarts(t, db.driver, 4*time.Minute)
		drawChange(t, db)
		for i := range rapid.IntRange(1, 3).Draw(t, "drains") {
			db.run(time.Duration(rapid.IntRange(0, 12).Draw(t, "steps")) * tick)
			if i > 0 && db.risksSiblingsRoom() {
				break
			}
			db.drain(drawReplica(t, db))
		}
		db.settle(6 * time.Minute)
		require.GreaterOrEqual(t, db.countReady(), db.replicas-len(db.needs), "%s", db.last.Reason)
		if !hasHiddenPods || len(db.needs) == 0 { // Otherwise the deferred resize of the killed pod may get the room of a drained one.
			require.NotContains(t, db.memory(), int64(0), "%s", db.last.Reason)
		}
		db.requireNoWrites(time.Minute)
	})
}

func TestRescueRestartsNoHealthyPod(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		db := drawService(t)
		drawRestarts(t, db.driver, 9*time.Minute)
		drawRescue(t, db)
		db.settle(3 * time.Minute)
		db.runLong(6 * time.Minute)
		require.Zero(t, db.disruptions())
		require.GreaterOrEqual(t, db.countReady(), db.replicas-1)
	})
}

func TestKilledPodGetsWhatItNeedsIfThatIsAllowed(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		var smallestNode int64
		db := drawService(t, resizesWithoutRestart, func(c *setup) { smallestNode = slices.Min(c.nodes) })
		drawRestarts(t, db.driver, time.Minute)
		replica := drawRescue(t, db)

		// The cluster says whether it would allow the least that helps.
		request, need := int64(1024), db.needs[replica]
		if has := simcluster.SizeOf(db.template()); has.MemoryRequest == has.MemoryLimit {
			request = need
		}
		enough := withSize(db.pod(replica), resources(500, 0, request, need))
		fitsEveryNode := db.kind != pods.DaemonSet || request <= smallestNode
		isAllowed := db.CheckResize(enough) == nil && db.CanResize(enough) && fitsEveryNode

		db.run(2 * time.Minute)
		require.True(t, !isAllowed || db.runs(), "%s", db.last.Reason)
	})
}

func TestTargetIsCutOnlyByANamedConstraint(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		db := drawService(t, resizesWithoutRestart, func(c *setup) { c.hidden = 0 })
		drawRestarts(t, db.driver, time.Minute)
		target := rapid.SampledFrom([]int64{1280, 2048, 9000}).Draw(t, "target")
		db.recommend(900, target, none)
		db.run(2 * time.Minute)
		for _, pod := range db.pods() {
			require.Equal(t, cpu{900}, cpuOf(pod), "CPU does not wait for memory")
		}
		if slices.Min(db.memory()) == target {
			return
		}
		require.Equal(t, planner.Refuse, db.last.Outcome, "%s", db.last.Reason)
		require.NotEmpty(t, db.last.Constraint)

		// The smallest pods could not all have a little more.
		more := slices.Min(db.memory()) + 2
		for _, pod := range db.pods() {
			if memoryOf(asked(pod)) >= more {
				continue
			}
			if db.Resize(byPerson, pod, container, pods.Resized(asked(pod), &tidemarkv1.Size{MemoryBytes: more * mi})) != nil {
				return
			}
		}
		db.Step(db.Now().Add(tick))
		require.Less(t, slices.Min(db.memory()), more, "%s", db.last.Reason)
	})
}

func TestInPlaceIsNoWayAroundTheOwnerOrTheKubelet(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		db := drawService(t, refusing(rapid.SampledFrom([]string{"", corev1.PodReasonDeferred, corev1.PodReasonError}).Draw(t, "refusal")))
		drawRestarts(t, db.driver, 6*time.Minute)
		drawChange(t, db)
		// New pods get what is only deferred, unless they are bound to their nodes. They also keep a rescue, as another node may grant it.
		isRefusal := func(c corev1.PodCondition) bool {
			isAboutResize := c.Type == corev1.PodResizePending || c.Type == corev1.PodResizeInProgress
			isFinal := c.Reason != corev1.PodReasonDeferred || db.kind == pods.DaemonSet
			return isAboutResize && isFinal && db.Now().Sub(c.LastTransitionTime.Time) > 30*time.Second
		}
		for _, step := range []time.Duration{tick, 2 * tick, 3 * tick, 3 * tick, 3 * tick, 3 * tick} {
			db.runInSteps(time.Minute, step)
			for _, pod := range db.pods() {
				has := memoryOf(asked(pod))
				require.GreaterOrEqual(t, has, db.sharedBuffers)
				require.True(t, db.kind != mongo || has >= 1024, "the cache size follows only the field")
				if db.kind != postgres && pod.Generation > 1 { // The init container of CloudNativePG follows.
					require.GreaterOrEqual(t, has, min(db.initMemory, memoryOf(db.template())), "less frees nothing")
				}
				wasKilled := slices.ContainsFunc(db.Journal(), func(r simcluster.Record) bool { return r.Kind == simcluster.Killed })
				if slices.ContainsFunc(pod.Status.Conditions, isRefusal) && db.templateChanges() == 0 && !wasKilled {
					require.True(t, has == memoryOf(granted(pod)) || db.nextMemory() != has, "new pods get the %d MiB that the kubelet has refused", has)
				}
			}
		}
	})
}

func TestNoVolumeIsDeletedWithoutAnOptIn(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		db := drawService(t, resizesWithoutRestart)
		drawRestarts(t, db.driver, time.Minute)
		isAllowed := rapid.Bool().Draw(t, "opt-in")
		db.annotate("tidemark.dev/delete-volumes", fmt.Sprint(isAllowed))
		db.recommend(500, 1024, drawDisruption(t)).Target.Replicas = 1
		db.run(2 * time.Minute)
		want, deletesVolumes := 1, db.deletesVolumes || db.kind == postgres
		switch {
		case db.kind == pods.DaemonSet, db.kind == mongo, deletesVolumes && !isAllowed:
			want = db.replicas
		case db.kind == postgres:
			want = min(db.replicas, 2)
		}
		require.Equal(t, want, db.countReplicas(), "%s", db.last.Reason)
	})
}

func TestNoSequenceOfSurgesLeavesATrace(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		sizes := rapid.SampledFrom([][]cpu{{half, one, {1250, 1250}, two}, {{500, 1000}, {500, 2000}, {900, 1000}, {1000, 4000}}}).Draw(t, "sizes")
		db := serviceWith(t, sizes[0], func(c *setup) {
			c.kind, c.switchover = rapid.SampledFrom([]string{pods.StatefulSet, postgres, kafka}).Draw(t, "kind"), true
			c.freeCPU, c.quota.CPURequest = rapid.SampledFrom([]int64{0, 1500, 2600}).Draw(t, "free"), rapid.SampledFrom([]int64{0, 2500}).Draw(t, "quota")
			c.nodes = c.nodes[:rapid.IntRange(1, 3).Draw(t, "nodes")]
		})
		drawRestarts(t, db.driver, 4*time.Minute)
		current, factor := sizes[0], rapid.SampledFrom([]float64{1, 2}).Draw(t, "boost")
		recommend := func(target cpu) {
			present := db.pods()
			if len(present) > 0 && !slices.ContainsFunc(present, func(pod *corev1.Pod) bool { return cpuOf(pod) == current }) { // as a source does
				current = cpuOf(present[0])
			}
			db.surge(current, target).StartupBoost = &tidemarkv1.StartupBoost{Factor: factor}
		}
		for range rapid.IntRange(1, 5).Draw(t, "targets") {
			recommend(rapid.SampledFrom(sizes).Draw(t, "target"))
			if rapid.Bool().Draw(t, "drain") {
				db.drain(drawReplica(t, db))
			}
			db.run(time.Duration(rapid.IntRange(1, 8).Draw(t, "steps")) * tick)
			require.Equal(t, sizes[0], db.nextCPU())
		}
		db.run(90 * time.Second)
		require.True(t, db.runs())
		recommend(sizes[0])
		db.run(time.Minute)
		db.requireCPU(sizes[0])
		require.Equal(t, sizes[0], db.nextCPU())
		require.Zero(t, db.disruptions()+db.templateChanges())
	})
}
