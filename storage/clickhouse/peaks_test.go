package clickhouse_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func TestPeaksAndStartsAreReadWithAndWithoutACPULimit(t *testing.T) {
	testenv.Slow(t)
	db, now := newTables(t), time.Now()
	start := now.Add(-30 * time.Minute).Truncate(recommender.SlotLength)
	for service, limit := range map[string]int64{"a/limited": 2000, "a/free": 0} {
		row := model.Service{Name: service, Size: size.Size{CPUMillis: 2000, Replicas: 1}, Limits: size.Limits{Known: true, CPUMillis: limit}}
		require.NoError(t, db.SaveSizes(t.Context(), []model.Service{row}))
		backfilled := recommender.Slot{Start: start.Unix() - 600, CPUMillis: 10, CPUReplicas: 1, CPUPeakMillis: 900}
		require.NoError(t, db.SaveUsage(t.Context(), map[string][]recommender.Slot{service: {backfilled}}))
		for minute, cores := range []float64{1.5, 20_000, 0.25, 0.25, 0.25} { // the second is impossible
			at := start.Add(time.Duration(minute) * time.Minute)
			require.NoError(t, db.SaveSamples(t.Context(), []model.Sample{
				{Service: service, Metric: model.MetricCPU, Time: at, Value: cores},
				{Service: service, Metric: model.MetricStarting, Time: at, Value: float64(max(0, 1-minute))},
			}))
		}
	}
	db.refresh(t)

	read := func(service string) (got []any) {
		for _, slot := range db.usage(t, service, now) {
			got = append(got, slot.CPUMillis, slot.CPUPeakMillis, slot.Starting)
		}
		return got
	}
	for _, service := range []string{"a/limited", "a/free"} {
		require.Equal(t, []any{int64(10), int64(900), false, int64(250), int64(1500), true}, read(service), service)
	}
}

func TestLastStartBeforeTheWindowIsRead(t *testing.T) {
	testenv.Slow(t)
	db, now := newTables(t), time.Now()
	row := model.Service{Name: "a/java", Size: size.Size{CPUMillis: 2000, Replicas: 1}, Limits: size.Limits{Known: true, CPUMillis: 2000}}
	require.NoError(t, db.SaveSizes(t.Context(), []model.Service{row}))
	var slots []recommender.Slot
	for i := range int64(10) {
		start := now.AddDate(0, 0, -30).Truncate(recommender.SlotLength).Unix() + 600*i
		slots = append(slots, recommender.Slot{Start: start, CPUPeakMillis: 100 + i, Starting: i < 8})
	}
	require.NoError(t, db.SaveUsage(t.Context(), map[string][]recommender.Slot{"a/java": slots}))

	histories, err := db.Histories(t.Context(), []string{"a/java"}, now)

	require.NoError(t, err)
	require.Equal(t, slots[2:8], histories["a/java"].OlderStart)
}

func TestMemoryPeaksAreTheTwoHighestSlotsOfEachDay(t *testing.T) {
	db := newTables(t)
	begin := time.Now().AddDate(0, 0, -30).Truncate(24 * time.Hour)
	slot := func(hours int, memory int64) recommender.Slot {
		return recommender.Slot{Start: begin.Add(time.Duration(hours) * time.Hour).Unix(), MemoryBytes: memory, MemoryReplicas: 1}
	}
	usage := []recommender.Slot{slot(-1, 99), slot(1, 5), slot(2, 1), slot(3, 7), slot(25, 2), slot(48, 99)}
	require.NoError(t, db.SaveUsage(t.Context(), map[string][]recommender.Slot{"a/b": usage, "a/other": usage}))

	peaks, err := db.MemoryPeaks(t.Context(), []string{"a/b"}, begin, begin.Add(48*time.Hour))

	require.NoError(t, err)
	require.Equal(t, map[string][]recommender.Slot{"a/b": {slot(1, 5), slot(3, 7), slot(25, 2)}}, peaks)
}
