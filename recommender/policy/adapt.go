package policy

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/internal/input/yamlfile"
	"github.com/tidemark-project/tidemark/internal/labelname"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// adaptation is the policy of one service, with what its team has set.
type adaptation struct {
	set *Set
	// central is the policy that selects the service. Only its field teams counts, or a team could widen its rights by naming another.
	central *entry
	base    *entry // the one that the team has named, or else the central one

	policy   *recommender.Policy // shared, if there are no settings
	settings []*setting
	setBy    map[string]*setting // by field
}

// adapt finds the policy of a service, and applies the settings of its team.
func (s *Set) adapt(service, container string, labels map[string]string) adaptation {
	central := s.find(service, container, labels)
	a := adaptation{set: s, central: central, base: central, policy: &central.policy, settings: s.readSettings(labels)}
	if len(a.settings) == 0 {
		return a
	}
	a.policy, a.setBy = new(central.policy), map[string]*setting{}
	a.checkRights()
	a.apply(a.setPolicy, "policy")
	a.apply(a.setProfile, "profile")
	a.apply(a.setMode, "mode")
	a.apply(a.setDisruption, "disruption")
	a.rejectCrossedBounds()
	a.apply(a.setBound, "min", "max")
	a.policy.Remarks = teamReasons(a.settings)
	return a
}

// checkRights sets aside what teams may not set, and what is no setting at all.
func (a *adaptation) checkRights() {
	rules := &a.central.teams
	for _, s := range a.settings {
		switch {
		case !rules.allowAnything():
			s.conclude(TeamIgnored, "is ignored, as the policy %s has no teams.may_set", a.central.policy.Name)
		case !s.isKnown():
			s.conclude(TeamInvalid, "is unknown: %s", yamlfile.Suggest(s.shortName, labelname.TeamSettings))
		case !slices.Contains(rules.maySet, s.kind()):
			s.conclude(TeamIgnored, "is ignored, as the policy %s lets teams set only %s", a.central.policy.Name, yamlfile.OneOf(rules.maySet))
		}
	}
}

// apply gives the settings of some kinds their turn. A setting that fails changes nothing, and leaves its field to the next origin.
func (a *adaptation) apply(set func(*setting) error, kinds ...string) {
	for _, s := range a.settings {
		if s.Outcome != "" || !slices.Contains(kinds, s.kind()) {
			continue
		}
		free := slices.DeleteFunc(s.fields(), func(field string) bool { return a.setBy[field] != nil })
		if len(free) == 0 {
			s.conclude(TeamOverridden, "gives way to %s", a.setBy[s.fields()[0]])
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

func (a *adaptation) setPolicy(s *setting) error {
	if s.text() == a.central.policy.Name {
		return nil // So a workload can leave the policy that its namespace names.
	}
	if err := checkOffered(s.text(), a.central.teams.policies); err != nil {
		return err
	}
	a.base = a.set.byName[s.text()]
	*a.policy = a.base.policy
	for _, r := range size.Resources {
		a.setModeOf(r, a.policy.Modes.Of(r), s)
	}
	a.setDisruptionTo(a.policy.Disruption, s)
	return nil
}

func (a *adaptation) setProfile(s *setting) error {
	if err := checkOffered(s.text(), a.central.teams.profiles); err != nil {
		return err
	}
	a.policy.Rule = Profile(s.text())
	if !fitsTogether(a.policy, checker.checkGroups, checker.checkRule) {
		return fmt.Errorf("%s does not work with the fixed sizes or the groups of the policy %s: choose another profile", s.text(), a.policy.Name)
	}
	return nil
}

// checkOffered checks a choice from a list. It does not tell whether the name exists elsewhere, as that may be another tenant's.
func checkOffered(name string, offered []string) error {
	if slices.Contains(offered, name) {
		return nil
	}
	const maxSuggested = 20
	return fmt.Errorf("teams cannot choose %.40q: %s", name, yamlfile.Suggest(name, offered[:min(len(offered), maxSuggested)]))
}

func (a *adaptation) setMode(s *setting) error {
	var wanted recommender.Mode
	if err := mode(&wanted).Set(s.text()); err != nil {
		return err
	}
	for _, r := range size.Resources {
		if field := fieldOf("mode", r); a.setBy[field] == nil && slices.Contains(s.fields(), field) {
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
		noteCut(s, fieldOf("mode", r), string(granted))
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
		noteCut(s, "disruption", string(a.policy.Disruption))
	}
}

// atMost cuts a choice to a bound. What the service would have without its team is always allowed.
func atMost[T comparable](order []T, wanted, bound, central T) T {
	highest := max(slices.Index(order, bound), slices.Index(order, central))
	return order[min(slices.Index(order, wanted), highest)]
}

func noteCut(s *setting, field, granted string) {
	if s.Outcome == TeamCut { // It gives several fields.
		s.Message += fmt.Sprintf(", %s is %s", field, granted)
		return
	}
	s.conclude(TeamCut, "asks for %s, which is beyond the bounds for teams: %s is %s", s.text(), field, granted)
}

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
	if granted != wanted {
		noteCut(s, fieldOf(s.kind(), r), r.Format(granted))
	}
	return nil
}

// grant returns the amount within the central bounds that is nearest to the minimum or maximum that a team wants.
func (a *adaptation) grant(kind string, r size.Resource, wanted int64) int64 {
	base := &a.base.policy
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
	if s := cmp.Or(a.setBy[field], a.setBy[top]); s != nil {
		return "team, " + s.Origin
	}
	return source(a.set.places, a.base.path, field)
}
