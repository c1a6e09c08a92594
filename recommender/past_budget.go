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
	mostHeadroom         = 1.5 // times the usage; no profile asks for more
)

// budget says how far memory may be raised, whatever asks for it. It is computed anew for each decision, by going through
// the signals and changes in their order. All amounts are capacities.
//
// A series of raises begins with a kill, or with any raise of ours. It ends when a person sets a size, or after 8 days without a kill.
type budget struct {
	policy  *Policy
	history *History
	advised bool // the rule passes on what somebody has asked for

	capacity int64  // at the point that the replay has reached
	owners   int64  // what a person last chose
	anchor   int64  // what a person or a kill last set, and never less than the owner's size
	floor    int64  // what all kills so far demand
	nearAt   int64  // the limit of the latest near-limit signal
	thrashAt int64  // the limit at which it last thrashed
	lowered  resize // the scale-down from the highest capacity within the last 8 days
	series
}

// series is a series of raises. The zero value means that none is under way.
type series struct {
	base      int64 // before its first raise, or the owner's size if that is more
	begun     time.Time
	renewed   time.Time // its beginning, or its latest kill
	killedAt  int64     // the highest capacity at a kill
	loopUntil time.Time // a kill at a higher capacity before then is a crash loop
	doubled   int64     // what the crash loop demands
}

// budget returns the budget as it is now.
func (f *facts) budget() *budget {
	if f.cachedBudget == nil {
		f.cachedBudget = newBudget(f)
	}
	return f.cachedBudget
}

func newBudget(f *facts) *budget {
	h := f.history
	b := &budget{policy: f.policyForLimits, history: h, advised: f.rule.Advised, capacity: h.capacity(size.Memory)}
	changes := h.chosenChanges()
	if len(changes) > 0 {
		b.capacity = changes[0].capacity(size.Memory)
	}
	b.owners = b.capacity
	if len(changes) > 0 && changes[0].Origin != OriginOwner {
		b.owners = max(b.owners, h.Original.capacity(size.Memory))
	}
	b.anchor = b.owners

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

// cap returns the most that any evidence may ask for. A series ends after 8 days, but a wrong setting may be reported for ever. So
// only kills take a service beyond eight times its anchor.
func (b *budget) cap() int64 {
	return min(b.seriesCap(), b.grownFrom(b.anchor))
}

// seriesCap returns the most that the series may reach.
func (b *budget) seriesCap() int64 { return b.grownFrom(b.base) }

// grownFrom returns how far raises may take a capacity. One raise is always allowed, however coarse the policy's sizes are.
func (b *budget) grownFrom(capacity int64) int64 {
	if capacity == 0 {
		return uncapped
	}
	return max(b.policy.roundMemoryDown(maxGrowth*capacity), b.policy.roundUp(size.Memory, times(clearance, capacity)))
}

// capWithoutKill returns the most that the service may get until it is killed.
func (b *budget) capWithoutKill() int64 {
	return min(b.seriesCap(), b.policy.roundMemoryDown(maxGrowthWithoutKill*b.anchor))
}

func (b *budget) expire(now time.Time) {
	if now.Sub(b.renewed) > Window {
		b.series = series{}
	}
	if now.Sub(b.lowered.time) > Window {
		b.lowered = resize{}
	}
}

// begin begins a series unless one is under way.
func (b *budget) begin(base int64, at time.Time) {
	if b.base == 0 {
		b.series = series{base: max(base, b.owners), begun: at, renewed: at}
	}
}

// addKill adds a kill or a refusal.
func (b *budget) addKill(signal Signal) {
	had := b.history.MemoryAt(signal)
	b.begin(max(had, b.capacity), signal.Time)
	b.renewed = signal.Time
	// A full node or a quota may have allowed only a part of the last raise. A kill there does not show that all of it is too little.
	demanded := max(b.floor, b.doubled)
	hadWholeRaise := had >= demanded || nearly(had, demanded)
	b.floor = max(b.floor, had, min(times(clearance, had), b.seriesCap()))
	restarts := signal.Kill || b.history.exitsWhenFull // and waits longer each time, so small raises would take very long
	isHigher := had > b.killedAt && !nearly(had, b.killedAt)
	isInLoop := restarts && !signal.Time.After(b.loopUntil)
	if isHigher && isInLoop && hadWholeRaise {
		b.doubled = min(2*had, b.seriesCap())
	}
	b.killedAt, b.loopUntil = max(b.killedAt, had), signal.Time.Add(crashLoopWindow)
}

// addChange moves the caps as the cause of a change demands.
func (b *budget) addChange(change Change) {
	from, to := b.capacity, change.capacity(size.Memory)
	if to == from {
		return
	}
	switch b.causeOf(&change) {
	case byPerson:
		b.owners, b.anchor, b.series = to, to, series{}
	case byUncapped:
		b.anchor, b.series = to, series{}
		// Without a record of its targets, as in the oldest stored history, a raise may have been a person's. One that is known to be ours
		// must not become the owner's size, or the caps would still count from it when it has long been taken back.
		if change.authors[size.Memory] != AuthorTidemark {
			b.owners = max(b.owners, to)
		}
	case byPlan: // The caps count from it for as long as it lasts.
		b.anchor, b.series = to, series{}
	case byScaleDown:
		b.anchor = min(b.anchor, to)
	case byRevert:
		b.anchor = to
		if b.begun.After(b.lowered.time.Add(-rolloutTime)) || !b.isWithin(&change, b.seriesCap()) { // It counted from a size that was too small.
			b.series = series{}
		}
	case byKill:
		b.anchor = to
		if b.killedAt > 0 {
			b.loopUntil = change.Time.Add(crashLoopWindow)
		}
	case byUsage:
		b.begin(from, change.Time)
		if !b.isWithin(&change, b.capWithoutKill()) { // it grows slowly, so it is no cache
			b.anchor = to
		}
	case byOtherFloor:
		b.begin(from, change.Time)
	}
	if to < from && from >= b.lowered.from {
		b.lowered = resize{change.Time, from, to}
	}
	b.capacity, b.anchor = to, max(b.anchor, b.owners)
}
