package simcluster

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	podresource "k8s.io/component-helpers/resource"
)

// sizedResources are those that can be resized in place.
var sizedResources = []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory}

// Size is the CPU of a container in millicores and its memory in bytes. An amount of 0 is none.
type Size struct {
	CPURequest, CPULimit       int64
	MemoryRequest, MemoryLimit int64
}

// SizeOf returns the amounts of some resources.
func SizeOf(r corev1.ResourceRequirements) Size {
	return Size{r.Requests.Cpu().MilliValue(), r.Limits.Cpu().MilliValue(), r.Requests.Memory().Value(), r.Limits.Memory().Value()}
}

// Resources returns the size as a container declares it.
func (s Size) Resources() corev1.ResourceRequirements {
	return corev1.ResourceRequirements{Requests: resourceList(s.CPURequest, s.MemoryRequest), Limits: resourceList(s.CPULimit, s.MemoryLimit)}
}

func resourceList(cpu, memory int64) corev1.ResourceList {
	list := corev1.ResourceList{}
	if cpu > 0 {
		list[corev1.ResourceCPU] = *resource.NewMilliQuantity(cpu, resource.DecimalSI)
	}
	if memory > 0 {
		list[corev1.ResourceMemory] = *resource.NewQuantity(memory, resource.BinarySI)
	}
	return list
}

// String returns a text such as "500m (limit 1000m) and 1024Mi".
func (s Size) String() string {
	describe := func(request, limit int64, unit string) string {
		switch limit {
		case request:
			return fmt.Sprint(request, unit)
		case 0:
			return fmt.Sprintf("%d%s (no limit)", request, unit)
		default:
			return fmt.Sprintf("%d%s (limit %d%[2]s)", request, unit, limit)
		}
	}
	return describe(s.CPURequest, s.CPULimit, "m") + " and " + describe(s.MemoryRequest/Mi, s.MemoryLimit/Mi, "Mi")
}

func (s Size) hasMemoryOf(other Size) bool {
	return s.MemoryRequest == other.MemoryRequest && s.MemoryLimit == other.MemoryLimit
}

func (s Size) hasCPUOf(other Size) bool {
	return s.CPURequest == other.CPURequest && s.CPULimit == other.CPULimit
}

// DescribeSize returns the sizes in the spec of a pod, without its init containers.
func DescribeSize(pod *corev1.Pod) string {
	if len(pod.Spec.Containers) == 1 {
		return SizeOf(pod.Spec.Containers[0].Resources).String()
	}
	var sizes []string
	for _, container := range pod.Spec.Containers {
		sizes = append(sizes, fmt.Sprintf("%s for %s", SizeOf(container.Resources), container.Name))
	}
	return strings.Join(sizes, ", ")
}

// containersOf returns the init containers of a pod, and then its containers.
func containersOf(pod *corev1.Pod) (all []*corev1.Container) {
	for _, list := range [][]corev1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
		for i := range list {
			all = append(all, &list[i])
		}
	}
	return all
}

// runsOnce reports whether a container of a pod is an init container, and no native sidecar.
func runsOnce(pod *corev1.Pod, container *corev1.Container) bool {
	isInit := slices.ContainsFunc(pod.Spec.InitContainers, func(init corev1.Container) bool { return init.Name == container.Name })
	return isInit && container.RestartPolicy == nil
}

func qosClassOf(pod *corev1.Pod) corev1.PodQOSClass {
	isGuaranteed, isEmpty := true, true
	for _, container := range containersOf(pod) {
		size := SizeOf(container.Resources)
		hasLimits := size.CPULimit > 0 && size.MemoryLimit > 0
		requestsLimits := size.CPURequest == size.CPULimit && size.MemoryRequest == size.MemoryLimit
		isGuaranteed = isGuaranteed && hasLimits && requestsLimits
		isEmpty = isEmpty && size == Size{}
	}
	switch {
	case isGuaranteed:
		return corev1.PodQOSGuaranteed
	case isEmpty:
		return corev1.PodQOSBestEffort
	default:
		return corev1.PodQOSBurstable
	}
}

// requestsOf returns what the scheduler counts for a pod. During a resize, that is the larger of its two sizes.
// The caller must not modify the result.
func (c *Cluster) requestsOf(pod *corev1.Pod) corev1.ResourceList {
	return c.requests.get(c, pod, func() corev1.ResourceList {
		return podresource.PodRequests(pod, podresource.PodResourcesOptions{UseStatusResources: true})
	})
}

func priorityOf(pod *corev1.Pod) int32 {
	if pod.Spec.Priority == nil {
		return 0
	}
	return *pod.Spec.Priority
}

// IsServing reports whether a pod is ready, and not terminating.
func IsServing(pod *corev1.Pod) bool {
	ready := conditionOf(pod, corev1.PodReady)
	return pod.DeletionTimestamp == nil && ready != nil && ready.Status == corev1.ConditionTrue
}

// conditionOf returns nil if the pod has no such condition, true or false.
func conditionOf(pod *corev1.Pod, kind corev1.PodConditionType) *corev1.PodCondition {
	if i := slices.IndexFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool { return c.Type == kind }); i >= 0 {
		return &pod.Status.Conditions[i]
	}
	return nil
}

// setCondition adds or replaces a condition. It keeps its time unless its status changes.
func (c *Cluster) setCondition(pod *corev1.Pod, condition corev1.PodCondition) {
	condition.LastTransitionTime = metav1.NewTime(c.now)
	old := conditionOf(pod, condition.Type)
	if old == nil {
		pod.Status.Conditions = append(pod.Status.Conditions, condition)
		return
	}
	if old.Status == condition.Status {
		condition.LastTransitionTime = old.LastTransitionTime
	}
	*old = condition
}
