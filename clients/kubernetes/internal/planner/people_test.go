package planner_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

func TestPersonsResizeWinsOverARecommendationThatDoesNotKnowOfIt(t *testing.T) {
	byHand := func(has corev1.ResourceRequirements) func(*service) {
		return func(db *service) { db.resizeByHand(has, 0) }
	}
	for name, test := range map[string]struct {
		changes []func(*service)
		first   corev1.ResourceRequirements
		others  int64
	}{
		"after a raise was evaluated":           {steps(raise, byHand(resources(500, 0, 1500, 1500))), resources(500, 0, 1500, 1500), 2048},
		"before a raise was evaluated":          {steps(byHand(resources(500, 0, 1500, 1500)), raise), resources(500, 0, 2048, 2048), 2048},
		"beyond the raise":                      {steps(byHand(resources(500, 0, 4096, 4096)), raise), resources(500, 0, 4096, 4096), 2048},
		"of a resource that the raise keeps":    {steps(byHand(resources(300, 0, 1024, 1024)), raise), resources(300, 0, 2048, 2048), 2048},
		"to the target of the raise":            {steps(raise, byHand(resources(500, 0, 2048, 2048))), resources(500, 0, 2048, 2048), 2048},
		"after a scale-down was evaluated":      {steps(lower, byHand(resources(500, 0, 1500, 1500))), resources(500, 0, 1500, 1500), 1024},
		"unknown to a scale-down":               {steps(byHand(resources(500, 0, 1500, 1500)), lower), resources(500, 0, 1500, 1500), 1024},
		"of the CPU, unknown to a scale-down":   {steps(byHand(resources(900, 0, 1024, 1024)), lower), resources(900, 0, 1024, 1024), 1024},
		"of the limit, unknown to a scale-down": {steps(byHand(resources(500, 0, 1024, 4096)), lower), resources(500, 0, 1024, 4096), 1024},
		"to less, unknown to a scale-down":      {steps(byHand(resources(500, 0, 800, 800)), lower), resources(500, 0, 800, 800), 1024},
		"to the target of the scale-down":       {steps(lower, byHand(resources(500, 0, 512, 512))), resources(500, 0, 512, 512), 512},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t)
			db.do(test.changes...)
			db.run(30 * time.Second)
			require.Equal(t, pods.SizeOf(test.first), pods.SizeOf(granted(db.pod(0))), db.last.Reason)
			require.Equal(t, []int64{test.others, test.others}, db.memory()[1:], db.last.Reason)
		})
	}
}

func TestPersonsCPUOutlastsASurgeThatDoesNotKnowOfIt(t *testing.T) {
	for name, isApplied := range map[string]bool{"before it is applied": false, "afterwards": true} {
		t.Run(name, func(t *testing.T) {
			db := serviceWith(t, half)
			db.surge(half, two)
			if isApplied {
				db.run(15 * time.Second)
				db.confirm()
			}
			db.resizeByHand(resources(700, 700, 1024, 1024), 0)
			db.run(30 * time.Second)
			require.Equal(t, []cpu{{700, 700}, two}, []cpu{cpuOf(db.pod(0)), cpuOf(db.pod(1))})

			db.surge(two, cpu{3000, 3000})
			db.run(15 * time.Second)
			require.Equal(t, cpu{3000, 3000}, cpuOf(db.pod(0)), "a later surge counts")
		})
	}
}

func removeNote(db *service) { require.NoError(db.t, db.setNote(nil)) }

func TestNewPodsFollowWhatPeopleDoAfterARaise(t *testing.T) {
	larger := resources(500, 0, 3000, 3000)
	for name, test := range map[string]struct {
		changes []func(*service)
		next    int64
		hasNote bool
	}{
		"nothing": {nil, 2048, true},
		"they resize all pods alike": {steps(func(db *service) {
			db.resizeByHand(larger, 0, 1, 2)
			db.recommend(500, 3000, none)
			db.confirm()
		}), 3000, true},
		"they resize some": {steps(func(db *service) { db.resizeByHand(larger, 0, 1) }), 2048, true},
		"they resize each its own way": {steps(func(db *service) {
			db.resizeByHand(larger, 0, 1)
			db.resizeByHand(resources(500, 0, 4000, 4000), 2)
		}), 2048, true},
		"they change the template":  {steps(func(db *service) { db.setTemplate(larger) }), 3000, false},
		"they release an image":     {steps((*service).release), 2048, true},
		"they remove the note":      {steps(removeNote), 2048, true},
		"an agent has written none": {steps(removeNote, func(db *service) { db.restart() }), 2048, true},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t)
			raised(db)
			db.do(test.changes...)
			db.run(40 * time.Second)
			require.Equal(t, test.next, db.nextMemory())
			require.Equal(t, test.hasNote, len(note.Containers(db.describe())) > 0)
		})
	}
}

func TestSizeThatAPersonGaveBeforeTheLastChangeIsNotNoted(t *testing.T) {
	db := newService(t)
	db.resizeByHand(resources(500, 0, 3000, 3000), 0, 1, 2)
	db.Step(db.Now().Add(tick))
	note := &kube.Note{Size: resources(500, 0, 2048, 2048), Template: db.template(), Time: metav1.NewTime(db.Now())}
	require.NoError(t, db.setNote(note))
	staying(db)
	db.run(15 * time.Second)
	require.EqualValues(t, 2048, db.nextMemory())
	require.Equal(t, []int64{3000, 3000, 3000}, db.memory())
}

