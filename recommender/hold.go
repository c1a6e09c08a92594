package recommender

import (
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// The methods in this file work on a finished Decision. The server calls them after Decide, to hold back a change for reasons that the
// recommender does not know: a person has stopped all changes of the service, or the brake is on. The brake limits how many services are
// scaled down within an hour. The methods change the Target, which is the size that agents apply in the cluster now, and leave Recommended
// as it is.
//
// The server can hold back more or less. Suppose that a target raises CPU and lowers memory:
//   - Hold and HoldUntil stop every change, so both stay as they are.
//   - HoldScaleDown stops every scale-down, so CPU rises and memory stays.
//   - Brake does the same, but lets a scale-down pass that is temporary or that comes from a pin (a size that a person has chosen).
//
// All of them call holdBack, which only records the reason. Temporary CPU is added for a surge of load and then given back, and
// Decision.Lasting is the CPU without it. A floor is the least that the service should have for one cause.

// Hold keeps the size as it is, whatever is recommended.
func (d *Decision) Hold(why Reason) { d.HoldUntil(why, time.Time{}) }

// HoldUntil is like Hold, for a hold whose end is known.
func (d *Decision) HoldUntil(why Reason, end time.Time) {
	for _, r := range size.Resources {
		d.holdBack(r, why, end)
	}
	if d.Changes() || slices.ContainsFunc(d.Groups, func(g Group) bool { return g.Target != g.Current }) {
		d.Target, d.TargetLimits, d.Lasting.Target = d.Current, d.CurrentLimits, d.Lasting.Current
		for i := range d.Groups {
			d.Groups[i].Target = d.Groups[i].Current
		}
		d.State = StateHeld
		d.Reasons = slices.Insert(d.Reasons, 0, why)
	}
}

// HoldScaleDown takes nothing away from the service, but lets resources rise. Where the policy couples CPU and memory, a change that trades
// one for the other waits as a whole. An urgent and lasting raise cannot wait, so it gets the next size that has enough of both.
func (d *Decision) HoldScaleDown(p *Policy, why Reason) {
	for _, r := range size.Resources {
		if d.direction(r, d.Recommended, d.RecommendedLimits) < 0 {
			for _, held := range p.movingWith(r) {
				d.holdBack(held, why, time.Time{})
			}
		}
	}
	// The reason is recorded. Now take the scale-downs out of the target, if it has any for the service itself or for one of its groups of
	// replicas.
	lowersLimit := d.TargetLimits.CPUMillis < d.CurrentLimits.CPUMillis
	lowersOwn := d.Current.Exceeds(d.Target) || lowersLimit
	if !lowersOwn && !slices.ContainsFunc(d.Groups, func(g Group) bool { return g.Current.Exceeds(g.Target) }) {
		return
	}
	for i, g := range d.Groups {
		d.Groups[i].Target = larger(g.Target, g.Current)
	}
	target := larger(d.Target, d.Current)
	if p.coupled() && !covers(d.Target, d.Current) {
		if !d.IsRescue() {
			target.CPUMillis, target.MemoryBytes = d.Current.CPUMillis, d.Current.MemoryBytes
		} else if pair := p.fit(target, d.Current, p.withSoftMaxRaisedTo(d.Current).bounds()); covers(pair, target) {
			target.CPUMillis, target.MemoryBytes = pair.CPUMillis, pair.MemoryBytes
		}
	}
	// Where a request has been put back, its limit keeps the current ratio to it.
	scaled := d.CurrentLimits.Scaled(d.Current, target)
	for _, r := range []size.Resource{size.CPU, size.Memory} {
		if target.Get(r) != d.Target.Get(r) {
			d.TargetLimits.Set(r, scaled.Get(r))
		}
	}
	d.Target, d.TargetLimits.CPUMillis = target, max(d.TargetLimits.CPUMillis, d.CurrentLimits.CPUMillis)
	d.Lasting.Target = d.Lasting.Target.atLeast(d.Lasting.Current)
	d.forbidRestartForTemporaryCPU()
	if d.IsUrgent() { // The urgent raise stays the main reason.
		d.Reasons = append(d.Reasons, why)
		return
	}
	d.State, d.Reasons = StateHeld, slices.Insert(d.Reasons, 0, why)
}

// holdBack records why the recommended change of a resource is not made, but does not change the target. Unless the reason only delays the
// change, the resource is marked as Withheld, which says that the change should not be made by hand either. A reason against a scale-down
// is also listed as a floor at the present size.
func (d *Decision) holdBack(r size.Resource, why Reason, end time.Time) {
	if !d.changes(r) {
		return
	}
	d.Withheld[r] = d.Withheld[r] || !reason.OnlyDelays(why.Code)
	d.Verdicts[r].recordObstacle(why, end)
	d.expireAt(end)
	isListed := d.highestFloor(r, func(f *Floor) bool { return f.Cause.Code == why.Code }) != nil
	isExempt := why.Code == reason.Brake && d.skipsBrake(r)
	if isListed || isExempt {
		return
	}
	if d.Recommended.Get(r) < d.Current.Get(r) {
		d.listFloor(r, d.Current.Get(r), why, end)
	}
}

// skipsBrake reports whether the target's change of a resource does not count against the server's brake.
func (d *Decision) skipsBrake(r size.Resource) bool {
	return d.Adjustment(r).Temporary || reason.IsOverride(d.Adjustment(r).Cause)
}

// NeedsBrake reports whether the target takes something away that counts against the server's brake. A temporary change does not count, and
// neither does one for a pin or for the end of a pin or a minimum.
func (d *Decision) NeedsBrake() bool {
	target := d.Target
	for _, r := range size.Resources {
		if d.skipsBrake(r) {
			target.Set(r, d.Current.Get(r))
		}
	}
	return d.Current.Exceeds(target) || slices.ContainsFunc(d.Groups, func(g Group) bool { return g.Target.Replicas < g.Current.Replicas })
}

// Brake is like HoldScaleDown, but lets the changes pass that do not count against the brake.
func (d *Decision) Brake(p *Policy, why Reason) {
	if !d.NeedsBrake() {
		return
	}
	// Hold every scale-down, and then restore the changes that are exempt.
	before := *d
	d.HoldScaleDown(p, why)
	for _, r := range size.Resources {
		if before.skipsBrake(r) {
			d.Target.Set(r, before.Target.Get(r))
			d.TargetLimits.Set(r, before.TargetLimits.Get(r))
			d.Disruption = before.Disruption
		}
	}
	if before.skipsBrake(size.CPU) {
		d.Lasting = before.Lasting
	}
	d.forbidRestartForTemporaryCPU()
}

// Adjustment describes how the target changes a resource. It is zero if the target leaves the resource as it is.
func (d *Decision) Adjustment(r size.Resource) Adjustment {
	direction := d.direction(r, d.Target, d.TargetLimits)
	if d.Target.Get(r) == 0 || direction == 0 {
		return Adjustment{}
	}
	a := d.Adjustments[r]
	a.Urgent = a.Urgent && direction > 0
	return a
}

// IsUrgent reports whether the target adds something that the service cannot wait for.
func (d *Decision) IsUrgent() bool {
	return slices.ContainsFunc(size.Resources[:], func(r size.Resource) bool { return d.Adjustment(r).Urgent })
}

// IsRescue reports whether the target adds something urgent and lasting, such as memory after an OOM kill.
func (d *Decision) IsRescue() bool {
	return slices.ContainsFunc(size.Resources[:], func(r size.Resource) bool { return d.Adjustment(r).Urgent && !d.Adjustment(r).Temporary })
}

// Changes reports whether the target differs from the current size. A CPU limit may change without its request.
func (d *Decision) Changes() bool {
	return d.Target != d.Current || d.TargetLimits.CPUMillis != d.CurrentLimits.CPUMillis
}

// Applied returns the entry that History.Changes gets once the target has been applied. Its time is not set.
func (d *Decision) Applied() Change {
	return Change{
		Size: d.Target, Limits: d.TargetLimits, LastingCPU: d.Lasting.Target,
		CPUCause: d.Adjustment(size.CPU).Cause, MemoryCause: d.Adjustment(size.Memory).Cause, ReplicasCause: d.Adjustment(size.Replicas).Cause,
	}
}
