package model_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/follow"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func TestChangeOfCPUGetsTheCauseOfItsTarget(t *testing.T) {
	type cpu = follow.Amount
	type targets = []follow.Target
	type changes = []recommender.Change
	at := func(minutes int) time.Time { return time.Unix(1e9+60*int64(minutes), 0) }
	both := func(millis int64) cpu { return cpu{Request: millis, Limit: millis} }
	limit := func(millis int64) cpu { return cpu{Request: 500, Limit: millis} }
	target := func(minute int, cause string, from, to, lasting int64) follow.Target {
		return follow.Target{Time: at(minute), Cause: cause, Current: both(from), Goal: both(to), Lasting: both(lasting)}
	}
	got := func(minute int, c cpu, cause string, lasting int64) recommender.Change {
		return recommender.Change{
			Time: at(minute), Size: size.Size{CPUMillis: c.Request}, Limits: size.Limits{Known: true, CPUMillis: c.Limit},
			CPUCause: cause, LastingCPU: recommender.CPU{RequestMillis: lasting, LimitMillis: lasting},
		}
	}
	owner := func(c recommender.Change) recommender.Change { c.Origin = recommender.OriginOwner; return c }
	const up, back, more, less = "CPU_AT_LIMIT", "CPU_GIVEN_BACK", "NEEDS_MORE_CPU", "NEEDS_LESS_CPU"
	surge, raised := target(0, up, 500, 1500, 500), got(1, both(1500), up, 500)
	giveBack, mixed := target(60, back, 1500, 500, 500), target(0, up, 500, 1500, 800)
	for name, test := range map[string]struct {
		targets targets
		want    changes // after a size of 500m
	}{
		"up and back in steps":      {targets{surge, giveBack}, changes{got(0, both(900), up, 500), raised, got(61, both(700), back, 500), got(62, both(500), back, 0)}},
		"whole cores":               {targets{surge}, changes{got(1, both(2000), up, 500)}},
		"beyond the target":         {targets{surge}, changes{got(1, both(4000), "", 0)}},
		"room after days":           {targets{surge}, changes{got(3000, both(700), up, 500)}},
		"off by a millicore":        {targets{surge}, changes{got(1, both(1499), up, 500), got(2, both(1500), up, 500)}},
		"a slow clock":              {targets{surge, target(2, back, 1500, 500, 500)}, changes{got(-5, both(1500), up, 500), got(-3, both(500), back, 0)}},
		"superseded":                {targets{surge, target(1, more, 500, 600, 0)}, changes{got(2, both(1500), up, 500)}},
		"just withdrawn":            {targets{surge, {Time: at(1)}}, changes{got(2, both(1500), up, 500)}},
		"long withdrawn":            {targets{surge, {Time: at(60)}}, changes{got(300, both(1500), "", 0)}},
		"only the lasting target":   {targets{mixed}, changes{got(1, both(800), up, 0)}},
		"less than that":            {targets{mixed}, changes{got(1, both(700), up, 0)}},
		"a new pod":                 {targets{surge}, changes{raised, got(5, both(500), back, 0), got(6, both(1500), up, 500)}},
		"it gives way in parts":     {targets{surge}, changes{raised, got(5, both(900), back, 500), got(6, both(500), back, 0)}},
		"a part like an old target": {targets{target(-900, more, 500, 700, 0), {Time: at(-800)}, surge}, changes{got(1, both(700), up, 500)}},
		"the owner's own size":      {targets{surge}, changes{owner(got(1, both(1000), "", 0))}},
		"the owner's late export":   {targets{mixed, {Time: at(60)}}, changes{owner(got(900, both(800), up, 0))}},
		"the owner wants it back":   {targets{surge, giveBack}, changes{raised, got(61, both(500), back, 0), owner(got(65, both(1500), "", 0))}},
		"a scale-down is undone": {
			targets{target(0, more, 500, 900, 0), target(900, less, 900, 300, 0)},
			changes{got(1, both(900), more, 0), got(901, both(300), less, 0), got(910, both(900), "", 0)},
		},
		"only the limit": {
			targets{{Time: at(0), Cause: up, Current: limit(500), Goal: limit(2000), Lasting: limit(500)}},
			changes{got(1, limit(1200), up, 500), got(2, limit(2000), up, 500)},
		},
	} {
		reported := changes{got(-9000, both(500), "", 0)}
		for _, c := range test.want {
			c.CPUCause, c.LastingCPU = "", recommender.CPU{}
			reported = append(reported, c)
		}
		new(model.Causes).Add(reported, &model.Targets{ByResource: [3]follow.Targets{size.CPU: {ForAgents: test.targets}}})
		for i := range reported {
			reported[i].Revision = 0
		}
		require.Equal(t, test.want, reported[1:], name)
	}
}

