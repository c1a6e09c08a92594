package model_test

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func TestOnlyImpossibleSpikesOfCPUAreHidden(t *testing.T) {
	slot := func(median, total, peak int64) recommender.Slot {
		return recommender.Slot{CPUMillis: median, CPUTotalMillis: total, CPUPeakMillis: peak, CPUReplicas: 2}
	}
	calm := slot(400, 800, 500)
	for name, test := range map[string]struct {
		limit, earlierLimit int64
		around, odd, want   recommender.Slot
	}{
		"far above the limit":           {2000, 2000, calm, slot(400, 9800, 90_000), slot(400, 800, 0)},
		"above any node":                {0, 0, calm, slot(400, 800, 900_000), slot(400, 800, 0)},
		"in the mean of an import":      {2000, 2000, calm, slot(90_000, 90_400, 900_000), recommender.Slot{}},
		"a burst without a limit":       {0, 0, calm, slot(400, 9800, 90_000), slot(400, 9800, 90_000)},
		"a start with extra CPU":        {2000, 2000, calm, slot(400, 1600, 8000), slot(400, 1600, 8000)},
		"under an earlier, large limit": {2000, 64_000, calm, slot(400, 6800, 60_000), slot(400, 6800, 60_000)},
		"the wrong unit":                {2000, 2000, slot(400_000, 800_000, 0), slot(400_000, 800_000, 500_000), slot(400_000, 800_000, 500_000)},
	} {
		usage := []recommender.Slot{test.around, test.odd, test.around}
		h := &recommender.History{
			Usage: slices.Clone(usage), Limits: size.Limits{Known: true, CPUMillis: test.limit},
			Changes: []recommender.Change{{Limits: size.Limits{Known: true, CPUMillis: test.earlierLimit}}},
		}
		assert.Equal(t, []recommender.Slot{test.around, test.want, test.around}, model.WithoutCPUSpikes(h).Usage, name)
		assert.Equal(t, usage, h.Usage, name)
	}
}
