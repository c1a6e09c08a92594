package recommender_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/rules/usagerule"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// setByTeam returns the policy for changes that count as those of the team.
func (c *container) setByTeam() *recommender.Policy {
	if c.policy.Central == nil {
		c.policy.Central = new(c.policy)
	}
	return &c.policy
}

// newRedis returns a database of 4 GiB that uses little, and whose setting is unknown.
func newRedis() *container {
	c := newDatabase(4096, 100, 0)
	c.Pods.StatedSetting = ""
	return c
}

func (c *container) raiseForTeam(t *testing.T, r size.Resource, amount int64) {
	c.setByTeam().Min.Set(r, amount)
	d := c.follow()
	require.Equal(t, amount, d.Target.Get(r))
	require.Equal(t, reason.TeamMinimum, d.Adjustment(r).Cause)
	c.idle(time.Hour)
}

func TestWhatAMinimumHasAddedGoesWithIt(t *testing.T) {
	uses := func(c *container, bytes int64) { c.Usage[len(c.Usage)-1].MemoryBytes = bytes; c.idle(time.Hour) }
	startsWithHeap := func(c *container) {
		c.Starts = []time.Time{c.Now}
		c.report(recommender.Setting{Mode: "follows", ReadAtStart: true, Bytes: 16 * gib})
	}
	for name, test := range map[string]struct {
		happens  func(*container)
		want     int64
		restarts bool
	}{
		"nothing":                    {happens: func(*container) {}, want: 4 * gib},
		"it is lowered":              {happens: func(c *container) { c.setByTeam().Min.MemoryBytes = 8 * gib }, want: 8 * gib},
		"up-only":                    {happens: func(c *container) { c.policy.Modes.Memory = recommender.ModeUpOnly }, want: 4 * gib},
		"observe-only":               {happens: func(c *container) { c.policy.Modes.Memory = recommender.ModeObserveOnly }, want: 32 * gib},
		"months with a start":        {happens: func(c *container) { c.idle(70 * day); c.Starts = []time.Time{c.Now} }, want: 4 * gib},
		"a crash long ago":           {happens: func(c *container) { c.addIncident(recommender.IncidentCrash, "db-0", 0); c.idle(30 * day) }, want: 4 * gib},
		"a part is in use":           {happens: func(c *container) { uses(c, 10*gib); c.idle(9 * day) }, want: 11776 * mib},
		"all is in use":              {happens: func(c *container) { uses(c, 27*gib); c.idle(9 * day) }, want: 32 * gib},
		"a larger setting":           {happens: func(c *container) { c.report(recommender.Setting{Mode: "fixed", FromEngine: true, Bytes: 12 * gib}) }, want: 15 * gib},
		"a heap":                     {happens: startsWithHeap, want: 4 * gib, restarts: true},
		"a heap that cannot restart": {happens: func(c *container) { startsWithHeap(c); c.policy.Disruption = recommender.DisruptionNone }, want: 32 * gib},
		"no samples":                 {happens: func(c *container) { c.wait(2 * day) }, want: 32 * gib},
		"a gap in its time": {happens: func(c *container) {
			c.idle(11 * time.Hour)
			c.Usage = slices.Delete(c.Usage, len(c.Usage)-70, len(c.Usage)-24)
		}, want: 32 * gib},
		"it has a typo": {happens: func(c *container) { c.setByTeam().Remarks = teamsTypo }, want: 32 * gib},
		"a kill before it": {happens: func(c *container) {
			c.Signals = []recommender.Signal{{Time: noon.Add(-time.Minute), Kill: true, MemoryBytes: 4 * gib}}
			c.idle(day)
		}, want: 4928 * mib},
		"a kill with all of it": {happens: func(c *container) { c.kill(); c.policy.Max.MemoryBytes = 32 * gib }, want: 32 * gib},
	} {
		t.Run(name, func(t *testing.T) {
			c := newRedis()
			c.raiseForTeam(t, size.Memory, 32*gib)
			require.False(t, c.isDue())
			c.policy = *c.policy.Central
			test.happens(c)
			d := c.follow()
			require.Equal(t, []int64{test.want, test.want}, []int64{d.Target.MemoryBytes, d.TargetLimits.MemoryBytes}, reasons(d))
			require.Equal(t, test.restarts, d.NeedsRestart)
			if d.Changes() {
				require.Equal(t, reason.PlanEnded, d.Adjustment(size.Memory).Cause)
				require.Regexp(t, "its team (no longer asks for 32 GiB|has lowered its minimum to 8 GiB)", reasons(d))
			}
			c.wait(time.Minute)
			d = c.decide()
			require.NotEqual(t, reason.PlanEnded, d.Adjustment(size.Memory).Cause, "one step is enough")
		})
	}
}

func TestMinimumOfAnyResourceGoesStepByStep(t *testing.T) {
	for _, memoryPerCore := range []int64{0, 40 * gib} {
		for _, r := range size.Resources {
			c := newRedis()
			c.policy.Modes = recommender.Modes{CPU: recommender.ModeUpOnly, Memory: recommender.ModeUpOnly, Replicas: recommender.ModeUpOnly}
			c.policy.MemoryPerCore = memoryPerCore
			before := c.Current
			c.raiseForTeam(t, r, 4*before.Get(r))
			c.policy.Min.Set(r, 2*before.Get(r))
			require.Equal(t, 2*before.Get(r), c.follow().Target.Get(r), r)
			c.idle(time.Hour)
			require.False(t, c.isDue(), r)
			c.policy = *c.policy.Central
			require.Equal(t, before, c.follow().Target, r)
		}
	}
}

