package policy

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// The platform can offer policies to teams, in the field teams.policies. A team chooses one with the annotation tidemark.dev/policy. This
// file applies such an offer: the fields that it spells out replace those of the central policy, which is the one that selects the service.

// setPolicy lays an offered policy over the one that selects the service, within the bounds for teams.
func (a *adaptation) setPolicy(s *setting) error {
	if s.text() == a.central.policy.Name {
		return nil // So a workload can leave the policy that its namespace names.
	}
	if err := checkOffered(s.text(), a.central.teams.policies); err != nil {
		return err
	}
	offer := a.set.byName[s.text()]
	a.set.layOver(a.policy, offer)
	a.cutMinimums(s)
	setBuiltInMax(a.set.places, offer.path, a.policy)
	a.keepOwnBounds()
	if !fitsTogether(a.policy, func(c checker) { c.checkBounds() }, checker.checkSizes, checker.checkMinHours) {
		return fmt.Errorf("the sizes of %s are outside the bounds that your platform has for this workload: choose another policy", s.text())
	}
	if !fitsTogether(a.policy, checker.checkGroups, checker.checkRule) {
		return fmt.Errorf("%s does not work with how your platform sizes this workload: choose another policy", s.text())
	}
	if a.reservesTooMuch(a.central.policy) {
		return fmt.Errorf("the smallest size of %s is more than your platform lets teams reserve: choose another policy", s.text())
	}
	a.base = offer
	for _, r := range size.Resources {
		a.setModeOf(r, a.policy.Modes.Of(r), s)
	}
	a.setDisruptionTo(a.policy.Disruption, s)
	return nil
}

// layOver gives a policy the fields that an offer spells out. What the offer only inherits from the defaults is not among them.
func (s *Set) layOver(p *recommender.Policy, offer *entry) {
	offered := offer.policy
	p.Name, p.Rule = offered.Name, s.layRuleOver(p, offer)
	offered.Rule = p.Rule // Both then have the same fields.
	from := leaves("", policyFields(&offered))
	for i, field := range leaves("", policyFields(p)) {
		switch {
		case strings.HasPrefix(field.Name, "rule."), !s.gives(offer, field.Name):
		case field.Name == "memory_per_core":
			p.MemoryPerCore, p.MemoryPerCoreRange = offered.MemoryPerCore, offered.MemoryPerCoreRange
		case field.Name == "startup_boost.factor", field.Name == "startup_boost.cpu": // A boost has only one of them.
			p.StartupBoost.Factor, p.StartupBoost.CPUMillis = offered.StartupBoost.Factor, offered.StartupBoost.CPUMillis
		default:
			variableOf(field.To).Set(variableOf(from[i].To))
		}
	}
	dropFineSteps(s.places, offer.path, p)
}

// layRuleOver returns the rule of a policy with the parameters of an offer, or the offer's rule if that is of another kind.
func (s *Set) layRuleOver(p *recommender.Policy, offer *entry) recommender.Rule {
	if !s.writes(offer, "rule") {
		return p.Rule
	}
	ownKind, own, _ := parameters(p.Rule)
	kind, fields, changed := parameters(offer.policy.Rule)
	for i, field := range leaves("rule."+kind+".", fields) {
		if kind == ownKind && !s.gives(offer, field.Name) {
			variableOf(field.To).Set(variableOf(leaves("", own)[i].To))
		}
	}
	if _, hasWindow := s.places[offer.path+".rule."+kind+".memory_window"]; hasWindow {
		return changed()
	}
	return withMemoryWindow(changed(), p.Traits().MemoryWindow)
}

// variableOf returns the variable into which a field is read.
func variableOf(field any) reflect.Value {
	if wrapper, ok := field.(interface{ target() any }); ok {
		field = wrapper.target()
	}
	return reflect.ValueOf(field).Elem()
}

// cutMinimums keeps the minimums of an offer within teams.up_to.min. What the service would have without its team is always allowed.
func (a *adaptation) cutMinimums(s *setting) {
	own := &a.central.policy
	cut := func(minimum *size.Size) {
		for _, r := range size.Resources {
			bound := a.central.teams.highestMin.Get(r)
			if most := max(bound, own.Min.Get(r)); bound > 0 && minimum.Get(r) > most {
				minimum.Set(r, most)
				s.noteCut(describeBound("min", r, most))
			}
		}
	}
	cut(&a.policy.Min)
	a.policy.MinHours = slices.Clone(a.policy.MinHours)
	for i, minimum := range a.policy.MinHours {
		if !slices.Contains(own.MinHours, minimum) {
			cut(&a.policy.MinHours[i].Size)
		}
	}
}

// keepOwnBounds narrows an offer to the minimums and maximums that the central policy itself sets. A policy often inherits its list of
// offers from the defaults, and a team could otherwise escape those bounds by choosing one.
func (a *adaptation) keepOwnBounds() {
	own := &a.central.policy
	if own.Name == builtIn.Name {
		return
	}
	for _, r := range size.Resources {
		if a.set.gives(a.central, fieldOf("min", r)) {
			a.policy.Min.Set(r, max(a.policy.Min.Get(r), own.Min.Get(r)))
		}
		if most := own.Max.Get(r); most > 0 && a.set.gives(a.central, fieldOf("max", r)) {
			a.policy.Max.Set(r, min(cmp.Or(a.policy.Max.Get(r), most), most))
		}
	}
	for _, minimum := range own.MinHours {
		if a.set.gives(a.central, "min_hours") && !slices.Contains(a.policy.MinHours, minimum) {
			a.policy.MinHours = append(a.policy.MinHours, minimum)
		}
	}
}
