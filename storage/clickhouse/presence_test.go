package clickhouse_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

func TestRareRowsAreReadAloneInABatchAndBesideAMissingTable(t *testing.T) {
	testenv.Slow(t)
	testenv.Concurrent(t)
	db, ctx, now := newTables(t), t.Context(), time.Now()
	names := []string{"a/quiet", "a/killed", "a/crashed", "a/set", "a/advised", "a/group", "a/discarded"}
	for _, name := range names {
		require.NoError(t, db.SaveSizes(ctx, []model.Service{{Name: name, Size: gib(1000, 1, 1)}}))
	}
	require.NoError(t, db.SaveSamples(ctx, []model.Sample{
		{Service: "a/killed", Metric: model.MetricMemoryKill, Time: now, Value: 1 << 30},
		{Service: "a/discarded", Metric: model.MetricMemoryKill, Time: now, Value: 1 << 30},
		{Service: "a/crashed", Metric: model.MetricCrash, Time: now, Value: 1},
	}))
	require.NoError(t, db.SaveDiscard(ctx, []string{"a/discarded"}, clickhouse.Discard{Start: now.Add(-time.Minute), End: now.Add(time.Minute)}))
	require.NoError(t, db.SaveSettings(ctx, []model.Setting{{Service: "a/set", Setting: recommender.Setting{Engine: "Redis", Name: "maxmemory"}}}))
	require.NoError(t, db.SaveAdvice(ctx, []model.Advice{{Service: "a/advised"}, {Service: "a/group", Advice: recommender.Advice{ForGroup: true}}}))
	want := map[string]string{
		"a/quiet": "0 0 0 false", "a/killed": "1 0 0 false", "a/crashed": "0 1 0 false", "a/set": "0 0 1 false",
		"a/advised": "0 0 0 true", "a/group": "0 0 0 true", "a/discarded": "0 0 0 false",
	}
	check := func(batch ...string) {
		histories, err := db.Histories(ctx, batch, time.Now())
		require.NoError(t, err)
		for _, name := range batch {
			h := histories[name]
			require.Equal(t, want[name], fmt.Sprint(len(h.Signals), len(h.Incidents), len(h.Settings), h.Advice != nil), name)
		}
	}

	check(names...)
	for _, name := range names {
		check(name)
	}
	require.NoError(t, db.sql.Exec(ctx, "DROP TABLE service_settings"))
	want["a/set"] = want["a/quiet"]
	check(names...)
}
