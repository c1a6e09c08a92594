package planner_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// rescued has the second replica run again with 1280 MiB.
func rescued(db *service) {
	rescue(db)
	db.run(time.Minute)
	db.confirm()
}

func TestFieldFollowsARescueOnlyWhereAnOrdinaryChangeWouldChangeIt(t *testing.T) {
	for name, test := range map[string]struct {
		setup  func(*setup)
		change func(*service)
	}{
		"no switchover": {func(c *setup) { c.switchover = false }, func(*service) {}},
		"Flux":          {appliedBy("kustomize-controller"), func(*service) {}},
		"no restarts":   {nil, func(db *service) { db.recommendation.Disruption, db.recommendation.PolicyDisruption = none, none }},
		"observe-only":  {nil, func(db *service) { db.recommendation.Reasons = reasons(reason.ObserveOnly) }},
		"a hold":        {nil, (*service).hold},
		"a pause":       {nil, func(db *service) { db.agent.Pause = agent.PausedByOutage }},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, underPostgres, test.setup)
			rescued(db)
			test.change(db)
			db.runLong(20 * time.Minute)
			require.Zero(t, db.disruptions())
			require.EqualValues(t, 1280, db.nextMemory())
		})
	}
}

func TestUrgentCPUComesInPlaceAndThenReachesTheField(t *testing.T) {
	db := newService(t, underPostgres)
	db.recommend(2000, 1024, rolling).Adjustments = []*tidemarkv1.Adjustment{{Resource: "cpu", Cause: reason.ScaleDownReverted, Urgent: true}}
	db.run(time.Minute)
	require.Zero(t, db.disruptions())
	db.requireCPU(cpu{2000})
	require.Equal(t, cpu{500}, cpuIn(db.template()))

	db.confirm()
	db.runLong(15 * time.Minute)
	require.Equal(t, cpu{2000}, cpuIn(db.template()))
}

func TestRescuedSizeOutlastsARevertOfTheFieldButNotAPersonsChange(t *testing.T) {
	for memory, want := range map[int64]int64{1024: 1280, 1200: 1200} {
		db := newService(t, underPostgres)
		rescued(db)
		db.runLong(15 * time.Minute)
		require.EqualValues(t, 1280, memoryOf(db.template()))
		db.Step(db.Now().Add(2 * time.Hour))
		db.setTemplate(resources(500, 0, memory, memory))
		db.runLong(30 * time.Minute)
		require.Equal(t, []int64{want, want, want}, db.memory())
		require.Equal(t, memory, memoryOf(db.template()), "the agent does not fight over the field")
	}
}

func TestStablePodOfACanaryGetsTheRescuedMemory(t *testing.T) {
	db := newService(t, ofKind(postgres))
	rescue(db)
	db.run(time.Minute)
	db.release() // Pods of two templates run.
	db.run(tick)
	gets := note.Admit(db.describe(), &corev1.Container{Name: container, Resources: resources(200, 0, 900, 900)}, db.Now())
	require.Equal(t, pods.SizeOf(resources(200, 0, 1280, 1280)), pods.SizeOf(gets))
}

func TestTwoStuckBrokersDoNotTakeTurns(t *testing.T) {
	db := newService(t, ofKind(kafka), onNodes(4096, 4096, 4096), refusing(corev1.PodReasonDeferred))
	db.need(0, 1100)
	db.rescue(1, 1100, 1280, none)
	db.recommendation.Target.CpuMillis = 900
	db.run(2 * time.Minute)
	writes := len(db.writes)
	db.runLong(30 * time.Minute)
	require.Len(t, db.writes, writes)
}

