package recommender

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file sizes memory by what a service has used. memoryUsed is a floor (the least that the service should have) at its peak. capMemory
// works in the other direction: it lowers what the policy's rule asks for, where more memory would only feed a cache or a leak.
//
// For example, a database with a limit of 4 GiB fills whatever it gets. The rule adds headroom to that usage and asks for more than 4 GiB.
// After a raise, the database would fill the new limit too, and so on. Caps end that. A cap is the highest capacity (the limit, or else the
// request) that raises may reach. There are three:
//   - memoryBudget().cap() is the general one: at most eight times the capacity that a person or an OOM kill last set.
//   - memoryBudget().capWithoutKill() is lower, and is for weaker evidence.
//   - usageCap chooses between those two for a raise that only the usage calls for.
//
// largestRequest translates a cap into the highest request that stays within it. h.limitProtects says that the limit stays above rare
// peaks, so that the request has to cover only recent usage (floor_memory_burst.go). A slot is ten minutes of usage.

// memoryUsed keeps the memory request at the peak usage or above. A scale-down also has to leave 5 % free above the peak, but that margin
// causes no raise. With a peak of 950 MiB, a request of 2 GiB may fall to 1000 MiB, and a request of 960 MiB is enough.
func memoryUsed(f *facts) []Floor {
	h, window := f.history, f.history.requestWindow()
	used, current := h.MemoryPeak(h.Now.Add(-window)), h.Current.MemoryBytes
	// fullMemory is 0.95, so used/fullMemory is the request of which the peak leaves 5 % free.
	floor := Floor{
		Resource: size.Memory, Amount: max(used, min(current, int64(math.Ceil(float64(used)/fullMemory)))),
		Cause: Reason{reason.MemoryUsed, fmt.Sprintf("it used %s in the last %s", GiB(used), h.DescribeWindow(window))},
		End:   h.leavesWindow(window, func(slot *Slot) bool { return slot.MemoryBytes == used }),

		evidence: used,
	}
	// A peak above the request raises the request, which may push the limit up too. floor.cap is the highest capacity that this may lead
	// to. The capacity stays as it is if the limit is managed separately, or if the service is known to fill whatever it gets.
	switch {
	case used <= current:
	case h.limitProtects && !h.unlimited(size.Memory), h.fillsWhatItGets(fullMemory):
		floor.cap = h.capacity(size.Memory)
	default:
		floor.cap = f.usageCap()
	}
	return []Floor{floor}
}

// capMemory lowers the memory that the rule asks for to the caps on raises. A leak or a cache uses all the memory that it gets, so the rule
// would otherwise raise it again and again.
func capMemory(d *draft) {
	need := d.Need.MemoryBytes
	if need <= d.Current.MemoryBytes || d.ruleNeed.Advised {
		return // It is no raise, or the amount comes from an outside recommender and not from the usage.
	}
	// Each check below may change most, the highest request to allow. why is the explanation, to which the amount is appended.
	most, why := need, ""
	// Unless it has run out of memory, a service gets no more if it still has free memory, or if it fills whatever it gets.
	if !d.isOutOfMemory() {
		most, why = d.enoughMemory(need)
	}
	if capacity := d.usageCap(); capacity != uncapped && d.largestRequest(capacity) < most {
		most, why = d.largestRequest(capacity), usageCapMessage
	}
	// Usage is rising towards the limit right now, so memory that was free at the last peak does not show that the service has enough.
	if d.isNearLimit() {
		if request := d.largestRequest(d.memoryBudget().capWithoutKill()); request > most {
			most, why = request, usageCapMessage
		}
	}
	if d.isPendingRescueEnough() && d.history.PendingRescueBytes < most {
		most, why = d.history.PendingRescueBytes, "its peak fits into the raise that is under way, which is to"
	}
	if most < need {
		d.setNeed(size.Memory, most, why+" "+Amount(size.Memory, most))
	}
}

// isPendingRescueEnough reports whether an urgent raise (a rescue) is under way that already covers the peak usage.
//
// The signal that causes a rescue arrives at once, but the usage that led to it arrives up to minutes later. Until the new size is
// reported, that usage would be compared with the old size, and cause a second raise.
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

const usageCapMessage = "a cache or a leak fills whatever it gets, so raises for usage stop at"

// usageCap returns the capacity at which raises for usage stop. A container without a limit has no cap: a larger request does not let it
// use more, and a request below its usage would only mislead the scheduler.
func (f *facts) usageCap() int64 {
	switch h := f.history; {
	case h.Limits.MemoryBytes == 0:
		return uncapped
	// The service soon filled its last raise, but has not run out of memory. That looks like a cache, so the lower cap applies.
	case !f.ruleNeed.Advised && !f.isOutOfMemory() && h.filledLastRaise():
		return max(f.memoryBudget().capWithoutKill(), h.Limits.MemoryBytes)
	default:
		return max(f.memoryBudget().cap(), f.memoryBudget().scaleDown.from) // The usage may be from before a scale-down.
	}
}

// DescribeMemoryPeak returns the result of MemoryPeak as a part of a sentence. It mentions a higher sample that is not believed.
func (h *History) DescribeMemoryPeak(since time.Time) string {
	peak := h.MemoryPeak(since)
	var ignored Slot // the highest
	for _, slot := range h.ignoredMemory {
		if slot.Start >= since.Unix() && slot.MemoryBytes >= ignored.MemoryBytes {
			ignored = slot
		}
	}
	isHigher := ignored.MemoryBytes > peak && GiB(ignored.MemoryBytes) != GiB(peak)
	switch {
	case isHigher:
		return fmt.Sprintf("%s, apart from one peak of %s on %s, which is ignored until other samples confirm it",
			GiB(peak), GiB(ignored.MemoryBytes), Date(time.Unix(ignored.Start, 0)))
	case slices.ContainsFunc(h.Signals, func(s Signal) bool { return s.Kill && !s.Time.Before(since) }):
		return GiB(peak) + ", except when it was OOM-killed"
	default:
		return GiB(peak)
	}
}

// MemoryPeak returns the highest memory usage of any replica since the given time.
func (h *History) MemoryPeak(since time.Time) int64 {
	return max(memoryPeak(slotsFrom(h.OlderUsage, since.Unix())), memoryPeak(h.Since(since)))
}

func memoryPeak(slots []Slot) (peak int64) {
	for i := range slots {
		peak = max(peak, slots[i].MemoryBytes)
	}
	return peak
}
