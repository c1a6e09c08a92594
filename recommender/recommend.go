package recommender

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file has the stage of Decide that turns the need into the recommended size, and names the cause of each change. The need is the
// highest of what the policy's rule computes from the usage and of the floors, each of which is the least for one cause, such as a past OOM
// kill. For example, a need of 730Mi becomes 768Mi under a policy with steps of 128Mi. A service that has 800Mi keeps that if the policy
// makes no changes of less than 10 %.
//
// A decision is built up in a draft, which has these sizes:
//
//   - d.Current is what the service has now. It may include temporary CPU, which is added for a surge of load and given back afterwards.
//   - d.lastingSize() is the same without the temporary CPU.
//   - d.ruleNeed is what the rule alone asks for, and d.Need is that raised to the floors.
//   - d.Recommended is the result of this stage. Whether it may be applied now is decided later.
//
// A pin is a size that a person has set by hand. A request that "follows the load" is resized often and in place, to track the recent
// usage.

// fitNeed sets the recommended size. It first rounds the need to the policy's steps, within the policy's bounds (fit). Then it does this
// for each resource:
//
//  1. If the ratio of memory to CPU would leave the policy's range, it raises the amount (least). Otherwise, if the change is too small to
//     be worth a resize, it keeps the current amount (small).
//  2. It sets the limit that goes with the amount, and records the cause of the change for programs (d.Adjustments).
//  3. It explains the amount to people. d.Reasons gets the reasons for it, and d.Steps the calculation, line by line.
func (d *draft) fitNeed() {
	allowed := d.policy.bounds()
	if d.ruleNeed.MaxReplicas > 0 {
		allowed.high.Replicas = min(allowed.high.Replicas, max(allowed.low.Replicas, d.ruleNeed.MaxReplicas))
	}
	// An amount that the service has, or had before it got temporary CPU, or is pinned to, is not rounded to a step.
	unrounded := d.Current
	if d.Need.CPUMillis <= d.lastingCPU.RequestMillis {
		unrounded = d.lastingSize()
	}
	d.Recommended = d.withRevertedPair(d.policyForNeed().fit(d.Need, d.withPinnedAmounts(unrounded), allowed))
	small := d.smallChanges(allowed)
	least := d.leastForMemoryPerCore(small, allowed)
	for _, r := range size.Resources {
		if current := d.Current.Get(r); least.Get(r) > 0 {
			d.Recommended.Set(r, least.Get(r))
			d.noteFit(r, "to stay within the policy's range of memory for each core, "+Amount(r, least.Get(r)))
		} else if small[r] && d.Recommended.Get(r) != current {
			d.Recommended.Set(r, current)
			d.noteFit(r, "that is too close to the current size for a resize, so it keeps "+Amount(r, current))
		} else {
			d.explainFit(r, allowed)
		}
		d.RecommendedLimits = d.limitsFor(d.Recommended)
		d.Adjustments[r] = d.adjustment(r)
		if d.Adjustments[r].Cause == reason.CPUGivenBack {
			d.addReason(r, reason.CPUGivenBack, "it gives back temporary CPU that it no longer needs")
		}
		// If the policy's minimum gives the service more than it needs, show that minimum among the floors.
		if minimum := allowed.low.Get(r); minimum > d.Need.Get(r) && d.Recommended.Get(r) >= minimum {
			d.listFloor(r, minimum, Reason{reason.PolicySize, d.policy.describeMin(r, minimum)}, time.Time{})
		}
		// This Step is no step of rounding, but the rule's calculation in words. It is the reason for a change that no floor has explained.
		if step := d.step(r); step != nil {
			if !d.explained[r] && d.Recommended.Get(r) != d.Current.Get(r) {
				d.addReason(r, d.ruleCause(r), step.Text)
			} else {
				d.explainByUsage(r, step)
			}
			d.conclude(r) // End the calculation with the recommended amount.
			unit := [...]string{"cpu_millis", "memory_bytes", "replicas"}[r]
			step.Values = append(step.Values,
				Value{"needed_" + unit, float64(d.Need.Get(r))}, Value{"recommended_" + unit, float64(d.Recommended.Get(r))})
		}
	}
	hasChange := d.Recommended != d.Current || d.changes(size.CPU) // The CPU limit may change without its request.
	if d.State == StateNoData && hasChange {
		d.State = StateOK
	}
	// The reasons why the service gets less than it needs matter most, so they come first.
	if len(d.limited) > 0 {
		d.State, d.Reasons = StateLimited, append(d.limited, d.Reasons...)
	}
}

