package policy_test

import (
	"bytes"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v4"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/rules/twowindow"
	"github.com/tidemark-project/tidemark/recommender/rules/usagerule"
	"github.com/tidemark-project/tidemark/recommender/size"
)

var update = flag.Bool("update", false, "write what is found into the broken files")

// TestBrokenFiles compares all that is found in a file with what stands at its end.
func TestBrokenFiles(t *testing.T) {
	files, err := filepath.Glob("testdata/broken/*.yaml")
	require.NoError(t, err)
	require.Greater(t, len(files), 30)
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			data, err := os.ReadFile(file)
			require.NoError(t, err)
			const mark = "# Problems:\n"
			content, want, _ := bytes.Cut(data, []byte(mark))

			_, err = policy.Parse("#", content, "")
			require.Error(t, err)
			got := strings.ReplaceAll("\n"+err.Error(), "\n#:", "\n# ")[1:] + "\n"
			if *update {
				require.NoError(t, os.WriteFile(file, append(append(content, mark...), got...), 0o600))
			} else {
				require.Equal(t, string(want), got)
			}
		})
	}
}

// exampleWithEverything is the example without the # in front of what is switched off.
func exampleWithEverything() string {
	return regexp.MustCompile(`(?m)^( *)#([^ \n])`).ReplaceAllString(policy.Example, "$1$2")
}

func TestExampleSaysWhatHoldsAnyway(t *testing.T) {
	for name, content := range map[string]string{"as it is": policy.Example, "with everything": exampleWithEverything()} {
		set, err := policy.Parse("policy.yaml", []byte(content), "")
		require.NoError(t, err, name)
		require.False(t, set.Hold)
		want := *policy.Default().ForMain("a/b", "", nil)
		if content != policy.Example { // A step or a smallest change that is given applies to every rule and resource.
			want.FineStep, want.FineMinChange = size.Size{}, 0
		}
		require.Equal(t, &want, set.ForMain("a/b", "", nil), name)
	}
}

func TestRequestsThatFollowTheLoadHaveFineStepsUnlessTheFileHasItsOwn(t *testing.T) {
	set, err := policy.Parse("policy.yaml", []byte("defaults: {rule: burstable}\npolicies: [{name: own, services: own/*, step: {cpu: 100m}}]"), "")
	require.NoError(t, err)
	require.Contains(t, set.ExplainMain("a/b", "", nil), policy.Value{Field: "step.cpu", Value: "5m", Source: "built in"})
	require.Contains(t, set.ExplainMain("own/b", "", nil), policy.Value{Field: "step.cpu", Value: "100m", Source: "policy, line 2"})
	require.Contains(t, set.ExplainMain("own/b", "", nil), policy.Value{Field: "step.memory", Value: "16Mi", Source: "built in"})
}

func TestCPUInPlaceFallsByFivePercentUnlessTheFileSetsASmallestScaleDown(t *testing.T) {
	for fields, want := range map[string]float64{
		"min_change: {up: 10%}": 0.05, "min_change: {down: 15%}": 0, "min_change: 10%": 0,
	} {
		for _, file := range []string{"defaults: {" + fields + "}", "policies: [{name: own, services: a/*, " + fields + "}]"} {
			set, err := policy.Parse("policy.yaml", []byte(file), "")
			require.NoError(t, err)
			require.InDelta(t, want, set.ForMain("a/b", "", nil).FineMinChange, 0, file)
		}
	}
}

