package recommender

import (
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/recommender/reason"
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

// addRemarks adds the remarks of the policy to the reasons.
func (d *Decision) addRemarks(p *Policy) {
	for _, remark := range p.Remarks {
		if !hasCode(d.Reasons, remark.Code) {
			d.Reasons = append(d.Reasons, remark)
		}
	}
}

// settleDisruption says what the target may do to the service. If a setting of the team has a mistake, that may be in what forbids
// restarts, so only a rescue or a pin may cause one.
func (d *draft) settleDisruption() {
	needsInPlace := d.Disruption != d.PolicyDisruption // for a cause of its own
	if (d.changesInPlace() || d.onlyFollowsUsage()) && !d.IsRescue() {
		d.Disruption = DisruptionNone
	}
	if d.policy.objection().Code != "" && d.Changes() && !d.IsRescue() {
		d.Disruption, d.PolicyDisruption = DisruptionNone, DisruptionNone
	}
	if d.resizesForPin() && !needsInPlace {
		d.Disruption, d.PolicyDisruption = d.policy.disruptionForPin(d.Disruption), d.policy.disruptionForPin(d.PolicyDisruption)
	}
}

// isTeamsMax reports whether the service would have a higher maximum without its team.
func (p *Policy) isTeamsMax(r size.Resource) bool {
	return p.Central != nil && !p.SoftMax[r] && p.bounds().high.Get(r) < p.Central.bounds().high.Get(r)
}

// isTeamsHours reports whether a minimum for certain hours has come with a policy that the team has chosen.
func (p *Policy) isTeamsHours(minimum Minimum) bool {
	return p.Central != nil && !slices.Contains(p.Central.MinHours, minimum)
}

// describeMin says who gives a service at least an amount, so that people look for it in the right place.
func (p *Policy) describeMin(r size.Resource, amount int64) string {
	if p.teamsMin(r) > 0 {
		return "its team asks for at least " + Amount(r, amount)
	}
	return "the policy gives at least " + Amount(r, amount)
}

// describeMax does the same for a maximum.
func (p *Policy) describeMax(r size.Resource, amount int64) string {
	if p.isTeamsMax(r) {
		return "its team allows at most " + Amount(r, amount)
	}
	return "the policy allows at most " + Amount(r, amount)
}

// describeMode does the same for the mode of a resource. Resources that have one mode from one author get the same words.
func (p *Policy) describeMode(r size.Resource) string {
	if p.ModeMessages[r] != "" {
		return p.ModeMessages[r]
	}
	mode := p.Modes.Of(r)
	text := string(mode)
	if p.Modes.CPU != mode || p.Modes.Memory != mode {
		var names []string
		for _, other := range size.Resources {
			if p.Modes.Of(other) == mode && p.ModeMessages[other] == "" {
				names = append(names, other.String())
			}
		}
		text += " for " + strings.Join(names, " and ")
	}
	switch {
	case p.Central == nil, p.Central.Modes.Of(r) == mode:
		return "the policy's mode is " + text
	case mode.allowsMoreThan(p.Central.Modes.Of(r)): // The team may have asked for more than it has got.
		return "its team's settings give it the mode " + text
	default:
		return "its team has set the mode to " + text
	}
}
