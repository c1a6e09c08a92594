package planner_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

func TestResizeThatWaitsInTheKubeletIsWithdrawnOnlyIfNobodyWantsIt(t *testing.T) {
	targeting := func(memory int64) func(*service) {
		return func(db *service) { db.recommend(500, memory, none) }
	}
	for name, test := range map[string]struct {
		change func(*service)
		asks   int64
	}{
		"it is still recommended": {nil, 2048},
		"it no longer is":         {targeting(1024), 1024},
		"a cool-down delays it": {func(db *service) {
			db.recommend(500, 1024, none).Recommended = &tidemarkv1.Size{CpuMillis: 500, MemoryBytes: 2048 * mi}
		}, 2048},
		"it is out of memory, and goes first": {func(db *service) {
			db.rescue(0, 1100, 2048, none)
			db.scale(2)
		}, 2048},
		"another replica needs the room": {func(db *service) { db.scale(2) }, 1024},
	} {
		t.Run(name, func(t *testing.T) {
			db := onFullNode(t, withoutRoom, withoutSight)
			db.recommend(500, 2048, none)
			db.run(15 * time.Second)
			db.do(test.change)
			db.run(40 * time.Second)
			require.Equal(t, test.asks, memoryOf(asked(db.pod(0))))
		})
	}
}

func TestResizeThatANodeCannotMakeIsNotLeftInThePod(t *testing.T) {
	for name, test := range map[string]struct {
		change   func(*service)
		template int64
	}{
		"the pods may be replaced": {nil, 2048},
		"they may not":             {allowing(none), 1024},
		"the template is refused":  {rejecting[planner.SetTemplate](errors.New("conflict")), 1024},
		"the change is over": {func(db *service) {
			db.run(tick)
			db.confirm()
		}, 1024},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, withReplicas(2), func(c *setup) { c.kubelet.HasSwap = true })
			raise(db)
			db.do(test.change)
			db.run(15 * time.Second)
			require.Equal(t, test.template, memoryOf(db.template()))
			require.Equal(t, test.template, db.nextMemory())
			if test.template == 1024 {
				require.EqualValues(t, 1024, memoryOf(asked(db.pod(0))))
			}
		})
	}
}

func TestLimitThatCannotFallHoldsUpNoRescueInItsPod(t *testing.T) {
	for name, change := range map[string]func(*service){
		"the sidecar is killed": func(db *service) { db.SetProgram("prod/*/"+sidecar, simcluster.Program{Memory: 200 * mi}) },
		"it gets more":          func(db *service) { db.follow(sidecar).recommend(100, 256, none) },
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, withReplicas(1), withSidecar)
			db.need(0, 800)
			db.recommend(500, 512, none)
			db.run(30 * time.Second)
			require.EqualValues(t, 512, memoryOf(asked(db.pod(0))))
			change(db)
			db.run(15 * time.Second)
			require.EqualValues(t, 1024, memoryOf(asked(db.pod(0))))
		})
	}
}

func TestRequestFallsAloneWhereTheLimitCannot(t *testing.T) {
	db := newService(t, withReplicas(1), sized(resources(500, 0, 1024, 1536)))
	db.need(0, 1000)
	db.recommend(500, 512, none)
	db.run(15 * time.Second)
	db.runLong(7 * time.Minute)
	require.Equal(t, pods.SizeOf(resources(500, 0, 512, 1536)), pods.SizeOf(granted(db.pod(0))))
}

func TestRaiseThatTheRuntimeFailsToMakeIsAProblemAndStaysAskedFor(t *testing.T) {
	db := newService(t, withReplicas(1), refusing(corev1.PodReasonError))
	db.recommend(900, 2048, restart)
	db.run(15 * time.Second)
	db.runLong(7 * time.Minute)
	require.Equal(t, pods.SizeOf(resources(900, 0, 2048, 2048)), pods.SizeOf(asked(db.pod(0))))
	require.EqualValues(t, 1024, db.nextMemory())
	require.Contains(t, db.lastWatch.Problem, "did not take")
	require.Zero(t, db.disruptions())
}

func TestResizeThatTheAPIServerRefusesForOnePodOrResourceHoldsUpNoOther(t *testing.T) {
	db := newService(t)
	db.reject = func(write planner.Write) error {
		resize, ok := write.(planner.ResizePod)
		if ok && (resize.Pod.Name == "db-0" || cpuIn(resize.Resources) != cpu{500}) {
			return errors.New("forbidden")
		}
		return nil
	}
	db.recommend(900, 2048, restart)
	db.run(15 * time.Second)
	require.Equal(t, []int64{1024, 2048, 2048}, db.memory())
	require.Contains(t, db.last.Reason, "forbidden")
}

func TestNodeThatHasRefusedARaiseKeepsNoOtherFromIt(t *testing.T) {
	db := newService(t, withReplicas(2), onNodes(2048, 4096), sized(resources(500, 500, 1024, 1024)))
	db.addPod("node-0", 0, 900, nil)
	db.recommend(500, 1500, none)
	db.run(15 * time.Second)
	db.recommend(500, 2000, none)
	db.run(15 * time.Second)
	require.Equal(t, []int64{1148, 2000}, db.memory())
}

func TestRaiseThatOneKubeletFailsToMakeIsKeptFromNewPods(t *testing.T) {
	for name, second := range map[string]string{"another makes it": "", "another has no room": corev1.PodReasonDeferred} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, withReplicas(1), onNodes(4096, 4096), func(c *setup) {
				c.kubelet.Refuse = func(pod *corev1.Pod) string {
					return map[string]string{"db-0": corev1.PodReasonError, "db-1": second}[pod.Name]
				}
			})
			db.recommend(500, 2048, none)
			db.run(15 * time.Second)
			db.next = func(snapshot *planner.Snapshot, now time.Time) planner.Decision {
				require.EqualValues(t, 1024, db.nextMemory())
				return planner.Next(snapshot, now)
			}
			db.scale(2)
			db.run(time.Minute)
			require.EqualValues(t, 2048, memoryOf(asked(db.pod(1))))
		})
	}
}

func TestRaiseThatTheRuntimeFailsToMakeOnAFullNodeIsKeptFromNewPods(t *testing.T) {
	db := newService(t, withReplicas(1), onNodes(1124), refusing(corev1.PodReasonError))
	db.recommend(500, 1280, none)
	db.run(time.Minute)
	require.EqualValues(t, 1124, memoryOf(asked(db.pod(0))))
	require.EqualValues(t, 1024, db.nextMemory())
	db.requireNoWrites(2 * time.Minute)
}

func TestKilledPodNeverStopsAskingForTheSakeOfAReplicaWithoutANode(t *testing.T) {
	db := onFullNode(t, withoutRoom, withoutSight)
	db.rescue(0, 1100, 2048, none)
	db.run(15 * time.Second)
	db.scale(2)
	db.run(40 * time.Second)
	require.False(t, db.hasSaid("took back a resize"))
}

func TestKilledPodKeepsAskingForARaiseThatTheRuntimeFailsToMake(t *testing.T) {
	db := newService(t, withReplicas(1), refusing(corev1.PodReasonError))
	db.crash(0)
	db.rescue(0, 0, 1280, none)
	db.run(15 * time.Second)
	db.confirm()
	db.run(15 * time.Second)
	require.EqualValues(t, 1280, memoryOf(asked(db.pod(0))))
}
