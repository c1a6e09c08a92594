package twowindow_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/rules/twowindow"
	"github.com/tidemark-project/tidemark/recommender/size"
)

const (
	gib = int64(1 << 30)
	day = 24 * time.Hour
)

var noon = time.Date(2026, 5, 3, 12, 0, 0, 0, time.UTC)

// history returns 40 hours of use. CPU is what it was 5 hours ago, 2 hours ago and in the last 10 minutes; in between
// it is small.
func history(cores float64, early, recent, newest float64) *recommender.History {
	h := &recommender.History{Now: noon, Current: size.Size{CPUMillis: int64(1000 * cores), MemoryBytes: 64 * gib, Replicas: 1}}
	for at := noon.Add(-40 * time.Hour); at.Before(noon); at = at.Add(recommender.SlotLength) {
		use := 0.001
		switch noon.Sub(at) {
		case 5 * time.Hour, 6 * time.Hour: // twice, as one value above what it had may be wrong
			use = early
		case 2 * time.Hour, 1 * time.Hour:
			use = recent
		case recommender.SlotLength:
			use = newest
		}
		h.Usage = append(h.Usage, recommender.Slot{Start: at.Unix(), CPUMillis: int64(1000 * use), CPUReplicas: 1, MemoryBytes: 10 * gib, MemoryReplicas: 1})
	}
	return h
}

func TestCPUAsPublished(t *testing.T) {
	for name, test := range map[string]struct {
		cores, early, recent, newest float64
		want                         float64
	}{
		"low end of the band":                {16, 0, 6, 0, 16},
		"high end of the band":               {16, 0, 12, 0, 16},
		"above the band":                     {16, 0, 12.01, 0, 22.65},
		"below the band":                     {16, 0, 5.99, 0, 11.30},
		"the example of the documentation":   {4, 0, 3.8, 0, 7.17},
		"a rise":                             {100, 0, 80, 0, 150.85},
		"another rise":                       {150.8, 0, 120, 0, 226.27},
		"and back":                           {226.3, 0, 80, 0, 150.85},
		"up, up: the longer-term peak":       {8, 48, 12, 0, 90.51},
		"up, none: recent use fits":          {8, 48, 4, 0, 8},
		"up, down, not rising: down":         {8, 48, 2, 0, 3.78},
		"up, down, rising: up":               {8, 48, 0, 2, 90.51},
		"none, none":                         {8, 5, 4, 0, 8},
		"none, down, not rising: down":       {8, 5, 2, 0, 3.78},
		"none, down, rising: stay":           {8, 5, 0, 2, 8},
		"down, down: what recent use allows": {8, 2.5, 1, 0, 1.89},
	} {
		t.Run(name, func(t *testing.T) {
			need := twowindow.Default().Need(history(test.cores, test.early, test.recent, test.newest))
			require.InDelta(t, 1000*test.want, need.Size.CPUMillis, 10, "%+v", need)
		})
	}
}

func TestStoppedServiceShrinksToItsLongerTermPeak(t *testing.T) {
	h := history(8, 2, 0, 0)
	h.Usage = h.Usage[:len(h.Usage)-18]
	require.InDelta(t, 3772, twowindow.Default().Need(h).Size.CPUMillis, 1)
}

func TestServiceThatHasJustGrownToAnOldPeakStays(t *testing.T) {
	h := history(90.51, 48, 12, 0)
	h.Changes = []recommender.Change{{Time: noon.Add(-day), Size: size.Size{CPUMillis: 8000}}, {Time: noon.Add(-time.Hour), Size: h.Current}}
	require.Equal(t, h.Current.CPUMillis, twowindow.Default().Need(h).Size.CPUMillis)

	h.Changes[1].Time = noon.Add(-4 * time.Hour)
	require.InDelta(t, 22_630, twowindow.Default().Need(h).Size.CPUMillis, 10)
}

func TestMemoryAsPublished(t *testing.T) {
	signal := func(kill bool, had int64) []recommender.Signal {
		return []recommender.Signal{{Time: noon.Add(-time.Hour), Kill: kill, MemoryBytes: had * gib}}
	}
	for name, test := range map[string]struct {
		usual   int64
		signals []recommender.Signal
		want    float64
	}{
		"stable":                     {11, nil, 15},
		"spiky":                      {4, nil, 13.2},
		"refused requests":           {11, signal(false, 12), 18},
		"killed with 14 GiB":         {11, signal(true, 14), 21},
		"killed more than 30 h ago ": {11, []recommender.Signal{{Time: noon.Add(-31 * time.Hour), Kill: true, MemoryBytes: 14 * gib}}, 15},
	} {
		t.Run(name, func(t *testing.T) {
			h := history(8, 4, 4, 4)
			h.Current.MemoryBytes = 14 * gib
			for i := range h.Usage {
				h.Usage[i].MemoryBytes = test.usual * gib
			}
			h.Usage[len(h.Usage)-60].MemoryBytes = 12 * gib
			h.Signals = test.signals
			need := twowindow.Default().Need(h)
			require.InDelta(t, test.want, float64(need.Size.MemoryBytes)/float64(gib), 0.01, "%+v", need)
		})
	}
}
