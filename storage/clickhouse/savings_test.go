package clickhouse_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func TestPeaksAndPastRecommendations(t *testing.T) {
	db := newTables(t)
	const day = 24 * time.Hour
	now := time.Now().Truncate(time.Second)
	slot := func(age time.Duration, cpu, memory int64) recommender.Slot {
		return recommender.Slot{Start: now.Add(-age).Truncate(10 * time.Minute).Unix(), CPUMillis: cpu, MemoryBytes: memory, CPUReplicas: 1, MemoryReplicas: 1}
	}
	require.NoError(t, db.SaveUsage(t.Context(), map[string][]recommender.Slot{
		"a/b": {slot(10*day, 9000, 9), slot(2*day, 100, 5), slot(day, 300, 4)}, "a/c": {slot(day, 7, 7)},
	}))
	peaks, err := db.Peaks(t.Context(), nil, now.Add(-7*day))
	require.NoError(t, err)
	require.Equal(t, map[string]size.Size{"a/b": {CPUMillis: 300, MemoryBytes: 5}, "a/c": {CPUMillis: 7, MemoryBytes: 7}}, peaks)
	peaks, err = db.Peaks(t.Context(), []string{"a/c"}, now.Add(-7*day))
	require.NoError(t, err)
	require.Len(t, peaks, 1)

	for i := range int32(4) { // written now, whatever their revision says
		change := model.Change{Deleted: i == 3, Recommendation: &tidemarkv1.Recommendation{
			Service: "a/b", Revision: now.UnixMicro() + int64(i),
			Current: &tidemarkv1.Size{CpuMillis: i, MemoryBytes: 1, Replicas: 1}, Recommended: &tidemarkv1.Size{CpuMillis: 5, MemoryBytes: 1, Replicas: 2},
			Target: &tidemarkv1.Size{CpuMillis: 1, MemoryBytes: 1, Replicas: 1},
		}}
		require.NoError(t, db.SaveRecommendations(t.Context(), []model.Change{change}))
	}
	lowered, err := db.LoweredSince(t.Context(), now)
	require.NoError(t, err)
	require.Equal(t, map[string]time.Time{"a/b": time.UnixMicro(now.UnixMicro() + 2)}, lowered, "only the third has more than its target")
	past, err := db.PastRecommendations(t.Context(), []string{"a/b"}, now.Add(-day))
	require.NoError(t, err)
	require.Len(t, past["a/b"], 4)
	require.Equal(t, model.Past{
		Time: time.UnixMicro(now.UnixMicro() + 2), Current: size.Size{CPUMillis: 2, MemoryBytes: 1, Replicas: 1},
		Recommended: size.Size{CPUMillis: 5, MemoryBytes: 1, Replicas: 2},
	}, past["a/b"][2])
	require.Zero(t, past["a/b"][3].Recommended.Replicas, "it is gone")
	past, err = db.PastRecommendations(t.Context(), nil, now.Add(day))
	require.NoError(t, err)
	require.Len(t, past["a/b"], 1, "of those before the time only the last")
}

func TestPeaksWithoutRolledBackReleases(t *testing.T) {
	db := newTables(t)
	begin := time.Now().Add(-20 * 24 * time.Hour).Truncate(recommender.SlotLength)
	at := func(minutes int) time.Time { return begin.Add(time.Duration(minutes) * time.Minute) }
	slot := func(minutes int, cpu, memory int64) recommender.Slot {
		return recommender.Slot{Start: at(minutes).Unix(), CPUMillis: cpu, MemoryBytes: memory, CPUReplicas: 1, MemoryReplicas: 1}
	}
	usage := []recommender.Slot{slot(0, 110, 400), slot(10, 900, 8000), slot(20, 800, 16000), slot(30, 100, 410)}
	tests := map[string]struct {
		period recommender.RolledBackPeriod
		want   size.Size
	}{
		"a/alone":    {recommender.RolledBackPeriod{From: at(10), To: at(30), IsAlone: true}, size.Size{CPUMillis: 110, MemoryBytes: 410}},
		"a/can'ary":  {recommender.RolledBackPeriod{From: at(19), To: at(21), OthersBytes: 450}, size.Size{CPUMillis: 900, MemoryBytes: 450}},
		"a/own-peak": {recommender.RolledBackPeriod{From: at(20), To: at(30), IsAlone: true}, size.Size{CPUMillis: 900, MemoryBytes: 8000}},
	}
	rolledBack, want := map[string][]recommender.RolledBackPeriod{}, map[string]size.Size{}
	for service, test := range tests {
		require.NoError(t, db.SaveUsage(t.Context(), map[string][]recommender.Slot{service: usage}))
		rolledBack[service], want[service] = slices.Repeat([]recommender.RolledBackPeriod{test.period}, 150), test.want // It takes two queries.
	}
	peaks, err := db.PeaksWithout(t.Context(), rolledBack, begin)
	require.NoError(t, err)
	require.Equal(t, want, peaks)
}
