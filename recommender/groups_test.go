package recommender_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/size"
)

const templates = `groups: {templates: [{name: small, cpu: 1, memory: 4Gi, storage: 10Gi, max_replicas: 2}, {name: large, cpu: 4, memory: 16Gi, max_replicas: 2}]}`

func groupPolicy(t require.TestingT, fields ...string) *recommender.Policy {
	text := strings.Join(fields, ", ")
	if !strings.Contains(text, "rule:") {
		text = "rule: {threshold: {cpu: {max: 80%, min: 10%}}}, " + text
	}
	if !strings.Contains(text, "groups:") {
		text = templates + ", " + text
	}
	set, err := policy.Parse("policy", []byte("defaults: {"+text+"}"), "")
	require.NoError(t, err)
	return set.ForMain("prod/db", "", nil)
}

// fleet returns a base of two replicas with 2 cores each, which uses so many cores in all, and its idle groups.
func fleet(cores float64, small, large int64) *recommender.History {
	h := steady(has(2, 8, 2), 0, gib)
	for i := range h.Usage {
		h.Usage[i].CPUMillis, h.Usage[i].CPUTotalMillis = int64(500*cores), int64(1000*cores)
	}
	h.Groups = map[string]*recommender.History{}
	for name, s := range map[string]size.Size{"small": has(1, 4, small), "large": has(4, 16, large)} {
		if s.Replicas > 0 {
			h.Groups[name] = steady(s, 0, gib)
		}
	}
	return h
}

func scaledAgo(h *recommender.History, ago time.Duration, from int64) {
	before := h.Current
	before.Replicas = from
	resized(h, before, map[time.Duration]size.Size{ago: h.Current})
}

func targets(d recommender.Decision) string {
	var counts []string
	for _, g := range d.Groups {
		counts = append(counts, fmt.Sprintf("%s=%d", g.Name, g.Target.Replicas))
	}
	return strings.Join(counts, " ")
}

