package recommender_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/recommender"
)

// engine is a simulated database in a closed loop: it gets the recommended memory, and what it then uses depends on that memory.
// Amounts are in MiB.
type engine struct {
	base, wanted int64 // resident memory beside its setting, and within it
	data, hot    int64
	fixed        int64   // its setting, unless that is a share
	share        float64 // of the limit
	setting      recommender.Setting
}

func drawEngine(t *rapid.T, limit int64) *engine {
	amount := func(name string, shares ...float64) int64 {
		return int64(rapid.SampledFrom(shares).Draw(t, name) * float64(limit))
	}
	e := &engine{base: amount("base", 0.02, 0.1), wanted: amount("wanted", 0.05, 0.3, 0.7, 1.5, 20), data: amount("data", 0, 0.25, 1, 4, 50)}
	e.hot = int64(rapid.SampledFrom([]float64{0.05, 0.5, 1}).Draw(t, "hot share") * float64(e.data))
	e.setting.FromEngine, e.setting.ReadAtStart = rapid.Bool().Draw(t, "reported"), rapid.Bool().Draw(t, "read at the start")
	modes := []recommender.SettingMode{""}
	switch rapid.SampledFrom([]string{"none", "fixed", "share"}).Draw(t, "setting") {
	case "fixed":
		e.fixed, modes = amount("fixed", 0.2, 0.6), append(modes, recommender.SettingFixed)
	case "share":
		e.share, modes = rapid.SampledFrom([]float64{0.25, 0.75}).Draw(t, "share"), append(modes, recommender.SettingFollows)
	}
	e.setting.Mode = rapid.SampledFrom(modes).Draw(t, "mode")
	return e
}

// run has the engine run for a while at its present size, and reports whether it is short of memory.
func (e *engine) run(c *container, length time.Duration) (isShort bool) {
	limit := c.Limits.MemoryBytes / mib
	setting, held := e.fixed+int64(e.share*float64(limit)), e.wanted
	if setting > 0 {
		held = min(held, setting)
	}
	resident := min(limit, e.base+held)
	cached, before := min(e.data, limit-resident), len(c.Usage)
	e.setting.Bytes = setting * mib
	c.report(e.setting)
	c.Usage = append(c.Usage[:before:before], c.Usage[before-1])
	newest := &c.Usage[before]
	newest.MemoryBytes, newest.CacheBytes = resident*mib, cached*mib
	newest.Start = max(newest.Start+int64(slot.Seconds()), c.Now.Truncate(slot).Unix())
	c.Now = time.Unix(newest.Start, 0)
	c.idle(length)
	switch {
	case e.base+held > limit:
		c.kill()
	case held < e.wanted:
		c.refuse()
	case e.hot > cached:
		c.thrash(1000 * (1 - float64(cached)/float64(e.hot)))
	default:
		return false
	}
	return true
}

func TestNoDatabaseGrowsPastItsCapsOrSwings(t *testing.T) {
	testenv.Slow(t)
	rapid.Check(t, func(t *rapid.T) {
		limit := rapid.SampledFrom([]int64{512, 8192}).Draw(t, "limit")
		e, c := drawEngine(t, limit), newDatabase(limit, 1, 0)
		c.Usage = c.Usage[len(c.Usage)-1:]
		c.policy.PageCache = rapid.SampledFrom([]recommender.PageCacheMode{"auto", "ignore", "probe"}).Draw(t, "page_cache")
		hurt, reversals, wasHealthy := map[int64]bool{}, 0, !e.run(c, slot)
		anchor := limit // what a person, a kill or a refusal has set
		for end, step := c.Now.Add(30*day), slot; c.Now.Before(end); {
			before, isShort := c.Limits.MemoryBytes/mib, e.run(c, step)
			after := c.apply()
			if n := len(c.Signals); n > 0 && c.Signals[n-1].MemoryBytes == before*mib && after > before {
				require.LessOrEqual(t, after, 8*limit, "%v", c.Changes)
				anchor = max(anchor, after)
			}
			require.LessOrEqual(t, after, 8*anchor, "%v", c.Changes)
			require.False(t, after < before && (isShort || hurt[after]), "it returns to a size that has hurt: %v", c.Changes)
			if n := len(c.Changes); after > before && n > 2 && c.Changes[n-3].Size.MemoryBytes > c.Changes[n-2].Size.MemoryBytes {
				reversals++
			}
			if wasHealthy && isShort {
				require.Greater(t, after, before, "a scale-down that hurts is undone at once: %v: %+v", c.Changes, c.decide())
			}
			hurt[before] = hurt[before] || isShort
			step = 12 * time.Hour
			if after != before {
				step = slot
			}
		}
		require.LessOrEqual(t, reversals, 4, "at most one attempt in 8 days: %v", c.Changes)
		if wasHealthy && c.policy.PageCache == "auto" {
			require.Zero(t, reversals, "%v", c.Changes)
		}
	})
}

func TestProbesStayAboveALimitThatWasOnlyALittleTooSmall(t *testing.T) {
	for _, data := range []int64{110, 128} { // With the resident 409 MiB, that is 1 % and 5 % above the limit.
		e, c := &engine{base: 51, wanted: 358, data: data, hot: data}, newDatabase(512, 1, 0)
		c.Usage, c.policy.PageCache = c.Usage[len(c.Usage)-1:], recommender.PageCacheProbe
		require.True(t, e.run(c, slot))
		require.EqualValues(t, 768, c.apply())
		for range 16 {
			require.False(t, e.run(c, 12*time.Hour), "%v", c.Changes)
			c.apply()
		}
		require.Less(t, c.Limits.MemoryBytes, 768*mib, "it has probed")
	}
}
