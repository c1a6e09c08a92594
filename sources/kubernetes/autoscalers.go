package kubernetes

import (
	"slices"
	"strings"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
)

// autoscaler is a HorizontalPodAutoscaler.
type autoscaler struct {
	ref, target kube.Ref
	requests    []scalingRequest
	follows     bool // it takes the replicas from Tidemark
}

// scalingRequest is a request by whose utilization an autoscaler scales.
type scalingRequest struct {
	resource  corev1.ResourceName
	container string // empty for all
}

// stripAutoscaler relies on the API server, which gives an autoscaler without metrics one for the utilization of CPU.
func (c *Config) stripAutoscaler(o *autoscalingv2.HorizontalPodAutoscaler) *autoscaler {
	a := &autoscaler{ref: c.ref(o, "HorizontalPodAutoscaler", o.Name), target: c.ref(o, o.Spec.ScaleTargetRef.Kind, o.Spec.ScaleTargetRef.Name)}
	a.follows = kube.FollowsTidemark(o)
	for _, metric := range o.Spec.Metrics {
		if all := metric.Resource; all != nil && all.Target.AverageUtilization != nil {
			a.requests = append(a.requests, scalingRequest{resource: all.Name})
		}
		if one := metric.ContainerResource; one != nil && one.Target.AverageUtilization != nil {
			a.requests = append(a.requests, scalingRequest{one.Name, one.Container})
		}
	}
	return a
}

// autoscalerOf returns the values of labelname.Autoscaler and labelname.AutoscaledBy for a container of a workload.
func (c *cluster) autoscalerOf(ref kube.Ref, container string) (name, by string) {
	var requests []scalingRequest
	for own := range c.autoscalersOf[ref] {
		requests = append(requests, c.autoscalers[own].requests...)
		if name == "" || own.Name < name {
			name = own.Name
		}
	}
	var resources []string
	for _, resource := range []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory} {
		if slices.Contains(requests, scalingRequest{resource: resource}) || slices.Contains(requests, scalingRequest{resource, container}) {
			resources = append(resources, string(resource))
		}
	}
	return name, strings.Join(resources, ",")
}

// autoscalersFollow reports whether a workload has autoscalers, and all take the replicas from Tidemark.
func (c *cluster) autoscalersFollow(ref kube.Ref) bool {
	for own := range c.autoscalersOf[ref] {
		if !c.autoscalers[own].follows {
			return false
		}
	}
	return len(c.autoscalersOf[ref]) > 0
}
