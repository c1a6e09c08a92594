package kubernetes

import (
	"fmt"
	"maps"
	"math"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/tidemark-project/tidemark/internal/kube"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

var sizes = []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory}

// requests converts a size to a ResourceList. Unknown amounts are left out.
func requests(size *tidemarkv1.Size) corev1.ResourceList {
	list := corev1.ResourceList{}
	if cpu := size.GetCpuMillis(); cpu > 0 {
		list[corev1.ResourceCPU] = *resource.NewMilliQuantity(int64(cpu), resource.DecimalSI)
	}
	if memory := size.GetMemoryBytes(); memory > 0 {
		list[corev1.ResourceMemory] = *resource.NewQuantity(kube.WithoutNudges(memory), resource.BinarySI)
	}
	return list
}

// sizeOf returns a container's resource requests.
func sizeOf(has corev1.ResourceRequirements) *tidemarkv1.Size {
	cpu, memory := requestOf(has, corev1.ResourceCPU), requestOf(has, corev1.ResourceMemory)
	return &tidemarkv1.Size{CpuMillis: int32(cpu.MilliValue()), MemoryBytes: memory.Value()}
}

// limitsOf returns the limits of a container.
func limitsOf(has corev1.ResourceRequirements) *tidemarkv1.Limits {
	return &tidemarkv1.Limits{CpuMillis: int32(has.Limits.Cpu().MilliValue()), MemoryBytes: kube.WithoutNudges(has.Limits.Memory().Value())}
}

// resized returns the resources of a container when it has got a size. A limit changes only with its request, and falls only if
// that falls. Limits that are not given keep their ratio to the requests. None is added or removed.
func resized(has corev1.ResourceRequirements, size *tidemarkv1.Size, limits *tidemarkv1.Limits) corev1.ResourceRequirements {
	gets := *has.DeepCopy()
	given := requests(&tidemarkv1.Size{CpuMillis: limits.GetCpuMillis(), MemoryBytes: limits.GetMemoryBytes()})
	for name, request := range requests(size) {
		before := requestOf(has, name)
		if before.Cmp(request) == 0 {
			continue
		}
		if gets.Requests == nil {
			gets.Requests = corev1.ResourceList{}
		}
		gets.Requests[name] = request
		if _, ok := has.Limits[name]; !ok {
			continue
		}
		switch limit, target := amountOf(has.Limits, name), given[name]; {
		case target.Cmp(request) < 0:
			gets.Limits[name] = scaled(limit, before, request)
		case target.Cmp(limit) > 0, target.Cmp(limit) < 0 && request.Cmp(before) < 0:
			gets.Limits[name] = target
		}
	}
	return gets
}

// amountOf returns a request or a limit without nudges.
func amountOf(list corev1.ResourceList, name corev1.ResourceName) resource.Quantity {
	amount := list[name]
	if bytes := kube.WithoutNudges(amount.Value()); name == corev1.ResourceMemory && bytes != amount.Value() {
		return *resource.NewQuantity(bytes, resource.BinarySI)
	}
	return amount
}

// overlay returns resources with the CPU and memory of others, without nudges, as far as those have any.
func overlay(has, others corev1.ResourceRequirements) corev1.ResourceRequirements {
	gets := corev1.ResourceRequirements{Requests: corev1.ResourceList{}, Limits: corev1.ResourceList{}, Claims: has.Claims}
	maps.Copy(gets.Requests, has.Requests)
	maps.Copy(gets.Limits, has.Limits)
	for _, name := range sizes {
		if _, ok := others.Requests[name]; ok {
			gets.Requests[name] = amountOf(others.Requests, name)
		}
		if _, ok := others.Limits[name]; ok {
			gets.Limits[name] = amountOf(others.Limits, name)
		}
		if limit, ok := gets.Limits[name]; ok && limit.Cmp(gets.Requests[name]) < 0 {
			gets.Limits[name] = gets.Requests[name]
		}
	}
	return gets
}

