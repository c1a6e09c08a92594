package recommender

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Every scale-down is on probation: for a day, it is watched for harm that it may have caused, such as an OOM kill or heavy throttling.
//
// Suppose that a limit is lowered from 4 GiB to 2 GiB, and a replica is OOM-killed an hour later. The service gets its 4 GiB back at once,
// and keeps them for 8 days. Until 90 days after the kill, a new scale-down then stays 20 % above the 2 GiB that were too little. Each of
// these steps is a floor: an amount that the service must at least have.
//
// "Capacity" is the limit, or the request if no limit is known. A slot is ten minutes of usage.
//
// Signals are OOM kills and requests refused as out of memory. Incidents are crashes, evictions and thrashing (repeated disk reads because
// the page cache is too small). Lasting CPU is the CPU without what was added temporarily for a surge of load.

// probationTime is how long a scale-down is watched.
const probationTime = day

// probationEnd returns when the probation of a scale-down of memory ends: a day after the first start of a replica with the lower limit. If
// no replica has started yet, the result is a day from now.
//
// The day does not count from the scale-down, because a runtime reads its limit only when it starts. A resize in place restarts nothing, so
// the smaller heap may first be tried weeks later.
func (h *History) probationEnd(scaleDown resize) time.Time {
	first := h.Now
	recordStart := func(started time.Time) {
		if started.After(scaleDown.time) && started.Before(first) {
			first = started
		}
	}
	for _, slot := range h.Starts {
		// A replica counts as starting for StartTime. So a slot soon after the scale-down may belong to a start from before it.
		if slot.Sub(scaleDown.time) > StartTime-SlotLength {
			recordStart(slot)
		}
	}
	// A container restarts after a crash or a kill, so those are starts too.
	for _, crash := range h.incidentsOf(IncidentCrash, scaleDown.time, h.Now) {
		recordStart(crash.Time)
	}
	for _, kill := range h.killsSince(scaleDown.time) {
		recordStart(kill.Time)
	}
	return first.Add(probationTime)
}

// failedScaleDown is a scale-down, together with the harm that followed it.
type failedScaleDown struct {
	resize
	harm
}

// harm is the first bad event after a scale-down, such as an OOM kill. The zero value means that there was none.
type harm struct {
	noticed time.Time
	what    string // for messages, such as "it was OOM-killed"
}

// findFailedScaleDowns returns those of the resizes that were scale-downs, and for which harmOf finds harm.
func findFailedScaleDowns(resizes []resize, harmOf func(scaleDown resize) harm) (found []failedScaleDown) {
	for _, r := range resizes {
		if r.to > r.from {
			continue
		}
		if harm := harmOf(r); harm.what != "" {
			found = append(found, failedScaleDown{r, harm})
		}
	}
	return found
}

// memoryProbation reverts a scale-down of memory that was followed by an OOM kill, requests refused as out of memory, thrashing, an
// eviction or a new crash loop.
func memoryProbation(f *facts) []Floor {
	h := f.history
	if len(h.Signals) == 0 && len(h.Incidents) == 0 {
		return nil
	}
	floors := h.probationFloors(size.Memory, h.capacity(size.Memory), capacityChanges(h.chosenChanges()), h.memoryHarm)
	if f.keepsLimit(size.Memory) { // The request can fall without the limit, and the only harm that this can cause is an eviction.
		for _, floor := range h.probationFloors(size.Memory, h.Current.MemoryBytes, h.resizes(size.Memory), h.evictionHarm) {
			floor.Limit = false
			floors = append(floors, floor)
		}
	}
	return floors
}

// cpuProbation reverts a scale-down of the CPU limit that was followed by heavy throttling. It leaves out CPU that follows the load,
// because that is meant to go up and down.
func cpuProbation(f *facts) []Floor {
	h := f.history
	if len(h.Changes) < 2 || h.unlimited(size.CPU) {
		return nil // The size has never changed, or there is no limit that could throttle.
	}
	if !f.ruleSizes(size.CPU) || f.followsLoad(size.CPU) {
		return nil
	}
	limits := h.lastingCPULimits()
	harmOf := func(scaleDown resize) harm { return f.cpuHarm(scaleDown, limits) }
	return h.probationFloors(size.CPU, f.lastingCPU.capacity(), limits, harmOf)
}

// probationFloors returns the floors that follow from the failed scale-downs among the resizes. current is the amount that the service has
// now. The caps on raises do not apply to a revert, because the service has had that size before.
func (h *History) probationFloors(r size.Resource, current int64, resizes []resize, harmOf func(resize) harm) (floors []Floor) {
	// wait is 8 days, and lifetime is 90. For memory, both are shorter under a rule that looks at less than 8 days of usage.
	wait, lifetime := Window, SignalLifetime
	if r == size.Memory {
		wait, lifetime = h.scaleToMemoryWindow(wait), h.scaleToMemoryWindow(lifetime)
	}
	for _, failed := range slices.Backward(findFailedScaleDowns(resizes, harmOf)) {
		message := fmt.Sprintf("%s after its %s was scaled down from %s to %s on %s",
			failed.what, r, Amount(r, failed.from), Amount(r, failed.to), Date(failed.time))
		// If somebody has scaled it down again since, that attempt has its own probation.
		isRetried := slices.ContainsFunc(resizes, func(later resize) bool {
			return later.to < later.from && later.time.After(failed.noticed) && later != failed.resize
		})
		floor := Floor{Resource: r, Amount: min(current, failed.from), Limit: true, End: failed.noticed.Add(wait)}
		switch age := h.Now.Sub(failed.noticed); {
		case age < wait && current < failed.from && !isRetried: // Give the earlier size back.
			floor.Amount, floor.Cause, floor.Urgent, floor.cap = failed.from, Reason{reason.ScaleDownReverted, message}, true, uncapped
			floor.brief = failed.what + " after the last scale-down"
		case age < wait: // Keep the size.
			floor.Cause = Reason{reason.ScaleDownFailed, message + "; there is no new attempt before " + Date(floor.End)}
		case age < lifetime: // Allow a scale-down that stays above the size that failed.
			end := failed.noticed.Add(lifetime)
			floor = floorAboveLimit(r, failed.to, Reason{reason.ScaleDownFailed, message + "; it stays clear of that size until " + Date(end)}, end)
			floor.Amount = min(floor.Amount, current, failed.from)
		default:
			continue
		}
		if len(floors) == 0 || floor.Amount > floors[len(floors)-1].Amount { // An older failure matters only if it asks for more.
			floors = append(floors, floor)
		}
	}
	return floors
}

