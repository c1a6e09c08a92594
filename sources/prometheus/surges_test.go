package prometheus_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/prometheustest"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// limited returns a Guaranteed database at 150m, with its active and its throttled periods a second.
func limited(name string, cores, periods, throttled float64) workload {
	return database(name, func(w *workload) {
		w.CPU, w.CPULimit, w.UsedCPU, w.Periods, w.ThrottledPeriods = 0.15, 0.15, cores, periods, throttled
	})
}

func (s *site) cpuSignals(service string) (values []float64) {
	for _, metric := range model.Metrics {
		if metric.IsSurge() {
			values = append(values, s.samples(service, metric.Name, time.Time{})...)
		}
	}
	return values
}

// The rates are those of a PostgreSQL on a real node.
func TestThrottlingIsWallTimeAndOnlyAShortageSignals(t *testing.T) {
	t.Parallel()
	short, late := limited("short-period", 0.012, 1.7, 1), limited("late", 0.005, 0.8, 0.2)
	short.Series = map[string]float64{`container_spec_cpu_period{container="db"}`: 50_000}
	late.Series = map[string]float64{
		`kube_pod_container_state_started{container="db"}`:                                        float64(time.Now().Add(-time.Hour).Unix()),
		`kube_pod_annotations{annotation_vpa_updates="container 0: cpu request, memory request"}`: 1,
	}
	job, leaving := limited("job", 0.147, 10, 9.1), limited("leaving", 0.147, 10, 11)
	job.Kind, leaving.Series = "CronJob", map[string]float64{`kube_pod_deletion_timestamp{node="a"}`: 1}
	cluster := prometheustest.NewCluster(
		limited("idle", 0.005, 0.8, 0.2), limited("bursty", 0.012, 1.7, 1), limited("saturated", 0.147, 10, 9.1), short, late, job, leaving,
		database("starved", func(w *workload) { w.CPU, w.UsedCPU, w.Stalled = 0.05, 0.073, 0.93 }),
	)
	prom := prometheustest.Start(t, cluster, prometheustest.Config{History: time.Hour, Twice: true})
	bothWays(t, func(t *testing.T, s *site) {
		s.start(prom.URL)
		eventually(t, "signals", func() bool { return len(s.cpuSignals("shop/saturated")) > 0 && len(s.sizes()) > 0 })
		s.awaitRounds("shop/idle")
		for name, seconds := range map[string]float64{"idle": 12, "bursty": 60, "short-period": 30, "saturated": 546, "leaving": 600} {
			slot := s.history("shop/" + name).Usage[2]
			assert.InDelta(t, seconds, slot.ThrottledSeconds, 1, name)
			assert.False(t, slot.Starting, name)
			s.awaitHighestRate("shop/"+name, model.MetricThrottled, seconds/300, 0.1)
		}
		assert.True(t, s.history("shop/late").Usage[2].Starting)
		assert.Equal(t, "vpa", s.sizes()["shop/late"].Labels[labelname.SlowCPUResize])
		assert.Equal(t, []float64{0.15}, s.samples("shop/saturated", model.MetricCPUSaturated, time.Time{}))
		assert.Equal(t, []float64{0.05}, s.samples("shop/starved", model.MetricCPUStarved, time.Time{}))
		for _, name := range []string{"idle", "bursty", "job", "leaving"} {
			assert.Empty(t, s.cpuSignals("shop/"+name), name)
		}
	})
}

func TestHigherCPUOfAStartingPodWaitsButARaiseInPlaceDoesNot(t *testing.T) {
	t.Parallel()
	cluster := prometheustest.NewCluster(limited("boosted", 0.01, 10, 0), limited("edited", 0.01, 10, 0))
	s := newSite(t)
	s.start(prometheustest.Start(t, cluster, prometheustest.Config{}).URL)
	s.awaitServices("shop/boosted", "shop/edited")
	awaitCPU := func(service string, millis int64) {
		eventually(t, service, func() bool { return s.sizes()[service].Limits.CPUMillis == millis })
	}
	for i, ready := range []time.Duration{time.Minute, 5 * time.Minute} {
		cluster.Change(i, func(w *workload) {
			w.Started, w.CPU, w.CPULimit, w.UsedCPU, w.ThrottledPeriods = time.Now().Add(-6*time.Minute), 0.45, 0.45, 0.44, 9
			w.Series = map[string]float64{`kube_pod_status_ready_time{node="a"}`: float64(time.Now().Add(-ready).Unix())}
		})
	}
	awaitCPU("shop/edited", 450)
	eventually(t, "a signal", func() bool { return len(s.cpuSignals("shop/edited")) > 0 })
	cluster.Change(0, func(w *workload) { w.CPU, w.CPULimit, w.UsedCPU, w.ThrottledPeriods = 0.15, 0.15, 0.01, 0 })
	cluster.Change(1, func(w *workload) { w.CPULimit, w.UsedCPU = 0.9, 0.88 })
	awaitCPU("shop/edited", 900)
	eventually(t, "a signal at the new limit", func() bool { return slices.Contains(s.cpuSignals("shop/edited"), 0.9) })
	assert.Empty(t, s.cpuSignals("shop/boosted"))
	assert.Len(t, s.history("shop/boosted").Changes, 1)
	cluster.Change(0, func(w *workload) { w.CPU, w.CPULimit = 0.3, 0.3 })
	awaitCPU("shop/boosted", 300)
}