func TestDecreaseThatTheOperatorRefusesDoesNotHoldUpARaise(t *testing.T) {
	db := newService(t, func(c *setup) { c.kind, c.resources, c.sharedBuffers = kafka, resources(500, 0, 1024, 2048), 800 })
	db.recommend(500, 900, none)
	db.run(time.Minute)
	db.recommend(900, 512, none).Current.MemoryBytes = 900 * mi
	db.run(time.Minute)
	require.Equal(t, pods.SizeOf(resources(900, 0, 900, 2048)), pods.SizeOf(asked(db.pod(2))))
	require.Contains(t, db.last.Reason, "the operator does not accept that")
}

// Where the field stays, the pods get a raise in place unless they have to wait.
func TestFieldChangesOnlyIfTheOperatorMayReplaceThePods(t *testing.T) {
	for name, test := range map[string]struct {
		setup       func(*setup)
		changes     []func(*service)
		field, pods int64
	}{
		"it may":                        {nil, nil, 2048, 2048},
		"no restarts":                   {nil, steps(allowing(none)), 1024, 2048},
		"a single instance":             {withReplicas(1), nil, 1024, 2048},
		"an outage that is allowed":     {func(c *setup) { c.switchover = false }, steps(allowing(restart)), 2048, 2048},
		"a pod that is protected":       {annotated("karpenter.sh/do-not-disrupt", "true"), nil, 1024, 2048},
		"GitOps that is overruled":      {appliedBy("argocd-controller"), steps(forcingConflicts), 2048, 2048},
		"GitOps that owns a label":      {nil, steps(labelledByArgoCD), 2048, 2048},
		"an owner":                      {nil, steps(ownResource), 1024, 1024},
		"an owner that is overruled":    {nil, steps(ownResource, forcingConflicts), 2048, 2048},
		"a paused operator":             {nil, steps(func(db *service) { db.annotate("cnpg.io/reconciliationLoop", "disabled") }), 1024, 1024},
		"an instance that is not ready": {nil, steps(secondIsUnready, allowing(restart)), 1024, 1024},
		"new pods would find no node":   {onNodes(3000), nil, 1024, 1500},
		"a quota":                       {withQuota(3000), nil, 1500, 1500},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, underPostgres, withReplicas(2), test.setup)
			raise(db)
			db.do(test.changes...)
			db.run(30 * time.Second)
			require.Equal(t, test.field, memoryOf(db.template()), db.last.Reason)
			require.Equal(t, slices.Repeat([]int64{test.pods}, db.replicas), db.memory(), db.last.Reason)
		})
	}
}

func labelledByArgoCD(db *service) {
	label := func(object simcluster.Object) { object.SetLabels(map[string]string{"team": "shop"}) }
	require.NoError(db.t, simcluster.Edit(db.Cluster, simcluster.Writer{Manager: "argocd-controller"}, db.object(), label))
}

func TestFieldThatAProgramHasRevertedIsNotChangedAgain(t *testing.T) {
	for after, changes := range map[time.Duration]int{time.Minute: 1, 2 * time.Hour: 2} {
		db := newService(t, underPostgres, withReplicas(2))
		raise(db)
		db.run(30 * time.Second)
		db.Step(db.Now().Add(after))
		db.setTemplate(resources(500, 0, 1024, 1024))
		raise(db)
		db.run(time.Minute)
		require.Equal(t, changes, db.templateChanges(), db.last.Reason)
	}
}

func TestFieldThatAPersonHasRaisedIsNotLoweredByAnOlderRecommendation(t *testing.T) {
	db := newService(t, underPostgres, withReplicas(2))
	lower(db)
	db.setTemplate(resources(500, 0, 2048, 2048))
	require.Empty(t, db.step(byAdmission).Writes, "the operator has yet to see that")
	db.run(time.Minute)
	require.Equal(t, []int64{2048, 2048}, db.memory())
}

