package policy_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender/policy"
)

var choosesWeb = teamLabels("workload.policy=web")

func parseOffer(t *testing.T, entry, offer string) *policy.Set {
	set, err := policy.Parse("policy.yaml", fmt.Appendf(nil, `
defaults: {cool_down: 1h, teams: {may_set: [policy], policies: [web], up_to: {min: {memory: 8Gi, replicas: 3}}}}
policies:
  - {name: db, services: prod/db, %s}
  - {name: web, %s}`, entry, offer), "")
	require.NoError(t, err)
	return set
}

func valuesOf(set *policy.Set, labels map[string]string) (values []string) {
	for _, value := range set.ExplainMain("prod/db", "", labels) {
		values = append(values, value.Field+"="+value.Value)
	}
	return values
}

func TestChosenPolicyChangesOnlyWhatItNames(t *testing.T) {
	fields := []string{
		`rule: stable`, `min: {cpu: 1, memory: 1Gi, replicas: 2}`, `min_hours: [{from: "08:00", to: "18:00", cpu: 2}]`, `max: {cpu: 8, memory: 16Gi, replicas: 9}`,
		`step: {cpu: 1}`, `memory_per_core: 1Gi-4Gi`, `min_change: 5%`, `max_change: 20%`, `cool_down: 2d`, `lower_hours: [{days: [sun]}]`,
		`mode: "off"`, `signals: observe-only`, `surge_window: 5m`, `startup_boost: {factor: 2, duration: 1m}`, `disruption: none`, `move_when_short: true`,
		`page_cache: keep`, `memory_setting: 2Gi`, `groups: {templates: [], scale_in_interval: 1h, scale_out_interval: 1h}`, `limits: ratio`,
		`set_missing_requests: true`, `catalogue: []`,
	}
	want := *parseOffer(t, strings.Join(fields, ", "), "").ForMain("prod/db", "", nil)
	for i := range len(fields) + 1 {
		set := parseOffer(t, strings.Join(fields[:i], ", "), strings.Join(fields[i:], ", "))
		got := *set.ForMain("prod/db", "", choosesWeb)
		require.Equal(t, set.ForMain("prod/db", "", nil), got.Central)
		got.Name, got.Central = want.Name, nil
		require.Equal(t, want, got, "the entry has %d of the fields", i)
	}
}

func TestChosenPolicyStaysWithinTheBoundsForTeams(t *testing.T) {
	const sunday, monday = `min_hours: [{days: [sun], memory: 64Gi}]`, `min_hours: [{days: [mon], memory: 32Gi}]`
	for name, test := range map[string]struct {
		entry, offer, values string
		outcome              policy.TeamOutcome
	}{
		"minimums":                   {"", `min: {memory: 64Gi, replicas: 20}`, `min.memory=8Gi min.replicas=3`, policy.TeamCut},
		"a soft maximum":             {"", `min: {memory: 300Gi}`, `max.memory=256Gi`, policy.TeamCut},
		"the entry's higher minimum": {`min: {memory: 16Gi}`, `min: {memory: 64Gi}`, `min.memory=16Gi`, policy.TeamCut},
		"minimums for hours":         {monday, sunday, `sun.*memory: 8Gi.*mon.*memory: 32Gi`, policy.TeamCut},
		"only the entry's hours":     {monday, `disruption: none`, `memory: 32Gi`, policy.TeamApplied},
		"large fixed sizes":          {"", `catalogue: [{cpu: 8, memory: 64Gi}]`, `catalogue=\[\]`, policy.TeamInvalid},
		"large steps":                {"", `step: {memory: 64Gi}`, `step.memory=64Mi`, policy.TeamInvalid},
		"a rule that does not fit":   {`memory_per_core: 4Gi`, `rule: live`, `rule.usage`, policy.TeamInvalid},
		"one parameter":              {`rule: lean`, `rule: {usage: {cpu_headroom: 50%}}`, `percentile=80%.*cpu_headroom=50%`, policy.TeamApplied},
		"a monthly peak":             {`rule: {usage: {memory_window: 35d}}`, `rule: live`, `rule.live.memory_window=35d`, policy.TeamApplied},
		"another kind of boost":      {`startup_boost: {cpu: 2}`, `startup_boost: {factor: 3}`, `factor=3 startup_boost.cpu=0`, policy.TeamApplied},
		"an empty list":              {`lower_hours: [{days: [sun]}]`, `lower_hours: []`, `lower_hours=\[\]`, policy.TeamApplied},
	} {
		set := parseOffer(t, test.entry, test.offer)
		require.Regexp(t, test.values, strings.Join(valuesOf(set, choosesWeb), " "), name)
		require.Equal(t, test.outcome, set.TeamSettings("prod/db", "", choosesWeb)[0].Outcome, name)
		require.Equal(t, parseOffer(t, test.entry, test.offer).List(), set.List(), "%s: the shared policies have changed", name)
	}
}
