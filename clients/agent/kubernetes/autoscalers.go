package kubernetes

import (
	"context"
	"encoding/json"
	"fmt"

	"google.golang.org/protobuf/proto"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/internal/kube"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// findAutoscaler finds the HorizontalPodAutoscaler of the workload. It returns an error if a VerticalPodAutoscaler resizes the
// pods, which would replace them whenever the agent has resized them.
func (c *change) findAutoscaler(ctx context.Context) error {
	horizontal, err := c.Client.AutoscalingV2().HorizontalPodAutoscalers(c.workload.Namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	for i := range horizontal.Items {
		if target := horizontal.Items[i].Spec.ScaleTargetRef; c.workload.isTarget(target.Kind, target.Name) {
			c.autoscaler = &horizontal.Items[i]
		}
	}

	answer, err := c.Client.AutoscalingV2().RESTClient().Get().
		AbsPath("/apis/autoscaling.k8s.io/v1/namespaces", c.workload.Namespace, "verticalpodautoscalers").DoRaw(ctx)
	if apierrors.IsNotFound(err) { // not installed
		return nil
	}
	if err != nil {
		return err
	}
	var vertical struct {
		Items []struct {
			Metadata metav1.ObjectMeta
			Spec     struct {
				TargetRef    autoscalingv2.CrossVersionObjectReference
				UpdatePolicy struct{ UpdateMode string }
				Recommenders []struct{ Name string }
			}
		}
	}
	if err := json.Unmarshal(answer, &vertical); err != nil {
		return err
	}
	for _, autoscaler := range vertical.Items {
		target, mode := autoscaler.Spec.TargetRef, autoscaler.Spec.UpdatePolicy.UpdateMode
		if c.workload.isTarget(target.Kind, target.Name) && mode != "Off" && mode != "Initial" {
			if named := autoscaler.Spec.Recommenders; len(named) > 0 && named[0].Name == kube.Recommender {
				return delegate("its size is left to `tidemark agent vpa` and the VerticalPodAutoscaler %s", autoscaler.Metadata.Name)
			}
			return refuse("the VerticalPodAutoscaler %s also resizes its pods: set its updateMode to Off", autoscaler.Metadata.Name)
		}
	}
	return nil
}

// delegate is a refusal of a change that another agent of Tidemark applies.
func delegate(format string, args ...any) error {
	return &agent.Error{
		Err: fmt.Errorf(format, args...), Outcome: tidemarkv1.ScalingOutcome_SCALING_OUTCOME_REFUSED, RetryAfter: refused, Delegated: true,
	}
}

// keepAutoscaled removes CPU from the target if the HorizontalPodAutoscaler scales by its utilization, and memory if it would
// shrink. Otherwise the autoscaler would respond to smaller pods with more replicas, which then need even less, and so on. The
// returned error says which resource is not changed.
func (c *change) keepAutoscaled() (refusal error) {
	if c.autoscaler == nil {
		return nil
	}
	c.recommendation = proto.CloneOf(c.recommendation)
	target := c.recommendation.GetTarget()
	for _, metric := range c.autoscaler.Spec.Metrics {
		var measure corev1.ResourceName
		if metric.Resource != nil && metric.Resource.Target.AverageUtilization != nil {
			measure = metric.Resource.Name
		} else if one := metric.ContainerResource; one != nil && one.Container == c.container && one.Target.AverageUtilization != nil {
			measure = one.Name
		}
		kept := &tidemarkv1.Size{}
		switch {
		case measure == corev1.ResourceCPU:
			kept.CpuMillis, target.CpuMillis = target.CpuMillis, 0
		case measure == corev1.ResourceMemory && target.GetMemoryBytes() < c.recommendation.GetCurrent().GetMemoryBytes():
			kept.MemoryBytes, target.MemoryBytes = target.MemoryBytes, 0
		}
		differs := func(pod *corev1.Pod) bool { return !hasSize(c.resourcesOf(pod), kept) }
		if c.findPod(differs) != nil || c.workload.isAsleep() && !hasSize(c.nextResources(), kept) {
			refusal = refuse("the HorizontalPodAutoscaler %s scales by the utilization of %s, which is therefore not changed: "+
				"use averageValue instead of averageUtilization", c.autoscaler.Name, measure)
		}
	}
	return refusal
}
