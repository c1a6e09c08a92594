package recommender_test

import (
	"cmp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/size"
)

const mib = int64(1 << 20)

// container is the harness of most tests in this package: the history of a service whose limits are known, and its policy, which is the
// default one at first. Its methods, here and in other files, add events to the history, let time pass, and ask for a decision.
type container struct {
	recommender.History
	policy recommender.Policy
}

func newContainer(requestMiB, limitMiB int64) *container {
	c := &container{policy: *policy.Default().ForMain("", "", nil)}
	c.Now = noon
	c.set(requestMiB, limitMiB, "")
	return c
}

func (c *container) wait(d time.Duration) { c.Now = c.Now.Add(d) }

func (c *container) set(requestMiB, limitMiB int64, origin recommender.Origin) {
	c.resize(size.Size{CPUMillis: 100, MemoryBytes: requestMiB * mib, Replicas: 1}, size.Limits{Known: true, MemoryBytes: limitMiB * mib}, origin)
}

func (c *container) resize(to size.Size, limits size.Limits, origin recommender.Origin) {
	c.wait(2 * time.Second)
	c.Current, c.Limits = to, limits
	c.Changes = append(c.Changes, recommender.Change{Time: c.Now, Size: to, Limits: limits, Origin: origin})
	c.wait(2 * time.Second)
}

func (c *container) use(memory int64) {
	start := c.Now.Truncate(slot).Unix()
	if n := len(c.Usage); n == 0 || c.Usage[n-1].Start != start {
		c.Usage = append(c.Since(c.Now.Add(-recommender.Window)), recommender.Slot{Start: start, CPUMillis: 90, CPUReplicas: 1, MemoryReplicas: 1})
	}
	newest := &c.Usage[len(c.Usage)-1]
	newest.MemoryBytes = max(newest.MemoryBytes, memory)
}

func (c *container) kill() { c.killAt(cmp.Or(c.Limits.MemoryBytes, 1)) }

func (c *container) killAt(limit int64) {
	c.Signals = append(c.Signals, recommender.Signal{Time: c.Now, Kill: true, MemoryBytes: limit})
}

func (c *container) approachLimit() {
	c.NearLimit = append(c.NearLimit, recommender.Signal{Time: c.Now, MemoryBytes: c.Limits.MemoryBytes})
}

func (c *container) decide() recommender.Decision { return recommender.Decide(&c.policy, &c.History) }

// apply gives the container its target, and returns its limit in MiB.
func (c *container) apply() int64 {
	if d := c.decide(); d.Target != d.Current {
		c.resize(d.Target, d.TargetLimits, "")
	}
	return c.Limits.MemoryBytes / mib
}

// crash kills the container several times, and returns its limit after each.
func (c *container) crash(kills int, every time.Duration) (limits []int64) {
	for range kills {
		c.wait(every)
		c.kill()
		limits = append(limits, c.apply())
	}
	return limits
}

func reasonCodes(d recommender.Decision) (codes []string) {
	for _, reason := range d.Reasons {
		codes = append(codes, reason.Code)
	}
	return codes
}

func TestCrashLoopDoublesUpToEightTimes(t *testing.T) {
	require.Equal(t, []int64{192, 256, 320}, newContainer(128, 128).crash(3, time.Hour), "no loop")

	c := newContainer(128, 128)
	require.Equal(t, []int64{192, 384, 768, 1024, 1024}, c.crash(5, 10*time.Second))
	d := c.decide()
	require.Equal(t, recommender.StateLimited, d.State)
	require.Subset(t, reasonCodes(d), []string{"OOM_CAP", "CRASH_LOOP"})
}

func TestCapHoldsWhenKillsAreDatedAfterTheirRaise(t *testing.T) {
	c := newContainer(128, 128)
	for i := range 20 {
		c.crash(1, 10*time.Second)
		c.Signals[i].Time = c.Now // the node's clock is ahead
	}
	require.Equal(t, 1024*mib, c.Limits.MemoryBytes)
}