func TestDecisionsAboutGroups(t *testing.T) {
	type history = *recommender.History
	const (
		outside = `rule: external, groups: {templates: [{name: small, cpu: 1, memory: 4Gi, max_replicas: 4}]}`
		both    = `rule: {threshold: {cpu: {max: 80%, min: 10%, templates: [small]}, memory: {max: 80%, templates: [large]}}}`
	)
	advise := func(replicas int64, age time.Duration) func(history) {
		return func(h history) {
			h.Advice = &recommender.Advice{Time: noon.Add(-age), Size: size.Size{Replicas: replicas}, ForGroup: true}
		}
	}
	fillMemory := func(h history) {
		for i := range h.Usage {
			h.Usage[i].MemoryBytes = 7 * gib
		}
	}
	getBusy := func(h history) {
		h.Usage = append(h.Usage, recommender.Slot{Start: noon.Unix(), CPUMillis: 900, CPUTotalMillis: 900, CPUReplicas: 1})
	}
	crash := func(h history, ago time.Duration) {
		for i := range 5 {
			h.Incidents = append(h.Incidents, recommender.Incident{Kind: recommender.IncidentCrash, Time: noon.Add(time.Duration(i-5)*time.Minute - ago), Replica: "a"})
		}
	}
	for name, test := range map[string]struct {
		policy      string
		history     history
		happens     func(history)
		want, first string // the targets, and the first reason
	}{
		"between the thresholds":   {history: fleet(2, 0, 0), want: "small=0 large=0"},
		"creates a group":          {history: fleet(3.5, 0, 0), want: "small=1 large=0", first: "NEEDS_MORE_REPLICAS"},
		"counts a group's cores":   {history: fleet(3.5, 1, 0), want: "small=1 large=0"},
		"counts a group's load":    {history: fleet(3.5, 1, 0), happens: func(h history) { h.Groups["small"] = steady(has(1, 4, 1), 900, gib) }, want: "small=2 large=0", first: "NEEDS_MORE_REPLICAS"},
		"opens the next":           {history: fleet(5, 2, 0), want: "small=2 large=1", first: "NEEDS_MORE_REPLICAS"},
		"adds several":             {history: fleet(4.5, 0, 0), want: "small=2 large=0", first: "NEEDS_MORE_REPLICAS"},
		"fills one at a time":      {history: fleet(9, 0, 0), want: "small=2 large=0", first: "NEEDS_MORE_REPLICAS"},
		"several large ones":       {history: fleet(9, 2, 0), want: "small=2 large=2", first: "NEEDS_MORE_REPLICAS"},
		"up to the maximum":        {policy: "max: {replicas: 3}", history: fleet(9, 0, 0), want: "small=1 large=0", first: "POLICY_MAXIMUM"},
		"the base is busy again":   {history: fleet(0.1, 1, 0), happens: getBusy, want: "small=1 large=0"},
		"a group is busy again":    {history: fleet(0.1, 1, 0), happens: func(h history) { getBusy(h.Groups["small"]) }, want: "small=1 large=0"},
		"the base crashes":         {history: fleet(0.1, 1, 0), happens: func(h history) { crash(h, 0) }, want: "small=1 large=0", first: "REPLICAS_DOWN"},
		"another group crashes":    {history: fleet(0.1, 1, 1), happens: func(h history) { crash(h.Groups["small"], 0) }, want: "small=1 large=1", first: "REPLICAS_DOWN"},
		"crashes are over":         {history: fleet(0.1, 1, 0), happens: func(h history) { crash(h, 5*time.Hour) }, want: "small=0 large=0", first: "NEEDS_LESS_REPLICAS"},
		"advice during crashes":    {policy: outside, history: fleet(2, 3, 0), happens: func(h history) { advise(0, 0)(h); crash(h, 0) }, want: "small=3", first: "REPLICAS_DOWN"},
		"all are full":             {history: fleet(13, 2, 2), want: "small=2 large=2", first: "POLICY_MAXIMUM"},
		"empties the last first":   {history: fleet(0.1, 2, 1), want: "small=2 large=0", first: "NEEDS_LESS_REPLICAS"},
		"never shrinks the base":   {history: fleet(0.1, 0, 0), want: "small=0 large=0"},
		"a choice for each":        {policy: both, history: fleet(2, 0, 0), happens: fillMemory, want: "small=0 large=1", first: "NEEDS_MORE_REPLICAS"},
		"only the chosen ones":     {policy: both, history: fleet(5, 2, 0), want: "small=2 large=0", first: "POLICY_MAXIMUM"},
		"memory awaits new usage":  {policy: both, history: fleet(2, 0, 1), happens: func(h history) { fillMemory(h); scaledAgo(h.Groups["large"], 6*time.Minute, 0) }, want: "small=0 large=1"},
		"within 300 s":             {history: fleet(5, 1, 0), happens: func(h history) { scaledAgo(h.Groups["small"], 299*time.Second, 0) }, want: "small=1 large=0", first: "COOL_DOWN"},
		"after 300 s":              {history: fleet(5, 1, 0), happens: func(h history) { scaledAgo(h.Groups["small"], 300*time.Second, 0) }, want: "small=2 large=0", first: "NEEDS_MORE_REPLICAS"},
		"the next waits too":       {history: fleet(5, 2, 0), happens: func(h history) { scaledAgo(h.Groups["small"], time.Minute, 1) }, want: "small=2 large=0", first: "COOL_DOWN"},
		"within 500 s":             {history: fleet(0.1, 1, 0), happens: func(h history) { scaledAgo(h.Groups["small"], 499*time.Second, 2) }, want: "small=1 large=0", first: "COOL_DOWN"},
		"after 500 s":              {history: fleet(0.1, 1, 0), happens: func(h history) { scaledAgo(h.Groups["small"], 500*time.Second, 2) }, want: "small=0 large=0", first: "NEEDS_LESS_REPLICAS"},
		"a removal counts":         {history: fleet(3.5, 1, 0), happens: func(h history) { g := h.Groups["small"]; g.Current = size.Size{}; scaledAgo(g, time.Minute, 1) }, want: "small=0 large=0", first: "COOL_DOWN"},
		"a silent group stays":     {history: fleet(0.1, 1, 0), happens: func(h history) { h.Groups["small"].Usage = nil }, want: "small=1 large=0", first: "MISSING_DATA"},
		"a silent base":            {history: fleet(0.1, 1, 0), happens: func(h history) { h.Usage = nil }, want: "small=1 large=0", first: "NO_DATA"},
		"the maximum of all":       {policy: "max: {replicas: 3}", history: fleet(5, 1, 0), want: "small=1 large=0", first: "POLICY_MAXIMUM"},
		"a lower maximum":          {policy: "max: {replicas: 3}", history: fleet(5, 2, 1), want: "small=1 large=0", first: "POLICY_SIZE"},
		"the minimum of all":       {policy: "min: {replicas: 5}", history: fleet(0.1, 0, 0), want: "small=2 large=1", first: "POLICY_SIZE"},
		"at the minimum":           {policy: "min: {replicas: 3}", history: fleet(0.1, 0, 1), want: "small=0 large=1"},
		"observed":                 {policy: "mode: observe-only", history: fleet(3.5, 0, 0), want: "small=0 large=0", first: "OBSERVE_ONLY"},
		"up only":                  {policy: "mode: up-only", history: fleet(0.1, 1, 0), want: "small=1 large=0", first: "UP_ONLY"},
		"outside the hours":        {policy: `lower_hours: [{from: "01:00", to: "02:00"}]`, history: fleet(0.1, 1, 0), want: "small=1 large=0", first: "OUTSIDE_HOURS"},
		"beside an autoscaler":     {history: fleet(3.5, 0, 0), happens: func(h history) { h.Autoscaler.Name = "db" }, want: "small=0 large=0", first: "AUTOSCALED"},
		"a base that sleeps":       {history: fleet(2, 1, 1), happens: func(h history) { h.Asleep, h.Current.Replicas = true, 0 }, want: "small=0 large=0", first: "ASLEEP"},
		"a killed base is named":   {history: fleet(2, 0, 0), happens: func(h history) { kills(h, 8*gib, 1) }, want: "small=0 large=0", first: "BASE_KEPT"},
		"a new size restarts":      {policy: "disruption: none", history: fleet(2, 1, 0), happens: func(h history) { h.Groups["small"] = steady(has(2, 4, 1), 0, gib) }, want: "small=1 large=0", first: "NEEDS_RESTART"},
		"without a template: busy": {history: fleet(2, 0, 0), happens: func(h history) { h.Groups["old"] = steady(has(1, 4, 1), 0, gib) }, want: "small=0 large=0 old=1"},
		"without a template: idle": {history: fleet(0.1, 1, 0), happens: func(h history) { h.Groups["old"] = steady(has(1, 4, 1), 0, gib) }, want: "small=1 large=0 old=0", first: "NEEDS_LESS_REPLICAS"},
		"advice":                   {policy: outside, history: fleet(2, 0, 0), happens: advise(3, 0), want: "small=3", first: "NEEDS_MORE_REPLICAS"},
		"advice is capped":         {policy: outside, history: fleet(2, 1, 0), happens: advise(9, 0), want: "small=4", first: "POLICY_MAXIMUM"},
		"advice of 0":              {policy: outside, history: fleet(2, 3, 0), happens: advise(0, 0), want: "small=0", first: "NEEDS_LESS_REPLICAS"},
		"old advice":               {policy: outside, history: fleet(2, 3, 0), happens: advise(0, 2*time.Hour), want: "small=3", first: "NO_DATA"},
		"advice without groups":    {policy: "rule: external, groups: {templates: []}", history: fleet(2, 0, 0), happens: advise(1, 0), first: "NO_DATA"},
	} {
		t.Run(name, func(t *testing.T) {
			if test.happens != nil {
				test.happens(test.history)
			}
			d := recommender.Decide(groupPolicy(t, test.policy), test.history)
			require.Equal(t, test.want, targets(d), d.Reasons)
			require.Equal(t, test.first, append(d.Reasons, recommender.Reason{})[0].Code, d.Reasons)
			require.Equal(t, d.Current, d.Target)
		})
	}
}

