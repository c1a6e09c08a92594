package recommender

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// No counter tells how much CPU a service lacks, so a raise is a search. Where CPU changes in place, each step is cheap, and what
// was too much is soon given back.

// The default and the range of Policy.SurgeWindow.
const (
	DefaultSurgeWindow = time.Hour
	MinSurgeWindow     = time.Minute
	MaxSurgeWindow     = day
)

const (
	peakHeadroom   = 1.25             // times the highest sample
	shortageFactor = 2                // times the CPU that was too little
	probeTime      = 10 * time.Minute // for which a saturated service gets the owner's size
	growthInterval = time.Hour        // of throttling, between two raises beyond the cap of signals
	burstLifetime  = day              // of a raise for throttling at low usage; with less, the limit would swing all day
)

func (p *Policy) surgeWindow() time.Duration { return cmp.Or(p.SurgeWindow, DefaultSurgeWindow) }

// surge gives temporary CPU to a service that is short of it. Under a pin, its floors raise nothing, but can object to a scale-down.
func surge(f *facts) (floors []Floor) {
	if !f.allowsTemporaryCPU() {
		return nil
	}
	h, window := f.history, f.policy.surgeWindow()
	for _, signal := range f.cpuSignals(h.Now.Add(-signalRepeat - window)) {
		delay := f.answerDelay(signal)
		for _, floor := range f.floorsFor(signal) {
			floor.End = floor.End.Add(delay)
			floors = append(floors, floor)
		}
	}
	// A slot is a long sample. It shows throttling at low usage, for which there is no signal, and stands in for a lost signal.
	for _, slot := range h.overlapping(burstLifetime) {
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
	return withoutCovered(floors)
}

// signalRepeat is the time within which a source repeats the signal of a shortage that goes on, with the slack by which it may be late.
const signalRepeat = CPUSignalInterval + 3*time.Minute

// answerDelay returns how much later the floors of a signal end, because the service has had to wait for its CPU. A surge window may be
// shorter than the time between two signals. A service that gets nothing, as on a full node, would then lose its target although it is
// still throttled.
func (f *facts) answerDelay(signal Trouble) time.Duration {
	h, window := f.history, f.policy.surgeWindow()
	if window >= signalRepeat {
		return 0
	}
	had := h.changeAt(signal.Time)
	first, after := h.changesDuring(signal.Time, h.Now)
	for _, change := range h.Changes[first:after] {
		if !change.cpu().exceeds(had.cpu()) {
			continue
		}
		if waited := change.Time.Sub(signal.Time); waited > window {
			return min(waited, signalRepeat)
		}
		return 0
	}
	if signal.CPUMillis < had.cpu().RequestMillis && signal.Kind != TroubleNearCPULimit {
		return 0 // It is about a size that had been raised already.
	}
	return signalRepeat - window
}

// cpuSignals returns the shortages of CPU after a time. One that names more than the service can have had is probably in the wrong
// unit, and is left out.
func (f *facts) cpuSignals(after time.Time) (signals []Trouble) {
	for _, t := range f.history.Trouble {
		if !t.Kind.IsCPU() || !t.Time.After(after) {
			continue
		}
		if t.CPUMillis <= max(maxGrowth*f.ownersCPU().capacity(), f.history.capacity(size.CPU)) {
			signals = append(signals, t)
		}
	}
	return signals
}

// floorsFor returns what a signal asks for.
func (f *facts) floorsFor(signal Trouble) []Floor {
	amount, date, window := Amount(size.CPU, signal.CPUMillis), Date(signal.Time), f.policy.surgeWindow()
	floor := Floor{Resource: size.CPU, Amount: shortageFactor * signal.CPUMillis, Limit: true, End: signal.Time.Add(window), Urgent: true}
	floor.evidence = signal.CPUMillis
	switch signal.Kind {
	case TroubleNearCPULimit:
		floor.Amount = times(peakHeadroom, signal.CPUMillis)
		floor.Cause = Reason{reason.NearCPULimit, fmt.Sprintf("it used %s on %s, which was near its limit", amount, date)}
	case TroubleStarved:
		floor.Limit = false
		floor.Cause = Reason{reason.CPUStarved, fmt.Sprintf("it mostly waited for CPU on a busy node, with a request of %s on %s", amount, date)}
	default:
		floor.Cause = Reason{reason.CPUAtLimit, fmt.Sprintf("it was throttled at its CPU limit of %s on %s", amount, date)}
	}
	if signal.Kind != TroubleSaturated {
		return []Floor{floor}
	}
	probe := floor
	probe.Amount, probe.End = f.ownersCPU().capacity(), signal.Time.Add(min(probeTime, window))
	probe.Cause.Message += ", for most of the time; the size that its owner gave it shows how much it lacked"
	return []Floor{floor, probe}
}

// floorsForSlot returns what a throttled slot asks for.
func (f *facts) floorsForSlot(slot *Slot) []Floor {
	start, limit := time.Unix(slot.Start, 0), f.history.lowestCPULimit(slot)
	sample := CPUSample{Time: start, Size: CPU{limit, limit}, UsageMillis: slot.cpuPeak(), Throttled: float64(slot.ThrottledSeconds) / float64(slotSeconds)}
	if signal, ok := sample.shortage(); ok {
		floors := f.floorsFor(signal)
		for i := range floors {
			floors[i].End = floors[i].End.Add(SlotLength)
		}
		return floors
	}
	cause := Reason{reason.CPUAtLimit, fmt.Sprintf("short bursts were throttled at its CPU limit of %s on %s", Amount(size.CPU, limit), Date(start))}
	return []Floor{{Resource: size.CPU, Amount: shortageFactor * limit, Limit: true, Cause: cause, End: start.Add(SlotLength + burstLifetime)}}
}

// makeTemporary marks a floor as temporary, and cuts it to the cap. A busy loop takes all that it gets.
func (f *facts) makeTemporary(floor *Floor) {
	floor.Temporary, floor.InPlace = true, true
	floor.Amount = min(floor.Amount, f.surgeCap().amountFor(floor))
	floor.notable = floor.Amount > f.lastingCPU.amountFor(floor)
}

// surgeCap returns the most that signals may ask for.
func (f *facts) surgeCap() CPU {
	owners := f.ownersCPU()
	most := func(amount int64) int64 { // It is a multiple of the step, or else rounding up would pass it.
		step := max(f.policy.Step.CPUMillis, 1)
		return max(maxGrowth*amount/step*step, shortageFactor*amount)
	}
	return CPU{most(owners.RequestMillis), most(owners.capacity())}
}

// beyondSurgeCap lets real growth go on, slowly, once signals have reached their cap. A rule raises CPU only when usage passes the
// request, and a limit that equals the request prevents that. The service would stay throttled for good.
func beyondSurgeCap(f *facts) []Floor {
	h := f.history
	limit := h.capacity(size.CPU)
	if !f.isElastic || !f.limitHidesCPU() {
		return nil
	}
	if limit < f.surgeCap().LimitMillis {
		return nil // Signals still raise it.
	}
	slots := complete(h.Since(later(h.lastCPUChange(), h.Now.Truncate(SlotLength).Add(-growthInterval))), h.Now)
	if len(slots) < int(growthInterval/SlotLength) || slices.ContainsFunc(slots, func(slot Slot) bool { return !slot.atLimit(limit) }) {
		return nil
	}
	cause := Reason{reason.CPUAtLimit, fmt.Sprintf("it was throttled at its CPU limit of %s throughout the last hour", Amount(size.CPU, limit))}
	return []Floor{{Resource: size.CPU, Amount: times(peakHeadroom, limit), Limit: true, Cause: cause, InPlace: true, Temporary: true}}
}

// withoutCovered leaves out each floor that another one makes pointless, by being as high, as urgent and lasting as long.
func withoutCovered(floors []Floor) (left []Floor) {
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

// noteShortage names a service that has stayed short of CPU, and what keeps it from getting more.
func (d *draft) noteShortage() {
	what := d.lastingShortage()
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
	default: // It is starting, or its raise is about to come.
		return
	}
	d.remarks = append(d.remarks, Reason{reason.CPUShortage, "it has been " + what + " for ten minutes or more, and " + why})
}

// lastingShortage says how the service has been short at its present CPU for about ten minutes, or returns "".
func (f *facts) lastingShortage() string {
	h := f.history
	since := later(h.lastCPUChange(), h.Now.Add(-CPUSignalInterval-signalRepeat))
	signals := slices.DeleteFunc(f.cpuSignals(since), func(t Trouble) bool { return t.Kind == TroubleNearCPULimit })
	if len(signals) > 0 {
		first, last := signals[0], signals[len(signals)-1]
		switch {
		case last.Time.Sub(first.Time) < CPUSignalInterval, h.Now.Sub(last.Time) > signalRepeat:
		case last.Kind == TroubleStarved:
			return "waiting for CPU on a busy node"
		default:
			return "throttled"
		}
	}
	slots := complete(h.Since(later(h.lastCPUChange(), h.Now.Add(-3*SlotLength+time.Second))), h.Now)
	if len(slots) == 2 && min(slots[0].ThrottledSeconds, slots[1].ThrottledSeconds) >= atLimitThrottled {
		return "throttled"
	}
	return ""
}
