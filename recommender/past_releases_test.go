package recommender_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// newWebService has run the release "a" with 1Gi for 8 days. Its team keeps that size until a kill asks for more.
func newWebService() *container {
	c := newDatabase(1024, 800, 0)
	c.Pods.Stateful = false
	c.Releases = []recommender.RunningReleases{{Time: c.Changes[0].Time, Releases: labelname.ParseReleases("a")}}
	return c
}

// run says which releases have replicas from now on. A name may be followed by "!" if that release is short at the present limit.
func (c *container) run(names ...string) {
	c.wait(time.Second)
	before, now := c.Releases[len(c.Releases)-1], recommender.RunningReleases{Time: c.Now}
	for _, name := range names {
		name, isShort := strings.CutSuffix(name, "!")
		release := recommender.Release{Name: name}
		for _, known := range before.Releases {
			if known.Name == name {
				release = known
			}
		}
		if isShort {
			release.ShortBytes = c.capacity()
		}
		now.Releases = append(now.Releases, release)
	}
	c.Releases = append(c.Releases, now)
}

// leak fills and kills the release "b" three times, each time with the raise that the last kill has led to.
func (c *container) leak(apply func(*container) int64, beside ...string) {
	for range 3 {
		c.wait(5 * time.Minute)
		c.use(c.capacity())
		c.kill()
		c.run(append(beside, "b!")...)
		apply(c)
	}
}

func TestRollbackTakesBackWhatOnlyTheAbandonedReleaseNeeded(t *testing.T) {
	for name, apply := range appliers {
		t.Run(name, func(t *testing.T) {
			c := newWebService()
			c.run("a", "b")
			c.run("b")
			c.leak(apply)
			raised := c.capacity()
			require.Greater(t, raised, 4*gib)
			require.Contains(t, reasons(c.decide()), "its release b was OOM-killed")

			c.run("b", "a")
			require.Equal(t, raised, c.decide().Target.MemoryBytes, "its last pod keeps its size")
			c.run("a")
			d := c.decide()
			require.Equal(t, "ROLLED_BACK", d.Adjustment(size.Memory).Cause)
			require.Contains(t, reasons(d), "it was raised for the release b, which has been rolled back")
			require.Zero(t, d.KilledMemoryBytes)
			require.EqualValues(t, 1024, apply(c))

			c.wait(time.Hour)
			c.use(800 * mib)
			c.run("a", "fix")
			c.run("fix")
			require.EqualValues(t, 1024, apply(c), "the next release does not inherit it")
		})
	}
}

func TestWhichRollbacksEndAFloor(t *testing.T) {
	apply := (*container).applyWithCause
	for name, test := range map[string]struct {
		after func(*container)
		ends  bool
	}{
		"a rollback":                        {func(c *container) { c.run("a") }, true},
		"a rollback after another attempt":  {func(c *container) { c.run("c"); c.run("a") }, true},
		"a kill while its last pod ends":    {func(c *container) { c.run("a"); c.wait(20 * time.Second); c.kill() }, true},
		"the next release":                  {func(c *container) { c.run("c") }, false},
		"a rollback of the next release":    {func(c *container) { c.run("c"); c.run("b") }, false},
		"the same release again":            {func(c *container) { c.run("a"); c.run("a", "b") }, false},
		"a kill of the earlier release too": {func(c *container) { c.run("a!"); c.kill() }, false},
		"a rollback after nine days":        {func(c *container) { c.idle(9 * day); c.run("a") }, false},
		"a source that names no releases":   {func(c *container) { c.Releases = nil }, false},
	} {
		t.Run(name, func(t *testing.T) {
			c := newWebService()
			c.run("b")
			c.leak(apply)
			test.after(c)
			d := c.decide()
			require.Equal(t, test.ends, d.Target.MemoryBytes == gib, reasons(d))
			require.Equal(t, test.ends, d.KilledMemoryBytes == 0)
		})
	}
}

func TestRollbackLeavesAKillThatAScaleDownHasCaused(t *testing.T) {
	c := newWebService()
	c.run("b")
	c.wait(time.Minute)
	c.set(512, 512, "")
	c.kill()
	c.run("b!")
	c.run("a")
	require.Equal(t, 512*mib, c.decide().KilledMemoryBytes)
}

// The pod is gone before a source has reported its release as short.
func TestRollbackLeavesAKillOfTheEarlierReleasesLastPod(t *testing.T) {
	c := newWebService()
	c.run("a", "b")
	c.run("b")
	c.kill()
	raised := c.applyWithCause()
	c.wait(10 * time.Minute)
	c.run("a")
	require.Equal(t, raised*mib, c.decide().Target.MemoryBytes)
}

