package plan_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/plan"
	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

func TestHealthyPodShrinksForItsSiblingOnlyWithoutHarm(t *testing.T) {
	for name, test := range map[string]struct {
		setup      func(*setup)
		change     func(*service)
		disruption tidemarkv1.Disruption
		memory     []int64
	}{
		"one is enough":                  {nil, nil, none, []int64{1024, 1024, 2048}},
		"the first is not ready":         {nil, secondIsUnready, none, []int64{1024, 2048, 1024}},
		"it has been killed":             {nil, func(db *service) { db.crash(1) }, none, []int64{1024, 2048, 1024}},
		"a person has resized it":        {nil, func(db *service) { db.resizeByHand(resources(600, 0, 2048, 2048), 1) }, none, []int64{1024, 2048, 1024}},
		"all would restart":              {restartsForMemory, nil, rolling, []int64{0, 2048, 2048}},
		"an operator would restart them": {ofKind(kafka), nil, none, []int64{0, 2048, 2048}},
	} {
		for budget, shrink := range map[string]func(*service){
			"node":  func(db *service) { db.setNodeMemory(0, 4500) },
			"quota": func(db *service) { db.setQuota(db.namespace, simcluster.Size{MemoryRequest: 4500 * mi}) },
		} {
			t.Run(name+" for a "+budget, func(t *testing.T) {
				db := newService(t, test.setup)
				db.recommend(500, 2048, test.disruption)
				db.run(20 * time.Second)
				db.confirm()
				db.do(test.change, shrink)
				db.drain(0)
				disruptions := db.disruptions()
				db.settle(2 * time.Minute)
				require.Equal(t, test.memory, db.memory())
				require.Equal(t, disruptions, db.disruptions())
			})
		}
	}
}

func TestHealthyPodKeepsItsMemoryWhileAKilledOneHasNotFailedWithItsRaise(t *testing.T) {
	db := newService(t, withReplicas(2), withQuota(2560), (*setup).loadsData)
	db.recommend(500, 1200, none)
	db.run(20 * time.Second)
	db.rescue(1, 1300, 2048, none)
	db.settle(2 * time.Minute)
	require.Equal(t, []int64{1200, 1360}, db.memory())
	require.True(t, db.runs())
}

func TestHealthyPodsKeepTheirMemoryWhereGivingItUpIsNotKnownToHelp(t *testing.T) {
	for name, test := range map[string]struct {
		setup  func(*setup)
		change func(*service)
	}{
		"the killed pod runs again": {withQuota(2560), func(db *service) {
			db.crash(0)
			db.rescue(0, 0, 2048, none)
		}},
		"it is on another node": {onNodes(1280, 4096), func(db *service) { db.rescue(0, 1500, 2048, none) }},
		"a pod has only just gone": {nil, func(db *service) {
			db.setQuota(db.namespace, simcluster.Size{MemoryRequest: 2100 * mi})
			db.drain(0)
		}},
		"the killed pod lacks only CPU": {all(sized(resources(500, 0, 1024, 1024)), withCPUQuota(1600), (*setup).loadsData), func(db *service) {
			db.rescue(0, 3000, 1500, none)
			db.recommendation.Target.CpuMillis = 1000
			db.run(time.Minute)
		}},
		"the kill is long ago": {withQuota(2560), func(db *service) {
			db.crash(0)
			db.Step(db.Now().Add(2 * time.Hour))
			db.makeUnready(0)
			db.recommend(500, 2048, none)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, withReplicas(2), sized(resources(500, 500, 1024, 1024)), test.setup)
			db.change(500, 1280)
			test.change(db)
			db.run(15 * time.Second)
			require.False(t, db.hasSaid("took back"))
		})
	}
}

func TestOnlyOneHealthyPodShrinksUntilTheQuotaHasCountedThat(t *testing.T) {
	db := newService(t)
	raised(db)
	db.setQuota(db.namespace, simcluster.Size{MemoryRequest: 4500 * mi})
	db.refusePods("not yet", anyPod)
	db.drain(0)
	db.run(tick)
	lagging := list[corev1.ResourceQuota](db.driver, db.namespace)
	db.do(reading(func(known *plan.Constraints) { known.Quotas = lagging }))
	db.within(time.Minute, func() bool { return db.memory()[1] == 1024 })
	db.run(10 * time.Second)
	require.EqualValues(t, 2048, db.memory()[2])
}

func TestNewPodsDoNotTakeTheMemoryThatAHealthyPodHasGivenToItsSibling(t *testing.T) {
	db := newService(t, withReplicas(2), withQuota(2560), sized(resources(500, 500, 1024, 1024)))
	db.change(500, 1280)
	db.rescue(0, 1500, 2048, none)
	db.within(time.Minute, func() bool { return db.memory()[1] == 1024 })
	require.EqualValues(t, 1024, db.nextMemory())
}

