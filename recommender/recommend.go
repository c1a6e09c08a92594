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

// fitNeed fits the need into what the policy allows.
func (d *draft) fitNeed() {
	allowed := d.policy.bounds()
	if d.rule.MaxReplicas > 0 {
		allowed.high.Replicas = min(allowed.high.Replicas, max(allowed.low.Replicas, d.rule.MaxReplicas))
	}
	known := d.Current // This needs no rounding.
	if d.Need.CPUMillis <= d.lastingCPU.RequestMillis {
		known = d.lastingSize()
	}
	d.Recommended = d.stepsForNeed().fit(d.Need, d.withPinnedAmounts(known), allowed)
	small := d.smallChanges(allowed)
	least := d.leastInRange(small, allowed)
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
			d.because(r, reason.CPUGivenBack, "it gives back temporary CPU that it no longer needs")
		}
		if least := allowed.low.Get(r); least > d.Need.Get(r) && d.Recommended.Get(r) >= least {
			d.listFloor(r, least, Reason{reason.PolicySize, d.policy.describeMin(r, least)}, time.Time{})
		}
		if step := d.step(r); step != nil {
			if !d.explained[r] && d.Recommended.Get(r) != d.Current.Get(r) {
				d.because(r, d.ruleCause(r), step.Text)
			} else {
				d.explainByUsage(r, step)
			}
			d.conclude(r)
			unit := [...]string{"cpu_millis", "memory_bytes", "replicas"}[r]
			step.Values = append(step.Values,
				Value{"needed_" + unit, float64(d.Need.Get(r))}, Value{"recommended_" + unit, float64(d.Recommended.Get(r))})
		}
	}
	hasChange := d.Recommended != d.Current || d.changes(size.CPU)
	if d.State == StateNoData && hasChange {
		d.State = StateOK
	}
	if len(d.limited) > 0 {
		d.State, d.Reasons = StateLimited, append(d.limited, d.Reasons...)
	}
}

// fineBelowSteps is the number of steps below which rounding a request up to the next one may add a quarter or more.
const fineBelowSteps = 4

// stepsForNeed returns the policy with fine steps for a CPU request that falls to only a few steps. A sidecar that needs 15m would
// otherwise keep 50m. Where the limit falls too, that room is welcome.
func (d *draft) stepsForNeed() *Policy {
	p, need := d.policy, d.Need.CPUMillis
	isSmall := need < d.lastingCPU.RequestMillis && need < fineBelowSteps*p.Step.CPUMillis
	if !isSmall || p.FineStep.CPUMillis == 0 || p.relatesResources() || d.limitFalls(size.CPU) {
		return p
	}
	fine := *p
	fine.Step.CPUMillis = p.FineStep.CPUMillis
	return &fine
}

// explainByUsage puts the usage before the floor at which a scale-down ends. The floor alone would say why the service keeps some of a
// resource, but not why it loses the rest.
func (d *draft) explainByUsage(r size.Resource, step *Step) {
	if d.Recommended.Get(r) >= d.lastingSize().Get(r) || d.rule.Size.Get(r) == 0 {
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

// noteFit says how the need for a resource has become the recommended amount.
func (d *draft) noteFit(r size.Resource, text string) {
	addLine(&d.Steps, r, Line{text, d.Recommended.Get(r)})
}

// explainFit says why the policy gives more or less of a resource than the service needs.
func (d *draft) explainFit(r size.Resource, allowed span) {
	switch need, fitted := d.Need.Get(r), d.Recommended.Get(r); {
	case fitted < need:
		d.State, d.limitedBy[r] = StateLimited, d.maximum(r, fitted)
		d.because(r, reason.PolicyMaximum, fmt.Sprintf("it needs %s, and %s", Amount(r, need), d.policy.describeMax(r, fitted)))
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

// smallChanges returns what would change by less than the policy asks for.
func (d *draft) smallChanges(allowed span) (small [3]bool) {
	for _, r := range []size.Resource{size.CPU, size.Memory} {
		current, change := d.Current.Get(r), d.Recommended.Get(r)-d.Current.Get(r)
		share := math.Abs(float64(change)) / float64(current)
		isSmall := share < byDirection(d, r, d.policy.MinChange) && !d.isMadeHoweverSmall(r, allowed)
		small[r] = change == 0 || isSmall
	}
	if d.policy.coupled() && small[size.CPU] != small[size.Memory] {
		return [3]bool{}
	}
	return small
}

// isMadeHoweverSmall reports whether the policy's smallest change does not apply to the recommended change of a resource.
func (d *draft) isMadeHoweverSmall(r size.Resource, allowed span) bool {
	switch {
	case d.Recommended.Get(r) == d.lastingSize().Get(r): // It gives temporary CPU back.
		return true
	case d.isUrgent(r), d.isPlanned(r), d.followsLoad(r):
		return true
	case r == size.Memory && d.probes(): // A probe has a step of its own.
		return true
	default:
		return !allowed.contains(r, d.Current.Get(r))
	}
}

// adjustment describes the recommended change of a resource.
func (d *draft) adjustment(r size.Resource) Adjustment {
	if !d.changes(r) {
		return Adjustment{}
	}
	a := Adjustment{Cause: d.ruleCause(r), Temporary: d.isTemporary(r)}
	urgent := d.highestFloor(r, func(f *Floor) bool { return f.Urgent })
	deciding := d.highestFloor(r, func(f *Floor) bool { return f.Decides && d.asksForMore(f) })
	if floor := cmp.Or(urgent, deciding, d.limitFloor(r)); floor != nil && d.raises(r) {
		a.Cause, a.Urgent = floor.Cause.Code, floor.Urgent
	}
	if a.Temporary && d.givesCPUBack() {
		a.Cause = reason.CPUGivenBack
	}
	a.Cause = cmp.Or(d.planCause(r), a.Cause)
	return a
}

// givesCPUBack reports whether the recommended CPU is less by what was lent, and not only because its request follows the load.
func (d *draft) givesCPUBack() bool {
	if !d.hasTemporaryCPU() || d.raises(size.CPU) {
		return false
	}
	return !d.requestFollowsLoad() || d.RecommendedLimits.CPUMillis < d.CurrentLimits.CPUMillis
}

// planCause returns the cause of a change that a pin or a minimum decides, or "". It is stored with the target, and so says later who
// has made the change.
func (d *draft) planCause(r size.Resource) string {
	moving := d.policy.movingWith(r)
	if i := slices.IndexFunc(moving, d.endsPlan); i >= 0 && !d.isUrgent(r) {
		return d.endCode(moving[i])
	}
	if !d.raises(r) {
		if d.followsPin(r) {
			return reason.Pinned
		}
		return ""
	}
	for _, other := range moving {
		floor := d.highestFloor(other, func(f *Floor) bool { return f.Decides && d.asksForMore(f) })
		switch {
		case floor == nil, !reason.IsPlanned(floor.Cause.Code):
		case other != r && d.isUrgent(r): // The rescue may be what has moved both.
		case floor.Cause.Code == reason.Pinned && d.pins[other].Restores:
			return reason.OwnersSize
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
