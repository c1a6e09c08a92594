package recommender

import (
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file computes the caps on raises of memory. A service with a leak, or with a cache that fills whatever it gets, asks for more after
// every raise, and would grow until it fills a node. All amounts here are capacities: the memory limit, or else the request.
//
// The caps count from two capacities. The base is what the service had before its present series of raises. The anchor is the last capacity
// that is trusted, mainly because a person chose it or an OOM kill demanded it. Neither is below the owner's size, the last one that a
// person chose. There are three caps:
//
//   - seriesCap is 8 times the base. It caps raises for kills.
//   - capWithoutKill is twice the anchor, within seriesCap. It caps raises for evidence that a cache produces too, such as high usage.
//   - cap is 8 times the anchor, within seriesCap. It caps raises for other evidence, such as thrashing.
//
// For example, a person sets 1Gi, which becomes the anchor. A raise for usage to 1.5Gi begins a series with the base 1Gi. Usage alone can
// now take the service to 2Gi. Then a kill raises it to 2Gi, which becomes the anchor, so usage can take it to 4Gi. The base is still 1Gi,
// so even further kills take it only to 8Gi.
//
// History.Signals has the OOM kills and the refusals, which are requests that the service rejected for lack of memory. Both count as kills.

const (
	maxGrowth            = 8   // times the capacity before the first raise; more is probably a leak, which needs a person
	maxGrowthWithoutKill = 2   // times the capacity that a person or a kill last set; caches fill whatever they get
	busyMemory           = 0.6 // of the capacity; no rule raises memory for less usage than that
	mostHeadroom         = 1.5 // times the usage; no preset rule asks for more
)

// memoryBudget says how far memory may be raised. Nothing of it is stored: each decision computes it anew, by replaying the service's
// signals and changes in the order of their times.
type memoryBudget struct {
	policy  *Policy
	history *History
	advised bool // the policy follows the advice of an outside recommender, and not the usage

	uselessRefusals []Signal // those that more memory would not have prevented; they are not among the history's signals

	capacity       int64  // what the service had at the point that the replay has reached
	ownersCapacity int64  // what a person last chose
	anchor         int64  // what the caps count from: the capacity that a person or a kill last set, at least the owner's
	killFloor      int64  // the least capacity that all kills so far demand
	nearLimitAt    int64  // the limit that the service had when its usage last came near that limit
	thrashedAt     int64  // the limit at which the service last thrashed, because its page cache was too small
	scaleDown      resize // the scale-down from the highest capacity within the last 8 days
	series
}

// series is a series of raises that share one cap. It begins with a kill, or with any raise by Tidemark. It ends when a person sets a size,
// or after 8 days without a kill. The zero value means that no series is under way.
type series struct {
	base           int64 // the capacity before its first raise, or the owner's if that is more
	begun          time.Time
	renewed        time.Time // its beginning, or its latest kill
	killedAt       int64     // the highest capacity at a kill
	loopUntil      time.Time // a kill at a higher capacity before then is a crash loop
	crashLoopFloor int64     // twice the capacity at the latest kill in a crash loop, within the cap
}

// memoryBudget returns the budget as it is now.
func (f *facts) memoryBudget() *memoryBudget {
	if f.cachedBudget == nil {
		f.cachedBudget = newMemoryBudget(f)
	}
	return f.cachedBudget
}

// newMemoryBudget starts from the oldest known capacity. It then replays kills, usage near the limit, thrashing and changes, oldest first.
func newMemoryBudget(f *facts) *memoryBudget {
	h := f.history
	b := &memoryBudget{policy: f.policyForLimits, history: h, advised: f.ruleNeed.Advised, capacity: h.capacity(size.Memory)}
	b.uselessRefusals = f.uselessRefusals
	changes := h.chosenChanges()
	if len(changes) > 0 {
		b.capacity = changes[0].capacity(size.Memory)
	}
	b.ownersCapacity = b.capacity
	// Unless a person is known to have set the oldest size, the owner's size may be h.Original, which a person chose before the history
	// begins.
	if len(changes) > 0 && changes[0].Origin != OriginOwner {
		b.ownersCapacity = max(b.ownersCapacity, h.Original.capacity(size.Memory))
	}
	b.anchor = b.ownersCapacity

	type event struct {
		time  time.Time
		apply func()
	}
	var events []event
	for _, signal := range h.Signals {
		events = append(events, event{replayTime(signal, changes), func() { b.addKill(signal) }})
	}
	for _, signal := range h.NearLimit {
		events = append(events, event{replayTime(signal, changes), func() { b.nearLimitAt = signal.MemoryBytes }})
	}
	for _, incident := range h.incidentsOf(IncidentThrashing, time.Time{}, h.Now) {
		events = append(events, event{replayTime(incident.signal(), changes), func() { b.thrashedAt = incident.MemoryBytes }})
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

// replayTime returns the time at which a signal is replayed. Signals and changes are dated by different clocks, so a raise may be dated a
// little before the signal that caused it. The signal then gets the time of that raise. Otherwise the raise would seem to have no cause,
// and be taken for a person's.
func replayTime(signal Signal, changes []Change) time.Time {
	i, _ := slices.BinarySearchFunc(changes, signal.Time.Add(-resizeTime), func(c Change, t time.Time) int { return c.Time.Compare(t) })
	for i = max(i, 1); i < len(changes) && changes[i].Time.Before(signal.Time); i++ {
		from, to := changes[i-1].capacity(size.Memory), changes[i].capacity(size.Memory)
		// A raise may be so small that a signal at the new capacity is near the old one too.
		if to > max(from, signal.MemoryBytes) && nearly(signal.MemoryBytes, from) {
			return changes[i].Time
		}
	}
	return signal.Time
}

// cap returns the general cap on raises. The cap of the series is not enough for that, because a series ends after 8 days without a kill. A
// program that is wrongly configured to use more memory may report that for ever, and would begin one series after another. So the result
// is also at most eight times the anchor.
func (b *memoryBudget) cap() int64 {
	return min(b.seriesCap(), b.grownFrom(b.anchor))
}

// seriesCap returns the most that the series may reach.
func (b *memoryBudget) seriesCap() int64 { return b.grownFrom(b.base) }

// grownFrom returns how far raises may take a capacity: eight times as far, rounded down to a size that the policy allows. If the policy's
// sizes are so far apart that this leaves no room, one raise of 20 % (clearance) is still allowed.
func (b *memoryBudget) grownFrom(capacity int64) int64 {
	if capacity == 0 {
		return uncapped
	}
	return max(b.policy.roundMemoryDown(maxGrowth*capacity), b.policy.roundUp(size.Memory, times(clearance, capacity)))
}

// capWithoutKill returns the most that the service may get until it is killed.
func (b *memoryBudget) capWithoutKill() int64 {
	return min(b.seriesCap(), b.policy.roundMemoryDown(maxGrowthWithoutKill*b.anchor))
}

// expire forgets the series and the scale-down once they are more than 8 days old.
func (b *memoryBudget) expire(now time.Time) {
	if now.Sub(b.renewed) > Window {
		b.series = series{}
	}
	if now.Sub(b.scaleDown.time) > Window {
		b.scaleDown = resize{}
	}
}

// beginSeries begins a series unless one is under way.
func (b *memoryBudget) beginSeries(base int64, at time.Time) {
	if b.base == 0 {
		b.series = series{base: max(base, b.ownersCapacity), begun: at, renewed: at}
	}
}

// addKill replays a kill or a refusal. It begins or renews the series, and updates the least capacity that the kills demand. That is 20 %
// (clearance) above the limit at the kill. If the service was just raised and is killed again within 30 minutes (crashLoopWindow), it is in
// a crash loop, and needs twice that limit. Both amounts stay within the cap of the series.
func (b *memoryBudget) addKill(signal Signal) {
	limit := signal.MemoryBytes
	b.beginSeries(max(limit, b.capacity), signal.Time)
	b.renewed = signal.Time
	// A full node or a quota may have allowed only a part of the last raise. A kill at that partial size does not show that the whole raise
	// is too little.
	demanded := max(b.killFloor, b.crashLoopFloor)
	hadWholeRaise := limit >= demanded || nearly(limit, demanded)
	b.killFloor = max(b.killFloor, limit, min(times(clearance, limit), b.seriesCap()))
	// The kubelet waits longer before each restart, so small raises would take very long to end a crash loop. Memory is doubled instead.
	restarts := signal.Kill || b.history.exitsWhenFull
	isHigher := limit > b.killedAt && !nearly(limit, b.killedAt)
	isInLoop := restarts && !signal.Time.After(b.loopUntil)
	if isHigher && isInLoop && hadWholeRaise {
		b.crashLoopFloor = min(2*limit, b.seriesCap())
	}
	b.killedAt, b.loopUntil = max(b.killedAt, limit), signal.Time.Add(crashLoopWindow)
}

// addChange replays a change of the memory capacity, and moves the caps according to its cause. A size that somebody chose, or that no cap
// applied to, ends the series and becomes the anchor. A raise for usage or other evidence begins a series, and normally leaves the anchor.
func (b *memoryBudget) addChange(change Change) {
	from, to := b.capacity, change.capacity(size.Memory)
	if to == from {
		return
	}
	switch b.causeOf(&change) {
	case byPerson:
		b.ownersCapacity, b.anchor, b.series = to, to, series{}
	case byUncapped: // No evidence with a cap explains the change. It may be for the policy's minimum or an outside recommender.
		b.anchor, b.series = to, series{}
		// If nothing records what Tidemark asked for at that time, the raise may have been a person's. But a raise that is known to be
		// Tidemark's must not become the owner's size, or the caps would still count from it long after it has been taken back.
		if change.authors[size.Memory] != AuthorTidemark {
			b.ownersCapacity = max(b.ownersCapacity, to)
		}
	case byOverride: // The caps count from a pin (a size set by hand) or a minimum for as long as that lasts.
		b.anchor, b.series = to, series{}
	case byScaleDown:
		b.anchor = min(b.anchor, to)
	case byRevert:
		b.anchor = to
		// The raise has undone a scale-down. End the series if its base was too small. That is so if the series began with the scale-down
		// or later, or if its cap is below the restored size.
		if b.begun.After(b.scaleDown.time.Add(-rolloutTime)) || !b.isWithin(&change, b.seriesCap()) {
			b.series = series{}
		}
	case byKill: // The kill has shown that the memory is needed. The time for a crash loop counts anew from the raise.
		b.anchor = to
		if b.killedAt > 0 {
			b.loopUntil = change.Time.Add(crashLoopWindow)
		}
	case byUsage:
		b.beginSeries(from, change.Time)
		if !b.isWithin(&change, b.capWithoutKill()) {
			// Usage gets beyond this cap only if it grows slowly, so it does not come from a cache.
			b.anchor = to
		}
	case byOtherFloor: // such as a raise for thrashing or an eviction
		b.beginSeries(from, change.Time)
	}
	// Remember the scale-down from the highest capacity, so that a later raise can be recognized as undoing it.
	if to < from && from >= b.scaleDown.from {
		b.scaleDown = resize{change.Time, from, to}
	}
	b.capacity, b.anchor = to, max(b.anchor, b.ownersCapacity)
}
