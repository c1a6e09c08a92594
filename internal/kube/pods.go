package kube

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/text/quantity"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// This file reads what Tidemark needs from the API server's Pod objects: the containers and their resources, OOM kills, crashes and
// evictions.

// LongRunning returns the containers of a pod that keep running, native sidecars included.
func LongRunning(spec *corev1.PodSpec) []*corev1.Container {
	var containers []*corev1.Container
	for i := range spec.Containers {
		containers = append(containers, &spec.Containers[i])
	}
	for i := range spec.InitContainers {
		if isNativeSidecar(&spec.InitContainers[i]) {
			containers = append(containers, &spec.InitContainers[i])
		}
	}
	return containers
}

func isNativeSidecar(init *corev1.Container) bool {
	return init.RestartPolicy != nil && *init.RestartPolicy == corev1.ContainerRestartPolicyAlways
}

// ContainersOf returns the names and resources of the LongRunning containers. It also records what makes a resize in place less useful: a
// resize policy that restarts the container, and a variable that passes the CPU to the program, which sees it only at its start.
func ContainersOf(spec *corev1.PodSpec) []Container {
	var containers []Container
	for i, c := range LongRunning(spec) {
		containers = append(containers, Container{Name: c.Name, Resources: ResourcesOf(&c.Resources), NativeSidecar: i >= len(spec.Containers)})
		if slices.Contains(c.ResizePolicy, corev1.ContainerResizePolicy{ResourceName: corev1.ResourceCPU, RestartPolicy: corev1.RestartContainer}) {
			containers[i].SlowCPUResize = labelname.ResizeByRestart
		}
		if slices.Contains(c.ResizePolicy, corev1.ContainerResizePolicy{ResourceName: corev1.ResourceMemory, RestartPolicy: corev1.RestartContainer}) {
			containers[i].SlowMemoryResize = labelname.ResizeByRestart
		}
		for _, v := range c.Env {
			if v.ValueFrom != nil && v.ValueFrom.ResourceFieldRef != nil && strings.HasSuffix(v.ValueFrom.ResourceFieldRef.Resource, ".cpu") {
				containers[i].CPUReadAtStart = v.Name
			}
		}
	}
	return containers
}

// InitsOf returns the names and resources of the init containers that run once.
func InitsOf(spec *corev1.PodSpec) (containers []Container) {
	for i := range spec.InitContainers {
		if c := &spec.InitContainers[i]; !isNativeSidecar(c) {
			containers = append(containers, Container{Name: c.Name, Resources: ResourcesOf(&c.Resources)})
		}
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

// RestartingAll is the reason that the kubelet writes into the last state of every container when a restart rule with the action
// RestartAllContainers restarts a pod. That state has no times, and hides an OOM kill that has triggered the rule.
const RestartingAll = "RestartingAllContainers"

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

// MemoryEviction returns when the kubelet evicted a pod to free memory, or the zero time if it did not. Only the status message says which
// resource the node lacked. If the pod does not record the time, the result is now.
func MemoryEviction(o *corev1.Pod) time.Time {
	if o.Status.Reason != "Evicted" || !strings.Contains(o.Status.Message, "low on resource: memory") {
		return time.Time{}
	}
	if disruption := Condition(o, corev1.DisruptionTarget); disruption != nil && !disruption.LastTransitionTime.IsZero() {
		return disruption.LastTransitionTime.Time
	}
	return time.Now()
}

// evictedUsage matches what the kubelet says of each container that used more than it requested.
var evictedUsage = regexp.MustCompile(`Container (\S+) was using (\w+),`)

// UsageAtEviction returns the memory that a container of an evicted pod was using, or 0 if that was within its request.
func UsageAtEviction(o *corev1.Pod, container string) int64 {
	for _, match := range evictedUsage.FindAllStringSubmatch(o.Status.Message, -1) {
		if usage, err := quantity.Parse(match[2]); err == nil && match[1] == container {
			return usage.Value()
		}
	}
	return 0
}

// CrashReasons are the reasons for which a container ends by its own failure. They leave out OOM kills, the exit code 0, and Unknown,
// which the restart of a node gives.
var CrashReasons = []string{"Error", "StartError", "ContainerCannotRun"}

// InitCrashes is after how many restarts an init container counts as crashing. Many fail once or twice while they wait for something.
const InitCrashes = 3

// IsCrash reports whether a run of a container has failed for another reason than an OOM kill. The termination may be nil.
func IsCrash(end *corev1.ContainerStateTerminated) bool {
	_, _, wasKilled := OOMKill(end)
	return end != nil && !wasKilled && end.FinishedAt.Unix() > 0 && slices.Contains(CrashReasons, end.Reason)
}

// FactsOfKind returns what the kind of its controller tells about a pod. A custom resource that owns pods directly belongs to an operator,
// which uses it in place of a StatefulSet. So such pods count as stateful, even without a persistent volume.
func FactsOfKind(controllerKind string) PodFacts {
	kind := model.KindName(controllerKind) // A custom kind is taken to work like the one whose name it has.
	hasData := !slices.Contains([]string{"ReplicaSet", "ReplicationController", DeploymentConfig, "DaemonSet", "Job"}, kind)
	return PodFacts{Stateful: hasData, HasCustomOwner: hasData && kind != "StatefulSet"}
}

// FactsOf returns what matters for sizing about a pod beside its containers: whether it is stateful, its QoS class and priority, the
// Tidemark settings in its annotations, and which init container keeps it from starting. controllerKind is the kind of its controller.
func FactsOf(o *corev1.Pod, controllerKind string) PodFacts {
	facts := FactsOfKind(controllerKind)
	facts.Stateful = facts.Stateful || slices.ContainsFunc(o.Spec.Volumes, func(v corev1.Volume) bool { return v.PersistentVolumeClaim != nil })
	facts.PodLevelResources, facts.IsBurstable = HasPodLevelResources(&o.Spec), o.Status.QOSClass == corev1.PodQOSBurstable
	facts.MemorySetting, facts.Team = o.Annotations[labelname.MemorySetting], TeamSettingsOf(o.Annotations, o.Labels)
	if o.Spec.Priority != nil && *o.Spec.Priority < 0 {
		facts.Priority = labelname.NegativePriority
	}
	longRunning := LongRunning(&o.Spec)
	for _, status := range o.Status.InitContainerStatuses {
		end := cmp.Or(status.State.Terminated, status.LastTerminationState.Terminated)
		_, _, wasKilled := OOMKill(end)
		switch {
		case slices.ContainsFunc(longRunning, func(c *corev1.Container) bool { return c.Name == status.Name }):
			// A native sidecar is sized by itself.
		case wasKilled:
			facts.KilledInit = status.Name
		case IsCrash(end) && status.RestartCount >= InitCrashes:
			facts.CrashingInit = status.Name
		}
	}
	return facts
}

// HasPodLevelResources reports whether a spec sets resources for the whole pod. An empty block, as charts often render, counts as none.
func HasPodLevelResources(spec *corev1.PodSpec) bool {
	return spec.Resources != nil && len(spec.Resources.Limits)+len(spec.Resources.Requests) > 0
}
