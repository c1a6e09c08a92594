package prometheus_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/prometheustest"
	"github.com/tidemark-project/tidemark/recommender"
)

// Each service uses 0.4 cores. In every fifth scrape, its counters are a little below those of the scrape before. When they catch up, two
// scrapes' worth seems to be used in one, which a container can do.
func TestCounterThatStepsBackIsNoPeakInTheHistory(t *testing.T) {
	t.Parallel()
	for name, scrape := range map[string]time.Duration{"frequent scrapes": 30 * time.Second, "rare scrapes": 2 * time.Minute} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			stepsBack := func(w *workload) {
				w.UsedCPU, w.MeasureEvery = 0.4, scrape
				w.Started = time.Now().Add(-36 * time.Hour)
				w.At = func(w *workload, now time.Time) {
					if now.Unix()/int64(scrape.Seconds())%5 == 0 && time.Since(now) > 30*time.Minute {
						w.CounterLag = scrape + time.Second
					}
				}
			}
			limited := database("limited", stepsBack, func(w *workload) { w.CPULimit, w.ThrottledPeriods = 2, 0.1 })
			s := newSite(t)
			s.start(prometheustest.Start(t, prometheustest.NewCluster(limited, database("free", stepsBack)), prometheustest.Config{History: 2 * time.Hour}).URL)
			s.awaitServices("shop/limited", "shop/free")
			for _, service := range []string{"shop/limited", "shop/free"} {
				for _, slot := range s.history(service).Usage[1:8] {
					assert.InDelta(t, 400, slot.CPUMillis, 120, service)
					assert.InDelta(t, 400, slot.CPUTotalMillis, 120, service)
					assert.InDelta(t, 600, slot.CPUPeakMillis, 210, service)
					assert.Less(t, slot.ThrottledSeconds, int32(10), service)
				}
			}
		})
	}
}

func TestCounterOfAYoungContainerThatStepsBackDoesNotMultiplyTheLoad(t *testing.T) {
	t.Parallel()
	slot := time.Now().Truncate(recommender.SlotLength).Add(-time.Hour)
	cluster := prometheustest.NewCluster(database("young", func(w *workload) {
		w.UsedCPU, w.Started = 0.4, slot.Add(-5*time.Minute)
		w.At = func(w *workload, now time.Time) {
			if now.Before(w.Started) {
				w.Replicas = 0
			} else if now.After(slot.Add(8 * time.Minute)) {
				w.CounterLag = 31 * time.Second
			}
		}
	}))
	s := newSite(t)
	s.start(prometheustest.Start(t, cluster, prometheustest.Config{History: 2 * time.Hour}).URL)
	s.awaitServices("shop/young")
	require.InDelta(t, 400, s.history("shop/young").Since(slot)[0].CPUTotalMillis, 40)
}

func TestCounterThatStepsBackNowIsNeitherSampleNorShortage(t *testing.T) {
	t.Parallel()
	cluster := prometheustest.NewCluster(database("web", func(w *workload) {
		w.CPU, w.UsedCPU, w.Stalled, w.Started = 0.3, 0.4, 0.01, time.Now().Add(-36*time.Hour)
	}))
	s := newSite(t)
	s.start(prometheustest.Start(t, cluster, prometheustest.Config{}).URL)
	s.awaitServices("shop/web")
	s.awaitRounds("shop/web")

	// The counters step back in every scrape, so that each read of the source sees it.
	began := time.Now()
	cluster.Change(0, func(w *workload) {
		w.At = func(w *workload, now time.Time) { w.CounterLag = now.Sub(began) * 11 / 10 }
	})
	s.awaitRounds("shop/web")
	s.awaitRounds("shop/web")

	assert.Less(t, slices.Max(s.samples("shop/web", model.MetricCPU, time.Time{})), 0.5)
	assert.Empty(t, s.samples("shop/web", model.MetricCPUPressure, time.Time{}))
	assert.Empty(t, s.cpuSignals("shop/web"))
}
