package policy

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// A team can narrow the range of its service's sizes with settings such as tidemark.dev/min-memory and tidemark.dev/max-cpu. This file
// applies those, within the bounds that the platform has written in the policy file.
//
// For example, the policy allows 1Gi to 16Gi, and its field teams.up_to.min lets teams reserve 4Gi. A team that asks for a minimum of 8Gi
// gets 4Gi, and one that asks for a maximum of 32Gi gets 16Gi (grant). Such a setting is cut, but still applies. A setting is rejected if
// it cannot be read, if the same object has an opposite bound that contradicts it, or if it leaves no size that teams may have.
//
// A setting's origin is the object that carries it: the workload, its pods or its namespace. a.policy is the policy that is being changed,
// and a.unbounded is the same before any of the team's minimums and maximums. a.setBy has the settings that have been applied, by field. A
// maximum of 0 means none.

// rejectCrossedBounds rejects a minimum and a maximum on the same object if the minimum is higher. Either may have the typo, so neither
// applies.
func (a *adaptation) rejectCrossedBounds() {
	// find returns the setting of an object for a field such as min.cpu, with its amount. It skips settings that are already rejected.
	find := func(origin labelname.Origin, field string) (*setting, int64) {
		for _, s := range a.settings {
			if s.origin != origin || s.Outcome != "" {
				continue
			}
			if slices.Contains(s.fields(), field) {
				_, amount, _ := a.parseBound(s) // It is 0 after an error, which setBound reports.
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
	r, wanted, err := a.parseBound(s)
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
		// The bound contradicts the opposite one, which takes precedence and has been applied already.
		s.conclude(TeamOverridden, "is overridden by %s", opposite)
		return nil
	}
	if high != a.policy.Max.Get(r) {
		a.policy.SoftMax[r] = false // The maximum is now somebody's choice. Unlike a built-in one, it scales a larger service down.
	}
	a.policy.Min.Set(r, low)
	a.policy.Max.Set(r, high)
	if !fitsTogether(a.policy, checker.checkSizes) {
		return fmt.Errorf("%s leaves none of the sizes that your platform has for this workload: widen the range", r.Format(wanted))
	}
	if s.kind() == "min" && a.reservesTooMuch(a.unbounded) {
		return fmt.Errorf("your platform's next size with %s is more than teams may reserve: ask for less", recommender.Amount(r, granted))
	}
	if granted < wanted {
		s.noteCut(describeBound(s.kind(), r, granted))
	} else if granted > wanted {
		s.conclude(TeamCut, "asks for %s, which is less than your platform allows: it gets %s", s.text(), describeBound(s.kind(), r, granted))
	}
	return nil
}

// reservesTooMuch reports whether the team's settings have pushed the smallest size of the policy above teams.up_to.min, the highest
// minimum that teams may set. earlier is the policy without those settings. If its smallest size was above that bound too, the team is not
// the cause, and the result is false.
//
// The smallest size can exceed the bound although each minimum is within it. If the policy has the fixed sizes 2Gi and 16Gi, a minimum of
// 3Gi reserves 16Gi. And with a fixed amount of memory for each core, more memory brings more CPU with it.
func (a *adaptation) reservesTooMuch(earlier recommender.Policy) bool {
	// Use teams.up_to.min as the maximum, and see whether the policy still allows any size.
	hasSmallSize := func(p recommender.Policy) bool {
		for _, r := range size.Resources {
			p.Max.Set(r, cmp.Or(a.central.teams.highestMin.Get(r), p.Max.Get(r)))
		}
		return fitsTogether(&p, checker.checkSizes)
	}
	return !hasSmallSize(*a.policy) && hasSmallSize(earlier)
}

// grant returns the minimum or maximum that a team gets: the amount nearest to the wanted one within the policy's own bounds. A minimum
// also stays within teams.up_to.min. A maximum stays high enough for the minimums that the policy has for certain hours.
func (a *adaptation) grant(kind string, r size.Resource, wanted int64) int64 {
	base := &a.unbounded
	granted := min(wanted, cmp.Or(base.Max.Get(r), wanted))
	if kind == "min" {
		granted = min(granted, cmp.Or(a.central.teams.highestMin.Get(r), granted))
	} else {
		for _, minimum := range base.MinHours {
			granted = max(granted, minimum.Size.Get(r))
		}
	}
	return max(granted, base.Min.Get(r))
}

// describeBound returns words such as "a minimum of 8 cores".
func describeBound(kind string, r size.Resource, amount int64) string {
	text := recommender.Amount(r, amount)
	if r == size.Memory {
		text = r.Format(amount) // as in the annotation
	}
	if kind == "min" {
		return "a minimum of " + text
	}
	return "a maximum of " + text
}

func (a *adaptation) parseBound(s *setting) (r size.Resource, amount int64, err error) {
	switch _, resource, _ := strings.Cut(s.shortName, "-"); resource {
	case "cpu":
		amount, err = a.parseCPU(s.text())
		return size.CPU, amount, err
	case "memory":
		amount, err = ParseMemory(s.text())
		return size.Memory, amount, err
	default:
		amount, err = parseCount(s.text())
		return size.Replicas, amount, err
	}
}

// parseCPU reads a team's amount of CPU. 100 cores or more are an error, since "500" nearly always means 500m. Merely cutting such a
// minimum to the policy's maximum would give the service the most that it can get. So many cores are accepted only if the platform has
// written a maximum that allows them. SoftMax says that it has written none, and that the maximum is the built-in one.
func (a *adaptation) parseCPU(text string) (int64, error) {
	if a.unbounded.SoftMax[size.CPU] {
		return ParseCPU(text)
	}
	return parseCPU(text, a.unbounded.Max.CPUMillis)
}
