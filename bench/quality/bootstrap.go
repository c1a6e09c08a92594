package main

import (
	"math/rand/v2"
	"slices"

	"github.com/tidemark-project/tidemark/recommender/backtest"
)

const resamples = 2000

// interval is the 95 % bootstrap interval of a difference, from its lowest to its highest value.
type interval [2]float64

func (i interval) includesZero() bool { return i[0] <= 0 && i[1] >= 0 }

// differences returns how much more a contender has than another, for each measure that was recorded. It draws services with
// replacement, the same ones for both, and always with the same seed.
func differences(r, other *row) map[string]interval {
	found := map[string]interval{}
	if len(r.All) == 0 {
		return found
	}
	for _, m := range measures {
		if m.ofService == nil || !m.appliesTo(r) || !m.appliesTo(other) {
			continue
		}
		random, drawn := rand.New(rand.NewPCG(1, 1)), make([]float64, resamples)
		for i := range drawn {
			var sum, weights float64
			for range r.All {
				pick := random.IntN(len(r.All))
				ours, weight := m.ofService(&r.All[pick])
				theirs, _ := m.ofService(&other.All[pick])
				sum, weights = sum+weight*(ours-theirs), weights+weight
			}
			drawn[i] = sum / max(weights, 1)
		}
		slices.Sort(drawn)
		found[m.key] = interval{drawn[resamples/40], drawn[resamples-1-resamples/40]}
	}
	return found
}

// weighted returns a value of a service with its weight, which is 0 if the value was not recorded.
func weighted(value *float64, weight float64) (float64, float64) {
	if value == nil {
		return 0, 0
	}
	return *value, weight
}

type service = backtest.ServiceResult
