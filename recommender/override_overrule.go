package recommender

import (
	"cmp"
	"slices"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file lets a pin overrule the settings of a service's team. Suppose that a team has set a maximum of 4 GiB with an annotation, and
// that the person on call pins the service to 8 GiB during an outage. The pin has to win.
//
// So a pin, and the revert to the earlier size when it ends, may do all that Policy.Central allows, which is the policy without the team's
// settings. Where the team allows more than that policy, the team's setting still counts, because many services are only sized because
// their team has turned that on.
//
// A pin is a size that a person has chosen. A pin with AtLeast is only a floor (a lower bound). A policy couples CPU and memory if it
// allows only certain pairs of them, and movingWith then returns both for either one.

// forPins returns the policy without those bounds and fixed sizes of the team that conflict with the pins in force.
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

// forPin returns a copy of the policy in which the team's settings do not obstruct the pin of one resource. The steps and the fixed sizes
// become those of the central policy. The team's maximum is lifted if the pin may exceed it, and the team's minimums are removed unless the
// pin is only a floor.
func (p *Policy) forPin(pin *Pin, r size.Resource) *Policy {
	widened, central := new(*p), p.Central
	if r != size.Replicas {
		widened.Catalogue = central.Catalogue
		widened.MemoryPerCore, widened.MemoryPerCoreRange = central.MemoryPerCore, central.MemoryPerCoreRange
		widened.SetMissingRequests = p.SetMissingRequests || central.SetMissingRequests
	}
	// With coupled resources, even a pin below its own maximum may take the other resource above the team's maximum.
	mayExceedMax := pin.Size.Get(r) > p.bounds().high.Get(r) || widened.coupled()
	for _, moving := range widened.movingWith(r) {
		widened.Step.Set(moving, central.Step.Get(moving))
		if mayExceedMax && p.isTeamsMax(moving) {
			widened.Max.Set(moving, central.Max.Get(moving))
			widened.SoftMax[moving] = central.SoftMax[moving]
		}
		if !pin.AtLeast {
			widened = widened.withoutTeamsMin(moving).withoutTeamsHours(moving)
		}
	}
	return widened
}

// withoutTeamsHours returns a copy of the policy without some of its minimums for certain hours: those for the resource r that come from a
// policy that the team has chosen.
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

// overrulesTeam reports whether the team's settings are overruled for a resource. That is so if the team has settings, and the resource, or
// one that is coupled with it, is pinned or is being reverted after a pin.
func (f *facts) overrulesTeam(r size.Resource) bool {
	if f.policy.Central == nil {
		return false
	}
	return slices.ContainsFunc(f.policy.movingWith(r), func(r size.Resource) bool {
		if f.isReverting(r) {
			// The revert must be that of a pin, and not that of the team's own minimum.
			return f.overridePeriods[r].isPinned && !f.hasTeamMinimumEnded(r)
		}
		return f.pins[r] != nil
	})
}

// changeOverrulesTeam reports whether the recommended change of a resource is for a pin that overrules the team. A pin that is only a floor
// asks for no change once the service has its amount, so the team's settings apply to any further change.
func (d *draft) changeOverrulesTeam(r size.Resource) bool {
	if !d.overrulesTeam(r) {
		return false
	}
	return d.followsPin(r) || slices.ContainsFunc(d.policy.movingWith(r), func(r size.Resource) bool {
		return d.pins[r] != nil && d.pins[r].Size.Get(r) > d.Current.Get(r)
	})
}

// modesInForce returns the modes, such as enforce or off, that are published to the agents, which apply sizes in the cluster. Where a pin
// overrules the team, the central policy's mode applies if it allows more. Under a team's mode off, agents would otherwise give new pods
// the size in the manifest instead of the pinned one.
func (f *facts) modesInForce() Modes {
	var modes [3]Mode
	for _, r := range size.Resources {
		modes[r] = f.policy.Modes.Of(r)
		if !f.overrulesTeam(r) {
			continue
		}
		central := f.policy.Central.Modes.Of(r)
		if central == ModeObserveOnly {
			// Observe-only would not apply the pin either. And under the team's mode off, pods return to the size in the manifest, which
			// replacing that mode would stop for nothing.
			continue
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

// resizesForPin reports whether the target changes CPU or memory for a pin that overrules the team. Temporary CPU does not count.
func (d *draft) resizesForPin() bool {
	return slices.ContainsFunc([]size.Resource{size.CPU, size.Memory}, func(r size.Resource) bool {
		return d.Target.Get(r) != d.Current.Get(r) && !d.Adjustments[r].Temporary && d.changeOverrulesTeam(r)
	})
}

// disruptionForPin returns the disruption (no restart, a rolling restart, or any restart) that a change may cause if it is for a pin that
// overrules the team. The argument is the disruption that any other change may cause. The central policy's disruption applies where it
// allows more.
func (p *Policy) disruptionForPin(allowed Disruption) Disruption {
	switch central := p.Central; {
	case central.Traits().FollowsLoad: // A rule that follows the load allows no restart, not even for a pin.
		return allowed
	case allowed == DisruptionNone, central.Disruption == DisruptionRestart:
		return central.Disruption
	default:
		return allowed
	}
}
