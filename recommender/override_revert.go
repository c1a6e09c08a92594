package recommender

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/follow"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// When a plan ends, the size from before comes back. That takes nothing that the service had, so the guards against wrong scale-downs
// are not for it, unless the service has come to use the extra. Afterwards the plan is forgotten.

// cacheNoise is by how much resident memory plus page cache may vary without the service having used anything extra.
const cacheNoise = 1.05

// episode is a row of changes of one resource that plans have made.
type episode struct {
	resource     size.Resource
	before       follow.Amount // what the service had until then
	most         int64         // the highest capacity in it
	first, after int           // the range of the Changes
	begin, end   time.Time
	hasNewLimit  bool          // a person has raised the limit meanwhile, and before has that one
	byTeam       follow.Amount // what a team's minimum has raised it to, as far as that has not been given back
	isPinned     bool          // its latest amount is that of a pin, or on the way back from one
	abandoned    *release      // the release for which it has begun, if that is its plan
}

// add notes a step that belongs to the episode.
func (e *episode) add(s step) {
	e.most = max(e.most, s.from.Capacity(), s.to.Capacity())
	switch s.cause() {
	case reason.TeamMinimum:
		e.byTeam, e.isPinned = s.to, false
	case reason.PlanEnded, reason.RolledBack:
		if s.to.Request < e.byTeam.Request {
			e.byTeam = s.to
		}
	default:
		e.isPinned = s.cause() == reason.Pinned
	}
}

// findEpisodes takes the plans that have ended unused out of the history, and notes those whose size the service still has.
func (f *facts) findEpisodes() {
	h := f.history
	for _, r := range size.Resources {
		var open *episode
		var ended []*episode
		for step := range stepsOf(h.lastingChanges(), r) {
			switch {
			case open == nil && step.author() == AuthorPlan && step.cause() != reason.RolledBack: // That only ends one.
				open = &episode{resource: r, before: step.from, first: step.index, after: len(h.Changes), begin: step.change.Time, end: h.Now}
				open.abandoned = f.abandonedRaise(step)
			case open == nil:
			case step.author() == AuthorPerson && step.raisesOnlyLimit():
				open.before.Limit, open.hasNewLimit = step.to.Limit, true // The request is still only lent.
			case !open.goesOnWith(step):
				open = nil
			case step.to == open.before && step.cause() == reason.Pinned && open.byTeam.Request > 0:
				open = nil // An undo has overruled the minimum. That stays in the history, or a second undo would go further back.
			case step.to == open.before:
				open.after, open.end = step.index, step.change.Time
				ended, open = append(ended, open), nil
			}
			if open != nil {
				open.add(step)
			}
		}
		f.underPlan[r] = open
		for _, e := range ended {
			switch {
			case r == size.Replicas: // The replicas of the past say how much usage there should be.
			case e.hasNewLimit, f.hasUsed(e): // It has left a trace.
			default:
				e.erase(h.Changes)
				e.erase(h.lasting)
			}
		}
	}
}

func (s step) raisesOnlyLimit() bool {
	return s.to.Request == s.from.Request && s.to.Limit > s.from.Limit
}

// goesOnWith reports whether a step belongs to the episode. Any other gives the service a size of its own.
func (e *episode) goesOnWith(s step) bool {
	if s.author() == AuthorPlan || s.author() == AuthorTemplate {
		return true
	}
	if e.abandoned != nil && (s.author() != AuthorPerson || s.mayBeFallback()) { // A quota or a node may admit only a part of the raise.
		return !s.raises() && s.to.Request >= e.before.Request
	}
	if s.resource != size.Replicas || s.author() == AuthorPerson {
		return false
	}
	// No rule may size the replicas, so they have to remember where they are going while the guards let them go only a part of the way.
	low, high := min(e.before.Request, s.from.Request), max(e.before.Request, s.from.Request)
	return low < s.to.Request && s.to.Request < high
}

// erase gives the changes of the episode the amount from before.
func (e *episode) erase(changes []Change) {
	for i := e.first; i < e.after; i++ {
		if change := &changes[i]; change.amount(e.resource) != (follow.Amount{}) {
			change.setAmount(e.resource, e.before)
			change.authors[e.resource] = AuthorNone
		}
	}
}

// hasUsed reports whether the size of an episode has made a difference to the service. The history would then be another without it.
func (f *facts) hasUsed(e *episode) bool {
	h := f.history
	slots := e.slotsOf(h)
	switch e.resource {
	case size.Memory:
		return h.hadMemoryTrouble(e) || f.hasUsedMemory(e, slots)
	case size.CPU:
		return h.hasUsedCPU(e, slots)
	default:
		enough := e.before.Request * h.capacity(size.CPU)
		return slices.ContainsFunc(slots, func(s Slot) bool { return s.CPUTotalMillis > enough })
	}
}

func (e *episode) slotsOf(h *History) []Slot {
	slots := h.Since(e.begin.Truncate(SlotLength))
	return slots[:len(slots)-len(slotsFrom(slots, e.end.Unix()+1))]
}

