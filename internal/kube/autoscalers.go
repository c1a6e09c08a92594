package kube

import (
	"regexp"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
)

const (
	// Recommender is the name in spec.recommenders of a VerticalPodAutoscaler that takes its sizes from Tidemark.
	Recommender = "tidemark"
	// ReplicasMetric is the metric that KEDA gets from Tidemark.
	ReplicasMetric = "tidemark-replicas"
)

// KEDA puts the index of the trigger before the name.
var replicasMetric = regexp.MustCompile(`^s\d+-` + ReplicasMetric + `$`)

// IsReplicasMetric reports whether a metric of a HorizontalPodAutoscaler is ReplicasMetric.
func IsReplicasMetric(name string) bool { return replicasMetric.MatchString(name) }

// FollowsTidemark reports whether a HorizontalPodAutoscaler has ReplicasMetric among its metrics.
func FollowsTidemark(hpa *autoscalingv2.HorizontalPodAutoscaler) bool {
	for _, metric := range hpa.Spec.Metrics {
		if metric.External != nil && IsReplicasMetric(metric.External.Metric.Name) {
			return true
		}
	}
	return false
}
