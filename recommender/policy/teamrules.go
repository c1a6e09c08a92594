package policy

import (
	"fmt"
	"slices"

	"github.com/tidemark-project/tidemark/internal/input/yamlfile"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// teamRules are the field teams of a policy: what the teams of its services may set for themselves, and how far.
type teamRules struct {
	maySet   []string // of labelname.TeamSettingKinds
	policies []string
	profiles []string

	boldestModes      recommender.Modes
	boldestDisruption recommender.Disruption
	highestMin        size.Size // 0 leaves it to the policy's maximum
}

// builtInTeamRules allow nothing. Their profiles are those that size CPU and memory from usage.
var builtInTeamRules = teamRules{
	profiles:          []string{"balanced", "lean", "stable", "live", "burstable"},
	boldestModes:      builtIn.Modes,
	boldestDisruption: recommender.DisruptionRestart,
	highestMin:        size.Size{Replicas: 10}, // Most policies have no maximum of replicas that would catch a typo.
}

// These are in the order of how much they let Tidemark do.
var (
	modesByBoldness       = []recommender.Mode{recommender.ModeOff, recommender.ModeObserveOnly, recommender.ModeUpOnly, recommender.ModeEnforce}
	disruptionsByBoldness = []recommender.Disruption{recommender.DisruptionNone, recommender.DisruptionRolling, recommender.DisruptionRestart}
)

func (t *teamRules) field() yamlfile.Field {
	oneOf := func(words []string) func(*string) any {
		return func(word *string) any { return choice[string]{word, words} }
	}
	return yamlfile.Field{Name: "teams", To: yamlfile.Fields{
		{Name: "may_set", To: list[string]{to: &t.maySet, value: oneOf(labelname.TeamSettingKinds)}},
		{Name: "policies", To: list[string]{to: &t.policies, value: func(n *string) any { return (*name)(n) }}},
		{Name: "profiles", To: list[string]{to: &t.profiles, value: oneOf(profileNames())}},
		{Name: "up_to", To: yamlfile.Fields{
			{Name: "mode", To: modeFields(&t.boldestModes)},
			{Name: "disruption", To: disruption(&t.boldestDisruption)},
			{Name: "min", To: sizeFields(&t.highestMin)},
		}},
	}}
}

func (t *teamRules) allowAnything() bool { return len(t.maySet) > 0 }

// HasTeams reports whether any policy lets teams set something.
func (s *Set) HasTeams() bool {
	return slices.ContainsFunc(s.entries, func(e *entry) bool { return e.teams.allowAnything() })
}

// checkTeamRules checks the field teams of all policies, and that each policy can apply to some service.
func checkTeamRules(r *yamlfile.Reader, all []*entry, byName map[string]*entry) {
	offered := map[string]bool{}
	for _, e := range all {
		e.checkTeamRules(r, byName)
		for _, name := range e.teams.policies {
			offered[name] = true
		}
	}
	for _, e := range all {
		if e.isOnlyByName && !offered[e.policy.Name] {
			r.FailAt(r.Places[e.path], e.path,
				`selects no service: write services: ["prod/orders-*"], labels: {tier: gold}, or both; settings for all services belong in defaults`)
		}
	}
}

func (e *entry) checkTeamRules(r *yamlfile.Reader, byName map[string]*entry) {
	c := checker{Reader: r, path: e.path, policy: &e.policy}
	if e.isForSidecars() || e.isOnlyByName {
		for _, field := range leaves("", yamlfile.Fields{e.teams.field()}) {
			c.require(false, "has no effect here: write it in the defaults, or in the policy that selects the team's workloads", field.Name)
		}
		return
	}
	if slices.Contains(e.teams.maySet, "policy") {
		c.require(len(e.teams.policies) > 0, "offers no policy to choose from: list some in teams.policies", "teams.policies", "teams.may_set")
	}
	if slices.Contains(e.teams.maySet, "profile") {
		c.require(len(e.teams.profiles) > 0, "offers no profile to choose from: list some in teams.profiles", "teams.profiles", "teams.may_set")
	}
	if _, given := findPlace(r.Places, e.path, "teams.policies"); !given {
		return
	}
	for i, name := range e.teams.policies {
		field := fmt.Sprintf("teams.policies[%d]", i)
		if named := byName[name]; named == nil {
			c.require(name == "", fmt.Sprintf("there is no policy %q: add it to policies, or correct the name", name), field)
		} else {
			c.require(len(named.containers) == 0, fmt.Sprintf("the policy %s is only for certain containers: list one for whole workloads", name), field)
		}
	}
}
