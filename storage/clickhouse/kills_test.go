package clickhouse_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/recommender"
)

func TestAKillCountsOnceAtItsFirstKnownLimit(t *testing.T) {
	testenv.Slow(t)
	for name, test := range map[string]struct {
		age   time.Duration
		calls [][]float64
	}{
		"repeated after a raise": {time.Hour, [][]float64{{100}, {200}, {1}}},
		"limit known later":      {time.Hour, [][]float64{{1}, {1}, {100}, {200}}},
		"in one call":            {time.Hour, [][]float64{{0, 1, 100, 200}}},
		"clock ahead":            {-time.Minute, [][]float64{{100}, {200}}},
	} {
		t.Run(name, func(t *testing.T) {
			db := newTables(t)
			at := time.Now().Add(-test.age)
			for _, values := range test.calls {
				var samples []model.Sample
				for _, value := range values {
					samples = append(samples, model.Sample{Service: "a/b", Replica: "b-0", Metric: model.MetricMemoryKill, Time: at, Value: value})
				}
				require.NoError(t, db.SaveSamples(t.Context(), samples))
			}
			for range 2 { // before and after a merge
				_, h := db.read(t)
				require.Len(t, h.Signals, 1)
				require.EqualValues(t, 100, h.Signals[0].MemoryBytes)
				require.NoError(t, db.sql.Exec(t.Context(), "OPTIMIZE TABLE recommendation_signals FINAL"))
			}
		})
	}
}

func TestSignalsAtDifferentLimitsStayApart(t *testing.T) {
	testenv.Slow(t)
	for _, age := range []time.Duration{time.Hour, 48 * time.Hour} {
		db := newTables(t)
		start := time.Now().Add(-age).Truncate(time.Hour)
		require.NoError(t, db.sql.Exec(t.Context(), `INSERT INTO prometheus_metrics
			SELECT 'a/b', 'b-0', arrayJoin(['memory_kill_bytes', 'memory_near_limit_bytes', 'memory_eviction']), toDateTime(? + number), 100 - number
			FROM numbers(50)`, start.Unix()))
		var kills, near []recommender.Signal
		for i := range int64(8) {
			at := start.Add(time.Duration(i) * time.Second)
			kills = append(kills, recommender.Signal{Time: at, Kill: true, MemoryBytes: 100 - i})
			near = append(near, recommender.Signal{Time: at, MemoryBytes: 100 - i})
		}
		_, h := db.read(t)
		require.Equal(t, kills, h.Signals, "the highest limits, oldest first")
		require.Equal(t, near, h.NearLimit)
	}
}

func TestMemoryPressureCallsForAnEvaluation(t *testing.T) {
	testenv.Slow(t)
	for _, metric := range []string{model.MetricMemoryNearLimit, model.MetricMemoryEviction} {
		db := newTables(t)
		require.NoError(t, db.SaveSamples(t.Context(), []model.Sample{{Service: "a/b", Metric: metric, Time: time.Now(), Value: 1}}))
		arrivals, err := db.Signals(t.Context(), time.Minute)
		require.NoError(t, err)
		_, h := db.read(t)
		require.Equal(t, []model.Arrival{{Service: "a/b", Time: h.SignalArrival}}, arrivals)
		require.Empty(t, h.Signals)
	}
}

func TestFirstSignalAtALimitKeepsItsTime(t *testing.T) {
	testenv.Slow(t)
	for _, age := range []time.Duration{time.Hour, 48 * time.Hour} {
		db := newTables(t)
		start := time.Now().Add(-age).Truncate(time.Hour)
		for second := range int64(10) {
			require.NoError(t, db.sql.Exec(t.Context(), `INSERT INTO prometheus_metrics
				SELECT 'a/b', 'b-0', arrayJoin(['memory_kill_bytes', 'memory_near_limit_bytes']), toDateTime(?), ?`, start.Unix()+second, 100+second/5*100))
		}
		_, h := db.read(t)
		for _, signals := range [][]recommender.Signal{h.Signals, h.NearLimit} {
			var seconds []float64
			for _, signal := range signals {
				seconds = append(seconds, signal.Time.Sub(start).Seconds())
			}
			require.Equal(t, []float64{0, 4, 5, 9}, seconds)
		}
	}
}
