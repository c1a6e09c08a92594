package kubernetes

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/plan"
	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
)

// This file asks the API server, by a dry run, whether it would admit the pod that replaces an evicted one.

// probeSuccessor returns an error unless the successor would be admitted, or the answer is unknown and the pod has nothing to lose.
func (s *step) probeSuccessor(ctx context.Context, probe plan.ProbeEviction) error {
	successor := s.successorOf(probe)
	client, dryRun := s.actuator.Client.CoreV1().Pods(successor.Namespace), metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}}
	admitted, err := client.Create(ctx, successor, dryRun)
	if err == nil {
		if err := checkUnchanged(&probe.Pod.Spec, &successor.Spec, &admitted.Spec); err != nil {
			return err
		}
	}
	if keepsName := s.Workload.Kind == pods.StatefulSet || s.Workload.IsCustom(); keepsName {
		// A policy may go by the name. The API server finds that it is taken only after all policies, but then returns no pod.
		successor.Name = probe.Pod.Name
		_, err = client.Create(ctx, successor, dryRun)
	}
	_, isAnswer := errors.AsType[*apierrors.StatusError](err)
	switch {
	case err == nil, apierrors.IsAlreadyExists(err):
		return nil
	case plan.IsOverQuota(err): // A quota counts both pods. It has the last word in admission, and the gate has checked it.
		return nil
	case !isAnswer, apierrors.IsTooManyRequests(err), apierrors.IsTimeout(err):
		return err
	case !hasMissedPolicies(err):
		return refuse("the API server refuses the agent's own dry run of its successor (%s); if that is only because of who asks, "+
			"exempt the agent's dry runs from the policy", plan.QuoteRefusal(err.Error()))
	case probe.Serves:
		return refuse("it still serves, and the dry run of its successor has not reached the admission policies (%s)", plan.QuoteRefusal(err.Error()))
	default:
		return nil // It is down anyway, and a successor that is refused gets an earlier size.
	}
}

// hasMissedPolicies reports whether authorization or validation has ended a request, so that no admission policy was asked. Unlike
// validation, a policy names no field.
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

// checkUnchanged refuses if a webhook has begun to give new pods something that the gate has not found room for. The gate knows the old
// pod, and what its controller sends.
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

// successorOf returns the pod that the controller of another would create in its place, with a generated name.
func (s *step) successorOf(probe plan.ProbeEviction) *corev1.Pod {
	old := probe.Pod.DeepCopy()
	var pod *corev1.Pod
	if s.knowsNextTemplate() {
		pod = podFromTemplate(s.Workload, old)
	} else {
		pod = podBeforeAdmission(old)
	}
	pod.Namespace, pod.GenerateName, pod.OwnerReferences = old.Namespace, old.GenerateName, old.OwnerReferences
	if pod.GenerateName == "" {
		pod.GenerateName = old.Name + "-"
	}
	for i := range pod.OwnerReferences {
		pod.OwnerReferences[i].BlockOwnerDeletion = nil // Some clusters require a right to the owner for that.
	}
	if container := pods.FindContainer(&pod.Spec, probe.Container); container != nil { // Otherwise a webhook injects it.
		container.Resources = probe.Size.ApplyTo(container.Resources)
	}
	return pod
}

// knowsNextTemplate reports whether any pod of the workload would be replaced by one from its present template.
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

// controllerLabels are the labels that the controllers of Kubernetes add to those of a template.
var controllerLabels = []string{
	appsv1.DefaultDeploymentUniqueLabelKey, appsv1.ControllerRevisionHashLabelKey, appsv1.StatefulSetPodNameLabel, appsv1.PodIndexLabel,
	"pod-template-generation",
}

// podFromTemplate returns a pod of a workload's template. What the controller adds to that comes from the pod that it replaces.
func podFromTemplate(w *pods.Workload, old *corev1.Pod) *corev1.Pod {
	template := w.Template.DeepCopy()
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Labels: template.Labels, Annotations: template.Annotations, Finalizers: template.Finalizers}, Spec: template.Spec,
	}
	for _, label := range controllerLabels {
		if value, ok := old.Labels[label]; ok {
			metav1.SetMetaDataLabel(&pod.ObjectMeta, label, value)
		}
	}
	switch w.Kind {
	case pods.DaemonSet: // They tie it to its node.
		pod.Spec.Affinity, pod.Spec.Tolerations = podBeforeAdmission(old).Spec.Affinity, old.Spec.Tolerations
	case pods.StatefulSet:
		pod.Spec.Hostname, pod.Spec.Subdomain = old.Spec.Hostname, old.Spec.Subdomain
		for _, volume := range old.Spec.Volumes {
			if claim := volume.PersistentVolumeClaim; claim != nil && claim.ClaimName == volume.Name+"-"+old.Name { // from volumeClaimTemplates
				pod.Spec.Volumes = slices.DeleteFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return v.Name == volume.Name })
				pod.Spec.Volumes = append(pod.Spec.Volumes, volume)
			}
		}
	}
	return pod
}

// podBeforeAdmission returns a copy of a pod without what the API server and the scheduler have added, and what they would refuse in a
// new pod. The additions of webhooks are unknown, and stay.
func podBeforeAdmission(old *corev1.Pod) *corev1.Pod {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Labels: old.Labels, Annotations: old.Annotations}, Spec: *old.Spec.DeepCopy()}
	spec := &pod.Spec
	spec.NodeName, spec.EphemeralContainers = "", nil
	spec.Priority, spec.PreemptionPolicy, spec.Overhead = nil, nil, nil
	for _, constraint := range spec.TopologySpreadConstraints {
		removeMergedKeys(constraint.LabelSelector, metav1.LabelSelectorOpIn, constraint.MatchLabelKeys)
	}
	for _, term := range podAffinityTerms(spec.Affinity) {
		removeMergedKeys(term.LabelSelector, metav1.LabelSelectorOpIn, term.MatchLabelKeys)
		removeMergedKeys(term.LabelSelector, metav1.LabelSelectorOpNotIn, term.MismatchLabelKeys)
	}
	return pod
}

// removeMergedKeys removes the requirements that the API server has added to a selector for matchLabelKeys or mismatchLabelKeys.
func removeMergedKeys(selector *metav1.LabelSelector, operator metav1.LabelSelectorOperator, keys []string) {
	if selector == nil {
		return
	}
	selector.MatchExpressions = slices.DeleteFunc(selector.MatchExpressions, func(r metav1.LabelSelectorRequirement) bool {
		return r.Operator == operator && slices.Contains(keys, r.Key)
	})
}

// podAffinityTerms returns all terms about other pods. They share their selectors with the affinity, which may be nil.
func podAffinityTerms(affinity *corev1.Affinity) (terms []corev1.PodAffinityTerm) {
	if affinity == nil {
		return nil
	}
	for _, rules := range []*corev1.PodAffinity{affinity.PodAffinity, (*corev1.PodAffinity)(affinity.PodAntiAffinity)} {
		if rules == nil {
			continue
		}
		terms = append(terms, rules.RequiredDuringSchedulingIgnoredDuringExecution...)
		for _, preferred := range rules.PreferredDuringSchedulingIgnoredDuringExecution {
			terms = append(terms, preferred.PodAffinityTerm)
		}
	}
	return terms
}
