package recommender_test

import (
	"fmt"
	"maps"
	"math"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// manualCase makes the cause of a row in the manual happen to a Guaranteed database with 4 cores and 8 GiB, which uses 2 GiB.
type manualCase struct {
	base    int64         // the amount that the row's factor applies to
	age     time.Duration // of the evidence
	happens func(*container)
}

// had gives the container another memory until some time ago.
func (c *container) had(memory int64, ago time.Duration) {
	resized(&c.History, has(4, memory, 3), map[time.Duration]size.Size{ago: c.Current})
	guaranteed(&c.History)
}

// manualCases are keyed by the beginning of their rows.
func manualCases() map[string]manualCase {
	type setting = recommender.Setting
	thrashedAt4 := func(c *container) { c.had(4, 0); c.addIncident(recommender.IncidentThrashing, "", 4*gib) }
	killedAt4 := func(c *container) { c.had(4, 0); c.killAt(4 * gib) }
	evicted := func(c *container) {
		c.Limits.MemoryBytes, c.Changes[0].Limits.MemoryBytes = 0, 0
		c.addIncident(recommender.IncidentEviction, "", 10*gib)
	}
	throttled := func(slots int) func(*container) { return func(c *container) { throttle(&c.History, slots, 400) } }
	uses := func(memory int64) func(*container) {
		return func(c *container) { c.Usage = steady(c.Current, 1000, memory).Usage }
	}
	short := func(kind recommender.IncidentKind, millis int64) func(*container) {
		return func(c *container) { c.signalCPU(kind, millis) }
	}
	hadCores := func(c *container, cores float64, ago time.Duration) {
		resized(&c.History, has(cores, 8, 3), map[time.Duration]size.Size{ago: c.Current})
		guaranteed(&c.History)
	}
	isNew := func(c *container) { c.Usage = c.Since(noon.Add(-time.Hour)) }
	peakedTwice := func(c *container) {
		hadCores(c, 16, 0)
		c.Usage[10].CPUPeakMillis, c.Usage[len(c.Usage)-1].CPUPeakMillis = 10_000, 10_000
	}
	return map[string]manualCase{
		"A replica is OOM-killed":         {8 * gib, 0, (*container).kill},
		"A replica is killed again":       {8 * gib, 0, func(c *container) { killedAt4(c); c.wait(time.Minute); c.kill() }},
		"The raise for an OOM kill":       {8 * gib, 0, killedAt4},
		"A replica refuses":               {8 * gib, 0, (*container).refuse},
		"Usage is rising":                 {8 * gib, 0, (*container).approachLimit},
		"A replica [thrashes]":            {8 * gib, 0, signs["thrashing"]},
		"A replica has thrashed recently": {8 * gib, 0, thrashedAt4},
		"A replica has thrashed before":   {4 * gib, 0, thrashedAt4},
		"A node evicts a replica":         {10 * gib, 0, evicted},
		"A node evicts any":               {8 * gib, 0, evicted},
		"One replica crashes":             {8 * gib, 0, func(c *container) { signs["crash"](c); signs["crash"](c) }},
		"A lower CPU limit": {16_000, slot, func(c *container) {
			resized(&c.History, has(16, 8, 3), map[time.Duration]size.Size{5 * time.Hour: c.Current})
			throttle(guaranteed(&c.History), 1, 400)
		}},
		"A scale-down of memory fails": {16 * gib, 0, func(c *container) { c.had(16, time.Hour); c.kill() }},
		"A scale-down has failed": {8 * gib, 9 * day, func(c *container) {
			c.had(16, time.Hour)
			c.kill()
			c.apply()
			c.idle(noon.Add(9 * day).Sub(c.Now))
		}},
		"Usage falls": {16 * gib, 4 * day, func(c *container) {
			c.had(16, 4*day)
			for i := range 4 * 144 {
				c.Usage[i].MemoryBytes *= 2
			}
		}},
		"A scale-down of memory was undone": {8 * gib, day, func(c *container) {
			resized(&c.History, c.Current, map[time.Duration]size.Size{2 * day: has(4, 4, 3), day: c.Current})
		}},
		"Memory was used": {10 * gib, slot, uses(10 * gib)},
		"The peak passes": {7 * gib, slot, func(c *container) {
			uses(7 * gib)(c)
			c.policy.Rule, c.Current.MemoryBytes = rules["burstable"], 4*gib
		}},
		"A [page cache]":             {5 * gib, slot, func(c *container) { cache(&c.History, 3*gib) }},
		"The policy [probes]":        {8 * gib, 0, func(c *container) { cache(&c.History, 6*gib); c.policy.PageCache = "probe" }},
		"An engine has a fixed":      {15 * gib, 0, func(c *container) { c.report(setting{Bytes: 12 * gib}) }},
		"A setting is unknown":       {8 * gib, 0, func(c *container) { c.Pods = recommender.Pods{Known: true, Engine: "Redis"} }},
		"A replica waits for direct": {8 * gib, 0, func(c *container) { c.addIncident(recommender.IncidentDirectReads, "", 0) }},
		"An init container":          {6 * gib, 0, func(c *container) { c.Pods.Reserved[size.Memory].Amount = 6 * gib }},
		"A placeholder":              {4000, 0, func(c *container) { makePlaceholder(&c.History) }},
		"A sidecar":                  {4000, 0, func(c *container) { c.policy.UnnamedSidecar = "envoy" }},
		"A canary":                   {4000, 0, func(c *container) { c.Pods.CopiedTo = "web-primary" }},
		"A setting is a share":       {4 * gib, 0, func(c *container) { c.report(setting{Bytes: 4 * gib, Mode: "follows"}) }},
		"An engine has refused":      {8 * gib, 0, func(c *container) { c.report(setting{Bytes: gib, Mode: "fixed"}); c.refuse() }},
		"A scale-down needs a restart": {8 * gib, 0, func(c *container) {
			c.report(setting{Mode: "follows", ReadAtStart: true})
			c.policy.Disruption = "none"
		}},
		"CPU is throttled in one":           {4000, 0, throttled(1)},
		"CPU is throttled for":              {4000, 0, throttled(3)},
		"CPU usage passes":                  {3800, 0, short(recommender.IncidentNearCPULimit, 3800)},
		"A busy replica is throttled for a": {4000, 0, short(recommender.IncidentThrottled, 4000)},
		"A busy replica is throttled for more": {16_000, 0, func(c *container) {
			c.Original.Size.CPUMillis, c.Original.Limits.CPUMillis = 16_000, 16_000
			c.signalCPU(recommender.IncidentSaturated, 4000)
		}},
		"A slot is throttled although": {4000, 0, func(c *container) { throttled(1)(c); c.Pods.Known = true }},
		"A replica mostly waits":       {4000, 0, short(recommender.IncidentStarved, 4000)},
		"A replica is starved":         {4000, 0, func(c *container) { c.signalCPU(recommender.IncidentStarved, 4000); c.Pods.SlowCPUResize = true }},
		"A service has temporary":      {2000, 0, func(c *container) { hadCores(c, 2, time.Hour); c.Changes[1].LastingCPU = cpu(2000, 2000) }},
		"A limit is throttled for an hour": {4000, 0, func(c *container) {
			hadCores(c, 0.5, 2*time.Hour)
			c.Changes[1].LastingCPU = cpu(500, 500)
			throttled(6)(c)
		}},
		"All replicas together":    {1, 0, func(c *container) { c.policy.Rule = fixed(has(4, 8, 1)) }},
		"A limit is raised within": {4000, time.Minute, func(c *container) { hadCores(c, 3, time.Minute); throttled(1)(c) }},
		"CPU was used.":            {1000, 0, func(*container) {}},
		"CPU was used under":       {1000, 0, func(*container) {}},
		"A limit has throttled":    {4000, 0, throttled(1)},
		"Replicas keep crashing":   {4000, 0, func(c *container) { kills(&c.History, 8*gib, 2); c.kill() }},
		"A person raises":          {4000, day, func(c *container) { hadCores(c, 2, day); c.Changes[1].Origin = recommender.OriginOwner }},
		"A person [pins]":          {16 * gib, 0, func(c *container) { c.Pins = []recommender.Pin{{Size: has(0, 16, 0)}} }},
		"Its team has":             {16 * gib, 0, func(c *container) { c.setByTeam().Min.MemoryBytes = 16 * gib }},
		"The policy has a [minimum": {16 * gib, 0, func(c *container) {
			c.policy.MinHours = []recommender.Minimum{{Hours: daily(0, 0), Size: has(0, 16, 0)}}
		}},
		"A one-minute":              {10_000, slot, peakedTwice},
		"The CPU usage of a new":    {4000, time.Hour, isNew},
		"The memory usage of a new": {8 * gib, time.Hour, isNew},
		"[Too little running":       {8 * gib, 0, func(c *container) { c.Pods.BriefRuns = true }},
		"[Data are missing]":        {8 * gib, 0, func(c *container) { c.Usage = c.Usage[:1000] }},
		"An autoscaler needs room": {8000, 0, func(c *container) {
			hadCores(c, 8, day)
			c.Autoscaler = onCPU(10, 2, 4)
		}},
		"An [autoscaler]": {4000, 0, func(c *container) { c.Autoscaler = recommender.Autoscaler{Name: "web", ByCPU: true} }},
	}
}

// effectOf describes a floor in the words of the manual.
func effectOf(floor recommender.Floor, current size.Size) string {
	switch {
	case floor.Amount <= current.Get(floor.Resource):
		return "keeps"
	case floor.Temporary && floor.Urgent:
		return "urgent temporary raise"
	case floor.Temporary:
		return "temporary raise"
	case floor.Urgent && floor.InPlace:
		return "urgent raise in place"
	case floor.Urgent:
		return "urgent raise"
	default:
		return "raise"
	}
}

func TestManualHasTheAmountAndDurationOfEveryFloor(t *testing.T) {
	page, err := os.ReadFile("../docs/reference/floors.md")
	require.NoError(t, err)
	rows := regexp.MustCompile("(?m)^[|] (.+) [|] `([A-Z_]+)` [|] (.+) [|] (.+) [|] (.+) [|]$").FindAllStringSubmatch(string(page), -1)
	cases, isDescribed := manualCases(), map[string]bool{}
	require.Len(t, rows, len(cases))
	for start, test := range cases {
		i := slices.IndexFunc(rows, func(row []string) bool { return strings.HasPrefix(row[1], start) })
		require.GreaterOrEqual(t, i, 0, start)
		code, amount, duration, effect := rows[i][2], rows[i][3], rows[i][4], rows[i][5]
		c := newDatabase(8192, 2048, 0)
		c.History = *guaranteed(steady(has(4, 8, 3), 1000, 2*gib))
		c.Pods.Stateful = true
		test.happens(c)

		factor, count, unit, end := 1.0, 0, "", time.Time{}
		_, _ = fmt.Sscanf(amount, "%g ×", &factor) // Many amounts have no factor.
		if _, err := fmt.Sscanf(duration, "%d %3s", &count, &unit); err == nil {
			end = c.Now.Add(time.Duration(count)*map[string]time.Duration{"min": time.Minute, "hou": time.Hour, "day": day}[unit] - test.age)
		}
		matches := func(f recommender.Floor) bool {
			isAmount := math.Abs(float64(f.Amount)/float64(test.base)-factor) < 0.005
			return f.Cause.Code == code && isAmount && f.End.Equal(end) && effectOf(f, c.Current) == effect
		}
		floors := c.decide().Floors
		require.True(t, slices.ContainsFunc(floors, matches), "%s: %+v", rows[i][0], floors)
		for function, found := range recommender.FloorsByFunction(&c.policy, &c.History) {
			isDescribed[function] = isDescribed[function] || slices.ContainsFunc(found, matches)
		}
	}
	maps.DeleteFunc(isDescribed, func(_ string, described bool) bool { return described })
	require.Empty(t, isDescribed, "the floors of these functions have no row")
}