func TestGroupIsNeverSized(t *testing.T) {
	h := steady(has(1, 4, 1), 1000, 4*gib)
	h.Group = "small"
	kills(h, 4*gib, 1)
	for _, p := range []*recommender.Policy{groupPolicy(t), policy.Default().ForMain("prod/db.small", "", nil)} {
		d := recommender.Decide(p, h)
		require.Equal(t, h.Current, d.Target)
		require.Empty(t, d.Groups)
	}
}

func TestHoldsAndTheBrakeKeepGroups(t *testing.T) {
	p, why := groupPolicy(t), recommender.Reason{Code: "BRAKE"}
	out, in := recommender.Decide(p, fleet(5, 1, 0)), recommender.Decide(p, fleet(0.1, 1, 0))
	out.Brake(p, why)
	require.Equal(t, "small=2 large=0", targets(out))
	in.Brake(p, why)
	require.Equal(t, "small=1 large=0", targets(in))
	out.Hold(why)
	require.Equal(t, "small=1 large=0", targets(out))
	require.Equal(t, recommender.StateHeld, out.State)
}

// Under any steady load and bounds, the replicas of the groups stop changing within the bounds, and never return to an earlier state.
func TestGroupsSettle(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		low := rapid.Int64Range(0, 6).Draw(t, "min")
		high := rapid.Int64Range(max(low, 1), 7).Draw(t, "max")
		lower := rapid.IntRange(0, 79).Draw(t, "lower threshold")
		p := groupPolicy(t, fmt.Sprintf("min: {replicas: %d}, max: {replicas: %d}, rule: {threshold: {cpu: {max: 80%%, min: %d%%}}}", low, high, lower))
		cores := rapid.Float64Range(0, 15).Draw(t, "cores")
		state := [2]int64{rapid.Int64Range(0, 3).Draw(t, "small"), rapid.Int64Range(0, 3).Draw(t, "large")}
		for seen := map[[2]int64]bool{}; ; {
			require.False(t, seen[state], "it flaps")
			seen[state] = true
			d := recommender.Decide(p, fleet(cores, state[0], state[1]))
			next := [2]int64{d.Groups[0].Target.Replicas, d.Groups[1].Target.Replicas}
			require.LessOrEqual(t, max(next[0], next[1]), int64(2))
			require.LessOrEqual(t, 2+next[0]+next[1], max(high, 2))
			require.GreaterOrEqual(t, 2+next[0]+next[1], low)
			if next == state {
				return
			}
			state = next
		}
	})
}
