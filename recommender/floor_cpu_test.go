package recommender_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// defaultsWith returns the built-in policy with some fields, written as in a file.
func defaultsWith(t require.TestingT, fields string) *recommender.Policy {
	set, err := policy.Parse("policy.yaml", []byte("defaults: {"+fields+"}"), "")
	require.NoError(t, err)
	return set.ForMain("", "", nil)
}

// shipped returns the built-in policy with a rule.
func shipped(t require.TestingT, rule string) *recommender.Policy {
	return defaultsWith(t, "rule: "+rule)
}

// throttle makes throttling known, and sets it in the last slots.
func throttle(h *recommender.History, slots int, seconds int32) {
	for i := range h.Usage {
		h.Usage[i].ThrottlingKnown = true
		if i >= len(h.Usage)-slots {
			h.Usage[i].ThrottledSeconds = seconds
		}
	}
}

func TestOneThrottledSlotRaisesCPUOnceTheStartIsOver(t *testing.T) {
	type sizes = map[time.Duration]size.Size
	one := has(1, 1, 1)
	for name, test := range map[string]struct {
		happens func(h *recommender.History)
		want    int64
		step    string
	}{
		"the last slot":    {func(h *recommender.History) { throttle(h, 1, 400) }, 2000, "throttled for 400 s"},
		"only a little":    {func(h *recommender.History) { throttle(h, 1, 60) }, 1000, "throttled for 60 s"},
		"the running slot": {func(h *recommender.History) { throttle(h, 1, 200); h.Now = noon.Add(-5 * time.Minute) }, 2000, "throttled for 200 s"},
		"while it starts": {func(h *recommender.History) {
			h.Changes[0].Time, h.Usage = noon.Add(-20*time.Minute), h.Since(noon.Add(-20*time.Minute))
			throttle(h, 2, 500)
		}, 1000, "while a replica was starting"},
		"after a release": {func(h *recommender.History) {
			throttle(h, 2, 500)
			h.Usage[len(h.Usage)-2].Starting, h.Usage[len(h.Usage)-1].Starting = true, true
		}, 1000, "while a replica was starting"},
		"ever since it started": {func(h *recommender.History) {
			h.Changes[0].Time, h.Usage = noon.Add(-40*time.Minute), h.Since(noon.Add(-40*time.Minute))
			throttle(h, 4, 500)
		}, 2000, "throttled for 500 s"},
		"ever since it started, and again after a kill": {func(h *recommender.History) {
			h.Changes[0].Time, h.Usage = noon.Add(-50*time.Minute), h.Since(noon.Add(-50*time.Minute))
			h.Signals = []recommender.Signal{{Time: noon.Add(-5 * time.Minute), Kill: true, MemoryBytes: gib}}
			throttle(h, 5, 500)
		}, 2000, "throttled for 500 s"},
		"in a long start that a raise has caused": {func(h *recommender.History) {
			resized(h, has(0.5, 1, 1), sizes{40 * time.Minute: one})
			throttle(h, 4, 500)
		}, 1000, "throttled for 500 s"},
		"after a quiet start that a raise has caused": {func(h *recommender.History) {
			resized(h, has(0.5, 1, 1), sizes{40 * time.Minute: one})
			throttle(h, 1, 500)
		}, 2000, "throttled for 500 s"},
		"once, two days ago": {func(h *recommender.History) { throttle(h, 0, 0); h.Usage[6*144].ThrottledSeconds = 400 }, 1000, ""},
		"twice in the week": {func(h *recommender.History) {
			throttle(h, 0, 0)
			h.Usage[144].ThrottledSeconds, h.Usage[6*144].ThrottledSeconds = 400, 400
		}, 2000, "throttled at its CPU limit of 1 core on 1 May"},
	} {
		t.Run(name, func(t *testing.T) {
			h := steady(one, 850, gib*9/10)
			test.happens(h)
			d := recommender.Decide(shipped(t, "balanced"), guaranteed(h))
			require.Equal(t, test.want, d.TargetLimits.CPUMillis, "%+v", d)
			require.Contains(t, fmt.Sprint(d.Steps), test.step)
		})
	}
}

