package recommender

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// memoryUsed keeps a service at the memory that it has used, with some to spare if it has that.
func memoryUsed(f *facts) []Floor {
	h, window := f.history, f.history.requestWindow()
	used, current := h.MemoryPeak(h.Now.Add(-window)), h.Current.MemoryBytes
	floor := Floor{
		Resource: size.Memory, Amount: max(used, min(current, int64(math.Ceil(float64(used)/fullMemory)))),
		Cause: Reason{reason.MemoryUsed, fmt.Sprintf("it used %s in the last %s", GiB(used), h.DescribeWindow(window))},
		End:   h.leavesWindow(window, func(slot *Slot) bool { return slot.MemoryBytes == used }),

		evidence: used,
	}
	switch {
	case used <= current:
	case h.limitProtects && !h.unlimited(size.Memory), h.fills(fullMemory):
		floor.cap = h.capacity(size.Memory)
	default:
		floor.cap = f.usageCap()
	}
	return []Floor{floor}
}

// capMemory lowers the memory that the rule asks for. A leak or a cache would otherwise get around the caps, as both use all that
// they have.
func capMemory(d *draft) {
	need := d.Need.MemoryBytes
	if need <= d.Current.MemoryBytes || d.rule.Advised {
		return
	}
	most, why := need, ""
	if !d.isOutOfMemory() {
		most, why = d.enoughMemory(need)
	}
	if capacity := d.usageCap(); capacity != uncapped && d.largestRequest(capacity) < most {
		most, why = d.largestRequest(capacity), atCap
	}
	if d.isNearLimit() { // Usage is rising, so memory that was free at its last peak proves nothing.
		if request := d.largestRequest(d.budget().capWithoutKill()); request > most {
			most, why = request, atCap
		}
	}
	if d.isPendingRescueEnough() && d.history.PendingRescueBytes < most {
		most, why = d.history.PendingRescueBytes, "its peak fits into the raise that is under way, which is to"
	}
	if most < need {
		d.setNeed(size.Memory, most, why+" "+Amount(size.Memory, most))
	}
}

// isPendingRescueEnough reports whether usage would ask for no more if the service had its rescue already. A signal arrives at once,
// and the usage that led to it up to minutes later. While the new size is not reported, that usage would cause a second raise.
func (f *facts) isPendingRescueEnough() bool {
	h := f.history
	if h.PendingRescueBytes <= h.Current.MemoryBytes {
		return false
	}
	if h.PendingRescueBytes >= f.policy.bounds().high.MemoryBytes {
		return false // No second raise is possible, and the decision should go on naming the maximum.
	}
	return h.memoryPeakInWindow <= times(fullMemory, h.PendingRescueBytes)
}

const atCap = "a cache or a leak fills whatever it gets, so raises for usage stop at"

// usageCap returns the capacity at which raises for usage stop. Without a limit there is nothing to fill, and a request that
// stayed below the usage would only mislead the scheduler.
func (f *facts) usageCap() int64 {
	switch h := f.history; {
	case h.Limits.MemoryBytes == 0:
		return uncapped
	case !f.rule.Advised && !f.isOutOfMemory() && h.filledLastRaise():
		return max(f.budget().capWithoutKill(), h.Limits.MemoryBytes)
	default:
		return max(f.budget().cap(), f.budget().lowered.from) // The usage may be from before a scale-down.
	}
}

// DescribeMemoryPeak prints for sentences what MemoryPeak returns, and names a higher value that it has left out.
func (h *History) DescribeMemoryPeak(since time.Time) string {
	peak := h.MemoryPeak(since)
	odd := h.lastSlot(since, func(slot *Slot) bool { return slot.MemoryBytes > peak })
	switch {
	case odd != nil && GiB(odd.MemoryBytes) != GiB(peak):
		return fmt.Sprintf("%s, apart from one peak of %s on %s, which is ignored until usage passes its size a second time",
			GiB(peak), GiB(odd.MemoryBytes), Date(time.Unix(odd.Start, 0)))
	case slices.ContainsFunc(h.Signals, func(s Signal) bool { return s.Kill && !s.Time.Before(since) }):
		return GiB(peak) + ", except when it was OOM-killed"
	default:
		return GiB(peak)
	}
}

// MemoryPeak returns the highest memory use of any replica since the given time. Values above the capacity count
// from the second one on, or if a replica was killed then, which confirms them.
func (h *History) MemoryPeak(since time.Time) int64 {
	if h.memoryPeakInWindow > 0 && since.Equal(h.Now.Add(-h.traits.MemoryWindow)) {
		return h.memoryPeakInWindow
	}
	return h.memoryPeak(slotsFrom(h.OlderUsage, since.Unix()), h.Since(since))
}

func (h *History) memoryPeak(groups ...[]Slot) int64 {
	var peak, highest, second int64
	for _, slots := range groups {
		for past, slots := range h.stretches(slots) {
			most := past.mostMemory
			if past.killed {
				most *= 2
			}
			for i := range slots {
				switch use := slots[i].MemoryBytes; {
				case use <= most:
					peak = max(peak, use)
				case use > highest:
					highest, second = use, highest
				default:
					second = max(second, use)
				}
			}
		}
	}
	return max(peak, second)
}
