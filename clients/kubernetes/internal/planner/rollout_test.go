package planner_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

func TestStatedLargestNodeLetsAnAutoscalerAddOne(t *testing.T) {
	for largest, want := range map[int64]int64{0: 1024, 8 << 30: 2048} {
		db := newService(t, onNodes(1500, 1500, 1500))
		db.agent.LargestNode = pods.SizeFromAPI(&tidemarkv1.Size{CpuMillis: 4000, MemoryBytes: largest}, nil)
		raise(db)
		db.run(time.Minute)
		require.Equal(t, want, memoryOf(db.template()), db.last.Reason)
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
		db := newService(t, func(c *setup) { c.strategy = test.strategy })
		db.recommend(500, 512, test.disruption).NeedsRestart = true
		db.run(time.Minute)
		require.Equal(t, test.template, memoryOf(db.template()), test.strategy)
		require.Contains(t, db.last.Reason, test.reason)
	}
}

func editStatefulSet(change func(*appsv1.StatefulSetSpec)) func(*service) {
	return func(db *service) {
		db.edit(func(object simcluster.Object) { change(&object.(*appsv1.StatefulSet).Spec) })
	}
}

func editDeployment(change func(*appsv1.DeploymentSpec)) func(*service) {
	return func(db *service) {
		db.edit(func(object simcluster.Object) { change(&object.(*appsv1.Deployment).Spec) })
	}
}

func withBudget(workload string, maxUnavailable int32) func(*service) {
	return func(db *service) { db.create(simcluster.NewBudget(db.namespace, workload, maxUnavailable)) }
}

func allowing(disruption tidemarkv1.Disruption) func(*service) {
	return func(db *service) {
		db.recommendation.Disruption, db.recommendation.PolicyDisruption = disruption, disruption
	}
}

func secondIsUnready(db *service) { db.makeUnready(1) }

// stuckRelease starts a rollout whose first new pod does not become ready.
func stuckRelease(db *service) {
	db.holdStart()
	db.release()
	db.Step(db.Now().Add(tick))
	db.Step(db.Now().Add(tick))
}

func forcingConflicts(db *service) { db.agent.ForceConflicts = true }

