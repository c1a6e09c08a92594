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

// Size is the CPU and memory of a container, indexed by Resource. It leaves out nudges, the few KiB that the agent adds to a memory limit
// to make a kubelet update the pod's cgroup.
type Size [2]Amount

// SizeOf returns the size of a container. In a template, a limit alone also sets the request.
func SizeOf(resources corev1.ResourceRequirements) Size {
	r := kube.ResourcesOf(&resources)
	return Size{CPU: {Request: r.CPURequest, Limit: r.CPULimit}, Memory: {Request: kube.WithoutNudges(r.MemoryRequest), Limit: kube.WithoutNudges(r.MemoryLimit)}}
}

// SizeFromAPI converts the requests and limits of Tidemark's API. Either may be nil.
func SizeFromAPI(size *tidemarkv1.Size, limits *tidemarkv1.Limits) Size {
	return Size{
		CPU:    {Request: int64(size.GetCpuMillis()), Limit: int64(limits.GetCpuMillis())},
		Memory: {Request: kube.WithoutNudges(size.GetMemoryBytes()), Limit: kube.WithoutNudges(limits.GetMemoryBytes())},
	}
}

// ToAPI converts the size to the requests and limits of Tidemark's API. The number of replicas comes from the workload.
func (s Size) ToAPI(w *Workload) (*tidemarkv1.Size, *tidemarkv1.Limits) {
	return &tidemarkv1.Size{CpuMillis: int32(s[CPU].Request), MemoryBytes: s[Memory].Request, Replicas: w.Replicas},
		&tidemarkv1.Limits{CpuMillis: int32(s[CPU].Limit), MemoryBytes: s[Memory].Limit}
}

// String formats the requests for people. If only one resource has a request, it names only that one.
func (s Size) String() string {
	for _, r := range Resources {
		if s[r].Request > 0 && s[1-r].Request == 0 { // 1-r is the other resource.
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

// ApplyTo returns a copy of a container's resources that has the size. A request or limit that is zero in the size is left as it is, and an
// amount that does not change keeps its nudges.
func (s Size) ApplyTo(current corev1.ResourceRequirements) corev1.ResourceRequirements {
	result := corev1.ResourceRequirements{Requests: corev1.ResourceList{}, Limits: corev1.ResourceList{}, Claims: current.Claims}
	maps.Copy(result.Requests, current.Requests)
	maps.Copy(result.Limits, current.Limits)
	before := SizeOf(current)
	for _, r := range Resources {
		if s[r] != before[r] && s[r].Request > 0 {
			result.Requests[r.Name()] = *r.Quantity(s[r].Request)
		}
		// If only the request changes, keep the limit with its nudges. A kubelet may refuse to lower a limit even by a few KiB.
		keepsLimit := s[r].Limit == before[r].Limit && r.In(current.Limits) >= s[r].Limit
		if s[r] != before[r] && s[r].Limit > 0 && !keepsLimit {
			result.Limits[r.Name()] = *r.Quantity(s[r].Limit)
		}
	}
	return result
}

// Requirements returns the size as the resources of a container.
func (s Size) Requirements() corev1.ResourceRequirements {
	return s.ApplyTo(corev1.ResourceRequirements{})
}

// CPUAndMemory returns the part of a template's resources that the agent changes. A request that the template leaves out stays absent. A
// request of zero is kept, because without it the request would default to the limit.
func CPUAndMemory(resources corev1.ResourceRequirements) corev1.ResourceRequirements {
	part := SizeOf(resources).Requirements()
	for _, r := range Resources {
		if request, ok := resources.Requests[r.Name()]; !ok {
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

// AtMost returns the smaller of two sizes, for each resource on its own. It takes request and limit together from the same size. The other
// amount counts as smaller if its request is lower, or if the requests are equal and its limit is lower.
func (s Size) AtMost(other Size) Size {
	for _, r := range Resources {
		if other[r].Request <= s[r].Request && s[r].Exceeds(other[r]) {
			s[r] = other[r]
		}
	}
	return s
}

// InWholeMebibytes rounds the memory request down, for use in messages. A node's memory is an odd amount, which would read as "1900904Ki".
func (s Size) InWholeMebibytes() Size {
	s[Memory].Request -= s[Memory].Request % (1 << 20)
	return s
}

// Requests returns the size without its limits.
func (s Size) Requests() Size {
	return Size{CPU: {Request: s[CPU].Request}, Memory: {Request: s[Memory].Request}}
}

// Resized returns the size that a container has after it is resized to a target. A limit changes only if its request does, and falls only
// if the request falls. If the target has no limit, the limit keeps its ratio to the request. No limit is added or removed.
func (s Size) Resized(target Size) Size {
	return Size{CPU: s[CPU].Resized(target[CPU]), Memory: s[Memory].Resized(target[Memory])}
}

// Resized returns the resources of a container with other requests, and with limits that keep their ratio to those.
func Resized(current corev1.ResourceRequirements, size *tidemarkv1.Size) corev1.ResourceRequirements {
	return SizeOf(current).Resized(SizeFromAPI(size, nil)).ApplyTo(current)
}

// Overlaid returns the size with its requests and limits replaced by those of the other size, wherever those are not zero. A limit is
// raised to its request if necessary.
func (s Size) Overlaid(other Size) Size {
	for _, r := range Resources {
		s[r] = Amount{Request: cmp.Or(other[r].Request, s[r].Request), Limit: cmp.Or(other[r].Limit, s[r].Limit)}
		if s[r].Limit > 0 {
			s[r].Limit = max(s[r].Limit, s[r].Request)
		}
	}
	return s
}

// GrownTo takes the other size's request and limit for each resource, except where that would lower the request.
func (s Size) GrownTo(other Size) Size {
	for _, r := range Resources {
		if other[r].Request >= s[r].Request {
			s[r] = other[r]
		}
	}
	return s
}

// HasRequestsOf reports whether the size has the requests of a target. It ignores limits, and resources that the target does not request.
func (s Size) HasRequestsOf(target Size) bool { return !s.IsAbove(target) && !s.IsBelow(target) }

// IsAbove reports whether the size requests more of anything than a target. A resource that the target does not request is ignored.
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
