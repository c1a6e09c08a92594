package recommender_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// cache gives all slots a page cache.
func cache(h *recommender.History, bytes int64) {
	for i := range h.Usage {
		h.Usage[i].CacheKnown, h.Usage[i].CacheBytes = true, bytes
	}
}

// newDatabase returns a StatefulSet of three replicas that has used the same for 8 days, and has no memory setting. Amounts are in MiB.
// Its pods are Guaranteed, so the limit falls with the request. That is where a scale-down can hurt most.
func newDatabase(limit, resident, cached int64) *container {
	c := newContainer(limit, limit)
	c.History = *steady(size.Size{CPUMillis: 100, MemoryBytes: limit * mib, Replicas: 3}, 80, resident*mib)
	c.Limits = size.Limits{Known: true, CPUMillis: 100, MemoryBytes: limit * mib}
	c.Changes[0].Limits, c.Pods = c.Limits, recommender.Pods{Known: true, Stateful: true, StatedSetting: "none"}
	cache(&c.History, cached*mib)
	return c
}

// newBurstableDatabase is newDatabase without a CPU limit. A scale-down then leaves its memory limit alone.
func newBurstableDatabase(limit, resident, cached int64) *container {
	c := newDatabase(limit, resident, cached)
	c.Limits.CPUMillis, c.Changes[0].Limits.CPUMillis = 0, 0
	return c
}

// setCPU says what a database has always had as its CPU request and limit.
func (c *container) setCPU(millis int64) {
	c.Current.CPUMillis, c.Limits.CPUMillis = millis, millis
	c.Changes[0].Size, c.Changes[0].Limits = c.Current, c.Limits
}

// idle lets time pass in which the usage stays as it was.
func (c *container) idle(length time.Duration) {
	last := c.Usage[len(c.Usage)-1]
	for c.wait(length); last.Start+2*int64(slot.Seconds()) <= c.Now.Unix(); {
		last.Start += int64(slot.Seconds())
		c.Usage = append(c.Usage, last)
	}
	c.Usage = c.Since(c.Now.Add(-recommender.Window))
}

func (c *container) addIncident(kind recommender.IncidentKind, replica string, bytes int64) {
	c.Incidents = append(c.Incidents, recommender.Incident{Kind: kind, Time: c.Now, Replica: replica, MemoryBytes: bytes})
}

func (c *container) thrash(readsPerCPUSecond float64) {
	c.addIncident(recommender.IncidentThrashing, "", c.Limits.MemoryBytes)
	c.Incidents[len(c.Incidents)-1].ReadsPerCPUSecond = readsPerCPUSecond
}

func (c *container) refuse() {
	c.Signals = append(c.Signals, recommender.Signal{Time: c.Now, MemoryBytes: c.Limits.MemoryBytes})
}

// report reports a setting as a source does.
func (c *container) report(s recommender.Setting) {
	s.Name, s.FloorBytes, s.LimitBytes, s.Time, s.LastSeen = "maxmemory", s.Bytes*5/4, c.Limits.MemoryBytes, c.Now, c.Now
	if n := len(c.Settings); n > 0 && c.Settings[n-1].Bytes == s.Bytes && c.Settings[n-1].LimitBytes == s.LimitBytes && c.Settings[n-1].FromEngine == s.FromEngine {
		c.Settings[n-1].LastSeen = c.Now
	} else {
		c.Settings = append(c.Settings, s)
	}
}

