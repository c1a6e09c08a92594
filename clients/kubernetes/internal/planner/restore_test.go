package planner_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/dryrun"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

func TestQuotaThatRefusesAPodDoesNotUndoAScaleDown(t *testing.T) {
	db := newService(t)
	db.recommend(500, 512, none)
	db.run(time.Minute)
	db.confirm()
	db.setQuota(db.namespace, simcluster.Size{MemoryRequest: 1400 * mi})
	db.drain(0)
	db.run(5 * time.Minute)
	db.setQuota(db.namespace, simcluster.Size{MemoryRequest: 1600 * mi})
	db.annotate("retry", "now") // This ends the backoff of its controller.
	db.run(time.Minute)
	require.Equal(t, []int64{512, 512, 512}, db.memory())
}

func TestRefusedPodGetsTheLastSizeOnlyIfItsSizeMayBeTheCause(t *testing.T) {
	refusing := func(message string) func(*service) { return func(db *service) { db.refusePods(message, anyPod) } }
	isLarge := func(pod *corev1.Pod) bool { return memoryOf(asked(pod)) > 1024 }
	refusingLarge := func(db *service) { db.refusePods("house rule 7", isLarge) }
	refusingDryRuns := func(db *service) {
		db.PoliciesForClients = []simcluster.AdmissionPolicy{{Name: "controllers", Message: "only controllers", Allows: func(*corev1.Pod) bool { return false }}}
	}
	exemptingDryRuns := func(db *service) {
		db.refusePods("house rule 7", func(pod *corev1.Pod) bool { return isLarge(pod) && pod.Annotations[dryrun.TokenAnnotation] == "" })
	}
	withoutEvents := reading(func(known *planner.Constraints) { known.FailedCreates = nil })
	limitRange := func(db *service) { db.setLimitRange(db.namespace, 0, 1500) }
	for name, test := range map[string]struct {
		setup   func(*setup)
		changes []func(*service)
		next    int64
	}{
		"a StatefulSet is refused for its size":  {nil, steps(refusingLarge), 1024},
		"a Deployment is refused for its size":   {ofKind(pods.Deployment), steps(refusingLarge), 1024},
		"a StatefulSet is refused with any size": {nil, steps(refusing("no root")), 2048},
		"a Deployment is refused with any size":  {ofKind(pods.Deployment), steps(refusing("too much memory")), 2048},
		"all dry runs are refused":               {nil, steps(refusingLarge, refusingDryRuns), 1024},
		"the policy exempts dry runs":            {nil, steps(exemptingDryRuns), 1024},
		"a Deployment names a LimitRange":        {ofKind(pods.Deployment), steps(limitRange), 1024},
		"an operator may be slow":                {ofKind(postgres), steps(refusingLarge, withoutEvents), 2048},
		"an operator is refused":                 {ofKind(postgres), steps(refusingLarge), 1024},
		"an operator meets a LimitRange":         {ofKind(postgres), steps(limitRange), 1024},
		"new pods do not have the size":          {nil, steps(withoutWebhook, refusingLarge), 2048},
		"the pod is still terminating":           {stoppingFor(600), nil, 2048},
		"an earlier pod is not ready":            {ordered, steps(func(db *service) { db.makeUnready(0) }), 2048},
		"an earlier one has just got ready":      {nil, steps(editStatefulSet(func(set *appsv1.StatefulSetSpec) { set.MinReadySeconds = 60 }), refusingLarge), 2048},
		"a quota admits only the last size":      {nil, steps(func(db *service) { db.setQuota(db.namespace, simcluster.Size{MemoryRequest: 5500 * mi}) }), 1024},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, test.setup)
			raised(db)
			db.do(test.changes...)
			db.drain(2)
			db.run(55 * time.Second)
			require.Equal(t, test.next, db.nextMemory())
		})
	}
}

func TestPodThatWaitsForAnythingButRoomKeepsItsSize(t *testing.T) {
	db := newService(t)
	raised(db)
	db.Cordon(db.Nodes()[0])
	db.drain(0)
	db.runLong(5 * time.Minute)
	require.EqualValues(t, 2048, db.nextMemory())
	require.EqualValues(t, 2048, memoryOf(asked(db.pod(0))))
}

