package recommender_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// bursting returns a service under the profile burstable with a request of 2 GiB and a limit of 4 GiB.
func bursting(t *testing.T) *service {
	s := newService(shipped(t, "burstable"), has(1, 2, 1))
	s.history.Limits = size.Limits{Known: true, MemoryBytes: 4 * gib}
	s.history.Changes[0].Limits = s.history.Limits
	return s
}

// burst is like live, but applies limits too, and decides after each slot. Use is cut at the limit, and depends on that.
func (s *service) burst(t require.TestingT, length time.Duration, use func(limit int64) recommender.Slot) {
	h := s.history
	for end := h.Now.Add(length); h.Now.Before(end); {
		next := use(h.Limits.MemoryBytes)
		next.Start, next.CPUMillis, next.CPUTotalMillis, next.CPUReplicas, next.MemoryReplicas = h.Now.Unix(), 800, 800, 1, 1
		next.MemoryBytes = min(next.MemoryBytes, h.Limits.MemoryBytes)
		h.Usage, h.Now = append(h.Since(h.Now.Add(-recommender.Window)), next), h.Now.Add(slot)
		d := recommender.Decide(s.policy, h)
		require.GreaterOrEqual(t, d.TargetLimits.MemoryBytes, h.Limits.MemoryBytes, "the limit only rises")
		require.Less(t, d.Target.MemoryBytes, d.TargetLimits.MemoryBytes, "the pod stays in its QoS class")
		if d.Target != h.Current {
			h.Limits = d.TargetLimits
			s.resize(d.Target)
		}
	}
}

func resident(bytes int64) func(int64) recommender.Slot {
	return func(int64) recommender.Slot { return recommender.Slot{MemoryBytes: bytes} }
}

func TestBurstableRequestFollowsUsageUnderALimitThatRemembersThePeak(t *testing.T) {
	s := bursting(t)
	s.burst(t, 4*day, resident(gib))
	require.InEpsilon(t, 1.05*float64(gib), s.history.Current.MemoryBytes, 0.02)

	s.burst(t, 2*slot, resident(7*gib/2))
	require.InEpsilon(t, 1.5*3.5*float64(gib), s.history.Limits.MemoryBytes, 0.01)
	require.Greater(t, s.history.Current.MemoryBytes, 7*gib/2)

	s.burst(t, 25*time.Hour, resident(gib))
	require.InEpsilon(t, 1.05*float64(gib), s.history.Current.MemoryBytes, 0.02)
	require.Equal(t, recommender.DisruptionNone, recommender.Decide(s.policy, s.history).Disruption)
}

func TestBurstableLimitDoesNotChaseACache(t *testing.T) {
	testenv.Slow(t)
	rapid.Check(t, func(rt *rapid.T) {
		s, used := bursting(t), 0.0
		share, speed := rapid.Float64Range(0.5, 1).Draw(rt, "share of the limit"), rapid.SampledFrom([]float64{1, 0.1, 0.01}).Draw(rt, "speed")
		s.history.Changes[0].Time = noon.Add(-30 * day)
		fill := func(limit int64) recommender.Slot {
			used += speed * (share*float64(limit) - used)
			return recommender.Slot{MemoryBytes: int64(used)}
		}
		for range 24 { // It is left alone for most of each half day, which makes the test quick.
			s.burst(rt, 2*time.Hour, fill)
			s.idle(10*time.Hour, fill)
		}
		require.LessOrEqual(rt, s.history.Limits.MemoryBytes, 8*gib)
	})
}

// idle is like burst without decisions.
func (s *service) idle(length time.Duration, use func(limit int64) recommender.Slot) {
	h := s.history
	for end := h.Now.Add(length); h.Now.Before(end); h.Now = h.Now.Add(slot) {
		h.Usage = append(h.Usage, recommender.Slot{Start: h.Now.Unix(), MemoryBytes: use(h.Limits.MemoryBytes).MemoryBytes, MemoryReplicas: 1})
	}
}

func TestBurstableLimitStopsGrowingForACacheAndFollowsRealGrowth(t *testing.T) {
	cache := bursting(t)
	fill := func(limit int64) recommender.Slot { return recommender.Slot{MemoryBytes: limit * 9 / 10} }
	cache.burst(t, day, fill)
	changes := len(cache.history.Changes)
	cache.burst(t, 20*day, fill)
	require.Len(t, cache.history.Changes, changes)

	growing, used := bursting(t), float64(2*gib)
	growing.burst(t, 30*day, func(limit int64) recommender.Slot {
		used *= 1.0004 // 6 % a day
		require.Less(t, used, 0.85*float64(limit))
		return recommender.Slot{MemoryBytes: int64(used)}
	})
}