func TestOnlyARescueIsMadeWhileTheCustomResourceCannotBeRead(t *testing.T) {
	for name, test := range map[string]struct {
		change func(*service)
		gets   corev1.ResourceRequirements
	}{
		"a raise":      {raise, resources(500, 0, 1024, 1024)},
		"a scale-down": {lower, resources(500, 0, 1024, 1024)},
		"replicas":     {scalingTo(4), resources(500, 0, 1024, 1024)},
		"a rescue with less CPU": {func(db *service) {
			db.rescue(0, 0, 1280, rolling)
			db.recommendation.Target.CpuMillis = 200
		}, resources(500, 0, 1280, 1280)},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, ofKind(mongo))
			db.next = func(snapshot *planner.Snapshot, now time.Time) planner.Decision {
				snapshot.Workload.Operated = &pods.Operated{Err: errors.New("the resource is unreadable")}
				return planner.Next(snapshot, now)
			}
			test.change(db)
			db.run(20 * time.Second)
			require.Equal(t, pods.SizeOf(test.gets), pods.SizeOf(asked(db.pod(0))))
			require.Contains(t, db.last.Reason, "the resource is unreadable")
		})
	}
}

func TestOperatorReplacesNoPodsForASizeThatItsFieldHasOrThatOnlyFollowsTheLoad(t *testing.T) {
	for name, change := range map[string]func(*service){
		"only the replicas change": scalingTo(3),
		"CPU follows the load": func(db *service) {
			db.recommend(900, 1024, rolling).Reasons = reasons(reason.FollowsLoad)
			db.run(20 * time.Second)
			db.confirm()
			db.recommendation.Reasons = reasons(reason.FollowsLoad)
		},
		"a scale-down in place has been allowed restarts since": func(db *service) {
			db.change(500, 512)
			db.recommendation.Disruption, db.recommendation.PolicyDisruption = rolling, rolling
		},
		"a rescue has been withdrawn": func(db *service) {
			rescued(db)
			db.recommendation.Target = &tidemarkv1.Size{CpuMillis: 500, MemoryBytes: 1100 * mi, Replicas: 2}
		},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, underPostgres, withReplicas(2))
			change(db)
			db.runLong(15 * time.Minute)
			require.Zero(t, db.disruptions())
		})
	}
}

func TestChangeOfAFieldIsDoneOnlyWhenAllPodsHaveIt(t *testing.T) {
	for name, target := range map[string][2]int64{"more CPU": {900, 1024}, "less CPU": {200, 1024}, "more memory": {500, 2048}} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, underPostgres, withReplicas(2))
			db.holdStart()
			db.recommend(int32(target[0]), target[1], rolling)
			db.run(20 * time.Second)
			db.runLong(15 * time.Minute)
			require.Contains(t, db.last.Reason, "1 of 2 pods have the size")
			require.Empty(t, db.resized())
		})
	}
}

func TestSidecarOfAnOperatorsPodIsResizedInPlace(t *testing.T) {
	proxy := newService(t, underPostgres, withSidecar).follow(sidecar)
	proxy.recommend(100, 256, rolling)
	proxy.run(20 * time.Second)
	require.Equal(t, planner.Done, proxy.last.Outcome, proxy.last.Reason)
	require.Zero(t, proxy.templateChanges())
}

func TestOperatorThatRefusesLessMemoryStillGetsLessCPU(t *testing.T) {
	db := newService(t, ofKind(kafka), withReplicas(2), func(c *setup) { c.sharedBuffers = 900 })
	db.recommend(200, 512, rolling)
	db.run(30 * time.Second)
	require.Equal(t, pods.SizeOf(resources(200, 0, 1024, 1024)), pods.SizeOf(db.template()))
}

func TestFieldThatWasLoweredIsNotRaisedAgainForAPodWithoutANode(t *testing.T) {
	db := newService(t, underPostgres, withReplicas(2), onNodes(2048))
	lower(db)
	db.run(time.Minute)
	db.confirm()
	db.setNodeMemory(0, 600)
	db.drain(0)
	db.runLong(5 * time.Minute)
	require.Equal(t, 1, db.templateChanges())
}