func TestCapHoldsWhenSizesAreRecordedAfterTheirKill(t *testing.T) {
	c := newContainer(128, 128)
	limit := int64(128)
	for range 20 {
		c.wait(10 * time.Second)
		c.killAt(limit * mib)
		next := c.decide().TargetLimits.MemoryBytes / mib
		c.set(limit, limit, "")
		limit = next
	}
	require.EqualValues(t, 1024, limit)
}

func TestCapEndsWithAPersonOrEightQuietDays(t *testing.T) {
	for name, test := range map[string]struct {
		then func(*container)
		want int64
	}{
		"a quiet week":              {func(c *container) { c.wait(7 * day) }, 1024},
		"nine quiet days":           {func(c *container) { c.wait(9 * day) }, 1280},
		"a person, says the source": {func(c *container) { c.set(1280, 1280, recommender.OriginOwner) }, 1536},
		"a person":                  {func(c *container) { c.set(1280, 1280, "") }, 1536},
		"a new pod, says the source": {func(c *container) {
			c.set(128, 128, recommender.OriginTemplate)
			c.apply()
		}, 1024},
		"a new pod": {func(c *container) {
			c.set(128, 128, "")
			c.crash(1, 2*time.Hour)
		}, 1024},
	} {
		c := newContainer(128, 128)
		c.crash(5, time.Minute)
		test.then(c)
		require.Equal(t, []int64{test.want}, c.crash(1, time.Minute), name)
	}
}

func drawContainer(t *rapid.T) *container {
	limit := rapid.SampledFrom([]int64{100, 128, 512, 1000, 4096}).Draw(t, "limit")
	c := newContainer(limit/rapid.SampledFrom([]int64{1, 1, 2, 8}).Draw(t, "limit by request"), limit)
	c.policy.Rule = rules[rapid.SampledFrom([]string{"usage", "two_window"}).Draw(t, "rule")]
	return c
}

func TestLeakStopsAtEightTimes(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := drawContainer(t)
		first := c.Limits.MemoryBytes
		pace := rapid.SampledFrom([]time.Duration{time.Second, 3 * time.Minute, time.Hour, day}).Draw(t, "pace")
		measured, warned := rapid.Bool().Draw(t, "measured"), rapid.Bool().Draw(t, "signals before the kill")
		for range 30 {
			c.wait(pace)
			if measured {
				c.use(c.Limits.MemoryBytes * 99 / 100)
			}
			if warned {
				c.approachLimit()
			}
			c.apply()
			c.crash(1, pace)
		}
		require.LessOrEqual(t, c.Limits.MemoryBytes, 8*first, "%v", c.Changes)
		require.Greater(t, c.Limits.MemoryBytes, 7*first, "%v", c.Changes)
		require.Contains(t, reasonCodes(c.decide()), "OOM_CAP")
	})
}

func TestCacheEndsAtTwiceItsSize(t *testing.T) {
	testenv.Slow(t)
	rapid.Check(t, func(t *rapid.T) {
		c := drawContainer(t)
		first := c.Limits.MemoryBytes
		share := rapid.Int64Range(85, 100).Draw(t, "percent that it fills")
		pace := rapid.SampledFrom([]time.Duration{15 * time.Second, 7 * time.Minute, 3 * time.Hour}).Draw(t, "pace")
		warned := rapid.Bool().Draw(t, "signals before the kill")
		for range 100 {
			c.wait(pace)
			c.use(c.Limits.MemoryBytes * share / 100)
			if warned {
				c.approachLimit()
			}
			c.apply()
		}
		require.LessOrEqual(t, c.Limits.MemoryBytes, 2*first, "%v", c.Changes)
	})
}

