package policy

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/internal/input/yamlfile"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// The platform writes the policy file, and the policy in it that selects a service is the central policy. That policy may let the team that
// owns the service adapt it with annotations or labels, such as tidemark.dev/mode or tidemark.dev/min-memory. Each of those is a setting.
// This file applies a team's settings to a copy of the central policy, as far as its field teams allows.

// adaptation is the policy of one service, with what its team has set.
type adaptation struct {
	set *Set
	// central is the policy that selects the service. Only its field teams says what the team may set. Otherwise a team could widen its
	// rights by choosing another policy.
	central *entry
	base    *entry // the policy that the team has chosen by name, or else the central one

	policy    *recommender.Policy // shared, if there are no settings
	unbounded recommender.Policy  // the same before the team's minimums and maximums
	settings  []*setting
	setBy     map[string]*setting // the setting that has won, by field of the policy
	optOut    *setting            // nil unless the service has opted out
}

// adapt finds the policy of a service, and applies the settings of its team.
func (s *Set) adapt(service, container string, labels map[string]string) adaptation {
	central := s.find(service, container, labels)
	a := adaptation{set: s, central: central, base: central, policy: &central.policy, settings: s.readSettings(labels)}
	a.optOut = findOptOut(labels)
	if len(a.settings) == 0 && a.optOut == nil {
		return a
	}
	a.policy, a.setBy = new(central.policy), map[string]*setting{}
	a.checkRights()
	a.apply(a.setPolicy, "policy")
	a.apply(a.setProfile, "profile")
	a.apply(a.setMode, "mode")
	a.apply(a.setDisruption, "disruption")
	a.applyOptOut(a.policy)
	a.unbounded, a.policy.Central = *a.policy, a.withoutSettings().policy
	a.rejectCrossedBounds()
	a.apply(a.setBound, "min", "max")
	a.policy.Remarks = teamReasons(a.settings)
	return a
}

// withoutSettings returns what the service would have if its team had set nothing. An opt-out stays, as agents heed it whatever they
// are told.
func (a *adaptation) withoutSettings() *adaptation {
	plain := &adaptation{set: a.set, central: a.central, base: a.central, policy: new(a.central.policy), optOut: a.optOut}
	plain.applyOptOut(plain.policy)
	return plain
}

// findOptOut returns the opt-out that keeps a service from getting targets, or nil.
func findOptOut(labels map[string]string) *setting {
	origin, ok := labelname.FindOptOut(labels)
	if !ok {
		return nil
	}
	return &setting{TeamSetting{Name: labelname.OwnPrefix + labelname.OptOut, Origin: origin.String()}, origin, labelname.OptOut}
}

// applyOptOut lets a policy only observe if the service has opted out. The mode off would also keep it out of exports.
func (a *adaptation) applyOptOut(p *recommender.Policy) {
	if a.optOut == nil {
		return
	}
	for r, mode := range []*recommender.Mode{size.CPU: &p.Modes.CPU, size.Memory: &p.Modes.Memory, size.Replicas: &p.Modes.Replicas} {
		if *mode != recommender.ModeOff {
			*mode = recommender.ModeObserveOnly
			p.ModeMessages[r] = "its team has opted out with " + a.optOut.String()
		}
	}
}

// checkRights gives their outcome to the settings that teams may not use, and to those with an unknown name, so that neither applies.
func (a *adaptation) checkRights() {
	rules := &a.central.teams
	for _, s := range a.settings {
		switch {
		case !rules.allowAnything() && !s.isKnown():
			s.conclude(TeamIgnored, "is unknown, and ignored: %s", s.suggestName())
		case !rules.allowAnything():
			s.conclude(TeamIgnored, "is ignored: your platform does not let teams set this")
		case !s.isKnown():
			s.conclude(TeamInvalid, "is unknown: %s", s.suggestName())
		case !slices.Contains(rules.maySet, s.kind()):
			s.conclude(TeamIgnored, "is ignored: your platform does not let teams set this, only %s", yamlfile.OneOf(rules.maySet))
		}
	}
}

// apply calls set for each setting of some kinds that no other setting overrides. A setting that fails changes nothing.
func (a *adaptation) apply(set func(*setting) error, kinds ...string) {
	for _, s := range a.settings {
		if s.Outcome != "" || !slices.Contains(kinds, s.kind()) {
			continue
		}
		free := slices.DeleteFunc(s.fields(), func(field string) bool { return a.winnerOver(s, field) != nil })
		if len(free) == 0 {
			s.conclude(TeamOverridden, "is overridden by %s", a.winnerOver(s, s.fields()[0]))
			continue
		}
		before := *a.policy
		s.Outcome = TeamApplied
		if err := set(s); err != nil {
			*a.policy = before
			s.reject(err)
		}
		if s.Outcome == TeamApplied || s.Outcome == TeamCut {
			for _, field := range free {
				a.setBy[field] = s
			}
		}
	}
}

// winnerOver returns the setting that keeps another one from giving a field, or nil.
func (a *adaptation) winnerOver(s *setting, field string) *setting {
	if winner := a.setBy[field]; winner != nil {
		return winner
	}
	// A workload that names a policy with `disruption: none` has chosen that, whatever its namespace says.
	if naming := a.setBy["policy"]; naming != nil && naming.rank() < s.rank() {
		if a.base != a.central && a.set.writes(a.base, field) {
			return naming
		}
	}
	if s.kind() != "max" {
		return nil
	}
	// An invalid maximum on the workload still overrides the maximum of the namespace. It may have been meant to lift that maximum, which
	// would otherwise block a rescue.
	for _, other := range a.settings[:slices.Index(a.settings, s)] {
		if other.Name == s.Name && other.Outcome == TeamInvalid {
			return other
		}
	}
	return nil
}

