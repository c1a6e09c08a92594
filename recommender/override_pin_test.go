package recommender_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func memoryOf(mebibytes int64) size.Size { return size.Size{MemoryBytes: mebibytes * mib} }

// pin adds a pin that begins now. A length of 0 is no end.
func (c *container) pin(pin recommender.Pin, length time.Duration) {
	pin.Start, pin.Author, pin.Reason = c.Now, "ann", "sale"
	if length > 0 {
		pin.End = c.Now.Add(length)
	}
	c.Pins = append(c.Pins, pin)
}

func daily(from, to int) recommender.Hours {
	days := [7]bool{true, true, true, true, true, true, true}
	return recommender.Hours{Days: days, From: time.Duration(from) * time.Hour, To: time.Duration(to) * time.Hour, Zone: time.UTC}
}

func TestPinForASaleEndsOnTimeAndLeavesNothing(t *testing.T) {
	c := newDatabase(8192, 2048, 0)
	require.EqualValues(t, 2368, c.apply())
	c.idle(time.Hour)
	c.pin(recommender.Pin{Size: memoryOf(16384), AtLeast: true}, 3*time.Hour)
	d := c.decide()
	require.Contains(t, reasons(d), "it is pinned to at least 16 GiB by ann until 3 May 16:00 UTC (sale)")
	require.Equal(t, c.Pins[0].End, d.Expires)
	require.EqualValues(t, 16384, c.apply())
	c.idle(2 * time.Hour)
	require.EqualValues(t, 16384, c.apply())

	c.idle(9*time.Hour + time.Minute) // The cool-down counts from the scale-down, and the raise did not repair that.
	require.EqualValues(t, 2368, c.apply())
	c.idle(5 * day)
	require.EqualValues(t, 2368, c.apply())
}

func TestPinSkipsWaitsButNotThePolicy(t *testing.T) {
	for name, test := range map[string]struct {
		change func(*container)
		memory int64
		code   string
	}{
		"no step":     {func(*container) {}, 3000, "PINNED"},
		"cool-down":   {func(c *container) { c.had(16, time.Minute) }, 3000, "PINNED"},
		"max_change":  {func(c *container) { c.policy.MaxChange.Down = 0.1 }, 3000, "PINNED"},
		"min_change":  {func(c *container) { c.policy.MinChange.Down = 0.9 }, 3000, "PINNED"},
		"lower_hours": {func(c *container) { c.policy.LowerHours = []recommender.Hours{daily(1, 2)} }, 3000, "PINNED"},
		"no usage":    {func(c *container) { c.Usage = nil }, 3000, "PINNED"},
		"min":         {func(c *container) { c.policy.Min.MemoryBytes = 4 * gib }, 4096, "PINNED"},
		"min_hours": {func(c *container) {
			c.policy.MinHours = []recommender.Minimum{{Hours: daily(8, 18), Size: memoryOf(5120)}}
		}, 5120, "MIN_HOURS"},
		"catalogue": {func(c *container) { c.policy.Catalogue = []size.Size{pair(1, 2), pair(1, 4), pair(2, 8)} }, 4096, "PINNED"},
		"mode":      {func(c *container) { c.policy.Modes.Memory = recommender.ModeUpOnly }, 8192, "UP_ONLY"},
		"disruption": {func(c *container) {
			c.report(recommender.Setting{Mode: "follows", ReadAtStart: true})
			c.policy.Disruption = recommender.DisruptionNone
		}, 8192, "NEEDS_RESTART"},
	} {
		t.Run(name, func(t *testing.T) {
			c := newDatabase(8192, 2048, 0)
			test.change(c)
			c.pin(recommender.Pin{Size: memoryOf(3000)}, 0)
			require.Contains(t, reasonCodes(c.decide()), test.code)
			require.Equal(t, test.memory, c.apply())
			c.wait(time.Minute)
			require.Equal(t, test.memory, c.apply())
		})
	}
}

func TestOnlyAPinsScaleDownSkipsTheBrake(t *testing.T) {
	c := newDatabase(8192, 2048, 0)
	c.pin(recommender.Pin{Size: memoryOf(4096)}, 0)
	d := c.decide()
	require.False(t, d.NeedsBrake())

	c.setCPU(4000)
	d = c.decide()
	require.True(t, d.NeedsBrake())
	d.Brake(&c.policy, recommender.Reason{Code: "BRAKE"})
	require.Equal(t, has(4, 4, 3), d.Target)
	require.Equal(t, 4*gib, d.TargetLimits.MemoryBytes)
}

