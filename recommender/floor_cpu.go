package recommender

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file has floors (amounts that a service must at least have) for a service that is short of CPU. A container that is throttled at a
// limit of 1 core shows a usage of 1 core, however much it needs. The policy's rule sees only usage, so it cannot find the right size.
//
// There are four floors:
//   - cpuAtLimit doubles a limit at which the service was throttled. It uses shortages, which joins the ten-minute slots of usage at the
//     limit into periods, and worstShortage, which picks the period that counts.
//   - raisedForThrottling keeps such a raise for a day.
//   - cpuStarved doubles the request of a service that waits for CPU on a busy node.
//   - cpuPeakFloor keeps the limit high enough for short peaks. It uses recurringPeak, which picks the peak that counts.
//
// These floors are lasting: unlike the temporary CPU of floor_cpu_surge.go, what they add is not given back when the load is over. They are
// how a service grows if it cannot get temporary CPU.
//
// Replicas often need much CPU while they start, which must not be mistaken for load. Three fields tell about starts. Two of them belong to
// past, the state of the service that History.slotRuns yields with each run of slots:
//   - slot.Starting says that a replica was less than 30 minutes old in that slot.
//   - past.isPastStartTime says that the first 30 minutes after the service's latest start are over.
//   - past.starting says that the service still counts as busy with that start, which can last longer than 30 minutes.

// These constants say when a service counts as being at its CPU limit, and for how long that matters.
const (
	// Usage between these shares of the limit cannot be told from the limit itself.
	atLimitFrom, atLimitTo = 0.95, 1.1
	// A slot with this many seconds of throttling is at the limit.
	atLimitThrottled = int32(throttledShare * float64(slotSeconds))
	// A shortage of fewer consecutive slots than this counts as brief.
	atLimitSlots = 3

	// notableThrottling is how many seconds of throttling in one slot are worth a mention in the explanation.
	notableThrottling = 30
	// shortFloorLifetime is how long a floor lasts that rests on little evidence, such as one throttled slot, which may be a wrong sample.
	shortFloorLifetime = 24 * time.Hour
	// temporaryCPUWait is how long a shortage waits for temporary CPU. If none has come by then, the shortage asks for a lasting raise.
	temporaryCPUWait = time.Hour
	// peakDistance is how far apart two peaks have to be to count as two.
	peakDistance = 30 * time.Minute
)

// cpuAtLimit doubles the CPU limit of a service that was throttled, or that used all of its CPU for half an hour. The amount is a guess,
// because usage does not show how much more the service would have used. A service that was scaled down far would need many slow doublings
// to recover. So the floor is also at least halfway between that limit and the CPU that the service's owner last chose. For example, a
// service that is throttled at 1 core gets 2 cores, but 4.5 cores if its owner had given it 8.
func cpuAtLimit(f *facts) []Floor {
	if !f.limitHidesCPU() {
		return nil
	}
	worst, end := f.worstShortage()
	if worst.limit == 0 {
		return nil
	}
	when := "for 30 minutes"
	if worst.longestSlots < atLimitSlots {
		when = "on " + Date(time.Unix(worst.end-slotSeconds, 0))
	}
	cause := Reason{reason.CPUAtLimit, fmt.Sprintf("it was throttled at its CPU limit of %s %s", Amount(size.CPU, worst.limit), when)}
	amount, ownersLimit := shortageFactor*worst.limit, f.ownersCPU().capacity()
	if halfway := (worst.limit + ownersLimit) / 2; halfway > amount {
		amount = halfway
		cause.Message += ", and goes halfway back to the " + Amount(size.CPU, ownersLimit) + " that its owner gave it"
	}
	return []Floor{{Resource: size.CPU, Amount: amount, Limit: true, Cause: cause, End: end, evidence: worst.limit}}
}