// writes reports whether a policy in the file sets a field itself. Unlike gives, it also works for the field rule, of which only the single
// parameters have a place in the file.
func (s *Set) writes(e *entry, field string) bool {
	if field != "rule" {
		return s.gives(e, field)
	}
	return slices.ContainsFunc(leaves("rule.", rule{&e.policy.Rule}.parts()), func(f yamlfile.Field) bool { return s.gives(e, f.Name) })
}

func (a *adaptation) setProfile(s *setting) error {
	if err := checkOffered(s.text(), a.central.teams.profiles); err != nil {
		return err
	}
	a.policy.Rule = withMemoryWindow(Profile(s.text()), a.policy.Traits().MemoryWindow)
	if !fitsTogether(a.policy, checker.checkGroups, checker.checkRule) {
		return fmt.Errorf("%s does not work with the fixed sizes that your platform has for this workload: choose another profile", s.text())
	}
	return nil
}

// withMemoryWindow returns a profile that looks for the peak of memory at least so far back. A longer window is there for a rare job,
// which another profile does not make go away.
func withMemoryWindow(profile recommender.Rule, length time.Duration) recommender.Rule {
	_, fields, changed := parameters(profile)
	for _, field := range fields {
		if window, ok := field.To.(*memoryWindow); ok && length > recommender.Window {
			*window = memoryWindow(length)
		}
	}
	return changed()
}

// checkOffered checks a choice from a list. It does not tell whether the name exists elsewhere, as that may be another tenant's.
func checkOffered(name string, offered []string) error {
	if slices.Contains(offered, name) {
		return nil
	}
	const maxSuggested = 20
	return fmt.Errorf("your platform does not offer %.40q: %s", name, yamlfile.Suggest(name, offered[:min(len(offered), maxSuggested)]))
}

func (a *adaptation) setMode(s *setting) error {
	var wanted recommender.Mode
	if err := mode(&wanted).Set(s.text()); err != nil {
		return err
	}
	for _, r := range size.Resources {
		if field := fieldOf("mode", r); a.winnerOver(s, field) == nil && slices.Contains(s.fields(), field) {
			a.setModeOf(r, wanted, s)
		}
	}
	return nil
}

func (a *adaptation) setModeOf(r size.Resource, wanted recommender.Mode, s *setting) {
	granted := atMost(modesByBoldness, wanted, a.central.teams.boldestModes.Of(r), a.central.policy.Modes.Of(r))
	modes := [...]*recommender.Mode{size.CPU: &a.policy.Modes.CPU, size.Memory: &a.policy.Modes.Memory, size.Replicas: &a.policy.Modes.Replicas}
	*modes[r] = granted
	if granted != wanted {
		s.noteCut(fmt.Sprintf("%s for %s", granted, r))
	}
}

func (a *adaptation) setDisruption(s *setting) error {
	var wanted recommender.Disruption
	if err := disruption(&wanted).Set(s.text()); err != nil {
		return err
	}
	a.setDisruptionTo(wanted, s)
	return nil
}

func (a *adaptation) setDisruptionTo(wanted recommender.Disruption, s *setting) {
	a.policy.Disruption = atMost(disruptionsByBoldness, wanted, a.central.teams.boldestDisruption, a.central.policy.Disruption)
	if a.policy.Disruption != wanted {
		s.noteCut("the disruption " + string(a.policy.Disruption))
	}
}

// atMost returns the wanted mode or disruption, but no later one in order than the bound for teams. What the central policy has is always
// allowed.
func atMost[T comparable](order []T, wanted, bound, central T) T {
	highest := max(slices.Index(order, bound), slices.Index(order, central))
	return order[min(slices.Index(order, wanted), highest)]
}

// restrain keeps the policy of a sidecar from allowing more than the team has chosen for its workload, because a restart of the sidecar is
// a restart of the team's pod.
func (a *adaptation) restrain(sidecar *recommender.Policy) {
	isChosen := func(field string) bool {
		return a.setBy[field] != nil || (a.base != a.central && a.set.gives(a.base, field))
	}
	if isChosen("mode.cpu") {
		sidecar.Modes.CPU = lesser(modesByBoldness, sidecar.Modes.CPU, a.policy.Modes.CPU)
	}
	if isChosen("mode.memory") {
		sidecar.Modes.Memory = lesser(modesByBoldness, sidecar.Modes.Memory, a.policy.Modes.Memory)
	}
	if isChosen("disruption") {
		sidecar.Disruption = lesser(disruptionsByBoldness, sidecar.Disruption, a.policy.Disruption)
	}
}

func lesser[T comparable](order []T, a, b T) T {
	return order[min(slices.Index(order, a), slices.Index(order, b))]
}

// sidecarSettings leaves out the settings that are only for the main container.
func (a *adaptation) sidecarSettings() (all []*setting) {
	for _, s := range a.settings {
		if s.Outcome == TeamInvalid || !slices.Contains([]string{"profile", "min", "max"}, s.kind()) {
			all = append(all, s)
		}
	}
	return all
}

// fieldOf returns the name of a field such as min.cpu.
func fieldOf(parent string, r size.Resource) string {
	return parent + "." + strings.ToLower(r.String())
}

// source says who gives a field.
func (a *adaptation) source(field string) string {
	top, _, _ := strings.Cut(field, ".")
	if top == "teams" {
		return source(a.set.places, a.central.path, field)
	}
	if top == "mode" && a.optOut != nil {
		return "opt-out, " + a.optOut.Origin
	}
	if s := cmp.Or(a.setBy[field], a.setBy[top]); s != nil {
		return "team, " + s.Origin
	}
	if a.set.gives(a.base, field) {
		return source(a.set.places, a.base.path, field)
	}
	return source(a.set.places, a.central.path, field)
}
