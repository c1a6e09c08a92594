package recommender

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file has the lasting floors of CPU. They are the way up for a service that cannot get temporary CPU (floor_cpu_surge.go).

// CPU is at its limit when its use cannot be told from what it may use at most.
const (
	atLimitFrom, atLimitTo = 0.95, 1.1
	atLimitThrottled       = int32(throttledShare * float64(slotSeconds)) // seconds of a slot
	atLimitSlots           = 3                                            // in a row

	notableThrottling = 30               // seconds of a slot
	briefLifetime     = 24 * time.Hour   // of a raise for a single throttled slot, which may be a wrong sample
	answerTime        = time.Hour        // after which a shortage that has got no temporary CPU asks for a lasting raise
	peakDistance      = 30 * time.Minute // peaks that are closer are one
)

// cpuAtLimit doubles the CPU of a service that was throttled, or used all it had for half an hour: what it would have used cannot be
// seen. Each such step is slow, so it also goes at least halfway back to the owner's size.
func cpuAtLimit(f *facts) []Floor {
	if !f.limitHidesCPU() {
		return nil
	}
	worst, end := f.worstShortage()
	if worst.limit == 0 {
		return nil
	}
	when := "for 30 minutes"
	if worst.longest < atLimitSlots {
		when = "on " + Date(time.Unix(worst.end-slotSeconds, 0))
	}
	cause := Reason{reason.CPUAtLimit, fmt.Sprintf("it was throttled at its CPU limit of %s %s", Amount(size.CPU, worst.limit), when)}
	amount, owners := shortageFactor*worst.limit, f.ownersCPU().capacity()
	if halfway := (worst.limit + owners) / 2; halfway > amount {
		amount = halfway
		cause.Message += ", and goes halfway back to the " + Amount(size.CPU, owners) + " that its owner gave it"
	}
	return []Floor{{Resource: size.CPU, Amount: amount, Limit: true, Cause: cause, End: end, evidence: worst.limit}}
}

// raisedForThrottling keeps a raise that came within a throttled slot. If the raise has restarted the replicas, that slot looks like
// a start, and no longer counts for cpuAtLimit.
func raisedForThrottling(f *facts) []Floor {
	if !f.limitHidesCPU() {
		return nil
	}
	h := f.history
	for _, raise := range slices.Backward(h.lastingCPULimits()) {
		end := raise.time.Add(briefLifetime)
		if raise.to < raise.from || !h.Now.Before(end) {
			break
		}
		if slots := h.Since(raise.time.Truncate(SlotLength)); len(slots) > 0 && slots[0].ThrottledSeconds >= atLimitThrottled {
			cause := Reason{reason.CPUAtLimit, fmt.Sprintf("it was throttled when its CPU limit of %s was raised on %s", Amount(size.CPU, raise.from), Date(raise.time))}
			return []Floor{{Resource: size.CPU, Amount: raise.to, Limit: true, Cause: cause, End: end}}
		}
	}
	return nil
}

// cpuStarved doubles the request of a service that waits for CPU on a busy node, and cannot get temporary CPU.
func cpuStarved(f *facts) (floors []Floor) {
	if f.isElastic || !f.ruleSizes(size.CPU) {
		return nil
	}
	for _, signal := range f.cpuSignals(f.history.Now.Add(-briefLifetime)) {
		if signal.Kind == TroubleStarved {
			floor := f.floorsFor(signal)[0]
			floor.Amount = min(max(floor.Amount, (signal.CPUMillis+f.ownersCPU().RequestMillis)/2), f.surgeCap().RequestMillis)
			floor.End, floor.Urgent = signal.Time.Add(briefLifetime), false
			floors = append(floors, floor)
		}
	}
	return withoutCovered(floors)
}

