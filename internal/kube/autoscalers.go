package kube

import (
	"regexp"
	"slices"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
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

// Autoscaler is what sources and agents need to know of a HorizontalPodAutoscaler.
type Autoscaler struct {
	Name    string
	Follows bool // it has ReplicasMetric among its metrics, so it takes the replicas from Tidemark

	MinReplicas, MaxReplicas int32

	requests []scalingRequest
}

// scalingRequest is a request by whose utilization an autoscaler scales.
type scalingRequest struct {
	resource  corev1.ResourceName
	container string // empty for all
}

// ReadAutoscaler reads a HorizontalPodAutoscaler. It relies on the API server, which gives one without metrics a metric for the
// utilization of CPU.
func ReadAutoscaler(hpa *autoscalingv2.HorizontalPodAutoscaler) Autoscaler {
	a := Autoscaler{Name: hpa.Name, MinReplicas: 1, MaxReplicas: hpa.Spec.MaxReplicas}
	if hpa.Spec.MinReplicas != nil {
		a.MinReplicas = *hpa.Spec.MinReplicas
	}
	for _, metric := range hpa.Spec.Metrics {
		if metric.External != nil && IsReplicasMetric(metric.External.Metric.Name) {
			a.Follows = true
		}
		if all := metric.Resource; all != nil && all.Target.AverageUtilization != nil {
			a.requests = append(a.requests, scalingRequest{resource: all.Name})
		}
		if one := metric.ContainerResource; one != nil && one.Target.AverageUtilization != nil {
			a.requests = append(a.requests, scalingRequest{one.Name, one.Container})
		}
	}
	return a
}

// ScalesBy reports whether the autoscaler compares usage with a container's request of a resource. If that request changes, so does
// the number of replicas.
func (a Autoscaler) ScalesBy(resource corev1.ResourceName, container string) bool {
	return slices.Contains(a.requests, scalingRequest{resource: resource}) || slices.Contains(a.requests, scalingRequest{resource, container})
}
