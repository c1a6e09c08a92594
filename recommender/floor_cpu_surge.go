package recommender

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file adds temporary CPU during a surge, which is load that needs more CPU at once. For example, a source signals that a replica is
// throttled at its limit of 1 core. That gives a floor (the least that the service should have) of 2 cores. The floor ends after the
// policy's surge window, and the CPU is then given back, unless another signal has come.
//
// No counter tells how much CPU a service lacks, so the right amount is found by trial: double it, and see whether the shortage goes on.
// Where CPU is resized in place, each step is cheap, and an excess is soon given back.
//
// A raise can come from three kinds of evidence:
//   - A signal is an Incident that a source, the program that collects usage, sends at once (floorsForSignal). Signals raise CPU up to
//     surgeCap, which is about eight times the owner's size. The owner's size is the last one that a person chose.
//   - A slot, which is ten minutes of recorded usage, shows throttling (floorsForSlot). The same cap applies.
//   - The service has reached that cap, and has been throttled for another hour (beyondSurgeCap).
//
// If a shortage goes on and no raise comes, noteShortage tells people why. Capacity is the limit, or else the request.

// The default and the range of Policy.SurgeWindow.
const (
	DefaultSurgeWindow = time.Hour
	MinSurgeWindow     = time.Minute
	MaxSurgeWindow     = day
)

const (
	peakHeadroom        = 1.25             // the factor by which a limit should exceed the highest usage
	shortageFactor      = 2                // the factor by which an amount of CPU is raised that was too little
	ownersSizeTrialTime = 10 * time.Minute // how long a service that is throttled most of the time gets the owner's size
	growthInterval      = time.Hour        // how long a service has to be throttled for each raise beyond surgeCap
	// burstLifetime is how long a raise lasts for short bursts that were throttled at a low usage. If it were shorter, the limit would go
	// up and down all day.
	burstLifetime = day
)

func (p *Policy) surgeWindow() time.Duration { return cmp.Or(p.SurgeWindow, DefaultSurgeWindow) }

// surgeFloors asks for temporary CPU for a service that is short of CPU. If a person has pinned the CPU, these floors raise nothing, but
// they can still object to a scale-down.
func surgeFloors(f *facts) (floors []Floor) {
	if !f.allowsTemporaryCPU() {
		return nil
	}
	h, window := f.history, f.policy.surgeWindow()
	for _, signal := range f.cpuSignals(h.Now.Add(-signalRepeat - window)) {
		extension := f.floorExtension(signal)
		for _, floor := range f.floorsForSignal(signal) {
			floor.End = floor.End.Add(extension)
			floors = append(floors, floor)
		}
	}
	// Throttled slots (ten minutes of usage) count too. They show throttling at a low usage, for which sources send no signal, and they
	// stand in for a signal that was lost.
	for _, slot := range h.slotsInLast(burstLifetime) {
		if slot.ThrottledSeconds >= atLimitThrottled && !slot.Starting {
			floors = append(floors, f.floorsForSlot(&slot)...)
		}
	}
	floors = slices.DeleteFunc(floors, func(floor Floor) bool {
		isPointless := floor.Limit && h.unlimited(size.CPU)
		return !floor.End.After(h.Now) || isPointless
	})
	for i := range floors {
		f.makeTemporary(&floors[i])
	}
	return withoutRedundantFloors(floors)
}

// signalRepeat is the longest time between two signals of a shortage that goes on: the interval of the sources, plus slack for delays.
const signalRepeat = CPUSignalInterval + 3*time.Minute

// floorExtension returns how much longer than the surge window the floors of a signal last.
//
// A policy's surge window may be shorter than the time between two signals. If the raise is not applied at once, as on a full node, the
// floors would end before the next signal renews them. The service would then lose its pending raise although it is still throttled.
//
// For example, take a window of 5 minutes. While no raise has been applied, the floors last for 13 minutes (signalRepeat). If the raise is
// applied after 8 minutes, they last for 5 minutes from then. If it is applied within the window, they are not extended.
func (f *facts) floorExtension(signal Incident) time.Duration {
	h, window := f.history, f.policy.surgeWindow()
	if window >= signalRepeat {
		return 0
	}
	atSignal := h.changeAt(signal.Time)
	first, after := h.changesDuring(signal.Time, h.Now)
	// Look for the first raise since the signal. If that raise came only after the window, the window is extended by the wait.
	for _, change := range h.Changes[first:after] {
		if !change.cpu().exceeds(atSignal.cpu()) {
			continue
		}
		if waited := change.Time.Sub(signal.Time); waited > window {
			return min(waited, signalRepeat)
		}
		return 0
	}
	if signal.CPUMillis < atSignal.cpu().RequestMillis && signal.Kind != IncidentNearCPULimit {
		return 0 // The signal is about an earlier size, which had been raised already.
	}
	return signalRepeat - window // No raise has been applied yet, so the floors last until the next signal is due.
}