// cpuAndMemory returns the part of a container's resources that the agent changes, without nudges.
func cpuAndMemory(has corev1.ResourceRequirements) corev1.ResourceRequirements {
	return overlay(corev1.ResourceRequirements{}, has)
}

// scaled returns the limit that belongs to a request, where there was another request before.
func scaled(limit, before, request resource.Quantity) resource.Quantity {
	if limit.Cmp(before) == 0 {
		return request
	}
	if before.IsZero() {
		if limit.Cmp(request) < 0 {
			return request
		}
		return limit
	}
	ratio := limit.AsApproximateFloat64() / before.AsApproximateFloat64()
	if request.Format == resource.DecimalSI { // CPU
		return *resource.NewMilliQuantity(int64(math.Ceil(float64(request.MilliValue())*ratio)), request.Format)
	}
	return *resource.NewQuantity(int64(math.Ceil(float64(request.Value())*ratio)), request.Format)
}

// requestOf returns what a container asks for. In a template, that may be said by its limit alone.
func requestOf(has corev1.ResourceRequirements, name corev1.ResourceName) resource.Quantity {
	if _, ok := has.Requests[name]; ok {
		return amountOf(has.Requests, name)
	}
	return amountOf(has.Limits, name)
}

// hasSize reports whether a container asks for a size.
func hasSize(has corev1.ResourceRequirements, size *tidemarkv1.Size) bool {
	for name, request := range requests(size) {
		if before := requestOf(has, name); before.Cmp(request) != 0 {
			return false
		}
	}
	return true
}

// shrinks reports whether a container gets less of anything.
func shrinks(has corev1.ResourceRequirements, size *tidemarkv1.Size) bool {
	for name, request := range requests(size) {
		if before := requestOf(has, name); before.Cmp(request) > 0 {
			return true
		}
	}
	return false
}

// growth returns a size without what would be less than a container has.
func growth(has corev1.ResourceRequirements, size *tidemarkv1.Size) *tidemarkv1.Size {
	more := &tidemarkv1.Size{CpuMillis: size.GetCpuMillis(), MemoryBytes: size.GetMemoryBytes()}
	if cpu := requestOf(has, corev1.ResourceCPU); cpu.MilliValue() > int64(more.GetCpuMillis()) {
		more.CpuMillis = 0
	}
	if memory := requestOf(has, corev1.ResourceMemory); memory.Value() > more.GetMemoryBytes() {
		more.MemoryBytes = 0
	}
	return more
}

// sameSize reports whether two containers have the same requests and limits of CPU and memory.
func sameSize(a, b corev1.ResourceRequirements) bool {
	for _, name := range sizes {
		if !sameQuantity(a.Requests, b.Requests, name) || !sameQuantity(a.Limits, b.Limits, name) {
			return false
		}
	}
	return true
}

func sameQuantity(a, b corev1.ResourceList, name corev1.ResourceName) bool {
	one, other := a[name], b[name]
	return one.Cmp(other) == 0
}

// sizeText returns what a container asks for in a form that can be compared.
func sizeText(has corev1.ResourceRequirements) string {
	cpu, memory := requestOf(has, corev1.ResourceCPU), requestOf(has, corev1.ResourceMemory)
	return fmt.Sprintf("%dm CPU, %d bytes", cpu.MilliValue(), memory.Value())
}

// describeSize says what a container requests.
func describeSize(has corev1.ResourceRequirements) string {
	cpu, memory := requestOf(has, corev1.ResourceCPU), requestOf(has, corev1.ResourceMemory)
	return fmt.Sprintf("%s CPU and %s memory", &cpu, &memory)
}

// describe says how the requests of a container change.
func describe(from, to corev1.ResourceRequirements) string {
	text := ""
	for _, name := range sizes {
		before, after := requestOf(from, name), requestOf(to, name)
		if before.Cmp(after) == 0 {
			continue
		}
		if text != "" {
			text += ", "
		}
		text += fmt.Sprintf("%s from %s to %s", name, before.String(), after.String())
	}
	return text
}
