package kubernetes

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/dryrun"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
)

// This file asks the API server, by a dry run, whether it would admit the successor of a pod: the pod that replaces it after an eviction.
// Without that check, the agent could evict a pod that an admission policy then keeps from coming back.

// probeSuccessor returns an error unless the successor would be admitted. If the dry run has not reached the admission policies, it allows
// the eviction only for a pod that does no useful work anyway (probe.Serves is false).
func (s *step) probeSuccessor(ctx context.Context, probe planner.ProbeEviction) error {
	successor := s.successorOf(probe)
	client, dryRun := s.actuator.Client.CoreV1().Pods(successor.Namespace), metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}}
	admitted, err := client.Create(ctx, successor, dryRun)
	if err == nil {
		if err := checkUnchanged(&probe.Pod.Spec, &successor.Spec, &admitted.Spec); err != nil {
			return err
		}
	}
	if keepsName := s.Workload.Kind == pods.StatefulSet || s.Workload.IsCustom(); keepsName {
		// The successor will have the same name, and a policy may depend on that, so ask again with the name. The API server notices that
		// the name is taken only after all policies. It then returns no pod, which is why the first dry run is needed too.
		successor.Name = probe.Pod.Name
		_, err = client.Create(ctx, successor, dryRun)
	}
	_, isAnswer := errors.AsType[*apierrors.StatusError](err)
	switch {
	case err == nil, apierrors.IsAlreadyExists(err):
		return nil
	// The quota counts both the pod and its successor. It is checked after all policies, so those have admitted the successor, and the
	// planner has checked the quota itself.
	case dryrun.IsOverQuota(err):
		return nil
	case !isAnswer, apierrors.IsTooManyRequests(err), apierrors.IsTimeout(err):
		return err
	case !hasMissedPolicies(err):
		return refuse("the API server refuses the agent's own dry run of its successor (%s); if that is only because of who asks, "+
			"exempt the agent's dry runs from the policy", dryrun.Quote(err.Error()))
	case probe.Serves:
		return refuse("it still serves, and the dry run of its successor has not reached the admission policies (%s)", dryrun.Quote(err.Error()))
	default:
		return nil // The pod is down anyway. If its successor is refused, the agent falls back to an earlier size.
	}
}

// hasMissedPolicies reports whether authorization or validation has rejected a request before any admission policy saw it. An error of
// validation can be told from a policy's, because it names a field.
func hasMissedPolicies(err error) bool {
	if apierrors.IsForbidden(err) {
		return strings.Contains(err.Error(), `cannot create resource "pods"`)
	}
	answer, ok := errors.AsType[*apierrors.StatusError](err)
	if !ok || !apierrors.IsInvalid(err) || answer.Status().Details == nil {
		return false
	}
	return slices.ContainsFunc(answer.Status().Details.Causes, func(cause metav1.StatusCause) bool { return cause.Field != "" })
}

// checkUnchanged refuses the eviction if a webhook would give the successor a further container or other nodes. The package planner, which
// has asked for the eviction, has found a node only for a pod like the old one, or like the one that its controller sends. old is the spec
// of the pod to evict, sent is the spec in the dry run, and admitted is what the API server has returned.
func checkUnchanged(old, sent, admitted *corev1.PodSpec) error {
	for _, container := range kube.LongRunning(admitted) {
		if pods.FindContainer(old, container.Name) == nil && pods.FindContainer(sent, container.Name) == nil {
			return refuse("a webhook would add the container %s to its successor, which might then find no node", container.Name)
		}
	}
	if !asksForSameNodes(admitted, old) && !asksForSameNodes(admitted, sent) {
		return refuse("a webhook would have its successor ask for other nodes")
	}
	return nil
}

func asksForSameNodes(a, b *corev1.PodSpec) bool {
	if (a.Affinity == nil) != (b.Affinity == nil) || !maps.Equal(a.NodeSelector, b.NodeSelector) || a.SchedulerName != b.SchedulerName {
		return false
	}
	return a.Affinity == nil || equality.Semantic.DeepEqual(a.Affinity.NodeAffinity, b.Affinity.NodeAffinity)
}

// successorOf returns the pod that the controller would create in place of probe.Pod, with the intended size and a generated name. If its
// template is not known for certain, it is a copy of the old pod.
func (s *step) successorOf(probe planner.ProbeEviction) *corev1.Pod {
	pod := dryrun.CopyOf(probe.Pod)
	if s.knowsNextTemplate() {
		pod = dryrun.FromTemplate(s.Workload.Kind, &s.Workload.Template, probe.Pod)
	}
	if container := pods.FindContainer(&pod.Spec, probe.Container); container != nil { // Otherwise a webhook injects it.
		container.Resources = probe.Size.ApplyTo(container.Resources)
	}
	return pod
}

// knowsNextTemplate reports whether every pod of the workload would be replaced by a pod from the workload's present template.
func (s *step) knowsNextTemplate() bool {
	w := s.Workload
	switch {
	case w.IsCustom(), w.Kind == pods.CronJob:
		return false
	case w.Kind == pods.Deployment, w.Partition > 0: // An outdated pod may come back from its own revision.
		return !pods.NewSet(w, s.Container, s.Pods).HasOutdatedPods()
	default:
		return true
	}
}
