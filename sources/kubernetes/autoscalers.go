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
	kube.Autoscaler

	ref, target kube.Ref
}

func (c *Config) stripAutoscaler(o *autoscalingv2.HorizontalPodAutoscaler) *autoscaler {
	target := o.Spec.ScaleTargetRef
	return &autoscaler{Autoscaler: kube.ReadAutoscaler(o), ref: c.ref(o, "HorizontalPodAutoscaler", o.Name), target: c.ref(o, target.Kind, target.Name)}
}

// autoscalerOf returns the values of labelname.Autoscaler and labelname.AutoscaledBy for a container of a workload.
func (c *cluster) autoscalerOf(ref kube.Ref, container string) (name, by string) {
	var resources []string
	for own := range c.autoscalersOf[ref] {
		if name == "" || own.Name < name {
			name = own.Name
		}
		for _, resource := range []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory} {
			if c.autoscalers[own].ScalesBy(resource, container) {
				resources = append(resources, string(resource))
			}
		}
	}
	slices.Sort(resources)
	return name, strings.Join(slices.Compact(resources), ",")
}

// autoscalersFollow reports whether a workload has autoscalers, and all take the replicas from Tidemark.
func (c *cluster) autoscalersFollow(ref kube.Ref) bool {
	for own := range c.autoscalersOf[ref] {
		if !c.autoscalers[own].Follows {
			return false
		}
	}
	return len(c.autoscalersOf[ref]) > 0
}
