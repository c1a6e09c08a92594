package kubernetes

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"slices"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/plan"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
)

// This file executes the evictions that the planner's gate has allowed.

// probeEviction asks the API server whether it would evict a pod, call the webhook, and admit the successor.
func (s *step) probeEviction(ctx context.Context, probe plan.ProbeEviction) error {
	if err := s.evict(ctx, probe.Pod, []string{metav1.DryRunAll}); err != nil {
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

func (s *step) evict(ctx context.Context, pod *corev1.Pod, dryRun []string) error {
	eviction := &policyv1.Eviction{
		ObjectMeta:    metav1.ObjectMeta{Name: pod.Name, Namespace: pod.Namespace},
		DeleteOptions: &metav1.DeleteOptions{DryRun: dryRun, Preconditions: &metav1.Preconditions{UID: &pod.UID, ResourceVersion: &pod.ResourceVersion}},
	}
	// Without retries: the typed client would wait for a PodDisruptionBudget while the workload is locked.
	err := s.actuator.Client.CoreV1().RESTClient().Post().Namespace(pod.Namespace).Resource("pods").Name(pod.Name).SubResource("eviction").
		MaxRetries(0).Body(eviction).Do(ctx).Error()
	if apierrors.IsConflict(err) {
		return wait(plan.PollInterval, "the pod %s has just changed", pod.Name)
	}
	if answer, ok := errors.AsType[*apierrors.StatusError](err); ok && answer.Status().Code == http.StatusInternalServerError {
		return refuse("%w", err) // A pod with two PodDisruptionBudgets gets that answer every time.
	}
	return err
}
