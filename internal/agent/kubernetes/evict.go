package kubernetes

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/plan"
	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// This file executes the evictions that the planner's gate has allowed.

// maxEvictionAttempts is how often one step tries to evict a pod that keeps changing.
const maxEvictionAttempts = 3

var errPodChanged = errors.New("has just changed")

// probeEviction asks the API server whether it would evict a pod, call the webhook, and admit the successor.
func (s *step) probeEviction(ctx context.Context, probe plan.ProbeEviction) error {
	options := &metav1.DeleteOptions{DryRun: []string{metav1.DryRunAll}, Preconditions: &metav1.Preconditions{UID: &probe.Pod.UID}}
	if err := s.requestEviction(ctx, probe.Pod, options); err != nil {
		return err
	}
	namespace := s.controller.namespace(probe.Pod.Namespace)
	if probe.NeedsWebhook && !namespace.reachesWebhook() {
		return refuse("the API server does not call the admission webhook, so a new pod would have the template's size")
	}
	if namespace == nil || !namespace.mayCreatePods.Load() {
		return nil // A successor that is refused gets an earlier size.
	}
	successor := successorOf(probe)
	admitted, err := s.actuator.Client.CoreV1().Pods(successor.Namespace).Create(ctx, successor, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
	if err == nil {
		return checkUnchanged(&successor.Spec, &admitted.Spec)
	}
	if plan.IsOverQuota(err) {
		return nil // A quota counts both pods. It has the last word in admission, and the gate has checked it.
	}
	if namesInvalidField(err) {
		return nil // Unlike a new pod, the copy has been through admission before. An injector may have added its container twice.
	}
	return refuse("the API server would refuse its successor (%s)", plan.QuoteRefusal(err.Error()))
}

// checkUnchanged refuses if a webhook has begun to give new pods something that the gate has not found room for.
func checkUnchanged(sent, admitted *corev1.PodSpec) error {
	for _, container := range kube.LongRunning(admitted) {
		if pods.FindContainer(sent, container.Name) == nil {
			return refuse("a webhook would add the container %s to its successor, which might then find no node", container.Name)
		}
	}
	getsAffinity := sent.Affinity == nil && admitted.Affinity != nil
	if getsAffinity || !maps.Equal(sent.NodeSelector, admitted.NodeSelector) {
		return refuse("a webhook would have its successor ask for other nodes")
	}
	return nil
}

// namesInvalidField reports whether an error is from the validation of a pod, and not from a policy.
func namesInvalidField(err error) bool {
	answer, ok := errors.AsType[*apierrors.StatusError](err)
	if !ok || !apierrors.IsInvalid(err) || answer.Status().Details == nil {
		return false
	}
	return slices.ContainsFunc(answer.Status().Details.Causes, func(cause metav1.StatusCause) bool { return cause.Field != "" })
}

// successorOf returns a copy of a pod as its controller would create it.
func successorOf(probe plan.ProbeEviction) *corev1.Pod {
	old := probe.Pod.DeepCopy()
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: old.Namespace, GenerateName: old.Name + "-", Labels: old.Labels, Annotations: old.Annotations, OwnerReferences: old.OwnerReferences,
		},
		Spec: old.Spec,
	}
	for i := range pod.OwnerReferences {
		pod.OwnerReferences[i].BlockOwnerDeletion = nil // Some clusters require a right to the owner for that.
	}
	pod.Spec.NodeName, pod.Spec.EphemeralContainers = "", nil
	pod.Spec.Priority, pod.Spec.PreemptionPolicy, pod.Spec.Overhead = nil, nil, nil // Admission fills these in.
	for i := range pod.Spec.TopologySpreadConstraints {
		pod.Spec.TopologySpreadConstraints[i].MatchLabelKeys = nil // The API server has merged them into the selector already.
	}
	container := pods.FindContainer(&pod.Spec, probe.Container)
	container.Resources = probe.Size.ApplyTo(container.Resources)
	return pod
}

// evict removes a pod, but only in a version that the planner has seen.
//
// A pod in a crash loop changes often, and so does one whose annotations carry a heartbeat. With a slow API server, it can change during the
// reads and dry runs of every step, and would never be evicted. So after a conflict, the step decides again without repeating those.
func (s *step) evict(ctx context.Context, pod *corev1.Pod) error {
	for attempt := 1; ; attempt++ {
		unchanged := &metav1.Preconditions{UID: &pod.UID, ResourceVersion: &pod.ResourceVersion}
		answer := s.requestEviction(ctx, pod, &metav1.DeleteOptions{DryRun: s.actuator.dryRun(), Preconditions: unchanged})
		if !errors.Is(answer, errPodChanged) || attempt == maxEvictionAttempts {
			return answer
		}
		latest, err := s.chooseEvictionAgain(ctx)
		if err != nil {
			return err
		}
		if latest == nil || latest.UID != pod.UID || latest.Spec.NodeName != pod.Spec.NodeName {
			return answer
		}
		pod = latest
	}
}

// chooseEvictionAgain repeats the step's decision with the pods as they are now. It returns the pod to evict, or nil. A change of
// the workload or of the agent's instructions needs a whole new step, so it also returns nil for those.
func (s *step) chooseEvictionAgain(ctx context.Context) (*corev1.Pod, error) {
	w, err := s.actuator.getWorkload(ctx, keyOf(s.Workload))
	if err != nil {
		return nil, err
	}
	latest, err := s.actuator.listPods(ctx, s.Workload)
	if err != nil {
		return nil, err
	}
	isSameWorkload := w.Generation == s.Workload.Generation && !w.OptedOut()
	if !isSameWorkload || s.hasNewInstructions() {
		return nil, nil
	}
	snapshot := s.Snapshot
	snapshot.Pods = latest
	snapshot.Cgroups = s.controller.staleCgroups(latest)
	action := plan.Next(&snapshot, time.Now())
	if action.NeedsAllPods || len(action.NeedsVolumes) > 0 {
		return nil, nil // The decision now depends on something that the step has not read.
	}
	return action.EvictedPod(), s.checkMayWrite()
}

// hasNewInstructions reports whether the agent has been paused since the step began, or a service in the pods has a new recommendation.
func (s *step) hasNewInstructions() bool {
	_, pause := s.controller.status()
	hasSameRevision := func(a, b *tidemarkv1.Recommendation) bool { return a.GetRevision() == b.GetRevision() }
	return pause != s.Agent.Pause || !maps.EqualFunc(s.PodRecommendations, s.controller.recommendationsOf(s.Workload), hasSameRevision)
}

func (s *step) requestEviction(ctx context.Context, pod *corev1.Pod, options *metav1.DeleteOptions) error {
	eviction := &policyv1.Eviction{ObjectMeta: metav1.ObjectMeta{Name: pod.Name, Namespace: pod.Namespace}, DeleteOptions: options}
	// Without retries: the typed client would wait for a PodDisruptionBudget while the workload is locked.
	err := s.actuator.Client.CoreV1().RESTClient().Post().Namespace(pod.Namespace).Resource("pods").Name(pod.Name).SubResource("eviction").
		MaxRetries(0).Body(eviction).Do(ctx).Error()
	if apierrors.IsConflict(err) {
		return wait(plan.PollInterval, "the pod %s %w", pod.Name, errPodChanged)
	}
	if answer, ok := errors.AsType[*apierrors.StatusError](err); ok && answer.Status().Code == http.StatusInternalServerError {
		return refuse("%w", err) // A pod with two PodDisruptionBudgets gets that answer every time.
	}
	return err
}
