package recommender

import (
	"fmt"
	"time"

	"github.com/tidemark-project/tidemark/internal/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// An autoscaler that scales by the utilization of a request answers a change of that request with one of its own. So it is left
// what it can do within its bounds.

// aimHeadroom is how far usage stays under the aim of an autoscaler after a scale-down, as a factor.
const aimHeadroom = 1.1

// autoscaledSize keeps the replicas that an autoscaler sets, and as much of a request as keeps it from adding replicas. Less would
// save nothing: it makes more replicas, each of which uses less again.
func autoscaledSize(f *facts) (floors []Floor) {
	h := f.history
	for _, r := range size.Resources {
		why := h.Autoscaler.controls(r)
		if why == "" || !f.ruleSizes(r) {
			continue
		}
		if least := h.requestAtMinimum(r); least > 0 && least < f.lastingSize().Get(r) {
			message := fmt.Sprintf("the autoscaler %.80q is at its minimum, and usage has to stay under its aim of %d %%", h.Autoscaler.Name, h.Autoscaler.aim(r))
			if len(h.Containers) > 0 {
				message += " for all containers of a pod together"
			}
			floors = append(floors, Floor{Resource: r, Amount: least, Cause: Reason{reason.Autoscaled, message}})
		} else {
			floors = append(floors, f.holdLasting(r, Reason{reason.Autoscaled, why}, time.Time{}))
		}
	}
	return floors
}

// requestAtMinimum returns the request with which the autoscaler would have stayed at its minimum for the last 8 days. It returns
// 0 if that is unknown, or if the autoscaler is not at its minimum now.
//
// An autoscaler divides the usage of a whole pod by its requests. So the request also covers what the pod's other containers use above
// the aim. What they have to spare does not count, because they may be scaled down at the same time.
func (h *History) requestAtMinimum(r size.Resource) int64 {
	a := h.Autoscaler
	if a.aim(r) == 0 || a.MinReplicas == 0 {
		return 0
	}
	if h.Current.Replicas > a.MinReplicas {
		return 0
	}
	request := a.requestFor(h, r, h.memoryPeakInWindow)
	if request == 0 {
		return 0
	}
	for _, other := range h.Containers {
		if other.Autoscaler.aim(r) == 0 {
			continue // The aim is for this container alone.
		}
		if len(other.Usage) == 0 {
			return 0
		}
		has := other.Current.Get(r)
		if changes := other.lastingChanges(); len(changes) > 0 {
			has = changes[len(changes)-1].Size.Get(r)
		}
		request += max(0, a.requestFor(other, r, other.MemoryPeak(h.Now.Add(-Window)))-has)
	}
	return request
}

// requestFor returns the request with which one container stays under the aim, given its peak of memory.
func (a Autoscaler) requestFor(h *History, r size.Resource, memoryPeak int64) int64 {
	peak := memoryPeak
	if r == size.CPU {
		peak, _ = h.highestIn(Window, func(s *Slot) int64 { return h.perReplica(s, a.MinReplicas) })
	}
	return times(aimHeadroom*100/float64(a.aim(r)), peak)
}

// autoscaler holds the other changes that an autoscaler would answer.
func autoscaler(d *draft, r size.Resource) Reason {
	why := d.history.Autoscaler.controls(r)
	if why == "" {
		return Reason{}
	}
	if r != size.Replicas && d.isBeyondAutoscaler(r) {
		return Reason{}
	}
	return Reason{reason.Autoscaled, fmt.Sprintf("no change of %s: %s", r, why)}
}

// isBeyondAutoscaler reports whether the recommended change of a request does something that the autoscaler cannot.
func (d *draft) isBeyondAutoscaler(r size.Resource) bool {
	h, least := d.history, d.history.requestAtMinimum(r)
	recommended, current := d.Recommended.Get(r), d.Current.Get(r)
	staysUnderAim := func(request int64) bool { return least > 0 && request >= least }
	switch {
	case recommended <= current: // Only the limit moves, temporary CPU is given back, or the usage stays under the aim.
		return recommended >= d.lastingSize().Get(r) || staysUnderAim(recommended)
	case r == size.Memory, h.Autoscaler.MaxReplicas > 0 && h.Current.Replicas >= h.Autoscaler.MaxReplicas:
		return true
	default: // Short bursts are throttled at a usage for which it adds no replica.
		return staysUnderAim(current) && d.highestFloor(r, func(f *Floor) bool { return !f.Urgent && d.asksForMore(f) }) != nil
	}
}

// aim returns the utilization of a request that the autoscaler aims at, in percent, or 0.
func (a Autoscaler) aim(r size.Resource) int64 {
	return [...]int64{a.CPUPercent, a.MemoryPercent, 0}[r]
}

// controls says how a resource depends on the autoscaler, or nothing.
func (a Autoscaler) controls(r size.Resource) string {
	setsReplicas := a != Autoscaler{} && !a.Follows
	switch {
	case r == size.Replicas && setsReplicas:
		return fmt.Sprintf("the autoscaler %.80q sets them, until it is removed", a.Name)
	case a.MinReplicas > 0 && a.MinReplicas == a.MaxReplicas:
		return ""
	case r == size.CPU && a.ByCPU, r == size.Memory && a.ByMemory:
		return fmt.Sprintf("the autoscaler %.80q sets the replicas by the utilization of this request, until its target is an averageValue", a.Name)
	default:
		return ""
	}
}
