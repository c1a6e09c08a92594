package recommender

import (
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// The team that owns a service can adapt its policy with annotations, such as tidemark.dev/min-memory. Package policy applies those
// settings, and keeps the policy without them in Policy.Central. This file has the two things that a decision still has to do about them.
// It holds back scale-downs and restarts while a setting is wrong. And its messages say whether a bound or a mode comes from the team or
// from the policy file.

// policyDoubt returns the first of the policy's remarks that says that the policy may not be the intended one, such as TEAM_SETTING_INVALID
// for a misspelled annotation. It returns the zero value if there is none.
func (p *Policy) policyDoubt() Reason {
	for _, remark := range p.Remarks {
		// The codes that make a change wait are those that report a mistake. Other remarks only inform.
		if reason.IsWait(remark.Code) {
			return remark
		}
	}
	return Reason{}
}

// doubtfulPolicy is the guardrail that holds scale-downs while the policy has a mistake. The mistake may be in a minimum, which would have
// forbidden the scale-down.
func doubtfulPolicy(d *draft, r size.Resource) Reason {
	if d.raises(r) {
		return Reason{}
	}
	return d.policy.policyDoubt()
}

// addRemarks adds the remarks of the policy to the reasons.
func (d *Decision) addRemarks(p *Policy) {
	for _, remark := range p.Remarks {
		if !hasCode(d.Reasons, remark.Code) {
			d.Reasons = append(d.Reasons, remark)
		}
	}
}

// decideDisruption decides whether applying the target may restart replicas. It forbids restarts for a service whose requests are changed
// often and in place. It also forbids them while a setting of the team is wrong, because that setting may be the one that was meant to
// forbid them. A rescue (an urgent raise, such as after an OOM kill) is exempt from both rules. A pin (a size that a person has chosen)
// overrules the team, and gets what the central policy allows.
//
// d.Disruption is what this change may cause, and d.PolicyDisruption is what the policy allows in general, such as for a move to another
// node.
func (d *draft) decideDisruption() {
	// If the two differ, an earlier stage has forbidden restarts for this particular change, and a pin does not lift that.
	needsInPlace := d.Disruption != d.PolicyDisruption
	if (d.changesInPlace() || d.onlyFollowsUsage()) && !d.IsRescue() {
		d.Disruption = DisruptionNone
	}
	if d.policy.policyDoubt().Code != "" && d.Changes() && !d.IsRescue() {
		d.Disruption, d.PolicyDisruption = DisruptionNone, DisruptionNone
	}
	if d.resizesForPin() && !needsInPlace {
		d.Disruption, d.PolicyDisruption = d.policy.disruptionForPin(d.Disruption), d.policy.disruptionForPin(d.PolicyDisruption)
	}
}

// isTeamsMax reports whether the service would have a higher maximum without its team. A soft maximum is only a default, so it is never the
// team's.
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

// describeMax is like describeMin, for a maximum.
func (p *Policy) describeMax(r size.Resource, amount int64) string {
	if p.isTeamsMax(r) {
		return "its team allows at most " + Amount(r, amount)
	}
	return "the policy allows at most " + Amount(r, amount)
}

// describeMode is like describeMin, for the mode of a resource. Resources that have the same mode from the same source get the same
// sentence.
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
	case mode.allowsMoreThan(p.Central.Modes.Of(r)): // The policy file may allow less than the team has asked for.
		return "its team's settings give it the mode " + text
	default:
		return "its team has set the mode to " + text
	}
}
