package kube

import (
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// LongRunning returns the containers of a pod that keep running, native sidecars included.
func LongRunning(spec *corev1.PodSpec) []*corev1.Container {
	var containers []*corev1.Container
	for i := range spec.Containers {
		containers = append(containers, &spec.Containers[i])
	}
	for i := range spec.InitContainers {
		if policy := spec.InitContainers[i].RestartPolicy; policy != nil && *policy == corev1.ContainerRestartPolicyAlways {
			containers = append(containers, &spec.InitContainers[i])
		}
	}
	return containers
}

// ContainersOf returns the names and resources of the LongRunning containers.
func ContainersOf(spec *corev1.PodSpec) []Container {
	var containers []Container
	for i, c := range LongRunning(spec) {
		containers = append(containers, Container{Name: c.Name, Resources: ResourcesOf(&c.Resources), NativeSidecar: i >= len(spec.Containers)})
	}
	return containers
}

// ResourcesOf converts requests and limits. It defaults a missing request to the limit, which the API server does for pods but not
// for templates.
func ResourcesOf(r *corev1.ResourceRequirements) Resources {
	resources := Resources{CPULimit: r.Limits.Cpu().MilliValue(), MemoryLimit: r.Limits.Memory().Value()}
	resources.CPURequest, resources.MemoryRequest = resources.CPULimit, resources.MemoryLimit
	if cpu, ok := r.Requests[corev1.ResourceCPU]; ok {
		resources.CPURequest = cpu.MilliValue()
	}
	if memory, ok := r.Requests[corev1.ResourceMemory]; ok {
		resources.MemoryRequest = memory.Value()
	}
	return resources
}

// StatusOf returns the status of a container or a native sidecar. It is empty until the kubelet has reported one.
func StatusOf(pod *corev1.Pod, container string) corev1.ContainerStatus {
	for _, statuses := range [][]corev1.ContainerStatus{pod.Status.ContainerStatuses, pod.Status.InitContainerStatuses} {
		for _, status := range statuses {
			if status.Name == container {
				return status
			}
		}
	}
	return corev1.ContainerStatus{}
}

// Condition returns a condition of a pod if it is true, and otherwise nil.
func Condition(pod *corev1.Pod, kind corev1.PodConditionType) *corev1.PodCondition {
	for i := range pod.Status.Conditions {
		if c := &pod.Status.Conditions[i]; c.Type == kind && c.Status == corev1.ConditionTrue {
			return c
		}
	}
	return nil
}

// HasFinished reports whether the containers of a pod have ended for good.
func HasFinished(pod *corev1.Pod) bool {
	return pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed
}

// IsLive reports whether a pod has neither finished nor is being deleted.
func IsLive(pod *corev1.Pod) bool { return pod.DeletionTimestamp == nil && !HasFinished(pod) }

// OOMKilled is the reason of a container that the kernel has killed for lack of memory.
const OOMKilled = "OOMKilled"

// OOMKill returns when a run of a container started and ended, if it ended for lack of memory. The termination may be nil.
//
// Under a very low limit, the kernel kills the runtime's init before the container's own program starts. The kubelet reports that
// as a StartError without a start time, and only the message names the cause.
func OOMKill(end *corev1.ContainerStateTerminated) (started, killed time.Time, ok bool) {
	switch {
	case end == nil || end.FinishedAt.Unix() <= 0:
		return time.Time{}, time.Time{}, false
	case end.Reason == OOMKilled:
		return end.StartedAt.Time, end.FinishedAt.Time, true
	case end.Reason == "StartError" && strings.Contains(end.Message, "OOM-killed"):
		return end.FinishedAt.Time, end.FinishedAt.Time, true
	default:
		return time.Time{}, time.Time{}, false
	}
}

// MemoryEviction returns when the kubelet evicted a pod to free memory. Only the message names the resource.
func MemoryEviction(o *corev1.Pod) time.Time {
	if o.Status.Reason != "Evicted" || !strings.Contains(o.Status.Message, "low on resource: memory") {
		return time.Time{}
	}
	if disruption := Condition(o, corev1.DisruptionTarget); disruption != nil && !disruption.LastTransitionTime.IsZero() {
		return disruption.LastTransitionTime.Time
	}
	return time.Now()
}