// isLeftToSurge reports whether temporary CPU has answered the shortage of a slot, or still may. None comes if the service has no
// agent, or one that cannot resize it in place.
func (f *facts) isLeftToSurge(slot *Slot) bool {
	start := time.Unix(slot.Start, 0)
	deadline := start.Add(SlotLength + answerTime)
	return f.isElastic && (f.history.Now.Before(deadline) || f.history.hadTemporaryCPU(start, deadline))
}

// lastingCPULimits returns the lasting changes of the CPU limit.
func (h *History) lastingCPULimits() []resize {
	return resizesOf(h.lastingChanges(), (*Change).cpuLimit)
}

// lowestCPULimit returns the limit that the throttling of a slot belongs to: the lowest one that the service had in it.
func (h *History) lowestCPULimit(slot *Slot) int64 {
	start := time.Unix(slot.Start, 0)
	had := h.changeAt(start)
	lowest := had.cpuLimit()
	first, after := h.changesDuring(start, start.Add(SlotLength))
	for _, change := range h.Changes[first:after] {
		if limit := change.cpuLimit(); lowest == 0 || limit > 0 && limit < lowest {
			lowest = limit
		}
	}
	return lowest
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

// shortage is a time in which CPU was at its limit, more than 30 minutes after a start.
type shortage struct {
	limit        int64
	end          int64 // Unix time
	run, longest int   // slots without a gap: at its end, and at most
	throttled    bool  // that was measured, and no replica was starting
	inStart      bool  // it has lasted since the start
	afterRaise   bool  // that start came with more CPU
	passed       bool  // it ended at the same limit, and did not just go on in the next start
}

// worstShortage returns the shortage with the highest limit among those that call for more CPU, and until when it does.
//
// Many services are at their limit while they start, and a raise starts them again. So a start does not count if it ended without a
// raise, or took at most twice as long as one that did. After a raise, it has to last half an hour.
func (f *facts) worstShortage() (worst shortage, end time.Time) {
	var counting []shortage
	longestStart := 0
	for _, s := range f.shortages() {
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
		if until := time.Unix(s.end, 0).Add(lifetime); s.limit >= worst.limit && !f.history.Now.After(until) {
			worst, end = s, until
		}
	}
	return worst, end
}

// shortages returns those of the last 8 days, oldest first. The slot that is not over counts once it has been throttled enough.
func (f *facts) shortages() (all []shortage) {
	h := f.history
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
			case slot.atLimit(past.cpuLimit) && f.isLeftToSurge(slot):
			case past.settled && slot.atLimit(past.cpuLimit):
				if open == nil {
					all = append(all, shortage{})
					open = &all[len(all)-1]
				}
				open.add(past, slot, h.lowestCPULimit(slot))
			case open != nil:
				open.passed, open = past.cpuLimit == open.limit && !slot.atLimit(past.cpuLimit), nil
			}
		}
	}
	return all
}