func TestTemplateThatAPersonHasJustRaisedIsNotLoweredByANote(t *testing.T) {
	for name, change := range map[string]func(*service){
		"a rescue": func(db *service) { db.rescue(0, 0, 1280, none) },
		"a surge":  func(db *service) { db.surge(cpu{500}, cpu{1000}) },
		"a scale-down": func(db *service) {
			db.recommend(500, 512, none)
			db.run(tick)
		},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, onDelete, owned)
			change(db)
			db.setTemplate(resources(500, 0, 4096, 4096))
			db.run(40 * time.Second)
			require.EqualValues(t, 4096, db.nextMemory())
		})
	}
}

func TestScaleDownThatIsWithdrawnHalfwayReachesNoOtherPod(t *testing.T) {
	db := newService(t)
	lower(db)
	db.run(tick)
	db.confirm() // The source reports the smallest pod.
	db.run(30 * time.Second)
	require.Equal(t, []int64{512, 1024, 1024}, db.memory())
	require.EqualValues(t, 1024, db.nextMemory())
}

func TestAutoscalerByUtilizationKeepsOnlyTheRequestsThatItGoesBy(t *testing.T) {
	byMemory := func(c *setup) {
		metric := &autoscalingv2.ResourceMetricSource{Name: "memory", Target: autoscalingv2.MetricTarget{AverageUtilization: new(int32(70))}}
		c.prepare = func(db *service) {
			db.create(&autoscalingv2.HorizontalPodAutoscaler{
				ObjectMeta: metav1.ObjectMeta{Namespace: db.namespace, Name: "full"},
				Spec:       autoscalingv2.HorizontalPodAutoscalerSpec{MinReplicas: new(int32(1)), MaxReplicas: 9, Metrics: []autoscalingv2.MetricSpec{{Resource: metric}}},
			})
		}
	}
	for name, test := range map[string]struct {
		setup          func(*setup)
		target, memory int64
		outcome        planner.Outcome
	}{
		"less memory, by memory": {byMemory, 512, 1024, planner.Refuse},
		"more memory, by memory": {byMemory, 2048, 2048, planner.Done},
		"less memory, by CPU":    {autoscaled(1, 9), 512, 512, planner.Done},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, test.setup)
			db.recommend(500, test.target, rolling)
			db.run(30 * time.Second)
			require.Equal(t, slices.Repeat([]int64{test.memory}, 3), db.memory())
			require.Equal(t, test.outcome, db.last.Outcome, db.last.Reason)
		})
	}
}

func TestRescueWithoutItsConstraintsTakesNothingAway(t *testing.T) {
	db := newService(t)
	db.do(reading(func(known *planner.Constraints) { known.Err = errors.New("timeout") }))
	db.rescue(0, 0, 1280, rolling)
	db.recommendation.Target.CpuMillis = 200
	db.run(30 * time.Second)
	require.Equal(t, []int64{1280, 1280, 1280}, db.memory())
	db.requireCPU(cpu{500})
}

func TestRaiseTakesNothingFromAPodThatHasMore(t *testing.T) {
	db := newService(t)
	db.resizeByHand(resources(500, 0, 4096, 4096), 0)
	raise(db)
	db.run(20 * time.Second)
	require.Equal(t, planner.Done, db.last.Outcome, db.last.Reason)
}

func TestScaleDownWaitsForAnEvaluationOfTheCPULimitThatAPersonHasGiven(t *testing.T) {
	db := serviceWith(t, cpu{500, 1000})
	db.resizeByHand(resources(500, 4000, 1024, 1024), 0)
	lower(db)
	db.run(20 * time.Second)
	require.Empty(t, db.writes)
}

func TestPodsAreNotReplacedForAScaleDownThatAPersonsResizeHasOvertaken(t *testing.T) {
	db := newService(t, onNodes(1500, 1500, 1500))
	db.addNode(largeNodeCPU, 9000)
	db.recommend(200, 2048, rolling)
	db.run(tick)
	db.resizeByHand(resources(900, 0, 1500, 1500), 2)
	db.run(time.Minute)
	require.Zero(t, db.templateChanges(), db.last.Reason)
}

func TestRemovedNoteOfAScaleDownStaysRemoved(t *testing.T) {
	db := newService(t, withReplicas(1))
	db.change(500, 512)
	removeNote(db)
	for range 2 {
		db.run(15 * time.Second)
		require.EqualValues(t, 1024, db.nextMemory())
		db.restart()
	}
}

func TestOnlyTheAgentsOwnAndConfirmedResizeIsNotedAfterwards(t *testing.T) {
	for name, test := range map[string]struct {
		setup     func(*setup)
		writer    simcluster.Writer
		confirmed int64
		next      int64
	}{
		"its own":               {nil, byAgent, 2048, 2048},
		"a person's":            {nil, byPerson, 2048, 1024},
		"one that is not known": {nil, byAgent, 1024, 1024},
		"one that is not made":  {refusing(corev1.PodReasonError), byAgent, 2048, 1024},
		"under an operator":     {ofKind(postgres), byAgent, 2048, 1024},
		"before a new template": {onDelete, byAgent, 2048, 1024},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, withReplicas(1), test.setup)
			require.NoError(t, db.Resize(test.writer, db.pod(0), container, resources(500, 0, 2048, 2048)))
			if db.strategy == appsv1.OnDeleteStatefulSetStrategyType {
				db.release()
			}
			db.recommend(500, test.confirmed, none)
			db.confirm()
			db.run(15 * time.Second)
			require.Equal(t, test.next, db.nextMemory())
		})
	}
}
