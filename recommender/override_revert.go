package recommender

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/follow"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file takes a service back to its earlier size when an override ends. An override is a pin, a minimum for certain hours or a team's
// minimum. A raise for a release that has since been rolled back is treated in the same way.
//
// Suppose that a service has 2 GiB, and is pinned to 8 GiB for a sale. When the pin ends, the service gets its 2 GiB back at once. This
// revert takes away nothing that the service had before, so the guardrails against wrong scale-downs do not apply to it. The exception is a
// service that has come to use the extra, which is the 6 GiB that the override has added. Such a service is scaled down in the ordinary
// way.
//
// No state is stored for this. Each decision works it out from the past sizes:
//  1. findOverridePeriods finds the period in which overrides have set each resource. In the example, it began with the raise to 8 GiB, and
//     stays open for as long as the service has them, even after the pin has ended.
//  2. revertEndedOverrides asks three questions about an open period. Does no override ask for the amount any more (isOver)? Is the earlier
//     amount still safe (mayRevert), which mainly means that the extra is unused (hasUsedExtra)? Would the service have stayed at 2 GiB or
//     less without the override?
//  3. If all answers are yes, the recommender makes a pin of its own at 2 GiB (newRevertPin). The code for pins then carries out the
//     revert.
//  4. Once the service is back at 2 GiB, the period has ended. If the extra was unused, findOverridePeriods erases the period from the copy
//     of the history that decisions read, as if it had never happened.
//
// A pin is a size that a person has chosen. A slot is ten minutes of usage. Capacity is the limit, or else the request. A setting is the
// configured heap or cache of the engine, the program in the container.

// cacheNoise is the factor by which resident memory plus page cache may exceed its earlier level before the extra counts as used.
const cacheNoise = 1.05

// overridePeriod is a time in which overrides have set one resource. It begins with the first change for an override. It ends when the
// resource is back at its earlier amount, and until then its end is the present.
type overridePeriod struct {
	resource     size.Resource
	before       follow.Amount // what the service had before the period
	first, after int           // the period is History.Changes[first:after]
	begin, end   time.Time
	hasNewLimit  bool          // a person has raised the limit during the period, and before.Limit is that new limit
	byTeam       follow.Amount // what a team's minimum has raised the resource to, or less after a partial revert
	isPinned     bool          // the latest change was for a pin, or a part of the revert after one
	abandoned    *release      // the rolled-back release whose raise began the period, or nil
}

// add notes a step, which is one change of the resource, as a part of the period.
func (period *overridePeriod) add(s resourceChange) {
	switch s.cause() {
	case reason.TeamMinimum:
		period.byTeam, period.isPinned = s.to, false
	case reason.PlanEnded, reason.RolledBack: // The step is a revert, or a part of one.
		if s.to.Request < period.byTeam.Request {
			period.byTeam = s.to
		}
	default:
		period.isPinned = s.cause() == reason.Pinned
	}
}

// findOverridePeriods goes through the past changes of each resource. It notes the period that is still open, in which the service still
// has an amount from an override. It erases from the history each period that has ended without the service using the extra.
func (f *facts) findOverridePeriods() {
	h := f.history
	for _, r := range size.Resources {
		var open *overridePeriod
		var ended []*overridePeriod
		for step := range changesOf(h.lastingChanges(), r) {
			switch {
			case open == nil && step.author() == AuthorOverride && !reason.IsRevert(step.cause()): // A revert only ends a period.
				open = &overridePeriod{resource: r, before: step.from, first: step.index, after: len(h.Changes), begin: step.change.Time, end: h.Now}
				open.abandoned = h.rollbacks.abandonedRaise(step)
			case open == nil: // an ordinary change outside any period
			case step.author() == AuthorPerson && step.raisesOnlyLimit():
				open.before.Limit, open.hasNewLimit = step.to.Limit, true // The request is still that of the override.
			case !open.continuesWith(step):
				open = nil
			case step.to == open.before && step.cause() == reason.Pinned && open.byTeam.Request > 0:
				// `tidemark undo` has overruled a team's minimum with a pin. The period is not erased, because a second undo would then
				// miss the raise for that minimum, and go back to an even earlier size.
				open = nil
			case step.to == open.before: // The resource is back at its earlier amount.
				open.after, open.end = step.index, step.change.Time
				ended, open = append(ended, open), nil
			}
			if open != nil {
				open.add(step)
			}
		}
		f.overridePeriods[r] = open
		if len(ended) > 0 { // Other decisions about the service start from the same changes.
			h.Changes, h.lasting = slices.Clone(h.Changes), slices.Clone(h.lasting)
		}
		for _, period := range ended {
			switch {
			case r == size.Replicas: // Past replicas stay, as they say how much usage should have been reported.
			case period.hasNewLimit, f.hasUsedExtra(period): // The period has had an effect that outlasts it.
			default:
				period.erase(h.Changes)
				period.erase(h.lasting) // the copy of the changes that leaves out temporary CPU
			}
		}
	}
}

