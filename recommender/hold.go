package recommender

import (
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Hold keeps the size as it is, whatever is recommended.
func (d *Decision) Hold(why Reason) { d.HoldUntil(why, time.Time{}) }

// HoldUntil is like Hold, for a hold whose end is known.
func (d *Decision) HoldUntil(why Reason, end time.Time) {
	for _, r := range size.Resources {
		d.holdBack(r, why, end)
	}
	if d.Target != d.Current || slices.ContainsFunc(d.Groups, func(g Group) bool { return g.Target != g.Current }) {
		d.Target, d.TargetLimits = d.Current, d.CurrentLimits
		for i := range d.Groups {
			d.Groups[i].Target = d.Groups[i].Current
		}
		d.State = StateHeld
		d.Reasons = slices.Insert(d.Reasons, 0, why)
	}
}

// HoldScaleDown takes nothing away from the service, but lets resources rise. Where the policy couples CPU and memory, a change that
// trades one for the other waits as a whole. A rescue cannot wait: it gets the next size that has enough of both.
func (d *Decision) HoldScaleDown(p *Policy, why Reason) {
	for _, r := range size.Resources {
		if d.Recommended.Get(r) < d.Current.Get(r) {
			for _, held := range p.movingWith(r) {
				d.holdBack(held, why, time.Time{})
			}
		}
	}
	if !d.Current.Exceeds(d.Target) && !slices.ContainsFunc(d.Groups, func(g Group) bool { return g.Current.Exceeds(g.Target) }) {
		return
	}
	for i, g := range d.Groups {
		d.Groups[i].Target = larger(g.Target, g.Current)
	}
	target := larger(d.Target, d.Current)
	if p.coupled() && !covers(d.Target, d.Current) {
		if !d.IsRescue() {
			target.CPUMillis, target.MemoryBytes = d.Current.CPUMillis, d.Current.MemoryBytes
		} else if pair := p.fit(target, d.Current, p.withRoomFor(d.Current).bounds()); covers(pair, target) {
			target.CPUMillis, target.MemoryBytes = pair.CPUMillis, pair.MemoryBytes
		}
	}
	scaled := d.CurrentLimits.Scaled(d.Current, target)
	for _, r := range []size.Resource{size.CPU, size.Memory} {
		if target.Get(r) != d.Target.Get(r) {
			d.TargetLimits.Set(r, scaled.Get(r))
		}
	}
	d.Target = target
	if d.IsRescue() { // that stays the main reason
		d.Reasons = append(d.Reasons, why)
		return
	}
	d.State, d.Reasons = StateHeld, slices.Insert(d.Reasons, 0, why)
}

// holdBack notes that the recommended change of a resource waits, or is not to be made at all if the reason says that. What holds a
// scale-down back is a floor at the present size.
func (d *Decision) holdBack(r size.Resource, why Reason, end time.Time) {
	if d.Recommended.Get(r) == d.Current.Get(r) {
		return
	}
	d.Withheld[r] = d.Withheld[r] || !reason.OnlyDelays(why.Code)
	d.expireAt(end)
	isListed := d.highestFloor(r, func(f *Floor) bool { return f.Cause.Code == why.Code }) != nil
	isExempt := why.Code == reason.Brake && d.Adjustment(r).Temporary
	if d.Recommended.Get(r) < d.Current.Get(r) && !isListed && !isExempt {
		d.listFloor(r, d.Current.Get(r), why, end)
	}
}

// NeedsBrake reports whether the target takes something away that counts against the server's brake. A temporary change
// does not.
func (d *Decision) NeedsBrake() bool {
	target := d.Target
	if d.Adjustment(size.CPU).Temporary {
		target.CPUMillis = d.Current.CPUMillis
	}
	return d.Current.Exceeds(target) || slices.ContainsFunc(d.Groups, func(g Group) bool { return g.Target.Replicas < g.Current.Replicas })
}

// Brake is like HoldScaleDown, for what counts against the brake.
func (d *Decision) Brake(p *Policy, why Reason) {
	if !d.NeedsBrake() {
		return
	}
	cpu, limit, isTemporary := d.Target.CPUMillis, d.TargetLimits.CPUMillis, d.Adjustment(size.CPU).Temporary
	d.HoldScaleDown(p, why)
	if isTemporary {
		d.Target.CPUMillis, d.TargetLimits.CPUMillis = cpu, limit
	}
}

// Adjustment describes how the target changes a resource. It is zero if the target leaves the resource as it is. A decision that
// was restored from the answer of an earlier release has no Adjustments, so the codes of its reasons stand in for them.
func (d *Decision) Adjustment(r size.Resource) Adjustment {
	target, current := d.Target.Get(r), d.Current.Get(r)
	if target == 0 || target == current {
		return Adjustment{}
	}
	a := d.Adjustments[r]
	if a == (Adjustment{}) {
		a.Urgent = r == size.Memory && slices.ContainsFunc(d.Reasons, func(why Reason) bool { return reason.IsOutOfMemory(why.Code) })
		a.Temporary = r == size.CPU && hasCode(d.Reasons, reason.FollowsLoad)
	}
	a.Urgent = a.Urgent && target > current
	return a
}

// IsRescue reports whether the target adds something that the service cannot wait for, such as memory after an OOM kill.
func (d *Decision) IsRescue() bool {
	return slices.ContainsFunc(size.Resources[:], func(r size.Resource) bool { return d.Adjustment(r).Urgent })
}
