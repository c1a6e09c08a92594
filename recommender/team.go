package recommender

import (
	"github.com/tidemark-project/tidemark/internal/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file has what a decision needs to know about the settings of a service's team. Package policy applies them.

// objection returns the first of the policy's remarks that says that it may not be the intended one, or nothing.
func (p *Policy) objection() Reason {
	for _, remark := range p.Remarks {
		if reason.IsWait(remark.Code) {
			return remark
		}
	}
	return Reason{}
}

// doubtfulPolicy takes nothing away from a service whose policy has a mistake, because that may be in a minimum.
func doubtfulPolicy(d *draft, r size.Resource) Reason {
	if d.raises(r) {
		return Reason{}
	}
	return d.policy.objection()
}

// addRemarks adds the remarks of the policy to the reasons. If the policy has a mistake, that may be in what forbids restarts, so
// only a rescue may cause one.
func (d *Decision) addRemarks(p *Policy) {
	for _, remark := range p.Remarks {
		if !hasCode(d.Reasons, remark.Code) {
			d.Reasons = append(d.Reasons, remark)
		}
	}
	if p.objection().Code == "" {
		return
	}
	if d.Changes() && !d.IsRescue() {
		d.Disruption, d.PolicyDisruption = DisruptionNone, DisruptionNone
	}
}

// withRoomForPins returns the policy without those maximums of the team that a pin exceeds. Only the central policy bounds a pin, or
// an annotation could undo what the person on call has decided.
func (p *Policy) withRoomForPins(h *History) *Policy {
	if p.Central == nil || len(h.Pins) == 0 {
		return p
	}
	widened := *p
	for i := range h.Pins {
		for _, r := range size.Resources {
			if !h.Pins[i].isInForce(h.Now) || h.Pins[i].Size.Get(r) == 0 {
				continue
			}
			if h.Pins[i].Size.Get(r) <= p.bounds().high.Get(r) && !p.coupled() {
				continue
			}
			for _, moving := range p.movingWith(r) {
				widened.Max.Set(moving, p.Central.Max.Get(moving))
				widened.SoftMax[moving] = p.Central.SoftMax[moving]
			}
		}
	}
	return &widened
}

// describeMin says who gives a service at least an amount, so that people look for it in the right place.
func (p *Policy) describeMin(r size.Resource, amount int64) string {
	if p.Central != nil && p.Min.Get(r) > p.Central.Min.Get(r) {
		return "its team asks for at least " + Amount(r, amount)
	}
	return "the policy gives at least " + Amount(r, amount)
}

// describeMax does the same for a maximum.
func (p *Policy) describeMax(r size.Resource, amount int64) string {
	isChosen := p.Central != nil && !p.SoftMax[r]
	if isChosen && p.Max.Get(r) != p.Central.Max.Get(r) {
		return "its team allows at most " + Amount(r, amount)
	}
	return "the policy allows at most " + Amount(r, amount)
}