func TestSlowGrowthIsFollowedWithoutAKill(t *testing.T) {
	c := newContainer(1024, 1024)
	for used := 800 * mib; used < 3*gib; used += used / 5000 { // 3 % a day
		c.wait(slot)
		c.use(used)
		require.Less(t, used, c.Limits.MemoryBytes, "%v", c.Changes)
		if c.Now.Minute() >= 10 {
			continue
		}
		if used > c.Limits.MemoryBytes*9/10 {
			c.approachLimit()
		}
		c.apply()
	}
}

func TestRaiseBeforeTheKillRestartsNothing(t *testing.T) {
	c := newContainer(1024, 1024)
	c.policy.CoolDown.Up = time.Hour
	for _, want := range []int64{1280, 1600, 2048} {
		c.approachLimit()
		require.Equal(t, recommender.DisruptionNone, c.decide().Disruption)
		require.Equal(t, want, c.apply())
		require.Equal(t, want, c.apply(), "a signal counts once")
		c.use(500 * mib)
		require.Equal(t, recommender.StateOK, c.decide().State, "nothing is held back")
	}
	c.approachLimit()
	require.EqualValues(t, 2048, c.apply())

	c.kill()
	require.Equal(t, recommender.DisruptionRolling, c.decide().Disruption)
	require.EqualValues(t, 2496, c.apply())
	c.approachLimit()
	require.EqualValues(t, 3136, c.apply(), "the kill has set a new size")
}

func TestKillCountsAtTheLimitInForce(t *testing.T) {
	c := newContainer(128, 128)
	c.use(100 * mib)
	c.crash(1, time.Minute)
	again := c.Signals[0]
	again.MemoryBytes = 192 * mib // reported late, by a source that sees the new limit
	c.Signals = append(c.Signals, again)
	d := c.decide()
	require.Equal(t, d.Current, d.Target)
	require.Equal(t, recommender.StateOK, d.State, "%v", d.Reasons)
	require.Contains(t, d.Reasons[0].Message, "OOM-killed at a limit of 128 MiB")

	c.wait(3 * time.Minute)
	c.killAt(128 * mib) // the resize did not take
	require.EqualValues(t, 192, c.apply())
	require.Contains(t, reasonCodes(c.decide()), "CHANGE_NOT_APPLIED")
	c.wait(11 * time.Minute)
	require.NotContains(t, reasonCodes(c.decide()), "CHANGE_NOT_APPLIED")
}

func TestCrashLoopIsNamedUntilItEnds(t *testing.T) {
	c := newContainer(128, 128)
	c.policy.Modes.Memory = recommender.ModeObserveOnly
	c.crash(3, time.Minute)
	require.Contains(t, reasonCodes(c.decide()), "CRASH_LOOP")
	c.set(512, 512, recommender.OriginOwner)
	require.NotContains(t, reasonCodes(c.decide()), "CRASH_LOOP")
}

func TestNewPodAtTheTemplatesSizeIsNoScaleDown(t *testing.T) {
	for origin, lasts := range map[recommender.Origin]time.Duration{recommender.OriginTemplate: day, "": 5 * time.Minute} {
		c := newContainer(512, 512)
		c.set(1024, 1024, "")
		c.set(512, 512, origin)
		c.wait(lasts)
		c.set(1024, 1024, "")
		for range 9 * day / slot {
			c.wait(slot)
			c.use(100 * mib)
		}
		require.Equal(t, 128*mib, c.decide().Target.MemoryBytes, "%q: %v", origin, c.decide().Reasons)
	}
}

func TestCrashLoopIsRescuedWhileAnotherReplicaKeepsTheOldSize(t *testing.T) {
	c := newContainer(128, 128)
	limit := 128 * mib
	for _, want := range []int64{192, 384, 768, 1024, 1024} {
		c.wait(time.Minute)
		c.killAt(limit)
		limit = c.decide().TargetLimits.MemoryBytes
		require.Equal(t, want*mib, limit)
	}
}