// Each case has pods that can get their raise only on a larger node.
func TestTemplateChangesOnlyIfAllPodsMayBeReplaced(t *testing.T) {
	everyPod := new(intstr.FromString("100%"))
	for name, test := range map[string]struct {
		setup   func(*setup)
		changes []func(*service)
		stays   string
	}{
		"a StatefulSet":               {nil, nil, ""},
		"a Deployment":                {ofKind(pods.Deployment), nil, ""},
		"no restarts":                 {nil, steps(allowing(none)), "allows no restart"},
		"a single replica":            {all(withReplicas(1), onNodes(1500)), nil, "does not allow restarting a single replica"},
		"a single one that may":       {all(withReplicas(1), onNodes(1500)), steps(allowing(restart)), ""},
		"OnDelete":                    {onDelete, nil, "OnDelete replaces none"},
		"a partition":                 {nil, steps(rollingUpdate(appsv1.RollingUpdateStatefulSetStrategy{Partition: new(int32(1))})), "partition 1"},
		"all of a set at once":        {nil, steps(rollingUpdate(appsv1.RollingUpdateStatefulSetStrategy{MaxUnavailable: everyPod})), "all of them at once"},
		"two of a set at once":        {nil, steps(rollingUpdate(appsv1.RollingUpdateStatefulSetStrategy{MaxUnavailable: new(intstr.FromInt32(2))})), ""},
		"all of a Deployment at once": {ofKind(pods.Deployment), steps(editDeployment(func(d *appsv1.DeploymentSpec) { d.Strategy.RollingUpdate.MaxUnavailable = everyPod })), "all of them at once"},
		"a Deployment with Recreate":  {ofKind(pods.Deployment), steps(editDeployment(func(d *appsv1.DeploymentSpec) { d.Strategy = appsv1.DeploymentStrategy{Type: "Recreate"} })), "all of them at once"},
		"a paused Deployment":         {ofKind(pods.Deployment), steps(editDeployment(func(d *appsv1.DeploymentSpec) { d.Paused = true })), "it is paused"},
		"another rollout":             {nil, steps(allowing(restart), stuckRelease), "another rollout is in progress"},
		"another of a Deployment":     {ofKind(pods.Deployment), steps(allowing(restart), stuckRelease), "another rollout is in progress"},
		"an owner":                    {owned, nil, "it is managed by the Release db"},
		"an owner that is overruled":  {owned, steps(forcingConflicts), ""},
		"an operator that is unknown": {createdBy("cache-operator"), steps(forcingConflicts), "it is managed by an operator (cache-operator)"},
		"an operator's pods":          {ofKind(postgres), nil, "its custom resource is not changed"},
		"a local volume":              {withStorage(simcluster.LocalStorage), nil, "no larger node helps"},
		"a larger node for other pods": {nil, steps(func(db *service) {
			db.editNode(3, func(node *corev1.Node) {
				node.Spec.Taints = []corev1.Taint{{Key: "gpu", Effect: corev1.TaintEffectNoSchedule}}
			})
		}), "which is not enough"},
		"no larger node":                {nil, steps(func(db *service) { db.setNodeMemory(3, 1500) }), "which is not enough"},
		"a budget":                      {nil, steps(withBudget("db", 0)), "allows no disruption now"},
		"a budget that allows it":       {nil, steps(withBudget("db", 1)), ""},
		"a budget of other pods":        {nil, steps(withBudget("cache", 0)), ""},
		"budgets that are unknown":      {nil, steps(reading(func(known *planner.Constraints) { known.DisruptionBudgetsErr = errors.New("no budgets") })), "no budgets"},
		"a pod that is protected":       {annotated("karpenter.sh/do-not-disrupt", "true"), nil, "asks not to be disrupted"},
		"a pod that is not ready":       {nil, steps(secondIsUnready), "only 2 of 3 are ready"},
		"one that need not be":          {nil, steps(secondIsUnready, allowing(restart)), ""},
		"no pod that a budget protects": {all(withReplicas(1), onNodes(1500)), steps(withBudget("db", 0), allowing(restart), func(db *service) { db.makeUnready(0) }), ""},
		"a rescue":                      {nil, steps(func(db *service) { afterKill(db.recommendation) }), "a rescue restarts no healthy pod"},
		"a quota that allows nothing":   {withQuota(3072), nil, "ResourceQuota team"},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, onNodes(1500, 1500, 1500), test.setup)
			db.addNode(largeNodeCPU, 9000)
			raise(db)
			db.do(test.changes...)
			db.run(20 * time.Second)
			require.Equal(t, test.stays == "", memoryOf(db.template()) == 2048, db.last.Reason)
			require.Contains(t, db.last.Reason, test.stays)
		})
	}
}

func steps(changes ...func(*service)) []func(*service) { return changes }

func rollingUpdate(strategy appsv1.RollingUpdateStatefulSetStrategy) func(*service) {
	return editStatefulSet(func(set *appsv1.StatefulSetSpec) { set.UpdateStrategy.RollingUpdate = &strategy })
}

// reading changes what the agent reads of the cluster.
func reading(change func(*planner.Constraints)) func(*service) {
	return func(db *service) { db.changeConstraints = change }
}

// lowerByRestart recommends less memory for an engine that can follow that only by a restart.
func lowerByRestart(db *service) { db.recommend(500, 512, rolling).NeedsRestart = true }

func TestPodsThatTheTemplateCannotReachAreNotReplaced(t *testing.T) {
	t.Run("a DaemonSet", func(t *testing.T) {
		db := newService(t, ofKind(pods.DaemonSet), onNodes(2048, 2048))
		lowerByRestart(db)
		db.run(20 * time.Second)
		require.Zero(t, len(db.resized())+db.templateChanges())
		require.Contains(t, db.last.Reason, "the agent replaces no pods of a DaemonSet")
	})
	t.Run("an injected container", func(t *testing.T) {
		proxy := newService(t, injecting).follow(sidecar)
		proxy.recommend(100, 64, rolling).NeedsRestart = true
		proxy.run(20 * time.Second)
		require.Zero(t, len(proxy.resized())+proxy.templateChanges())
		require.Contains(t, proxy.last.Reason, "is not in its template")
	})
}

// injecting has a webhook add the sidecar, before that of the agent sees the pod.
func injecting(c *setup) {
	c.prepare = func(db *service) { db.Webhooks = slices.Insert(db.Webhooks, 0, simcluster.Webhook{Mutate: addSidecar}) }
}

