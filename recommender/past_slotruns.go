package recommender

import (
	"iter"
	"math"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Usage comes in slots of ten minutes. What a slot means depends on the state of the service at that time: which size it had, whether it
// was OOM-killed, and whether it was still starting. This file walks through the slots, the changes of size and the signals (OOM kills and
// requests rejected for lack of memory) together, and yields runs of consecutive slots with that state.

// A program often uses much CPU while it starts. If that CPU counted as load, the service would be resized for it, which may restart it and
// cause the next peak. So the walk marks the slots in which the service is starting:
//
//   - A start is an OOM kill (passEvents), or a change that restarts the replicas or starts a stopped service (noteStart).
//   - The service counts as starting for the next half hour (minStartTime).
//   - After that, it counts as starting for as long as its CPU stays at the limit, but for at most a day (isStillStarting).
//
// For example, a service restarts at 10:00, and is throttled until 10:50. The five slots from 10:00 to 10:50 count as starting. If it is
// throttled again at 11:30, that is load. These times are in seconds.
const (
	minStartTime = int64(StartTime / time.Second)
	maxStartTime = 24 * 60 * 60
)

// shortRun is the longest time for which a job may run if its start is to count as load. If the first half hour of such a job were ignored,
// little of its usage would be left. Counting it is safe, because the job starts anyway, and not because it was resized.
const shortRun = 2 * time.Hour

// slotRun describes a service during a run of slots, which are consecutive slots with the same state. It is unrelated to a job's run.
type slotRun struct {
	cpuLimit        int64 // the CPU limit at the end: the request if limits are unknown, and 0 if there is none
	mostCPU         int64 // the highest CPU usage that is plausible for a replica of this size: 1.1 times its limit or request
	mostMemory      int64 // the highest memory capacity (the limit, or else the request) that the service had
	fewestReplicas  int64 // the lowest number of replicas that the service had
	killed          bool  // a replica was killed
	isPastStartTime bool  // the slots begin at least minStartTime after the latest start
	starting        bool  // the service is still taken to be busy starting
	afterRaise      bool  // the latest start came with more CPU
}

// slotRuns yields the slots in runs, oldest first. A slot with a change or a signal, or in which the service was starting, is a run of its
// own. The slots between those, which are nearly all, form long runs. The next iteration overwrites the *slotRun.
func (h *History) slotRuns(slots []Slot) iter.Seq2[*slotRun, []Slot] {
	return func(yield func(*slotRun, []Slot) bool) {
		t := timeline{history: h}
		t.starting, t.wasBusy = true, true // as the first slot may be in the middle of a start
		t.current = Change{Size: h.Current, Limits: h.Limits}
		if len(h.Changes) > 0 { // before the first change we know of, the service had what it got then
			t.current = h.Changes[0]
		}
		for slots := slots; len(slots) > 0; {
			length := t.enter(slots)
			if !yield(&t.slotRun, slots[:length]) {
				return
			}
			slots = slots[length:]
		}
	}
}

// timeline is the state of the walk through the history that slotRuns makes.
type timeline struct {
	slotRun

	history                      *History
	current                      Change // the size at the end of the slot
	passedChanges, passedSignals int    // how many of each had happened by the end of the slot
	nextEvent                    int64  // Unix time of the first change or signal after the slot
	lastStart                    int64  // Unix time of the latest start by then
	wasBusy                      bool   // CPU was at its limit in the slot before, or that is not known
	slotsAboveCapacity           int    // slots after minStartTime, but during a start, whose usage was above mostCPU
}

// enter moves the timeline to the first of the slots, and returns how many slots belong to its run.
func (t *timeline) enter(slots []Slot) int {
	slot := &slots[0]
	end := slot.Start + slotSeconds
	t.mostMemory, t.fewestReplicas, t.killed = t.current.capacity(size.Memory), t.current.Size.Replicas, false
	// nextEvent is 0 at first, so the first slot always passes the events before it.
	hasEvent := t.nextEvent < end
	if hasEvent {
		t.passEvents(end)
	}
	t.cpuLimit = t.current.cpuLimit()
	t.mostCPU = math.MaxInt64
	if had := t.current.capacity(size.CPU); had > 0 {
		t.mostCPU = int64(atLimitTo * float64(had))
	}
	t.isPastStartTime = slot.Start >= t.lastStart+minStartTime
	if t.isPastStartTime && t.starting && slot.CPUMillis > t.mostCPU {
		t.slotsAboveCapacity++
	}
	isBusy := slot.atLimit(t.cpuLimit)
	t.starting = !t.isPastStartTime || (isBusy && t.isStillStarting(slot))
	t.wasBusy = isBusy || slot.CPUReplicas == 0
	if hasEvent || t.starting {
		return 1
	}
	// Nothing changes until the next event, so the run includes all slots that end by then.
	return len(slots) - len(slotsFrom(slots, t.nextEvent-slotSeconds+1))
}

// isStillStarting reports whether a slot after minStartTime, in which CPU is at its limit, still belongs to the latest start.
func (t *timeline) isStillStarting(slot *Slot) bool {
	switch {
	case !t.starting, !t.wasBusy:
		return false // The start has ended before this slot.
	case slot.Start >= t.lastStart+maxStartTime:
		return false
	default:
		// A start takes this long only if a CPU limit slows it down. If two slots show more usage than the service's size allows (mostCPU),
		// no limit is in effect, so the usage is load.
		return t.slotsAboveCapacity < 2
	}
}

// passEvents applies the changes and signals before the given Unix time to the timeline.
func (t *timeline) passEvents(end int64) {
	t.nextEvent = math.MaxInt64
	for ; t.passedChanges < len(t.history.Changes); t.passedChanges++ {
		change := &t.history.Changes[t.passedChanges]
		at := change.Time.Unix()
		if at >= end {
			t.nextEvent = at
			break
		}
		t.noteStart(change)
		t.current = *change
		t.mostMemory = max(t.mostMemory, change.capacity(size.Memory))
		t.fewestReplicas = min(t.fewestReplicas, change.Size.Replicas)
	}
	for ; t.passedSignals < len(t.history.Signals); t.passedSignals++ {
		signal := &t.history.Signals[t.passedSignals]
		at := signal.Time.Unix()
		if at >= end {
			t.nextEvent = min(t.nextEvent, at)
			break
		}
		if signal.Kill {
			t.lastStart, t.killed = max(t.lastStart, at), true
		}
	}
}

// noteStart records a start if the change restarts the replicas, or starts a service that had none. The change is the one after t.current.
// A change of the CPU or memory request is taken for a restart, unless it is known to be made in place.
func (t *timeline) noteStart(change *Change) {
	from, to, at := t.current.Size, change.Size, change.Time.Unix()
	wakes := t.passedChanges == 0 || from.Replicas == 0
	// A memory request that follows the usage is resized in place, as long as its limit stays.
	onlyFollowsUsage := t.history.limitProtects && t.current.Limits.MemoryBytes == change.Limits.MemoryBytes
	restartsForMemory := from.MemoryBytes != to.MemoryBytes && !onlyFollowsUsage
	switch {
	case wakes && to.Replicas > 0 && t.beginsShortRun():
		t.lastStart = 0 // The start of a short run counts as load.
	case !wakes && (to.Replicas == 0 || t.isInPlace(change)):
		return // The service stops, or its pods keep running.
	case wakes, restartsForMemory:
		t.lastStart = at
	case from.CPUMillis == to.CPUMillis:
		return // No request has changed in a way that restarts a pod.
	case t.history.traits.FollowsLoad:
		// Under this policy the CPU request tracks the load, and is resized in place. Nothing restarts, but the slot with the change had
		// two sizes. Backdate the start, so that only that slot counts as starting.
		t.lastStart = max(t.lastStart, at-minStartTime)
	default:
		t.lastStart = at
	}
	t.afterRaise = change.capacity(size.CPU) > t.current.capacity(size.CPU)
}

// isInPlace reports whether the next change is known to have restarted nothing. That is known in two cases:
//
//   - The change adds or takes back temporary CPU, which is for a surge of load, and leaves the memory request alone.
//   - The service has pods, so each slot says whether a replica was starting (Slot.Starting). Neither the slot of the change nor the
//     next one says so.
func (t *timeline) isInPlace(change *Change) bool {
	isTemporary := change.LastingCPU != CPU{} || change.CPUCause == reason.CPUGivenBack
	if isTemporary && change.Size.MemoryBytes == t.current.Size.MemoryBytes {
		return true
	}
	if !t.history.Pods.Known {
		return false
	}
	slots := t.history.Since(change.Time.Truncate(SlotLength))
	return !slices.ContainsFunc(slots[:min(len(slots), 2)], func(s Slot) bool { return s.Starting })
}

// beginsShortRun reports whether the service stops again within shortRun after the next change.
func (t *timeline) beginsShortRun() bool {
	changes := t.history.Changes[t.passedChanges:]
	isLate := func(c Change) bool { return c.Time.Sub(changes[0].Time) > shortRun }
	end := slices.IndexFunc(changes, func(c Change) bool { return c.Size.Replicas == 0 || isLate(c) })
	return end >= 0 && !isLate(changes[end])
}
