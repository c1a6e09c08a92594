package recommender

import (
	"fmt"
	"slices"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// A team can give its service a minimum with an annotation, such as tidemark.dev/min-memory. This file turns that minimum into a floor,
// which is an amount that the service must at least have. When the team removes or lowers the minimum, this file reverts it: the service
// is scaled back down.
//
// Minimums and pins are both called overrides. A pin is a size that a person sets by hand, usually for hours, and it is reverted only if
// the service has not used the added amount (override_revert.go). A team's minimum may last for months, in which replicas restart and usage
// grows. So its revert is less strict: it takes away whatever part of the added amount the service does not need.
//
// f.overridePeriods[r] is nil unless the present amount of resource r comes from an override. It records the amount from before the
// overrides (before), and the amount to which a team's minimum has raised the resource (byTeam).

// teamMinimum returns a floor for each minimum that the team has set, or that comes with a policy that the team has chosen.
func teamMinimum(f *facts) (floors []Floor) {
	for _, r := range size.Resources {
		if amount := f.policy.teamsMin(r); amount > 0 && f.mayOverride(r) {
			cause := Reason{reason.TeamMinimum, f.policy.describeMin(r, amount)}
			floors = append(floors, Floor{Resource: r, Amount: amount, Cause: cause, cap: uncapped, evidence: amount})
		}
	}
	return floors
}

// teamsMin returns the minimum of a resource if the team has raised it, or else 0. p.Central is the policy that the service would have
// without its team's settings, and is nil if the team has set nothing.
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

// doubtfulTeamMinimum returns the request to which a team's minimum has raised a resource, but only while the policy is in doubt, as when a
// setting of the team is wrong. Otherwise it returns 0. A minimum with a typo is missing from the policy, although the team has not removed
// it, so the service must keep that request.
func (f *facts) doubtfulTeamMinimum(r size.Resource) int64 {
	if f.overridePeriods[r] == nil || f.policy.policyDoubt().Code == "" {
		return 0
	}
	return f.overridePeriods[r].byTeam.Request
}

// hasTeamMinimumEnded reports whether a team's minimum has raised a resource, and has since been removed or lowered.
func (f *facts) hasTeamMinimumEnded(r size.Resource) bool {
	if f.overridePeriods[r] == nil || f.doubtfulTeamMinimum(r) > 0 {
		return false
	}
	// A person's pin to an exact amount overrules the team's settings. If such a pin is on this resource, or on one that has to change
	// together with it, the policy may lack the minimum although the team has not removed it.
	isPinnedByPerson := func(r size.Resource) bool { return f.exactPin(r) != nil && !f.isReverting(r) }
	if slices.ContainsFunc(f.policy.movingWith(r), isPinnedByPerson) {
		return false
	}
	before := f.sizeBeforeOverrides()
	// The minimum has ended if the present minimums would not raise the earlier size as far as the team's minimum did.
	withPresentMinimums := f.policy.fit(larger(f.policy.Min, before), before, allSizes()) // rounded to a size that the policy allows
	return withPresentMinimums.Get(r) < f.overridePeriods[r].byTeam.Request
}

// sizeBeforeOverrides returns the size that the service had before pins and minimums changed it. CPU that was added only for a surge of
// load is left out.
func (f *facts) sizeBeforeOverrides() size.Size {
	before := f.lastingSize()
	for _, period := range f.overridePeriods {
		if period != nil {
			before.Set(period.resource, period.before.Request)
		}
	}
	return before
}

// revertTeamMinimumsPartly handles a team's minimum that has ended, where the service cannot simply return to its earlier size, because its
// usage has grown or it has had an incident such as a crash. For example, a minimum raised a service from 1Gi to 8Gi, and its usage and
// floors now call for 3Gi. The service then goes down to 3Gi. That revert takes the form of a pin that no person has made.
//
// Two floors do not count here. One forbids a scale-down because it is unknown how much memory the program is configured to use, and the
// other because the service is new. Both were just as true before the minimum.
func (f *facts) revertTeamMinimumsPartly(s *stages) {
	var ended []size.Resource
	for _, r := range size.Resources {
		// No other override may still ask for the amount, and there must be enough usage data to tell what the service needs.
		if f.hasTeamMinimumEnded(r) && f.isOver(f.overridePeriods[r]) && f.overridePeriods[r].isMeasured(f.history) {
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
		period, needed := f.overridePeriods[r], max(ordinary.Need.Get(r), ordinary.Recommended.Get(r))
		if max(needed, period.before.Request) >= f.lastingSize().Get(r) {
			continue
		}
		revert := f.newRevertPin(period, needed)
		revert.Limits, revert.mayNeedRestart = size.Limits{}, true // The service may need its present limit.
		if needed > max(period.before.Request, f.overrideAmount(r)) {
			revert.Reason = fmt.Sprintf("%s, and it keeps the %s that it needs", f.describeEnd(r), Amount(r, needed))
		}
		// The revert becomes the resource's pin. An earlier pin can only be one that says "at least", and is kept as its floorPin.
		revert.floorPin, f.pins[r] = f.pins[r], revert
	}
}