// fineBelowSteps says when a request counts as small: below four steps, rounding it up to the next step may add a quarter or more.
const fineBelowSteps = 4

// policyForNeed returns the policy by which the need is rounded. If the CPU request falls to only a few ordinary steps, that is a copy with
// the finer Policy.FineStep. With steps of 10m, a sidecar that needs 12m would otherwise keep 20m. The ordinary steps stay if a change of
// CPU may change memory too. They also stay if the limit falls with the request, because the extra CPU then protects against throttling.
func (d *draft) policyForNeed() *Policy {
	p, need := d.policy, d.Need.CPUMillis
	isSmall := need < d.lastingCPU.RequestMillis && need < fineBelowSteps*p.Step.CPUMillis
	if !isSmall || p.FineStep.CPUMillis == 0 || p.relatesResources() || d.limitFalls(size.CPU) {
		return p
	}
	fine := *p
	fine.Step.CPUMillis = p.FineStep.CPUMillis
	return &fine
}

// explainByUsage adds the usage as a reason for a scale-down that ends at a floor, in front of that floor's reason. The floor alone would
// say why the service keeps some of a resource, but not why it loses the rest.
func (d *draft) explainByUsage(r size.Resource, step *Step) {
	if d.Recommended.Get(r) >= d.lastingSize().Get(r) || d.ruleNeed.Size.Get(r) == 0 {
		return
	}
	if d.followsPin(r) {
		return // A person has asked for the size, whatever the usage.
	}
	isFloor := func(why Reason) bool {
		return d.highestFloor(r, func(f *Floor) bool { return f.Cause == why }) != nil
	}
	if i := slices.IndexFunc(d.Reasons, isFloor); i >= 0 && len(step.Lines) > 0 {
		d.Reasons = slices.Insert(d.Reasons, i, Reason{d.ruleCause(r), step.Lines[0].Text})
	}
}

// noteFit adds a line to Decision.Steps that says how the need for a resource has become the recommended amount.
func (d *draft) noteFit(r size.Resource, text string) {
	addLine(&d.Steps, r, Line{text, d.Recommended.Get(r)})
}

// explainFit says why the policy gives more or less of a resource than the service needs.
func (d *draft) explainFit(r size.Resource, allowed sizeRange) {
	switch need, fitted := d.Need.Get(r), d.Recommended.Get(r); {
	case fitted < need:
		d.State, d.limitedBy[r] = StateLimited, d.maximumFinding(r, fitted)
		d.addReason(r, reason.PolicyMaximum, fmt.Sprintf("it needs %s, and %s", Amount(r, need), d.policy.describeMax(r, fitted)))
		d.noteFit(r, d.policy.describeMax(r, fitted))
	case fitted == need:
	case fitted == allowed.low.Get(r):
		d.noteFit(r, d.policy.describeMin(r, fitted))
	case d.policy.coupled() && r != size.Replicas:
		d.noteFit(r, "as CPU and memory go together, "+Amount(r, fitted))
	case Amount(r, fitted) != Amount(r, need):
		d.noteFit(r, "rounded up to "+Amount(r, fitted))
	}
}

// smallChanges reports, by resource, whether the recommended change is below Policy.MinChange, and so is not worth a resize. If the policy
// couples CPU and memory, their changes count as small only if both are.
func (d *draft) smallChanges(allowed sizeRange) (small [3]bool) {
	for _, r := range []size.Resource{size.CPU, size.Memory} {
		current, change := d.Current.Get(r), d.Recommended.Get(r)-d.Current.Get(r)
		share := math.Abs(float64(change)) / float64(current)
		isSmall := share < byDirection(d, r, d.minChange(r)) && !d.skipsMinChange(r, allowed)
		small[r] = change == 0 || isSmall
	}
	if d.policy.coupled() && small[size.CPU] != small[size.Memory] {
		return [3]bool{}
	}
	return small
}

// minChange returns the smallest changes of a resource that are worth a resize. CPU that is resized in place is cheap to change, and is
// raised in small steps, so it may fall in small steps too.
func (f *facts) minChange(r size.Resource) Directions[float64] {
	least := f.policy.MinChange
	if r == size.CPU && f.resizesCPUInPlace() {
		least.Down = cmp.Or(f.policy.FineMinChange, least.Down)
	}
	return least
}