func TestChangeOfMemoryGetsTheCauseOfItsTarget(t *testing.T) {
	type step struct {
		minute         int
		request, limit int64 // in MiB
		cause          string
	}
	at := func(minutes int) time.Time { return time.Unix(1e9+60*int64(minutes), 0) }
	both := func(mebibytes int64) follow.Amount {
		return follow.Amount{Request: mebibytes << 20, Limit: mebibytes << 20}
	}
	const kill = "KILLED_FOR_MEMORY"
	rescue := follow.Target{Time: at(0), Cause: kill, Current: both(1024), Goal: both(1280)}
	for name, test := range map[string]struct {
		targets []follow.Target
		steps   []step // after 1 GiB
	}{
		"a part, and then the rest":      {[]follow.Target{rescue}, []step{{1, 1100, 1100, kill}, {90, 1280, 1280, kill}}},
		"the limit, and days later both": {[]follow.Target{rescue, {Time: at(2)}}, []step{{1, 1024, 1280, kill}, {3000, 1280, 1280, kill}}},
		"again after a fallback":         {[]follow.Target{rescue}, []step{{1, 1280, 1280, kill}, {2, 1024, 1024, ""}, {3, 1280, 1280, kill}}},
		"rounded up by a platform":       {[]follow.Target{rescue}, []step{{1, 1536, 1536, kill}}},
		"far beyond the target":          {[]follow.Target{rescue}, []step{{1, 4096, 4096, ""}}},
		"with a limit of a person's":     {[]follow.Target{rescue}, []step{{1, 1280, 8192, ""}}},
		"without its limit":              {[]follow.Target{rescue}, []step{{1, 1280, 0, ""}}},
		"a part, long after its end":     {[]follow.Target{rescue, {Time: at(2)}}, []step{{300, 1100, 1100, ""}}},
		"after waiting for weeks":        {[]follow.Target{rescue}, []step{{30_000, 1280, 1280, kill}}},
	} {
		var changes []recommender.Change
		for _, s := range append([]step{{-9000, 1024, 1024, ""}}, test.steps...) {
			changes = append(changes, recommender.Change{
				Time: at(s.minute), Size: size.Size{MemoryBytes: s.request << 20}, Limits: size.Limits{Known: true, MemoryBytes: s.limit << 20},
			})
		}
		new(model.Causes).Add(changes, &model.Targets{ByResource: [3]follow.Targets{size.Memory: {ForAgents: test.targets}}, CompleteAfter: at(-1)})
		for i, s := range test.steps {
			require.Equal(t, s.cause, changes[i+1].MemoryCause, "%s: step %d", name, i)
			require.True(t, changes[i+1].TargetsKnown, name)
		}
	}
}

func TestTargetIsStoredOnlyIfItAsksForSomethingOrEndsAnother(t *testing.T) {
	raises := &tidemarkv1.Recommendation{Adjustments: []*tidemarkv1.Adjustment{{Resource: "memory", Cause: "KILLED_FOR_MEMORY"}}}
	surges := &tidemarkv1.Recommendation{LastingCpu: &tidemarkv1.LastingCpu{}}
	for name, test := range map[string]struct {
		change      model.Change
		cpu, memory bool
	}{
		"no change":            {},
		"a raise":              {change: model.Change{Recommendation: raises}, memory: true},
		"a deletion":           {change: model.Change{Recommendation: raises, Deleted: true}},
		"only a report":        {change: model.Change{Recommendation: raises, OnlyReport: true}},
		"temporary CPU":        {change: model.Change{Recommendation: surges}, cpu: true},
		"the end of that":      {change: model.Change{EndsTargets: [3]bool{size.CPU: true}}, cpu: true},
		"the end of all other": {change: model.Change{EndsTargets: [3]bool{true, true, true}}, cpu: true, memory: true},
	} {
		_, cpu := model.TargetOf(test.change, size.CPU)
		_, memory := model.TargetOf(test.change, size.Memory)
		require.Equal(t, []bool{test.cpu, test.memory}, []bool{cpu, memory}, name)
	}
}

func TestTargetThatOnlyKeepsTemporaryCPUEndsNoOther(t *testing.T) {
	lasting := follow.Amount{Request: 500}
	surge, keeps, withdrawal := follow.Target{Cause: "CPU_AT_LIMIT", Lasting: lasting}, follow.Target{Lasting: lasting}, follow.Target{}
	var targets model.Targets
	for _, target := range []follow.Target{surge, keeps, withdrawal} {
		targets.Add(size.CPU, target)
	}
	require.Equal(t, []follow.Target{surge, withdrawal}, targets.ByResource[size.CPU].ForAgents)
}