func TestPageCacheIsNeedWhereThereIsData(t *testing.T) {
	stateless := func(c *container) { c.Pods.Stateful = false }
	mode := func(mode recommender.PageCacheMode) func(*container) {
		return func(c *container) { c.policy.PageCache = mode }
	}
	forget := func(from, to int) func(*container) {
		return func(c *container) {
			for i := from * 144; i < to*144; i++ {
				c.Usage[i].CacheKnown, c.Usage[i].CacheBytes = false, 0
			}
		}
	}
	noWorkload := func(c *container) { c.Pods = recommender.Pods{} }
	type changes = []func(*container)
	for name, test := range map[string]struct {
		cache, want int64
		changes     changes
		says        string
	}{
		"full":                      {11 << 10, 16 << 10, nil, "kept: 11 GiB of page cache is in use"},
		"smaller than its memory":   {1 << 10, 5888, nil, "kept: 1 GiB"},
		"stateless":                 {11 << 10, 4736, changes{stateless}, "NEEDS_LESS_MEMORY"},
		"stateless, but kept":       {11 << 10, 16 << 10, changes{stateless, mode("keep")}, "PAGE_CACHE"},
		"ignored":                   {11 << 10, 4736, changes{mode("ignore")}, ""},
		"maybe shared memory":       {11 << 10, 16 << 10, changes{mode("ignore"), func(c *container) { c.Pods.CacheMayBeShared = true }}, ""},
		"unknown":                   {0, 16 << 10, changes{forget(0, 8)}, "known for only 0 %"},
		"known since an upgrade":    {100, 16 << 10, changes{forget(0, 7)}, "known for only 33 %"},
		"known for three days":      {100, 4864, changes{forget(0, 5)}, ""},
		"no workload, no cache":     {0, 4736, changes{noWorkload, forget(0, 8)}, ""},
		"no workload, with a cache": {11 << 10, 16 << 10, changes{noWorkload}, ""},
		"a cold new pod":            {11 << 10, 16 << 10, changes{func(c *container) { cache(&recommender.History{Usage: c.Usage[6*144:]}, mib) }}, ""},
		"a cache beyond the request raises nothing": {40 << 10, 16 << 10, changes{func(c *container) { c.Limits.MemoryBytes = 0 }}, ""},
		"probed":              {11 << 10, 13952, changes{mode("probe")}, "CACHE_PROBE"},
		"not probed blindly":  {11 << 10, 16 << 10, changes{mode("probe"), func(c *container) { c.Pods.PressureUnknown = true }}, "not probed"},
		"not probed in place": {11 << 10, 16 << 10, changes{mode("probe"), func(c *container) { c.policy.Disruption = "none" }}, "NEEDS_RESTART"},
		"probed at a release": {11 << 10, 13952, changes{mode("probe"), func(c *container) { c.policy.Disruption, c.CanAwaitRelease = "none", true }}, "CACHE_PROBE"},
		"not probed live":     {11 << 10, 16 << 10, changes{mode("probe"), func(c *container) { c.policy.Rule = rules["live"] }}, "and a rule that"},
	} {
		t.Run(name, func(t *testing.T) {
			c := newDatabase(16<<10, 4<<10, test.cache)
			for _, change := range test.changes {
				change(c)
			}
			d := c.decide()
			require.Equal(t, test.want, d.Recommended.MemoryBytes/mib, "%+v", d)
			require.Equal(t, test.want, d.Target.MemoryBytes/mib)
			require.Contains(t, reasons(d), test.says)
			require.Equal(t, strings.HasPrefix(name, "probed"), d.NeedsRestart)
		})
	}
}

func TestThrashingIsRaisedInPlaceWhileThatHelps(t *testing.T) {
	for name, test := range map[string]struct {
		reads  func(limit int64) float64
		limits []int64
		says   string
	}{
		"each raise helps": {func(limit int64) float64 { return 1e6 / float64(limit) }, []int64{1536, 2304, 3456, 5184, 7808, 8192, 8192}, "eight times"},
		"none helps":       {func(int64) float64 { return 900 }, []int64{1536, 2048, 2048}, "did not help"},
		"only the first":   {func(limit int64) float64 { return 1e6 / float64(min(limit, 1536)) }, []int64{1536, 2304, 3456, 3456}, "from 1.5 GiB to 3.38 GiB did not help"},
		"each helps too little to show": {
			func(limit int64) float64 { return 600 - float64(limit)/12 }, []int64{1536, 2048, 3072, 4608, 6912, 8192, 8192}, "eight times",
		},
		"nobody knows": {func(int64) float64 { return 0 }, []int64{1536, 2048, 2048}, "does not tell"},
	} {
		t.Run(name, func(t *testing.T) {
			c := newDatabase(1024, 100, 924)
			var limits []int64
			for range test.limits {
				c.idle(2 * time.Minute)
				c.thrash(test.reads(c.Limits.MemoryBytes / mib))
				if d := c.decide(); d.Target != d.Current {
					require.True(t, d.IsRescue())
					require.Equal(t, recommender.DisruptionNone, d.Disruption)
				}
				limits = append(limits, c.apply())
			}
			require.Equal(t, test.limits, limits)
			require.Equal(t, recommender.StateLimited, c.decide().State)
			require.Contains(t, reasons(c.decide()), test.says)

			c.set(9216, 9216, recommender.OriginOwner)
			c.thrash(0)
			require.EqualValues(t, 13824, c.apply(), "a person lifts the cap")
		})
	}
}