// cpuSignals returns the signals of CPU shortage after a time.
func (f *facts) cpuSignals(after time.Time) (signals []Incident) {
	for _, t := range f.history.Incidents {
		if t.Kind.IsCPU() && t.Time.After(after) {
			signals = append(signals, t)
		}
	}
	return signals
}

// floorsForSignal returns the floors that a signal of CPU shortage asks for. A service that was throttled most of the time may lack far
// more than one doubling gives, so a second, short floor lets it try the owner's size.
func (f *facts) floorsForSignal(signal Incident) []Floor {
	amount, date, window := Amount(size.CPU, signal.CPUMillis), Date(signal.Time), f.policy.surgeWindow()
	floor := Floor{Resource: size.CPU, Amount: shortageFactor * signal.CPUMillis, Limit: true, End: signal.Time.Add(window), Urgent: true}
	floor.evidence = signal.CPUMillis
	switch signal.Kind {
	case IncidentNearCPULimit:
		floor.Amount = times(peakHeadroom, signal.CPUMillis)
		floor.Cause = Reason{reason.NearCPULimit, fmt.Sprintf("it used %s on %s, which was near its limit", amount, date)}
	case IncidentStarved:
		floor.Limit = false
		floor.Cause = Reason{reason.CPUStarved, fmt.Sprintf("it mostly waited for CPU on a busy node, with a request of %s on %s", amount, date)}
	default:
		floor.Cause = Reason{reason.CPUAtLimit, fmt.Sprintf("it was throttled at its CPU limit of %s on %s", amount, date)}
	}
	if signal.Kind != IncidentSaturated {
		return []Floor{floor}
	}
	trial := floor
	trial.Amount, trial.End = f.ownersCPU().capacity(), signal.Time.Add(min(ownersSizeTrialTime, window))
	trial.Cause.Message += ", for most of the time; the size that its owner gave it shows how much it lacked"
	return []Floor{floor, trial}
}

// floorsForSlot returns the floors that a throttled slot asks for. With high usage, the slot counts like a signal. With low usage, short
// bursts were throttled.
func (f *facts) floorsForSlot(slot *Slot) []Floor {
	start, limit := time.Unix(slot.Start, 0), f.history.lowestCPULimit(slot)
	// Judge the slot as a source would judge a sample. The floors then count from the end of the slot.
	sample := CPUSample{Time: start, Size: CPU{limit, limit}, UsageMillis: slot.cpuPeak(), Throttled: float64(slot.ThrottledSeconds) / float64(slotSeconds)}
	if signal, ok := sample.shortage(); ok {
		floors := f.floorsForSignal(signal)
		for i := range floors {
			floors[i].End = floors[i].End.Add(SlotLength)
		}
		return floors
	}
	cause := Reason{reason.CPUAtLimit, fmt.Sprintf("short bursts were throttled at its CPU limit of %s on %s", Amount(size.CPU, limit), Date(start))}
	return []Floor{{Resource: size.CPU, Amount: shortageFactor * limit, Limit: true, Cause: cause, End: start.Add(SlotLength + burstLifetime)}}
}

// makeTemporary marks a floor as temporary, and lowers it to surgeCap. Without a cap, a busy loop would be raised without end, because it
// uses all the CPU that it gets.
func (f *facts) makeTemporary(floor *Floor) {
	floor.Temporary, floor.InPlace = true, true
	floor.Amount = min(floor.Amount, f.surgeCap().amountFor(floor))
	floor.isAlwaysReported = floor.Amount > f.lastingCPU.amountFor(floor)
}

// surgeCap returns the most CPU that signals may ask for, which is about eight times the owner's size.
func (f *facts) surgeCap() CPU {
	ownersCPU := f.ownersCPU()
	// The cap is a multiple of the policy's step, because a size that is rounded up to a step could otherwise exceed it. One doubling is
	// always allowed, however large the step is.
	most := func(amount int64) int64 {
		step := max(f.policy.Step.CPUMillis, 1)
		return max(maxGrowth*amount/step*step, shortageFactor*amount)
	}
	return CPU{most(ownersCPU.RequestMillis), most(ownersCPU.capacity())}
}

