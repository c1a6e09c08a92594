package policy_test

import (
	"fmt"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

const fileWithTeams = `
defaults:
  mode: observe-only
  min: {cpu: 100m, memory: 128Mi}
  max: {cpu: 16, memory: 64Gi}
  teams:
    may_set: [policy, profile, mode, disruption, min, max]
    policies: [large, careful]
    up_to: {disruption: rolling, min: {memory: 32Gi}}
policies:
  - {name: large, mode: enforce, max: {memory: 128Gi}}
  - {name: bank, services: bank/*, teams: {may_set: [policy, mode], up_to: {mode: up-only}}}
  - {name: closed, services: closed/*, teams: {may_set: []}}
  - {name: machines, services: machines/*, catalogue: [{cpu: 2, memory: 8Gi}, {cpu: 4, memory: 16Gi}]}
  - {name: office, services: office/*, min_hours: [{from: "08:00", to: "18:00", cpu: 4}]}
  - {name: careful, disruption: none, rule: stable, min: {memory: 12Gi}}
  - {name: tight, services: tight/*, max: {memory: 10Gi}, rule: {usage: {memory_window: 35d}}}
  - {name: ratio, services: ratio/*, memory_per_core: 8Gi}
  - {name: floor, services: floor/*, min: {memory: 4Gi}, max: {cpu: 32}}
  - {name: wide, services: wide/*, max: {memory: 256Gi}}
  - {name: running, services: running/*, mode: enforce, disruption: restart, teams: {up_to: {mode: up-only}}}
  - {name: offers, services: offers/*, teams: {policies: [small]}}
  - {name: small, min: {memory: 64Mi}}
  - {name: logs, containers: log, mode: enforce, disruption: restart}
  - {name: proxies, containers: proxy}
  - {name: backups, containers: backup, mode: off}
  - {name: huge, services: huge/*, max: {cpu: 192000m}}
`

func parseTeams(t require.TestingT) *policy.Set {
	set, err := policy.Parse("policy.yaml", []byte(fileWithTeams), "")
	require.NoError(t, err)
	return set
}

// teamLabels turns "namespace.mode=off min-cpu=2" into labels.
func teamLabels(text string) map[string]string {
	labels := map[string]string{}
	for pair := range strings.FieldsSeq(text) {
		name, value, _ := strings.Cut(pair, "=")
		labels[labelname.OwnPrefix+name] = value
	}
	return labels
}

func TestTeamAdaptsItsPolicyWithinTheCentralBounds(t *testing.T) {
	set := parseTeams(t)
	for name, test := range map[string]struct{ tenant, settings, values, outcomes, says string }{
		"nothing":                        {"shop", "tier=gold autoscaler-max=5", "mode.cpu=observe-only max.memory=64Gi", "", ""},
		"a namespace turns it on":        {"shop", "namespace.mode=enforce", "mode.cpu=enforce mode.memory=enforce", "applied", ""},
		"outside Kubernetes":             {"shop", "min-memory=8Gi", "min.memory=8Gi", "applied", ""},
		"the workload wins":              {"shop", "namespace.mode-cpu=enforce workload.mode=off", "mode.cpu=off", "applied overridden", "the workload's"},
		"also over a wrong value":        {"shop", "namespace.min-cpu=x pod.min-cpu=2", "min.cpu=2", "applied overridden", ""},
		"one resource differs":           {"shop", "mode=enforce mode-memory=up-only", "mode.cpu=enforce mode.memory=up-only", "applied applied", ""},
		"0 undoes a bound":               {"shop", "namespace.max-cpu=2 workload.max-cpu=0", "max.cpu=16", "applied overridden", ""},
		"a profile":                      {"shop", "profile=lean", "rule.usage.cpu_percentile=80%", "applied", ""},
		"a policy":                       {"shop", "policy=large max-memory=100Gi", "mode.cpu=enforce max.memory=100Gi", "applied applied", ""},
		"back to the central one":        {"shop", "namespace.policy=large policy=default", "max.memory=64Gi", "applied overridden", ""},
		"min above a further max":        {"shop", "namespace.max-cpu=2 workload.min-cpu=4", "min.cpu=4 max.cpu=16", "applied overridden", ""},
		"max below a further min":        {"shop", "namespace.min-cpu=4 workload.max-cpu=2", "min.cpu=100m max.cpu=2", "applied overridden", ""},
		"a high minimum":                 {"shop", "min-memory=1Ti min-cpu=20", "min.memory=32Gi min.cpu=16", "cut cut", "it gets a minimum of 32Gi"},
		"a wider range":                  {"shop", "min-cpu=1m max-cpu=99", "min.cpu=100m max.cpu=16", "cut cut", ""},
		"below a minimum for some hours": {"office", "max-cpu=2", "max.cpu=4", "cut", ""},
		"too much disruption":            {"shop", "disruption=restart", "disruption=rolling", "cut", ""},
		"too bold a mode":                {"bank", "mode=enforce", "mode.memory=up-only", "cut", ""},
		"a policy adds no rights":        {"bank", "policy=large min-cpu=2", "mode.cpu=up-only min.cpu=100m", "cut ignored", "only policy or mode"},
		"no rights":                      {"closed", "mode=enforce min=x", "mode.cpu=observe-only", "ignored ignored", "your platform does not let teams set this"},
		"another tenant's policy":        {"shop", "policy=bank", "max.memory=64Gi", "invalid", `does not offer "bank": write large`},
		"a profile not on offer":         {"shop", "profile=external", "rule.usage.cpu_percentile=90%", "invalid", ""},
		"a typo in the value":            {"shop", "workload.mode=up_only namespace.mode=enforce", "mode.cpu=enforce", "invalid applied", "did you mean up-only?"},
		"a typo in the name":             {"shop", "workload.mim-memory=8Gi", "min.memory=128Mi", "invalid", "did you mean min-memory?"},
		"no unit":                        {"shop", "min-memory=8", "min.memory=128Mi", "invalid", ""},
		"crossed bounds":                 {"shop", "min-memory=20Gi max-memory=4Gi", "min.memory=128Mi max.memory=64Gi", "invalid invalid", "above the maximum"},
		"no size is left":                {"machines", "min-memory=20Gi", "min.memory=128Mi", "invalid", "none of the sizes"},
		"a profile that won't fit":       {"machines", "profile=live", "rule.usage.cpu_percentile=90%", "invalid", "fixed sizes"},

		"its policy wins over its namespace": {
			"shop", "workload.policy=careful namespace.disruption=rolling namespace.mode=enforce namespace.profile=lean",
			"disruption=none mode.cpu=enforce rule.two_window.small_window=3h", "applied overridden applied overridden", "",
		},
		"the central one wins over nothing": {
			"running", "workload.policy=running namespace.mode=off", "mode.cpu=off", "applied applied", "",
		},
		"its own minimum stays":          {"floor", "policy=large", "min.memory=4Gi mode.cpu=enforce", "applied", ""},
		"or the higher one":              {"floor", "policy=careful", "min.memory=12Gi", "applied", ""},
		"the lower maximum counts":       {"wide", "policy=large", "max.memory=128Gi", "applied", ""},
		"an inherited maximum is none":   {"office", "policy=large", "max.memory=128Gi", "applied", ""},
		"nor is an inherited minimum":    {"offers", "policy=small", "min.memory=64Mi", "applied", ""},
		"a cut value wins too":           {"shop", "workload.min-memory=1Ti namespace.min-memory=1Gi", "min.memory=32Gi", "cut overridden", ""},
		"another wrong value":            {"shop", "workload.min-cpu=x namespace.max-cpu=2", "max.cpu=2", "invalid applied", ""},
		"a max that has given way":       {"shop", "workload.min-cpu=4 pod.max-cpu=2 namespace.max-cpu=8", "max.cpu=8", "applied overridden applied", ""},
		"only one resource":              {"shop", "mode-cpu=enforce", "mode.cpu=enforce mode.memory=observe-only", "applied", ""},
		"what it would have anyway":      {"running", "mode=enforce disruption=restart", "mode.cpu=enforce disruption=restart", "applied applied", ""},
		"each cut is named":              {"bank", "mode=enforce", "", "cut", "up-only for CPU, up-only for memory"},
		"above a minimum for some hours": {"office", "max-cpu=8", "max.cpu=8", "applied", ""},
		"bounds without rights":          {"bank", "min-cpu=4 max-cpu=2", "min.cpu=100m", "ignored ignored", ""},
		"an empty value":                 {"shop", "workload.mode= namespace.mode=enforce", "mode.cpu=enforce", "applied", ""},
		"the label is named":             {"shop", "mode=x", "", "invalid", "the label tidemark.dev/mode is wrong"},
		"its own bounds stay":            {"tight", "policy=large min-memory=20Gi", "mode.cpu=enforce min.memory=10Gi max.memory=10Gi", "applied cut", ""},
		"a policy beyond those":          {"tight", "policy=careful", "disruption=rolling min.memory=128Mi", "invalid", "outside the bounds"},
		"a monthly peak stays covered":   {"tight", "profile=live", "rule.live.memory_window=35d", "applied", ""},
		"a wrong max blocks no rescue":   {"shop", "workload.max-memory=32GB namespace.max-memory=2Gi", "max.memory=64Gi", "invalid overridden", ""},
		"memory comes with the cores":    {"ratio", "min-cpu=8", "min.cpu=100m", "invalid", "more than teams may reserve"},
		"thousands of replicas":          {"shop", "min-replicas=5000", "min.replicas=10", "cut", ""},
		"words in the wrong order":       {"shop", "memory-min=8Gi", "min.memory=128Mi", "invalid", ""},
		"a hold needs no right":          {"closed", "workload.hold-until=2030-01-01 namespace.memory-setting=none", "", "", ""},
		"a misspelled hold":              {"closed", "workload.hold-unti=2030-01-01", "", "ignored", "did you mean hold-until?"},
		"CPU without its m":              {"shop", "min-cpu=500", "min.cpu=100m", "invalid", `"500" means 500 cores: did you mean 500m?`},
		"a maximum without its m":        {"shop", "max-cpu=1500", "max.cpu=16", "invalid", "did you mean 1500m?"},
		"CPU in mebibytes":               {"shop", "min-cpu=500Mi", "min.cpu=100m", "invalid", "millicores such as 500m"},
		"hundreds that are allowed":      {"huge", "max-cpu=128", "max.cpu=128000m", "applied", ""},
		"memory in thousandths":          {"shop", "min-memory=512m", "min.memory=128Mi", "invalid", "did you mean 512Mi?"},
		"memory without a unit":          {"shop", "max-memory=512", "max.memory=64Gi", "invalid", "did you mean 512Mi or 512Gi?"},
		"memory as Java writes it":       {"shop", "min-memory=8g", "min.memory=128Mi", "invalid", "did you mean 8Gi?"},
	} {
		t.Run(name, func(t *testing.T) {
			service, labels := test.tenant+"/db", teamLabels(test.settings)
			var values, outcomes, messages []string
			for _, value := range set.ExplainMain(service, "", labels) {
				values = append(values, value.Field+"="+value.Value)
			}
			for _, setting := range set.TeamSettings(service, "", labels) {
				outcomes, messages = append(outcomes, string(setting.Outcome)), append(messages, setting.Message)
			}
			assert.Subset(t, values, strings.Fields(test.values))
			assert.Equal(t, test.outcomes, strings.Join(outcomes, " "), messages)
			assert.Contains(t, strings.Join(messages, "\n"), test.says)
			holds := strings.Contains(fmt.Sprint(set.ForMain(service, "", labels).Remarks), reason.TeamSettingInvalid)
			assert.Equal(t, strings.Contains(test.outcomes, "invalid"), holds)
		})
	}
}

func TestTeamsMaximumIsChosenButItsMinimumLeavesTheBuiltInOneSoft(t *testing.T) {
	set, err := policy.Parse("policy.yaml", []byte(`
defaults: {teams: {may_set: [min, max, policy], policies: [other]}}
policies: [{name: own, services: own/*, max: {cpu: 8}}, {name: other, mode: enforce}]`), "")
	require.NoError(t, err)
	assert.False(t, set.ForMain("shop/db", "", teamLabels("max-cpu=8")).SoftMax[size.CPU])
	assert.True(t, set.ForMain("shop/db", "", teamLabels("min-cpu=2")).SoftMax[size.CPU])
	named := set.ForMain("own/db", "", teamLabels("policy=other"))
	assert.False(t, named.SoftMax[size.CPU])
	assert.True(t, named.SoftMax[size.Memory])
}

func TestProfileKeepsItsOwnWindowOverAShorterOne(t *testing.T) {
	set, err := policy.Parse("policy.yaml", []byte(`defaults: {rule: {usage: {memory_window: 1d}}, teams: {may_set: [profile]}}`), "")
	require.NoError(t, err)
	assert.Equal(t, policy.Profile("lean"), set.ForMain("shop/db", "", teamLabels("profile=lean")).Rule)
}

func TestFloodOfMisspelledSettingsHidesNoRealOne(t *testing.T) {
	set, labels := parseTeams(t), teamLabels("namespace.mode=off")
	for i := range 200 {
		labels[fmt.Sprint(string(labelname.OnWorkload), "typo-", i, strings.Repeat("x", 1000))] = "x"
	}
	p := set.ForMain("shop/db", "", labels)
	assert.Equal(t, recommender.ModeOff, p.Modes.CPU)
	assert.Len(t, set.TeamSettings("shop/db", "", labels), 64)
	assert.Less(t, len(p.Remarks[0].Message), 1000)
}

func TestExplanationSaysWhoHasGivenAField(t *testing.T) {
	sources := map[string]string{}
	for _, value := range parseTeams(t).ExplainMain("bank/db", "", teamLabels("workload.policy=careful mode-cpu=off")) {
		sources[value.Field] = value.Source
	}
	assert.Equal(t, "team, label", sources["mode.cpu"])
	assert.Equal(t, "policy, line 16", sources["min.memory"], "the policy that the team has named")
	assert.Equal(t, "policy, line 12", sources["teams.may_set"], "the central policy")
}

func TestRulesForTeamsAreRefusedOnlyWhereTheyCannotWork(t *testing.T) {
	for fields, want := range map[string]string{
		`containers: proxy, teams: {may_set: [mode]}`:                  "has no effect here",
		`containers: db, include_main: true, teams: {may_set: [mode]}`: "",
		`services: a/*, teams: {may_set: [profile], profiles: []}`:     "offers no profile",
		`services: a/*, teams: {may_set: [mode], profiles: []}`:        "",
	} {
		_, err := policy.Parse("policy.yaml", []byte("policies: [{name: a, "+fields+"}]"), "")
		if want == "" {
			assert.NoError(t, err, fields)
		} else {
			assert.ErrorContains(t, err, want, fields)
		}
	}
}

// The policy of the sidecar log enforces and restarts, and that of its workload only observes.
func TestSidecarWithAPolicyIsRestrainedOnlyByWhatItsTeamHasChosen(t *testing.T) {
	set := parseTeams(t)
	for settings, want := range map[string]string{
		"":                    "enforce enforce restart",
		"mode-memory=up-only": "enforce up-only restart",
		"mode-cpu=off":        "off enforce restart",
		"disruption=rolling":  "enforce enforce rolling",
		"policy=careful":      "enforce enforce none",
	} {
		p := set.ForSidecar("shop/db", "log", teamLabels(settings))
		assert.Equal(t, want, fmt.Sprintf("%s %s %s", p.Modes.CPU, p.Modes.Memory, p.Disruption), settings)
	}
	assert.Equal(t, recommender.ModeOff, set.ForSidecar("shop/db", "backup", teamLabels("mode=enforce")).Modes.CPU, "a team only restrains it")
	assert.Contains(t, fmt.Sprint(set.ForSidecar("shop/db", "log", teamLabels("min-cpu=x")).Remarks), reason.TeamSettingInvalid)
}

func TestSidecarGetsItsTeamsModeButNotItsBounds(t *testing.T) {
	set, labels := parseTeams(t), teamLabels("mode=enforce min-memory=8Gi disruption=none")
	p := set.ForSidecar("shop/db", "proxy", labels)
	assert.Equal(t, recommender.ModeEnforce, p.Modes.Memory)
	assert.Equal(t, recommender.DisruptionNone, p.Disruption)
	assert.EqualValues(t, 128<<20, p.Min.MemoryBytes)
	assert.Len(t, set.SidecarTeamSettings("shop/db", labels), 2)

	p = set.ForSidecar("shop/db", "log", teamLabels("mode=off policy=careful min-cpu=99"))
	assert.Equal(t, recommender.ModeOff, p.Modes.CPU, "the sidecar's own policy does no more than the team allows")
	assert.Equal(t, recommender.DisruptionNone, p.Disruption)
	assert.Empty(t, p.Remarks)
}

func TestUnreadAnnotationsMatterOnlyWhereTeamsMaySetSomething(t *testing.T) {
	set, labels := parseTeams(t), map[string]string{labelname.AnnotationsMissing: "kube_namespace_annotations"}
	require.ErrorContains(t, set.UncertainMain("shop/db", "db", labels, false), "--metric-annotations-allowlist")
	require.Error(t, set.Uncertain("shop/db", "proxy", labels, false))
	require.ErrorContains(t, set.UncertainMain("shop/db", "db", map[string]string{labelname.AnnotationsMissing: "namespaces"}, false), "list and watch")
	require.NoError(t, set.UncertainMain("shop/db", "db", nil, false))
	require.NoError(t, set.UncertainMain("closed/db", "db", labels, false))
	require.NoError(t, policy.Default().UncertainMain("shop/db", "db", labels, false))
}

func drawAnnotations(t *rapid.T) map[string]string {
	values := strings.Fields("enforce off up-only restart none large careful bank live lean 0 1 3 40 10m 1Mi 8Gi 12Gi 100Gi 1Ti x")
	labels := map[string]string{}
	for range rapid.IntRange(1, 20).Draw(t, "count") {
		origin := rapid.SampledFrom([]labelname.Origin{labelname.OnWorkload, labelname.OnPods, labelname.OnNamespace}).Draw(t, "origin")
		labels[string(origin)+rapid.SampledFrom(labelname.TeamSettings).Draw(t, "name")] = rapid.SampledFrom(values).Draw(t, "value")
	}
	return labels
}

func TestFileWithoutTeamsIgnoresAllAnnotations(t *testing.T) {
	set, err := policy.Parse("policy.yaml", []byte(`policies: [{name: large, labels: {tidemark.dev/policy: large}, min: {cpu: 8}}]`), "")
	require.NoError(t, err)
	require.Empty(t, set.ForMain("shop/db", "", teamLabels("policy=large")).Remarks, "the label is the file's own selector")
	rapid.Check(t, func(t *rapid.T) {
		p := *set.ForMain("shop/db", "", drawAnnotations(t))
		require.Len(t, p.Remarks, 1)
		require.False(t, reason.IsWait(p.Remarks[0].Code))
		p.Remarks, p.Central = nil, nil
		require.Equal(t, *set.ForMain("shop/db", "", nil), p)
	})
}

func TestNoAnnotationsPassTheBoundsOrReachAnotherService(t *testing.T) {
	set, untouched := parseTeams(t), parseTeams(t)
	rapid.Check(t, func(t *rapid.T) {
		service := rapid.SampledFrom([]string{"shop/db", "bank/db", "machines/db", "office/db", "tight/db", "ratio/db"}).Draw(t, "service")
		requireWithinBounds(t, set, service, drawAnnotations(t))
		require.Equal(t, untouched.ForMain(service, "", nil), set.ForMain(service, "", nil))
	})
}

func FuzzTeamSettings(f *testing.F) {
	f.Add("workload.min-memory", "8Gi\n", "namespace.max-memory", "1e99")
	f.Add("policy", "large", "Mode", strings.Repeat("é", 1000))
	set := parseTeams(f)
	f.Fuzz(func(t *testing.T, name, value, otherName, otherValue string) {
		requireWithinBounds(t, set, "shop/db", map[string]string{labelname.OwnPrefix + name: value, labelname.OwnPrefix + otherName: otherValue})
	})
}

func requireWithinBounds(t require.TestingT, set *policy.Set, service string, labels map[string]string) {
	p := set.ForMain(service, "", labels)
	require.False(t, size.Size{CPUMillis: 100, MemoryBytes: 128 << 20}.Exceeds(p.Min))
	require.LessOrEqual(t, p.Min.MemoryBytes, min(p.Max.MemoryBytes, 32<<30))
	require.LessOrEqual(t, p.Min.CPUMillis, p.Max.CPUMillis)
	require.LessOrEqual(t, p.Max.CPUMillis, int64(16_000))
	require.LessOrEqual(t, p.Max.MemoryBytes, int64(128<<30))
	require.NotEqual(t, recommender.DisruptionRestart, p.Disruption)
	if service == "bank/db" {
		require.NotContains(t, fmt.Sprint(p.Modes), "enforce")
	}
	for _, setting := range set.TeamSettings(service, "", labels) {
		require.NotEmpty(t, setting.Outcome)
		require.NotContains(t, setting.Message, "<nil>")
		require.Less(t, len(setting.Message), 1000)
		require.True(t, utf8.ValidString(setting.Name+setting.Value+setting.Message))
	}
}

func TestOptOutCountsWhereverASettingDoesAndNeedsNoRight(t *testing.T) {
	set, err := policy.Parse("policy.yaml", []byte("policies: [{name: logs, containers: log, mode: enforce}]"), "")
	require.NoError(t, err)
	for settings, want := range map[string]recommender.Mode{
		"opt-out=true":                                  recommender.ModeObserveOnly,
		"pod.opt-out=true":                              recommender.ModeObserveOnly,
		"namespace.opt-out=true":                        recommender.ModeObserveOnly,
		"pod.opt-out=true workload.opt-out=false":       recommender.ModeObserveOnly,
		"namespace.opt-out=true workload.opt-out=false": recommender.ModeEnforce,
		"workload.opt-out=true":                         recommender.ModeObserveOnly,
		"workload.opt-out=true namespace.opt-out=false": recommender.ModeObserveOnly,
	} {
		labels := teamLabels(settings)
		require.Equal(t, want, set.ForMain("shop/db", "db", labels).Modes.Memory, settings)
		require.Equal(t, want, set.ForSidecar("shop/db", "log", labels).Modes.Memory, settings)
		require.Empty(t, set.TeamSettings("shop/db", "db", labels), settings)
	}
}

func TestSettingUnderAMisspelledDomainIsInvalid(t *testing.T) {
	set := parseTeams(t)
	for name, isInvalid := range map[string]bool{
		"tidemark.io/min-memory": true, "tidmark.dev/mode": true, "tidemark/opt-out": true, "tidemark-dev/max-cpu": true,
		"example.com/mode": false, "boost.tidemark.dev/policy": false, "tidemark.io/owner": false, "tidemark.dev/hand-over": false,
	} {
		asLabel, asAnnotation := map[string]string{name: "2"}, map[string]string{}
		kube.TeamSettingsIn(asLabel).AddTo(asAnnotation, labelname.OnWorkload)
		for _, labels := range []map[string]string{asLabel, asAnnotation} {
			settings := set.TeamSettings("shop/db", "db", labels)
			if !isInvalid {
				require.Empty(t, settings, name)
				continue
			}
			require.Len(t, settings, 1, name)
			require.Equal(t, policy.TeamInvalid, settings[0].Outcome)
			require.Contains(t, settings[0].Message, name+" is unknown: did you mean tidemark.dev/")
		}
	}
}

func TestSidecarKnowsItsPolicyWithoutItsTeam(t *testing.T) {
	set := parseTeams(t)
	require.Equal(t, set.ForSidecar("running/db", "log", nil), set.ForSidecar("running/db", "log", teamLabels("mode=off policy=careful")).Central)
	optedOut := set.ForSidecar("running/db", "log", teamLabels("namespace.opt-out=true"))
	require.Equal(t, recommender.ModeObserveOnly, optedOut.Central.Modes.Memory, "no pin overrules an opt-out")
}