// raisedForThrottling keeps a CPU limit for a day if it was raised during a throttled slot. The raise may have restarted the replicas. The
// slot then looks like a start, which cpuAtLimit ignores, so the reason for the raise would be lost.
func raisedForThrottling(f *facts) []Floor {
	if !f.limitHidesCPU() {
		return nil
	}
	h := f.history
	for _, raise := range slices.Backward(h.lastingCPULimits()) {
		end := raise.time.Add(shortFloorLifetime)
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

// cpuStarved doubles the CPU request of a service that waits for CPU on a busy node and cannot get temporary CPU. As in cpuAtLimit, the
// floor is at least halfway to the owner's request.
func cpuStarved(f *facts) (floors []Floor) {
	if f.mayGetTemporaryCPU || !f.ruleSizes(size.CPU) {
		return nil
	}
	for _, signal := range f.cpuSignals(f.history.Now.Add(-shortFloorLifetime)) {
		if signal.Kind == IncidentStarved {
			// Take the floor that this signal would give for temporary CPU, with the same cap, but let it last for a day and not be urgent.
			floor := f.floorsForSignal(signal)[0]
			floor.Amount = min(max(floor.Amount, (signal.CPUMillis+f.ownersCPU().RequestMillis)/2), f.surgeCap().RequestMillis)
			floor.End, floor.Urgent = signal.Time.Add(shortFloorLifetime), false
			floors = append(floors, floor)
		}
	}
	return withoutRedundantFloors(floors)
}

// isHandledByTemporaryCPU reports whether the service got temporary CPU for the shortage in a slot, or may still get some. The wait has a
// deadline, because none ever comes if the service has no agent, or an agent that cannot resize it in place.
func (f *facts) isHandledByTemporaryCPU(slot *Slot) bool {
	start := time.Unix(slot.Start, 0)
	deadline := start.Add(SlotLength + temporaryCPUWait)
	return f.mayGetTemporaryCPU && (f.history.Now.Before(deadline) || f.history.hadTemporaryCPU(start, deadline))
}

// lastingCPULimits returns the lasting changes of the CPU limit.
func (h *History) lastingCPULimits() []resize {
	return resizesOf(h.lastingChanges(), (*Change).cpuLimit)
}

// lowestCPULimit returns the lowest CPU limit that the service had during a slot. Throttling in the slot is attributed to that limit.
func (h *History) lowestCPULimit(slot *Slot) int64 {
	start := time.Unix(slot.Start, 0)
	atStart := h.changeAt(start)
	lowest := atStart.cpuLimit()
	first, after := h.changesDuring(start, start.Add(SlotLength))
	for _, change := range h.Changes[first:after] {
		if limit := change.cpuLimit(); lowest == 0 || limit > 0 && limit < lowest {
			lowest = limit
		}
	}
	return lowest
}

// limitHidesCPU reports whether the rule sizes CPU, and the service may have a CPU limit. Usage may then be lower than the demand.
func (f *facts) limitHidesCPU() bool { return f.ruleSizes(size.CPU) && !f.history.unlimited(size.CPU) }

// noteThrottling mentions the latest throttling of the last hour in the explanation of CPU, whether or not it causes a raise.
func (d *draft) noteThrottling() {
	var text string
	for past, slots := range d.history.slotRuns(d.history.Since(d.history.Now.Add(-time.Hour))) {
		for _, slot := range slots {
			if slot.ThrottledSeconds < notableThrottling {
				continue
			}
			text = fmt.Sprintf("it was throttled for %d s in the ten minutes from %s", slot.ThrottledSeconds, Date(time.Unix(slot.Start, 0)))
			if !past.isPastStartTime || slot.Starting {
				text += ", while a replica was starting"
			}
		}
	}
	if text != "" && d.limitHidesCPU() {
		d.note(size.CPU, text)
	}
}

// cpuShortage is a period in which a service was at its CPU limit. The first 30 minutes after a start are never a part of one.
type cpuShortage struct {
	limit                      int64 // the highest CPU limit in the period, in millicores
	end                        int64 // Unix time
	currentSlots, longestSlots int   // consecutive slots: those at the end of the period, and the most that it had
	throttled                  bool  // throttling was measured, in a slot in which no replica was starting
	inStart                    bool  // the service has been at its limit ever since it started
	afterRaise                 bool  // the latest start came with a raise of CPU
	endedByItself              bool  // usage fell while the limit stayed the same; the period was not just cut off by the next start
}

// worstShortage returns the shortage with the highest limit among those that call for more CPU, and when it stops calling for more.
//
// Many services are at their limit while they start. A raise restarts them, so raising for every start would never end. A shortage that
// began with a start is therefore ignored in these cases:
//   - It ended without a raise.
//   - It took at most twice as long as an earlier start that ended without a raise.
//   - The start came with a raise, and the shortage lasted less than half an hour.
func (f *facts) worstShortage() (worst cpuShortage, end time.Time) {
	var counting []cpuShortage
	longestStart := 0
	for _, s := range f.shortages() {
		isBrief := s.longestSlots < atLimitSlots
		switch {
		case s.inStart && s.endedByItself: // the first case above
			longestStart = max(longestStart, s.longestSlots)
		case s.inStart && (s.longestSlots <= 2*longestStart || isBrief && s.afterRaise): // the second and the third
		case s.throttled || !isBrief: // A brief shortage counts only if throttling was measured.
			counting = append(counting, s)
		}
	}
	// A shortage calls for more CPU for 8 days (Window). A single brief one may be a wrong sample, and does so for only a day.
	for _, s := range counting {
		lifetime := Window
		if len(counting) == 1 && s.longestSlots < atLimitSlots {
			lifetime = shortFloorLifetime
		}
		if until := time.Unix(s.end, 0).Add(lifetime); s.limit >= worst.limit && !f.history.Now.After(until) {
			worst, end = s, until
		}
	}
	return worst, end
}

// shortages returns the CPU shortages of the last 8 days, oldest first. The current slot, which is not over yet, counts only once it has
// enough seconds of throttling.
func (f *facts) shortages() (all []cpuShortage) {
	h := f.history
	slots := h.Since(h.Now.Add(-Window))
	if n := len(slots); n == 0 || slots[n-1].ThrottledSeconds < atLimitThrottled {
		slots = completeSlots(slots, h.Now)
	}
	if neverThrottled(slots) {
		return nil
	}
	var ongoing *cpuShortage
	for past, slots := range h.slotRuns(slots) {
		for i := range slots {
			slot := &slots[i]
			throttled := slot.ThrottledSeconds >= atLimitThrottled
			switch {
			case slot.CPUMillis > past.mostCPU && !throttled: // Usage is above the size, so no limit has held it back.
			case slot.atLimit(past.cpuLimit) && f.isHandledByTemporaryCPU(slot): // This needs no lasting raise.
			case past.isPastStartTime && slot.atLimit(past.cpuLimit):
				if ongoing == nil {
					all = append(all, cpuShortage{})
					ongoing = &all[len(all)-1]
				}
				ongoing.add(past, slot, h.lowestCPULimit(slot))
			case ongoing != nil: // The shortage is over, because the service is below its limit or has started again.
				ongoing.endedByItself = past.cpuLimit == ongoing.limit && !slot.atLimit(past.cpuLimit)
				ongoing = nil
			}
		}
	}
	return all
}

// add extends the shortage by a slot in which the service was at the given limit.
func (s *cpuShortage) add(past *slotRun, slot *Slot, limit int64) {
	if slot.Start != s.end {
		s.currentSlots = 0
	}
	s.currentSlots++
	s.longestSlots, s.end, s.limit = max(s.longestSlots, s.currentSlots), slot.Start+slotSeconds, max(s.limit, limit)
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

// cpuPeakFloor keeps the CPU limit at half of a recurring one-minute peak or above, where the limit would fall with the request.
//
// The rule takes a percentile of the peaks, so it does not see a rare one such as the start of a JVM. Under a limit made for its
// idle time, the JVM would never finish starting.
//
// A service that can get temporary CPU needs this floor too, because that CPU comes too late for a start or a short peak. For such a
// service the floor only prevents a scale-down, and never raises the lasting limit.
func cpuPeakFloor(f *facts) []Floor {
	h := f.history
	if !f.ruleSizes(size.CPU) || h.Limits.CPUMillis == 0 || f.keepsLimit(size.CPU) {
		return nil
	}
	peak := f.recurringPeak()
	message := "its CPU limit has to cover half of its recurring one-minute peak of " + Cores(peak.usage)
	if peak.limit > (peak.usage+1)/2 {
		message = "its one-minute peaks are cut off by its CPU limit, which has to be at least " + Amount(size.CPU, peak.limit)
	}
	if lasting := f.lastingCPU.LimitMillis; f.mayGetTemporaryCPU && peak.limit > lasting {
		peak.limit, message = lasting, "its CPU limit is not lowered, as it has a recurring one-minute peak of "+Cores(peak.usage)
	}
	end := h.leavesWindow(Window, func(slot *Slot) bool { return slot.cpuPeak() >= peak.usage })
	if slots := slotsFrom(h.Usage, peak.start); len(slots) > 0 && slots[0].Starting {
		end = time.Time{} // The peak of a start may count until the next start, however late that is.
	}
	return []Floor{{Resource: size.CPU, Amount: peak.limit, Limit: true, Cause: Reason{reason.CPUPeak, message}, End: end}}
}

// usagePeak is the highest CPU usage within a slot, and the limit that this usage calls for. start is the slot's start in Unix time.
type usagePeak struct{ start, usage, limit int64 }

// recurringPeak returns the peak that calls for the highest limit, among those that are likely to come again. The very highest peak may be
// a one-off, so it is left out, unless it belongs to a start: the service will start again.
func (f *facts) recurringPeak() usagePeak {
	slots := f.history.Since(f.history.Now.Add(-Window))
	highest, recurring := f.highestPeak(slots)
	if _, start := f.highestPeak(f.history.lastStartBeforeWindow()); start.limit > recurring.limit {
		recurring = start
	}
	// The CPU of such a service is resized in place as its load changes, so only the peaks of its starts need a floor.
	if f.mayGetTemporaryCPU && f.followsLoad(size.CPU) {
		return recurring
	}
	// Find the second highest peak. The slots next to the highest one may belong to the same peak, so they are skipped.
	distance := int64(peakDistance / time.Second)
	before, after := slots[:len(slots)-len(slotsFrom(slots, highest.start-distance+1))], slotsFrom(slots, highest.start+distance)
	for _, distant := range [][]Slot{before, after} {
		if p, _ := f.highestPeak(distant); p.limit > recurring.limit {
			recurring = p
		}
	}
	return recurring
}

// lastStartBeforeWindow returns the slots of the service's last start if that is more than 8 days ago. It returns nil once a later start
// has been measured to its end. A JVM may run for months, and then needs as much CPU to start as it did the last time.
func (h *History) lastStartBeforeWindow() []Slot {
	if len(h.OlderStart) == 0 {
		return nil
	}
	const length = int64(StartSlots * SlotLength / time.Second)
	last := h.OlderStart[len(h.OlderStart)-1].Start
	later := slotsFrom(completeSlots(h.Usage, h.Now.Add(-StartTime)), last+length)
	if slices.ContainsFunc(later, func(slot Slot) bool { return slot.Starting && slot.CPUReplicas > 0 }) {
		return nil
	}
	return slotsFrom(h.OlderStart, last-length+1)
}

// highestPeak returns the earliest peak that calls for the highest limit: once among all the slots, and once among the slots of starts.
// Starts are left out if the pods get a startup boost (extra CPU while they start), because they then need no floor.
//
// A peak normally calls for a limit of half its height. But a peak that reached the limit of its time was cut off, and its true height is
// unknown. Under a limit of 2 cores, a peak of 4 cores looks like one of 2, and would call for only 1 core. The limit would then be halved
// every 8 days. So such a peak calls for up to half of the highest limit that the service has had.
func (f *facts) highestPeak(slots []Slot) (ofAll, ofStarts usagePeak) {
	// Pods that may have exclusive cores get no startup boost.
	h, isBoosted := f.history, f.history.Pods.Known && f.startupBoost() != StartupBoost{} && !f.mayHavePinnedCores()
	var highestLimit int64
	for _, change := range h.lastingChanges() {
		highestLimit = max(highestLimit, change.Limits.CPUMillis)
	}
	for past, slots := range h.slotRuns(slots) {
		// A peak at cutFrom or above counts as cut off, and calls for cutLimit. That is half of the highest limit that the service has had,
		// but no more than the limit at the time of the peak, or the current limit.
		cutFrom, cutLimit := atLimitFrom*float64(past.cpuLimit), min(past.cpuLimit, h.Limits.CPUMillis, highestLimit/2)
		for i := range slots {
			usage, isStart := slots[i].cpuPeak(), !past.isPastStartTime || slots[i].Starting
			if isStart && isBoosted {
				continue
			}
			limit := (usage + 1) / 2
			if float64(usage) >= cutFrom {
				limit = max(limit, cutLimit)
			}
			if limit > ofAll.limit {
				ofAll = usagePeak{slots[i].Start, usage, limit}
			}
			if isStart && limit > ofStarts.limit {
				ofStarts = usagePeak{slots[i].Start, usage, limit}
			}
		}
	}
	return ofAll, ofStarts
}
