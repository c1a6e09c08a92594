package recommender

import (
	"iter"
	"math"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// A service is taken to be busy starting for half an hour, and then for as long as CPU is at its limit, but not for more than
// a day. An answer that took that for load would cause the next start. Times are in seconds.
const (
	settleTime   = int64(StartTime / time.Second)
	maxStartTime = 24 * 60 * 60
)

// shortRun is the longest run of a job whose start counts as load. Little else would be left, and no resize causes that start.
const shortRun = 2 * time.Hour

// stretch describes a service during some slots in a row.
type stretch struct {
	cpuLimit       int64 // at the end: the request if limits are unknown, and 0 if there is none
	mostCPU        int64 // that a replica of this size can use
	mostMemory     int64 // the highest capacity that the service had
	fewestReplicas int64 // that it had
	killed         bool  // a replica was killed
	settled        bool  // it began long enough after the latest start
	starting       bool  // the service has been busy with nothing else since then
	afterRaise     bool  // that start came with more CPU
}

// stretches yields the slots in groups, oldest first. Slots without a change or a kill form one group, as nearly all do.
func (h *History) stretches(slots []Slot) iter.Seq2[*stretch, []Slot] {
	return func(yield func(*stretch, []Slot) bool) {
		t := timeline{history: h}
		t.starting, t.wasBusy = true, true // as the first slot may be in the middle of a start
		t.current = Change{Size: h.Current, Limits: h.Limits}
		if len(h.Changes) > 0 { // before the first change we know of, the service had what it got then
			t.current = h.Changes[0]
		}
		for slots := slots; len(slots) > 0; {
			same := t.enter(slots)
			if !yield(&t.stretch, slots[:same]) {
				return
			}
			slots = slots[same:]
		}
	}
}

// timeline is the place in the history that stretches has come to.
type timeline struct {
	stretch

	history          *History
	current          Change // at the end of the slot
	changes, signals int    // that had happened by the end of the slot
	next             int64  // Unix time of the first one after that
	started          int64  // Unix time of the latest start by then
	wasBusy          bool   // CPU was at its limit in the slot before, or that is not known
	above            int    // settled slots with more CPU than it had, while starting; two of them say that it has no limit
}

// enter goes on to the first of the slots, and returns how many of them are like it.
func (t *timeline) enter(slots []Slot) int {
	slot := &slots[0]
	end := slot.Start + slotSeconds
	t.mostMemory, t.fewestReplicas, t.killed = t.current.capacity(size.Memory), t.current.Size.Replicas, false
	happened := t.next < end
	if happened {
		t.pass(end)
	}
	t.cpuLimit = t.current.cpuLimit()
	t.mostCPU = math.MaxInt64
	if had := t.current.capacity(size.CPU); had > 0 {
		t.mostCPU = int64(atLimitTo * float64(had))
	}
	t.settled = slot.Start >= t.started+settleTime
	if t.settled && t.starting && slot.CPUMillis > t.mostCPU {
		t.above++
	}
	isLongAgo := slot.Start >= t.started+maxStartTime
	isBusy := slot.atLimit(t.cpuLimit)
	t.starting = !t.settled || t.starting && !isLongAgo && t.above < 2 && isBusy && t.wasBusy
	t.wasBusy = isBusy || slot.CPUReplicas == 0
	if happened || t.starting {
		return 1
	}
	return len(slots) - len(slotsFrom(slots, t.next-slotSeconds+1))
}

// pass goes past the changes and signals before the given time.
func (t *timeline) pass(end int64) {
	t.next = math.MaxInt64
	for ; t.changes < len(t.history.Changes); t.changes++ {
		change := &t.history.Changes[t.changes]
		at := change.Time.Unix()
		if at >= end {
			t.next = at
			break
		}
		t.noteStart(change)
		t.current = *change
		t.mostMemory = max(t.mostMemory, change.capacity(size.Memory))
		t.fewestReplicas = min(t.fewestReplicas, change.Size.Replicas)
	}
	for ; t.signals < len(t.history.Signals); t.signals++ {
		signal := &t.history.Signals[t.signals]
		at := signal.Time.Unix()
		if at >= end {
			t.next = min(t.next, at)
			break
		}
		if signal.Kill {
			t.started, t.killed = max(t.started, at), true
		}
	}
}

// noteStart notes whether the replicas start anew with the next change.
func (t *timeline) noteStart(change *Change) {
	from, to, at := t.current.Size, change.Size, change.Time.Unix()
	wakes := t.changes == 0 || from.Replicas == 0
	switch {
	case wakes && to.Replicas > 0 && t.endsSoon():
		t.started = 0
	case !wakes && (to.Replicas == 0 || t.isInPlace(change)):
		return
	case wakes || from.MemoryBytes != to.MemoryBytes && (!t.history.limitProtects || t.current.Limits.MemoryBytes != change.Limits.MemoryBytes):
		t.started = at
	case from.CPUMillis == to.CPUMillis:
		return
	case t.history.traits.FollowsLoad: // nothing restarts, but the slot with the change had two sizes
		t.started = max(t.started, at-settleTime)
	default:
		t.started = at
	}
	t.afterRaise = change.capacity(size.CPU) > t.current.capacity(size.CPU)
}

// isInPlace reports whether the next change is known to have restarted nothing. Sources report the starts of pods that have a CPU
// limit.
func (t *timeline) isInPlace(change *Change) bool {
	isTemporary := change.LastingCPU != CPU{} || change.CPUCause == reason.CPUGivenBack
	if isTemporary && change.Size.MemoryBytes == t.current.Size.MemoryBytes {
		return true
	}
	if !t.history.Pods.Known || change.Limits.CPUMillis == 0 {
		return false
	}
	slots := t.history.Since(change.Time.Truncate(SlotLength))
	return !slices.ContainsFunc(slots[:min(len(slots), 2)], func(s Slot) bool { return s.Starting })
}

// endsSoon reports whether the next change begins a short run.
func (t *timeline) endsSoon() bool {
	changes := t.history.Changes[t.changes:]
	isLate := func(c Change) bool { return c.Time.Sub(changes[0].Time) > shortRun }
	end := slices.IndexFunc(changes, func(c Change) bool { return c.Size.Replicas == 0 || isLate(c) })
	return end >= 0 && !isLate(changes[end])
}