// rolloutBegin returns the earliest time at which a replica may have got the lower memory of a scale-down. A size is recorded only when the
// last replica has it, so an OOM kill at the new limit may be dated before the scale-down. The result is never before the last raise: a
// kill from before that raise belongs to an earlier attempt.
func (h *History) rolloutBegin(scaleDown resize) time.Time {
	begin := scaleDown.time.Add(-rolloutTime)
	for _, change := range capacityChanges(h.Changes) {
		isRaise := change.to > change.from
		if isRaise && change.time.After(begin) && change.time.Before(scaleDown.time) {
			begin = change.time
		}
	}
	return begin
}

// memoryHarm returns the harm that a scale-down of the memory capacity may have caused.
func (h *History) memoryHarm(scaleDown resize) harm {
	begin, crashesEnd := h.rolloutBegin(scaleDown), h.probationEnd(scaleDown)
	end := crashesEnd
	// For a service outside Kubernetes, nothing may report its starts, so a probation that waits for a start might never end. Then only
	// crashes, which imply a start, are watched for longer than a day.
	if !h.Pods.Known && len(h.Starts) == 0 {
		end = scaleDown.time.Add(probationTime)
	}
	for _, signal := range h.Signals {
		if !signal.Time.After(begin) || signal.Time.After(end) || !nearly(signal.MemoryBytes, scaleDown.to) {
			continue
		}
		if signal.Kill {
			return harm{signal.Time, "it was OOM-killed"}
		}
		return harm{signal.Time, "it ran out of memory"}
	}
	if thrashing := h.thrashingAt(scaleDown.to, begin, end); len(thrashing) > 0 {
		return harm{thrashing[0].Time, "it thrashed"}
	}
	// Repeated crashes count if there were none in the day before the scale-down, and if memory had not been raised again by then.
	loop := firstRepeatedCrash(h.incidentsOf(IncidentCrash, scaleDown.time, crashesEnd))
	isNew := firstRepeatedCrash(h.incidentsOf(IncidentCrash, scaleDown.time.Add(-probationTime), scaleDown.time)).IsZero()
	if sizeThen := h.changeAt(loop); !loop.IsZero() && isNew && sizeThen.capacity(size.Memory) <= scaleDown.to {
		return harm{loop, "it began to crash"}
	}
	return h.evictionHarm(scaleDown)
}

// evictionHarm returns the first eviction within a day of a scale-down. It ignores the eviction of a replica that was within its request
// (MemoryBytes is 0), because other pods have caused that one.
func (h *History) evictionHarm(scaleDown resize) harm {
	for _, eviction := range h.incidentsOf(IncidentEviction, scaleDown.time, scaleDown.time.Add(probationTime)) {
		if eviction.MemoryBytes > 0 {
			return harm{eviction.Time, "it was evicted"}
		}
	}
	return harm{}
}

// cpuHarm returns heavy throttling that followed a scale-down. limits are all changes of the CPU limit, and include the scale-down.
//
// Data on throttling are kept for only 8 days. For an older scale-down, the harm is inferred from the changes that followed: the limit was
// raised back during the probation, and then stayed for 8 days, as it does after a revert.
func (f *facts) cpuHarm(scaleDown resize, limits []resize) harm {
	h := f.history
	const what = "it was heavily throttled"
	end, following := scaleDown.time.Add(probationTime), limits[slices.Index(limits, scaleDown)+1:]
	if h.Now.Sub(scaleDown.time) > Window {
		if len(following) == 0 || following[0].to < scaleDown.from || following[0].time.After(end.Add(time.Hour)) {
			return harm{}
		}
		revertedAt := following[0].time
		if raise := h.changeAt(revertedAt); raise.CPUCause != reason.ScaleDownReverted && h.changeAt(scaleDown.time).CPUCause != "" {
			return harm{} // The history has the causes of these changes, and the raise was not a revert.
		}
		// A revert would have kept the limit for 8 days, so an earlier scale-down shows that the raise was none.
		if slices.ContainsFunc(following, func(r resize) bool { return r.to < r.from && r.time.Sub(revertedAt) < Window-time.Hour }) {
			return harm{}
		}
		return harm{revertedAt, what}
	}
	// Throttling after the next change of the limit is not caused by this scale-down.
	if len(following) > 0 && following[0].time.Before(end) {
		end = following[0].time
	}
	for _, slot := range h.Since(scaleDown.time) {
		if slot.Start >= end.Unix() {
			break
		}
		if slot.ThrottledSeconds >= atLimitThrottled && !slot.Starting && !f.isHandledByTemporaryCPU(&slot) {
			return harm{time.Unix(slot.Start, 0), what}
		}
	}
	return harm{}
}