func TestPinTakesBackNoRescueAndNoResizeByHand(t *testing.T) {
	for name, happens := range map[string]func(*container){
		"kill": signs["kill"], "refusal": signs["refusal"], "near the limit": signs["near the limit"], "thrashing": signs["thrashing"],
		"by hand": func(c *container) {
			c.resize(has(0.1, 9, 3), size.Limits{Known: true, CPUMillis: 100, MemoryBytes: 9 * gib}, recommender.OriginOwner)
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newDatabase(4096, 2048, 0)
			c.pin(recommender.Pin{Size: memoryOf(4096)}, 0)
			c.idle(time.Hour)
			happens(c)
			raised := c.apply()
			require.Greater(t, raised, int64(4096))
			c.idle(20 * day)
			require.Equal(t, raised, c.apply())
			require.Contains(t, reasons(c.decide()), "to which it was raised since")
		})
	}
}

func TestRescueOfAPinnedScaleDownIsNotTakenBack(t *testing.T) {
	for name, apply := range appliers {
		for _, isForced := range []bool{false, true} {
			c := newContainer(512, 512)
			c.wait(time.Minute)
			pin := recommender.Pin{Size: memoryOf(160)}
			if isForced {
				pin.Forced = c.Now
			}
			c.pin(pin, 0)
			require.EqualValues(t, 160, apply(c), name)
			c.wait(90 * time.Second)
			c.kill()
			require.EqualValues(t, 512, apply(c), name)
			for _, wait := range []time.Duration{0, time.Hour, 2 * day} {
				c.wait(wait)
				require.EqualValues(t, 512, apply(c), "%s: %s", name, reasons(c.decide()))
			}
		}
	}
}

func TestPinKeepsNoOrdinaryRaise(t *testing.T) {
	c := newDatabase(4096, 2048, 0)
	c.pin(recommender.Pin{Size: memoryOf(4096)}, 0)
	c.resize(has(0.1, 6, 3), size.Limits{Known: true, CPUMillis: 100, MemoryBytes: 6 * gib}, "") // pending when the pin began
	c.Changes[len(c.Changes)-1].MemoryCause = "NEEDS_MORE_MEMORY"
	require.EqualValues(t, 4096, c.applyWithCause())
	c.idle(time.Hour)
	c.kill()
	require.EqualValues(t, 6144, c.applyWithCause(), "a kill undoes the scale-down")
	c.idle(20 * day)
	require.EqualValues(t, 6144, c.applyWithCause())

	c = newDatabase(4096, 2048, 0)
	c.pin(recommender.Pin{Size: has(0, 0, 3)}, 0)
	c.idle(time.Hour)
	c.pin(recommender.Pin{Size: has(0, 0, 5), AtLeast: true}, time.Hour)
	c.resize(has(0.1, 4, 7), c.Limits, "")
	c.idle(2 * time.Hour)
	require.EqualValues(t, 3, c.decide().Target.Replicas, "after a sale")
}

func TestPinOfOneResourceLeavesTheOtherItsWaits(t *testing.T) {
	c := newDatabase(16384, 2048, 0)
	c.setCPU(2000)
	c.policy.Catalogue = []size.Size{pair(2, 4), pair(2, 16), pair(4, 32)}
	c.pin(recommender.Pin{Size: has(2, 0, 0)}, 0)
	d := c.decide()
	require.Equal(t, 4*gib, d.Target.MemoryBytes)
	require.True(t, d.NeedsBrake())
	c.policy.LowerHours = []recommender.Hours{daily(1, 2)}
	require.EqualValues(t, 16384, c.apply())
	c.pin(recommender.Pin{Size: has(4, 0, 0)}, 0)
	require.EqualValues(t, 32768, c.apply())
}