func (rc resourceChange) raisesOnlyLimit() bool {
	return rc.to.Request == rc.from.Request && rc.to.Limit > rc.from.Limit
}

// continuesWith reports whether a step belongs to the period. After any other step, the amount no longer comes from an override, so there
// is nothing left to revert.
func (period *overridePeriod) continuesWith(s resourceChange) bool {
	// AuthorTemplate means that new pods fell back to the size in their template, which nobody chose.
	if s.author() == AuthorOverride || s.author() == AuthorTemplate {
		return true
	}
	// A quota or a node may admit only a part of the raise for a release, so a step down towards the earlier amount belongs to the period
	// too, unless a person is known to have made it.
	if period.abandoned != nil && (s.author() != AuthorPerson || s.mayBeFallback()) {
		return !s.raises() && s.to.Request >= period.before.Request
	}
	if s.resource != size.Replicas || s.author() == AuthorPerson {
		return false
	}
	// The guardrails may let the replicas go back only in several steps. The period has to stay open during those steps. There
	// may be no rule that sizes the replicas, and then only the period says how many there should be.
	low, high := min(period.before.Request, s.from.Request), max(period.before.Request, s.from.Request)
	return low < s.to.Request && s.to.Request < high
}

// erase rewrites the changes of the period, so that the resource seems to have had its earlier amount throughout. It skips a change in
// which the service had no size at all.
func (period *overridePeriod) erase(changes []Change) {
	for i := period.first; i < period.after; i++ {
		if change := &changes[i]; change.amount(period.resource) != (follow.Amount{}) {
			change.setAmount(period.resource, period.before)
			change.authors[period.resource] = AuthorNone
		}
	}
}

// hasUsedExtra reports whether the amount during a period has made a difference to the service: its usage went beyond the earlier amount,
// or it ran short. For replicas, the test is whether the earlier replicas would have had enough CPU. If the amount has made a difference,
// the history would not be the same without the period.
func (f *facts) hasUsedExtra(period *overridePeriod) bool {
	h := f.history
	slots := period.slotsOf(h)
	switch period.resource {
	case size.Memory:
		return h.hadMemoryIncident(period) || f.hasUsedMemory(period, slots)
	case size.CPU:
		return h.hasUsedCPU(period, slots)
	default:
		enough := period.before.Request * h.capacity(size.CPU)
		return slices.ContainsFunc(slots, func(s Slot) bool { return s.CPUTotalMillis > enough })
	}
}

// sizeBefore returns the whole size that the service had when the period began.
func (period *overridePeriod) sizeBefore(h *History) size.Size {
	return h.lastingChanges()[period.first-1].Size
}

// slotsOf returns the usage during the period.
func (period *overridePeriod) slotsOf(h *History) []Slot {
	slots := h.Since(period.begin.Truncate(SlotLength))
	return slots[:len(slots)-len(slotsFrom(slots, period.end.Unix()+1))]
}

// isMeasured reports whether about half of the period or more has usage data. With less, nobody can tell what the service has used.
func (period *overridePeriod) isMeasured(h *History) bool {
	const lag = 3 // slots that may not be complete or stored yet
	measured := 0
	for _, slot := range period.slotsOf(h) {
		measured += int(min(1, slot.replicas(period.resource)))
	}
	// Usage is kept for only 8 days (Window), so no more than that is expected of a longer period.
	return 2*(measured+lag) >= int(min(period.end.Sub(period.begin), Window)/SlotLength)
}

func (period *overridePeriod) contains(t time.Time) bool {
	return t.After(period.begin) && !t.After(period.end)
}

// hadMemoryIncident reports whether the service ran out of memory, came near its limit, crashed, thrashed or was evicted during a period.
func (h *History) hadMemoryIncident(period *overridePeriod) bool {
	if slices.ContainsFunc(slices.Concat(h.Signals, h.NearLimit), func(s Signal) bool { return period.contains(s.Time) }) {
		return true
	}
	return slices.ContainsFunc(h.Incidents, func(t Incident) bool { return !t.Kind.IsCPU() && period.contains(t.Time) })
}