func TestBuiltInMaximumIsSoftAndYieldsToAMinimum(t *testing.T) {
	for _, test := range []struct {
		defaults, policy string
		cores, gibibytes int64
		soft             [3]bool
	}{
		{"", "max: {replicas: 3}", 64, 256, [3]bool{size.CPU: true, size.Memory: true}},
		{"", "max: {cpu: 64}", 64, 256, [3]bool{size.Memory: true}},
		{"max: {memory: 1Gi}", "", 64, 1, [3]bool{size.CPU: true}},
		{"", "min: {cpu: 96}", 192, 256, [3]bool{size.CPU: true, size.Memory: true}},
		{"", "min: {cpu: 96}, memory_per_core: 8Gi", 192, 0, [3]bool{size.CPU: true, size.Memory: true}},
		{"min: {cpu: 96}", "min: {cpu: 1}", 64, 256, [3]bool{size.CPU: true, size.Memory: true}},
	} {
		set, err := policy.Parse("policy.yaml", fmt.Appendf(nil,
			"defaults: {%s}\npolicies: [{name: a, services: a/b, %s}, {name: b, containers: proxy, %[2]s}]", test.defaults, test.policy), "")
		require.NoError(t, err)
		for _, p := range []*recommender.Policy{set.ForMain("a/b", "", nil), set.ForSidecar("a/b", "proxy", nil)} {
			require.Equal(t, test.cores*1000, p.Max.CPUMillis, test)
			require.Equal(t, test.gibibytes<<30, p.Max.MemoryBytes, test)
			require.Equal(t, test.soft, p.SoftMax, test)
		}
		require.True(t, set.ForSidecar("a/b", "other", nil).SoftMax[size.CPU])
	}
}

func TestExampleDoesNotCutALargeService(t *testing.T) {
	set, err := policy.Parse("policy.yaml", []byte(exampleWithEverything()), "")
	require.NoError(t, err)
	large := size.Size{CPUMillis: 96_000, MemoryBytes: 384 << 30, Replicas: 1}
	history := recommender.History{Now: time.Date(2026, 5, 4, 12, 0, 0, 0, time.UTC), Current: large}
	require.Equal(t, large, recommender.Decide(set.ForMain("a/b", "", nil), &history).Target)
}

func TestUnfinishedFileIsNotTheDefaultPolicy(t *testing.T) {
	for _, text := range []string{
		"", "\ufeff\n", "# policies\n", "---\n", "\x00\x00", "x-base: &base {mode: off}\n", "pol", "defaults:\n", "policies:\n  - name: a\n",
	} {
		_, err := policy.Parse("policy.yaml", []byte(text), "")
		require.Error(t, err, text)
	}
}

func TestMergedFieldsCountAsThePolicysOwn(t *testing.T) {
	set, err := policy.Parse("policy.yaml", []byte(`policies:
  - &first {name: a, services: a/*, max: {cpu: 32}, rule: {usage: {cpu_headroom: 30 %}}}
  - {<<: *first, name: b, services: b/*}
`), "")
	require.NoError(t, err)
	require.Equal(t, set.ExplainMain("a/db", "", nil), set.ExplainMain("b/db", "", nil))
	require.Contains(t, set.ExplainMain("b/db", "", nil), policy.Value{Field: "rule.usage.cpu_headroom", Value: "30%", Source: "policy, line 2"})
}

// TestExampleHasEveryField puts an unknown field into each map of the example, and learns the possible ones from the error.
func TestExampleHasEveryField(t *testing.T) {
	var example any
	require.NoError(t, yaml.Load([]byte(exampleWithEverything()), &example))
	possible, shown := map[string]bool{}, map[string]bool{}
	var visit func(parent string, value any)
	visit = func(parent string, value any) {
		switch value := value.(type) {
		case []any:
			for _, item := range value {
				visit(parent, item)
			}
		case map[string]any:
			fields := maps.Clone(value)
			clear(value)
			value["???"] = 1
			text, err := yaml.Dump(example)
			require.NoError(t, err)
			_, err = policy.Parse("", text, "")
			if listed := regexp.MustCompile(`unknown (?:field|rule): write (.*)`).FindStringSubmatch(fmt.Sprint(err)); listed != nil {
				for _, name := range regexp.MustCompile(`, | or `).Split(listed[1], -1) {
					possible[parent+"."+name] = true
				}
			}
			clear(value)
			maps.Copy(value, fields)
			for name, inner := range fields {
				shown[parent+"."+name] = true
				visit(strings.Replace(name, "defaults", "policies", 1), inner)
			}
		}
	}
	visit("", example)
	require.Contains(t, possible, "templates.max_replicas")
	for field := range possible {
		require.True(t, shown[field], "the example lacks %s", field)
	}
}