func TestRollbackLeavesAPersonsRaise(t *testing.T) {
	c := newWebService()
	c.run("b")
	c.kill()
	c.run("b!")
	c.set(4096, 4096, recommender.OriginOwner)
	c.run("a")
	require.Equal(t, 4*gib, c.decide().Target.MemoryBytes)
}

func TestRollbackEndsAPeakOnlyIfItIsKnownWhoseThatWas(t *testing.T) {
	targetAfter := func(releases ...string) int64 {
		c := newDatabase(4096, 300, 0)
		c.Releases = newWebService().Releases
		c.run(releases...)
		c.idle(time.Hour)
		c.Usage[len(c.Usage)-2].MemoryBytes = 3500 * mib
		c.run("a")
		return c.decide().Recommended.MemoryBytes
	}
	require.Less(t, targetAfter("b"), gib)
	require.Equal(t, 4*gib, targetAfter("a", "b"), "the earlier release may have had that peak")
}

func TestRollbackEndsThePeaksOfTheRolloutsButNotTheirKills(t *testing.T) {
	c := newDatabase(4096, 300, 0)
	c.Releases = newWebService().Releases
	begin := c.Now.Truncate(slot)
	for _, running := range [][]string{{"a", "b"}, {"b"}, {"b", "a"}} {
		c.run(running...)
		c.idle(12 * time.Minute)
	}
	for i := range c.Since(begin) {
		c.Since(begin)[i].MemoryBytes = 3500 * mib
	}
	killed := c.Now
	c.run("a")
	require.Less(t, c.decide().Recommended.MemoryBytes, gib, reasons(c.decide()))

	c.Signals = []recommender.Signal{{Time: killed, Kill: true, MemoryBytes: 4 * gib}}
	require.Equal(t, 4*gib, c.decide().KilledMemoryBytes)
}

func TestEarlierReleaseNeedsOnlyWhatItsOwnKillsAskFor(t *testing.T) {
	c := newWebService()
	c.run("a", "b")
	require.Zero(t, c.decide().EarlierReleases)

	c.leak((*container).applyWithCause, "a")
	require.Equal(t, recommender.EarlierReleases{Names: []string{"a"}, MemoryBytes: gib}, c.decide().EarlierReleases)

	c.run("a", "fix")
	require.Equal(t, []string{"a"}, c.decide().EarlierReleases.Names, "only later releases inherit the floor")

	c.run("a!", "fix")
	c.kill()
	require.Zero(t, c.decide().EarlierReleases)
}

func TestSizeThatWasNeverRaisedSaysWhyItsRescueHasEnded(t *testing.T) {
	c := newWebService()
	c.kill()
	c.run("a", "b!")
	require.Greater(t, c.decide().Target.MemoryBytes, gib)
	c.run("a")
	d := c.decide()
	require.Equal(t, gib, d.Target.MemoryBytes)
	require.Contains(t, reasons(d), "the release b was rolled back on")
}

// rollBack has a release run from a time on, be short of memory, and be rolled back just now.
func rollBack(h *recommender.History, begin time.Time, shortBytes int64) {
	good, bad := []recommender.Release{{Name: "good"}}, []recommender.Release{{Name: "bad", ShortBytes: shortBytes}}
	h.Releases = []recommender.RunningReleases{{Time: begin.Add(-day), Releases: good}, {Time: begin, Releases: bad}, {Time: h.Now, Releases: good}}
}

func TestRollbackWhosePodsGetOnlyAPartOfTheRaiseEndsItToo(t *testing.T) {
	c := newWebService()
	c.run("b")
	c.leak((*container).applyWithCause)
	c.run("b", "a")
	c.wait(time.Minute)
	c.resize(size.Size{CPUMillis: c.Current.CPUMillis, MemoryBytes: 3 * gib, Replicas: c.Current.Replicas}, size.Limits{Known: true, CPUMillis: 100, MemoryBytes: 3 * gib}, "")
	c.run("a")
	require.Equal(t, gib, c.decide().Target.MemoryBytes)
}

func TestBadReleaseThatComesAgainIsRaisedForItsKills(t *testing.T) {
	c := newWebService()
	c.run("b")
	c.leak((*container).applyWithCause)
	c.run("a")
	c.follow()
	c.wait(time.Hour)
	c.run("b")
	d := c.decide()
	require.Greater(t, d.Target.MemoryBytes, gib)
	require.NotContains(t, reasons(d), "have ended")
	require.NotEqual(t, "PLAN_ENDED", d.Adjustment(size.Memory).Cause)
}

// newFollowingService uses 400Mi, and has a request that follows the usage of the last day under a limit of 2Gi.
func newFollowingService() *container {
	c := newBurstableDatabase(2048, 400, 0)
	c.Current.MemoryBytes, c.Changes[0].Size.MemoryBytes = 432*mib, 432*mib
	c.Pods.Stateful, c.HasInPlaceAgent, c.Releases = false, true, newWebService().Releases
	return c
}

