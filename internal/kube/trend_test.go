package kube_test

import (
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/kube"
)

// firstSignal measures a container with a limit of 128 MiB every 10 to 20 seconds, as cAdvisor does, for two hours. It returns
// the second of the first signal after some second, or infinity.
func firstSignal(seed uint64, after float64, mebibytes func(second float64) float64) float64 {
	random := rand.New(rand.NewPCG(seed, 0))
	memory := kube.MemoryTrend{Started: time.Unix(0, 0)}
	for second := 1.0; second < 7200; second += 10 + 10*random.Float64() {
		if memory.Add(time.UnixMilli(int64(1000*second)), int64(mebibytes(second)*(1<<20)), 128<<20) == kube.RiskImminent && second > after {
			return second
		}
	}
	return math.Inf(1)
}

func TestGrowthSignalsInTimeForAResize(t *testing.T) {
	for name, mebibytes := range map[string]func(float64) float64{
		"from the start":     func(s float64) float64 { return 8 + s },
		"after a quiet time": func(s float64) float64 { return 60 + 0.75*max(0, s-600) },
		"in bursts":          func(s float64) float64 { return 8 + 4*math.Floor(s/4) },
		"slow leak":          func(s float64) float64 { return 116 + s/500 },
	} {
		for seed := range uint64(200) {
			second := firstSignal(seed, 0, mebibytes)
			require.Less(t, mebibytes(second+15), 128.0, "%s: too late, with the seed %d", name, seed)
			require.Greater(t, mebibytes(second+60), 0.9*128, "%s: too early, with the seed %d", name, seed)
		}
	}
}

func TestHarmlessUsageDoesNotSignal(t *testing.T) {
	for name, test := range map[string]struct {
		after     float64 // the first teeth of a saw look like growth
		mebibytes func(float64) float64
	}{
		"flat near the limit": {0, func(s float64) float64 { return min(12*s, 122+0.5*math.Sin(s)) }},
		"start-up ramp":       {0, func(s float64) float64 { return min(2.5*s, 100) }},
		"warm-up":             {0, func(s float64) float64 { return 105 * (1 - math.Exp(-s/20)) }},
		"one step":            {0, func(s float64) float64 { return 40 + s/7200 + 60*min(1, math.Floor(s/600)) }},
		"saw-tooth":           {600, func(s float64) float64 { return 80 + math.Mod(s, 120)/3 }},
	} {
		for seed := range uint64(200) {
			second := firstSignal(seed, test.after, test.mebibytes)
			require.True(t, math.IsInf(second, 1), "%s: a signal at second %.0f, with the seed %d", name, second, seed)
		}
	}
}
