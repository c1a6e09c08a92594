package savings_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/report/savings"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func TestSavingsAreThoseOfAMonthAtEveryHour(t *testing.T) {
	const day = 24 * time.Hour
	begin := time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC)
	between := func(period, length time.Duration, usual, then int64) func(time.Duration) int64 {
		return func(age time.Duration) int64 {
			if age%period < length {
				return then
			}
			return usual
		}
	}
	for name, c := range map[string]struct {
		replicas func(age time.Duration) int64
		from     time.Duration // the first report
		want     float64
	}{
		"constant":            {between(day, 0, 3, 3), 0, 3},
		"nightly job":         {between(day, 30*time.Minute, 0, 1), 2 * day, 1.0 / 48},
		"weekly job":          {between(7*day, 7*time.Hour, 0, 2), 8 * day, 2.0 / 24},
		"autoscaled":          {between(day, 6*time.Hour, 2, 10), 2 * day, 4},
		"scaled up for good":  {between(100*day, 5*day, 10, 3), 5 * day, 10},
		"scaled down to zero": {between(100*day, 5*day, 0, 3), 5 * day, 0},
	} {
		h := &recommender.History{}
		for age := time.Duration(0); age < 20*day; age += 10 * time.Minute {
			h.Now = begin.Add(age)
			if next := (size.Size{CPUMillis: 2000, Replicas: c.replicas(age)}); next != h.Current {
				h.Current, h.Changes = next, append(h.Changes, recommender.Change{Time: h.Now, Size: next})
			}
			if age >= c.from {
				saved := savings.NewTotals(h.Current, size.Size{CPUMillis: 1000, Replicas: h.Current.Replicas}, h.MeanReplicas()).Saved()
				require.InDelta(t, c.want, saved.Cores(), 1e-9, "%s after %s", name, age)
			}
		}
	}
}

func TestRoomOfAnInitContainerIsNotFreed(t *testing.T) {
	cores := func(cores, replicas int32) *tidemarkv1.Size {
		return &tidemarkv1.Size{CpuMillis: 1000 * cores, Replicas: replicas}
	}
	for name, test := range map[string]struct {
		recommended, provisional *tidemarkv1.Size
		meanReplicas             float64
		freed, reserved          float64
	}{
		"a lower request":                 {recommended: cores(1, 2), reserved: 6},
		"a provisional one":               {recommended: cores(4, 2), provisional: cores(1, 2), reserved: 6},
		"a higher one":                    {recommended: cores(5, 2), freed: -2},
		"a replica that goes":             {recommended: cores(1, 1), freed: 4, reserved: 3},
		"replicas that come and go":       {recommended: cores(1, 2), meanReplicas: 5, reserved: 15},
		"more replicas of a smaller size": {recommended: cores(1, 3), freed: -4, reserved: 9},
	} {
		r := &tidemarkv1.Recommendation{Current: cores(4, 2), Recommended: test.recommended, Provisional: test.provisional, MeanReplicas: test.meanReplicas}
		require.InDelta(t, test.freed+test.reserved, savings.EstimatedTotals(r).Freed().Cores(), 1e-9, "%s, without an init container", name)

		r.Labels = map[string]string{labelname.InitFollows: "setup"}
		totals := savings.EstimatedTotals(r)
		require.InDelta(t, test.freed, totals.Freed().Cores(), 1e-9, name)
		require.InDelta(t, test.reserved, totals.Reserved.Cores(), 1e-9, name)
	}
}

func TestReplicasThatAnAutoscalerWouldAddAreNotFreed(t *testing.T) {
	r := &tidemarkv1.Recommendation{
		Current: &tidemarkv1.Size{CpuMillis: 2000, Replicas: 4}, Recommended: &tidemarkv1.Size{CpuMillis: 1000, Replicas: 4}, ReplicaGrowth: 0.5,
	}
	require.InDelta(t, 4*2-6, savings.TotalsOf(r).Freed().Cores(), 1e-9)
	require.Equal(t, size.Size{CPUMillis: 1000, Replicas: 6}, savings.ForNodes(r))
	r.Withheld = []string{"cpu"}
	require.Zero(t, savings.TotalsOf(r).Freed())
	require.Zero(t, savings.ForNodes(r))
}
