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

	notableThrottling = 30               // seconds of a slot
	briefLifetime     = 24 * time.Hour   // of a raise for a single throttled slot, which may be a wrong sample
	peakDistance      = 30 * time.Minute // peaks that are closer are one
)

// cpuAtLimit doubles the CPU of a service that was throttled, or used all it had for half an hour: what it would have used cannot be
// seen. It lowers none that is at its limit now, whatever it used before.
func cpuAtLimit(f *facts) (floors []Floor) {
	if !f.limitHidesCPU() {
		return nil
	}
	if end := f.history.busyUntil(); !end.IsZero() {
		floors = append(floors, f.hold(size.CPU, Reason{reason.CPUAtLimit, "it was at its CPU limit for most of the last hour"}, end))
	}
	worst, end := f.history.worstShortage()
	if worst.limit == 0 {
		return floors
	}
	when := "for 30 minutes"
	if worst.longest < atLimitSlots {
		when = "on " + Date(time.Unix(worst.end-slotSeconds, 0))
	}
	cause := Reason{reason.CPUAtLimit, fmt.Sprintf("it was throttled at its CPU limit of %s %s", Amount(size.CPU, worst.limit), when)}
	return append(floors, Floor{Resource: size.CPU, Amount: atLimitFactor * worst.limit, Limit: true, Cause: cause, End: end})
}

// limitHidesCPU reports whether the rule sizes CPU by a usage that a limit may have cut off.
func (f *facts) limitHidesCPU() bool { return f.ruleSizes(size.CPU) && !f.history.unlimited(size.CPU) }

// noteThrottling names the latest throttling of the last hour in the steps, whether or not it raises anything.
func (d *draft) noteThrottling() {
	var text string
	for past, slots := range d.history.stretches(d.history.Since(d.history.Now.Add(-time.Hour))) {
		for _, slot := range slots {
			if slot.ThrottledSeconds < notableThrottling {
				continue
			}
			text = fmt.Sprintf("it was throttled for %d s in the ten minutes from %s", slot.ThrottledSeconds, Date(time.Unix(slot.Start, 0)))
			if !past.settled || slot.Starting {
				text += ", while a replica was starting"
			}
		}
	}
	if text != "" && d.limitHidesCPU() {
		d.note(size.CPU, text)
	}
}

// busyUntil returns until when it stays true that the service was at its limit for at least half of the last hour. It returns the
// zero time if that is not true now.
func (h *History) busyUntil() time.Time {
	const window = time.Hour + SlotLength
	var busy []int64
	for past, slots := range h.stretches(complete(h.Since(h.Now.Add(-window)), h.Now)) {
		for i := range slots {
			if slots[i].atLimit(past.cpuLimit) {
				busy = append(busy, slots[i].Start)
			}
		}
	}
	if len(busy) < atLimitSlots {
		return time.Time{}
	}
	return time.Unix(busy[len(busy)-atLimitSlots], 0).Add(window)
}

// shortage is a time in which CPU was at its limit, more than 30 minutes after a start.
type shortage struct {
	limit        int64
	end          int64 // Unix time
	run, longest int   // slots without a gap: at its end, and at most
	throttled    bool  // that was measured, and no replica was starting
	inStart      bool  // it has lasted since the start
	afterRaise   bool  // that start came with more CPU
	passed       bool  // it ended at the same limit
}

// worstShortage returns the shortage with the highest limit among those that call for more CPU, and until when it does.
//
// Many services are at their limit while they start, and a raise starts them again. So a start does not count if it ended without a
// raise, or took at most twice as long as one that did. After a raise, it has to last half an hour.
func (h *History) worstShortage() (worst shortage, end time.Time) {
	var counting []shortage
	longestStart := 0
	for _, s := range h.shortages() {
		isBrief := s.longest < atLimitSlots
		switch {
		case s.inStart && s.passed:
			longestStart = max(longestStart, s.longest)
		case s.inStart && (s.longest <= 2*longestStart || isBrief && s.afterRaise):
		case s.throttled || !isBrief:
			counting = append(counting, s)
		}
	}
	for _, s := range counting {
		lifetime := Window
		if len(counting) == 1 && s.longest < atLimitSlots {
			lifetime = briefLifetime
		}
		if until := time.Unix(s.end, 0).Add(lifetime); s.limit >= worst.limit && !h.Now.After(until) {
			worst, end = s, until
		}
	}
	return worst, end
}

