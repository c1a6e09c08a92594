package recommender

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Every scale-down is on probation. If trouble follows that it can have caused, the size before comes back at once. The next
// attempt waits for a Window, and then stays clear of the size that hurt.
const probationTime = day

// probationEnd returns when a replica has run for a day since it started with a lower memory limit. That is in the future if none has
// started. A runtime reads its limit when it starts, and a resize in place starts nothing, so a smaller heap may first be tried weeks later.
func (h *History) probationEnd(scaleDown resize) time.Time {
	first := h.Now
	note := func(started time.Time) {
		if started.After(scaleDown.time) && started.Before(first) {
			first = started
		}
	}
	for _, slot := range h.Starts {
		// A replica counts as starting for StartTime. In an earlier slot, it has started before the scale-down.
		if slot.Sub(scaleDown.time) > StartTime-SlotLength {
			note(slot)
		}
	}
	for _, crash := range h.troubleOf(TroubleCrash, scaleDown.time, h.Now) {
		note(crash.Time)
	}
	for _, kill := range h.killsSince(scaleDown.time) {
		note(kill.Time)
	}
	return first.Add(probationTime)
}

// failure is a scale-down that has hurt.
type failure struct {
	resize
	harm
}

// harm is the first trouble after a scale-down. The zero value means that there was none.
type harm struct {
	noticed time.Time
	what    string
}

// failures returns those of the resizes that were scale-downs and have hurt.
func failures(resizes []resize, harmOf func(scaleDown resize) harm) (found []failure) {
	for _, r := range resizes {
		if r.to > r.from {
			continue
		}
		if harm := harmOf(r); harm.what != "" {
			found = append(found, failure{r, harm})
		}
	}
	return found
}

// memoryProbation reverts a scale-down of memory that was followed by an OOM kill, a refusal, thrashing, an eviction or a new crash loop.
func memoryProbation(f *facts) []Floor {
	h := f.history
	if len(h.Signals) == 0 && len(h.Trouble) == 0 {
		return nil
	}
	floors := h.probation(size.Memory, h.capacity(size.Memory), capacityChanges(h.chosenChanges()), h.memoryHarm)
	if f.keepsLimit(size.Memory) { // a lower request under the same limit can cause only evictions
		for _, floor := range h.probation(size.Memory, h.Current.MemoryBytes, h.resizes(size.Memory), h.evictionHarm) {
			floor.Limit = false
			floors = append(floors, floor)
		}
	}
	return floors
}

// cpuProbation reverts a scale-down of the CPU limit that was followed by heavy throttling. CPU that follows the load is meant to
// go up and down.
func cpuProbation(f *facts) []Floor {
	h := f.history
	if len(h.Changes) < 2 || !f.ruleSizes(size.CPU) || f.followsLoad(size.CPU) || h.unlimited(size.CPU) {
		return nil
	}
	limits := h.lastingCPULimits()
	harmOf := func(scaleDown resize) harm { return f.cpuHarm(scaleDown, limits) }
	return h.probation(size.CPU, f.lastingCPU.capacity(), limits, harmOf)
}

// probation returns what failed scale-downs demand of a limit that the service has. The way back to an earlier size has no cap.
func (h *History) probation(r size.Resource, has int64, resizes []resize, harmOf func(resize) harm) (floors []Floor) {
	wait, lifetime := Window, SignalLifetime
	if r == size.Memory {
		wait, lifetime = h.scaled(wait), h.scaled(lifetime)
	}
	for _, f := range slices.Backward(failures(resizes, harmOf)) {
		message := fmt.Sprintf("%s after its %s was scaled down from %s to %s on %s", f.what, r, Amount(r, f.from), Amount(r, f.to), Date(f.time))
		// If somebody has scaled it down again since, that attempt has its own probation.
		isRetried := slices.ContainsFunc(resizes, func(later resize) bool {
			return later.to < later.from && later.time.After(f.noticed) && later != f.resize
		})
		floor := Floor{Resource: r, Amount: min(has, f.from), Limit: true, End: f.noticed.Add(wait)}
		switch age := h.Now.Sub(f.noticed); {
		case age < wait && has < f.from && !isRetried:
			floor.Amount, floor.Cause, floor.Urgent, floor.cap = f.from, Reason{reason.ScaleDownReverted, message}, true, uncapped
			floor.brief = f.what + " after the last scale-down"
		case age < wait:
			floor.Cause = Reason{reason.ScaleDownFailed, message + "; there is no new attempt before " + Date(floor.End)}
		case age < lifetime:
			end := f.noticed.Add(lifetime)
			floor = clearOf(r, f.to, Reason{reason.ScaleDownFailed, message + "; it stays clear of that size until " + Date(end)}, end)
			floor.Amount = min(floor.Amount, has, f.from)
		default:
			continue
		}
		if len(floors) == 0 || floor.Amount > floors[len(floors)-1].Amount { // An older failure that asks for no more adds nothing.
			floors = append(floors, floor)
		}
	}
	return floors
}