func TestPodsAreReplacedOnceAndNotAgainIfThatIsUndone(t *testing.T) {
	revert := func(db *service) { db.setTemplate(resources(500, 0, 1024, 1024)) }
	for name, test := range map[string]struct {
		before, after func(*service)
		changes       int
		reason        string
	}{
		"it holds":             {nil, nil, 1, ""},
		"a program reverts it": {nil, revert, 1, "kubectl has undone a change of its template"},
		"a later release does so": {nil, func(db *service) {
			db.Step(db.Now().Add(2 * time.Hour))
			revert(db)
		}, 2, ""},
		"a webhook resets the pods": {func(db *service) {
			db.Webhooks = append(db.Webhooks, unseenByDryRuns(resources(500, 0, 1024, 1024)))
			db.do(rejecting[planner.ResizePod](errors.New("forbidden")))
		}, nil, 1, "do not have the size of the template"},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, withReplicas(2))
			db.do(test.before)
			lowerByRestart(db)
			db.run(time.Minute)
			db.do(test.after)
			db.setRecommendation(db.recommendation)
			db.run(2 * time.Minute)
			require.Equal(t, test.changes, db.templateChanges())
			require.Contains(t, db.last.Reason, test.reason)
		})
	}
}

func TestDeploymentIsRolledOutOnlyWithASizeThatItsSurgeCanHave(t *testing.T) {
	db := newService(t, ofKind(pods.Deployment), onNodes(1100, 1100, 1100), withQuota(6000))
	db.addNode(largeNodeCPU, 9000)
	db.recommend(500, 1800, rolling)
	db.run(3 * time.Minute)
	require.Zero(t, db.countRecords(func(r simcluster.Record) bool { return r.Kind == simcluster.Refused }))
	require.Equal(t, 1, db.templateChanges())
	require.True(t, db.runs())
}

func TestTemplateUnderOnDeleteGetsOnlyASizeThatRunsAndThatNobodyUndoes(t *testing.T) {
	for name, test := range map[string]struct {
		setup    func(*setup)
		template int64
	}{
		"it is the agent's to change": {nil, 2048},
		"it has an owner":             {owned, 1024},
		"no node has room":            {all(onNodes(4096), func(c *setup) { c.hidden = 1024 }, withSight), 1024},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, onDelete, test.setup)
			raise(db)
			db.run(30 * time.Second)
			require.Equal(t, test.template, memoryOf(db.template()))
			require.Zero(t, db.disruptions())
		})
	}
}

func TestRolloutForOneContainerKeepsTheSizeOfAnother(t *testing.T) {
	db := newService(t, withSidecar, withReplicas(2))
	lowerByRestart(db)
	db.run(time.Minute)
	db.follow(sidecar).recommend(100, 64, rolling).NeedsRestart = true
	db.run(time.Minute)
	require.Equal(t, []int64{512, 512}, db.memory())
	require.EqualValues(t, 64, memoryOf(db.pod(0).Spec.Containers[1].Resources))
}

func TestResizeThatTheAPIServerRefusesReplacesPodsOnlyIfANewOneCouldHaveIt(t *testing.T) {
	invalid := apierrors.NewInvalid(schema.GroupKind{Kind: "Pod"}, "db-0", nil)
	forTheNode := func(cause metav1.CauseType) error {
		err := apierrors.NewForbidden(corev1.Resource("pods"), "db-0", errors.New("no"))
		err.ErrStatus.Details.Causes = []metav1.StatusCause{{Type: cause}}
		return err
	}
	for name, test := range map[string]struct {
		err     error
		change  func(*service)
		changes int
	}{
		"it is invalid":         {invalid, nil, 1},
		"the node is too small": {forTheNode("NodeCapacity"), nil, 1},
		"the node has Windows":  {forTheNode("UnsupportedPlatform"), nil, 1},
		"it is forbidden":       {forTheNode("Other"), nil, 0},
		"another rollout":       {invalid, stuckRelease, 0},
	} {
		for memory, direction := range map[int64]string{512: "down", 2048: "up"} {
			t.Run(name+" "+direction, func(t *testing.T) {
				db := newService(t, withReplicas(2))
				db.do(rejecting[planner.ResizePod](test.err), test.change)
				db.recommend(500, memory, restart)
				db.run(10 * time.Second)
				require.Equal(t, test.changes, db.templateChanges(), db.last.Reason)
			})
		}
	}
}