func TestChangeIsMatchedWithTheSizeThatItReallyLeaves(t *testing.T) {
	type changes = []recommender.Change
	at := func(minutes int) time.Time { return time.Unix(1e9+60*int64(minutes), 0) }
	memory := func(minute int, gibibytes int64) recommender.Change {
		bytes := gibibytes << 30
		return recommender.Change{Time: at(minute), Size: size.Size{MemoryBytes: bytes}, Limits: size.Limits{Known: true, MemoryBytes: bytes}}
	}
	withoutLimits := func(c recommender.Change) recommender.Change {
		c.Limits = size.Limits{}
		return c
	}
	const less = "NEEDS_LESS_MEMORY"
	scaleDown := follow.Target{Time: at(0), Cause: less, Current: follow.Amount{Request: 4 << 30}, Goal: follow.Amount{Request: 2 << 30}}
	targets := &model.Targets{ByResource: [3]follow.Targets{size.Memory: {ForAgents: []follow.Target{scaleDown}}}}
	for name, test := range map[string]struct {
		changes changes
		want    []string // for the changes after the first
	}{
		"deleted in between":     {changes{memory(-99, 4), memory(1, 0), memory(2, 3)}, []string{"", less}},
		"the same size again":    {changes{memory(-99, 4), memory(1, 2), memory(2, 2)}, []string{less, ""}},
		"limits become known":    {changes{withoutLimits(memory(-99, 4)), memory(1, 2)}, []string{less}},
		"limits become unknown":  {changes{memory(-99, 4), withoutLimits(memory(1, 2))}, []string{less}},
		"ahead of its target":    {changes{memory(-99, 4), memory(-5, 2)}, []string{less}},
		"and undone before that": {changes{memory(-99, 4), memory(-5, 2), memory(-3, 4)}, []string{"", ""}},
	} {
		new(model.Causes).Add(test.changes, targets)
		var causes []string
		for _, c := range test.changes[1:] {
			causes = append(causes, c.MemoryCause)
			var revision int64
			if c.MemoryCause != "" {
				revision = scaleDown.Time.UnixMicro()
			}
			require.Equal(t, revision, c.Revision, name)
		}
		require.Equal(t, test.want, causes, name)
	}
}

func TestChangeHasTheRevisionOfItsLatestTarget(t *testing.T) {
	early, late := time.Unix(1e9, 0), time.Unix(1e9+60, 0)
	targetsFor := func(at time.Time, goal int64) follow.Targets {
		return follow.Targets{ForAgents: []follow.Target{{Time: at, Cause: "POLICY_SIZE", Goal: follow.Amount{Request: goal}}}}
	}
	changes := []recommender.Change{
		{Time: early, Size: size.Size{CPUMillis: 500, Replicas: 1}}, {Time: late, Size: size.Size{CPUMillis: 900, Replicas: 2}},
	}
	new(model.Causes).Add(changes, &model.Targets{ByResource: [3]follow.Targets{size.CPU: targetsFor(late, 900), size.Replicas: targetsFor(early, 2)}})
	require.Equal(t, late.UnixMicro(), changes[1].Revision)
}

func TestTargetsAreKnownOnlyFromWhenAllAreStored(t *testing.T) {
	begin := time.Unix(1e9, 0)
	changes := []recommender.Change{{Time: begin}, {Time: begin.Add(time.Hour)}, {Time: begin.Add(3 * time.Hour)}}
	new(model.Causes).Add(changes, &model.Targets{CompleteAfter: begin.Add(2 * time.Hour)})
	require.False(t, changes[1].TargetsKnown)
	require.True(t, changes[2].TargetsKnown)

	new(model.Causes).Add(changes[2:], &model.Targets{})
	require.True(t, changes[2].TargetsKnown, "the first change belongs to the call before")
}

func TestHistoryNamesOnlyTheResourcesThatHaveChanged(t *testing.T) {
	changes := model.ResourceChanges(recommender.Change{MemoryCause: "PINNED"}, [3]recommender.Author{size.Memory: recommender.AuthorOverride})
	require.Len(t, changes, 1)
	require.Equal(t, "memory", changes[0].GetResource())
	require.Equal(t, tidemarkv1.Author_AUTHOR_PLAN, changes[0].GetAuthor())
	require.Equal(t, "PINNED", changes[0].GetCause())
}
