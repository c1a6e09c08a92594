package room

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
	scheduling "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	"k8s.io/klog/v2"
)

// nodeFilter returns a function that reports whether the affinity and the tolerations of a pod allow a node, now or once it is ready
// and no longer cordoned.
func nodeFilter(pod *corev1.Pod) func(*corev1.Node) bool {
	return filterNodes(pod, func(taint *corev1.Taint) bool { return !strings.HasPrefix(taint.Key, "node.kubernetes.io/") })
}

// schedulingFilter is like nodeFilter, for the nodes that would take the pod now.
func schedulingFilter(pod *corev1.Pod) func(*corev1.Node) bool {
	allows := filterNodes(pod, func(*corev1.Taint) bool { return true })
	return func(node *corev1.Node) bool { return !node.Spec.Unschedulable && allows(node) }
}

func filterNodes(pod *corev1.Pod, counts func(*corev1.Taint) bool) func(*corev1.Node) bool {
	affinity := nodeaffinity.GetRequiredNodeAffinity(pod)
	repels := func(taint *corev1.Taint) bool {
		return taint.Effect != corev1.TaintEffectPreferNoSchedule && counts(taint)
	}
	return func(node *corev1.Node) bool {
		if _, isTainted := scheduling.FindMatchingUntoleratedTaint(klog.Background(), node.Spec.Taints, pod.Spec.Tolerations, repels, true); isTainted {
			return false
		}
		isWanted, err := affinity.Match(node)
		return isWanted || err != nil
	}
}
