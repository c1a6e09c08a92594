package kube

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// ScaleDownCandidateTaint is on a node that the Cluster Autoscaler finds unneeded. Nothing else on a node shows that autoscaler.
const ScaleDownCandidateTaint = "DeletionCandidateOfClusterAutoscaler"

// NodePoolLabel marks the nodes of Karpenter.
const NodePoolLabel = "karpenter.sh/nodepool"

// The annotations by which people tell Karpenter and the Cluster Autoscaler whether they may evict a pod.
const (
	DoNotDisruptAnnotation = "karpenter.sh/do-not-disrupt"
	SafeToEvictAnnotation  = "cluster-autoscaler.kubernetes.io/safe-to-evict"
)

// EvictorOf returns the node autoscaler that may drain a node, as a value of labelname.EvictableBy, or "".
func EvictorOf(node *corev1.Node) string {
	if node.Labels[NodePoolLabel] != "" && node.Annotations[DoNotDisruptAnnotation] != "true" {
		return labelname.Karpenter
	}
	if slices.ContainsFunc(node.Spec.Taints, func(taint corev1.Taint) bool { return taint.Key == ScaleDownCandidateTaint }) {
		return labelname.ClusterAutoscaler
	}
	return ""
}

// ForbiddenEvictors returns the node autoscalers that the annotations of a pod keep away for good. Each heeds only its own annotation.
func ForbiddenEvictors(annotations map[string]string) (evictors []string) {
	if annotations[DoNotDisruptAnnotation] == "true" {
		evictors = append(evictors, labelname.Karpenter)
	}
	if annotations[SafeToEvictAnnotation] == "false" {
		evictors = append(evictors, labelname.ClusterAutoscaler)
	}
	return evictors
}

// evictor returns the node autoscaler that may evict one of the workload's pods, or "".
func (w *Workload) evictor(previous map[string]string) (evictor string) {
	if model.KindName(w.Kind) == "DaemonSet" || w.RunsJobs() {
		return "" // Their pods end with their node or by themselves, and are never moved for their size.
	}
	for _, p := range w.Pods {
		if p.IsUnscheduled || !w.hasRealPods() { // Otherwise each restart of a single replica would make two revisions.
			evictor = max(evictor, previous[labelname.EvictableBy])
		}
		evictor = max(evictor, p.EvictableBy)
	}
	return evictor
}