func TestUndoTakesBackOneWholeChangeOfOurs(t *testing.T) {
	follow := func(c *container, wait time.Duration, target size.Size, steps ...size.Size) (targets []recommender.PastTarget) {
		for _, step := range append(steps, target) {
			targets = append(targets, recommender.PastTarget{Time: c.Now, Current: c.Current, Target: target})
			c.idle(wait)
			c.resize(step, c.Limits, "")
		}
		return targets
	}
	for name, test := range map[string]struct {
		happens func(*container) []recommender.PastTarget
		want    size.Size
	}{
		"in steps": {func(c *container) []recommender.PastTarget {
			return follow(c, time.Hour, has(0.1, 8, 1), has(0.1, 8, 2))
		}, has(0, 0, 3)},
		"late": {func(c *container) []recommender.PastTarget { return follow(c, 20*day, has(0.1, 4, 3)) }, has(0, 8, 0)},
		"the last of two": {func(c *container) []recommender.PastTarget {
			return append(follow(c, time.Hour, has(0.1, 6, 2)), follow(c, time.Hour, has(0.1, 4, 2))...)
		}, has(0, 6, 0)},
		"the last of two that are minutes apart": {func(c *container) []recommender.PastTarget {
			return append(follow(c, time.Hour, has(0.1, 8, 2)), follow(c, 3*time.Minute, has(0.1, 4, 2))...)
		}, has(0, 8, 0)},
		"minutes after one of both resources": {func(c *container) []recommender.PastTarget {
			return append(follow(c, time.Hour, has(0.1, 6, 2)), follow(c, 3*time.Minute, has(0.1, 4, 2))...)
		}, has(0, 6, 0)},
		"a raise in place of the unapplied part": {func(c *container) []recommender.PastTarget {
			first := follow(c, time.Hour, has(0.1, 8, 2))
			first[0].Target = has(0.1, 4, 2)
			return append(first, follow(c, 3*time.Minute, has(0.1, 10, 2))...)
		}, has(0, 8, 0)},
		"one resource after the other": {func(c *container) []recommender.PastTarget {
			return follow(c, 3*time.Minute, has(0.1, 4, 2), has(0.1, 8, 2))
		}, has(0, 8, 3)},
		"pinned right after it": {func(c *container) []recommender.PastTarget {
			targets := follow(c, time.Minute, has(0.1, 4, 2))
			c.wait(30 * time.Second)
			c.pin(recommender.Pin{Size: c.Current}, 0)
			return targets
		}, has(0, 8, 3)},
		"raised by hand since": {func(c *container) []recommender.PastTarget {
			targets := append(follow(c, time.Hour, has(0.1, 8, 2)), follow(c, time.Hour, has(0.1, 4, 2))...)
			c.resize(has(0.1, 32, 2), c.Limits, recommender.OriginOwner)
			return targets
		}, size.Size{}},
	} {
		t.Run(name, func(t *testing.T) {
			c := newDatabase(8192, 2048, 0)
			targets := test.happens(c)
			pin, _, _ := recommender.Undo(&c.policy, &c.History, targets, time.Time{})
			require.Equal(t, test.want, pin.Size)
		})
	}
}

func TestPinBelowTheKnownNeedHasToBeForced(t *testing.T) {
	c := newDatabase(4096, 2048, 0)
	c.kill()
	require.EqualValues(t, 4928, c.apply())
	c.idle(2 * day)
	needs, _ := recommender.Pin{Size: memoryOf(4096)}.Objections(&c.policy, &c.History)
	require.Len(t, needs, 1)
	require.Contains(t, needs[0], "OOM-killed at a limit of 4 GiB")
	needs, _ = recommender.Pin{Size: memoryOf(1024), AtLeast: true}.Objections(&c.policy, &c.History)
	require.Empty(t, needs)
	needs, _ = recommender.Pin{Size: has(500, 0, 0), AtLeast: true}.Objections(&c.policy, &c.History)
	require.Contains(t, needs[0], "500m")

	c.pin(recommender.Pin{Size: memoryOf(4096), Forced: c.Now}, 0)
	require.EqualValues(t, 4096, c.apply())
	c.idle(time.Hour)
	require.EqualValues(t, 4096, c.apply())
	c.kill()
	require.EqualValues(t, 4928, c.apply())

	c = newDatabase(8192, 2048, 0)
	c.Pods.StatedSetting = ""
	for memory, want := range map[int64]string{4096: "itself would not scale memory down", 16384: "after the pin"} {
		needs, doubts := recommender.Pin{Size: memoryOf(memory)}.Objections(&c.policy, &c.History)
		require.Empty(t, needs)
		require.Contains(t, doubts[0], want)
	}
}

