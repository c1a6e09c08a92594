package recommender_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// older gives a service so many days of the memory usage that it has now, as far as they lie before the Window.
func older(h *recommender.History, days int) {
	h.Changes[0].Time = noon.Add(-time.Duration(days+1) * day)
	for ago := days; ago > 8; ago-- {
		old := h.Usage[0]
		old.Start = noon.Add(-time.Duration(ago) * day).Unix()
		h.OlderUsage = append(h.OlderUsage, old)
	}
}

func TestMemoryCoversThePeakOfItsWindowAndNoOlderOne(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		hours := rapid.SampledFrom([]int{3, 30, 72, 8 * 24, 35 * 24, 90 * 24}).Draw(t, "window")
		rule := rapid.SampledFrom([]string{"usage", "live", "two_window"}).Draw(t, "rule")
		h := steady(has(1, 16, 1), 900, gib)
		older(h, 90)
		age := rapid.SampledFrom([]time.Duration{time.Hour, 5 * time.Hour, 2 * day, 7 * day, 30 * day, 60 * day}).Draw(t, "age of the peak")
		for _, slots := range [][]recommender.Slot{h.OlderUsage, h.Usage} {
			if i := slices.IndexFunc(slots, func(s recommender.Slot) bool { return s.Start == noon.Add(-age).Unix() }); i >= 0 {
				slots[i].MemoryBytes = 6 * gib
			}
		}

		d := recommender.Decide(shipped(t, fmt.Sprintf("{%s: {memory_window: %dh}}", rule, hours)), h)

		want := gib
		if age < time.Duration(hours)*time.Hour {
			want = 6 * gib
		}
		require.True(t, want < d.Target.MemoryBytes && d.Target.MemoryBytes < want*3/2, "%+v", d)
	})
}

func TestLongMemoryWindowWaitsUntilTheHistoryCoversIt(t *testing.T) {
	for days, lowered := range map[int]bool{8: false, 30: false, 34: true} {
		h := steady(has(4, 16, 1), 900, gib)
		older(h, days)
		d := recommender.Decide(shipped(t, "{usage: {memory_window: 35d}}"), h)
		require.Equal(t, lowered, d.Target.MemoryBytes < 16*gib, "%d days: %+v", days, d)
		require.Less(t, d.Target.CPUMillis, int64(4000))
	}
}

func TestShortMemoryWindowFreesMemoryEveryNight(t *testing.T) {
	s := newService(shipped(t, "{two_window: {memory_window: 3h}}"), has(2, 8, 1))
	s.history.Limits.Known, s.history.Changes[0].Limits.Known = true, true
	use := func(size.Size, time.Duration) (int64, int64) {
		if hour := s.history.Now.Hour(); hour >= 9 && hour < 17 {
			return 1000, 6 * gib
		}
		return 1000, gib
	}
	s.live(5*day+12*time.Hour, use)
	for range 5 {
		require.Less(t, s.history.Current.MemoryBytes, 2*gib, "%v", s.history.Changes)
		s.live(12*time.Hour, use)
		require.Greater(t, s.history.Current.MemoryBytes, 6*gib, "%v", s.history.Changes)
		s.live(12*time.Hour, use)
	}
}

func TestShortMemoryWindowDoesNotShrinkACacheWithoutEnd(t *testing.T) {
	for _, window := range []string{"3h", "6h", "30h", "4d"} {
		s := newService(shipped(t, "{usage: {memory_window: "+window+"}}"), has(1, 64, 1))
		s.live(20*day, func(had size.Size, _ time.Duration) (int64, int64) { return 900, had.MemoryBytes / 2 })
		for _, change := range s.history.Changes {
			require.Greater(t, change.Size.MemoryBytes, 32*gib, "%s: %v", window, s.history.Changes)
		}
	}
}
