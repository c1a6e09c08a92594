package kube

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// This file finds out whether a node autoscaler, Karpenter or the Cluster Autoscaler, may evict the pods of a workload in order to remove
// their node. The recommender learns that from the label labelname.EvictableBy on Tidemark's record of each container, which is called a
// service. It matters because the autoscaler may remove the capacity that a smaller request frees, so that a later raise finds no room.

// ScaleDownCandidateTaint is on a node that the Cluster Autoscaler finds unneeded. It is the only sign on a node that the Cluster
// Autoscaler manages it.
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

// ForbiddenEvictors returns the node autoscalers that may never evict a pod with these annotations. Each heeds only its own annotation.
func ForbiddenEvictors(annotations map[string]string) (evictors []string) {
	if annotations[DoNotDisruptAnnotation] == "true" {
		evictors = append(evictors, labelname.Karpenter)
	}
	if annotations[SafeToEvictAnnotation] == "false" {
		evictors = append(evictors, labelname.ClusterAutoscaler)
	}
	return evictors
}

// evictor returns the node autoscaler that may evict one of the workload's pods, or "". previous are the labels that were last reported for
// the service. If the pods differ, max picks the same name whatever their order, and prefers any name to "".
//
// While a pod has no node, or the workload has no pods, the previous value still counts. Otherwise each restart of a single replica would
// change the label twice, and each change makes a new revision of the recommendation.
func (w *Workload) evictor(previous map[string]string) (evictor string) {
	if model.KindName(w.Kind) == "DaemonSet" || w.RunsJobs() {
		return "" // Their pods end with their node or by themselves, and are never moved for their size.
	}
	for _, p := range w.Pods {
		if p.IsUnscheduled || !w.hasRealPods() {
			evictor = max(evictor, previous[labelname.EvictableBy])
		}
		evictor = max(evictor, p.EvictableBy)
	}
	return evictor
}
