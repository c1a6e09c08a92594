package pods

import (
	"cmp"
	"fmt"
	"maps"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size/sizing"
)

// Amount is the request and the limit of one Resource.
type Amount = sizing.Amount

// Size is the amount of each Resource, without nudges.
type Size [2]Amount

// SizeOf returns the size of a container. In a template, a limit alone also sets the request.
func SizeOf(has corev1.ResourceRequirements) Size {
	r := kube.ResourcesOf(&has)
	return Size{CPU: {Request: r.CPURequest, Limit: r.CPULimit}, Memory: {Request: kube.WithoutNudges(r.MemoryRequest), Limit: kube.WithoutNudges(r.MemoryLimit)}}
}

// SizeFromAPI converts requests and limits. Either may be nil.
func SizeFromAPI(size *tidemarkv1.Size, limits *tidemarkv1.Limits) Size {
	return Size{
		CPU:    {Request: int64(size.GetCpuMillis()), Limit: int64(limits.GetCpuMillis())},
		Memory: {Request: kube.WithoutNudges(size.GetMemoryBytes()), Limit: kube.WithoutNudges(limits.GetMemoryBytes())},
	}
}

// ToAPI returns the size of a service of a workload, and its limits.
func (s Size) ToAPI(w *Workload) (*tidemarkv1.Size, *tidemarkv1.Limits) {
	return &tidemarkv1.Size{CpuMillis: int32(s[CPU].Request), MemoryBytes: s[Memory].Request, Replicas: w.Replicas},
		&tidemarkv1.Limits{CpuMillis: int32(s[CPU].Limit), MemoryBytes: s[Memory].Limit}
}

func (s Size) String() string {
	for _, r := range Resources {
		if s[r].Request > 0 && s[1-r].Request == 0 {
			return fmt.Sprintf("%s of %s", r.Quantity(s[r].Request), r)
		}
	}
	return fmt.Sprintf("%s CPU and %s memory", CPU.Quantity(s[CPU].Request), Memory.Quantity(s[Memory].Request))
}

// DescribeChange says how the size changes.
func (s Size) DescribeChange(to Size) string {
	var changes []string
	for _, r := range []Resource{CPU, Memory} {
		switch {
		case s[r] == to[r]:
		case s[r].Request == to[r].Request && s[r].Limit > 0:
			changes = append(changes, fmt.Sprintf("%s limit from %s to %s", r, r.Quantity(s[r].Limit), r.Quantity(to[r].Limit)))
		default:
			changes = append(changes, fmt.Sprintf("%s from %s to %s", r, r.Describe(s[r]), r.Describe(to[r])))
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
	for _, r := range Resources {
		if s[r] != before[r] && s[r].Request > 0 {
			gets.Requests[r.Name()] = *r.Quantity(s[r].Request)
		}
		// A kubelet may refuse to take even a nudge off a limit.
		keepsLimit := s[r].Limit == before[r].Limit && r.In(has.Limits) >= s[r].Limit
		if s[r] != before[r] && s[r].Limit > 0 && !keepsLimit {
			gets.Limits[r.Name()] = *r.Quantity(s[r].Limit)
		}
	}
	return gets
}

// Requirements returns the size as the resources of a container.
func (s Size) Requirements() corev1.ResourceRequirements {
	return s.ApplyTo(corev1.ResourceRequirements{})
}

// CPUAndMemory returns the part of a template's resources that the agent changes. A request that is left out stays so, and so does one
// of zero, which would otherwise read as equal to its limit.
func CPUAndMemory(has corev1.ResourceRequirements) corev1.ResourceRequirements {
	part := SizeOf(has).Requirements()
	for _, r := range Resources {
		if request, ok := has.Requests[r.Name()]; !ok {
			delete(part.Requests, r.Name())
		} else if request.IsZero() {
			part.Requests[r.Name()] = request
		}
	}
	return part
}

// With returns the size with another amount of one resource.
func (s Size) With(r Resource, amount Amount) Size {
	s[r] = amount
	return s
}

// AtMost returns the size with the amounts of another, where that has less.
func (s Size) AtMost(other Size) Size {
	for _, r := range Resources {
		if other[r].Request <= s[r].Request && s[r].Exceeds(other[r]) {
			s[r] = other[r]
		}
	}
	return s
}

// InWholeMebibytes rounds the memory request down, for people. A node has an odd amount, which would read as "1900904Ki".
func (s Size) InWholeMebibytes() Size {
	s[Memory].Request -= s[Memory].Request % (1 << 20)
	return s
}

// Requests returns the size without its limits.
func (s Size) Requests() Size {
	return Size{CPU: {Request: s[CPU].Request}, Memory: {Request: s[Memory].Request}}
}

// Resized returns the size of a container when it has got a target. See Amount.Resized for the limits.
func (s Size) Resized(target Size) Size {
	return Size{CPU: s[CPU].Resized(target[CPU]), Memory: s[Memory].Resized(target[Memory])}
}

// Resized returns the resources of a container with other requests, and with limits that keep their ratio to those.
func Resized(has corev1.ResourceRequirements, size *tidemarkv1.Size) corev1.ResourceRequirements {
	return SizeOf(has).Resized(SizeFromAPI(size, nil)).ApplyTo(has)
}

// Overlaid returns the size with the amounts of another, as far as that has any.
func (s Size) Overlaid(other Size) Size {
	for _, r := range Resources {
		s[r] = Amount{Request: cmp.Or(other[r].Request, s[r].Request), Limit: cmp.Or(other[r].Limit, s[r].Limit)}
		if s[r].Limit > 0 {
			s[r].Limit = max(s[r].Limit, s[r].Request)
		}
	}
	return s
}

// GrownTo returns another size, without the resources of which that requests less.
func (s Size) GrownTo(other Size) Size {
	for _, r := range Resources {
		if other[r].Request >= s[r].Request {
			s[r] = other[r]
		}
	}
	return s
}

// Has reports whether the size has the requests of a target.
func (s Size) Has(target Size) bool { return !s.IsAbove(target) && !s.IsBelow(target) }

// IsAbove reports whether the size requests more of anything than a target.
func (s Size) IsAbove(target Size) bool {
	exceeds := func(r Resource) bool { return target[r].Request > 0 && s[r].Request > target[r].Request }
	return exceeds(CPU) || exceeds(Memory)
}

// IsBelow reports whether the size requests less of anything than a target.
func (s Size) IsBelow(target Size) bool {
	return s[CPU].Request < target[CPU].Request || s[Memory].Request < target[Memory].Request
}

// SameResources reports whether two containers have the same CPU and memory, nudges included.
func SameResources(a, b corev1.ResourceRequirements) bool {
	return kube.ResourcesOf(&a) == kube.ResourcesOf(&b)
}
