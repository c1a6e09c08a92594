package recommender

import (
	"slices"

	"github.com/tidemark-project/tidemark/internal/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Hold keeps the size as it is, whatever is recommended.
func (d *Decision) Hold(why Reason) {
	for _, r := range size.Resources {
		d.withhold(r, why)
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
				d.withhold(held, why)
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

// withhold notes that the recommended change of a resource is not to be made at all, if the reason says that.
func (d *Decision) withhold(r size.Resource, why Reason) {
	d.Withheld[r] = d.Withheld[r] || d.Recommended.Get(r) != d.Current.Get(r) && !reason.OnlyDelays(why.Code)
}

// NeedsBrake reports whether the target takes something away that counts against the server's brake. A CPU request that follows
// the load does not.
func (d *Decision) NeedsBrake() bool {
	target := d.Target
	if d.followsLoad() {
		target.CPUMillis = d.Current.CPUMillis
	}
	return d.Current.Exceeds(target) || slices.ContainsFunc(d.Groups, func(g Group) bool { return g.Target.Replicas < g.Current.Replicas })
}

// Brake is like HoldScaleDown, for what counts against the brake.
func (d *Decision) Brake(p *Policy, why Reason) {
	if !d.NeedsBrake() {
		return
	}
	cpu, limit := d.Target.CPUMillis, d.TargetLimits.CPUMillis
	d.HoldScaleDown(p, why)
	if d.followsLoad() {
		d.Target.CPUMillis, d.TargetLimits.CPUMillis = cpu, limit
	}
}

func (d *Decision) followsLoad() bool {
	return slices.ContainsFunc(d.Reasons, func(r Reason) bool { return r.Code == reason.FollowsLoad })
}

// IsRescue reports whether the target adds memory because the service has run out of it, or is about to.
func (d *Decision) IsRescue() bool {
	return reason.IsRescue(d.Current.MemoryBytes, d.Target.MemoryBytes, d.Reasons, func(r Reason) string { return r.Code })
}