// shortages returns those of the last 8 days, oldest first. The slot that is not over counts once it has been throttled enough.
func (h *History) shortages() (all []shortage) {
	slots := h.Since(h.Now.Add(-Window))
	if n := len(slots); n == 0 || slots[n-1].ThrottledSeconds < atLimitThrottled {
		slots = complete(slots, h.Now)
	}
	if neverThrottled(slots) {
		return nil
	}
	var open *shortage
	for past, slots := range h.stretches(slots) {
		for i := range slots {
			slot := &slots[i]
			throttled := slot.ThrottledSeconds >= atLimitThrottled
			switch {
			case slot.CPUMillis > past.mostCPU && !throttled: // there is no limit, or the value is wrong
			case past.settled && slot.atLimit(past.cpuLimit):
				if open == nil {
					all = append(all, shortage{})
					open = &all[len(all)-1]
				}
				open.add(past, slot)
			case open != nil:
				open.passed, open = past.cpuLimit == open.limit, nil
			}
		}
	}
	return all
}

func (s *shortage) add(past *stretch, slot *Slot) {
	if slot.Start != s.end {
		s.run = 0
	}
	s.run++
	s.longest, s.end, s.limit = max(s.longest, s.run), slot.Start+slotSeconds, past.cpuLimit
	s.throttled = s.throttled || slot.ThrottledSeconds >= atLimitThrottled && !slot.Starting
	s.inStart, s.afterRaise = past.starting, past.afterRaise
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

// cpuPeak keeps a CPU limit that moves with the request at half of a recurring one-minute peak. A percentile of ten-minute medians
// does not see the start of a JVM, which would never end under a limit made for its idle time.
func cpuPeak(f *facts) []Floor {
	h := f.history
	if !f.ruleSizes(size.CPU) || h.Limits.CPUMillis == 0 || f.keepsLimit(size.CPU) {
		return nil
	}
	peak := h.recurringPeak()
	message := "its CPU limit has to cover half of its recurring one-minute peak of " + Cores(peak.usage)
	if peak.limit > (peak.usage+1)/2 {
		message = "its one-minute peaks are cut off by its CPU limit, which has to be at least " + Amount(size.CPU, peak.limit)
	}
	end := h.leavesWindow(Window, func(slot *Slot) bool { return max(slot.CPUPeakMillis, slot.CPUMillis) >= peak.usage })
	return []Floor{{Resource: size.CPU, Amount: peak.limit, Limit: true, Cause: Reason{reason.CPUPeak, message}, End: end}}
}

// peak is the highest CPU usage of a slot, and the limit that it calls for.
type peak struct{ start, usage, limit int64 }

// recurringPeak returns the peak that calls for the highest limit. The very highest is left out unless it belongs to a start, which
// will come again. A peak that reached the limit of its time was cut by it, and may be as high as any earlier limit. Without that,
// the limit would be halved every 8 days.
func (h *History) recurringPeak() peak {
	slots := h.Since(h.Now.Add(-Window))
	first, recurring := h.highestPeak(slots)
	distance := int64(peakDistance / time.Second)
	before, after := slots[:len(slots)-len(slotsFrom(slots, first.start-distance+1))], slotsFrom(slots, first.start+distance)
	for _, distant := range [][]Slot{before, after} {
		if p, _ := h.highestPeak(distant); p.limit > recurring.limit {
			recurring = p
		}
	}
	return recurring
}

// highestPeak returns the earliest peak that calls for the highest limit: of all the slots, and of those that belong to a start.
func (h *History) highestPeak(slots []Slot) (ofAll, ofStarts peak) {
	var highestLimit int64
	for _, change := range h.Changes {
		highestLimit = max(highestLimit, change.Limits.CPUMillis)
	}
	for past, slots := range h.stretches(slots) {
		cutFrom, cutLimit := atLimitFrom*float64(past.cpuLimit), min(past.cpuLimit, h.Limits.CPUMillis, highestLimit/2)
		for i := range slots {
			usage := max(slots[i].CPUPeakMillis, slots[i].CPUMillis)
			limit := (usage + 1) / 2
			if float64(usage) >= cutFrom {
				limit = max(limit, cutLimit)
			}
			if limit > ofAll.limit {
				ofAll = peak{slots[i].Start, usage, limit}
			}
			if (!past.settled || slots[i].Starting) && limit > ofStarts.limit {
				ofStarts = peak{slots[i].Start, usage, limit}
			}
		}
	}
	return ofAll, ofStarts
}