func TestFirstMatchingPolicyHolds(t *testing.T) {
	set, err := policy.Load("testdata/fleet.yaml", "")
	require.NoError(t, err)
	gold, data := map[string]string{"tier": "gold"}, map[string]string{"team": "data-eu", "kind": "batch/nightly"}
	for _, test := range []struct {
		service string
		labels  map[string]string
		want    string
	}{
		{"prod/orders-db", gold, "gold-databases"},
		{"prod/billing", gold, "gold-databases"},
		{"prod/billing", map[string]string{"tier": "silver"}, "default"},
		{"prod/billing", nil, "default"},
		{"prod/tikv-1", gold, "replicas"},
		{"prod/tikv-10", gold, "default"},
		{"any/thing", data, "ratio"},
		{"test/b", data, "ratio"},
		{"test/b", nil, "windows"},
		{"test/z", nil, "asked"},
		{"test/z/y", nil, "asked"},
	} {
		got := set.ForMain(test.service, "", test.labels)
		require.Equal(t, test.want, got.Name, test.service)
		require.Same(t, got, set.ForMain(test.service, "", test.labels), "policies are shared")
	}
}

func TestPolicyInheritsWhatItDoesNotSay(t *testing.T) {
	set, err := policy.Load("testdata/fleet.yaml", "")
	require.NoError(t, err)
	builtIn, defaults := policy.Default().ForMain("", "", nil), set.ForMain("", "", nil)

	require.Equal(t, size.Size{CPUMillis: 500, MemoryBytes: builtIn.Min.MemoryBytes, Replicas: 1}, defaults.Min)
	require.Equal(t, recommender.Directions[time.Duration]{Up: builtIn.CoolDown.Up, Down: 30 * time.Minute}, defaults.CoolDown)
	usage := builtIn.Rule.(usagerule.Rule)
	usage.Memory.RequestWindow = 0
	usage.Memory.Headroom, usage.Memory.SpikyHeadroom = 0.2, 0 // one headroom alone counts for all usage
	require.Equal(t, usage, defaults.Rule)

	ratio := set.ForMain("any/thing", "", map[string]string{"team": "data-eu", "kind": "x"})
	usage.CPUPercentile = 0.999
	require.Equal(t, usage, ratio.Rule)
	require.Equal(t, recommender.Directions[float64]{Up: 0.03, Down: 0.125}, ratio.MinChange)
	require.Equal(t, defaults.Max, ratio.Max)

	windows := twowindow.Default()
	windows.LargeWindow, windows.MaxCPUUse = 48*time.Hour, 0.7
	require.Equal(t, windows, set.ForMain("test/a", "", nil).Rule, "another rule than that of the defaults begins with its own parameters")
}

func TestExamplesLoad(t *testing.T) {
	files, err := filepath.Glob("../../examples/policies/*.yaml")
	require.NoError(t, err)
	require.NotEmpty(t, files)
	for _, file := range files {
		_, err := policy.Load(file, "")
		require.NoError(t, err)
	}
}

func TestExampleShrinksEveryNightAndOnWeekends(t *testing.T) {
	set, err := policy.Load("../../examples/policies/shrink-at-night.yaml", "")
	require.NoError(t, err)
	hours := set.ForMain("", "", nil).LowerHours
	for at := time.Date(2026, 5, 4, 0, 0, 0, 0, hours[0].Zone); at.Day() < 11; at = at.Add(time.Hour) {
		want := at.Hour() < 6 || at.Hour() >= 22 || at.Weekday() == time.Saturday || at.Weekday() == time.Sunday
		got := slices.ContainsFunc(hours, func(h recommender.Hours) bool { return h.Contain(at) })
		require.Equal(t, want, got, "%s", at)
	}
}

