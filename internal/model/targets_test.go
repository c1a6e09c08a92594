package model_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/follow"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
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
		new(model.Causes).Add(reported, &model.Targets{ByResource: [3]follow.Targets{size.CPU: {Offered: test.targets}}})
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
		new(model.Causes).Add(changes, &model.Targets{ByResource: [3]follow.Targets{size.Memory: {Offered: test.targets}}, CompleteAfter: at(-1)})
		for i, s := range test.steps {
			require.Equal(t, s.cause, changes[i+1].MemoryCause, "%s: step %d", name, i)
			require.True(t, changes[i+1].TargetsKnown, name)
		}
	}
}