func TestPodWithoutANodeIsReplacedOnlyIfItCannotBeResized(t *testing.T) {
	for name, test := range map[string]struct {
		err       error
		evictions int
		runs      bool
	}{
		"it can":            {nil, 0, true},
		"that is invalid":   {apierrors.NewInvalid(schema.GroupKind{Kind: "Pod"}, "db-0", nil), 1, true},
		"that is forbidden": {errors.New("forbidden"), 0, false},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t)
			strand(db)
			db.do(rejecting[planner.ResizePod](test.err))
			db.run(90 * time.Second)
			require.Equal(t, test.evictions, db.evictions())
			require.Equal(t, test.runs, db.runs())
		})
	}
}

func TestRolloutWhosePodsCannotStartIsTakenBackAndNotRepeated(t *testing.T) {
	for name, test := range map[string]struct {
		setup  func(*setup)
		change func(*service)
	}{
		"a template that finds no node": {nil, func(db *service) { db.avoid("node-2") }},
		"a template that is refused": {nil, func(db *service) {
			db.refusePods("no", func(pod *corev1.Pod) bool { return memoryOf(asked(pod)) > 1500 })
		}},
		"one that is, without the webhook": {nil, func(db *service) {
			withoutWebhook(db)
			db.refusePods("no", func(pod *corev1.Pod) bool { return memoryOf(asked(pod)) > 1500 })
		}},
		"a field that finds no node": {underPostgres, func(db *service) { db.avoid("node-2") }},
		"a field that is refused":    {underPostgres, func(db *service) { db.setLimitRange(db.namespace, 0, 1500) }},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, withReplicas(2), onNodes(1500, 1500), test.setup)
			db.addNode(largeNodeCPU, 9000)
			raise(db)
			db.within(30*time.Second, func() bool { return memoryOf(db.template()) == 2048 })
			test.change(db)
			db.run(2 * time.Minute)
			require.Less(t, memoryOf(db.template()), int64(2048))
			require.True(t, db.runs(), db.last.Reason)
			changes := db.templateChanges()

			db.Step(db.Now().Add(3 * time.Hour))
			raise(db)
			db.run(30 * time.Second)
			require.Equal(t, changes, db.templateChanges(), db.last.Reason)
		})
	}
}

func TestRolloutThatHasFinishedIsNotTakenBack(t *testing.T) {
	for name, test := range map[string]struct {
		setup func(*setup)
		later time.Duration
	}{
		"a template":           {nil, 0},
		"a field, a day later": {underPostgres, 25 * time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, withReplicas(2), onNodes(1500, 1500), test.setup)
			db.addNode(largeNodeCPU, 4096)
			raise(db)
			db.run(90 * time.Second)
			require.Equal(t, []int64{2048, 2048}, db.memory())
			db.confirm()
			db.Step(db.Now().Add(test.later))
			db.avoid("node-2")
			db.drain(0)
			db.runLong(5 * time.Minute)
			require.Equal(t, 1, db.templateChanges())
		})
	}
}

func TestSizeThatFoundNoNodeIsTriedAgainOnlyAsFarAsItMayWork(t *testing.T) {
	for name, test := range map[string]struct {
		change func(*service)
		first  corev1.ResourceRequirements
	}{
		"the same size":            {raise, resources(500, 0, 1024, 1024)},
		"less":                     {func(db *service) { db.recommend(500, 1500, none) }, resources(500, 0, 1500, 1500)},
		"the other resource":       {func(db *service) { db.recommend(900, 1024, none) }, resources(900, 0, 1024, 1024)},
		"for a pod that is killed": {func(db *service) { db.rescue(0, 1100, 2048, none) }, resources(500, 0, 2048, 2048)},
		"after a node has arrived": {func(db *service) {
			db.addNode(largeNodeCPU, 8192)
			raise(db)
		}, resources(500, 0, 2048, 2048)},
		"once the agent sees the room": {func(db *service) {
			db.seesAllPods = true
			raise(db)
		}, resources(500, 0, 2048, 2048)},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, withReplicas(1), onNodes(4096))
			raised(db)
			db.setNodeMemory(0, 1500)
			db.drain(0)
			db.runLong(4 * time.Minute)
			require.Contains(t, db.lastWatch.Problem, "until a node has room")
			db.setNodeMemory(0, 4096)
			test.change(db)
			db.run(20 * time.Second)
			require.Equal(t, pods.SizeOf(test.first), pods.SizeOf(granted(db.pod(0))), db.last.Reason)
		})
	}
}

func TestPodWithoutANodeGetsTheLastSizeThatRanAndNotTheTemplates(t *testing.T) {
	db := newService(t, withReplicas(1), onNodes(4096))
	db.change(500, 1500)
	db.change(500, 2048)
	db.setNodeMemory(0, 1800)
	db.drain(0)
	db.runLong(4 * time.Minute)
	require.Equal(t, []int64{1500}, db.memory())
}