// hasUsedMemory reports whether the service has used more memory during a period than it had before. That can show in a larger setting of
// its engine, in its resident memory, or in its page cache if that counts as need.
func (f *facts) hasUsedMemory(period *overridePeriod, slots []Slot) bool {
	h, earlierCapacity := f.history, period.before.Capacity()
	hasGrown := func(s Setting) bool {
		isNew := s.FromEngine && period.contains(s.Time)
		return isNew && s.Bytes > earlierCapacity
	}
	older := slices.DeleteFunc(slices.Clone(h.OlderUsage), func(s Slot) bool { return !period.contains(time.Unix(s.Start, 0)) })
	if slices.ContainsFunc(h.Settings, hasGrown) || max(memoryPeak(older), memoryPeak(slots)) > earlierCapacity {
		return true
	}
	if !f.keepsCache() {
		return false
	}
	// The peaks of resident memory and of the page cache in a slot are from different moments, so their sum may have been above the
	// capacity even before the period. The comparison is therefore with the highest sum of the day before, if that is higher.
	usual := earlierCapacity
	for _, s := range h.Since(period.begin.Add(-day)) {
		if s.Start+slotSeconds > period.begin.Unix() {
			break
		}
		usual = max(usual, min(s.MemoryBytes, earlierCapacity)+s.CacheBytes)
	}
	return slices.ContainsFunc(slots, func(s Slot) bool {
		return min(s.MemoryBytes, earlierCapacity)+s.CacheBytes > times(cacheNoise, usual)
	})
}

// hasUsedCPU reports whether the service was short of CPU during a period, or has used more than it had before.
func (h *History) hasUsedCPU(period *overridePeriod, slots []Slot) bool {
	if h.hadTemporaryCPU(period.begin, period.end) {
		return true
	}
	if slices.ContainsFunc(h.Incidents, func(t Incident) bool { return t.Kind.IsCPU() && period.contains(t.Time) }) {
		return true
	}
	return slices.ContainsFunc(slots, func(s Slot) bool {
		return s.ThrottledSeconds >= atLimitThrottled || s.CPUMillis > period.before.Capacity()
	})
}

// hasStartedSince reports whether a replica has started after a time.
//
// A slot is marked as starting while a replica is less than 30 minutes old. So a mark soon after that time may come from an earlier start.
// It proves a new start only if it is more than 20 minutes later, or if the slot before it has no mark.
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

// revertEndedOverrides finds the resources whose override has ended, and that can safely return to their earlier amount. It pins each of
// them to that amount.
//
// The argument original is the history that the facts were made from. The function decide is called with a history without the ended
// overrides, to learn which size the service would have by now if they had never happened.
func (f *facts) revertEndedOverrides(original *History, decide func(*History) Decision) {
	var ended []*overridePeriod
	for _, period := range f.overridePeriods {
		if period != nil && f.isOver(period) && f.mayRevert(period) {
			ended = append(ended, period)
		}
	}
	if len(ended) == 0 {
		return
	}
	without := f.historyWithout(original, ended)
	without.Pins = nil
	wanted := decide(without)
	var goesBack [3]bool
	for _, period := range ended {
		// If the service would have moved in the direction of the override anyway, there is no revert. An ordinary change then goes
		// straight to the size that it needs.
		goesBack[period.resource] = !f.wasDueAnyway(period, &wanted)
	}
	keepsOverride := func(r size.Resource) bool { return f.overridePeriods[r] != nil && !goesBack[r] }
	isStillOverridden := func(r size.Resource) bool { return f.overridePeriods[r] != nil && !f.isOver(f.overridePeriods[r]) }
	for _, period := range ended {
		r, moving := period.resource, f.policy.movingWith(period.resource)
		isRaise, goesAlone := period.hasTakenAway(f.history), slices.ContainsFunc(moving, keepsOverride)
		// If the policy couples CPU and memory, either both are reverted or neither is. But what an override has taken away comes back as
		// soon as neither is asked for any more.
		mayGoAlone := isRaise && !slices.ContainsFunc(moving, isStillOverridden)
		if !goesBack[r] || (goesAlone && !mayGoAlone) {
			continue
		}
		revert := f.newRevertPin(period, f.overrideAmount(r))
		// A service that a pin has made smaller may need even more than before, so its revert is then only a lower bound. mayRevert lets no
		// other period with a shortage pass.
		needsRescue := isRaise && wanted.Adjustments[r].Urgent
		revert.AtLeast = goesAlone || needsRescue || f.hasUsedExtra(period)
		revert.mayNeedRestart = period.abandoned != nil
		// Any pin that is still in force is only a lower bound, and the revert keeps it as floorPin.
		revert.floorPin, f.pins[r] = f.pins[r], revert
	}
}

