package recommender

import (
	"fmt"
	"time"

	"github.com/tidemark-project/tidemark/internal/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// CPU is at its limit when its use cannot be told from what it may use at most.
const (
	atLimitFrom, atLimitTo = 0.95, 1.1
	atLimitThrottled       = 150 // seconds of a slot
	atLimitSlots           = 3   // in a row
	atLimitFactor          = 2
)

// cpuAtLimit doubles the CPU of a service that used all it had for half an hour: what it would have used cannot be seen. It
// lowers none that is at its limit now, whatever it used before.
func cpuAtLimit(d *draft) {
	if d.step(size.CPU) == nil || d.history.unlimited(size.CPU) { // the rule does not size CPU, or nothing hides the need
		return
	}
	if d.Need.CPUMillis < d.Current.CPUMillis && d.history.isBusy() {
		d.keep(size.CPU, reason.CPUAtLimit, "it was at its CPU limit for most of the last hour")
	}
	had := d.history.busyCPU()
	d.raiseCapacity(size.CPU, atLimitFactor*had, reason.CPUAtLimit, fmt.Sprintf("it was throttled at its CPU limit of %s for 30 minutes", Amount(size.CPU, had)))
}

// isBusy reports whether the service was at its limit for at least half of the last hour.
func (h *History) isBusy() bool {
	busy := 0
	for past, slots := range h.stretches(complete(h.Since(h.Now.Add(-time.Hour-SlotLength)), h.Now)) {
		for i := range slots {
			if slots[i].atLimit(past.cpuLimit) {
				busy++
			}
		}
	}
	return busy >= atLimitSlots
}

// busyCPU returns the most CPU that the service had while it was at its limit for half an hour. Many services are at it while
// they start. A start does not count if it ended without a raise, or took at most twice as long as an earlier one.
func (h *History) busyCPU() int64 {
	var most, busy, next int64
	var run, longestStart int // in slots
	starting := false
	slots := complete(h.Since(h.Now.Add(-Window)), h.Now)
	if neverThrottled(slots) {
		return 0
	}
	for past, slots := range h.stretches(slots) {
		had := past.cpuLimit
		for i := range slots {
			slot := &slots[i]
			noLimit := slot.CPUMillis > past.mostCPU && slot.ThrottledSeconds < atLimitThrottled // or a wrong value
			if noLimit {
				continue
			}
			if !past.settled || !slot.atLimit(had) {
				if starting && had == busy {
					longestStart = max(longestStart, run)
				} else {
					most = max(most, busy)
				}
				busy, run = 0, 0
				continue
			}
			if slot.Start != next {
				run = 0
			}
			run++
			next = slot.Start + slotSeconds
			starting = past.starting
			if run >= atLimitSlots && (!starting || run > 2*longestStart) {
				busy = had
			}
		}
	}
	return max(most, busy)
}

// neverThrottled reports whether it is known that the service got all the CPU it wanted, as most do.
func neverThrottled(slots []Slot) bool {
	for i := range slots {
		if !slots[i].ThrottlingKnown || slots[i].ThrottledSeconds >= atLimitThrottled {
			return false
		}
	}
	return true
}
