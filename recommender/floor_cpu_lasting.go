package recommender

import (
	"cmp"
	"slices"
	"sort"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file tells a service's lasting CPU from its temporary CPU. Suppose that a service with 1 core is throttled during a surge (load that
// needs more CPU at once), and is resized in place to 2 cores. One core is lasting. The other is temporary, and is given back when the
// surge is over. floor_cpu_surge.go decides when temporary CPU is added.
//
// While a service has temporary CPU, every change of its CPU is temporary, and none goes below the lasting part. Cool-downs, backoffs and
// probation (the watch for harm after a scale-down) see only the lasting sizes.
//
// The policy's rule computes a need from the usage, and floors (minimums, each for one cause) raise that need. A decision handles the two
// parts of the CPU in these steps:
//  1. findLastingCPU reads from the history how much of the current CPU is lasting: 1 core in the example.
//  2. lastingCPUFloor keeps the request from falling below that. findTemporaryLimit finds the limit that the surge still needs.
//  3. The decision arrives at a target, the size to apply now: 2 cores while the surge goes on.
//  4. The decision is made a second time, from the inputs that withoutSurge returns. That gives the size without the surge: 1 core.
//  5. noteLasting records the lasting part in Decision.Lasting, so that templates and reports get 1 core and not 2.
//
// Some rules resize the request often and in place, so that it "follows the load" (followsLoad). If the limit does not fall with such a
// request (requestFollowsLoad), there is no earlier request to return to. The present request then counts as lasting as long as it is below
// the lasting limit, and mainly the limit has a temporary part.

// CPU is the CPU request and limit of a replica. A limit of 0 means that there is none, or that it is unknown.
type CPU struct{ RequestMillis, LimitMillis int64 }

func cpuOf(s size.Size, limits size.Limits) CPU { return CPU{s.CPUMillis, limits.CPUMillis} }

// capacity returns the limit, or the request if there is no limit.
func (c CPU) capacity() int64 { return cmp.Or(c.LimitMillis, c.RequestMillis) }

func (c *Change) cpu() CPU { return cpuOf(c.Size, c.Limits) }

func (c CPU) exceeds(other CPU) bool {
	return c.RequestMillis > other.RequestMillis || c.LimitMillis > other.LimitMillis
}

func (c CPU) atLeast(other CPU) CPU {
	return CPU{max(c.RequestMillis, other.RequestMillis), max(c.LimitMillis, other.LimitMillis)}
}

// atMost returns the lower request and the lower limit of the two. The result has a limit only if other has one.
func (c CPU) atMost(other CPU) CPU {
	return CPU{min(c.RequestMillis, other.RequestMillis), min(cmp.Or(c.LimitMillis, other.LimitMillis), other.LimitMillis)}
}

// amountFor returns the amount to compare a floor with: the limit if the floor is for the limit and there is one, or else the request.
func (c CPU) amountFor(floor *Floor) int64 {
	if floor.Limit {
		return c.capacity()
	}
	return c.RequestMillis
}

// LastingCPU is the CPU of a decision without its temporary part. It is what belongs in templates and reports.
type LastingCPU struct{ Current, Recommended, Target CPU }

// withoutTemporaryCPU returns the changes with the CPU of each replaced by its lasting part.
func withoutTemporaryCPU(changes []Change) []Change {
	if !slices.ContainsFunc(changes, func(c Change) bool { return c.LastingCPU != CPU{} }) {
		return changes
	}
	var previous, lasting CPU
	changes = slices.Clone(changes)
	for i := range changes {
		c := &changes[i]
		// LastingCPU is valid only in a change that alters the CPU. Any other change, such as one of memory, inherits the lasting CPU.
		if c.cpu() != previous {
			previous, lasting = c.cpu(), cmp.Or(c.LastingCPU, c.cpu()).atMost(c.cpu())
		}
		c.Size.CPUMillis, c.Limits.CPUMillis = lasting.RequestMillis, lasting.LimitMillis
	}
	return changes
}

// lastingChanges returns h.Changes without temporary CPU.
func (h *History) lastingChanges() []Change {
	if h.lasting == nil {
		return withoutTemporaryCPU(h.Changes)
	}
	return h.lasting
}

// changesDuring returns indexes such that h.Changes[first:after] are the sizes that the service had at some moment from begin to end.
func (h *History) changesDuring(begin, end time.Time) (first, after int) {
	first = max(0, sort.Search(len(h.Changes), func(i int) bool { return h.Changes[i].Time.After(begin) })-1)
	after = sort.Search(len(h.Changes), func(i int) bool { return !h.Changes[i].Time.Before(end) })
	return first, min(len(h.Changes), max(first+1, after))
}

// hadTemporaryCPU reports whether a part of the CPU was temporary at some moment from one time until another.
func (h *History) hadTemporaryCPU(begin, end time.Time) bool {
	first, after := h.changesDuring(begin, end)
	return !slices.EqualFunc(h.Changes[first:after], h.lastingChanges()[first:after], func(a, b Change) bool { return a.cpu() == b.cpu() })
}

// growthTime is how long the rule has to keep asking for more CPU until temporary CPU of that amount becomes lasting.
const growthTime = day

// allowsTemporaryCPU reports whether CPU can be added for a while and taken back without harm.
func (f *facts) allowsTemporaryCPU() bool {
	h, p := f.history, f.policy
	switch {
	case h.Pods.SlowCPUResize: // Each step would restart the container.
		return false
	case p.relatesResources(): // The policy ties memory to CPU, and memory cannot be taken back as easily.
		return false
	case p.Signals.CPU == ModeObserveOnly:
		return false
	case !f.ruleSizes(size.CPU), h.Current.CPUMillis <= 0:
		return false
	// The service runs in Kubernetes, or has had temporary CPU in the last 8 days.
	case h.Pods.Known, h.hadTemporaryCPU(h.Now.Add(-Window), h.Now):
		return true
	default: // A service outside Kubernetes opts in by sending signals of CPU shortage.
		return slices.ContainsFunc(h.Incidents, func(t Incident) bool { return t.Kind.IsCPU() && h.Now.Sub(t.Time) < Window })
	}
}

// findLastingCPU decides whether the service can get temporary CPU, and how much of its current CPU is lasting. CPU that was added as
// temporary becomes lasting in two cases: the service has had it throughout the last 8 days, or its load has grown to need it (grownCPU).
func (f *facts) findLastingCPU() {
	h, p := f.history, f.policy
	current := cpuOf(h.Current, h.Limits)
	f.mayGetTemporaryCPU = f.allowsTemporaryCPU() && f.exactPin(size.CPU) == nil
	f.lastingCPU, f.lastingRuleNeed = current, f.ruleNeed
	if !f.mayGetTemporaryCPU || !h.hadTemporaryCPU(h.Now, h.Now) {
		return
	}
	// CPU that the service has had throughout the last 8 days is lasting. So is the CPU that the latest change recorded as lasting
	// (h.lasting), if that is more.
	first, after := h.changesDuring(h.Now.Add(-Window), h.Now)
	for _, change := range h.Changes[first:after] {
		f.lastingCPU = change.cpu().atMost(f.lastingCPU)
	}
	f.lastingCPU = f.lastingCPU.atLeast(h.lasting[len(h.lasting)-1].cpu()).atMost(current)
	if f.requestFollowsLoad() {
		f.lastingCPU = f.underLastingLimit(current.RequestMillis)
	}
	// Ask the rule again, as if the service had only its lasting CPU. The answer depends on the current size: a rule keeps a size that is
	// just enough, but adds more headroom when it chooses a new one. With the temporary size as the current one, the rule would choose a
	// new size above the lasting one, and that difference would never be given back.
	f.lastingRuleNeed = p.Rule.Need(f.lastingHistory())
	if grown := f.grownCPU().atMost(current); grown.exceeds(f.lastingCPU) {
		f.lastingCPU = grown
		f.lastingRuleNeed = p.Rule.Need(f.lastingHistory())
	}
	// The rule finds the lasting request enough, so this answer replaces the one for the temporary size.
	if f.lastingRuleNeed.Size.CPUMillis == f.lastingCPU.RequestMillis {
		f.ruleNeed = f.lastingRuleNeed
	}
}

// grownCPU returns the lasting CPU, raised to the least that the rule has asked for throughout the last day.
//
// No ordinary lasting raise is made while a service has temporary CPU. Without this function, a service whose load has grown for good would
// keep living on temporary CPU, and its new pods would be scheduled with a request that is too small.
func (f *facts) grownCPU() CPU {
	const samples = 4 // A rule looks back for days, so it changes little within six hours.
	lasting, asked := f.lastingCPU, f.lastingRuleNeed.Size.CPUMillis
	if f.followsLoad(size.CPU) {
		return lasting // A rule that follows the load asks only for temporary CPU.
	}
	// Ask the rule as of 24, 18, 12 and 6 hours ago, and keep its lowest answer.
	for i := samples; i > 0 && asked > lasting.RequestMillis; i-- {
		earlier := f.lastingHistory().asOf(f.history.Now.Add(-growthTime * time.Duration(i) / samples))
		asked = min(asked, f.policy.Rule.Need(earlier).Size.CPUMillis)
	}
	if asked <= lasting.RequestMillis {
		return lasting
	}
	if f.cpuLimitMayFall() { // With only the rule's headroom, the usual load would be near the limit, and need temporary CPU all day.
		asked = times(1/nearCPULimit, asked)
	}
	grown := CPU{RequestMillis: f.policy.roundUp(size.CPU, asked), LimitMillis: lasting.LimitMillis}
	// The limit grows in proportion, unless it is sized apart from the request and is still above the new request.
	if !f.keepsLimit(size.CPU) || grown.RequestMillis >= lasting.LimitMillis {
		grown.LimitMillis = ceilDiv(grown.RequestMillis*lasting.LimitMillis, lasting.RequestMillis)
	}
	return grown
}

// asOf returns the history with only the usage before an earlier time, and with that time as Now. The current size stays as it is.
func (h *History) asOf(end time.Time) *History {
	earlier := *h
	earlier.Now, earlier.Usage = end, h.Usage[:len(h.Usage)-len(h.Since(end))]
	return &earlier
}

// lastingHistory returns the history as if the service had only its lasting CPU now.
func (f *facts) lastingHistory() *History {
	h := *f.history
	h.Current, h.Limits.CPUMillis = f.lastingSize(), f.lastingCPU.LimitMillis
	return &h
}

// underLastingLimit returns the lasting CPU with its request replaced, for a service whose request follows the load. If the given request
// is not below the lasting limit, the lasting CPU is returned unchanged.
func (f *facts) underLastingLimit(request int64) CPU {
	limit := f.lastingCPU.LimitMillis
	if limit > 0 && request >= limit {
		return f.lastingCPU
	}
	return CPU{request, limit}
}

func (f *facts) hasTemporaryCPU() bool {
	return f.lastingCPU != cpuOf(f.history.Current, f.history.Limits)
}

func (f *facts) hasTemporaryLimit() bool {
	return !f.history.unlimited(size.CPU) && f.lastingCPU.capacity() < f.history.capacity(size.CPU)
}

// lastingSize returns the current size without temporary CPU.
func (f *facts) lastingSize() size.Size {
	lasting := f.history.Current
	lasting.CPUMillis = f.lastingCPU.RequestMillis
	return lasting
}

// lastingCPUFloor stops a service that gives temporary CPU back at its lasting request. Going lower is an ordinary scale-down, which is
// decided separately once the temporary CPU is gone.
func lastingCPUFloor(f *facts) []Floor {
	// A request that follows the load may go lower at once, but only if the policy enforces scale-downs of CPU. In any other mode, the
	// lower request would be held back, and the return of the temporary limit with it.
	mayLowerRequest := f.requestFollowsLoad() && cmp.Or(f.modesInForce().CPU, ModeEnforce) == ModeEnforce
	if !f.hasTemporaryCPU() || mayLowerRequest {
		return nil
	}
	return []Floor{{Resource: size.CPU, Amount: f.lastingCPU.RequestMillis, Cause: Reason{reason.LastingCPU, "it keeps the CPU that it had before the surge"}}}
}

// withoutForbiddenTemporaryCPU handles a service that still has temporary CPU although the mode for CPU is off or observe-only. It returns
// facts and floors that ask for just the lasting CPU. The service then gives all temporary CPU back, even if its surge is not over, because
// in these modes no later target could take it back. For any other service, the facts and floors are returned unchanged.
func (f *facts) withoutForbiddenTemporaryCPU(floors []Floor) (*facts, []Floor) {
	mode := f.modesInForce().CPU
	if !f.hasTemporaryCPU() || (mode != ModeOff && mode != ModeObserveOnly) {
		return f, floors
	}
	returning := *f
	returning.ruleNeed.Size.CPUMillis = f.lastingCPU.RequestMillis
	kept := floors[:0]
	for _, floor := range floors {
		switch {
		case floor.Resource != size.CPU, floor.Cause.Code == reason.LastingCPU:
		case reason.IsOverride(floor.Cause.Code): // A pin or a minimum keeps nothing in these modes, but people have to see that it is there.
			floor.Amount = min(floor.Amount, f.lastingCPU.RequestMillis)
		default:
			continue
		}
		kept = append(kept, floor)
	}
	return &returning, kept
}

// returnsTemporaryCPU reports whether the recommended change of CPU does no more than give temporary CPU back.
func (d *draft) returnsTemporaryCPU() bool {
	return d.hasTemporaryCPU() && !d.raises(size.CPU) && d.Recommended.CPUMillis >= d.lastingCPU.RequestMillis
}

// isSurging reports whether the service has temporary CPU, or a floor asks for some.
func (d *draft) isSurging() bool {
	return d.hasTemporaryCPU() || d.highestFloor(size.CPU, func(f *Floor) bool { return f.Temporary && d.asksForMore(f) }) != nil
}

// isTemporary reports whether the recommended change of a resource is temporary, which means that another change will soon replace it.
func (d *draft) isTemporary(r size.Resource) bool {
	switch {
	case r != size.CPU:
		return false
	case d.requestFollowsLoad():
		return true
	// Going below the lasting request is an ordinary scale-down.
	case d.Recommended.CPUMillis < d.lastingCPU.RequestMillis:
		return false
	case d.isSurging():
		return true
	case d.overrideCause(r) == reason.TeamMinimum: // A team's minimum has no end, so new pods need that CPU too.
		return false
	default:
		return d.mayGetTemporaryCPU && d.followsLoad(r)
	}
}

// findTemporaryLimit sets d.temporaryLimit to the CPU limit that the floors ask for during a surge. It acts only if the limit is sized
// separately from the request.
func (d *draft) findTemporaryLimit() {
	if !d.keepsLimit(size.CPU) || !d.isSurging() {
		return
	}
	current := d.CurrentLimits.CPUMillis
	d.temporaryLimit = max(d.lastingCPU.LimitMillis, d.neededLimits.CPUMillis)
	for _, floor := range d.Floors {
		switch {
		case floor.Resource != size.CPU:
		case floor.kind == kindHold && floor.Temporary: // A hold forbids a scale-down, so the limit stays.
			d.temporaryLimit = max(d.temporaryLimit, current)
		case floor.Limit && floor.Amount > d.lastingCPU.LimitMillis:
			// The floor still needs a part of the temporary limit. A raise above the current limit is in neededLimits already.
			d.temporaryLimit = max(d.temporaryLimit, min(current, d.policy.roundUp(size.CPU, floor.Amount)))
			d.expireAt(floor.End)
		}
	}
}

// withoutSurge returns the facts and floors of the service as if it had its lasting CPU, and could get no temporary CPU.
func (f *facts) withoutSurge(floors []Floor) (*facts, []Floor) {
	lasting := *f
	lasting.history, lasting.ruleNeed, lasting.mayGetTemporaryCPU = f.lastingHistory(), f.lastingRuleNeed, false
	floors = slices.Clone(floors)
	for i := range floors {
		if floor := &floors[i]; floor.Temporary {
			floor.Amount = min(floor.Amount, f.lastingCPU.amountFor(floor))
		}
	}
	return &lasting, floors
}

// noteLasting records which part of the decision's CPU is lasting. without is the decision that the service would get without the surge.
func (d *draft) noteLasting(without *Decision) {
	target := cpuOf(d.Target, d.TargetLimits)
	d.Lasting = LastingCPU{Current: d.lastingCPU, Recommended: cpuOf(without.Recommended, without.RecommendedLimits), Target: d.lastingCPU.atMost(target)}
	switch {
	case d.requestFollowsLoad():
		d.Lasting.Target = d.underLastingLimit(target.RequestMillis)
	case d.followsLoad(size.CPU):
	case !d.hasTemporaryCPU(), d.isReverting(size.CPU):
		// A lasting raise that is due anyway counts as the lasting part of the target if the surge has only begun. So does a revert, which
		// would otherwise be given back with the temporary CPU, and then be made again.
		d.Lasting.Target = cpuOf(without.Target, without.TargetLimits).atLeast(d.lastingCPU).atMost(target)
	}
	// The part of a change that is allowed at once (Partial) must have no temporary CPU.
	d.Partial, d.PartialLimits = without.Partial, without.PartialLimits
	// If no CPU turns out to be temporary, Lasting is cleared. An urgent raise for a surge is the exception: it stays temporary even if a
	// lasting raise covers it, because it would otherwise be queued together with the raises for OOM kills.
	isUrgentSurge := d.isUrgent(size.CPU) && !d.isRescue(size.CPU)
	if !isUrgentSurge && d.Lasting == (LastingCPU{cpuOf(d.Current, d.CurrentLimits), cpuOf(d.Recommended, d.RecommendedLimits), target}) {
		d.Lasting, d.Adjustments[size.CPU].Temporary = LastingCPU{}, d.requestFollowsLoad() && d.changes(size.CPU)
	}
	d.forbidRestartForTemporaryCPU()
}

// forbidRestartForTemporaryCPU forbids restarts if the target changes nothing but temporary CPU. It sets Disruption, because some agents do
// not read Adjustment.Temporary.
func (d *Decision) forbidRestartForTemporaryCPU() {
	changesNothingLasting := d.Lasting.Target == d.Lasting.Current && d.Target.MemoryBytes == d.Current.MemoryBytes
	if d.Adjustment(size.CPU).Temporary && changesNothingLasting {
		d.Disruption = DisruptionNone
	}
}