// rolloutBegin returns when the first replica may have got a lower memory capacity. A size is recorded when the last replica has it, so a
// signal at the new limit may come before. But one from before the service had the larger size belongs to an earlier attempt.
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

// memoryHarm returns the trouble that a scale-down of the memory capacity can have caused.
func (h *History) memoryHarm(scaleDown resize) harm {
	begin, crashesEnd := h.rolloutBegin(scaleDown), h.probationEnd(scaleDown)
	end := crashesEnd
	if !h.Pods.Known && len(h.Starts) == 0 { // Nobody reports its starts, and only a crash points to one.
		end = scaleDown.time.Add(probationTime)
	}
	for _, signal := range h.Signals {
		if !signal.Time.After(begin) || signal.Time.After(end) || !nearly(h.MemoryAt(signal), scaleDown.to) {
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
	loop := repeatedAt(h.troubleOf(TroubleCrash, scaleDown.time, crashesEnd))
	isNew := repeatedAt(h.troubleOf(TroubleCrash, scaleDown.time.Add(-probationTime), scaleDown.time)).IsZero()
	if had := h.changeAt(loop); !loop.IsZero() && isNew && had.capacity(size.Memory) <= scaleDown.to {
		return harm{loop, "it began to crash"}
	}
	return h.evictionHarm(scaleDown)
}

// evictionHarm returns an eviction after a scale-down. A replica that was within its request was only a bystander.
func (h *History) evictionHarm(scaleDown resize) harm {
	for _, eviction := range h.troubleOf(TroubleEviction, scaleDown.time, scaleDown.time.Add(probationTime)) {
		if eviction.MemoryBytes > 0 {
			return harm{eviction.Time, "it was evicted"}
		}
	}
	return harm{}
}

// cpuHarm returns heavy throttling after a scale-down, which is one of the given changes of the CPU limit.
//
// Throttling is known for a Window only. Of an older scale-down, it shows in what followed: the limit came back within the
// probation, and stayed for a Window.
func (f *facts) cpuHarm(scaleDown resize, limits []resize) harm {
	h := f.history
	const what = "it was heavily throttled"
	end, following := scaleDown.time.Add(probationTime), limits[slices.Index(limits, scaleDown)+1:]
	if h.Now.Sub(scaleDown.time) > Window {
		if len(following) == 0 || following[0].to < scaleDown.from || following[0].time.After(end.Add(time.Hour)) {
			return harm{}
		}
		back := following[0].time
		if raise := h.changeAt(back); raise.CPUCause != reason.ScaleDownReverted && h.changeAt(scaleDown.time).CPUCause != "" {
			return harm{} // Causes were stored then, and the raise had another.
		}
		if slices.ContainsFunc(following, func(r resize) bool { return r.to < r.from && r.time.Sub(back) < Window-time.Hour }) {
			return harm{}
		}
		return harm{back, what}
	}
	if len(following) > 0 && following[0].time.Before(end) {
		end = following[0].time
	}
	for _, slot := range h.Since(scaleDown.time) {
		if slot.Start >= end.Unix() {
			break
		}
		if slot.ThrottledSeconds >= atLimitThrottled && !slot.Starting && !f.isLeftToSurge(&slot) {
			return harm{time.Unix(slot.Start, 0), what}
		}
	}
	return harm{}
}
