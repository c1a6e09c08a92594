package backtest_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/backtest"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func TestForkCountsTheKillsThatWouldHaveHappened(t *testing.T) {
	const gib = 1 << 30
	at := time.Date(2026, 5, 3, 0, 0, 0, 0, time.UTC)
	crashLoop := func(h *recommender.History) {
		for minute := range 5 {
			h.Signals = append(h.Signals, recommender.Signal{Time: at.Add(time.Hour + time.Duration(minute)*time.Minute), Kill: true, MemoryBytes: 1})
		}
	}
	peak := func(bytes int64) func(*recommender.History) {
		return func(h *recommender.History) { h.Usage[len(h.Usage)-5].MemoryBytes = bytes }
	}
	limit := func(bytes int64) size.Limits { return size.Limits{Known: true, MemoryBytes: bytes} }
	guaranteed := size.Limits{Known: true, CPUMillis: 150, MemoryBytes: 4 * gib}
	for _, test := range []struct {
		name              string
		limits            size.Limits
		minimum           int64
		happens           func(*recommender.History)
		actual, simulated int64
	}{
		{"the first raise ends a crash loop", limit(4 * gib), 4 * gib, crashLoop, 5, 1},
		{"a lower limit is first reverted", guaranteed, 0, crashLoop, 5, 2},
		{"a higher limit prevents it", limit(4 * gib), 5 * gib, crashLoop, 5, 0},
		{"a peak exceeds the lowered limit", guaranteed, 0, peak(3 * gib), 0, 1},
		{"a limit that equals the request stays", limit(4 * gib), 0, peak(3 * gib), 0, 0},
		{"a limit above the request stays", limit(8 * gib), 0, peak(6 * gib), 0, 0},
		{"no limit", limit(0), 0, peak(6 * gib), 0, 0},
		{"an unknown limit is evidently higher", size.Limits{}, 0, peak(6 * gib), 0, 0},
		{"an autoscaler adds replicas", limit(4 * gib), 0, func(h *recommender.History) {
			h.Current.Replicas = 9
			h.Changes = append(h.Changes, recommender.Change{Time: at.Add(time.Hour), Size: h.Current, Limits: h.Limits})
		}, 0, 0},
	} {
		t.Run(test.name, func(t *testing.T) {
			h := &recommender.History{Now: at.Add(4 * time.Hour), Current: size.Size{MemoryBytes: 4 * gib, Replicas: 2}, Limits: test.limits}
			h.Current.CPUMillis = test.limits.CPUMillis
			h.Changes = []recommender.Change{{Time: at.AddDate(0, 0, -5), Size: h.Current, Limits: h.Limits}}
			for start := h.Changes[0].Time.Unix(); start < h.Now.Unix(); start += 600 {
				h.Usage = append(h.Usage, recommender.Slot{Start: start, CPUMillis: 100, CPUReplicas: 2, MemoryBytes: gib, MemoryReplicas: 2})
			}
			test.happens(h)
			p := *policy.Default().ForMain("", "", nil)
			p.Min.MemoryBytes = test.minimum
			fork := backtest.Fork{Past: h, At: at}

			ctx, cancel := context.WithCancel(t.Context())
			simulated, err := fork.Play(ctx, &p)
			cancel()
			require.NoError(t, err)
			require.Equal(t, []int64{test.actual, test.simulated}, []int64{fork.Actual().Kills, simulated.Kills})
			require.InDelta(t, fork.Actual().Days, simulated.Days, 0)
			require.Equal(t, test.limits != guaranteed, simulated.CPUSlack == nil, "only a Guaranteed pod has a CPU request here")
			_, err = fork.Play(ctx, &p)
			require.ErrorIs(t, err, context.Canceled)
		})
	}
}

func TestForkAnswersTheSurgesThatWouldHaveHappened(t *testing.T) {
	at := time.Date(2026, 5, 3, 0, 0, 0, 0, time.UTC)
	saturated := func(h *recommender.History) {
		h.Incidents = []recommender.Incident{{Kind: recommender.IncidentSaturated, Time: at.Add(time.Hour), CPUMillis: 4000}}
	}
	for name, test := range map[string]struct {
		minimum       size.Size
		happens       func(*recommender.History)
		during, after int64
	}{
		"a signal recurs":                 {size.Size{CPUMillis: 4000}, saturated, 8000, 4000},
		"more memory does not prevent it": {size.Size{CPUMillis: 4000, MemoryBytes: 8 * gib}, saturated, 8000, 4000},
		"a higher limit does":             {size.Size{CPUMillis: 5000}, saturated, 5000, 5000},
		"usage exceeds the lowered limit": {size.Size{}, func(h *recommender.History) { h.Since(at.Add(time.Hour))[0].CPUMillis = 2000 }, 4000, 1250},
	} {
		t.Run(name, func(t *testing.T) {
			h := &recommender.History{Now: at.Add(4 * time.Hour), Current: size.Size{CPUMillis: 4000, MemoryBytes: 4 * gib, Replicas: 1}}
			h.Limits = size.Limits{Known: true, CPUMillis: 4000, MemoryBytes: 4 * gib}
			h.Changes = []recommender.Change{{Time: at.AddDate(0, 0, -9), Size: h.Current, Limits: h.Limits}}
			for start := h.Changes[0].Time.Unix(); start < h.Now.Unix(); start += 600 {
				h.Usage = append(h.Usage, recommender.Slot{
					Start: start, CPUMillis: 1000, CPUReplicas: 1, MemoryBytes: 3 * gib, MemoryReplicas: 1, ThrottlingKnown: true,
				})
			}
			test.happens(h)
			p := *policy.Default().ForMain("", "", nil)
			p.Min = test.minimum
			result, err := backtest.Fork{Past: h, At: at}.Play(t.Context(), &p)
			require.NoError(t, err)
			points := result.Track.Points
			require.Equal(t, []int64{test.during, test.after}, []int64{points[6].Limits.CPUMillis, points[23].Limits.CPUMillis}, result.Track.Changes)
		})
	}
}