func TestTemplateGetsNoMoreThanItsNewPodsMayHave(t *testing.T) {
	for name, test := range map[string]struct {
		setup    func(*setup)
		template int64
	}{
		"a LimitRange":            {func(c *setup) { c.least = 700 }, 700},
		"one that allows nothing": {func(c *setup) { c.least = 1024 }, 1024},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, withReplicas(2), test.setup)
			lowerByRestart(db)
			db.run(time.Minute)
			require.Equal(t, test.template, memoryOf(db.template()))
			require.True(t, db.runs())
		})
	}
}

func TestRolloutIsWaitedForAndGetsNoSecondSizeHalfway(t *testing.T) {
	db := newService(t, func(c *setup) { c.least = 700 })
	db.holdStart()
	db.recommend(500, 512, restart).NeedsRestart = true
	db.run(20 * time.Second)
	db.setLimitRange(db.namespace, 0, 0)
	db.run(time.Minute)
	require.Equal(t, 1, db.templateChanges())
	require.Contains(t, db.last.Reason, "its pods are being replaced")
}

// The pods still ask for the size after the rollout has failed, if the withdrawal of their resizes meets a conflict.
func TestResizeThatIsLeftDoesNotRepeatAFailedRollout(t *testing.T) {
	db := newService(t, refusing(corev1.PodReasonInfeasible))
	raise(db)
	db.within(time.Minute, func() bool { return db.templateChanges() == 1 })
	db.setLimitRange(db.namespace, 0, 1500)
	db.do(rejecting[planner.ResizePod](apierrors.NewConflict(schema.GroupResource{Resource: "pods"}, "db", errors.New("it has just changed"))))
	db.within(time.Minute, func() bool { return db.templateChanges() == 2 })
	db.reject = nil
	db.run(5 * time.Minute)
	require.Equal(t, 2, db.templateChanges())
	require.EqualValues(t, 1024, memoryOf(db.template()))
}

func TestRolloutThatIsUnderWayKeepsTheSizeToRestore(t *testing.T) {
	for name, change := range map[string]func(*service){
		"its first pod does not get ready": func(db *service) {
			db.holdStart()
			db.run(20 * time.Second)
		},
		"all pods are new, and one is not ready": func(db *service) {
			db.within(time.Minute, func() bool { return db.pod(0) == nil })
			db.holdStart()
			db.run(20 * time.Second)
		},
		"a second change follows": func(db *service) {
			db.holdStart()
			db.run(20 * time.Second)
			db.recommend(500, 400, restart).Revision = 2
			db.recommendation.Current.MemoryBytes = 1024 * mi
			db.run(20 * time.Second)
		},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, withReplicas(2))
			lowerByRestart(db)
			change(db)
			db.confirm()
			db.run(tick)
			db.setLimitRange(db.namespace, 700, 0)
			db.drain(1)
			db.run(40 * time.Second)
			require.EqualValues(t, 1024, memoryOf(db.template()))
		})
	}
}

func TestPodsAreNotReplacedForLessCPUAlone(t *testing.T) {
	db := newService(t)
	db.recommend(200, 1024, rolling).NeedsRestart = true
	db.run(30 * time.Second)
	db.requireCPU(cpu{200})
	require.Zero(t, db.disruptions())
}

func TestPodsAreNotReplacedForARaiseThatAQuotaCuts(t *testing.T) {
	db := newService(t, withReplicas(1), withQuota(1500))
	db.addNode(largeNodeCPU, 65536)
	db.recommend(500, 2048, restart)
	db.run(20 * time.Second)
	require.Equal(t, []int64{1500}, db.memory())
	require.Zero(t, db.templateChanges())
}

func TestRolloutTakesNoFieldOfAnotherContainer(t *testing.T) {
	db := newService(t, withSidecar)
	lowerByRestart(db)
	db.run(tick)
	require.NotContains(t, string(db.marshal(db.writes[0])), sidecar)
}

func TestPodsThatCannotBeResizedAreNotReplacedIfTheirSuccessorsWouldNotFit(t *testing.T) {
	for name, change := range map[string]func(*setup){
		"on their node":                 onNodes(4096),
		"under a quota, with the surge": all(ofKind(pods.Deployment), withQuota(4096)),
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, change)
			db.do(rejecting[planner.ResizePod](apierrors.NewInvalid(schema.GroupKind{Kind: "Pod"}, "db-0", nil)), raise)
			db.run(15 * time.Second)
			require.Zero(t, db.templateChanges(), db.last.Reason)
		})
	}
}

