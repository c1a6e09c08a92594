package kubernetes_test

import (
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/util/retry"

	"github.com/tidemark-project/tidemark/clients/kubernetes"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

func force(a *kubernetes.Actuator) { a.ForceConflicts = true }

// add makes the service, as either kind of workload.
var kinds = map[string]func(l *lab, replicas int32){
	"StatefulSet": func(l *lab, replicas int32) { l.addStatefulSet(replicas, nil) },
	"Deployment":  func(l *lab, replicas int32) { l.addDeployment(replicas) },
}

func TestPodsAreResizedInPlace(t *testing.T) {
	for kind, add := range kinds {
		t.Run(kind, func(t *testing.T) {
			l := newLab(t)
			add(l, 3)
			before := l.pods()
			require.NoError(t, l.apply(l.advice(none, 1500, 3, 3, 3), nil))
			l.requireSize(3, resources("1500m", "3Gi", "3", "3Gi"))
			require.NoError(t, l.apply(l.advice(none, 500, 1, 3, 3), nil))
			l.requireSize(3, resources("500m", "1Gi", "1", "1Gi"))
			for i, pod := range l.pods() {
				require.Equal(t, before[i].UID, pod.UID, "none was replaced")
				require.Zero(t, pod.Status.ContainerStatuses[1].RestartCount)
			}
		})
	}
}

func TestMemoryThatNeedsARestartIsNeverLoweredInPlace(t *testing.T) {
	l := newLab(t)
	l.addStatefulSet(3, nil)
	before := l.pods()
	lower := func(disruption tidemarkv1.Disruption) error {
		r := l.advice(disruption, 1000, 1, 3, 3)
		r.NeedsRestart = true
		return l.apply(r, force)
	}
	require.ErrorContains(t, lower(none), "only with a restart")
	l.requireSize(3, resources("1", "2Gi", "2", "2Gi"))
	require.NoError(t, lower(rolling))
	l.requireSize(3, resources("1", "1Gi", "2", "1Gi"))
	for i, pod := range l.pods() {
		require.NotEqual(t, before[i].UID, pod.UID)
	}
}

func TestTemplateIsChangedWhereNodesCannotResize(t *testing.T) {
	for kind, add := range kinds {
		t.Run(kind, func(t *testing.T) {
			l := newLab(t)
			add(l, 3)
			l.kubelet.RefuseResizes(corev1.PodReasonInfeasible)
			require.NoError(t, l.apply(l.advice(rolling, 2000, 4, 3, 3), force))
			l.requireSize(3, resources("2", "4Gi", "4", "4Gi"))
			for _, pod := range l.pods() {
				require.Equal(t, "7", pod.Annotations["tidemark.dev/revision"])
			}
		})
	}
}

// No node has room for the new pods: each runs again with the size that it had, and people are told.
func TestReplicaThatFitsNowhereComesBack(t *testing.T) {
	for kind, add := range kinds {
		t.Run(kind, func(t *testing.T) {
			l := newLab(t)
			add(l, 3)
			l.kubelet.RefuseResizes(corev1.PodReasonInfeasible)
			l.kubelet.SetRoom(2 << 30)
			advice := l.advice(rolling, 2000, 4, 3, 3)
			require.ErrorContains(t, l.apply(advice, force), "no node had room")
			if kind == "StatefulSet" {
				l.awaitSettled() // Its controller replaces the pod of the failed revision once that runs.
			}
			require.Eventually(t, func() bool { // A Deployment has had one more pod.
				pods := l.pods()
				return len(pods) == 3 && !slices.ContainsFunc(pods, func(pod corev1.Pod) bool { return pod.Status.Phase != corev1.PodRunning })
			}, patience, 50*time.Millisecond)
			before := l.pods()
			advice.Revision++
			require.ErrorContains(t, l.apply(advice, force), "no node had room")
			for i, pod := range l.pods() {
				require.Equal(t, before[i].UID, pod.UID, "none is replaced again")
			}
			l.requireSize(3, resources("1", "2Gi", "2", "2Gi"))
		})
	}
}

// A pod that waits for a node gets no more before it has one, which would fit on fewer of them.
func TestPendingPodDoesNotGrow(t *testing.T) {
	l := newLab(t)
	l.addStatefulSet(3, nil)
	l.kubelet.SetRoom(1 << 30)
	require.NoError(t, l.Client.CoreV1().Pods(l.namespace).Delete(t.Context(), "db-1", metav1.DeleteOptions{}))
	l.awaitPods(2)
	advice := l.advice(none, 2000, 4, 3, 3)
	require.Eventually(t, func() bool {
		err := l.step(advice, nil)
		return err != nil && strings.Contains(err.Error(), "there is no node for the pod db-1: Insufficient memory")
	}, patience, 20*time.Millisecond)
	l.kubelet.SetRoom(2 << 30)
	require.NoError(t, l.apply(advice, nil))
	l.requireSize(3, resources("2", "4Gi", "4", "4Gi"))
}

// Argo CD puts back what is declared, and operators write the whole template: the pods must not be replaced again and again.
func TestTemplateIsNotFoughtOver(t *testing.T) {
	for name, undo := range map[string]func(set, before *appsv1.StatefulSet){
		"argocd": func(set, before *appsv1.StatefulSet) {
			set.Spec.Template.Spec.Containers[1].Resources = before.Spec.Template.Spec.Containers[1].Resources
		},
		"operator": func(set, before *appsv1.StatefulSet) { set.Spec.Template = before.Spec.Template },
	} {
		t.Run(name, func(t *testing.T) {
			l := newLab(t)
			l.addStatefulSet(3, nil)
			l.kubelet.RefuseResizes(corev1.PodReasonInfeasible)
			sets := l.Client.AppsV1().StatefulSets(l.namespace)
			before, err := sets.Get(t.Context(), "db", metav1.GetOptions{})
			require.NoError(t, err)
			require.Eventually(t, func() bool {
				err := l.step(l.advice(rolling, 2000, 4, 3, 3), force)
				return err != nil && strings.Contains(err.Error(), "changed the template")
			}, patience, 20*time.Millisecond)

			require.NoError(t, retry.RetryOnConflict(wait.Backoff{Steps: 100, Duration: 50 * time.Millisecond}, func() error {
				set, err := sets.Get(t.Context(), "db", metav1.GetOptions{})
				require.NoError(t, err)
				undo(set, before)
				_, err = sets.Update(t.Context(), set, metav1.UpdateOptions{FieldManager: name})
				return err
			}))
			advice := l.advice(rolling, 2000, 5, 3, 3)
			advice.Revision++
			require.ErrorContains(t, l.apply(advice, force), "has undone a change of its template")
			set, err := sets.Get(t.Context(), "db", metav1.GetOptions{})
			require.NoError(t, err)
			require.Equal(t, before.Spec.Template.Spec.Containers[1].Resources, set.Spec.Template.Spec.Containers[1].Resources)

			_, err = sets.Patch(t.Context(), "db", types.MergePatchType, []byte(`{"metadata": {"annotations": {"tidemark.dev/template-size": null}}}`), metav1.PatchOptions{})
			require.NoError(t, err)
			require.NoError(t, l.apply(advice, force))
			l.requireSize(3, resources("2", "5Gi", "4", "5Gi"))
		})
	}
}

func TestReplicasAreNotFoughtOver(t *testing.T) {
	l := newLab(t)
	l.addStatefulSet(2, nil)
	patch := func(text string) {
		_, err := l.Client.AppsV1().StatefulSets(l.namespace).Patch(t.Context(), "db", types.MergePatchType, []byte(text), metav1.PatchOptions{FieldManager: "argocd"})
		require.NoError(t, err)
	}
	advice := l.advice(rolling, 1000, 2, 2, 4)
	require.Eventually(t, func() bool {
		err := l.step(advice, nil)
		return err != nil && strings.Contains(err.Error(), "scaled from 2 to 4 replicas")
	}, patience, 20*time.Millisecond)
	patch(`{"spec": {"replicas": 2}}`)
	require.ErrorContains(t, l.apply(advice, nil), "argocd has undone a change of its replicas")
	patch(`{"metadata": {"annotations": {"tidemark.dev/replicas": null}}}`)
	require.NoError(t, l.apply(advice, nil))
	l.requireSize(4, resources("1", "2Gi", "2", "2Gi"))
}

func TestReplicas(t *testing.T) {
	for kind, add := range kinds {
		t.Run(kind, func(t *testing.T) {
			l := newLab(t)
			add(l, 2)
			require.NoError(t, l.apply(l.advice(rolling, 2000, 4, 2, 4), nil))
			l.requireSize(4, resources("2", "4Gi", "4", "4Gi"))
			require.ErrorContains(t, l.step(l.advice(rolling, 2000, 4, 2, 1), nil), "has 4 replicas, but was evaluated with 2")
			require.NoError(t, l.apply(l.advice(rolling, 2000, 4, 4, 1), nil))
			l.requireSize(1, resources("2", "4Gi", "4", "4Gi"))
		})
	}
}

// More replicas come before smaller ones, and fewer after larger ones.
func TestCapacityIsNeverBelowBothSizes(t *testing.T) {
	for name, test := range map[string]struct{ from, to int32 }{"more and smaller": {2, 4}, "fewer and larger": {4, 2}} {
		t.Run(name, func(t *testing.T) {
			l := newLab(t)
			l.addStatefulSet(test.from, nil)
			advice := l.advice(rolling, 1000*test.from/test.to, 2, test.from, test.to)
			for deadline := time.Now().Add(patience); l.step(advice, nil) != nil; {
				require.True(t, time.Now().Before(deadline))
				var capacity int64
				for _, pod := range l.pods() {
					capacity += pod.Spec.Containers[1].Resources.Requests.Cpu().MilliValue()
				}
				require.GreaterOrEqual(t, capacity, 1000*int64(test.from))
			}
		})
	}
}

func TestTwoAgentsAtOnce(t *testing.T) {
	l := newLab(t)
	l.addStatefulSet(3, nil)
	l.kubelet.RefuseResizes(corev1.PodReasonInfeasible)
	var agents sync.WaitGroup
	for range 2 {
		agents.Go(func() { require.NoError(t, l.apply(l.advice(rolling, 2000, 4, 3, 3), force)) })
	}
	agents.Wait()
	l.requireSize(3, resources("2", "4Gi", "4", "4Gi"))
	set, err := l.Client.AppsV1().StatefulSets(l.namespace).Get(t.Context(), "db", metav1.GetOptions{})
	require.NoError(t, err)
	require.EqualValues(t, 2, set.Generation, "the template was changed once")
}

func TestDryRunChangesNothing(t *testing.T) {
	l := newLab(t)
	l.addStatefulSet(2, nil)
	require.NoError(t, l.apply(l.advice(restart, 2000, 4, 2, 3), func(a *kubernetes.Actuator) { a.DryRun = true }))
	l.requireSize(2, resources("1", "2Gi", "2", "2Gi"))
}

// Each of these is told to people, and left alone.
func TestRefusals(t *testing.T) {
	zero, one := int32(0), int32(1)
	infeasible := func(l *lab) { l.kubelet.RefuseResizes(corev1.PodReasonInfeasible) }
	for name, test := range map[string]struct {
		set    func(*appsv1.StatefulSet)
		before func(*lab)
		advice func(*lab) *tidemarkv1.Recommendation
		change func(*kubernetes.Actuator)
		want   string
	}{
		"opted out": {
			set:  func(s *appsv1.StatefulSet) { s.Annotations = map[string]string{"tidemark.dev/opt-out": "true"} },
			want: "its annotation or label tidemark.dev/opt-out forbids changes",
		},
		"another service": {
			set:  func(s *appsv1.StatefulSet) { s.Annotations = map[string]string{"tidemark.dev/service": "prod/orders"} },
			want: "says that it is the service prod/orders",
		},
		"scaled to zero": {set: func(s *appsv1.StatefulSet) { s.Spec.Replicas = &zero }, want: "scaled to zero"},
		"no workload": {
			change: func(a *kubernetes.Actuator) { a.Workload = "{tenant}/{name}-primary" }, want: "there is no StatefulSet or Deployment",
		},
		"two workloads": {
			set:    func(s *appsv1.StatefulSet) { s.Spec.Replicas = &zero },
			before: func(l *lab) { l.addDeployment(0) }, want: "annotate the one that is not the service",
		},
		"no container": {
			set: func(s *appsv1.StatefulSet) {
				delete(s.Spec.Template.Annotations, "kubectl.kubernetes.io/default-container")
			},
			want: "nothing says which is the service",
		},
		"no restart allowed": {
			before: infeasible, advice: func(l *lab) *tidemarkv1.Recommendation { return l.advice(none, 2000, 4, 3, 3) },
			change: force, want: "its policy allows no restart",
		},
		"a single replica": {
			set: func(s *appsv1.StatefulSet) { s.Spec.Replicas = &one }, before: infeasible, change: force,
			advice: func(l *lab) *tidemarkv1.Recommendation { return l.advice(rolling, 2000, 4, 1, 1) },
			want:   "does not allow restarting a single replica",
		},
		"pods that nobody replaces": {
			set:    func(s *appsv1.StatefulSet) { s.Spec.UpdateStrategy.Type = appsv1.OnDeleteStatefulSetStrategyType },
			before: infeasible, change: force, want: "OnDelete",
		},
		"pods that are held back": {
			set: func(s *appsv1.StatefulSet) {
				s.Spec.UpdateStrategy.RollingUpdate = &appsv1.RollingUpdateStatefulSetStrategy{Partition: &one}
			},
			before: infeasible, change: force, want: "partition 1",
		},
		"made by helm": {before: infeasible, want: "tidemark.dev/hand-over: resources"},
		"made by an operator": {
			set: func(s *appsv1.StatefulSet) {
				s.OwnerReferences = []metav1.OwnerReference{{APIVersion: "db.example/v1", Kind: "Database", Name: "orders", UID: "1", Controller: new(true)}}
			},
			before: infeasible, want: "it is managed by the Database orders",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newLab(t)
			l.addStatefulSet(3, test.set)
			if test.before != nil {
				test.before(l)
			}
			advice := l.advice(rolling, 2000, 4, 3, 3)
			if test.advice != nil {
				advice = test.advice(l)
			}
			require.ErrorContains(t, l.apply(advice, test.change), test.want)
			for _, pod := range l.pods() {
				require.Equal(t, describe(resources("1", "2Gi", "2", "2Gi")), describe(pod.Spec.Containers[1].Resources))
			}
		})
	}
}