func TestMinimumThatHasAddedNothingTakesNothing(t *testing.T) {
	c := newRedis()
	c.setByTeam().Min.MemoryBytes = 4 * gib
	c.follow()
	c.policy = *c.policy.Central
	require.False(t, c.isDue())
}

func TestExportsAndSavingsCountATeamsMinimum(t *testing.T) {
	c := newRedis()
	c.raiseForTeam(t, size.Memory, 8*gib)
	require.Zero(t, c.decide().Overrides, "it is in the recommended size")
	c.pin(recommender.Pin{Size: memoryOf(16384)}, time.Hour)
	c.follow()
	overrides := c.decide().Overrides
	require.Equal(t, 8*gib, overrides.Manifest.MemoryBytes)
	require.Equal(t, overrides.MeanRecommended, overrides.MeanCurrent)
}

func TestUndoTakesARaiseForAMinimumBackWhileItLasts(t *testing.T) {
	c := newRedis()
	c.raiseForTeam(t, size.Memory, 32*gib)
	for range 2 {
		pin, _, _ := recommender.Undo(&c.policy, &c.History, nil, time.Time{})
		require.Equal(t, 4*gib, pin.Size.MemoryBytes)
		c.pin(pin, time.Hour)
		require.Equal(t, 4*gib, c.follow().Target.MemoryBytes)
	}
	c.idle(2 * time.Hour)
	c.raiseForTeam(t, size.Memory, 32*gib)
}

func TestMinimumGoesUnderEveryProfile(t *testing.T) {
	for _, profile := range []string{"balanced", "lean", "stable", "live", "burstable"} {
		for _, limitFactor := range []int64{0, 1, 2} {
			for _, r := range []size.Resource{size.CPU, size.Memory} {
				t.Run(fmt.Sprint(profile, "/", limitFactor, "/", r), func(t *testing.T) {
					c := newRedis()
					c.Current.CPUMillis, c.Limits.CPUMillis, c.policy.Rule = 500, 0, policy.Profile(profile)
					c.Limits.Set(r, limitFactor*c.Current.Get(r))
					c.Changes[0].Size, c.Changes[0].Limits = c.Current, c.Limits
					inMode(recommender.ModeUpOnly)(&c.policy)
					c.raiseForTeam(t, r, 4*c.Current.Get(r))
					c.policy = *c.policy.Central
					d := c.follow()
					require.Equal(t, []any{c.Changes[0].Size, c.Changes[0].Limits}, []any{d.Target, d.TargetLimits}, reasons(d))
				})
			}
		}
	}
}

func TestMonthlyPeakKeepsWhatAMinimumHasAdded(t *testing.T) {
	c := newRedis()
	c.policy.Rule = usagerule.Rule{CPUPercentile: 0.9, CPUWindow: day, Memory: usagerule.Memory{Window: 35 * day}}
	c.raiseForTeam(t, size.Memory, 32*gib)
	c.OlderUsage = []recommender.Slot{{Start: c.Now.Unix(), MemoryBytes: 20 * gib, MemoryReplicas: 3}}
	c.idle(20 * day)
	c.policy = *c.policy.Central
	require.GreaterOrEqual(t, c.decide().Target.MemoryBytes, 20*gib)
}

func TestHeapIsNotShrunkInPlaceAfterAShortMinimum(t *testing.T) {
	c := newRedis()
	c.report(recommender.Setting{Mode: "follows", ReadAtStart: true, Bytes: 3 * gib})
	c.setByTeam().Min.MemoryBytes = 32 * gib
	c.follow()
	c.wait(2 * time.Minute)
	c.policy = *c.policy.Central
	d := c.decide()
	require.Equal(t, 4*gib, d.Target.MemoryBytes, reasons(d))
	require.True(t, d.NeedsRestart)
}

func TestSizeOfAnOverrideThatIsCopiedIntoTheManifestIsTheOwners(t *testing.T) {
	for name, override := range map[string]func(*container){
		"a minimum": func(c *container) {
			c.raiseForTeam(t, size.Memory, 8*gib)
			c.idle(20 * day)
			c.policy = *c.policy.Central
		},
		"a pin": func(c *container) { c.pin(recommender.Pin{Size: memoryOf(8192)}, time.Hour); c.follow() },
	} {
		c := newDatabase(4096, 100, 0)
		override(c)
		c.Pods.Adopted[size.Memory] = c.Now
		c.idle(7 * day)
		d := c.decide()
		require.Equal(t, 8*gib, d.Target.MemoryBytes, name)
		require.Contains(t, reasons(d), "somebody wrote 8 GiB into its manifest", name)

		c.raiseForTeam(t, size.Memory, 16*gib)
		c.policy = *c.policy.Central
		require.Equal(t, 8*gib, c.follow().Target.MemoryBytes, "a later override leads back to it")

		c.idle(2 * day)
		d = c.decide()
		require.Equal(t, reason.NeedsLessMemory, d.Adjustment(size.Memory).Cause, "it lasts as long as any raise by a person")
	}
}

func TestCopyOfARecommendationHoldsNothing(t *testing.T) {
	c := newDatabase(4096, 100, 0)
	c.follow()
	c.Pods.Adopted[size.Memory] = c.Now
	c.idle(time.Hour)
	for _, floor := range c.decide().Floors {
		require.NotEqual(t, reason.OwnersSize, floor.Cause.Code)
	}
}