// exceeds reports whether some usage was above the capacity from before. A single row that was even above what the service had is taken
// for a wrong one.
func (e *episode) exceeds(slots []Slot, usage func(*Slot) int64) bool {
	hasOddRow := false
	for i := range slots {
		switch used := usage(&slots[i]); {
		case used <= e.before.Capacity():
		case used > e.most && !hasOddRow:
			hasOddRow = true
		default:
			return true
		}
	}
	return false
}

// isMeasured reports whether enough of the usage in the episode is known to tell what the service has used.
func (e *episode) isMeasured(h *History) bool {
	const lag = 3 // slots that may not be complete or stored yet
	measured := 0
	for _, slot := range e.slotsOf(h) {
		measured += int(min(1, slot.replicas(e.resource)))
	}
	return 2*(measured+lag) >= int(min(e.end.Sub(e.begin), Window)/SlotLength)
}

func (e *episode) contains(t time.Time) bool { return t.After(e.begin) && !t.After(e.end) }

func (h *History) hadMemoryTrouble(e *episode) bool {
	if slices.ContainsFunc(slices.Concat(h.Signals, h.NearLimit), func(s Signal) bool { return e.contains(s.Time) }) {
		return true
	}
	return slices.ContainsFunc(h.Trouble, func(t Trouble) bool { return !t.Kind.IsCPU() && e.contains(t.Time) })
}

func (f *facts) hasUsedMemory(e *episode, slots []Slot) bool {
	h, had := f.history, e.before.Capacity()
	hasGrown := func(s Setting) bool {
		isNew := s.FromEngine && e.contains(s.Time)
		return isNew && s.Bytes > had
	}
	older := slices.DeleteFunc(slices.Clone(h.OlderUsage), func(s Slot) bool { return !e.contains(time.Unix(s.Start, 0)) })
	if slices.ContainsFunc(h.Settings, hasGrown) || e.exceeds(append(older, slots...), func(s *Slot) int64 { return s.MemoryBytes }) {
		return true
	}
	if !f.keepsCache() {
		return false
	}
	usual := had // The peaks of the two parts are from different moments, so their sum may have been above the size before.
	for _, s := range h.Since(e.begin.Add(-day)) {
		if s.Start+slotSeconds > e.begin.Unix() {
			break
		}
		usual = max(usual, min(s.MemoryBytes, had)+s.CacheBytes)
	}
	return slices.ContainsFunc(slots, func(s Slot) bool { return min(s.MemoryBytes, had)+s.CacheBytes > times(cacheNoise, usual) })
}

func (h *History) hasUsedCPU(e *episode, slots []Slot) bool {
	if h.hadTemporaryCPU(e.begin, e.end) {
		return true
	}
	if slices.ContainsFunc(h.Trouble, func(t Trouble) bool { return t.Kind.IsCPU() && e.contains(t.Time) }) {
		return true
	}
	wasThrottled := slices.ContainsFunc(slots, func(s Slot) bool { return s.ThrottledSeconds >= atLimitThrottled })
	return wasThrottled || e.exceeds(slots, func(s *Slot) int64 { return s.CPUMillis })
}

// hasStartedSince reports whether a replica has started after a time. A start in the same slot shows only 20 minutes later, as it cannot
// be told from one just before.
func (h *History) hasStartedSince(since time.Time) bool {
	if slices.ContainsFunc(h.Starts, func(slot time.Time) bool { return slot.Sub(since) > StartTime-SlotLength }) {
		return true
	}
	slots := h.Since(since.Truncate(SlotLength))
	for i := 1; i < len(slots); i++ {
		if slots[i].Starting && !slots[i-1].Starting {
			return true
		}
	}
	return false
}

// findWayBack pins each resource whose plan has ended unused to its amount from before. The history is the one that the facts were made
// from, and decide is asked what the service would have without its plans.
func (f *facts) findWayBack(original *History, decide func(*History) Decision) {
	var over []*episode
	for _, e := range f.underPlan {
		if e != nil && f.isOver(e) && f.mayUndo(e) {
			over = append(over, e)
		}
	}
	if len(over) == 0 {
		return
	}
	without := f.without(original, over)
	without.Pins = nil
	wanted := decide(without).Target
	var goesBack [3]bool
	for _, e := range over {
		r, has := e.resource, f.history.Current.Get(e.resource)
		wouldHaveGrown := has > e.before.Request && wanted.Get(r) > e.before.Request
		wouldHaveShrunk := has < e.before.Request && wanted.Get(r) < e.before.Request
		if !wouldHaveGrown && !wouldHaveShrunk { // Otherwise the ordinary change goes straight to where it would be.
			goesBack[r] = true
		}
	}
	staysUnderPlan := func(r size.Resource) bool { return f.underPlan[r] != nil && !goesBack[r] }
	for _, e := range over {
		if r := e.resource; !slices.ContainsFunc(f.policy.movingWith(r), staysUnderPlan) { // Coupled resources go back together.
			back := f.wayBack(e, f.plannedAmount(r))
			back.AtLeast = f.hasUsed(e) // It was short under a pin, and may need even more than it had.
			back.isPartial = e.abandoned != nil
			back.beside, f.pins[r] = f.pins[r], back
		}
	}
}

