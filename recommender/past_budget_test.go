package recommender_test

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// applyWithCause is like apply, and stores the cause of the change as a server does.
func (c *container) applyWithCause() int64 {
	if d := c.decide(); d.Target != d.Current {
		c.resize(d.Target, d.TargetLimits, "")
		c.Changes[len(c.Changes)-1].MemoryCause = d.Adjustment(size.Memory).Cause
	}
	return c.Limits.MemoryBytes / mib
}

var appliers = map[string]func(*container) int64{"stored causes": (*container).applyWithCause, "guessed causes": (*container).apply}

func wrongSetting(c *container)  { c.report(recommender.Setting{Bytes: 2 * c.capacity()}) }
func wrongEviction(c *container) { c.addIncident(recommender.IncidentEviction, "", 3*c.capacity()) }

func TestNoSequenceOfInputsPassesTheCap(t *testing.T) {
	inputs := map[string]func(*container){
		"wrong setting": wrongSetting, "wrong eviction": wrongEviction,
		"thrashing that each raise eases": func(c *container) { c.thrash(1e15 / float64(c.capacity())) },
		"full memory":                     func(c *container) { c.use(c.capacity()) },
		"usage above the limit":           func(c *container) { c.use(3 * c.capacity()) },
		"usage far above the limit":       func(c *container) { c.use(30 * c.capacity()) },
		"page cache":                      func(c *container) { cache(&c.History, 900*gib) },
	}
	maps.Copy(inputs, signs)
	for name, apply := range appliers {
		t.Run(name, rapid.MakeCheck(func(t *rapid.T) {
			limit := rapid.SampledFrom([]int64{512, 1000, 4096}).Draw(t, "limit")
			c := newContainer(limit/rapid.SampledFrom([]int64{1, 2, 4}).Draw(t, "limit by request"), limit)
			c.policy.Rule = rules[rapid.SampledFrom([]string{"balanced", "burstable", "two_window"}).Draw(t, "rule")]
			c.policy.Limits = rapid.SampledFrom([]recommender.LimitsMode{"keep", "ratio"}).Draw(t, "limits")
			kinds := rapid.SliceOfN(rapid.SampledFrom(slices.Sorted(maps.Keys(inputs))), 1, 5).Draw(t, "kinds")
			for range 40 {
				c.wait(rapid.SampledFrom([]time.Duration{3 * time.Second, 11 * time.Minute, 4 * time.Hour}).Draw(t, "pause"))
				for _, kind := range rapid.SliceOfN(rapid.SampledFrom(kinds), 1, 2).Draw(t, "inputs") {
					inputs[kind](c)
				}
				require.LessOrEqual(t, apply(c), 8*limit, "%v", c.Changes)
			}
		}))
	}
}

func TestRaiseCountsAgainstTheCapAlthoughItsSlotIsDroppedLater(t *testing.T) {
	c := newContainer(512, 512)
	c.use(c.capacity())
	require.EqualValues(t, 640, c.apply())
	for _, pause := range []time.Duration{3 * time.Second, 4 * time.Hour} {
		c.wait(pause)
		c.use(30 * c.capacity())
	}
	limits := c.crash(8, time.Minute)
	require.EqualValues(t, 4096, limits[len(limits)-1])
}

func TestKillJustAfterATinyRaiseIsNotTakenForItsCause(t *testing.T) {
	c := newContainer(2048, 4096)
	c.policy.Rule = rules["burstable"]
	wrongEviction(c)
	require.EqualValues(t, 4112, c.apply())
	limits := c.crash(6, 3*time.Second)
	require.EqualValues(t, 8*4096, limits[len(limits)-1])
}

func TestWrongReportsStopAtEightTimesUntilAPersonActs(t *testing.T) {
	for name, test := range map[string]struct {
		limits size.Limits
		report func(*container)
	}{
		"a setting":                      {size.Limits{Known: true, MemoryBytes: 4 * gib}, wrongSetting},
		"a setting, with unknown limits": {size.Limits{}, wrongSetting},
		"evictions, without a limit":     {size.Limits{Known: true}, wrongEviction},
	} {
		for causes, apply := range appliers {
			t.Run(name+", "+causes, func(t *testing.T) {
				c := newDatabase(4096, 1024, 0)
				c.Limits, c.Changes[0].Limits = test.limits, test.limits
				for range 60 {
					c.idle(20 * time.Hour)
					test.report(c)
					apply(c)
				}
				d := c.decide()
				require.Equal(t, 32*gib, d.Target.MemoryBytes)
				require.Equal(t, recommender.StateLimited, d.State)
				require.Equal(t, "MEMORY_CAP", d.Reasons[0].Code)

				larger := has(0.1, 40, 3)
				c.resize(larger, c.Limits.Scaled(c.Current, larger), "")
				require.Greater(t, c.decide().Recommended.MemoryBytes, 40*gib)
			})
		}
	}
}

func TestStoredCauseKeepsTheCapWhenItsEvidenceIsGone(t *testing.T) {
	c := newDatabase(4096, 1024, 0)
	for range 6 {
		c.idle(time.Hour)
		c.Settings = nil // It was discarded, or a report with the same time has replaced it.
		wrongSetting(c)
		c.applyWithCause()
	}
	require.Equal(t, 32*gib, c.Limits.MemoryBytes)
}
