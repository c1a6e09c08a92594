package clickhouse_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

func TestPollIsDueOnlyAfterAChangeOfItsTableOrInDoubt(t *testing.T) {
	testenv.Slow(t)
	db, ctx := newTables(t), t.Context()
	poll := db.NewPoll(clickhouse.SubjectOverrides).Unshared()
	require.True(t, poll.IsDue(ctx))
	for _, step := range []struct {
		statements      []string
		isDue, staysDue bool
	}{
		{statements: []string{"INSERT INTO service_allocations (service, replicas) VALUES ('a/b', 1)"}},
		{statements: []string{"INSERT INTO service_overrides (id, kind) VALUES ('1', 'hold')"}, isDue: true},
		{statements: []string{
			"INSERT INTO service_overrides (id, kind, released_at, release_author) VALUES ('1', 'hold', now(), 'ops')", "OPTIMIZE TABLE service_overrides FINAL",
		}, isDue: true},
		{statements: []string{"DELETE FROM service_overrides WHERE id = '1'"}, isDue: true},
		{statements: []string{"DROP TABLE service_overrides"}, isDue: true, staysDue: true},
	} {
		for _, statement := range step.statements {
			require.NoError(t, db.sql.Exec(ctx, statement))
		}
		require.Equal(t, step.isDue, poll.IsDue(ctx), step.statements)
		require.Equal(t, step.staysDue, poll.IsDue(ctx), step.statements)
		poll.Retry()
		require.True(t, poll.IsDue(ctx), step.statements)
	}
}

func TestRecentSignalsShowEachAtOnceAndUntilItIsOld(t *testing.T) {
	testenv.Slow(t)
	db, ctx := newTables(t), t.Context()
	recent := db.RecentSignals()
	for i, service := range []string{"a/1", "b/2", "c/3"} {
		require.NoError(t, db.SaveSamples(ctx, []model.Sample{{Service: service, Metric: model.MetricMemoryKill, Time: time.Now(), Value: 1 << 30}}))
		for range 2 {
			signals, err := recent.Signals(ctx, time.Hour)
			require.NoError(t, err)
			require.Len(t, signals, i+1)
		}
	}
	signals, err := recent.Signals(ctx, time.Millisecond)
	require.NoError(t, err)
	require.Empty(t, signals)
}
