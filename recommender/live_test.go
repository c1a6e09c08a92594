package recommender_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func TestLiveFollowsTheLoadAndSizesMemoryAsBalanced(t *testing.T) {
	live, balanced := newService(shipped(t, "live"), has(4, 16, 2)), newService(shipped(t, "balanced"), has(4, 16, 2))
	for _, s := range []*service{live, balanced} {
		s.history.Limits.Known, s.history.Changes[0].Limits.Known = true, true // It has none, so usage at the request is no shortage.
	}
	for hour := range 5 * 24 {
		load := []int64{500, 500, 500, 1000, 2000, 3000}[hour%6] // twelve raises and four scale-downs a day
		for _, s := range []*service{live, balanced} {
			s.live(time.Hour, func(size.Size, time.Duration) (int64, int64) { return load, 4 * gib })
		}
		if hour > 24 && hour%6 > 0 {
			const meanLoad = 1250 // In a lull, the request goes a third of the way up to it.
			require.Greater(t, live.history.Current.CPUMillis, load, "hour %d", hour)
			require.Less(t, live.history.Current.CPUMillis, max(load, (2*load+meanLoad)/3)*15/10, "hour %d", hour)
		}
		require.Equal(t, balanced.history.Current.MemoryBytes, live.history.Current.MemoryBytes, "hour %d", hour)
	}
	require.Less(t, live.history.Current.MemoryBytes, 6*gib)
}

func TestOnlyARescueOrAMoveRestartsAPodThatFollowsTheLoad(t *testing.T) {
	sidecar := *shipped(t, "balanced")
	sidecar.MainFollowsLoad = true
	for name, p := range map[string]recommender.Policy{"live": *shipped(t, "live"), "burstable": *shipped(t, "burstable"), "its sidecar": sidecar} {
		for _, allowed := range []recommender.Disruption{recommender.DisruptionNone, recommender.DisruptionRolling} {
			h := steady(has(4, 8, 2), 1000, 2*gib)
			p.Disruption = allowed
			d := recommender.Decide(&p, h)
			require.True(t, d.Changes(), name)
			require.Equal(t, []any{recommender.DisruptionNone, allowed}, []any{d.Disruption, d.PolicyDisruption}, name)

			kills(h, 8*gib, 1)
			d = recommender.Decide(&p, h)
			require.True(t, d.IsRescue(), name)
			require.Equal(t, []any{allowed, allowed}, []any{d.Disruption, d.PolicyDisruption}, name)
		}
	}
}

func TestOnlyALiveCPURequestPassesTheBrake(t *testing.T) {
	for name, test := range map[string]struct {
		rule      string
		limits    size.Limits
		throttled int32
		passes    bool
	}{
		"no limit":                   {"live", size.Limits{Known: true}, 0, true},
		"a limit that stays":         {"live", size.Limits{Known: true, CPUMillis: 8000}, 0, true},
		"a limit that would fall":    {"live", size.Limits{Known: true, CPUMillis: 4000}, 0, false},
		"unknown limits":             {"live", size.Limits{}, 0, true},
		"unknown limits, throttling": {"live", size.Limits{}, 5, false},
		"another profile":            {"balanced", size.Limits{Known: true}, 0, false},
	} {
		h, p := steady(has(4, 8, 2), 1000, 2*gib), shipped(t, test.rule)
		h.Limits, h.Changes[0].Limits = test.limits, test.limits
		throttle(h, 1, test.throttled)
		d, held := recommender.Decide(p, h), recommender.Decide(p, h)

		d.Brake(p, recommender.Reason{Code: "BRAKE"})
		held.Hold(recommender.Reason{Code: "HOLD"})

		require.Equal(t, test.passes, d.Target.CPUMillis < 4000, name)
		require.Equal(t, []any{8 * gib, test.limits, false}, []any{d.Target.MemoryBytes, d.TargetLimits, d.NeedsBrake()}, name)
		require.Equal(t, h.Current, held.Target, name)
	}
}

func TestLiveDoesNotRaiseTwiceForTheSameThrottling(t *testing.T) {
	h := steady(has(1, 1, 1), 850, gib*9/10)
	resized(h, has(1, 1, 1), map[time.Duration]size.Size{3 * time.Minute: has(2, 1, 1)})
	throttle(h, 2, 400)
	require.EqualValues(t, 2000, recommender.Decide(shipped(t, "live"), guaranteed(h)).Target.CPUMillis)
}
