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
			floors = append(floors, Floor{Resource: r, Amount: least, Cause: Reason{reason.Autoscaled, message}})
		} else {
			floors = append(floors, f.holdLasting(r, Reason{reason.Autoscaled, why}, time.Time{}))
		}
	}
	return floors
}

// requestAtMinimum returns the request with which the autoscaler would have stayed at its minimum for the last 8 days. It returns
// 0 if that is unknown, or if the autoscaler is not at its minimum now.
func (h *History) requestAtMinimum(r size.Resource) int64 {
	a := h.Autoscaler
	if a.aim(r) == 0 || a.MinReplicas == 0 || h.Current.Replicas > a.MinReplicas {
		return 0
	}
	peak := h.memoryPeakInWindow
	if r == size.CPU {
		peak, _ = h.highestIn(Window, func(s *Slot) int64 { return s.perReplica(a.MinReplicas) })
	}
	return times(aimHeadroom*100/float64(a.aim(r)), peak)
}

// autoscaler holds the other changes that an autoscaler would answer.
func autoscaler(d *draft, r size.Resource) Reason {
	why := d.history.Autoscaler.controls(r)
	if why == "" || r != size.Replicas && d.isBeyondAutoscaler(r) {
		return Reason{}
	}
	return Reason{reason.Autoscaled, fmt.Sprintf("no change of %s: %s", r, why)}
}

// isBeyondAutoscaler reports whether the recommended change of a request does something that the autoscaler cannot.
func (d *draft) isBeyondAutoscaler(r size.Resource) bool {
	h, least := d.history, d.history.requestAtMinimum(r)
	switch recommended, current := d.Recommended.Get(r), d.Current.Get(r); {
	case recommended <= current: // Only the limit moves, temporary CPU is given back, or the usage stays under the aim.
		return recommended >= d.lastingSize().Get(r) || least > 0 && recommended >= least
	case r == size.Memory, h.Autoscaler.MaxReplicas > 0 && h.Current.Replicas >= h.Autoscaler.MaxReplicas:
		return true
	default: // Short bursts are throttled at a usage for which it adds no replica.
		return least > 0 && least <= current && d.highestFloor(r, func(f *Floor) bool { return !f.Urgent && d.asksForMore(f) }) != nil
	}
}

// aim returns the utilization of a request that the autoscaler aims at, in percent, or 0.
func (a Autoscaler) aim(r size.Resource) int64 {
	return [...]int64{a.CPUPercent, a.MemoryPercent, 0}[r]
}

// controls says how a resource depends on the autoscaler, or nothing.
func (a Autoscaler) controls(r size.Resource) string {
	switch {
	case r == size.Replicas && a != Autoscaler{} && !a.Follows:
		return fmt.Sprintf("the autoscaler %.80q sets them, until it is removed", a.Name)
	case a.MinReplicas > 0 && a.MinReplicas == a.MaxReplicas:
		return ""
	case r == size.CPU && a.ByCPU, r == size.Memory && a.ByMemory:
		return fmt.Sprintf("the autoscaler %.80q sets the replicas by the utilization of this request, until its target is an averageValue", a.Name)
	default:
		return ""
	}
}
