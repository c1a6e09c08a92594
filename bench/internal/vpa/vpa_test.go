package vpa

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/backtest"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func at(minute int) time.Time { return time.Unix(int64(60*minute), 0).UTC() }

// steadyPod returns how the Vertical Pod Autoscaler sizes a pod that has used one core and 4 GB for so many days.
func steadyPod(days int) (backtest.Sizing, time.Time) {
	service := &backtest.Service{}
	for minute := 5; minute <= days*1440; minute += 5 {
		service.Samples = append(service.Samples, backtest.Sample{
			Time: at(minute).Unix(), Seconds: 300, CPUMillis: 1000, MemoryBytes: 4e9, CPUKnown: true, MemoryKnown: true,
		})
	}
	return Contender(Percentile, Margin).New(service), at(days * 1440)
}

// The ends of the buckets with the use (they grow by 5 %), and the margin.
var wanted = size.Size{CPUMillis: 1167, MemoryBytes: 4_765_000_000}

func requireTarget(t *testing.T, got size.Size) {
	t.Helper()
	require.InEpsilon(t, wanted.CPUMillis, got.CPUMillis, 0.05)
	require.InEpsilon(t, wanted.MemoryBytes, got.MemoryBytes, 0.05)
}

func TestVPAOutsideOfItsBounds(t *testing.T) {
	for _, cpu := range []int64{400, 4000} {
		sizing, now := steadyPod(8)
		requireTarget(t, sizing(&recommender.History{Now: now, Current: size.Size{CPUMillis: cpu, MemoryBytes: 16e9}}))
	}
}

// After a day the upper bound is twice the estimate.
func TestVPAIsCarefulWithLittleHistory(t *testing.T) {
	sizing, now := steadyPod(1)
	has := size.Size{CPUMillis: wanted.CPUMillis * 18 / 10, MemoryBytes: wanted.MemoryBytes}
	require.Equal(t, has, sizing(&recommender.History{Now: now, Current: has}))
	has.CPUMillis = wanted.CPUMillis * 22 / 10
	requireTarget(t, sizing(&recommender.History{Now: now, Current: has}))
}

func TestVPAKillAddsAFifth(t *testing.T) {
	sizing, now := steadyPod(2)
	h := &recommender.History{Now: now, Current: size.Size{CPUMillis: wanted.CPUMillis, MemoryBytes: 8e9}}
	h.Signals = []recommender.Signal{{Time: now.Add(-time.Second), Kill: true, MemoryBytes: 8e9}}
	got := float64(sizing(h).MemoryBytes)
	require.Greater(t, got, 8e9*1.2*Margin)
	require.Less(t, got, 8e9*1.2*Margin*1.06)
}

func TestPodIsChangedWhenItIsOldAndTheChangesAddUp(t *testing.T) {
	lower, upper := size.Size{}, size.Size{CPUMillis: 9000, MemoryBytes: 9000}
	target := size.Size{CPUMillis: 1050, MemoryBytes: 950}
	has := size.Size{CPUMillis: 1000, MemoryBytes: 1000}
	changes := func(p *pod, minute int) bool {
		return p.changes(&recommender.History{Now: at(minute), Current: has}, target, lower, upper)
	}

	var old pod
	require.False(t, changes(&old, 10))
	require.False(t, changes(&old, 10+719))
	require.True(t, changes(&old, 10+720))

	// A kill soon after the start counts for ten minutes.
	var killed pod
	require.False(t, changes(&killed, 10))
	killed.kill(at(25))
	require.False(t, changes(&killed, 26))
	killed.kill(at(30))
	require.True(t, changes(&killed, 31))
	require.False(t, changes(&killed, 40))
}

func TestPodStaysOldWhenItIsResizedInPlace(t *testing.T) {
	upper := size.Size{CPUMillis: 9000}
	for inPlace, p := range map[bool]*pod{true: {inPlace: true}, false: {}} {
		p.changes(&recommender.History{Now: at(10), Current: size.Size{CPUMillis: 1000}}, upper, size.Size{}, upper)
		require.Equal(t, inPlace, p.changes(&recommender.History{Now: at(800), Current: size.Size{CPUMillis: 2000}}, upper, size.Size{}, upper))
	}
}

func TestVPAIsNotBlindedByAZero(t *testing.T) {
	service := &backtest.Service{}
	for minute := 5; minute <= 3*1440; minute += 5 {
		sample := backtest.Sample{Time: at(minute).Unix(), Seconds: 300, CPUMillis: 1000, MemoryBytes: 4e9, CPUKnown: true, MemoryKnown: true}
		if minute%1440 == 5 {
			sample.MemoryBytes = 0
		}
		service.Samples = append(service.Samples, sample)
	}
	requireTarget(t, Contender(Percentile, Margin).New(service)(&recommender.History{Now: at(3 * 1440), Current: size.Size{CPUMillis: 1, MemoryBytes: 1}}))
}