func TestHealthyPodReturnsToASizeThatWasKilledOnlyIfItHasServedWithThat(t *testing.T) {
	for name, test := range map[string]struct {
		change func(*service)
		memory int64
	}{
		"it has":                   {nil, 1024},
		"it was created with more": {func(db *service) { db.drain(1) }, 1280},
		"it was raised before it served": {func(db *service) {
			db.holdStart()
			withoutWebhook(db)
			db.drain(1)
			db.within(time.Minute, func() bool { return db.pod(1) != nil && db.memory()[1] == 1280 })
			db.finishStart()
		}, 1280},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, withReplicas(2), withQuota(2560), sized(resources(500, 500, 1024, 1024)))
			db.change(500, 1280)
			db.do(test.change)
			db.run(time.Minute)
			db.surge(cpu{500, 500}, cpu{1000, 1000})
			db.run(time.Minute)
			require.Contains(t, db.resized()[2:], db.pod(1).Name)

			db.rescue(0, 1800, 2048, none)
			db.recommendation.KilledMemoryBytes = 1280 * mi
			db.run(time.Minute)
			require.Equal(t, test.memory, memoryOf(asked(db.pod(1))))
		})
	}
}

func TestPodThatWasCreatedWithMoreKeepsItAfterAnOlderOneHasGivenWay(t *testing.T) {
	db := newService(t, withReplicas(3), withQuota(3841), sized(resources(500, 500, 1024, 1024)))
	db.change(500, 1280)
	db.drain(2)
	db.run(time.Minute)
	nudged := simcluster.Guaranteed(500, kube.Nudge(1280*mi)).Resources()
	require.NoError(t, db.Resize(byAgent, db.pod(2), container, nudged))
	db.surge(cpu{500, 500}, cpu{1000, 1000})
	db.run(time.Minute)

	db.rescue(0, 2000, 2048, none)
	db.recommendation.KilledMemoryBytes = 1280 * mi
	db.run(3 * time.Minute)
	require.Equal(t, []int64{1024, 1280}, db.memory()[1:])
	require.GreaterOrEqual(t, db.memory()[0], int64(1536))
}

func TestPodWhoseLimitCannotFallDoesNotTakeBackWhatItHasGivenToItsSibling(t *testing.T) {
	for budget, limit := range map[string]func(*setup){"node": onNodes(2560), "quota": withQuota(2560)} {
		t.Run(budget, func(t *testing.T) {
			db := newService(t, withKubeletBug, (*setup).loadsData, withReplicas(2), limit, sized(resources(500, 500, 1024, 1024)))
			db.change(500, 1280)
			db.need(1, 1200)
			db.rescue(0, 1800, 2048, none)
			db.within(time.Minute, func() bool { return db.hasSaid("took back") })
			resizes := len(db.resized())
			db.run(3 * time.Minute)
			require.NotContains(t, db.resized()[resizes:], db.pod(1).Name)

			db.run(4 * time.Minute) // The agent gives up on the lower limit.
			resizes = len(db.resized())
			db.run(10 * time.Minute)
			require.NotContains(t, db.resized()[resizes:], db.pod(1).Name)
		})
	}
}

func TestPodFromAnEarlierTemplateGivesWayToItsSiblingToo(t *testing.T) {
	db := newService(t, owned, onDelete, withReplicas(2), withQuota(2560), sized(resources(500, 500, 1024, 1024)))
	db.change(500, 1280)
	db.release()
	db.run(time.Minute)
	db.restart()

	db.rescue(0, 1500, 2048, none)
	db.within(3*time.Minute, db.runs)
	require.Equal(t, []int64{1536, 1024}, db.memory())
}

func TestOldPodIsNotLoweredToASizeFromItsOwnerThatItHasNeverHad(t *testing.T) {
	for _, kind := range []string{pods.StatefulSet, kafka, postgres} {
		t.Run(kind, func(t *testing.T) {
			db := newService(t, ofKind(kind), (*setup).loadsData, withReplicas(2), withQuota(2560), sized(resources(500, 500, 1024, 1024)))
			db.rescue(1, 1200, 1280, none)
			db.run(2 * time.Minute)
			db.confirm()
			old := db.pod(0).UID

			db.setTemplate(resources(500, 500, 896, 896))
			db.run(tick)
			db.rescue(1, 1500, 2048, none)
			db.run(5 * time.Minute)
			require.Equal(t, old, db.pod(0).UID)
			require.EqualValues(t, 1280, memoryOf(asked(db.pod(0))))
		})
	}
}

func TestPodThatHadMoreThanTheServiceBeforeARaiseKeepsItsMemory(t *testing.T) {
	db := newService(t, withReplicas(2), withQuota(2560), sized(resources(500, 500, 1024, 1024)))
	db.holdStart()
	db.drain(1)
	db.run(time.Minute)
	db.resizeByHand(resources(500, 500, 1152, 1152), 1)
	db.finishStart()
	db.run(time.Minute)
	db.change(500, 1280)
	require.Equal(t, []int64{1280, 1280}, db.memory())

	db.rescue(0, 1500, 2048, none)
	db.run(3 * time.Minute)
	require.EqualValues(t, 1280, memoryOf(asked(db.pod(1))))
}

