package recommender

import (
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/size"
)

const (
	maxGrowth            = 8   // times the capacity before the first raise; beyond that it is a leak, which needs a person
	maxGrowthWithoutKill = 2   // times the capacity that a person or a kill last set; caches fill whatever they get
	busyMemory           = 0.6 // of the capacity; no rule raises it for less usage than that
)

// budget says how far memory may be raised for OOM kills and before them. It is computed anew for each decision, by going through
// the signals and changes in their order. All amounts are capacities.
//
// A series of raises begins with a kill, or with a raise before one. It ends when a person sets a size, or after 8 days without a kill.
type budget struct {
	policy  *Policy
	history *History

	capacity int64 // at the point that the replay has reached
	anchor   int64 // what a person or a kill last set
	floor    int64 // what all kills so far demand
	nearAt   int64 // the limit of the latest near-limit signal
	thrashAt int64 // the limit at which it last thrashed
	series
}

// series is a series of raises. The zero value means that none is under way.
type series struct {
	base      int64     // before its first raise
	renewed   time.Time // its beginning, or its latest kill
	killedAt  int64     // the highest capacity at a kill
	loopUntil time.Time // a kill at a higher capacity before then is a crash loop
	doubled   int64     // what the crash loop demands
}

// budget returns the budget as it is now.
func (d *draft) budget() *budget {
	if d.cachedBudget == nil {
		d.cachedBudget = newBudget(d.policy, d.history)
	}
	return d.cachedBudget
}

func newBudget(p *Policy, h *History) *budget {
	b := &budget{policy: p, history: h, capacity: h.capacity(size.Memory)}
	changes := h.chosenChanges()
	if len(changes) > 0 {
		b.capacity = changes[0].capacity(size.Memory)
	}
	b.anchor = b.capacity

	type event struct {
		time  time.Time
		apply func()
	}
	var events []event
	for _, signal := range h.Signals {
		events = append(events, event{h.replayTime(signal, changes), func() { b.addKill(signal) }})
	}
	for _, signal := range h.NearLimit {
		events = append(events, event{h.replayTime(signal, changes), func() { b.nearAt = h.MemoryAt(signal) }})
	}
	for _, trouble := range h.troubleOf(TroubleThrashing, time.Time{}, h.Now) {
		signal := trouble.signal()
		events = append(events, event{h.replayTime(signal, changes), func() { b.thrashAt = h.MemoryAt(signal) }})
	}
	for _, change := range changes {
		events = append(events, event{change.Time, func() { b.addChange(change) }})
	}
	slices.SortStableFunc(events, func(a, b event) int { return a.time.Compare(b.time) })
	for _, event := range events {
		b.expire(event.time)
		event.apply()
	}
	b.expire(h.Now)
	return b
}

// replayTime returns the time of a signal, or that of the raise which it has caused if that is dated a little earlier. Their times
// come from different clocks, and a raise without a cause would pass for a person's.
func (h *History) replayTime(signal Signal, changes []Change) time.Time {
	i, _ := slices.BinarySearchFunc(changes, signal.Time.Add(-resizeTime), func(c Change, t time.Time) int { return c.Time.Compare(t) })
	for i = max(i, 1); i < len(changes) && changes[i].Time.Before(signal.Time); i++ {
		from := changes[i-1].capacity(size.Memory)
		if changes[i].capacity(size.Memory) > from && nearly(h.MemoryAt(signal), from) {
			return changes[i].Time
		}
	}
	return signal.Time
}

// cap returns the most that the series may reach. One raise is always allowed, however coarse the policy's sizes are.
func (b *budget) cap() int64 {
	if b.base == 0 {
		return size.MaxMemoryBytes
	}
	return max(b.policy.roundMemoryDown(maxGrowth*b.base), b.policy.roundUp(size.Memory, times(oomBumpRatio, b.base)))
}

// capWithoutKill returns the most that the service may get until it is killed.
func (b *budget) capWithoutKill() int64 {
	return min(b.cap(), b.policy.roundMemoryDown(maxGrowthWithoutKill*b.anchor))
}

func (b *budget) expire(now time.Time) {
	if now.Sub(b.renewed) > Window {
		b.series = series{}
	}
}

// begin begins a series unless one is under way.
func (b *budget) begin(base int64, at time.Time) {
	if b.base == 0 {
		b.series = series{base: base, renewed: at}
	}
}

// addKill adds a kill or a refusal.
func (b *budget) addKill(signal Signal) {
	had := b.history.MemoryAt(signal)
	b.begin(max(had, b.capacity), signal.Time)
	b.renewed = signal.Time
	b.floor = max(b.floor, had, min(times(oomBumpRatio, had), b.cap()))
	restarts := signal.Kill || b.history.exitsWhenFull // and waits longer each time, so small raises would take very long
	if restarts && had > b.killedAt && !nearly(had, b.killedAt) && !signal.Time.After(b.loopUntil) {
		b.doubled = min(2*had, b.cap())
	}
	b.killedAt, b.loopUntil = max(b.killedAt, had), signal.Time.Add(crashLoopWindow)
}

// addChange finds out who made a change. Unless the source knows, it was a person if Decide would not have asked for it.
func (b *budget) addChange(change Change) {
	from, to := b.capacity, change.capacity(size.Memory)
	b.capacity = to
	within := func(most int64) bool {
		return to <= most || to == change.Size.MemoryBytes+b.policy.limitGap(size.Memory) && change.Size.MemoryBytes <= most
	}
	isForUsage := to > from && within(b.policy.roundUp(size.Memory, from+from/2)) && b.wasBusy(change.Time, from)
	// In a crash loop, kills and sizes may be reported out of order, so the kill behind a raise need not have come yet.
	isForKill := change.Time.Before(b.loopUntil) && !isForUsage || from < b.floor && within(b.policy.roundUp(size.Memory, 2*b.floor))
	isForThrashing := to > from && from >= b.floor && nearly(b.thrashAt, from) && within(b.policy.roundUp(size.Memory, times(thrashingBumpRatio, from)))
	switch {
	case to == from:
	case change.Origin == OriginOwner:
		b.anchor, b.series = to, series{}
	case to < from && to >= b.floor:
		b.anchor = min(b.anchor, to)
	case isForThrashing:
		b.begin(from, change.Time)
	case to > from && within(b.cap()) && isForKill:
		b.anchor = to
		if b.killedAt > 0 {
			b.loopUntil = change.Time.Add(crashLoopWindow)
		}
	case within(b.cap()) && isForUsage:
		b.begin(from, change.Time)
		if !within(b.capWithoutKill()) { // it grows slowly, so it is no cache
			b.anchor = to
		}
	default:
		b.anchor, b.series = to, series{}
	}
}

// wasBusy reports whether the usage before a time may have been the reason to raise a capacity.
func (b *budget) wasBusy(before time.Time, capacity int64) bool {
	if nearly(b.nearAt, capacity) || b.history.Now.Sub(before) > Window-24*time.Hour { // that usage is no longer known
		return true
	}
	return slices.ContainsFunc(b.history.Usage, func(slot Slot) bool {
		return slot.Start <= before.Unix() && slot.MemoryBytes > times(busyMemory, capacity)
	})
}
