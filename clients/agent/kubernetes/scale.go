package kubernetes

import (
	"context"
	"fmt"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/tidemark-project/tidemark/internal/kube"
)

// scale changes the number of replicas.
func (c *change) scale(ctx context.Context, replicas int32) error {
	w := c.workload
	independent := slices.IndexFunc(c.autoscalers, func(a kube.Autoscaler) bool { return !a.Follows })
	if len(c.autoscalers) > 0 && independent < 0 {
		return delegate("its replicas are left to `tidemark agent keda` and the HorizontalPodAutoscaler %s", c.autoscalers[0].Name)
	}
	if seen := c.recommendation.GetCurrent().GetReplicas(); replicas < w.replicas && seen != w.replicas {
		return wait(blockedInterval, "it has %d replicas, but was evaluated with %d: none is removed until it has been evaluated again", w.replicas, seen)
	}
	if err := c.checkController(); err != nil && w.operated == nil {
		return err
	}
	if independent >= 0 {
		return refuse("the HorizontalPodAutoscaler %s controls its replicas, which the recommendation changes from %d to %d: leave replicas out of its policy",
			c.autoscalers[independent].Name, w.replicas, replicas)
	}
	if w.operated != nil {
		return c.scaleWithOperator(ctx, replicas)
	}

	change := fmt.Sprintf("from %d to %d", w.replicas, replicas)
	if w.Annotations[replicasAnnotation] == change {
		if err := w.refuseUndone("replicas", replicasAnnotation); err != nil {
			return err
		}
	}

	// With the version that was read, so that a change by somebody else in between is noticed.
	err := c.patchWorkload(ctx, fieldManager, map[string]any{
		"metadata": map[string]any{"resourceVersion": w.ResourceVersion, "annotations": map[string]string{replicasAnnotation: change}},
		"spec":     map[string]any{"replicas": replicas},
	})
	if apierrors.IsConflict(err) {
		return wait(pollInterval, "it has just been changed")
	}
	if err != nil {
		return err
	}
	return c.changed(ctx, pollInterval, "scaled %s replicas", change)
}