// wasDueAnyway reports whether a service would have moved in the direction of its current size without the period. The decision is the one
// that it would get if the period had not happened.
func (f *facts) wasDueAnyway(period *overridePeriod, without *Decision) bool {
	h, r, before := f.history, period.resource, period.before
	if current := h.Current.Get(r); current <= before.Request {
		// A scale-down to the policy's maximum does not show that the service needs less. The revert stops at that maximum too.
		return current < before.Request && without.Target.Get(r) < min(before.Request, f.policy.bounds().high.Get(r))
	}
	// An ordinary change would leave the limit that a rolled-back release has driven up. So if only the request would have grown, the
	// revert is made anyway, and the request grows afterwards.
	isDrivenUp := period.abandoned != nil && h.Limits.MemoryBytes > before.Limit
	if isDrivenUp && without.TargetLimits.MemoryBytes == before.Limit {
		return false
	}
	// A raise counts even if it only waits, as for a cool-down. The revert would take away what the service is about to get.
	isWaiting := without.Recommended.Get(r) > before.Request && !without.Withheld[r]
	return isWaiting || without.Target.Get(r) > before.Request
}

// isOver reports whether no override asks for the amount of a period any more, so that a revert is due.
func (f *facts) isOver(period *overridePeriod) bool {
	r, current := period.resource, f.history.Current.Get(period.resource)
	// If the policy couples CPU and memory, a pin of either decides both.
	isPinned := slices.ContainsFunc(f.policy.movingWith(r), func(r size.Resource) bool { return f.exactPin(r) != nil })
	if isPinned || !f.mayOverride(r) {
		return false
	}
	if period.abandoned != nil && period.hasTakenAway(f.history) {
		return false // New pods have started with less than the service had before the rolled-back release, so no raise is left to undo.
	}
	if r == size.CPU && f.followsLoad(r) && !f.hasTeamMinimumEnded(r) {
		return false // A request that follows the load has no fixed earlier amount to return to.
	}
	asked := max(f.overrideAmount(r), f.policy.Min.Get(r))
	if asked > 0 && current > period.before.Request && f.policy.roundUp(r, asked) >= current {
		return false // Another pin or minimum still asks for the current amount.
	}
	hasNoNearerSize := f.policy.coupled() && f.policy.roundUp(r, period.before.Request) == current
	if hasNoNearerSize && !f.policy.bounds().includes(period.sizeBefore(f.history)) {
		return false // The policy allows neither the earlier size, nor one that is nearer to it.
	}
	// If the team's minimum is above both amounts, the next change is a raise for that minimum, and not a revert.
	return f.policy.teamsMin(r) <= max(current, period.before.Request)
}

// mayRevert reports whether the service would do as well with the amount from before a period as it did then.
func (f *facts) mayRevert(period *overridePeriod) bool {
	h := f.history
	if period.hasTakenAway(h) {
		return true // The revert is a raise, which does no harm whatever has happened since.
	}
	hasMoreMemory := period.resource == size.Memory && h.capacity(size.Memory) > period.before.Capacity()
	// A replica that has started with the extra memory may have sized a heap or a cache for it. Under a team's minimum, every service
	// restarts sooner or later, so there a start counts only if the engine's setting may follow the memory limit.
	startMatters := !f.hasTeamMinimumEnded(period.resource) || f.settingMayFollow()
	if period.abandoned != nil {
		// A rollback always starts replicas with the extra. The revert is made anyway, but replicas that may rely on the extra keep it
		// until they restart.
		startMatters = false
	}
	if hasMoreMemory && startMatters && h.hasStartedSince(period.begin) {
		return false
	}
	// A team's minimum usually comes with a release, which restarts the replicas. A start in the first minutes of the period is recognized
	// only later, so a minimum that is removed that soon may hide one.
	mayHideStart := f.hasTeamMinimumEnded(period.resource) && h.Now.Sub(period.begin) < StartTime+SlotLength
	if hasMoreMemory && mayHideStart && f.settingNeedsRestart() {
		return false
	}
	if h.Current.Get(period.resource) > period.before.Request && !period.isMeasured(h) {
		return false // Too little usage is known to tell whether the service has used the extra.
	}
	return period.before.Request > 0 && !f.hasUsedExtra(period)
}

