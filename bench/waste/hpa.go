package main

import (
	"math"
	"slices"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/tidemark-project/tidemark/internal/kube"
)

// The defaults of the controller manager.
const (
	tolerance            = 0.1
	stabilizationMinutes = 5
)

// hpa is a HorizontalPodAutoscaler without a behavior.
type hpa struct {
	minReplicas, maxReplicas int
	metrics                  []metric
}

func (h *hpa) clone() *hpa { return &hpa{h.minReplicas, h.maxReplicas, slices.Clone(h.metrics)} }

// metric is the utilization of a resource, or else an external metric of KEDA, which is the work in a queue.
type metric struct {
	resource  corev1.ResourceName
	container string // empty for the whole pod
	percent   int32
	value     int64 // millicores, in place of a percentage

	workPerPod float64 // as the CPU that it takes the main container
}

func (m metric) counts(container string) bool { return m.container == "" || m.container == container }

// target returns the utilization that the HPA aims at with a container's request, or 0 if it does not count that. The HPA may be nil.
func (h *hpa) target(resource corev1.ResourceName, container string) int32 {
	if h == nil {
		return 0
	}
	for _, m := range h.metrics {
		if m.resource == resource && m.counts(container) {
			return m.percent
		}
	}
	return 0
}

// object returns what a source reads.
func (h *hpa) object(name string) *autoscalingv2.HorizontalPodAutoscaler {
	o := &autoscalingv2.HorizontalPodAutoscaler{}
	o.Name, o.Spec.MinReplicas, o.Spec.MaxReplicas = name, new(int32(h.minReplicas)), int32(h.maxReplicas)
	for _, m := range h.metrics {
		var spec autoscalingv2.MetricSpec
		target := autoscalingv2.MetricTarget{Type: autoscalingv2.UtilizationMetricType, AverageUtilization: &m.percent}
		if m.value > 0 {
			target = autoscalingv2.MetricTarget{Type: autoscalingv2.AverageValueMetricType, AverageValue: resource.NewMilliQuantity(m.value, resource.DecimalSI)}
		}
		switch {
		case m.resource == "":
			spec.Type, spec.External = autoscalingv2.ExternalMetricSourceType, &autoscalingv2.ExternalMetricSource{}
			spec.External.Metric.Name, spec.External.Target.Type = "s0-queue", autoscalingv2.AverageValueMetricType
		case m.container == "":
			spec.Type, spec.Resource = autoscalingv2.ResourceMetricSourceType, &autoscalingv2.ResourceMetricSource{Name: m.resource, Target: target}
		default:
			spec.Type = autoscalingv2.ContainerResourceMetricSourceType
			spec.ContainerResource = &autoscalingv2.ContainerResourceMetricSource{Name: m.resource, Container: m.container, Target: target}
		}
		o.Spec.Metrics = append(o.Spec.Metrics, spec)
	}
	return o
}

// controller scales a workload once a minute, by the rules of pkg/controller/podautoscaler in Kubernetes. The real one may double the
// replicas four times in that minute, so its limit on the rate is left out.
type controller struct {
	hpa        *hpa
	containers []container

	replicas int
	ready    int // a new pod serves after a minute
	recent   [stabilizationMinutes]int
}

func newController(w *workload) *controller {
	return &controller{hpa: w.hpa, containers: w.containers, replicas: w.hpa.minReplicas, ready: w.hpa.minReplicas}
}

// scale takes the requests of each container, and its usage in all ready pods together. It follows the metric that asks for the most
// replicas, and scales down no further than any recommendation of the stabilization window.
func (c *controller) scale(sizes []kube.Resources, totals []usage) {
	desired := 0
	for _, m := range c.hpa.metrics {
		if ratio := c.ratio(m, sizes, totals); ratio < 1-tolerance || ratio > 1+tolerance {
			desired = max(desired, int(math.Ceil(ratio*float64(c.replicas))))
		} else {
			desired = max(desired, c.replicas)
		}
	}
	copy(c.recent[1:], c.recent[:])
	c.recent[0] = desired
	next := min(max(slices.Max(c.recent[:]), c.hpa.minReplicas), c.hpa.maxReplicas)
	c.ready, c.replicas = min(c.replicas, next), next
}

// ratio compares a metric with its target. A pod that is not ready counts as idle, and a utilization is a whole percentage.
func (c *controller) ratio(m metric, sizes []kube.Resources, totals []usage) float64 {
	if m.resource == "" {
		return totals[0].cpu / (m.workPerPod * float64(c.replicas))
	}
	var used float64
	var requested int64
	for i := range c.containers {
		switch {
		case !m.counts(c.containers[i].name):
		case m.resource == corev1.ResourceCPU:
			used, requested = used+totals[i].cpu, requested+sizes[i].CPURequest
		default:
			used, requested = used+totals[i].workingSet(), requested+sizes[i].MemoryRequest
		}
	}
	if m.value > 0 {
		return used / float64(m.value*int64(c.replicas))
	}
	return math.Floor(100*used/float64(requested*int64(c.replicas))) / float64(m.percent)
}