func TestRefusalOfAPinNamesTheIncidentAndNotThePageCache(t *testing.T) {
	for sign, cause := range map[string]string{"kill": "OOM-killed", "refusal": "rejected requests", "thrashing": "thrash"} {
		c := newDatabase(4096, 2048, 2048)
		signs[sign](c)
		require.Greater(t, c.apply(), int64(4096))
		needs, _ := recommender.Pin{Size: memoryOf(4096)}.Objections(&c.policy, &c.History)
		require.Len(t, needs, 1)
		require.Contains(t, needs[0], cause)
	}
}

func TestPinNeverBecomesANeed(t *testing.T) {
	for name, test := range map[string]struct {
		sign   string
		cached int64
	}{
		"after a kill": {"kill", 0}, "after a refusal": {"refusal", 0}, "near the limit": {"near the limit", 0},
		"a cache has filled the pin": {"kill", 8192},
	} {
		t.Run(name, func(t *testing.T) {
			c := newDatabase(4096, 2048, 0)
			signs[test.sign](c)
			rescued := c.applyWithCause()
			c.pin(recommender.Pin{Size: memoryOf(10240)}, 0)
			require.EqualValues(t, 10240, c.applyWithCause())
			c.idle(20 * time.Minute)
			c.Usage[len(c.Usage)-1].CacheBytes = test.cached * mib

			needs, _ := recommender.Pin{Size: memoryOf(4096)}.Objections(&c.policy, &c.History)
			require.Len(t, needs, 1)
			require.NotContains(t, needs[0], "10 GiB")
			lower := recommender.Pin{Size: memoryOf(rescued + 1024)}
			needs, doubts := lower.Objections(&c.policy, &c.History)
			require.Empty(t, needs)
			require.Equal(t, test.cached > 0, len(doubts) > 0, "%v", doubts)
			c.pin(lower, 0)
			require.Equal(t, rescued+1024, c.applyWithCause(), reasons(c.decide()))
		})
	}
}

func TestPinThatBeganLastDecides(t *testing.T) {
	c := newDatabase(8192, 2048, 0)
	c.pin(recommender.Pin{Size: memoryOf(4096)}, 0)
	c.Pins = append(c.Pins, recommender.Pin{Size: memoryOf(16384), AtLeast: true, Start: noon.Add(time.Hour), End: noon.Add(2 * time.Hour)})
	require.Equal(t, c.Pins[1].Start, c.decide().Expires)
	for _, want := range []int64{4096, 16384, 4096} {
		require.Equal(t, want, c.apply())
		c.idle(time.Hour)
	}
}

func TestPinnedCPUGetsNoSurge(t *testing.T) {
	p := newLoadedPod(t, "balanced", 1000, 1000)
	p.pin(recommender.Pin{Size: has(1, 0, 0)}, time.Hour)
	require.Equal(t, cpu(1000, 1000), p.run(50*time.Minute, 3000))
	require.Contains(t, reasons(p.decide()), "its CPU is pinned")
	require.Greater(t, p.run(20*time.Minute, 3000).LimitMillis, int64(3000))

	p = newLoadedPod(t, "balanced", 1000, 1000)
	p.pin(recommender.Pin{Size: has(2, 0, 0), AtLeast: true}, 0)
	require.Greater(t, p.run(10*time.Minute, 3000).LimitMillis, int64(3000))
	require.Equal(t, cpu(2000, 2000), p.run(3*time.Hour, 500))
}

func TestUndoFindsTheLastLastingChangeOfOurs(t *testing.T) {
	c := newDatabase(8192, 2048, 0)
	var targets []recommender.PastTarget
	follow := func() {
		d := c.decide()
		targets = append(targets, recommender.PastTarget{Time: c.Now, Current: d.Current, Target: d.Target})
		c.apply()
	}
	undo := func() recommender.Pin {
		pin, _, _ := recommender.Undo(&c.policy, &c.History, targets, time.Time{})
		return pin
	}
	require.Zero(t, undo())
	follow()
	c.idle(time.Hour)
	c.resize(size.Size{CPUMillis: 100, MemoryBytes: 2368 * mib, Replicas: 5}, c.Limits, "") // an autoscaler
	want := recommender.Pin{Size: memoryOf(8192), Limits: size.Limits{MemoryBytes: 8 * gib}}
	require.Equal(t, want, undo())

	c.pin(want, 0)
	follow()
	require.Equal(t, 8*gib, c.Limits.MemoryBytes)
	require.Equal(t, want, undo(), "a second undo")
	c.idle(30 * day)
	require.EqualValues(t, 8192, c.apply())

	c, targets = newContainer(64, 128), nil // Its limit does not fall with its request.
	c.kill()
	follow()
	require.Equal(t, 192*mib, c.Limits.MemoryBytes)
	pin := undo()
	pin.Forced = c.Now
	c.pin(pin, 0)
	require.EqualValues(t, 128, c.apply())
	require.Equal(t, 64*mib, c.Current.MemoryBytes)
}

