package kubernetes

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/internal/kube"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// findAutoscaler finds the HorizontalPodAutoscalers of the workload. It returns an error if a VerticalPodAutoscaler resizes the
// pods, which would replace them whenever the agent has resized them.
func (c *change) findAutoscaler(ctx context.Context) error {
	horizontal, err := c.Client.AutoscalingV2().HorizontalPodAutoscalers(c.workload.Namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	for i := range horizontal.Items {
		if target := horizontal.Items[i].Spec.ScaleTargetRef; c.workload.isTarget(target.Kind, target.Name) {
			c.autoscalers = append(c.autoscalers, kube.ReadAutoscaler(&horizontal.Items[i]))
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
		Err: fmt.Errorf(format, args...), Outcome: tidemarkv1.ScalingOutcome_SCALING_OUTCOME_REFUSED, RetryAfter: refusedInterval, Delegated: true,
	}
}

// keepAutoscaled removes CPU from the target if a HorizontalPodAutoscaler scales by its utilization, and memory if it would
// shrink. Otherwise the autoscaler would respond to smaller pods with more replicas, which then need even less, and so on. The
// returned error says which resource is not changed.
func (c *change) keepAutoscaled() (refusal error) {
	if len(c.autoscalers) == 0 {
		return nil
	}
	c.recommendation = proto.CloneOf(c.recommendation)
	target := c.recommendation.GetTarget()
	for _, measure := range []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory} {
		i := slices.IndexFunc(c.autoscalers, func(a kube.Autoscaler) bool { return a.ScalesBy(measure, c.container) })
		if i < 0 {
			continue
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
				"use averageValue instead of averageUtilization", c.autoscalers[i].Name, measure)
		}
	}
	return refusal
}