// beyondSurgeCap raises the CPU limit by a quarter for each hour of throttling, once signals have taken it to surgeCap. That lets a service
// whose load has really grown go on growing, slowly.
//
// The rule is too slow for that. Under a limit that equals the request, it sees no more usage than the request, and adds only its headroom.
func beyondSurgeCap(f *facts) []Floor {
	h := f.history
	limit := h.capacity(size.CPU)
	if !f.mayGetTemporaryCPU || !f.limitHidesCPU() {
		return nil
	}
	if limit < f.surgeCap().LimitMillis {
		return nil // Signals can still raise the limit.
	}
	// The service must have been at its limit in every slot of the last hour, and its CPU must not have changed in that hour.
	slots := completeSlots(h.Since(later(h.lastCPUChange(), h.Now.Truncate(SlotLength).Add(-growthInterval))), h.Now)
	if len(slots) < int(growthInterval/SlotLength) || slices.ContainsFunc(slots, func(slot Slot) bool { return !slot.atLimit(limit) }) {
		return nil
	}
	cause := Reason{reason.CPUAtLimit, fmt.Sprintf("it was throttled at its CPU limit of %s throughout the last hour", Amount(size.CPU, limit))}
	return []Floor{{Resource: size.CPU, Amount: times(peakHeadroom, limit), Limit: true, Cause: cause, InPlace: true, Temporary: true}}
}

// withoutRedundantFloors leaves out each floor for which another one is at least as high, is at least as urgent, and lasts at least as
// long.
func withoutRedundantFloors(floors []Floor) (left []Floor) {
	slices.SortStableFunc(floors, compareFloors)
	for _, floor := range floors {
		covers := func(higher Floor) bool {
			if higher.Limit != floor.Limit || higher.End.Before(floor.End) {
				return false
			}
			return higher.Urgent || !floor.Urgent
		}
		if !slices.ContainsFunc(left, covers) {
			left = append(left, floor)
		}
	}
	return left
}

// noteShortage adds a remark to the decision if the service has stayed short of CPU. The remark says why it does not get more.
func (d *draft) noteShortage() {
	what := d.describeOngoingShortage()
	if what == "" || d.policy.Modes.CPU == ModeOff {
		return
	}
	var why string
	switch most := d.policy.bounds().high.CPUMillis; {
	case d.raises(size.CPU) && d.heldBy[size.CPU].Code != "":
		why = "its raise is held back: " + d.heldBy[size.CPU].Message
	case d.raises(size.CPU):
		why = "its raise has not been applied"
	case d.exactPin(size.CPU) != nil:
		why = "its CPU is pinned"
	case !d.ruleSizes(size.CPU):
		why = "its rule does not size CPU"
	case d.policy.roundUp(size.CPU, d.history.capacity(size.CPU)+1) > most:
		why = d.policy.describeMax(size.CPU, most)
	case d.Current.CPUMillis >= d.surgeCap().RequestMillis || d.history.capacity(size.CPU) >= d.surgeCap().LimitMillis:
		why = "beyond eight times the size that its owner gave it, its CPU grows only slowly: look for a busy loop, or set a larger size yourself"
	default: // The service is starting, or its raise is about to come.
		return
	}
	d.remarks = append(d.remarks, Reason{reason.CPUShortage, "it has been " + what + " for ten minutes or more, and " + why})
}

// describeOngoingShortage says in which way the service has been short of CPU for the last ten minutes or so, without any change of its
// CPU. It returns "" if there is no such shortage.
func (f *facts) describeOngoingShortage() string {
	h := f.history
	since := later(h.lastCPUChange(), h.Now.Add(-CPUSignalInterval-signalRepeat))
	signals := slices.DeleteFunc(f.cpuSignals(since), func(t Incident) bool { return t.Kind == IncidentNearCPULimit })
	// Sources repeat a signal every ten minutes, so two signals that far apart show an ongoing shortage, if the last is recent.
	if len(signals) > 0 {
		first, last := signals[0], signals[len(signals)-1]
		switch {
		case last.Time.Sub(first.Time) < CPUSignalInterval, h.Now.Sub(last.Time) > signalRepeat:
		case last.Kind == IncidentStarved:
			return "waiting for CPU on a busy node"
		default:
			return "throttled"
		}
	}
	// Without such signals, the last two complete slots must both be throttled.
	slots := completeSlots(h.Since(later(h.lastCPUChange(), h.Now.Add(-3*SlotLength+time.Second))), h.Now)
	if len(slots) == 2 && min(slots[0].ThrottledSeconds, slots[1].ThrottledSeconds) >= atLimitThrottled {
		return "throttled"
	}
	return ""
}
