package recommender_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// follow applies the target as the tables record that, and returns the decision.
func (c *container) follow() recommender.Decision {
	d := c.decide()
	if d.Changes() {
		c.resize(d.Target, d.TargetLimits, "")
		last := &c.Changes[len(c.Changes)-1]
		at := last.Time
		*last = d.Applied()
		last.Time, last.TargetsKnown = at, true
	}
	return d
}

// pinnedDatabase returns a database of 4 GiB with an unknown setting, that has had 16 GiB for half of a pin of two hours.
func pinnedDatabase(t *testing.T) *container {
	c := newDatabase(4096, 2048, 0)
	c.Pods.StatedSetting = ""
	c.pin(recommender.Pin{Size: memoryOf(16384), AtLeast: true}, 2*time.Hour)
	require.Equal(t, 16*gib, c.follow().Target.MemoryBytes)
	c.idle(time.Hour)
	return c
}

func TestLimitThatAPersonRaisesDuringAnOverrideStaysAndTheRequestComesBack(t *testing.T) {
	c := newDatabase(4096, 2048, 0)
	c.Pods.StatedSetting = ""
	c.Limits.MemoryBytes, c.Changes[0].Limits.MemoryBytes = 6*gib, 6*gib
	c.pin(recommender.Pin{Size: memoryOf(16384), AtLeast: true}, time.Hour)
	c.follow()
	c.resizeByHand(c.Current, size.Limits{Known: true, CPUMillis: 100, MemoryBytes: 40 * gib})
	c.idle(time.Hour)
	d := c.follow()
	require.Equal(t, []int64{4 * gib, 40 * gib}, []int64{d.Target.MemoryBytes, d.TargetLimits.MemoryBytes})
}

func TestSizeFromBeforeComesBackUnlessTheExtraIsInUse(t *testing.T) {
	newest := func(c *container) *recommender.Slot { return &c.Usage[len(c.Usage)-1] }
	for name, test := range map[string]struct {
		happens   func(*container)
		comesBack bool
	}{
		"nothing": {func(*container) {}, true},
		"a strict policy": {func(c *container) {
			c.policy.LowerHours, c.policy.MaxChange.Down = []recommender.Hours{daily(1, 2)}, 0.1
		}, true},
		"a heap in a spec": {func(c *container) { c.report(recommender.Setting{Mode: "follows", ReadAtStart: true, Bytes: 8 * gib}) }, true},
		"resident memory":  {func(c *container) { newest(c).MemoryBytes = 5 * gib }, false},
		"page cache":       {func(c *container) { newest(c).CacheBytes = 9 * gib }, false},
		"a start":          {func(c *container) { c.Starts = []time.Time{c.Now} }, false},
		"a starting slot":  {func(c *container) { newest(c).Starting = true }, false},
		"no samples":       {func(c *container) { c.Usage = c.Usage[:len(c.Usage)-6]; c.Usage[len(c.Usage)-1].MemoryReplicas = 0 }, false},
		"a crash":          {func(c *container) { c.addIncident(recommender.IncidentCrash, "db-0", 0) }, false},
		"a larger setting": {func(c *container) { c.report(recommender.Setting{Mode: "fixed", FromEngine: true, Bytes: 12 * gib}) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			c := pinnedDatabase(t)
			test.happens(c)
			c.idle(time.Hour)
			d := c.follow()
			if !test.comesBack {
				require.GreaterOrEqual(t, d.Target.MemoryBytes, 15*gib, reasons(d))
				return
			}
			require.Equal(t, 4*gib, d.TargetLimits.MemoryBytes, reasons(d))
			require.Equal(t, "PLAN_ENDED", d.Adjustment(size.Memory).Cause)
			require.False(t, d.NeedsBrake())
			require.False(t, d.NeedsRestart)
		})
	}
}

func TestKillAfterARevertIsNoFailedScaleDown(t *testing.T) {
	c := pinnedDatabase(t)
	c.idle(time.Hour)
	c.follow()
	c.idle(time.Hour)
	c.kill()
	require.Equal(t, 4928*mib, c.follow().Target.MemoryBytes)
}

