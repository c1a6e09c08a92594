package kubernetes

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/reason"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// This file is about CPU requests that follow the load. They change so often that one change may replace another halfway.

// followsLoad reports whether the recommendation changes only the CPU, to follow the load.
func (c *change) followsLoad() bool {
	r := c.recommendation
	return r.GetTarget().GetMemoryBytes() == r.GetCurrent().GetMemoryBytes() &&
		slices.ContainsFunc(r.GetReasons(), func(r *tidemarkv1.Reason) bool { return r.GetCode() == reason.FollowsLoad })
}

// hasOwnCPU reports whether a pod has got its CPU request from the agent, by a resize or from the note.
func (c *change) hasOwnCPU(pod *corev1.Pod) bool {
	cpu := &tidemarkv1.Size{CpuMillis: sizeOf(c.resourcesOf(pod)).GetCpuMillis()}
	return c.isOwnResize(pod) || c.note != nil && hasSize(c.note.Size, cpu)
}

// awaitsUnwantedCPU reports whether a pod still waits for room for more CPU than is recommended by now. Until that is taken back,
// the kubelet makes no other resize of the pod, not even after an OOM kill.
func (c *change) awaitsUnwantedCPU(pod *corev1.Pod) bool {
	if !c.isBlocked(pod) || kube.Condition(pod, corev1.PodResizePending) == nil {
		return false
	}
	asked, granted := sizeOf(c.resourcesOf(pod)).GetCpuMillis(), sizeOf(*c.statusOf(pod).Resources).GetCpuMillis()
	target := c.recommendation.GetTarget().GetCpuMillis()
	return target > 0 && asked > max(target, granted)
}
