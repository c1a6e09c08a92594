package recommender

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// An override is a size that a person has asked for, whatever the usage. There are three kinds:
//   - a pin, such as 8 GiB until Monday (override_pin.go)
//   - a minimum for certain hours in the policy, such as 10 replicas from 8:00 to 18:00 (this file)
//   - a minimum that the service's team has set (override_teamminimum.go)
//
// A change that follows an override does not wait for a cool-down. It also says nothing about what the service needs, so it starts no
// cool-down, and such a raise is not mistaken for a sign that an earlier scale-down went too far.
//
// This file has what the three kinds share. override_revert.go restores the earlier size when an override ends, and override_manifest.go
// says what overrides mean for manifests and reports.
//
// A floor is the least that the service should have for one cause, and a guardrail is a check that can hold a change back. An exact pin
// sets the size, whereas a pin with AtLeast is only a floor.

// overrideLookahead is how long before the start of an override a scale-down is held back, if the override would undo it.
const overrideLookahead = time.Hour

// Minimum is the least size at certain hours. Amounts of 0 ask for nothing.
type Minimum struct {
	Hours Hours
	Size  size.Size
}

// mayOverride reports whether pins and minimums apply to a resource. They always apply to CPU and memory. They do not apply to the replicas
// of a sidecar, nor to those of a service that is scaled to zero: only whoever has stopped a service may start it again.
func (f *facts) mayOverride(r size.Resource) bool {
	if r != size.Replicas {
		return true
	}
	return !f.history.Asleep && !f.policy.ForSidecar
}

// minHours returns a floor for each amount in the policy's minimums whose hours include the present time.
func minHours(f *facts) (floors []Floor) {
	now := f.history.Now
	for _, minimum := range f.policy.MinHours {
		if !minimum.Hours.Contain(now) {
			continue
		}
		end, until := minimum.Hours.end(now), ""
		if !end.IsZero() {
			until = " until " + Date(end)
		}
		author := "the policy"
		if f.policy.isTeamsHours(minimum) {
			author = "the policy that its team has chosen"
		}
		for _, r := range size.Resources {
			if amount := minimum.Size.Get(r); amount > 0 && f.mayOverride(r) {
				cause := Reason{reason.MinHours, "at these hours " + author + " gives at least " + Amount(r, amount) + until}
				floors = append(floors, Floor{Resource: r, Amount: amount, Cause: cause, End: end, cap: uncapped})
			}
		}
	}
	return floors
}

// expireAtNextOverride lets the decision expire when the next pin or minimum begins, so that the service is evaluated again then.
func (d *Decision) expireAtNextOverride(p *Policy, h *History) {
	for _, pin := range h.Pins {
		// A pin that was released before its start is never in force.
		if pin.Start.After(h.Now) && pin.isInForce(pin.Start) {
			d.expireAt(pin.Start)
		}
	}
	for _, minimum := range p.MinHours {
		if !minimum.Hours.Contain(h.Now) {
			d.expireAt(minimum.Hours.next(nextMinute(h.Now)))
		}
	}
}

// planAhead is the guardrail for the code PLAN_AHEAD. It delays a scale-down that a pin or a minimum would undo within the next hour,
// because both the scale-down and the raise after it may restart the service. It returns the reason and the start of the override, or zero
// values.
func planAhead(d *draft, r size.Resource) (Reason, time.Time) {
	if d.raises(r) || d.Adjustments[r].Temporary {
		return Reason{}, time.Time{}
	}
	if pin := d.exactPin(r); pin != nil && !pin.isRevert {
		return Reason{}, time.Time{} // The scale-down is itself for a pin, which a person wants now.
	}
	begins := d.nextOverrideAbove(r, d.Recommended.Get(r))
	if begins.IsZero() || begins.Sub(d.history.Now) > overrideLookahead {
		return Reason{}, time.Time{}
	}
	return Reason{reason.PlanAhead, fmt.Sprintf("no scale-down of %s: a pin or the policy's hours would undo it on %s", r, Date(begins))}, begins
}

// nextOverrideAbove returns the start of the next pin or minimum that asks for more than amount, or the zero time.
func (f *facts) nextOverrideAbove(r size.Resource, amount int64) time.Time {
	now := f.history.Now
	var starts []time.Time
	for _, pin := range f.history.Pins {
		isToCome := pin.Start.After(now) && pin.isInForce(pin.Start)
		if isToCome && pin.Size.Get(r) > amount {
			starts = append(starts, pin.Start)
		}
	}
	for _, minimum := range f.policy.MinHours {
		if !minimum.Hours.Contain(now) && minimum.Size.Get(r) > amount {
			starts = append(starts, minimum.Hours.next(nextMinute(now)))
		}
	}
	if len(starts) == 0 || !f.mayOverride(r) {
		return time.Time{}
	}
	return slices.MinFunc(starts, time.Time.Compare)
}

// overrideAmount returns the highest amount of a resource that the pins and minimums in force ask for, or 0.
func (f *facts) overrideAmount(r size.Resource) int64 {
	// A team's minimum with a typo is missing from the policy, but the amount that it has given the service still counts.
	amount := f.doubtfulTeamMinimum(r)
	for _, floor := range slices.Concat(pinned(f), minHours(f), teamMinimum(f)) {
		if floor.Resource == r {
			amount = max(amount, floor.Amount)
		}
	}
	return amount
}

// overridesReplicas reports whether a pin or a minimum decides the replicas, now or at other hours. That includes an override that has
// ended, as long as the service still has the number of replicas that it set (overridePeriods).
func (f *facts) overridesReplicas() bool {
	if f.pins[size.Replicas] != nil || f.overridePeriods[size.Replicas] != nil {
		return true
	}
	return slices.ContainsFunc(f.policy.MinHours, func(m Minimum) bool { return m.Size.Replicas > 0 })
}

// followsOverride reports whether a pin or a minimum is the cause of the recommended change of a resource. Where the policy couples CPU and
// memory, an override of either is the cause for both.
func (d *draft) followsOverride(r size.Resource) bool {
	return d.followsPin(r) || slices.ContainsFunc(d.policy.movingWith(r), func(r size.Resource) bool {
		return d.highestFloor(r, func(f *Floor) bool { return reason.IsOverride(f.Cause.Code) && d.asksForMore(f) }) != nil
	})
}

// followsPin reports whether a resource is pinned to an exact amount, or has to change because the policy couples it with a resource that
// changes for its pin.
func (d *draft) followsPin(r size.Resource) bool {
	return slices.ContainsFunc(d.policy.movingWith(r), func(other size.Resource) bool {
		if d.exactPin(other) == nil {
			return false
		}
		return other == r || d.policy.roundUp(other, d.pinnedAmount(other)) != d.Current.Get(other)
	})
}

// hadOverrideAt reports whether the present pin of a resource was already in force at an earlier time. If the resource has no pin, it
// reports whether a minimum for certain hours was in force then.
func (f *facts) hadOverrideAt(r size.Resource, at time.Time) bool {
	if pin := f.pins[r]; pin != nil {
		return pin.isInForce(at)
	}
	return slices.ContainsFunc(f.policy.MinHours, func(m Minimum) bool { return m.Size.Get(r) > 0 && m.Hours.Contain(at) })
}
