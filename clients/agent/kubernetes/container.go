package kubernetes

import (
	"bytes"
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
)

func findContainer(spec *corev1.PodSpec, name string) *corev1.Container {
	for _, container := range kube.LongRunning(spec) {
		if container.Name == name {
			return container
		}
	}
	return nil
}

// containerPath returns where a container is in the JSON of a pod's spec.
func containerPath(spec *corev1.PodSpec, name string) (field string, index int) {
	hasName := func(container corev1.Container) bool { return container.Name == name }
	if i := slices.IndexFunc(spec.InitContainers, hasName); i >= 0 {
		return "initContainers", i
	}
	return "containers", slices.IndexFunc(spec.Containers, hasName)
}

// containerOf returns the container of a pod that is the service.
func (c *change) containerOf(pod *corev1.Pod) *corev1.Container {
	return findContainer(&pod.Spec, c.container)
}

func (c *change) resourcesOf(pod *corev1.Pod) corev1.ResourceRequirements {
	return c.containerOf(pod).Resources
}

func (c *change) statusOf(pod *corev1.Pod) corev1.ContainerStatus {
	return kube.StatusOf(pod, c.container)
}

// isDown reports whether the container has ended and has not been started again.
func (c *change) isDown(pod *corev1.Pod) bool {
	status := c.statusOf(pod)
	return status.State.Running == nil && lastTermination(status) != nil
}

func lastTermination(status corev1.ContainerStatus) *corev1.ContainerStateTerminated {
	return cmp.Or(status.State.Terminated, status.LastTerminationState.Terminated)
}

// killTime returns when the last run of a container ended if it was an OOM kill, and otherwise the zero time.
func killTime(status corev1.ContainerStatus) time.Time {
	_, killed, _ := kube.OOMKill(lastTermination(status))
	return killed
}

// lastResizes returns when the agent, and when anybody else, last resized a container in place. A time is zero if nothing of such
// a resize is left.
func lastResizes(pod *corev1.Pod, container string) (own, others time.Time) {
	for _, entry := range pod.ManagedFields {
		switch {
		case entry.Subresource != "resize" || entry.Time == nil || !manages(entry, container):
		case entry.Manager == fieldManager:
			own = entry.Time.Time
		case entry.Time.After(others):
			others = entry.Time.Time
		}
	}
	return own, others
}

// isOwnResize reports whether the agent was the last to resize the container.
func (c *change) isOwnResize(pod *corev1.Pod) bool {
	own, others := lastResizes(pod, c.container)
	return own.After(others)
}

// hasOwnMemory reports whether the agent has resized the memory of any container, and not only CPU.
func hasOwnMemory(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.ManagedFields, func(entry metav1.ManagedFieldsEntry) bool {
		return entry.Subresource == "resize" && entry.Manager == fieldManager &&
			entry.FieldsV1 != nil && bytes.Contains(entry.FieldsV1.GetRawBytes(), []byte(`"f:memory"`))
	})
}

func manages(entry metav1.ManagedFieldsEntry, container string) bool {
	return entry.FieldsV1 != nil && bytes.Contains(entry.FieldsV1.GetRawBytes(), []byte(`"k:{\"name\":\"`+container+`\"}"`))
}

// isSeen reports whether the kubelet has seen a pod's spec. Before Kubernetes 1.34 it does not say.
func isSeen(pod *corev1.Pod) bool {
	return pod.Status.ObservedGeneration == 0 || pod.Status.ObservedGeneration >= pod.Generation
}

// isResizing reports whether the kubelet has yet to apply a resize to any container of a pod.
func isResizing(pod *corev1.Pod) bool {
	return !isSeen(pod) || slices.ContainsFunc(kube.LongRunning(&pod.Spec), func(container *corev1.Container) bool {
		actual := kube.StatusOf(pod, container.Name).Resources
		own, _ := lastResizes(pod, container.Name)
		return actual != nil && !own.IsZero() && !sameSize(*actual, container.Resources)
	})
}

// resizeObstacle returns the condition that says why the kubelet does not resize a pod, or nil.
func resizeObstacle(pod *corev1.Pod) *corev1.PodCondition {
	if progress := kube.Condition(pod, corev1.PodResizeInProgress); progress != nil && progress.Reason == corev1.PodReasonError {
		return progress
	}
	return kube.Condition(pod, corev1.PodResizePending)
}

// unschedulable returns the condition that says why no node takes a pod, or nil.
func unschedulable(pod *corev1.Pod) *corev1.PodCondition {
	for i := range pod.Status.Conditions {
		if c := &pod.Status.Conditions[i]; c.Type == corev1.PodScheduled && c.Status == corev1.ConditionFalse {
			return c
		}
	}
	return nil
}

func isReady(pod *corev1.Pod) bool { return kube.Condition(pod, corev1.PodReady) != nil }

// findPod returns the first pod that matches, or nil.
func (c *change) findPod(matches func(*corev1.Pod) bool) *corev1.Pod {
	for i := range c.pods {
		if matches(&c.pods[i]) {
			return &c.pods[i]
		}
	}
	return nil
}
