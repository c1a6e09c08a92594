package policy

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/internal/labelname"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file applies the minimums and maximums of a team.

// rejectCrossedBounds finds the objects with a minimum above their maximum. Either may have the typo, so neither applies.
func (a *adaptation) rejectCrossedBounds() {
	find := func(origin labelname.Origin, field string) (*setting, int64) {
		for _, s := range a.settings {
			if s.origin != origin || s.Outcome != "" {
				continue
			}
			if slices.Contains(s.fields(), field) {
				_, amount, _ := parseBound(s) // It is 0 after an error, which setBound reports.
				return s, amount
			}
		}
		return nil, 0
	}
	for _, origin := range labelname.Origins {
		for _, r := range size.Resources {
			minimum, low := find(origin, fieldOf("min", r))
			maximum, high := find(origin, fieldOf("max", r))
			if high > 0 && low > high {
				minimum.reject(fmt.Errorf("%s is above the maximum of %s: change one of them", r.Format(low), r.Format(high)))
				maximum.reject(fmt.Errorf("%s is below the minimum of %s: change one of them", r.Format(high), r.Format(low)))
			}
		}
	}
}

// setBound narrows the range of the policy by a minimum or a maximum.
func (a *adaptation) setBound(s *setting) error {
	r, wanted, err := parseBound(s)
	if err != nil {
		return err
	}
	if wanted == 0 {
		return nil // So a workload can go back from its namespace's bound to that of the policy.
	}
	granted := a.grant(s.kind(), r, wanted)
	low, high, opposite := granted, a.policy.Max.Get(r), a.setBy[fieldOf("max", r)]
	if s.kind() == "max" {
		low, high, opposite = a.policy.Min.Get(r), granted, a.setBy[fieldOf("min", r)]
	}
	if high > 0 && low > high {
		s.conclude(TeamOverridden, "gives way to %s", opposite)
		return nil
	}
	if high != a.policy.Max.Get(r) {
		a.policy.SoftMax[r] = false
	}
	a.policy.Min.Set(r, low)
	a.policy.Max.Set(r, high)
	if !fitsTogether(a.policy, checker.checkSizes) {
		return fmt.Errorf("%s leaves none of the sizes that the policy %s has: widen the range", r.Format(wanted), a.policy.Name)
	}
	if s.kind() == "min" && a.reservesTooMuch() {
		return fmt.Errorf("the next size of the policy %s with %s is more than teams may reserve: ask for less", a.policy.Name, r.Format(granted))
	}
	if granted < wanted {
		noteCut(s, fieldOf(s.kind(), r), r.Format(granted))
	} else if granted > wanted {
		s.conclude(TeamCut, "asks for %s, which is below a minimum of the policy: %s is %s", s.text(), fieldOf(s.kind(), r), r.Format(granted))
	}
	return nil
}

// reservesTooMuch reports whether the team's minimums lead to a size beyond teams.up_to.min. That can happen where CPU and memory go
// together, although each minimum is within its bound.
func (a *adaptation) reservesTooMuch() bool {
	capped := *a.policy
	for _, r := range size.Resources {
		if highest := a.central.teams.highestMin.Get(r); highest > 0 {
			capped.Max.Set(r, highest)
		}
	}
	if fitsTogether(&capped, checker.checkSizes) {
		return false
	}
	capped.Min = a.policy.Central.Min
	return fitsTogether(&capped, checker.checkSizes) // Otherwise the policy has no size that small, which is not the team's doing.
}

// keepOwnBounds narrows a policy that a team has named to the bounds that were written for this very service. The offers are often
// inherited from the defaults, and would otherwise be a way around those.
func (a *adaptation) keepOwnBounds() error {
	own := &a.central.policy
	if own.Name == builtIn.Name {
		return nil
	}
	for _, r := range size.Resources {
		low, high := a.policy.Min.Get(r), a.policy.Max.Get(r)
		if a.set.gives(a.central, fieldOf("min", r)) {
			low = max(low, own.Min.Get(r))
		}
		if most := own.Max.Get(r); most > 0 && a.set.gives(a.central, fieldOf("max", r)) {
			high, a.policy.SoftMax[r] = min(cmp.Or(high, most), most), false
		}
		a.policy.Min.Set(r, low)
		a.policy.Max.Set(r, high)
	}
	if !fitsTogether(a.policy, func(c checker) { c.checkBounds() }, checker.checkSizes, checker.checkMinHours) {
		return fmt.Errorf("the sizes of %s are outside the bounds of the policy %s: choose another one", a.policy.Name, own.Name)
	}
	return nil
}

// grant returns the amount within the central bounds that is nearest to the minimum or maximum that a team wants.
func (a *adaptation) grant(kind string, r size.Resource, wanted int64) int64 {
	base := a.policy.Central
	granted := min(wanted, cmp.Or(base.Max.Get(r), wanted))
	if kind == "min" {
		granted = min(granted, cmp.Or(a.central.teams.highestMin.Get(r), granted))
	} else {
		for _, planned := range base.MinHours {
			granted = max(granted, planned.Size.Get(r))
		}
	}
	return max(granted, base.Min.Get(r))
}

func parseBound(s *setting) (r size.Resource, amount int64, err error) {
	switch _, resource, _ := strings.Cut(s.shortName, "-"); resource {
	case "cpu":
		amount, err = size.ParseCPU(s.text())
		return size.CPU, amount, err
	case "memory":
		amount, err = size.ParseMemory(s.text())
		return size.Memory, amount, err
	default:
		amount, err = parseCount(s.text())
		return size.Replicas, amount, err
	}
}