func TestObservedPressureOnlySaysWhatItWouldDo(t *testing.T) {
	c := newDatabase(1024, 100, 924)
	c.policy.Signals.Pressure = recommender.ModeObserveOnly
	c.thrash(0)
	require.EqualValues(t, 1024, c.apply())
	require.Contains(t, reasons(c.decide()), "only observes thrashing; otherwise the target would be 100m CPU, 1536Mi")
}

func TestRefusalRaisesMemoryOnlyIfThatCanHelp(t *testing.T) {
	type setting = recommender.Setting
	for name, test := range map[string]struct {
		setting func(limit int64) setting
		limits  []int64
		named   bool
	}{
		"no maximum":      {func(int64) setting { return setting{} }, []int64{1280, 1536, 1856}, false},
		"known fixed":     {func(int64) setting { return setting{Bytes: 100 * mib, Mode: "fixed"} }, []int64{1024, 1024, 1024}, true},
		"found fixed":     {func(int64) setting { return setting{Bytes: 100 * mib, FromEngine: true} }, []int64{1280, 1280, 1280}, true},
		"found to follow": {func(limit int64) setting { return setting{Bytes: limit / 2, FromEngine: true} }, []int64{1280, 1536, 1856}, false},
		"a heap, whose exits are a crash loop": {
			func(limit int64) setting { return setting{Bytes: limit / 2, Mode: "follows", ReadAtStart: true} }, []int64{1280, 2560, 5120}, false,
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newDatabase(1024, 100, 0)
			var limits []int64
			for range test.limits {
				c.report(test.setting(c.Limits.MemoryBytes))
				c.idle(5 * time.Minute)
				c.refuse()
				limits = append(limits, c.apply())
			}
			require.Equal(t, test.limits, limits)
			if d := c.decide(); test.named {
				require.Equal(t, recommender.StateLimited, d.State)
				require.Contains(t, reasons(d), "`maxmemory` is 100 MiB, so more memory would not help; raise it to 120 MiB")
				c.idle(time.Minute)
				c.report(setting{Bytes: 200 * mib, Mode: c.Settings[0].Mode, FromEngine: c.Settings[0].FromEngine})
				require.NotContains(t, reasons(c.decide()), "SETTING_TOO_SMALL")
			}
		})
	}
}

func TestSettingIsAFloorUnlessItFollowsTheLimit(t *testing.T) {
	type settings = []recommender.Setting
	for name, test := range map[string]struct {
		settings     settings
		want         int64
		needsRestart bool
	}{
		"untouched":          {settings{{Bytes: 2 * gib}}, 2560, false},
		"beyond the limit":   {settings{{Bytes: 12 * gib}}, 15360, false},
		"absurd":             {settings{{Bytes: 1000 * gib}}, 8192, false},
		"the engine wins":    {settings{{Bytes: 2 * gib, Mode: "fixed"}, {Bytes: 4 * gib, FromEngine: true}}, 5120, false},
		"follows at once":    {settings{{Bytes: 7 * gib, Mode: "follows"}}, 640, false},
		"follows at a start": {settings{{Bytes: 2 * gib, Mode: "follows", ReadAtStart: true}}, 2048, true},
		"the engine agrees":  {settings{{Bytes: 2 * gib, Mode: "follows", ReadAtStart: true}, {Bytes: 2000 * mib, FromEngine: true}}, 2112, true},
	} {
		t.Run(name, func(t *testing.T) {
			c := newDatabase(8192, 512, 0)
			for _, setting := range test.settings {
				c.report(setting)
			}
			d := c.decide()
			require.Equal(t, test.want, d.Target.MemoryBytes/mib, "%+v", d)
			require.Equal(t, test.needsRestart, d.NeedsRestart)

			c.idle(2 * day)
			require.EqualValues(t, 640, c.apply(), "a setting that nobody reports any more expires")
		})
	}
}

