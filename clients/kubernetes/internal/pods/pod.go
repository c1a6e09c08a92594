package pods

import (
	"bytes"
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	podresource "k8s.io/component-helpers/resource"

	"github.com/tidemark-project/tidemark/internal/kube"
)

// This file has helpers that read a pod's containers, their status and the pod's managed fields. A long-running container is a regular
// container or a sidecar, in contrast to an init container that runs once.

// FindContainer returns a long-running container of a pod, or nil.
func FindContainer(spec *corev1.PodSpec, name string) *corev1.Container {
	for _, container := range kube.LongRunning(spec) {
		if container.Name == name {
			return container
		}
	}
	return nil
}

// FindAnyContainer is FindContainer that also finds the init containers which run once.
func FindAnyContainer(spec *corev1.PodSpec, name string) *corev1.Container {
	if i := slices.IndexFunc(spec.InitContainers, func(init corev1.Container) bool { return init.Name == name }); i >= 0 {
		return &spec.InitContainers[i]
	}
	return FindContainer(spec, name)
}

// ContainerPath returns where a container is in the JSON of a pod's spec: the name of its list, and its index there. The index is -1 if the
// pod has no such container.
func ContainerPath(spec *corev1.PodSpec, name string) (list string, index int) {
	hasName := func(container corev1.Container) bool { return container.Name == name }
	if i := slices.IndexFunc(spec.InitContainers, hasName); i >= 0 {
		return "initContainers", i
	}
	return "containers", slices.IndexFunc(spec.Containers, hasName)
}

// RestartsFor reports whether the resize policy of a container restarts it when a resource changes.
func RestartsFor(container *corev1.Container, r Resource) bool {
	return slices.Contains(container.ResizePolicy, corev1.ContainerResizePolicy{ResourceName: r.Name(), RestartPolicy: corev1.RestartContainer})
}

// LastTermination returns how the last run of a container ended, or nil if none has.
func LastTermination(status corev1.ContainerStatus) *corev1.ContainerStateTerminated {
	return cmp.Or(status.State.Terminated, status.LastTerminationState.Terminated)
}

// KillTime returns when the last run of a container ended if it was an OOM kill, and otherwise the zero time.
func KillTime(status corev1.ContainerStatus) time.Time {
	_, killed, _ := kube.OOMKill(LastTermination(status))
	return killed
}

// GrantedLimit returns the memory limit that the kubelet reports for a container, or 0. It includes nudges, the few KiB that the agent adds
// to repair a cgroup.
func GrantedLimit(status corev1.ContainerStatus) int64 {
	if status.Resources == nil {
		return 0
	}
	return status.Resources.Limits.Memory().Value()
}

// CountRestarts returns the restarts of all long-running containers of a pod together.
func CountRestarts(pod *corev1.Pod) int32 {
	var restarts int32
	for _, container := range kube.LongRunning(&pod.Spec) {
		restarts += kube.StatusOf(pod, container.Name).RestartCount
	}
	return restarts
}

// TotalOf returns the requests and limits of a whole pod, as the scheduler and quotas count them.
func TotalOf(pod *corev1.Pod, options podresource.PodResourcesOptions) Size {
	requests, limits := podresource.PodRequests(pod, options), podresource.PodLimits(pod, options)
	return Size{CPU: {Request: CPU.In(requests), Limit: CPU.In(limits)}, Memory: {Request: Memory.In(requests), Limit: Memory.In(limits)}}
}

// lastResizes returns when the agent, and when anybody else, last resized a container in place. The times come from the pod's managed
// fields, so a time is also zero if later resizes have overwritten all fields of that manager.
func lastResizes(pod *corev1.Pod, container string) (byAgent, byOthers time.Time) {
	for _, entry := range pod.ManagedFields {
		switch {
		case entry.Subresource != "resize" || entry.Time == nil:
		case !ManagesContainer(entry, container):
		case entry.Manager == kube.AgentFieldManager:
			byAgent = entry.Time.Time
		case entry.Time.After(byOthers):
			byOthers = entry.Time.Time
		}
	}
	return byAgent, byOthers
}

// ResizedByAgent returns the containers of a pod that the agent has resized in place.
func ResizedByAgent(pod *corev1.Pod) (names []string) {
	for _, container := range kube.LongRunning(&pod.Spec) {
		if byAgent, _ := lastResizes(pod, container.Name); !byAgent.IsZero() {
			names = append(names, container.Name)
		}
	}
	return names
}

// WasResizedByAgent reports whether any request or limit of a resource in a pod was set by a resize of the agent.
func WasResizedByAgent(pod *corev1.Pod, r Resource) bool {
	return slices.ContainsFunc(pod.ManagedFields, func(entry metav1.ManagedFieldsEntry) bool {
		return entry.Subresource == "resize" && entry.Manager == kube.AgentFieldManager && Manages(entry, r.String())
	})
}

// Manages reports whether a field manager owns a field with the given name, at any depth of the object. Managed fields are JSON in which
// each field appears as the key "f:NAME", so a search of the text is enough.
func Manages(entry metav1.ManagedFieldsEntry, field string) bool {
	return entry.FieldsV1 != nil && bytes.Contains(entry.FieldsV1.GetRawBytes(), []byte(`"f:`+field+`"`))
}

// ManagesContainer reports whether a manager owns any field of a container. Managed fields name an item of a list by its key, as in
// "k:{\"name\":\"app\"}".
func ManagesContainer(entry metav1.ManagedFieldsEntry, container string) bool {
	return entry.FieldsV1 != nil && bytes.Contains(entry.FieldsV1.GetRawBytes(), []byte(`"k:{\"name\":\"`+container+`\"}"`))
}