func TestInjectedContainerStaysOutOfATemplateUnderOnDelete(t *testing.T) {
	proxy := newService(t, injecting, onDelete, withReplicas(1)).follow(sidecar)
	proxy.recommend(100, 256, none)
	proxy.run(15 * time.Second)
	require.Equal(t, planner.Done, proxy.last.Outcome)
	require.Zero(t, proxy.templateChanges())
}

// withoutResizes has the API server refuse each resize in place, so that only new pods can have another size.
func withoutResizes(db *service) {
	db.do(rejecting[planner.ResizePod](apierrors.NewInvalid(schema.GroupKind{Kind: "Pod"}, "db-0", nil)))
}

func TestRolloutForARaiseTakesNothingAwayThatWasNotEvaluated(t *testing.T) {
	db := newService(t, withReplicas(2))
	db.resizeByHand(resources(500, 0, 2048, 2048), 1)
	withoutResizes(db)
	db.recommend(900, 512, rolling)
	db.run(10 * time.Second)
	require.Zero(t, db.templateChanges())
	require.Contains(t, db.last.Reason, "that were evaluated")
}

func TestDeploymentWithASurgeIsRolledOutOnlyWithinItsLimitRange(t *testing.T) {
	db := newService(t, ofKind(pods.Deployment), func(c *setup) { c.most = 1500 })
	db.addNode(largeNodeCPU, 9000)
	db.do(withoutResizes, raise)
	db.run(10 * time.Second)
	require.EqualValues(t, 1500, memoryOf(db.template()))
}

func TestRolloutAfterOneThatWasTakenBackGetsOnlyMemoryThatMayWork(t *testing.T) {
	for name, test := range map[string]struct{ target, most, template int64 }{
		"the size that failed":     {2048, 0, 1024},
		"less, under a LimitRange": {1400, 1200, 1200},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, withReplicas(2))
			db.addNode(largeNodeCPU, 9000)
			db.do(withoutResizes, raise)
			db.within(30*time.Second, func() bool { return db.templateChanges() == 1 })
			db.refusePods("no", func(pod *corev1.Pod) bool { return memoryOf(asked(pod)) > 1500 })
			db.within(2*time.Minute, func() bool { return db.templateChanges() == 2 && db.runs() })
			db.Step(db.Now().Add(2 * time.Hour))
			db.setLimitRange(db.namespace, 0, test.most)
			db.recommend(900, test.target, rolling)
			db.run(10 * time.Second)
			require.Equal(t, pods.SizeOf(resources(900, 0, test.template, test.template)), pods.SizeOf(db.template()))
		})
	}
}

func TestSecondSizeOfARolloutIsTakenBackToTheSizeThatRan(t *testing.T) {
	db := newService(t, withReplicas(2))
	db.addNode(largeNodeCPU, 9000)
	db.holdStart()
	withoutResizes(db)
	db.recommend(500, 2048, restart)
	db.run(15 * time.Second)
	db.recommend(500, 3000, restart).Revision = 2
	db.run(tick)
	require.EqualValues(t, 3000, memoryOf(db.template()))
	db.confirm()
	db.setLimitRange(db.namespace, 0, 1500)
	db.drain(1)
	db.run(40 * time.Second)
	require.EqualValues(t, 1024, memoryOf(db.template()))
}

func TestScaleDownThatTakesAForbiddenRestartComesWithTheNextRelease(t *testing.T) {
	db := newService(t, withReplicas(2))
	db.recommend(300, 512, none).NeedsRestart = true
	db.run(time.Minute)
	require.Equal(t, "next release", db.last.Constraint)
	require.Equal(t, []int64{1024, 1024}, db.memory())
	db.requireCPU(cpu{300})

	db.restart()
	db.release()
	db.run(2 * time.Minute)
	require.Equal(t, []int64{512, 512}, db.memory())
	require.Zero(t, db.templateChanges())

	db.confirm()
	db.do(withoutWebhook)
	db.drain(0)
	db.run(time.Minute)
	require.Equal(t, []int64{1024, 512}, db.memory(), "a pod that has started with the larger heap keeps its memory")
}