// skipsMinChange reports whether the recommended change of a resource is made even if it is below Policy.MinChange.
func (d *draft) skipsMinChange(r size.Resource, allowed sizeRange) bool {
	switch {
	case d.Recommended.Get(r) == d.lastingSize().Get(r): // The service gives temporary CPU back.
		return true
	case d.isUrgent(r), d.followsOverride(r), d.followsLoad(r):
		return true
	case r == size.Memory && d.isProbingCache(): // A trial with a smaller page cache has a step size of its own.
		return true
	default:
		return !allowed.contains(r, d.Current.Get(r))
	}
}

// adjustment describes the recommended change of a resource. Its cause is the first of these that applies: a pin or a minimum, the end of
// temporary CPU, a floor that asks for a raise, and the rule.
func (d *draft) adjustment(r size.Resource) Adjustment {
	if !d.changes(r) {
		return Adjustment{}
	}
	a := Adjustment{Cause: d.ruleCause(r), Temporary: d.isTemporary(r)}
	// Three floors may be the cause of a raise, in this order: one that cannot wait, the one that sets the request, and one that raises the
	// limit.
	urgent := d.highestFloor(r, func(f *Floor) bool { return f.Urgent })
	deciding := d.highestFloor(r, func(f *Floor) bool { return f.Decides && d.asksForMore(f) })
	if floor := cmp.Or(urgent, deciding, d.limitFloor(r)); floor != nil && d.raises(r) {
		a.Cause, a.Urgent = floor.Cause.Code, floor.Urgent
	}
	if a.Temporary && d.givesCPUBack() {
		a.Cause = reason.CPUGivenBack
	}
	a.Cause = cmp.Or(d.overrideCause(r), a.Cause)
	return a
}

// givesCPUBack reports whether the recommended size returns temporary CPU from a surge of load. A request that falls only because it
// follows the load does not count.
func (d *draft) givesCPUBack() bool {
	if !d.hasTemporaryCPU() || d.raises(size.CPU) {
		return false
	}
	return !d.requestFollowsLoad() || d.RecommendedLimits.CPUMillis < d.CurrentLimits.CPUMillis
}

// overrideCause returns the reason code for a change that a pin or a minimum causes, by beginning or by ending. For other changes it
// returns "". The code is stored with the target, so that later decisions can tell who has made the change.
func (d *draft) overrideCause(r size.Resource) string {
	// If the policy couples CPU and memory, a pin or a minimum for one of them is also the cause of the change of the other.
	moving := d.policy.movingWith(r)
	// A pin or a minimum has ended, and the resource returns to its earlier amount.
	isUrgentRaise := d.isUrgent(r) && d.raises(r)
	hasOwnCause := isUrgentRaise || (d.exactPin(r) != nil && !d.isReverting(r))
	ownFirst := append([]size.Resource{r}, moving...)
	if i := slices.IndexFunc(ownFirst, d.isReverting); i >= 0 && !hasOwnCause {
		return d.endCode(ownFirst[i])
	}
	if !d.raises(r) && d.followsPin(r) {
		return reason.Pinned
	}
	if !slices.ContainsFunc(moving, d.raises) {
		return ""
	}
	// A raise is for a pin or a minimum if the floor that sets the amount comes from one. So is a scale-down that comes with that raise, as
	// the next size of a catalogue may have less of the other resource.
	for _, other := range moving {
		floor := d.highestFloor(other, func(f *Floor) bool { return f.Decides && d.asksForMore(f) })
		switch {
		case floor == nil, !reason.IsOverride(floor.Cause.Code):
		case other != r && d.isUrgent(r): // The urgent raise of r may be what has moved both coupled resources.
		case floor.Cause.Code == reason.Pinned && d.pins[other].Restores:
			return reason.OwnersSize // The pin comes from `tidemark undo`, and what it adds stays as a size that a person chose.
		default:
			return floor.Cause.Code
		}
	}
	return ""
}

// These are the codes for what a rule asks for, by resource.
var (
	needsMore = [...]string{reason.NeedsMoreCPU, reason.NeedsMoreMemory, reason.NeedsMoreReplicas}
	needsLess = [...]string{reason.NeedsLessCPU, reason.NeedsLessMemory, reason.NeedsLessReplicas}
)

// ruleCause returns the code for a change that no floor asks for.
func (d *draft) ruleCause(r size.Resource) string {
	switch current, need := d.Current.Get(r), d.Need.Get(r); {
	case need > current && d.raises(r):
		return needsMore[r]
	case need < current && !d.raises(r):
		return needsLess[r]
	default:
		return reason.PolicySize
	}
}