func TestMemoryFromWhichAnOperatorDerivesASettingFallsBackToTheTemplateAndNoFurther(t *testing.T) {
	db := newService(t, ofKind(mongo), withReplicas(1))
	db.change(500, 2048)
	db.change(200, 512)
	require.Equal(t, pods.SizeOf(resources(200, 0, 1024, 1024)), pods.SizeOf(granted(db.pod(0))))
}

func TestFieldWaitsWhileAPodIsBeingResized(t *testing.T) {
	db := newService(t, underPostgres, withReplicas(2), withSidecar, refusing(corev1.PodReasonError))
	db.follow(sidecar).recommend(100, 256, none)
	db.run(tick)
	raise(db)
	db.run(15 * time.Second)
	require.Zero(t, db.templateChanges())
}

func TestRecordOfAFieldThatIsMalformedCountsAsNone(t *testing.T) {
	for _, record := range []string{`{"to": {"limits": {"cpu": "1e100"}}, "time": "2026-01-05T12:01:00Z"}`, `{"time": 5}`} {
		db := newService(t, underPostgres, withReplicas(2))
		raise(db)
		patch := db.step(byAdmission).Writes[0].(planner.PatchField)
		db.annotate(patch.Annotation, record)
		db.setTemplate(resources(500, 0, 1024, 1024))
		db.run(tick)
		require.Equal(t, 2, db.templateChanges(), db.last.Reason)
	}
}

func TestStablePodOfACanaryKeepsMoreMemoryThanIsNoted(t *testing.T) {
	db := newService(t, ofKind(postgres))
	rescued(db)
	db.release()
	db.run(tick)
	require.True(t, db.describe().RollingOut)
	stable := &corev1.Container{Name: container, Resources: resources(200, 0, 2048, 2048)}
	require.Equal(t, pods.SizeOf(stable.Resources), pods.SizeOf(note.Admit(db.describe(), stable, db.Now())))
}

func pauseOperator(db *service) { db.annotate("cnpg.io/reconciliationLoop", "disabled") }

func TestFieldIsNotLoweredWhileItsOperatorIsPaused(t *testing.T) {
	db := newService(t, underPostgres, withReplicas(2))
	db.do(pauseOperator, lower)
	db.run(10 * time.Second)
	require.Zero(t, db.templateChanges())
	require.Contains(t, db.last.Reason, "is paused")
}

func TestFieldThatWasChangedBeforeIsLeftToANewOwner(t *testing.T) {
	db := newService(t, underPostgres, withReplicas(2))
	raise(db)
	db.run(30 * time.Second)
	db.Step(db.Now().Add(2 * time.Hour))
	db.setTemplate(resources(500, 0, 1024, 1024))
	db.do(ownResource, raise)
	db.run(time.Minute)
	require.Equal(t, 1, db.templateChanges())
	require.Contains(t, db.last.Reason, "is managed by the Stack shop")
}

func TestChangeOfReplicasAloneLeavesTheSizeInTheField(t *testing.T) {
	db := newService(t, underPostgres, withReplicas(2))
	db.change(500, 2048)
	r := db.recommend(500, 2048, rolling)
	r.Current.MemoryBytes, r.CurrentLimits, r.Target.Replicas = 2048*mi, r.GetTargetLimits(), 3
	db.run(20 * time.Second)
	require.Equal(t, 3, db.countReplicas())
	require.EqualValues(t, 1024, memoryOf(db.template()))
}

func TestNewPodDoesNotShrinkWhileTheCustomResourceCannotBeRead(t *testing.T) {
	db := newService(t, ofKind(mongo), withReplicas(1))
	db.change(200, 1024)
	require.Equal(t, cpu{200}, db.nextCPU())
	db.next = func(snapshot *planner.Snapshot, now time.Time) planner.Decision {
		snapshot.Workload.Operated = &pods.Operated{Err: errors.New("the resource is unreadable")}
		return planner.Next(snapshot, now)
	}
	withoutWebhook(db)
	db.drain(0)
	db.run(30 * time.Second)
	db.requireCPU(cpu{500})
}
