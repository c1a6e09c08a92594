package kubernetes

import (
	autoscalingv2 "k8s.io/api/autoscaling/v2"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
)

// autoscaler is a HorizontalPodAutoscaler.
type autoscaler struct {
	kube.Autoscaler

	ref, target kube.Ref
}

func (c *Config) stripAutoscaler(o *autoscalingv2.HorizontalPodAutoscaler) *autoscaler {
	scaled := o.Spec.ScaleTargetRef
	target := c.ref(o, operator.KindOf(scaled.APIVersion, scaled.Kind), scaled.Name)
	return &autoscaler{Autoscaler: kube.ReadAutoscaler(o), ref: c.ref(o, "HorizontalPodAutoscaler", o.Name), target: target}
}

// autoscalerLabels returns the labels that tell of the autoscalers of a workload's container.
func (c *cluster) autoscalerLabels(ref kube.Ref, container string) map[string]string {
	autoscalers := make([]kube.Autoscaler, 0, len(c.autoscalersOf[ref]))
	for own := range c.autoscalersOf[ref] {
		autoscalers = append(autoscalers, c.autoscalers[own].Autoscaler)
	}
	return kube.AutoscalerLabels(autoscalers, container)
}