func TestPodWithoutANodeIsNotGivenALargerSizeBack(t *testing.T) {
	db := newService(t, withReplicas(1))
	db.change(500, 512)
	db.setNodeMemory(0, 100)
	db.drain(0)
	db.runLong(4 * time.Minute)
	require.EqualValues(t, 512, db.nextMemory())
}

func TestPodThatIsMissingForAMomentTwiceIsNotRefused(t *testing.T) {
	db := newService(t)
	raised(db)
	for range 2 {
		db.refusePods("not now", anyPod)
		db.drain(0)
		db.run(10 * time.Second)
		db.AdmissionPolicies = nil
		db.run(30 * time.Second)
	}
	require.Equal(t, []int64{2048, 2048, 2048}, db.memory())
}

func TestSizeStaysWhileAControllerHasYetToUseTheRoomThatLentCPUHasMade(t *testing.T) {
	f := newFleet(t, 1)
	web, api := f.addApp("shop", "web", func(a *app) { a.demand = 4000 }), f.addApp("shop", "api", nil)
	f.setQuota("shop", simcluster.Size{CPURequest: 2500})
	api.server = nil
	api.change(500, 1280)
	api.refusePods("exceeded quota: team, requested: requests.cpu=500m, used: more", anyPod) // This stands for the controller's backoff.
	api.scale(2)
	f.run(time.Minute)
	require.EqualValues(t, 500, web.cpuRequest())
	require.EqualValues(t, 1280, api.nextMemory())
}

func TestNewPodsGetASizeThatFoundNoNodeOnlyAsFarAsAKilledPodHasGotIt(t *testing.T) {
	for name, test := range map[string]struct {
		change func(*service)
		next   int64
	}{
		"it is scaled to zero": {func(db *service) {
			db.scale(0)
			db.run(tick)
			db.setNodeMemory(0, 4096)
			raise(db)
		}, 1024},
		"a killed pod gets a part": {func(db *service) { db.rescue(0, 1100, 2048, none) }, 1500},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, withReplicas(1), onNodes(4096))
			raised(db)
			db.setNodeMemory(0, 1500)
			db.drain(0)
			db.runLong(4 * time.Minute)
			test.change(db)
			db.run(20 * time.Second)
			require.Equal(t, test.next, db.nextMemory(), db.last.Reason)
		})
	}
}

func TestNoteStaysIfAPodFindsNoNodeWithTheSizeFromAnotherWebhook(t *testing.T) {
	db := newService(t, withReplicas(2), onNodes(8192))
	raised(db)
	db.Webhooks = append(db.Webhooks, simcluster.Webhook{Mutate: func(pod *corev1.Pod) { pod.Spec.Containers[0].Resources = resources(500, 0, 9000, 9000) }})
	db.drain(0)
	db.runLong(5 * time.Minute)
	require.EqualValues(t, 2048, db.nextMemory())
	require.Equal(t, []int64{0, 2048}, db.memory())
}

func TestPodWithoutANodeShrinksAlsoAfterItsFieldWasReverted(t *testing.T) {
	db := newService(t, ofKind(kafka), withReplicas(2), onNodes(1500, 1500))
	db.addNode(largeNodeCPU, 9000)
	db.avoid("node-2")
	db.reject = func(write planner.Write) error {
		switch write.(type) {
		case planner.ResizePod, planner.EvictPod:
			return errors.New("timeout")
		default:
			return nil
		}
	}
	raise(db)
	db.within(3*time.Minute, func() bool { return db.templateChanges() == 2 })
	db.reject = nil
	db.within(time.Minute, db.runs)
}

func TestSizeThatNoPodHasHadIsNotRestored(t *testing.T) {
	db := newService(t, withReplicas(1))
	db.change(500, 2048)
	db.run(time.Minute)
	require.NoError(t, db.setNote(&kube.Note{ // as after a cut by a quota
		Size: resources(500, 0, 1344, 1344), Previous: new(db.template()), Template: db.template(), Time: metav1.NewTime(db.Now()),
	}))
	db.run(time.Minute)
	require.EqualValues(t, 2048, db.nextMemory())

	db.setQuota(db.namespace, simcluster.Size{MemoryRequest: 3500 * mi})
	db.scale(2)
	db.within(time.Minute, func() bool { return db.hasSaid("restored") })
	require.True(t, db.hasSaid("restored 500m CPU and 1Gi memory"))
}
