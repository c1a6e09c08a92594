package plan

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/tidemark-project/tidemark/internal/kube"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// Resource is CPU, in millicores, or memory, in bytes.
type Resource int

// The resources that the agent changes.
const (
	CPU Resource = iota
	Memory
)

var resources = []Resource{Memory, CPU}

func (r Resource) name() corev1.ResourceName {
	return [...]corev1.ResourceName{CPU: corev1.ResourceCPU, Memory: corev1.ResourceMemory}[r]
}

func (r Resource) String() string { return string(r.name()) }

func (r Resource) quantity(amount int64) *resource.Quantity {
	if r == CPU {
		return resource.NewMilliQuantity(amount, resource.DecimalSI)
	}
	return resource.NewQuantity(amount, resource.BinarySI)
}

func (r Resource) amountOf(quantity resource.Quantity) int64 {
	if r == CPU {
		return quantity.MilliValue()
	}
	return quantity.Value()
}

// in returns the amount of the resource in a list, or 0.
func (r Resource) in(list corev1.ResourceList) int64 { return r.amountOf(list[r.name()]) }

func (r Resource) describe(a Amount) string {
	if a.Limit == 0 || a.Limit == a.Request {
		return r.quantity(a.Request).String()
	}
	return fmt.Sprintf("%s (limit %s)", r.quantity(a.Request), r.quantity(a.Limit))
}

// Amount is a request and a limit. In a container, 0 means that it has none. In a target, 0 means that it stays as it is.
type Amount struct{ Request, Limit int64 }

func (a Amount) exceeds(other Amount) bool { return a.Request > other.Request || a.Limit > other.Limit }

func (a Amount) atLeast(other Amount) Amount {
	return Amount{max(a.Request, other.Request), max(a.Limit, other.Limit)}
}

func (a Amount) atMost(other Amount) Amount {
	return Amount{min(a.Request, other.Request), min(a.Limit, other.Limit)}
}

// movedTo is like Size.resized, but a limit may move without its request.
func (a Amount) movedTo(target Amount) Amount {
	if a.Limit > 0 && target.Request > 0 && target.Limit >= target.Request {
		return target
	}
	return Size{CPU: a}.resized(Size{CPU: target})[CPU]
}

// Size is the amount of each Resource, without nudges.
type Size [2]Amount

// SizeOf returns the size of a container. In a template, a limit alone also sets the request.
func SizeOf(has corev1.ResourceRequirements) Size {
	r := kube.ResourcesOf(&has)
	return Size{CPU: {r.CPURequest, r.CPULimit}, Memory: {kube.WithoutNudges(r.MemoryRequest), kube.WithoutNudges(r.MemoryLimit)}}
}

// SizeFromAPI converts requests and limits. Either may be nil.
func SizeFromAPI(size *tidemarkv1.Size, limits *tidemarkv1.Limits) Size {
	return Size{
		CPU:    {int64(size.GetCpuMillis()), int64(limits.GetCpuMillis())},
		Memory: {kube.WithoutNudges(size.GetMemoryBytes()), kube.WithoutNudges(limits.GetMemoryBytes())},
	}
}

// ToAPI returns the size of a service of a workload, and its limits.
func (s Size) ToAPI(w *Workload) (*tidemarkv1.Size, *tidemarkv1.Limits) {
	return &tidemarkv1.Size{CpuMillis: int32(s[CPU].Request), MemoryBytes: s[Memory].Request, Replicas: w.replicas},
		&tidemarkv1.Limits{CpuMillis: int32(s[CPU].Limit), MemoryBytes: s[Memory].Limit}
}

func (s Size) String() string {
	for _, r := range resources {
		if s[r].Request > 0 && s[1-r].Request == 0 {
			return fmt.Sprintf("%s of %s", r.quantity(s[r].Request), r)
		}
	}
	return fmt.Sprintf("%s CPU and %s memory", CPU.quantity(s[CPU].Request), Memory.quantity(s[Memory].Request))
}

// describeChange says how the size changes.
func (s Size) describeChange(to Size) string {
	var changes []string
	for _, r := range []Resource{CPU, Memory} {
		if s[r] != to[r] {
			changes = append(changes, fmt.Sprintf("%s from %s to %s", r, r.describe(s[r]), r.describe(to[r])))
		}
	}
	return strings.Join(changes, ", ")
}