func TestMinimumForCertainHoursComesAndGoesEveryDay(t *testing.T) {
	c := newDatabase(2368, 2048, 0)
	c.policy.MinHours = []recommender.Minimum{{Hours: daily(14, 20), Size: has(2, 8, 6)}}
	c.policy.CoolDown.Up, c.policy.MaxChange.Up = day, 0.1
	usual := c.Current
	idleUntil := func(end time.Time) {
		last := &c.Usage[len(c.Usage)-1]
		last.CPUReplicas, last.MemoryReplicas = int32(c.Current.Replicas), int32(c.Current.Replicas)
		c.idle(end.Sub(c.Now))
	}
	for today := range 4 {
		begin := noon.Add(time.Duration(today)*day + 2*time.Hour)
		require.False(t, c.decide().Expires.After(begin))
		idleUntil(begin.Add(-time.Second))
		require.Equal(t, begin, c.decide().Expires)
		require.Equal(t, usual, c.decide().Target)
		idleUntil(begin)
		require.Equal(t, begin.Add(6*time.Hour), c.decide().Expires)
		c.apply()
		require.Equal(t, has(2, 8, 6), c.Current)
		idleUntil(begin.Add(6 * time.Hour))
		c.apply()
		require.Equal(t, usual, c.Current, reasons(c.decide()))
	}
}

func TestMinimumEndsWithItsHours(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		zone, err := time.LoadLocation(rapid.SampledFrom([]string{"UTC", "America/New_York", "Australia/Lord_Howe"}).Draw(t, "zone"))
		require.NoError(t, err)
		clock := rapid.Map(rapid.IntRange(0, 95), func(n int) time.Duration { return time.Duration(n) * 15 * time.Minute })
		hours := recommender.Hours{Days: [7]bool{true, rapid.Bool().Draw(t, "monday"), 6: true}, From: clock.Draw(t, "from"), To: clock.Draw(t, "to"), Zone: zone}
		now, err := time.Parse(time.DateOnly, rapid.SampledFrom([]string{"2026-03-08", "2026-10-03", "2026-11-01"}).Draw(t, "change of the clocks"))
		require.NoError(t, err)
		now = now.Add(clock.Draw(t, "now"))
		next := now
		for hours.Contain(next) == hours.Contain(now) && next.Sub(now) < 15*day {
			next = next.Add(15 * time.Minute)
		}
		p := &recommender.Policy{Rule: fixed(has(1, 1, 1)), MinHours: []recommender.Minimum{{Hours: hours, Size: has(0, 0, 3)}}}
		h := &recommender.History{Now: now, Current: has(1, 1, 1)}
		require.Equal(t, next.UTC(), recommender.Decide(p, h).Expires.UTC())
	})
}

func TestPinnedResourceGetsItsAmountOrAReason(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p, h := drawService(t)
		r := rapid.SampledFrom(size.Resources[:]).Draw(t, "resource")
		pin := recommender.Pin{Start: h.Now, Forced: h.Now.Add(time.Second), AtLeast: rapid.Bool().Draw(t, "at least")}
		pin.Size.Set(r, drawSize(t, "pin").Get(r))
		h.Pins = []recommender.Pin{pin}
		d := recommender.Decide(p, h)
		require.Contains(t, reasonCodes(d), "PINNED")
		amount, gets := pin.Size.Get(r), d.Target.Get(r)
		isBounded := len(p.Catalogue) > 0 || p.MemoryPerCore > 0 || amount < p.Min.Get(r) || p.Max.Get(r) > 0 && amount > p.Max.Get(r)
		isMet := gets == amount || (pin.AtLeast && gets > amount)
		if isMet || isBounded || mustReturnTemporaryCPU(d, r) {
			return
		}
		require.Regexp(t, "OFF|OBSERVE_ONLY|UP_ONLY|AUTOSCALED|NEEDS_RESTART|UNLIKELY|POLICY_MAXIMUM|MIN_HOURS|MEMORY_NEEDED", reasonCodes(d), "%s gets %d", r, gets)
	})
}