func (s *shortage) add(past *stretch, slot *Slot, limit int64) {
	if slot.Start != s.end {
		s.run = 0
	}
	s.run++
	s.longest, s.end, s.limit = max(s.longest, s.run), slot.Start+slotSeconds, max(s.limit, limit)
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
// does not see the start of a JVM, which would never end under a limit made for its idle time. Temporary CPU comes
// too late for a start and for short peaks, so such a service keeps this much too, but its peaks raise nothing for good.
func cpuPeak(f *facts) []Floor {
	h := f.history
	if !f.ruleSizes(size.CPU) || h.Limits.CPUMillis == 0 || f.keepsLimit(size.CPU) {
		return nil
	}
	peak := f.recurringPeak()
	message := "its CPU limit has to cover half of its recurring one-minute peak of " + Cores(peak.usage)
	if peak.limit > (peak.usage+1)/2 {
		message = "its one-minute peaks are cut off by its CPU limit, which has to be at least " + Amount(size.CPU, peak.limit)
	}
	if lasting := f.lastingCPU.LimitMillis; f.isElastic && peak.limit > lasting {
		peak.limit, message = lasting, "its CPU limit is not lowered, as it has a recurring one-minute peak of "+Cores(peak.usage)
	}
	end := h.leavesWindow(Window, func(slot *Slot) bool { return slot.cpuPeak() >= peak.usage })
	if slots := slotsFrom(h.Usage, peak.start); len(slots) > 0 && slots[0].Starting {
		end = time.Time{} // It may last until the next start.
	}
	return []Floor{{Resource: size.CPU, Amount: peak.limit, Limit: true, Cause: Reason{reason.CPUPeak, message}, End: end}}
}

// peak is the highest CPU usage of a slot, and the limit that it calls for.
type peak struct{ start, usage, limit int64 }

// recurringPeak returns the peak that calls for the highest limit. The very highest is left out unless it belongs to a start, which
// will come again. A peak that reached the limit of its time was cut by it, and may be as high as any earlier limit. Without that,
// the limit would be halved every 8 days.
func (f *facts) recurringPeak() peak {
	slots := f.history.Since(f.history.Now.Add(-Window))
	first, recurring := f.highestPeak(slots)
	if _, start := f.highestPeak(f.history.lastStartBeforeWindow()); start.limit > recurring.limit {
		recurring = start
	}
	if f.isElastic && f.followsLoad(size.CPU) {
		return recurring
	}
	distance := int64(peakDistance / time.Second)
	before, after := slots[:len(slots)-len(slotsFrom(slots, first.start-distance+1))], slotsFrom(slots, first.start+distance)
	for _, distant := range [][]Slot{before, after} {
		if p, _ := f.highestPeak(distant); p.limit > recurring.limit {
			recurring = p
		}
	}
	return recurring
}

// lastStartBeforeWindow returns the slots of a start that has left the window, until the next start has been seen to its end. A JVM may
// run for months, and then needs as much CPU to start as it did the last time.
func (h *History) lastStartBeforeWindow() []Slot {
	if len(h.OlderStart) == 0 {
		return nil
	}
	const length = int64(StartSlots * SlotLength / time.Second)
	last := h.OlderStart[len(h.OlderStart)-1].Start
	later := slotsFrom(complete(h.Usage, h.Now.Add(-StartTime)), last+length)
	if slices.ContainsFunc(later, func(slot Slot) bool { return slot.Starting && slot.CPUReplicas > 0 }) {
		return nil
	}
	return slotsFrom(h.OlderStart, last-length+1)
}

// highestPeak returns the earliest peak that calls for the highest limit: of all the slots, and of those that belong to a start.
// A start that has a boost needs no floor.
func (f *facts) highestPeak(slots []Slot) (ofAll, ofStarts peak) {
	h, isBoosted := f.history, f.history.Pods.Known && f.startupBoost() != StartupBoost{} && !f.mayHavePinnedCores()
	var highestLimit int64
	for _, change := range h.lastingChanges() {
		highestLimit = max(highestLimit, change.Limits.CPUMillis)
	}
	for past, slots := range h.stretches(slots) {
		cutFrom, cutLimit := atLimitFrom*float64(past.cpuLimit), min(past.cpuLimit, h.Limits.CPUMillis, highestLimit/2)
		for i := range slots {
			usage, isStart := slots[i].cpuPeak(), !past.settled || slots[i].Starting
			if isStart && isBoosted {
				continue
			}
			limit := (usage + 1) / 2
			if float64(usage) >= cutFrom {
				limit = max(limit, cutLimit)
			}
			if limit > ofAll.limit {
				ofAll = peak{slots[i].Start, usage, limit}
			}
			// One start is enough for a floor, so a sample in the wrong unit must not pass for one.
			isImpossible := past.cpuLimit > 0 && usage > maxGrowth*max(highestLimit, past.cpuLimit)
			if isStart && !isImpossible && limit > ofStarts.limit {
				ofStarts = peak{slots[i].Start, usage, limit}
			}
		}
	}
	return ofAll, ofStarts
}
