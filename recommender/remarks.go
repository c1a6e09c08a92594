package recommender

import (
	"github.com/tidemark-project/tidemark/internal/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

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
		d.Disruption = DisruptionNone
	}
}
