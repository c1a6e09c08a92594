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
// This file applies a team's settings to a copy of the central policy, as far as the central policy's field `teams` allows.
//
// For example, a namespace sets min-memory to 1Gi, a workload in it sets 8Gi, and the central policy lets teams reserve up to 4Gi. The
// workload's setting wins, and the service gets a minimum of 4Gi. Each setting ends with an Outcome, which is empty until then. Here that
// is TeamCut for the workload's setting, and TeamOverridden for the namespace's. Set.adapt does this:
//
//  1. It reads the settings, sorted so that those of the workload come before those of the namespace (readSettings).
//  2. It sets aside those that are unknown, or that teams may not use (checkRights).
//  3. It applies the others, one kind at a time. For each field of the policy, the first setting that succeeds wins (apply).
//
// A team can also opt out of all resizes, which no policy has to allow.

// adaptation is the policy of one service, with what its team has set.
type adaptation struct {
	set *Set
	// central is the policy that selects the service. Only its field teams says what the team may set. Otherwise a team could widen its
	// rights by choosing another policy.
	central *entry
	base    *entry // the policy that the team has chosen by name, or else the central one

	policy    *recommender.Policy // the result; without settings, it points to the central policy and must not be changed
	unbounded recommender.Policy  // the result as it was before the team's minimums and maximums were applied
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
	// Go from the broadest setting to the narrowest, so that a single annotation can change what a chosen policy has set.
	a.apply(a.setPolicy, "policy")
	a.apply(a.setProfile, "profile")
	a.apply(a.setMode, "mode")
	a.apply(a.setDisruption, "disruption")
	a.applyOptOut(a.policy)
	// Central gets the policy that the service would have without its team's settings.
	a.unbounded, a.policy.Central = *a.policy, a.withoutSettings().policy
	a.rejectCrossedBounds()
	a.apply(a.setBound, "min", "max")
	a.policy.Remarks = teamReasons(a.settings) // Each recommendation then reports the settings that are invalid or limited.
	return a
}

// withoutSettings returns what the service would have if its team had set nothing. An opt-out stays, because the agents that resize pods
// obey it whatever the server tells them.
func (a *adaptation) withoutSettings() *adaptation {
	plain := &adaptation{set: a.set, central: a.central, base: a.central, policy: new(a.central.policy), optOut: a.optOut}
	plain.applyOptOut(plain.policy)
	return plain
}

// findOptOut returns the annotation or label by which the service has opted out of resizes, or nil.
func findOptOut(labels map[string]string) *setting {
	origin, ok := labelname.FindOptOut(labels)
	if !ok {
		return nil
	}
	return &setting{TeamSetting{Name: labelname.OwnPrefix + labelname.OptOut, Origin: origin.String()}, origin, labelname.OptOut}
}

// applyOptOut sets the modes of a policy to observe-only if the service has opted out. It does not use the mode off, which would also keep
// the service's recommendations out of exports.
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

// checkRights sets the Outcome of the settings that teams may not use, and of those with an unknown name, so that apply skips them. An
// invalid setting stops the service's scale-downs, so an unknown name is only ignored where teams may set nothing anyway.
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

// apply goes through the settings of the given kinds that have no Outcome yet, and calls set to write each into a.policy. One setting may
// be for several fields, as mode is for mode.cpu and mode.memory. It is skipped only if other settings have won all of its fields. If it
// succeeds, it wins the remaining ones (a.setBy). If it fails, it changes nothing.
func (a *adaptation) apply(set func(*setting) error, kinds ...string) {
	for _, s := range a.settings {
		if s.Outcome != "" || !slices.Contains(kinds, s.kind()) {
			continue
		}
		unclaimed := slices.DeleteFunc(s.fields(), func(field string) bool { return a.winnerOver(s, field) != nil })
		if len(unclaimed) == 0 {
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
			for _, field := range unclaimed {
				a.setBy[field] = s
			}
		}
	}
}

// winnerOver returns the setting that takes precedence over s for one field of the policy, or nil if s may set that field.
func (a *adaptation) winnerOver(s *setting, field string) *setting {
	if winner := a.setBy[field]; winner != nil {
		return winner
	}
	// Suppose that a workload names a policy with `disruption: none`, and its namespace sets another disruption. The workload's choice
	// wins, because a lower rank means a higher precedence. But it wins only the fields that the named policy itself sets.
	if naming := a.setBy["policy"]; naming != nil && naming.rank() < s.rank() {
		if a.base != a.central && a.set.writes(a.base, field) {
			return naming
		}
	}
	if s.kind() != "max" {
		return nil
	}
	// An invalid maximum on the workload still overrides the maximum of the namespace. The team may have meant to lift the namespace's
	// maximum, which would otherwise block a raise after an OOM kill.
	for _, other := range a.settings[:slices.Index(a.settings, s)] {
		if other.Name == s.Name && other.Outcome == TeamInvalid {
			return other
		}
	}
	return nil
}

// writes reports whether a policy in the file sets a field itself, and does not only inherit it. Set.gives answers the same question, but
// not for the field rule, because it knows only the rule's parameters. So the rule counts as set if any of its parameters is.
func (s *Set) writes(e *entry, field string) bool {
	if field != "rule" {
		return s.gives(e, field)
	}
	return slices.ContainsFunc(leaves("rule.", rule{&e.policy.Rule}.parts()), func(f yamlfile.Field) bool { return s.gives(e, f.Name) })
}

// setProfile applies tidemark.dev/profile. A profile, such as lean, names a preset rule, which is the method that computes sizes from
// usage.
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

// withMemoryWindow returns the profile's rule with the given memory window, if that is longer than the usual 8 days. The window is how far
// back the peak of memory is looked for. A platform sets a long one for a job that runs rarely, and that job runs under any profile.
func withMemoryWindow(profile recommender.Rule, length time.Duration) recommender.Rule {
	_, fields, changed := parameters(profile)
	for _, field := range fields {
		if window, ok := field.To.(*memoryWindow); ok && length > recommender.Window {
			*window = memoryWindow(length)
		}
	}
	return changed()
}

// checkOffered checks that a name is among those that a team may choose. The error does not tell whether the name exists elsewhere in the
// file, because it may belong to another tenant.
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

// atMost returns the wanted mode or disruption, cut to what teams may have. order lists the values from the most cautious to the boldest. A
// team may go up to bound, or up to the value of the central policy if that is bolder.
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

// lesser returns the more cautious of two values, which is the earlier one in order.
func lesser[T comparable](order []T, a, b T) T {
	return order[min(slices.Index(order, a), slices.Index(order, b))]
}

// sidecarSettings returns the settings that concern a sidecar. Profiles, minimums and maximums are only for the main container. Invalid
// settings are always included, because they stop the scale-downs of sidecars too.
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

// source says where the value of a field comes from, such as "team, workload" or "policy, line 12".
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