// drawServiceAtRest draws a service that has no reason to change for hours. Its past is that of any service, but without overrides and
// temporary CPU. It has then had a steady load for longer than the usage counts, and has followed its targets.
func drawServiceAtRest(t *rapid.T) *container {
	p, h := drawService(t)
	p.MinHours, p.Modes, p.Max, p.Central = nil, recommender.Modes{}, size.Size{}, nil
	p.Rule = rules[rapid.SampledFrom([]string{"usage", "balanced", "two_window", "threshold"}).Draw(t, "rule that does not follow the load")]
	p.MaxChange, p.CoolDown, p.LowerHours = recommender.Directions[float64]{}, recommender.Directions[time.Duration]{}, nil
	if isCoupled(p) { // Otherwise it may rest on a size that the policy lacks, which any change would leave for good.
		p.MinChange = recommender.Directions[float64]{}
	}
	h.Pins, h.Releases, h.Autoscaler = nil, nil, recommender.Autoscaler{} // A rollback is an override that ends, too.
	for i := range h.Changes {
		c := &h.Changes[i]
		c.CPUCause, c.MemoryCause, c.ReplicasCause, c.LastingCPU = "", "", "", recommender.CPU{}
		c.TargetsKnown = true // Otherwise a raise that matches a later minimum is guessed to have been made for it.
	}
	c := &container{History: *h, policy: *p}
	last := c.Usage[len(c.Usage)-1]
	load := recommender.Slot{
		CPUMillis: c.Current.CPUMillis / rapid.Int64Range(2, 4).Draw(t, "CPU by usage"), ThrottlingKnown: last.ThrottlingKnown,
		MemoryBytes: c.Current.MemoryBytes / rapid.Int64Range(2, 4).Draw(t, "memory by usage"), CacheKnown: last.CacheKnown,
		Start: last.Start,
	}
	load.CPUTotalMillis = load.CPUMillis
	c.Usage = []recommender.Slot{load}
	c.idleWithAllReplicas(9 * day)
	c.followUntilAtRest()
	return c
}

// followUntilAtRest applies the targets, one in four hours, until there is none left.
func (c *container) followUntilAtRest() {
	for range 8 {
		if d := c.follow(); !d.Changes() {
			return
		}
		c.idleWithAllReplicas(4 * time.Hour)
	}
}

// idleWithAllReplicas is idle for a service whose present replicas all report their usage.
func (c *container) idleWithAllReplicas(length time.Duration) {
	last := &c.Usage[len(c.Usage)-1]
	last.CPUReplicas, last.MemoryReplicas = int32(c.Current.Replicas), int32(c.Current.Replicas)
	c.idle(length)
}

func TestPlanThatHasEndedUnusedLeavesNoTrace(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		without := drawServiceAtRest(t)
		r := size.Replicas
		if !without.policy.Traits().SizesReplicas { // Such a rule answers a larger request with fewer replicas.
			r = rapid.SampledFrom(size.Resources[:]).Draw(t, "resource")
		}
		with := &container{History: without.History, policy: without.policy}
		with.Changes, with.Usage = slices.Clone(with.Changes), slices.Clone(with.Usage)
		var amounts size.Size
		amounts.Set(r, without.Current.Get(r)*rapid.Int64Range(2, 4).Draw(t, "factor"))
		if rapid.Bool().Draw(t, "pin") {
			with.pin(recommender.Pin{Size: amounts, AtLeast: true}, time.Hour)
		} else {
			hours := daily(0, 0)
			hours.From = with.Now.Truncate(time.Minute).Sub(with.Now.Truncate(day))
			hours.To = hours.From + time.Hour
			with.policy.MinHours = []recommender.Minimum{{Hours: hours, Size: amounts}}
		}

		with.follow()
		for _, c := range []*container{with, without} {
			c.idleWithAllReplicas(3 * time.Hour)
			c.followUntilAtRest()
		}

		require.Equal(t, without.Current, with.Current, "%+v\n%+v\n%v", without.decide(), with.decide(), with.Changes)
		require.Equal(t, without.Limits, with.Limits, "%v", with.Changes)
	})
}

func TestNoScaleDownIsMadeThatAnOverrideWouldSoonUndo(t *testing.T) {
	c := newDatabase(2368, 2048, 0)
	evening := daily(14, 20)
	evening.From += 2 * time.Minute
	c.policy.MinHours = []recommender.Minimum{{Hours: daily(12, 14), Size: memoryOf(8192)}, {Hours: evening, Size: memoryOf(6144)}}
	require.Equal(t, 8*gib, c.follow().Target.MemoryBytes)
	c.idle(2 * time.Hour)
	d := c.follow()
	require.Equal(t, 8*gib, d.Target.MemoryBytes)
	require.Contains(t, reasonCodes(d), "PLAN_AHEAD")
	c.idle(2 * time.Minute)
	require.Equal(t, 6*gib, c.follow().Target.MemoryBytes)
	c.idle(6 * time.Hour)
	require.Equal(t, 2368*mib, c.follow().Target.MemoryBytes)
}