func TestBurstableKeepsWhatADatabaseNeeds(t *testing.T) {
	for name, prepare := range map[string]func(*recommender.History) (cache int64){
		"page cache": func(h *recommender.History) int64 { h.Pods.Stateful = true; return 2 * gib },
		"setting": func(h *recommender.History) int64 {
			h.Settings = []recommender.Setting{{Time: noon, LastSeen: noon.Add(4 * day), Engine: "MySQL", Name: "pool", Bytes: 2 * gib, Mode: recommender.SettingFixed}}
			return 0
		},
	} {
		s := bursting(t)
		cache := prepare(s.history)
		s.burst(t, 4*day, func(int64) recommender.Slot {
			return recommender.Slot{MemoryBytes: gib / 4, CacheBytes: cache, CacheKnown: true}
		})
		require.Equal(t, 2*gib, s.history.Current.MemoryBytes, name)
	}
}

func TestBurstableRevertsARequestThatWasEvicted(t *testing.T) {
	s := bursting(t)
	s.burst(t, day+time.Hour, resident(gib))
	require.Less(t, s.history.Current.MemoryBytes, 2*gib)
	s.history.Incidents = []recommender.Incident{{Kind: recommender.IncidentEviction, Time: s.history.Now, MemoryBytes: 3 * gib / 2}}
	s.burst(t, 2*day, resident(gib))
	require.Equal(t, 2*gib, s.history.Current.MemoryBytes)
}

func TestBurstableIsLiveWithoutALimitThatProtects(t *testing.T) {
	for why, limits := range map[string]size.Limits{
		"Guaranteed": {Known: true, CPUMillis: 4000, MemoryBytes: 8 * gib}, "no source has reported": {}, "limits: ratio": {Known: true, MemoryBytes: 16 * gib},
	} {
		h := steady(has(4, 8, 2), 1000, 2*gib)
		h.Limits, h.Changes[0].Limits, h.Usage[0].MemoryBytes = limits, limits, 4*gib
		burstable, live := *shipped(t, "burstable"), *shipped(t, "live")
		if why == "limits: ratio" {
			burstable.Limits, live.Limits = recommender.LimitsRatio, recommender.LimitsRatio
		}
		got, want := recommender.Decide(&burstable, h), recommender.Decide(&live, h)
		require.Equal(t, []any{want.Target, want.TargetLimits}, []any{got.Target, got.TargetLimits}, why)
		require.Contains(t, got.Reasons[len(got.Reasons)-1].Message, why)
	}
}

func TestSpikeAfterARaiseIsNoCacheUnlessItRepeats(t *testing.T) {
	s := newService(shipped(t, "balanced"), has(1, 4, 1))
	spike := func() int64 {
		s.live(12*time.Hour, func(size.Size, time.Duration) (int64, int64) { return 800, 2 * gib })
		s.live(slot, func(had size.Size, _ time.Duration) (int64, int64) { return 800, had.MemoryBytes })
		s.live(110*time.Minute, func(size.Size, time.Duration) (int64, int64) { return 800, 2 * gib })
		return s.history.Current.MemoryBytes
	}
	first, second := spike(), spike()
	require.Greater(t, second, first)
	for range 10 {
		require.Equal(t, second, spike())
	}
}

func TestBurstableLimitDoesNotChaseAWeeklyJob(t *testing.T) {
	s := bursting(t)
	for range 8 {
		s.idle(7*day-time.Hour, resident(gib))
		s.burst(t, time.Hour, func(limit int64) recommender.Slot { return recommender.Slot{MemoryBytes: limit * 9 / 10} })
	}
	require.Equal(t, 8*gib, s.history.Limits.MemoryBytes)
}

func TestBurstableIsLiveUnderAnAgentThatKeepsTheRatio(t *testing.T) {
	s := bursting(t)
	s.idle(4*day, resident(gib/2))
	s.history.Limits.MemoryBytes = 2 * gib
	s.resize(has(1, 1, 1))
	require.Contains(t, reasonCodes(recommender.Decide(s.policy, s.history)), "NOT_BURSTABLE")
}
