package recommender

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Pins and the minimums for certain hours are plans. A change that follows one does not wait, and says nothing about what the service
// needs: it starts no cool-down, and it is not taken for the repair of a scale-down.

// lateResize is how long after the end of a plan a change may still follow it.
const lateResize = time.Hour

// clockSkew is how long before the start of a pin a change that follows it may be dated, if its cause is not stored.
const clockSkew = 10 * time.Second

// Minimum is the least size at certain hours. Amounts of 0 ask for nothing.
type Minimum struct {
	Hours Hours
	Size  size.Size
}

// mayPlan reports whether a plan can be about a resource. Only whoever has put a service to sleep wakes it.
func (f *facts) mayPlan(r size.Resource) bool {
	return r != size.Replicas || !f.history.Asleep && !f.policy.ForSidecar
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
		for _, r := range size.Resources {
			if amount := minimum.Size.Get(r); amount > 0 && f.mayPlan(r) {
				cause := Reason{reason.MinHours, "at these hours the policy gives at least " + Amount(r, amount) + until}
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

// findPlannedResizes notes which past changes have followed a plan.
func (f *facts) findPlannedResizes() {
	h := f.history
	if len(h.Pins) == 0 && len(f.policy.MinHours) == 0 {
		return
	}
	for _, r := range size.Resources {
		h.planned[r] = nil
		for _, change := range h.resizes(r) {
			if f.followsPlan(r, change) {
				h.planned[r] = append(h.planned[r], change.time)
			}
		}
	}
}

// followsPlan reports whether a change went towards the amount of a pin or a minimum of its time, and no further.
func (f *facts) followsPlan(r size.Resource, change resize) bool {
	raisesTo := func(amount int64) bool {
		return change.from < min(amount, change.to) && change.to <= f.policy.roundUp(r, amount)
	}
	latest, earliest := change.time.Add(resizeTime), change.time.Add(-lateResize) // Sizes are dated by another clock.
	cause := f.history.changeAt(change.time).cause(r)
	for _, pin := range f.history.Pins {
		amount := pin.Size.Get(r)
		lowersTo := !pin.AtLeast && amount > 0 && amount <= change.to && change.to < change.from
		early := pin.Start.Sub(change.time)
		isMisdated := early > 0 && (early < clockSkew && cause == "" || early < resizeTime && reason.IsPlanned(cause))
		wasInForce := pin.isInForce(change.time) || pin.isInForce(pin.Start) && isMisdated
		isLate := !pin.End.IsZero() && pin.End.After(earliest) && pin.End.Before(latest) && change.to == amount
		if (wasInForce || isLate) && (raisesTo(amount) || lowersTo) {
			return true
		}
	}
	return slices.ContainsFunc(f.policy.MinHours, func(m Minimum) bool {
		return raisesTo(m.Size.Get(r)) && slices.ContainsFunc([]time.Time{earliest, change.time, latest}, m.Hours.Contain)
	})
}

// isPlanned reports whether the change of a resource at a time has followed a plan.
func (h *History) isPlanned(r size.Resource, at time.Time) bool {
	_, found := slices.BinarySearchFunc(h.planned[r], at, time.Time.Compare)
	return found
}

// unplannedResizes is like resizes, without those that have followed a plan.
func (h *History) unplannedResizes(r size.Resource) []resize {
	return slices.DeleteFunc(h.resizes(r), func(change resize) bool { return h.isPlanned(r, change.time) })
}

// returnFromPlans has a resource that the rule does not size go back to its amount from before a plan. Nothing else would lower the
// replicas that a service has got for a sale.
func (f *facts) returnFromPlans() {
	h := f.history
	for _, r := range size.Resources {
		if len(h.planned[r]) == 0 || f.ruleSizes(r) {
			continue
		}
		var before int64
		for _, change := range h.resizes(r) {
			isOnTheWayBack := min(before, change.from) < change.to && change.to < max(before, change.from)
			switch isPlanned := h.isPlanned(r, change.time); {
			case isPlanned && before == 0:
				before = change.from
			case !isPlanned && (!isOnTheWayBack || h.changeAt(change.time).Origin == OriginOwner):
				before = 0
			}
		}
		if before > 0 {
			f.rule.Set(r, before, fmt.Sprintf("its rule does not size %s, and before a pin or the policy's hours it had %s", r, Amount(r, before)))
		}
	}
}

// plansReplicas reports whether a plan decides the replicas, now or at other hours.
func (f *facts) plansReplicas() bool {
	return f.pins[size.Replicas] != nil || len(f.history.planned[size.Replicas]) > 0 && f.rule.Size.Replicas > 0 ||
		slices.ContainsFunc(f.policy.MinHours, func(m Minimum) bool { return m.Size.Replicas > 0 })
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
		return d.exactPin(other) != nil && (other == r || d.policy.roundUp(other, d.pinnedAmount(other)) != d.Current.Get(other))
	})
}

// wasPlannedAt reports whether the plan for a resource was already in force at an earlier time.
func (f *facts) wasPlannedAt(r size.Resource, at time.Time) bool {
	if pin := f.pins[r]; pin != nil {
		return pin.isInForce(at)
	}
	return slices.ContainsFunc(f.policy.MinHours, func(m Minimum) bool { return m.Size.Get(r) > 0 && m.Hours.Contain(at) })
}