// leakBesideFirstRelease has a canary fill its limit and be killed, while the release "a" uses some memory. It ends with the rollback.
func (c *container) leakBesideFirstRelease(canary string, usedBytes int64) {
	c.wait(time.Second)
	c.Releases = append(c.Releases, recommender.RunningReleases{Time: c.Now, Releases: labelname.ParseReleases("a," + canary)})
	c.idle(30 * time.Minute)
	c.Usage[len(c.Usage)-1].MemoryBytes = c.capacity()
	c.kill()
	c.run("a", canary+"!")
	c.Releases[len(c.Releases)-1].Releases[0].UsedBytes = usedBytes
	c.run("a")
}

func TestRollbackLeavesTheRequestThatFollowsTheUsage(t *testing.T) {
	for name, before := range map[string]func(*container){
		"steady usage": func(*container) {},
		"a weekly peak": func(c *container) {
			c.Usage[300].MemoryBytes, c.Usage[301].MemoryBytes = 1200*mib, 1200*mib
		},
		"an earlier rollback under more load": func(c *container) {
			c.leakBesideFirstRelease("earlier", 900*mib)
			c.wait(20 * time.Minute)
			c.use(400 * mib)
			c.idle(2 * day)
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newFollowingService()
			before(c)
			want := c.decide()
			require.Equal(t, 432*mib, want.Target.MemoryBytes, reasons(want))

			c.leakBesideFirstRelease("b", 400*mib)
			d := c.decide()
			require.Equal(t, want.Target.MemoryBytes, d.Target.MemoryBytes, reasons(d))
			require.Equal(t, want.ManifestMemoryBytes, d.ManifestMemoryBytes)
		})
	}
}

func TestRollbackForgetsTheCPUThatOnlyTheAbandonedReleaseBurned(t *testing.T) {
	for name, test := range map[string]struct {
		running      []string
		historyHours int
		isForgotten  bool
	}{
		"it ran alone":                   {[]string{"b"}, 150, true},
		"it ran beside the earlier one":  {[]string{"a", "b!"}, 150, false},
		"the usual CPU usage is unknown": {[]string{"b"}, 12, false},
	} {
		t.Run(name, func(t *testing.T) {
			c := newFollowingService()
			c.Usage = c.Since(c.Now.Add(-time.Duration(test.historyHours) * time.Hour))
			want := c.decide().Recommended.CPUMillis
			c.run(test.running...)
			c.wait(slot)
			c.use(400 * mib)
			burning := &c.Usage[len(c.Usage)-1]
			burning.CPUMillis, burning.CPUPeakMillis, burning.CPUTotalMillis, burning.CPUReplicas = 2000, 2000, 6000, 3
			c.addIncident(recommender.IncidentStarved, "web-1", 0)
			c.idle(20 * time.Hour)
			require.Greater(t, c.decide().Recommended.CPUMillis, want)

			c.run("a")
			d := c.decide()
			require.Equal(t, test.isForgotten, d.Recommended.CPUMillis == want, reasons(d))
			counted, _ := c.Believed()
			require.Equal(t, test.isForgotten, len(counted.Incidents) == 0)
		})
	}
}

func TestHistoryForReportsHasNoKillOrPeakOfARolledBackRelease(t *testing.T) {
	c := newFollowingService()
	c.leakBesideFirstRelease("b", 410*mib)
	counted, periods := c.Believed()
	require.Empty(t, counted.Signals)
	require.Equal(t, 410*mib, counted.MemoryPeak(c.Now.Add(-day)))
	require.Equal(t, 410*mib, periods[0].OthersBytes)

	require.Len(t, c.Signals, 1, "the original is unchanged")
	require.Equal(t, 2*gib, c.MemoryPeak(c.Now.Add(-day)))
}

func TestRollbackRestoresTheLimitAlthoughTheRequestHasToGrow(t *testing.T) {
	c := newFollowingService()
	c.run("b")
	c.leak((*container).applyWithCause)
	require.Greater(t, c.Limits.MemoryBytes, 8*gib)
	c.run("a")
	c.Releases[len(c.Releases)-1].Releases[0].UsedBytes = 450 * mib
	for range 2 {
		c.applyWithCause()
		c.wait(slot)
		c.use(450 * mib)
	}
	require.Equal(t, 2*gib, c.Limits.MemoryBytes)
	require.Equal(t, 480*mib, c.Current.MemoryBytes)
}

func TestRollbackLeavesAKillAtALimitThatTheEarlierReleaseNearlyFilled(t *testing.T) {
	c := newFollowingService()
	c.leakBesideFirstRelease("b", 2000*mib)
	require.Equal(t, 2*gib, c.decide().KilledMemoryBytes)
}
