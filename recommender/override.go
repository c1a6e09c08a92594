package recommender

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Pins, minimums for certain hours and teams' minimums are plans. A change that follows one does not wait, and says nothing about what
// the service needs: it starts no cool-down, and it is not taken for the repair of a scale-down. override_revert.go ends them, and
// override_manifest.go says what they mean for files and reports.

// planLead is how long before a plan begins no scale-down is made that it would undo.
const planLead = time.Hour

// Minimum is the least size at certain hours. Amounts of 0 ask for nothing.
type Minimum struct {
	Hours Hours
	Size  size.Size
}

// mayPlan reports whether a plan can be about a resource. Only whoever has put a service to sleep wakes it.
func (f *facts) mayPlan(r size.Resource) bool {
	if r != size.Replicas {
		return true
	}
	return !f.history.Asleep && !f.policy.ForSidecar
}

// minHours gives a service the minimums of the present hour.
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
			if amount := minimum.Size.Get(r); amount > 0 && f.mayPlan(r) {
				cause := Reason{reason.MinHours, "at these hours " + author + " gives at least " + Amount(r, amount) + until}
				floors = append(floors, Floor{Resource: r, Amount: amount, Cause: cause, End: end, cap: uncapped})
			}
		}
	}
	return floors
}

// expireAtNextPlan notes when the next pin or minimum begins.
func (d *Decision) expireAtNextPlan(p *Policy, h *History) {
	for _, pin := range h.Pins {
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

// planAhead holds a scale-down that a pin or a minimum would soon undo. Each of the two changes may restart the service.
func planAhead(d *draft, r size.Resource) (Reason, time.Time) {
	if d.raises(r) || d.Adjustments[r].Temporary {
		return Reason{}, time.Time{}
	}
	if pin := d.exactPin(r); pin != nil && !pin.endsPlan {
		return Reason{}, time.Time{} // A person has asked for the size now.
	}
	begins := d.nextPlanAbove(r, d.Recommended.Get(r))
	if begins.IsZero() || begins.Sub(d.history.Now) > planLead {
		return Reason{}, time.Time{}
	}
	return Reason{reason.PlanAhead, fmt.Sprintf("no scale-down of %s: a pin or the policy's hours would undo it on %s", r, Date(begins))}, begins
}

// nextPlanAbove returns when the next pin or minimum begins that asks for more than an amount, or the zero time.
func (f *facts) nextPlanAbove(r size.Resource, amount int64) time.Time {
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
	if len(starts) == 0 || !f.mayPlan(r) {
		return time.Time{}
	}
	return slices.MinFunc(starts, time.Time.Compare)
}

// plannedAmount returns the most that the pins and minimums in force ask for.
func (f *facts) plannedAmount(r size.Resource) int64 {
	amount := f.doubtfulMinimum(r)
	for _, floor := range slices.Concat(pinned(f), minHours(f), teamMinimum(f)) {
		if floor.Resource == r {
			amount = max(amount, floor.Amount)
		}
	}
	return amount
}

// plansReplicas reports whether a plan decides the replicas, now or at other hours.
func (f *facts) plansReplicas() bool {
	if f.pins[size.Replicas] != nil || f.underPlan[size.Replicas] != nil {
		return true
	}
	return slices.ContainsFunc(f.policy.MinHours, func(m Minimum) bool { return m.Size.Replicas > 0 })
}

// isPlanned reports whether a plan asks for the recommended change of a resource.
func (d *draft) isPlanned(r size.Resource) bool {
	return d.followsPin(r) || slices.ContainsFunc(d.policy.movingWith(r), func(r size.Resource) bool {
		return d.highestFloor(r, func(f *Floor) bool { return reason.IsPlanned(f.Cause.Code) && d.asksForMore(f) }) != nil
	})
}

// followsPin reports whether a resource is pinned, or has to move because another one changes for its pin.
func (d *draft) followsPin(r size.Resource) bool {
	return slices.ContainsFunc(d.policy.movingWith(r), func(other size.Resource) bool {
		if d.exactPin(other) == nil {
			return false
		}
		return other == r || d.policy.roundUp(other, d.pinnedAmount(other)) != d.Current.Get(other)
	})
}

// wasPlannedAt reports whether the plan for a resource was already in force at an earlier time.
func (f *facts) wasPlannedAt(r size.Resource, at time.Time) bool {
	if pin := f.pins[r]; pin != nil {
		return pin.isInForce(at)
	}
	return slices.ContainsFunc(f.policy.MinHours, func(m Minimum) bool { return m.Size.Get(r) > 0 && m.Hours.Contain(at) })
}