func TestManifestHasTheHighestMinimumAndNoPinThatEnds(t *testing.T) {
	c := newDatabase(8192, 2048, 0)
	require.Zero(t, c.decide().Overrides)
	c.policy.MinHours = []recommender.Minimum{{Hours: daily(14, 20), Size: memoryOf(6144)}}
	d := c.decide()
	require.Equal(t, 2368*mib, d.Target.MemoryBytes)
	require.Equal(t, 6*gib, d.Overrides.Manifest.MemoryBytes)
	require.Equal(t, 6*gib, d.Overrides.ManifestLimits.MemoryBytes)
	require.Contains(t, reasonCodes(d), "MANIFEST_SIZE")
	require.Equal(t, 8*gib, d.Overrides.MeanCurrent.MemoryBytes)
	require.Equal(t, (3*2368+6144)*mib/4, d.Overrides.MeanRecommended.MemoryBytes)

	c.follow()
	c.idle(2 * time.Hour)
	c.follow()
	d = c.decide()
	require.Equal(t, d.Overrides.MeanRecommended, d.Overrides.MeanCurrent, "an agent leaves nothing to save")

	c = pinnedDatabase(t)
	require.Equal(t, 4*gib, c.decide().Overrides.Manifest.MemoryBytes)
	c.Pins[0].End = time.Time{}
	require.Zero(t, c.decide().Overrides, "a pin for good is in the recommended size")
}

func TestUnforcedPinNeverGoesBelowAFloorThatWouldHaveRefusedIt(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p, h := drawService(t)
		p.Max, h.Pins = size.Size{}, nil
		r := rapid.SampledFrom(size.Resources[:]).Draw(t, "resource")
		pin := recommender.Pin{Start: h.Now}
		pin.Size.Set(r, drawSize(t, "pin").Get(r))
		h.Pins = []recommender.Pin{pin}
		d := recommender.Decide(p, h)
		if d.Target.Get(r) >= h.Current.Get(r) {
			return
		}
		var gets recommender.Pin
		gets.Size.Set(r, d.Target.Get(r))
		needs, _ := gets.Objections(p, h)
		if limit := h.Limits.Get(r); limit > 0 && d.TargetLimits.Get(r) >= limit { // What asks for a higher limit has lost nothing.
			gets.Size.Set(r, h.Current.Get(r))
			unmet, _ := gets.Objections(p, h)
			needs = slices.DeleteFunc(needs, func(need string) bool { return slices.Contains(unmet, need) })
		}
		require.Empty(t, needs, "%+v", d)
	})
}

func TestPinThatBeginsLaterIsCheckedAgain(t *testing.T) {
	c := newDatabase(4096, 1024, 0)
	c.Pins = []recommender.Pin{{Size: memoryOf(4096), Start: c.Now.Add(time.Minute)}}
	c.resize(has(0.1, 16, 3), size.Limits{Known: true, CPUMillis: 100, MemoryBytes: 16 * gib}, recommender.OriginOwner)
	c.report(recommender.Setting{Mode: "fixed", Bytes: 12 * gib})
	c.wait(time.Minute)
	d := c.decide()
	require.Equal(t, 15*gib, d.Target.MemoryBytes)
	require.Regexp(t, "`maxmemory` is 12 GiB.*only a pin with --force overrules", reasons(d))
}

func TestPinThatBeginsInAShortageOfCPUTakesNoneAndAddsNone(t *testing.T) {
	for _, kind := range cpuShortages {
		c := newPlainService()
		c.resize(size.Size{CPUMillis: 1037, MemoryBytes: 2 * gib, Replicas: 3}, size.Limits{Known: true, CPUMillis: 1037, MemoryBytes: 2 * gib}, "")
		c.signalCPU(kind, 1037)
		c.pin(recommender.Pin{Size: size.Size{CPUMillis: 500}}, time.Hour)
		d := c.decide()
		require.EqualValues(t, 1037, d.Target.CPUMillis, "%v: %s", kind, reasons(d))
		require.Contains(t, reasons(d), "only a pin with --force overrules")

		c.Pins[0].Forced = c.Now
		require.EqualValues(t, 500, c.decide().Target.CPUMillis, kind)
	}
}

func (c *container) isDue() bool {
	d := c.decide()
	return d.Changes()
}

func TestLimitComesBackToAServiceThatWasShortUnderAPin(t *testing.T) {
	c := newBurstableDatabase(4096, 100, 0)
	c.Current.MemoryBytes, c.Changes[0].Size.MemoryBytes = 2*gib, 2*gib
	c.pin(recommender.Pin{Size: memoryOf(1024), Limits: size.Limits{MemoryBytes: 2 * gib}}, time.Hour)
	require.Equal(t, 2*gib, c.follow().TargetLimits.MemoryBytes)
	c.idle(time.Hour)
	c.addIncident(recommender.IncidentCrash, "db-0", 0)
	c.policy.Modes.Memory, c.Pods.StatedSetting = recommender.ModeUpOnly, ""
	d := c.decide()
	require.Equal(t, []int64{2 * gib, 4 * gib}, []int64{d.Target.MemoryBytes, d.TargetLimits.MemoryBytes}, reasons(d))
}