func TestKilledPodThatWasRaisedBeforeTheNoteDoesNotKeepItsSiblingFromGivingWay(t *testing.T) {
	db := newService(t, withReplicas(2), withQuota(2560), sized(resources(500, 500, 1024, 1024)))
	db.crash(0)
	require.NoError(t, db.Resize(byAgent, db.pod(0), container, resources(500, 500, 1280, 1280)))
	db.Step(db.Now().Add(tick))
	db.recommend(500, 1280, none)
	db.run(time.Minute)
	require.Equal(t, []int64{1280, 1280}, db.memory())

	db.rescue(0, 1500, 2048, none)
	db.within(3*time.Minute, db.runs)
}

// outgrow has the first replica killed at the memory that it has, which the server knows as the service's.
func (s *service) outgrow() {
	has := pods.SizeOf(granted(s.pod(0)))
	s.rescue(0, has[pods.Memory].Limit/mi+100, 2048, none)
	s.recommendation.Current, s.recommendation.CurrentLimits = has.ToAPI(s.describe())
	s.recommendation.KilledMemoryBytes = has[pods.Memory].Limit
}

func TestRoomThatAHealthyPodGivesUpGoesToItsSibling(t *testing.T) {
	for name, limit := range map[string]func(*setup){
		"node":           onNodes(2560),
		"quota":          withQuota(2560),
		"node and quota": all(onNodes(2560), withQuota(2560)),
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, withReplicas(2), limit, sized(resources(500, 500, 1024, 1024)))
			db.change(500, 1280)
			db.outgrow()
			db.run(3 * time.Minute)
			require.Equal(t, []int64{1536, 1024}, db.memory())
			require.True(t, db.runs())
			db.requireRest(3 * time.Minute)
		})
	}
}

func TestHealthyPodGivesUpNoRoomThatItsSiblingCannotUse(t *testing.T) {
	for name, obstacle := range map[string]func(*service){
		"its node is full too": func(db *service) { db.setNodeMemory(0, 1280) },
		"a LimitRange":         func(db *service) { db.setLimitRange(db.namespace, 0, 1280) },
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, withReplicas(2), onNodes(4096, 4096), withQuota(2560), sized(resources(500, 500, 1024, 1024)))
			db.change(500, 1280)
			obstacle(db)
			db.outgrow()
			db.run(3 * time.Minute)
			require.False(t, db.hasSaid("took back"))
		})
	}
}

func TestHealthyPodGivesUpQuotaForALimitThatNeedsNoRoomOnTheNode(t *testing.T) {
	db := newService(t, withReplicas(2), onNodes(1280, 4096))
	db.change(500, 1280)
	db.setQuota(db.namespace, simcluster.Size{MemoryLimit: 2560 * mi})
	db.outgrow()
	db.within(3*time.Minute, db.runs)
}

func TestHealthyPodDoesNotGiveUpAFractionOfAMebibyte(t *testing.T) {
	has := simcluster.Guaranteed(500, 1280*mi-100_000)
	db := newService(t, withReplicas(2), withQuota(2560), sized(has.Resources()))
	db.change(500, 1280)
	db.outgrow()
	db.run(3 * time.Minute)
	require.False(t, db.hasSaid("took back"))
}

func TestNoPodGivesWayOverAndOver(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		replicas := rapid.IntRange(2, 3).Draw(t, "replicas")
		sizes := []corev1.ResourceRequirements{resources(500, 500, 1024, 1024), resources(500, 0, 1024, 1024), resources(500, 0, 768, 1024)}
		db := newService(t, withReplicas(replicas), sized(rapid.SampledFrom(sizes).Draw(t, "size")), (*setup).loadsData, func(c *setup) {
			c.nodes = slices.Repeat([]int64{8192}, rapid.IntRange(1, replicas).Draw(t, "nodes"))
			c.kubelet.HasCgroupFix = rapid.Bool().Draw(t, "has the fix for cgroups")
		})
		db.change(500, 1280)

		spare := rapid.SampledFrom([]int64{0, 1, 2, 40, 4096})
		for number, node := range db.Nodes() {
			_, free := db.Free(node)
			db.setNodeMemory(number, 8192-free/mi+spare.Draw(t, "spare MiB of a node"))
		}
		has := simcluster.SizeOf(granted(db.pod(0)))
		db.setQuota(db.namespace, simcluster.Size{
			MemoryRequest: int64(replicas)*has.MemoryRequest + spare.Draw(t, "spare MiB of requests")*mi,
			MemoryLimit:   int64(replicas)*has.MemoryLimit + spare.Draw(t, "spare MiB of limits")*mi,
		})
		db.outgrow()
		if rapid.Bool().Draw(t, "nothing is enough") {
			db.need(0, 8192)
		}
		db.run(6 * time.Minute)

		shrinks := slices.DeleteFunc(slices.Clone(db.said), func(said string) bool { return !strings.HasPrefix(said, "took back") })
		require.LessOrEqual(t, len(shrinks), 2*(replicas-1), "a healthy pod gives up its request and its limit once at most")
	})
}