// isOver reports whether no plan asks for the size of an episode any more.
func (f *facts) isOver(e *episode) bool {
	r, has := e.resource, f.history.Current.Get(e.resource)
	if f.exactPin(r) != nil || !f.mayPlan(r) {
		return false
	}
	if r == size.CPU && f.followsLoad(r) && !f.hasMinimumEnded(r) {
		return false // It has no size from before.
	}
	if has > e.before.Request && f.policy.roundUp(r, f.plannedAmount(r)) >= has {
		return false // A plan still asks for it.
	}
	if f.policy.coupled() && f.policy.roundUp(r, e.before.Request) == has {
		return false // The policy has no size that is nearer.
	}
	return f.policy.teamsMin(r) <= max(has, e.before.Request) // Otherwise the next change is a raise for that minimum.
}

// mayUndo reports whether the service would do as well with the amount from before an episode as it did then.
func (f *facts) mayUndo(e *episode) bool {
	h := f.history
	if e.hasTakenAway(h) {
		return true // Whatever has happened since, it does no harm to get that back.
	}
	hasMoreMemory := e.resource == size.Memory && h.capacity(size.Memory) > e.before.Capacity()
	startMatters := !f.hasMinimumEnded(e.resource) || f.settingMayFollow() // Under a team's minimum, every service starts sooner or later.
	if e.abandoned != nil {
		startMatters = false // A rollback starts replicas with the extra. Those that may count on it keep it until they restart.
	}
	if hasMoreMemory && startMatters && h.hasStartedSince(e.begin) {
		return false // A heap or a cache may have been sized for the extra.
	}
	// A minimum usually comes with a release, and a start in its first minutes shows only later.
	mayHideStart := f.hasMinimumEnded(e.resource) && h.Now.Sub(e.begin) < StartTime+SlotLength
	if hasMoreMemory && mayHideStart && f.settingNeedsRestart() {
		return false
	}
	if h.Current.Get(e.resource) > e.before.Request && !e.isMeasured(h) {
		return false
	}
	return e.before.Request > 0 && !f.hasUsed(e)
}

// hasTakenAway reports whether a pin has left the service with less than it had.
func (e *episode) hasTakenAway(h *History) bool {
	now := Change{Size: h.Current, Limits: h.Limits}
	has := now.amount(e.resource)
	return has.Request < e.before.Request && !has.Exceeds(e.before)
}

// without returns the history that the facts were made from, as if some episodes had not happened.
func (f *facts) without(original *History, episodes []*episode) *History {
	h := *original
	h.Changes = slices.Clone(f.history.Changes)
	for _, e := range episodes {
		e.erase(h.Changes)
		now := Change{Size: h.Current, Limits: h.Limits}
		now.setAmount(e.resource, e.before)
		h.Current, h.Limits = now.Size, now.Limits
	}
	return &h
}

// wayBack returns the pin that ends an episode. It goes no lower than an amount, such as what other plans ask for.
func (f *facts) wayBack(e *episode, least int64) *Pin {
	r, pin := e.resource, &Pin{Start: f.history.Now, endsPlan: true}
	pin.Size.Set(r, max(e.before.Request, least))
	if r != size.Replicas && least <= e.before.Request {
		pin.Limits.Set(r, e.before.Limit)
	}
	pin.Reason = fmt.Sprintf("%s, and before %s it had %s", f.describeEnd(r), Date(e.begin), Amount(r, e.before.Request))
	return pin
}

// describeEnd says which plan for a resource has ended.
func (f *facts) describeEnd(r size.Resource) string {
	switch {
	case f.endCode(r) == reason.RolledBack:
		return "it was raised for the release " + f.underPlan[r].abandoned.Name + ", which has been rolled back"
	case !f.hasMinimumEnded(r):
		return "a pin or the policy's hours have ended"
	case f.policy.teamsMin(r) > 0:
		return "its team has lowered its minimum to " + Amount(r, f.policy.teamsMin(r))
	default:
		return "its team no longer asks for " + Amount(r, f.underPlan[r].byTeam.Request)
	}
}

// endCode returns the cause of the way back of a resource.
func (f *facts) endCode(r size.Resource) string {
	if e := f.underPlan[r]; e != nil && e.abandoned != nil {
		return reason.RolledBack
	}
	return reason.PlanEnded
}

// endsPlan reports whether a resource is on its way back from a plan.
func (f *facts) endsPlan(r size.Resource) bool { return f.pins[r] != nil && f.pins[r].endsPlan }

// returnUnsized has a resource that the rule does not size go back also if the service has used it. Nothing else would lower the
// replicas that it has got for a sale. That is an ordinary change, with all its guards.
func (f *facts) returnUnsized() {
	for r, e := range f.underPlan {
		if r := size.Resource(r); e != nil && !f.ruleSizes(r) {
			f.isReturning[r] = true
			before := e.before.Request
			f.rule.Set(r, before, fmt.Sprintf("its rule does not size %s, and before a pin or a minimum it had %s", r, Amount(r, before)))
		}
	}
}

func (p *Policy) withoutMinimums() *Policy {
	without := *p
	without.MinHours = nil
	return &without
}