// ApplyTo returns the resources of a container with the size. Nothing is removed, and an amount that stays keeps its nudges.
func (s Size) ApplyTo(has corev1.ResourceRequirements) corev1.ResourceRequirements {
	gets := corev1.ResourceRequirements{Requests: corev1.ResourceList{}, Limits: corev1.ResourceList{}, Claims: has.Claims}
	maps.Copy(gets.Requests, has.Requests)
	maps.Copy(gets.Limits, has.Limits)
	before := SizeOf(has)
	for _, r := range resources {
		if s[r] != before[r] && s[r].Request > 0 {
			gets.Requests[r.name()] = *r.quantity(s[r].Request)
		}
		if s[r] != before[r] && s[r].Limit > 0 {
			gets.Limits[r.name()] = *r.quantity(s[r].Limit)
		}
	}
	return gets
}

func (s Size) requirements() corev1.ResourceRequirements {
	return s.ApplyTo(corev1.ResourceRequirements{})
}

// cpuAndMemory returns the part of a template's resources that the agent changes. A request that is left out stays so.
func cpuAndMemory(has corev1.ResourceRequirements) corev1.ResourceRequirements {
	part := SizeOf(has).requirements()
	maps.DeleteFunc(part.Requests, func(name corev1.ResourceName, _ resource.Quantity) bool { return has.Requests.Name(name, "").IsZero() })
	return part
}

func (s Size) requests() Size {
	return Size{CPU: {Request: s[CPU].Request}, Memory: {Request: s[Memory].Request}}
}

// resized returns the size of a container when it has got a target. A limit changes only with its request, and falls only if that
// falls. Limits that are not given keep their ratio to the requests. None is added or removed.
func (s Size) resized(target Size) Size {
	for _, r := range resources {
		has, to := s[r], target[r]
		if to.Request == 0 || to.Request == has.Request {
			continue
		}
		s[r].Request = to.Request
		switch {
		case has.Limit == 0:
		case to.Limit >= to.Request:
			if to.Limit > has.Limit || to.Request < has.Request {
				s[r].Limit = to.Limit
			}
		case has.Request == 0:
			s[r].Limit = max(has.Limit, to.Request)
		default:
			s[r].Limit = int64(math.Ceil(float64(to.Request) * (float64(has.Limit) / float64(has.Request))))
		}
	}
	return s
}

// Resized returns the resources of a container with other requests, and with limits that keep their ratio to those.
func Resized(has corev1.ResourceRequirements, size *tidemarkv1.Size) corev1.ResourceRequirements {
	return SizeOf(has).resized(SizeFromAPI(size, nil)).ApplyTo(has)
}

// overlaid returns the size with the amounts of another, as far as that has any.
func (s Size) overlaid(other Size) Size {
	for _, r := range resources {
		s[r] = Amount{cmp.Or(other[r].Request, s[r].Request), cmp.Or(other[r].Limit, s[r].Limit)}
		if s[r].Limit > 0 {
			s[r].Limit = max(s[r].Limit, s[r].Request)
		}
	}
	return s
}

// grownTo returns another size, without the resources of which that requests less.
func (s Size) grownTo(other Size) Size {
	for _, r := range resources {
		if other[r].Request >= s[r].Request {
			s[r] = other[r]
		}
	}
	return s
}

// Has reports whether the size has the requests of a target.
func (s Size) Has(target Size) bool { return !s.isAbove(target) && !s.isBelow(target) }

// isAbove reports whether the size requests more of anything than a target.
func (s Size) isAbove(target Size) bool {
	exceeds := func(r Resource) bool { return target[r].Request > 0 && s[r].Request > target[r].Request }
	return exceeds(CPU) || exceeds(Memory)
}

// isBelow reports whether the size requests less of anything than a target.
func (s Size) isBelow(target Size) bool {
	return s[CPU].Request < target[CPU].Request || s[Memory].Request < target[Memory].Request
}

// SameResources reports whether two containers have the same CPU and memory, nudges included.
func SameResources(a, b corev1.ResourceRequirements) bool {
	return kube.ResourcesOf(&a) == kube.ResourcesOf(&b)
}
