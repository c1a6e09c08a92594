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
// The receiver f has the facts of one decision: the service's policy (its settings), its history, and what follows from those.
// f.overridePeriods[r] is nil unless the present amount of resource r comes from an override. It records the amount from before the
// overrides (before), and the amount to which a team's minimum has raised the resource (byTeam).

// teamMinimum returns a floor for each minimum that the team has set, or that comes with a policy that the team has chosen.
func teamMinimum(f *facts) (floors []Floor) {
	for _, r := range size.Resources {
		if amount := f.policy.teamsMin(r); amount > 0 && f.mayOverride(r) {
			cause := Reason{reason.TeamMinimum, f.policy.describeMin(r, amount)}
			// Raises of memory usually stop at a multiple of the service's size, but a minimum is uncapped. evidence is the amount that the
			// explanation of the decision shows.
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

// doubtfulTeamMinimum guards against a typo in the team's settings. A minimum with a typo is missing from the policy, although the team has
// not removed it, so the service must keep its request. While the policy has a remark about such a mistake (policyDoubt), this function
// returns the request to which a team's minimum has raised a resource. Otherwise it returns 0.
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
	// A person's pin to an exact amount overrules the team's settings, and does so by having the team's minimum taken out of f.policy. That
	// happens for the pinned resource, and for those that have to change together with it. A missing minimum then does not mean that the
	// team has removed it.
	isPinnedByPerson := func(r size.Resource) bool { return f.exactPin(r) != nil && !f.isReverting(r) }
	if slices.ContainsFunc(f.policy.movingWith(r), isPinnedByPerson) {
		return false
	}
	before := f.sizeBeforeOverrides()
	// The minimum has ended if the present minimums would not raise the earlier size as far as the team's minimum did.
	atLeastMinimums := larger(f.policy.Min, before)
	withPresentMinimums := f.policy.fit(atLeastMinimums, before, allSizes()) // rounded up to a size that the policy allows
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
// floors now call for 3Gi. The service then goes down to 3Gi. To get there, the function adds a pin to 3Gi to the facts, as if a person had
// set one, so that the code for pins makes the change.
//
// s has the functions that a decision goes through. They are run here in advance, to find out what the service needs.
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
	withoutRevert := s.recommend(f, floors)
	for _, r := range ended {
		// Need is what usage and floors ask for. Recommended is that amount after the policy's bounds and steps, and may be lower or
		// higher.
		period, needed := f.overridePeriods[r], max(withoutRevert.Need.Get(r), withoutRevert.Recommended.Get(r))
		if max(needed, period.before.Request) >= f.lastingSize().Get(r) {
			continue
		}
		revert := f.newRevertPin(period, needed)
		// The service may need its present limit, so the pin does not bring back the earlier one. Empty Limits leave the limit to the
		// policy. And running replicas may rely on the memory that is taken away, as for a larger heap, so they may need a restart.
		revert.Limits, revert.mayNeedRestart = size.Limits{}, true
		if needed > max(period.before.Request, f.overrideAmount(r)) {
			revert.Reason = fmt.Sprintf("%s, and it keeps the %s that it needs", f.describeEnd(r), Amount(r, needed))
		}
		// The revert becomes the resource's pin. An earlier pin can only be one that says "at least", and is kept as its floorPin.
		revert.floorPin, f.pins[r] = f.pins[r], revert
	}
}
