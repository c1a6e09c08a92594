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

// The platform writes the policy file, and the policy in it that selects a service is the central policy. Its field teams.policies lists
// other policies that the service's team may choose, with the annotation tidemark.dev/policy. This file applies such a chosen policy, which
// the code calls the offer. a.central is the central policy, and a.policy is a copy of it, which setPolicy changes in this order:
//
//  1. The fields that the chosen policy sets itself replace those of the central policy (layOver). Set.gives tells which those are.
//  2. Minimums are lowered to the most that teams may ask for, which is the central policy's teams.up_to (cutMinimums).
//  3. The minimums and maximums that the central policy sets itself are enforced again (keepOwnBounds).
//  4. The choice is rejected if the result contradicts itself or reserves too much. Otherwise modes and disruption are cut to teams.up_to.
//
// For example, the central policy sets a maximum of 16Gi, and lets teams reserve 4Gi. The chosen policy sets a range of 8Gi to 32Gi. The
// service gets a range of 4Gi to 16Gi.

// setPolicy applies the annotation s, which names a policy. It copies that policy's fields into a.policy, and cuts them to what teams may
// have. It fails if the result contradicts itself, and the caller then restores a.policy.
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
	setBuiltInMax(a.set.places, offer.path, a.policy) // A built-in maximum has to stay above the new minimum.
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
	// The chosen policy is accepted. Its modes and its disruption still have to be cut to teams.up_to.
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
	offered.Rule = p.Rule // The parameters of the rule are fields too, and the loop needs the same fields in both policies.
	// leaves lists the fields of a policy, each with a pointer to its variable. The lists of both policies are in the same order, so one
	// index serves both.
	from := leaves("", policyFields(&offered))
	for i, field := range leaves("", policyFields(p)) {
		switch {
		case strings.HasPrefix(field.Name, "rule."), !s.gives(offer, field.Name): // The rule is set above.
		case field.Name == "memory_per_core": // This one field is read into two variables.
			p.MemoryPerCore, p.MemoryPerCoreRange = offered.MemoryPerCore, offered.MemoryPerCoreRange
		case field.Name == "startup_boost.factor", field.Name == "startup_boost.cpu": // A boost has only one of them.
			p.StartupBoost.Factor, p.StartupBoost.CPUMillis = offered.StartupBoost.Factor, offered.StartupBoost.CPUMillis
		default:
			variableOf(field.To).Set(variableOf(from[i].To))
		}
	}
	dropFineSteps(s.places, offer.path, p) // A step that the chosen policy sets replaces the built-in finer steps too.
}

// layRuleOver returns the rule, which is the method of sizing, that p gets from the chosen policy. If both rules are of the same kind, the
// parameters that the chosen policy does not spell out stay those of p. Otherwise the chosen rule replaces that of p.
func (s *Set) layRuleOver(p *recommender.Policy, offer *entry) recommender.Rule {
	if !s.writes(offer, "rule") {
		return p.Rule
	}
	// fields point into a copy of the chosen rule, and changed returns that copy.
	ownKind, own, _ := parameters(p.Rule)
	kind, fields, changed := parameters(offer.policy.Rule)
	for i, field := range leaves("rule."+kind+".", fields) {
		if kind == ownKind && !s.gives(offer, field.Name) {
			variableOf(field.To).Set(variableOf(leaves("", own)[i].To))
		}
	}
	// A long memory window is there for the peak of a rare job. It stays under any rule, unless the chosen policy sets a window itself.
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
	central := &a.central.policy
	cut := func(minimum *size.Size) {
		for _, r := range size.Resources {
			bound := a.central.teams.highestMin.Get(r)
			if most := max(bound, central.Min.Get(r)); bound > 0 && minimum.Get(r) > most {
				minimum.Set(r, most)
				s.noteCut(describeBound("min", r, most))
			}
		}
	}
	cut(&a.policy.Min)
	a.policy.MinHours = slices.Clone(a.policy.MinHours)
	for i, minimum := range a.policy.MinHours {
		if !slices.Contains(central.MinHours, minimum) {
			cut(&a.policy.MinHours[i].Size)
		}
	}
}

// keepOwnBounds narrows an offer to the minimums and maximums that the central policy itself sets. A policy often inherits its list of
// offers from the defaults, and a team could otherwise escape those bounds by choosing one.
func (a *adaptation) keepOwnBounds() {
	central := &a.central.policy
	if central.Name == builtIn.Name {
		return // No policy selects the service, and a chosen policy may replace the bounds of the defaults.
	}
	for _, r := range size.Resources {
		if a.set.gives(a.central, fieldOf("min", r)) {
			a.policy.Min.Set(r, max(a.policy.Min.Get(r), central.Min.Get(r)))
		}
		if most := central.Max.Get(r); most > 0 && a.set.gives(a.central, fieldOf("max", r)) {
			a.policy.Max.Set(r, min(cmp.Or(a.policy.Max.Get(r), most), most))
		}
	}
	for _, minimum := range central.MinHours {
		if a.set.gives(a.central, "min_hours") && !slices.Contains(a.policy.MinHours, minimum) {
			a.policy.MinHours = append(a.policy.MinHours, minimum)
		}
	}
}