func TestExampleShrinksAfterThreeQuietHours(t *testing.T) {
	set, err := policy.Load("../../examples/policies/two-windows.yaml", "")
	require.NoError(t, err)
	now := time.Date(2026, 5, 4, 12, 0, 0, 0, time.UTC)
	grew := now.Add(-4 * time.Hour)
	history := recommender.History{
		Now: now, Current: size.Size{CPUMillis: 8000, MemoryBytes: 8 << 30, Replicas: 1},
		Changes: []recommender.Change{
			{Time: now.Add(-recommender.Window), Size: size.Size{CPUMillis: 1000, MemoryBytes: 8 << 30, Replicas: 1}},
			{Time: grew, Size: size.Size{CPUMillis: 8000, MemoryBytes: 8 << 30, Replicas: 1}},
		},
	}
	for at := now.Add(-recommender.Window); at.Before(now); at = at.Add(recommender.SlotLength) {
		slot := recommender.Slot{Start: at.Unix(), CPUMillis: 500, CPUTotalMillis: 500, CPUReplicas: 1, MemoryBytes: 6 << 30, MemoryReplicas: 1}
		if at.Before(grew) && at.After(grew.Add(-time.Hour)) {
			slot.CPUMillis, slot.CPUTotalMillis = 4000, 4000
		}
		history.Usage = append(history.Usage, slot)
	}
	decision := recommender.Decide(set.ForMain("prod/events", "", map[string]string{"engine": "clickhouse"}), &history)
	require.Less(t, decision.Target.CPUMillis, int64(2000), "%+v", decision)
}

// BenchmarkFor asks for the policies of 100,000 services, most of which match none of 50 policies.
func BenchmarkFor(b *testing.B) {
	var file strings.Builder
	file.WriteString("policies:\n")
	for i := range 50 {
		fmt.Fprintf(&file, "  - {name: p%d, services: [\"prod-%d/orders-*\", \"test-%d/*\"], labels: {tier: \"gold*\"}}\n", i, i, i)
	}
	set, err := policy.Parse("bench.yaml", []byte(file.String()), "")
	require.NoError(b, err)
	services := make([]string, 100_000)
	for i := range services {
		services[i] = fmt.Sprintf("prod-%d/service-%d", i%100, i)
	}
	labels := map[string]string{"tier": "gold", "team": "data"}
	b.ReportAllocs()
	for b.Loop() {
		for _, service := range services {
			set.ForMain(service, "", labels)
		}
	}
}

func TestOnlyAWrittenModeLeavesTheDefaultMode(t *testing.T) {
	const observes, enforces = recommender.ModeObserveOnly, recommender.ModeEnforce
	teamEnforces := map[string]string{}
	kube.TeamSettingsIn(map[string]string{"tidemark.dev/mode": "enforce"}).AddTo(teamEnforces, labelname.OnWorkload)
	teamChooses := map[string]string{}
	kube.TeamSettingsIn(map[string]string{"tidemark.dev/policy": "large"}).AddTo(teamChooses, labelname.OnWorkload)
	for _, test := range []struct {
		file        string
		labels      map[string]string
		cpu, memory recommender.Mode
	}{
		{"defaults: {max: {cpu: 8}}", nil, observes, observes},
		{"hold: false", nil, observes, observes},
		{"policies: [{name: other, services: prod/other, mode: enforce}]", nil, observes, observes},
		{"policies: [{name: db, services: prod/db, min: {cpu: 2}}]", nil, observes, observes},
		{"policies: [{name: proxy, containers: proxy, max: {cpu: 2}}]", nil, observes, observes},
		{"defaults: {teams: {may_set: [min]}}", teamEnforces, observes, observes},
		{"{defaults: {teams: {may_set: [policy], policies: [large]}}, policies: [{name: large, min: {cpu: 2}}]}", teamChooses, observes, observes},
		{"policies: [{name: db, services: prod/db, mode: {memory: enforce}}]", nil, observes, enforces},
		{"{defaults: {mode: enforce}, policies: [{name: db, services: prod/db}]}", nil, enforces, enforces},
		{"defaults: {teams: {may_set: [mode]}}", teamEnforces, enforces, enforces},
	} {
		set, err := policy.Parse("policy.yaml", []byte(test.file), observes)
		require.NoError(t, err)
		main, sidecar := set.ForMain("prod/db", "", test.labels).Modes, set.ForSidecar("prod/db", "proxy", test.labels).Modes
		require.Equal(t, []recommender.Mode{test.cpu, test.memory}, []recommender.Mode{main.CPU, main.Memory}, test.file)
		require.Equal(t, []bool{test.cpu == observes, test.memory == observes}, []bool{sidecar.CPU == observes, sidecar.Memory == observes}, test.file)
	}
}
