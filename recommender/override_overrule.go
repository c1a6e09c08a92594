package recommender

import (
	"cmp"
	"slices"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// The person on call comes before a service's team. So a pin, and the way back from it, may do all that the policy would allow without
// the team. What a team allows beyond that counts too: many services are only sized because their team has turned that on.

// forPins returns the policy without those bounds and fixed sizes of the team that stand against the pins in force.
func (p *Policy) forPins(h *History) *Policy {
	if p.Central == nil {
		return p
	}
	for _, r := range size.Resources {
		if pin := h.decidingPin(r); pin != nil {
			p = p.forPin(pin, r)
		}
	}
	return p
}

func (p *Policy) forPin(pin *Pin, r size.Resource) *Policy {
	wide, central := new(*p), p.Central
	if r != size.Replicas {
		wide.Catalogue, wide.MemoryPerCore, wide.MemoryPerCoreRange = central.Catalogue, central.MemoryPerCore, central.MemoryPerCoreRange
		wide.SetMissingRequests = p.SetMissingRequests || central.SetMissingRequests
	}
	mayExceedMax := pin.Size.Get(r) > p.bounds().high.Get(r) || wide.coupled()
	for _, moving := range wide.movingWith(r) {
		wide.Step.Set(moving, central.Step.Get(moving))
		if mayExceedMax && p.isTeamsMax(moving) {
			wide.Max.Set(moving, central.Max.Get(moving))
			wide.SoftMax[moving] = central.SoftMax[moving]
		}
		if !pin.AtLeast {
			wide = wide.withoutTeamsMin(moving).withoutTeamsHours(moving)
		}
	}
	return wide
}

// withoutTeamsHours returns the policy without the minimums of a resource for certain hours that have come with the team's choice.
func (p *Policy) withoutTeamsHours(r size.Resource) *Policy {
	without := *p
	without.MinHours = slices.Clone(p.MinHours)
	for i, minimum := range p.MinHours {
		if p.isTeamsHours(minimum) {
			without.MinHours[i].Size.Set(r, 0)
		}
	}
	return &without
}

// overrulesTeam reports whether the service's team has settings, and a resource moves with a person's pin or is on its way back from one.
func (f *facts) overrulesTeam(r size.Resource) bool {
	if f.policy.Central == nil {
		return false
	}
	return slices.ContainsFunc(f.policy.movingWith(r), func(r size.Resource) bool {
		if f.endsPlan(r) {
			return f.underPlan[r].isPinned && !f.hasMinimumEnded(r)
		}
		return f.pins[r] != nil
	})
}

// changeOverrulesTeam is like overrulesTeam, for the recommended change. A pin that is only a floor asks for none once it is met.
func (d *draft) changeOverrulesTeam(r size.Resource) bool {
	if !d.overrulesTeam(r) {
		return false
	}
	return d.followsPin(r) || slices.ContainsFunc(d.policy.movingWith(r), func(r size.Resource) bool {
		return d.pins[r] != nil && d.pins[r].Size.Get(r) > d.Current.Get(r)
	})
}

// modesInForce returns the modes that agents go by. Under a team's mode off, they would give new pods the manifest instead of the pin.
func (f *facts) modesInForce() Modes {
	var modes [3]Mode
	for _, r := range size.Resources {
		modes[r] = f.policy.Modes.Of(r)
		if !f.overrulesTeam(r) {
			continue
		}
		central := f.policy.Central.Modes.Of(r)
		if central == ModeObserveOnly {
			continue // That would not apply the pin either, and only keep a team's mode off from leading back to the manifest.
		}
		if central.allowsMoreThan(modes[r]) {
			modes[r] = central
		}
	}
	return Modes{modes[size.CPU], modes[size.Memory], modes[size.Replicas]}
}

func (m Mode) allowsMoreThan(other Mode) bool {
	order := []Mode{ModeOff, ModeObserveOnly, ModeUpOnly, ModeEnforce}
	return slices.Index(order, cmp.Or(m, ModeEnforce)) > slices.Index(order, cmp.Or(other, ModeEnforce))
}

// resizesForPin reports whether the target has a lasting change of CPU or memory that overrules the team.
func (d *draft) resizesForPin() bool {
	return slices.ContainsFunc([]size.Resource{size.CPU, size.Memory}, func(r size.Resource) bool {
		return d.Target.Get(r) != d.Current.Get(r) && !d.Adjustments[r].Temporary && d.changeOverrulesTeam(r)
	})
}

// disruptionForPin returns what a change that overrules the team may do, given what it may do otherwise.
func (p *Policy) disruptionForPin(allowed Disruption) Disruption {
	switch central := p.Central; {
	case central.Traits().FollowsLoad: // That rule restarts nothing for a pin.
		return allowed
	case allowed == DisruptionNone, central.Disruption == DisruptionRestart:
		return central.Disruption
	default:
		return allowed
	}
}