func TestSettingAndTheMemoryBesideItAddUp(t *testing.T) {
	type settings = []recommender.Setting
	fixed := func(beside int64) recommender.Setting {
		return recommender.Setting{Bytes: 2 * gib, BesideBytes: beside * mib}
	}
	for name, test := range map[string]struct {
		resident, want int64
		settings       settings
		stated         string
	}{
		"untouched buffers":         {resident: 1500, want: 3584, settings: settings{fixed(1500)}},
		"half of them touched":      {resident: 2524, want: 3584, settings: settings{fixed(1500)}},
		"all of them touched":       {resident: 3548, want: 4096, settings: settings{fixed(1500)}},
		"little beside them":        {resident: 1500, want: 2560, settings: settings{fixed(100)}},
		"more than it ever used":    {resident: 1500, want: 3584, settings: settings{fixed(7000)}},
		"measured by the spec only": {resident: 1500, want: 3584, settings: settings{fixed(1500), {Bytes: 2 * gib, FromEngine: true}}},
		"stated by a person":        {resident: 1500, want: 3584, settings: settings{{BesideBytes: 1500 * mib}}, stated: "2Gi"},
		"beside a share":            {resident: 1500, want: 5056, settings: settings{{Bytes: 6 * gib, Mode: "follows", BesideBytes: 1000 * mib}}},
	} {
		t.Run(name, func(t *testing.T) {
			c := newDatabase(8192, test.resident, 0)
			c.Pods.StatedSetting = test.stated
			for _, setting := range test.settings {
				c.report(setting)
			}
			d := c.decide()
			require.Equal(t, test.want, d.Target.MemoryBytes/mib, "%+v", d)
		})
	}
}

func TestMemoryBesideASettingCountsForTheWindowAndRaisesNothing(t *testing.T) {
	c := newDatabase(3072, 1500, 0)
	c.report(recommender.Setting{Bytes: 2 * gib, BesideBytes: 1500 * mib})
	c.Settings = append(c.Settings, c.Settings[0])
	c.Settings[1].BesideBytes = 0
	for _, want := range []int64{3072, 2560} {
		c.idle(5 * day)
		c.report(recommender.Setting{Bytes: 2 * gib})
		require.Equal(t, want, c.decide().Target.MemoryBytes/mib)
	}
}

func TestOnlyRepeatedCrashesHoldMemory(t *testing.T) {
	for name, test := range map[string]struct {
		replicas string
		apart    time.Duration
		holds    bool
	}{
		"one":                  {"a", time.Hour, false},
		"each replica at once": {"abc", time.Minute, false},
		"one replica twice":    {"aa", day, true},
		"each run of a job":    {"abc", 6 * time.Hour, true},
	} {
		t.Run(name, func(t *testing.T) {
			c := newDatabase(2048, 1000, 0)
			for _, replica := range test.replicas {
				c.idle(test.apart)
				c.addIncident(recommender.IncidentCrash, string(replica), 0)
			}
			require.Equal(t, test.holds, c.decide().Recommended.MemoryBytes == 2*gib, "%+v", c.decide())
			c.idle(recommender.Window)
			require.Less(t, c.apply(), int64(2048))
		})
	}
}

func TestEvictionRaisesTheRequestOfTheCulpritOnly(t *testing.T) {
	for seen, want := range map[int64]int64{0: 1024, 3072: 3072, 1 << 30: 8192} {
		c := newDatabase(1024, 500, 0)
		c.Limits.MemoryBytes, c.Changes[0].Limits.MemoryBytes = 0, 0
		c.addIncident(recommender.IncidentEviction, "", seen*mib)
		d := c.decide()
		require.Equal(t, want, d.Target.MemoryBytes/mib)
		require.Equal(t, seen > 0, d.IsRescue())
		require.Contains(t, reasonCodes(d), "EVICTED")
	}
}

