package whatif

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func TestBacktestOfStoredUsageHasThePeakOfEachSlot(t *testing.T) {
	var h model.History
	for i, peak := range []int64{1000, 0, 300, 1800} {
		h.Usage = append(h.Usage, recommender.Slot{
			Start: 1_800_000_000 + 600*int64(i), CPUMillis: 300, CPUPeakMillis: peak, CPUReplicas: 2, MemoryBytes: 1 << 30, MemoryReplicas: 2,
		})
	}

	replayed := replayable(model.Service{Name: "shop/web", Size: size.Size{CPUMillis: 2000, Replicas: 2}}, &h).Usage()

	require.Len(t, replayed, len(h.Usage))
	for i, slot := range h.Usage {
		got := replayed[i]
		require.Equal(t, []int64{slot.Start, 300, max(300, slot.CPUPeakMillis), 1 << 30}, []int64{got.Start, got.CPUMillis, got.CPUPeakMillis, got.MemoryBytes})
	}
}

func TestBacktestOfStoredUsageHasNoImpossiblePeak(t *testing.T) {
	var h model.History
	h.Usage = []recommender.Slot{{Start: 1_800_000_000, CPUMillis: 300, CPUPeakMillis: 900_000, CPUReplicas: 1}}

	replayed := replayable(model.Service{Name: "shop/web"}, &h).Usage()

	require.EqualValues(t, 300, replayed[0].CPUPeakMillis)
}