func TestCPULimitStaysAtHalfOfARecurringPeak(t *testing.T) {
	const release = 500 // the slot in which a replica starts
	for name, test := range map[string]struct {
		limit                  int64
		limits                 recommender.LimitsMode
		peaks                  map[int]int64 // by slot
		wantRequest, wantLimit int64
	}{
		"twice":                 {2000, "", map[int]int64{100: 1800, 900: 1700}, 850, 850},
		"once":                  {2000, "", map[int]int64{100: 1800, 101: 1800}, 50, 50},
		"once, in a start":      {2000, "", map[int]int64{release: 1800}, 900, 900},
		"cut off":               {2000, "", map[int]int64{100: 2000, 900: 2000}, 1000, 1000},
		"the limit stays":       {4000, "", map[int]int64{100: 1800, 900: 1800}, 50, 4000},
		"the limit has a ratio": {4000, recommender.LimitsRatio, map[int]int64{100: 1800, 900: 1800}, 450, 900},
		"no limit":              {0, "", map[int]int64{100: 1800, 900: 1800}, 50, 0},
	} {
		for _, rule := range []string{"balanced", "lean", "live", "stable"} {
			h, p := steady(has(2, 1, 1), 15, gib*9/10), *shipped(t, rule)
			h.Limits, p.Limits, p.FineStep = size.Limits{Known: true, CPUMillis: test.limit, MemoryBytes: gib}, test.limits, size.Size{}
			h.Changes[0].Limits = h.Limits
			for i, peak := range test.peaks {
				h.Usage[i].CPUPeakMillis, h.Usage[i].Starting = peak, i == release
			}
			p.Step.CPUMillis = 50 // All rules then give an idle service the same.
			d := recommender.Decide(&p, h)
			require.Equal(t, []int64{test.wantRequest, test.wantLimit}, []int64{d.Target.CPUMillis, d.TargetLimits.CPUMillis}, "%s, %s", name, rule)
		}
	}
}

func TestNeedOfAStartIsKeptUntilTheNextStartHasBeenSeen(t *testing.T) {
	for name, test := range map[string]struct {
		ago      time.Duration // of a start with 1.8 cores
		starting int           // the slot of the window in which a replica starts with 0.4 cores, or -1
		want     int64
	}{
		"a month ago":              {30 * day, -1, 900},
		"it is leaving the window": {8*day + slot, 1, 900},
		"the next has just begun":  {30 * day, 8*144 - 1, 900},
		"the next needed less":     {30 * day, 500, 200},
	} {
		h := guaranteed(steady(has(2, 1, 1), 15, gib*9/10))
		h.OlderStart = []recommender.Slot{
			{Start: noon.Add(-60 * day).Unix(), CPUPeakMillis: 2000, Starting: true}, {Start: noon.Add(-test.ago).Unix(), CPUPeakMillis: 1800, Starting: true},
		}
		if test.starting >= 0 {
			h.Usage[test.starting].Starting, h.Usage[test.starting].CPUPeakMillis = true, 400
		}
		require.Equal(t, test.want, recommender.Decide(shipped(t, "balanced"), h).RecommendedLimits.CPUMillis, name)
	}
}

func TestOneSampleInTheWrongUnitRaisesNoCPU(t *testing.T) {
	for name, test := range map[string]struct {
		profile string
		spoil   func(*recommender.Slot)
	}{
		"in a start":             {"balanced", func(s *recommender.Slot) { s.Starting, s.CPUPeakMillis = true, 900_000 }},
		"in the mean of the day": {"live", func(s *recommender.Slot) { s.CPUMillis = 900_000 }},
	} {
		h := guaranteed(steady(has(2, 1, 1), 900, gib*9/10))
		want := recommender.Decide(shipped(t, test.profile), h)
		test.spoil(&h.Usage[len(h.Usage)-30])
		got := recommender.Decide(shipped(t, test.profile), h)
		require.Equal(t, want.Recommended, got.Recommended, name)
		require.Equal(t, want.RecommendedLimits, got.RecommendedLimits, name)
	}
}

func TestPeaksThatTheLimitCutsOffDoNotHalveItAgain(t *testing.T) {
	s := newService(shipped(t, "balanced"), has(2, 1, 1))
	h := guaranteed(s.history)
	for range 40 {
		h.Usage = append(h.Usage, recommender.Slot{
			Start: h.Now.Unix(), CPUMillis: 15, CPUPeakMillis: min(1800, h.Limits.CPUMillis), CPUReplicas: 1, MemoryBytes: gib * 9 / 10, MemoryReplicas: 1,
		})
		h.Now = h.Now.Add(slot)
		for range 143 {
			s.live(slot, func(size.Size, time.Duration) (int64, int64) { return 15, gib * 9 / 10 })
			guaranteed(h)
		}
	}
	require.EqualValues(t, 900, h.Limits.CPUMillis, "%v", h.Changes)
}