func TestIncidentOnProbationBringsTheSizeBack(t *testing.T) {
	for name, hurt := range map[string]func(*container){
		"kill": (*container).kill, "refusal": (*container).refuse, "thrashing": func(c *container) { c.thrash(0) },
		"eviction": func(c *container) { c.addIncident(recommender.IncidentEviction, "", 700*mib) },
		"crash loop": func(c *container) {
			c.addIncident(recommender.IncidentCrash, "a", 0)
			c.wait(time.Minute)
			c.addIncident(recommender.IncidentCrash, "a", 0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			late := newDatabase(4096, 512, 0)
			late.apply()
			late.idle(time.Hour)
			late.Starts = []time.Time{late.Now}
			late.idle(25 * time.Hour)
			hurt(late)
			require.Less(t, late.apply(), int64(1100), "after its probation, an incident gets the usual answer")

			c := newDatabase(4096, 512, 0)
			require.EqualValues(t, 640, c.apply())
			c.idle(20 * time.Hour)
			hurt(c)
			d := c.decide()
			require.True(t, d.IsRescue(), "%+v", d)
			require.EqualValues(t, 4096, c.apply())
			c.idle(7 * day)
			require.EqualValues(t, 4096, c.apply())
			c.idle(day + time.Hour)
			require.EqualValues(t, 768, c.apply(), "%+v", c.decide())
			c.idle(30 * day)
			require.EqualValues(t, 768, c.apply())
		})
	}
}

// A lower request under the same limit can cause an eviction, but no OOM kill.
func TestBurstableDatabaseKeepsItsLimitAndGetsItsRequestBackAfterAnEviction(t *testing.T) {
	for name, test := range map[string]struct {
		happens        func(*container)
		request, limit int64
	}{
		"nothing": {func(*container) {}, 640, 4096},
		// A limit that is above its request stays so, by at least one step.
		"eviction": {func(c *container) { c.addIncident(recommender.IncidentEviction, "", 700*mib) }, 4096, 4096 + 64},
		// The limit becomes 1.2 times the one that it hit, and the request rises by the same factor. Both are rounded up.
		"kill": {(*container).kill, 832, 4928},
	} {
		t.Run(name, func(t *testing.T) {
			c := newBurstableDatabase(4096, 512, 0)
			require.EqualValues(t, 4096, c.apply())
			require.Equal(t, 640*mib, c.Current.MemoryBytes, "the peak plus 15 %, rounded up")
			c.idle(20 * time.Hour)
			test.happens(c)
			d := c.decide()
			require.Equal(t, []int64{test.request, test.limit}, []int64{d.Target.MemoryBytes / mib, d.TargetLimits.MemoryBytes / mib}, reasons(d))
		})
	}
}

func TestProbationLastsUntilAReplicaHasStartedAndRunForADay(t *testing.T) {
	for name, test := range map[string]struct {
		starts   []time.Duration // after the scale-down
		fails    time.Duration
		outside  bool // of Kubernetes
		reverted bool
	}{
		"first restart after a week":   {nil, 7 * day, false, true},
		"first restart after 2 months": {[]time.Duration{60*day - 2*time.Hour}, 60 * day, false, true},
		"started before the resize":    {[]time.Duration{-time.Hour, 10 * time.Minute}, 7 * day, false, true},
		"replaced for the scale-down":  {[]time.Duration{25 * time.Minute}, 35 * day, false, false},
		"tried long ago":               {[]time.Duration{3 * day, 30 * day}, 30 * day, false, false},
		"nobody reports starts":        {nil, 7 * day, true, true},
	} {
		t.Run(name, func(t *testing.T) {
			c := newDatabase(8192, 1536, 0)
			c.Pods.Known = !test.outside
			require.EqualValues(t, 1792, c.apply())
			for _, after := range test.starts {
				c.Starts = append(c.Starts, c.Now.Add(after))
			}
			c.idle(test.fails)
			c.addIncident(recommender.IncidentCrash, "a", 0)
			c.wait(10 * time.Second)
			c.addIncident(recommender.IncidentCrash, "a", 0)
			d := c.decide()
			require.Equal(t, test.reverted, d.IsRescue(), "%+v", d)
			require.Equal(t, test.reverted, c.apply() == 8192)
			c.idle(7 * day)
			require.Equal(t, test.reverted, c.apply() == 8192, "the verdict stays")
		})
	}
}

