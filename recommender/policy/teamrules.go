package policy

import (
	"fmt"
	"slices"

	"github.com/tidemark-project/tidemark/internal/input/yamlfile"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// teamRules holds the field `teams` of a policy. The platform writes the policy file, and this field says what the teams that own the
// services may change with annotations, such as tidemark.dev/min-memory, and how far.
type teamRules struct {
	maySet   []string // the kinds of annotation that are allowed, such as "mode" or "min"
	policies []string // the policies that a team may choose by name
	profiles []string // the preset methods of sizing that a team may choose, such as "lean"

	// These are the field teams.up_to: the most that a team may ask for.
	boldestModes      recommender.Modes
	boldestDisruption recommender.Disruption
	highestMin        size.Size // Where an amount is 0, only the policy's maximum limits a team's minimum.
}

// builtInTeamRules allow nothing, as maySet is empty. The other fields are the defaults for a policy that allows something. The profiles
// are those that size CPU and memory from usage.
var builtInTeamRules = teamRules{
	profiles:          []string{"balanced", "lean", "stable", "live", "burstable"},
	boldestModes:      builtIn.Modes,
	boldestDisruption: recommender.DisruptionRestart,
	highestMin:        size.Size{Replicas: 10}, // Most policies have no maximum of replicas that would catch a typo.
}

// These list the modes and the ways to disrupt pods, from the one that lets Tidemark do least to the boldest, which lets it do most.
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
		// A policy without selectors applies only where a team chooses it, so some policy has to list it in teams.policies.
		if e.isOnlyByName && !offered[e.policy.Name] {
			r.FailAt(r.Places[e.path], e.path,
				`selects no service: write services: ["prod/orders-*"], labels: {tier: gold}, or both; settings for all services belong in defaults`)
		}
	}
}

func (e *entry) checkTeamRules(r *yamlfile.Reader, byName map[string]*entry) {
	c := checker{Reader: r, path: e.path, policy: &e.policy}
	// Only the policy that selects a workload decides what its team may set. c.require reports a field only if this policy sets it.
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
		return // The list is inherited, and is checked with the defaults.
	}
	for i, name := range e.teams.policies {
		field := fmt.Sprintf("teams.policies[%d]", i)
		if named := byName[name]; named == nil {
			// An empty name is one that could not be read, which has been reported already.
			c.require(name == "", fmt.Sprintf("there is no policy %q: add it to policies, or correct the name", name), field)
		} else {
			c.require(len(named.containers) == 0, fmt.Sprintf("the policy %s is only for certain containers: list one for whole workloads", name), field)
		}
	}
}