// Without a webhook, only the template can size new pods.
func TestAppliedTemplateWithOnDeleteStaysUnlessRestartsAreAllowed(t *testing.T) {
	for disruption, memory := range map[tidemarkv1.Disruption]string{none: "2Gi", rolling: "4Gi"} {
		t.Run(disruption.String(), func(t *testing.T) {
			t.Parallel()
			l := newLab(t)
			l.addStatefulSet(2, func(set *appsv1.StatefulSet) {
				set.Annotations = map[string]string{"meta.helm.sh/release-name": "db"}
				set.Spec.UpdateStrategy.Type = appsv1.OnDeleteStatefulSetStrategyType
			})
			require.NoError(t, l.apply(l.advice(disruption, 2000, 4, 2, 2), force))
			set, err := l.Client.AppsV1().StatefulSets(l.namespace).Get(t.Context(), "db", metav1.GetOptions{})
			require.NoError(t, err)
			require.Equal(t, memory, set.Spec.Template.Spec.Containers[1].Resources.Requests.Memory().String())
		})
	}
}

// What an autoscaler changes or measures by is left to it, and everything else is changed.
func TestAutoscalersAreNotFought(t *testing.T) {
	utilization := func(name corev1.ResourceName) func(l *lab) {
		return func(l *lab) {
			_, err := l.Client.AutoscalingV2().HorizontalPodAutoscalers(l.namespace).Create(l.t.Context(), &autoscalingv2.HorizontalPodAutoscaler{
				ObjectMeta: metav1.ObjectMeta{Name: "busy"},
				Spec: autoscalingv2.HorizontalPodAutoscalerSpec{
					ScaleTargetRef: autoscalingv2.CrossVersionObjectReference{APIVersion: "apps/v1", Kind: "StatefulSet", Name: "db"}, MaxReplicas: 9,
					Metrics: []autoscalingv2.MetricSpec{{Type: autoscalingv2.ResourceMetricSourceType, Resource: &autoscalingv2.ResourceMetricSource{
						Name: name, Target: autoscalingv2.MetricTarget{Type: autoscalingv2.UtilizationMetricType, AverageUtilization: new(int32(70))},
					}}},
				},
			}, metav1.CreateOptions{})
			require.NoError(l.t, err)
		}
	}
	for name, test := range map[string]struct {
		add         func(*lab)
		gibibytes   int64
		replicas    int32
		refusal     string
		cpu, memory string // after the change
	}{
		"replicas":     {utilization("memory"), 4, 5, "the HorizontalPodAutoscaler busy controls its replicas", "2", "4Gi"},
		"share of CPU": {utilization("cpu"), 4, 3, "busy scales by the utilization of cpu", "1", "4Gi"},
		"second autoscaler": {func(l *lab) {
			utilization("cpu")(l)
			_, err := l.Client.AutoscalingV2().HorizontalPodAutoscalers(l.namespace).Create(l.t.Context(), &autoscalingv2.HorizontalPodAutoscaler{
				ObjectMeta: metav1.ObjectMeta{Name: "other"},
				Spec: autoscalingv2.HorizontalPodAutoscalerSpec{
					ScaleTargetRef: autoscalingv2.CrossVersionObjectReference{APIVersion: "apps/v1", Kind: "StatefulSet", Name: "db"}, MaxReplicas: 9,
					Metrics: []autoscalingv2.MetricSpec{{Type: autoscalingv2.ResourceMetricSourceType, Resource: &autoscalingv2.ResourceMetricSource{
						Name: "cpu", Target: autoscalingv2.MetricTarget{Type: autoscalingv2.AverageValueMetricType, AverageValue: new(resource.MustParse("1"))},
					}}},
				},
			}, metav1.CreateOptions{})
			require.NoError(l.t, err)
		}, 4, 3, "busy scales by the utilization of cpu", "1", "4Gi"},
		"more memory": {utilization("memory"), 4, 3, "", "2", "4Gi"},
		"less memory": {utilization("memory"), 1, 3, "busy scales by the utilization of memory", "2", "2Gi"},
		"size":        {(*lab).addVerticalAutoscaler, 4, 3, "the VerticalPodAutoscaler big also resizes its pods", "1", "2Gi"},
	} {
		t.Run(name, func(t *testing.T) {
			l := newLab(t)
			l.addStatefulSet(3, nil)
			test.add(l)
			err := l.apply(l.advice(rolling, 2000, test.gibibytes, 3, test.replicas), nil)
			if test.refusal == "" {
				require.NoError(t, err)
			} else {
				require.ErrorContains(t, err, test.refusal)
			}
			for _, pod := range l.pods() {
				requests := pod.Spec.Containers[1].Resources.Requests
				require.Equal(t, []string{test.cpu, test.memory}, []string{requests.Cpu().String(), requests.Memory().String()})
			}
		})
	}
}

