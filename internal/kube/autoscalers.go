package kube

import (
	"regexp"
	"slices"
	"strconv"
	"strings"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/labelname"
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
	percent   int32  // that it aims at; 0 if unknown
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
			a.AddAim(all.Name, "", *all.Target.AverageUtilization)
		}
		if one := metric.ContainerResource; one != nil && one.Target.AverageUtilization != nil {
			a.AddAim(one.Name, one.Container, *one.Target.AverageUtilization)
		}
	}
	return a
}

// ScalesBy reports whether the autoscaler compares usage with a container's request of a resource. If that request changes, so does
// the number of replicas.
func (a Autoscaler) ScalesBy(resource corev1.ResourceName, container string) bool {
	return len(a.aims(resource, container)) > 0
}

// AddAim notes that the autoscaler aims at a utilization of a request. The container is empty for all, and the percentage 0 if unknown.
func (a *Autoscaler) AddAim(resource corev1.ResourceName, container string, percent int32) {
	a.requests = append(a.requests, scalingRequest{resource, container, percent})
}

func (a Autoscaler) aims(resource corev1.ResourceName, container string) (percents []int32) {
	for _, r := range a.requests {
		if r.resource == resource && (r.container == "" || r.container == container) {
			percents = append(percents, r.percent)
		}
	}
	return percents
}

// AutoscalerLabels returns the labels that tell of a container's autoscalers. Of several, the first by name gives the name and the
// metrics of all count, but nobody knows whose bounds hold. Of several aims, the lowest adds replicas first.
func AutoscalerLabels(autoscalers []Autoscaler, container string) map[string]string {
	if len(autoscalers) == 0 {
		return nil
	}
	first := slices.MinFunc(autoscalers, func(a, b Autoscaler) int { return strings.Compare(a.Name, b.Name) })
	labels := map[string]string{labelname.Autoscaler: first.Name}
	setNumber := func(name string, n int32) {
		if n > 0 && len(autoscalers) == 1 {
			labels[name] = strconv.Itoa(int(n))
		}
	}
	setNumber(labelname.AutoscalerMin, first.MinReplicas)
	setNumber(labelname.AutoscalerMax, first.MaxReplicas)
	var by []string
	for resource, name := range map[corev1.ResourceName]string{"cpu": labelname.AutoscalerCPUPercent, "memory": labelname.AutoscalerMemoryPercent} {
		var aims []int32
		for _, a := range autoscalers {
			aims = append(aims, a.aims(resource, container)...)
		}
		if len(aims) > 0 {
			by = append(by, string(resource))
			setNumber(name, slices.Min(aims))
		}
	}
	if len(by) > 0 {
		slices.Sort(by)
		labels[labelname.AutoscaledBy] = strings.Join(by, ",")
	}
	if !slices.ContainsFunc(autoscalers, func(a Autoscaler) bool { return !a.Follows }) {
		labels[labelname.AutoscalerFollows] = "true"
	}
	return labels
}