func TestARaiseThatWasNotUsedOrDidNotHelpLeavesNoFloor(t *testing.T) {
	for name, test := range map[string]struct {
		cacheAfter int64
		goesOn     bool
		want       int64
	}{
		"used":         {1200, false, 1536},
		"not used":     {900, false, 1216},
		"did not help": {1436, true, 128},
	} {
		t.Run(name, func(t *testing.T) {
			c := newDatabase(1024, 100, 924)
			c.thrash(900)
			require.EqualValues(t, 1536, c.apply())
			c.idle(slot)
			c.Usage[len(c.Usage)-1].CacheBytes = test.cacheAfter * mib
			if test.goesOn {
				c.thrash(900)
				require.EqualValues(t, 2048, c.apply())
				c.idle(time.Minute)
				c.thrash(900)
				c.policy.PageCache = recommender.PageCacheIgnore // so that only thrashing could keep the memory
			}
			c.idle(day)
			require.Equal(t, test.want, c.apply(), "%+v", c.decide())
		})
	}
}

func TestDirectReadsNameTheSettingAndKeepMemory(t *testing.T) {
	c := newDatabase(512, 125, 0)
	c.report(recommender.Setting{Bytes: 32 * mib})
	c.Incidents = []recommender.Incident{{Kind: recommender.IncidentDirectReads, Time: c.Now, LostPercent: 44}}
	d := c.decide()
	require.Equal(t, recommender.StateLimited, d.State)
	require.Equal(t, d.Current, d.Target)
	require.Contains(t, reasons(d), "it lost 44 % of its time")
	require.Contains(t, reasons(d), "`maxmemory` is 32 MiB: raise that")
	c.idle(2 * time.Hour)
	require.Less(t, c.apply(), int64(512))
}

func TestWhatTheSourceOfUsageLacksCountsBesideTheLabels(t *testing.T) {
	c := newDatabase(4096, 512, 2560)
	c.setCPU(2000)
	c.Pods.Stateful = false
	require.Equal(t, "100m CPU, 640Mi, 3 replicas", c.decide().Target.String())
	c.addIncident(recommender.IncidentSharedUnknown, "", 0)
	c.addIncident(recommender.IncidentThrottlingUnknown, "", 0)
	require.Equal(t, "2 CPU, 4Gi, 3 replicas", c.decide().Target.String())
}

func TestOldCrashLoopIsNotBlamedOnAScaleDown(t *testing.T) {
	c := newDatabase(4096, 512, 0)
	for i := range 6 {
		c.idle(time.Hour)
		c.addIncident(recommender.IncidentCrash, "a", 0)
		if i == 2 {
			c.set(1024, 1024, recommender.OriginOwner)
		}
	}
	require.EqualValues(t, 1024, c.apply())
}

func TestThrottlingOnProbationBringsTheCPULimitBack(t *testing.T) {
	c := newDatabase(640, 512, 0)
	c.setCPU(4000)
	c.Pods.SlowCPUResize = true
	throttle(&c.History, 0, 0)
	cpu := func() int64 { c.apply(); return c.Limits.CPUMillis }
	require.EqualValues(t, 100, cpu())
	c.idle(3 * time.Hour)
	throttle(&c.History, 1, 300)
	require.EqualValues(t, 4000, cpu())
	c.idle(slot)
	c.Usage[len(c.Usage)-1].ThrottledSeconds = 0
	for range 7 {
		c.idle(day)
		require.EqualValues(t, 4000, cpu(), "%+v", c.decide())
	}
	c.idle(day - time.Hour)
	require.EqualValues(t, 4000, cpu(), "%+v", c.decide())
	for range 20 {
		c.idle(day)
		require.EqualValues(t, 120, cpu(), "%+v", c.decide())
	}
}

func TestReportedHeapKeepsTheFloorOfAShareAtItsMaximum(t *testing.T) {
	now := time.Now()
	reported := recommender.Setting{Time: now, LastSeen: now, Bytes: 5120 * mib, FloorBytes: 6528 * mib, LimitBytes: 32768 * mib, FromEngine: true}
	spec := reported
	spec.FloorBytes, spec.Mode, spec.FromEngine = 9216*mib, recommender.SettingFixed, false
	settings := (&recommender.History{Now: now, Settings: []recommender.Setting{spec, reported}}).EffectiveSettings()
	require.Len(t, settings, 1)
	require.Equal(t, recommender.SettingFixed, settings[0].Mode)
	require.Equal(t, spec.FloorBytes, settings[0].FloorBytes)
}