// Each of these is over some time, and then the change goes on.
func TestWaits(t *testing.T) {
	l := newLab(t)
	l.addDeployment(3)
	patch := func(text string) {
		t.Helper()
		_, err := l.Client.AppsV1().Deployments(l.namespace).Patch(t.Context(), "db", types.StrategicMergePatchType, []byte(text), metav1.PatchOptions{FieldManager: "kubectl"})
		require.NoError(t, err)
	}
	waits := func(advice *tidemarkv1.Recommendation, text string) {
		t.Helper()
		var err error
		require.Eventually(t, func() bool {
			err = l.step(advice, force)
			return err != nil && strings.Contains(err.Error(), text) && outcomeOf(err) == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_DEFERRED
		}, patience, 20*time.Millisecond, "%v", &err)
	}
	larger, smaller := l.advice(rolling, 2000, 4, 3, 3), l.advice(rolling, 500, 1, 3, 3)

	patch(`{"spec": {"paused": true}}`)
	waits(larger, "paused")
	patch(`{"spec": {"paused": false}}`)

	name := l.pods()[0].Name
	l.kubelet.SetReady(name, false)
	l.awaitPods(2)
	waits(smaller, "resized the pod "+name) // which has nothing to lose
	waits(smaller, "only 2 of its 3 replicas are ready")
	l.kubelet.SetReady(name, true)
	require.NoError(t, l.apply(smaller, nil))

	l.kubelet.RefuseResizes(corev1.PodReasonDeferred)
	require.ErrorContains(t, l.apply(larger, force), "has no room, as the kubelet says")
	l.kubelet.RefuseResizes(corev1.PodReasonError)
	waits(larger, "could not resize it yet")

	minAvailable := intstr.FromInt32(3)
	budget, err := l.Client.PolicyV1().PodDisruptionBudgets(l.namespace).Create(t.Context(), &policyv1.PodDisruptionBudget{
		ObjectMeta: metav1.ObjectMeta{Name: "all"},
		Spec:       policyv1.PodDisruptionBudgetSpec{MinAvailable: &minAvailable, Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": "db"}}},
	}, metav1.CreateOptions{})
	require.NoError(t, err)
	l.kubelet.RefuseResizes(corev1.PodReasonInfeasible)
	waits(larger, "the PodDisruptionBudget all allows no disruption now")
	budget.Status.DisruptionsAllowed = 1
	_, err = l.Client.PolicyV1().PodDisruptionBudgets(l.namespace).UpdateStatus(t.Context(), budget, metav1.UpdateOptions{})
	require.NoError(t, err)
	require.NoError(t, l.apply(larger, force))
	l.requireSize(3, resources("2", "4Gi", "4", "4Gi"))
}

// A rollout of somebody else hangs, as the new pod is killed for lack of memory, or is not to go on: all pods get more memory.
func TestGrowthDoesNotWaitForRollouts(t *testing.T) {
	for text, begin := range map[string]func(*lab){
		"another rollout is in progress": func(l *lab) {
			l.addStatefulSet(3, nil)
			l.kubelet.SetReady("db-2", false)
			patch := `{"spec": {"template": {"metadata": {"annotations": {"version": "2"}}}}}`
			_, err := l.Client.AppsV1().StatefulSets(l.namespace).Patch(t.Context(), "db", types.StrategicMergePatchType, []byte(patch), metav1.PatchOptions{})
			require.NoError(t, err)
			require.Eventually(t, func() bool { pods := l.pods(); return len(pods) == 3 && pods[2].Annotations["version"] == "2" }, patience, 20*time.Millisecond)
		},
		"it is paused": func(l *lab) {
			l.addDeployment(3)
			_, err := l.Client.AppsV1().Deployments(l.namespace).Patch(t.Context(), "db", types.MergePatchType, []byte(`{"spec": {"paused": true}}`), metav1.PatchOptions{})
			require.NoError(t, err)
		},
	} {
		t.Run(text, func(t *testing.T) {
			l := newLab(t)
			begin(l)
			advice := l.advice(none, 500, 4, 3, 3)
			require.Eventually(t, func() bool {
				err := l.step(advice, nil)
				return err != nil && strings.Contains(err.Error(), text) && !slices.ContainsFunc(l.pods(), func(pod corev1.Pod) bool {
					return describe(pod.Spec.Containers[1].Resources) != describe(resources("1", "4Gi", "2", "4Gi")) // less has to wait
				})
			}, patience, 20*time.Millisecond)
		})
	}
}

// One replica is not ready, and no kubelet has finished its resize: all pods are asked for more memory.
func TestGrowthDoesNotWaitForOtherPods(t *testing.T) {
	l := newLab(t)
	l.addStatefulSet(3, nil)
	l.kubelet.SetReady("db-0", false)
	l.awaitPods(2)
	l.kubelet.RefuseResizes(corev1.PodReasonError)
	advice := l.advice(none, 500, 4, 3, 3)
	for range 3 {
		require.ErrorContains(t, l.step(advice, nil), "resized the pod")
	}
	for _, pod := range l.pods() {
		require.Equal(t, "4Gi", pod.Spec.Containers[1].Resources.Requests.Memory().String())
		if pod.Name != "db-0" {
			require.Equal(t, "1", pod.Spec.Containers[1].Resources.Requests.Cpu().String(), "less has to wait")
		}
	}
	l.kubelet.RefuseResizes("")
	l.kubelet.SetReady("db-0", true)
	require.NoError(t, l.apply(advice, nil))
	l.requireSize(3, resources("500m", "4Gi", "1", "4Gi"))
}

// The API server refuses such a resize. A rollout that is taken back has to remove the fields that the agent has applied.
func TestPodsWithoutRequestsGetThemThroughTheirTemplate(t *testing.T) {
	t.Parallel()
	withoutRequests := func(set *appsv1.StatefulSet) {
		for i := range set.Spec.Template.Spec.Containers {
			set.Spec.Template.Spec.Containers[i].Resources = corev1.ResourceRequirements{}
		}
	}
	t.Run("they start", func(t *testing.T) {
		t.Parallel()
		l := newLab(t)
		l.addStatefulSet(2, withoutRequests)
		require.NoError(t, l.apply(l.advice(rolling, 1000, 4, 2, 2), force))
		require.Equal(t, []int64{4096, 4096}, l.memory("db"))
	})
	t.Run("no node has room", func(t *testing.T) {
		t.Parallel()
		l := newLab(t)
		l.addStatefulSet(3, withoutRequests)
		before := l.pods()[0].UID
		l.kubelet.SetRoom(2 << 30)
		l.awaitError(l.advice(rolling, 1000, 4, 3, 3), "no node had room")
		l.awaitPods(3)
		require.Equal(t, before, l.pods()[0].UID)
		require.NotContains(t, l.memory("db"), int64(4096))
		require.Empty(t, l.statefulSet().Spec.Template.Spec.Containers[1].Resources.Requests)
	})
}

func TestRolloutKeepsTheOtherContainersSize(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addStatefulSet(2, nil)
	l.kubelet.RefuseResizes(corev1.PodReasonInfeasible)
	require.NoError(t, l.apply(l.memoryAdvice("db", 2048, 3072), force))
	require.NoError(t, l.apply(l.memoryAdvice("proxy", 64, 128), force))
	require.Equal(t, []int64{3072, 3072}, l.memory("db"))
	require.Equal(t, []int64{128, 128}, l.memory("proxy"))
}
