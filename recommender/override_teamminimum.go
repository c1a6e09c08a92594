package recommender

import (
	"fmt"
	"slices"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// A team's minimum is a plan without a known end. It may last for months, in which replicas restart and usage grows, so its way back
// asks for less than that of a pin: whatever the service does not need of the extra goes.

// teamMinimum gives a service the minimums that its team has set, or has chosen with a policy.
func teamMinimum(f *facts) (floors []Floor) {
	for _, r := range size.Resources {
		if amount := f.policy.teamsMin(r); amount > 0 && f.mayPlan(r) {
			cause := Reason{reason.TeamMinimum, f.policy.describeMin(r, amount)}
			floors = append(floors, Floor{Resource: r, Amount: amount, Cause: cause, cap: uncapped, evidence: amount})
		}
	}
	return floors
}

// teamsMin returns the minimum of a resource if that is the team's, or else 0.
func (p *Policy) teamsMin(r size.Resource) int64 {
	if p.Central == nil || p.Min.Get(r) <= p.Central.Min.Get(r) {
		return 0
	}
	return p.Min.Get(r)
}

// withoutTeamsMin returns the policy without the team's minimums of some resources.
func (p *Policy) withoutTeamsMin(resources ...size.Resource) *Policy {
	without := *p
	for _, r := range resources {
		if p.teamsMin(r) > 0 {
			without.Min.Set(r, p.Central.Min.Get(r))
		}
	}
	return &without
}

// doubtfulMinimum returns what a team's minimum has given the service, while a setting is wrong. The mistake may be in that minimum,
// which has then not been removed.
func (f *facts) doubtfulMinimum(r size.Resource) int64 {
	if f.underPlan[r] == nil || f.policy.objection().Code == "" {
		return 0
	}
	return f.underPlan[r].byTeam.Request
}

// hasMinimumEnded reports whether a team's minimum has raised a resource, and has since been removed or lowered.
func (f *facts) hasMinimumEnded(r size.Resource) bool {
	if f.underPlan[r] == nil || f.doubtfulMinimum(r) > 0 {
		return false
	}
	if slices.ContainsFunc(f.policy.movingWith(r), func(r size.Resource) bool { return f.exactPin(r) != nil && !f.endsPlan(r) }) {
		return false // The policy may lack the minimum only because a pin overrules it.
	}
	before := f.sizeBeforePlans()
	return f.policy.fit(larger(f.policy.Min, before), before, everySize()).Get(r) < f.underPlan[r].byTeam.Request
}

func (f *facts) sizeBeforePlans() size.Size {
	before := f.lastingSize()
	for _, e := range f.underPlan {
		if e != nil {
			before.Set(e.resource, e.before.Request)
		}
	}
	return before
}

// findPartOfWayBack ends a team's minimum for a service that cannot simply have its size from before, as it has grown or had trouble
// since. It keeps what its rule and its floors ask for. Only the holds for what was unknown before the minimum too do not count.
func (f *facts) findPartOfWayBack(s *stages) {
	var ended []size.Resource
	for _, r := range size.Resources {
		if f.hasMinimumEnded(r) && f.isOver(f.underPlan[r]) && f.underPlan[r].isMeasured(f.history) {
			ended = append(ended, r)
		}
	}
	if len(ended) == 0 {
		return
	}
	floors := slices.DeleteFunc(f.findFloors(s.floors), func(floor Floor) bool {
		return floor.Cause.Code == reason.SettingUnknown || floor.Cause.Code == reason.NewService
	})
	ordinary := s.recommend(f, floors)
	for _, r := range ended {
		e, needed := f.underPlan[r], max(ordinary.Need.Get(r), ordinary.Recommended.Get(r))
		if max(needed, e.before.Request) >= f.lastingSize().Get(r) {
			continue
		}
		back := f.wayBack(e, needed)
		back.Limits, back.isPartial = size.Limits{}, true // It may need its present limit.
		if needed > max(e.before.Request, f.plannedAmount(r)) {
			back.Reason = fmt.Sprintf("%s, and it keeps the %s that it needs", f.describeEnd(r), Amount(r, needed))
		}
		back.beside, f.pins[r] = f.pins[r], back
	}
}