// hasTakenAway reports whether the service has less now than before the period, as after a pin to a smaller size.
func (period *overridePeriod) hasTakenAway(h *History) bool {
	present := Change{Size: h.Current, Limits: h.Limits}
	current := present.amount(period.resource)
	return current.Request < period.before.Request && !current.Exceeds(period.before)
}

// historyWithout returns a copy of the history that the facts were made from, as if some periods had not happened.
func (f *facts) historyWithout(original *History, periods []*overridePeriod) *History {
	h := *original
	h.Changes = slices.Clone(f.history.Changes)
	for _, period := range periods {
		period.erase(h.Changes)
		now := Change{Size: h.Current, Limits: h.Limits}
		now.setAmount(period.resource, period.before)
		h.Current, h.Limits = now.Size, now.Limits
	}
	h.lasting = withoutTemporaryCPU(h.Changes)
	return &h
}

// newRevertPin returns the pin that takes a resource back to its amount from before a period. The pin goes no lower than least, which is
// for example what other overrides still ask for.
func (f *facts) newRevertPin(period *overridePeriod, least int64) *Pin {
	r, pin := period.resource, &Pin{Start: f.history.Now, isRevert: true}
	pin.Size.Set(r, max(period.before.Request, least))
	if r != size.Replicas && least <= period.before.Request {
		pin.Limits.Set(r, period.before.Limit)
	}
	pin.Reason = fmt.Sprintf("%s, and before %s it had %s", f.describeEnd(r), Date(period.begin), Amount(r, period.before.Request))
	return pin
}

// withRevertedPair replaces CPU and memory by the pair from before an override, if the policy couples them and that pair is still enough.
// Such a policy would round the revert otherwise, and the next size of a catalogue can be several times as large.
func (d *draft) withRevertedPair(fitted size.Size) size.Size {
	pair := []size.Resource{size.CPU, size.Memory}
	i := slices.IndexFunc(pair, d.isReverting)
	if i < 0 || !d.policy.coupled() {
		return fitted
	}
	before := d.overridePeriods[pair[i]].sizeBefore(d.history)
	if !covers(before, smaller(d.Need, fitted)) || !d.policy.bounds().includes(before) {
		return fitted
	}
	// A resource that is not reverted may have been changed for another reason since.
	if slices.ContainsFunc(pair, func(r size.Resource) bool { return !d.isReverting(r) && before.Get(r) != d.Current.Get(r) }) {
		return fitted
	}
	fitted.CPUMillis, fitted.MemoryBytes = before.CPUMillis, before.MemoryBytes
	return fitted
}

// describeEnd returns a sentence that says which override of a resource has ended.
func (f *facts) describeEnd(r size.Resource) string {
	switch {
	case f.endCode(r) == reason.RolledBack:
		return "it was raised for the release " + f.overridePeriods[r].abandoned.Name + ", which has been rolled back"
	case !f.hasTeamMinimumEnded(r):
		return "a pin or the policy's hours have ended"
	case f.policy.teamsMin(r) > 0:
		return "its team has lowered its minimum to " + Amount(r, f.policy.teamsMin(r))
	default:
		return "its team no longer asks for " + Amount(r, f.overridePeriods[r].byTeam.Request)
	}
}

// endCode returns the reason code for the revert of a resource.
func (f *facts) endCode(r size.Resource) string {
	if period := f.overridePeriods[r]; period != nil && period.abandoned != nil {
		return reason.RolledBack
	}
	return reason.PlanEnded
}

// isReverting reports whether a resource is being taken back to its amount from before an override.
func (f *facts) isReverting(r size.Resource) bool { return f.pins[r] != nil && f.pins[r].isRevert }

// revertUnsizedResources handles a resource that an override has changed, and that the policy's rule does not size, which is usual for
// replicas. It lets the rule ask for the earlier amount, even if the service has used the extra. Nothing else would ever remove the
// replicas that were added for a sale. The result is an ordinary change, to which all floors and guardrails apply.
func (f *facts) revertUnsizedResources() {
	for r, period := range f.overridePeriods {
		if r := size.Resource(r); period != nil && !f.ruleSizes(r) && f.exactPin(r) == nil {
			f.revertsUnsized[r] = true
			before := period.before.Request
			f.ruleNeed.Set(r, before, fmt.Sprintf("its rule does not size %s, and before a pin or a minimum it had %s", r, Amount(r, before)))
		}
	}
}

// withoutMinHours returns a copy of the policy without its minimums for certain hours.
func (p *Policy) withoutMinHours() *Policy {
	without := *p
	without.MinHours = nil
	return &without
}
