package prometheus

import (
	"slices"
	"testing"
	"time"

	prommodel "github.com/prometheus/common/model"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
)

func TestNearLimitRemembersPeaksAndSurvivesAFailedWrite(t *testing.T) {
	begin := time.Unix(1_800_000_000, 0)
	labels := prommodel.Metric{"namespace": "shop", "pod": "db-0", "container": "db"}
	id := containerOf(labels)
	for name, test := range map[string]struct {
		mebibytes []float64 // every 30 seconds, under a limit of 100
		age       time.Duration
		signals   int
	}{
		"rises above 90 %":            {[]float64{80, 80, 91}, time.Hour, 1},
		"rises steadily":              {[]float64{40, 55, 70, 85}, time.Hour, 1},
		"fills up as it starts":       {[]float64{40, 92}, -10 * time.Second, 0},
		"returns to a peak of before": {slices.Concat([]float64{95}, slices.Repeat([]float64{60}, 20), []float64{91, 94}), time.Hour, 0},
		"is above a stale limit":      {[]float64{80, 80, 120}, time.Hour, 0},
	} {
		f := &fleet{
			byContainer: map[containerID]*service{id: {Service: model.Service{Name: "shop/db"}}},
			pods: map[podID]*pod{id.pod: {created: begin.Add(-test.age), containers: map[string]*kube.Container{
				"db": {Resources: kube.Resources{MemoryLimit: 100 << 20}},
			}}},
		}
		r, total := &usageReader{Prometheus: &Prometheus{Interval: 30 * time.Second}}, 0
		for i, mebibytes := range test.mebibytes {
			now := begin.Add(time.Duration(i) * r.Interval)
			point := prommodel.SamplePair{Timestamp: prommodel.TimeFromUnix(now.Unix()), Value: prommodel.SampleValue(mebibytes * (1 << 20))}
			use := map[string]prommodel.Matrix{model.MetricMemory: {{Metric: labels, Values: []prommodel.SamplePair{point}}}}
			unwritten, _ := r.nearLimitSignals(f, use, now)
			signals, trends := r.nearLimitSignals(f, use, now)
			require.Equal(t, unwritten, signals, name)
			r.trends, total = trends, total+len(signals)
		}
		assert.Equal(t, test.signals, total, name)
	}
}
