package clickhouse_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
)

// plantSize writes a size of 4 GiB as ClickHouse does while its clock is ahead.
func (t *tables) plantSize(tb testing.TB, ahead time.Duration) {
	tb.Helper()
	at := fmt.Sprintf("fromUnixTimestamp64Milli(toInt64(%d))", time.Now().Add(ahead).UnixMilli())
	for _, sql := range []string{
		`INSERT INTO service_allocation_details (service, updated_at, cpu_millis, memory_bytes, limits_known, memory_limit_bytes, arrived_at)
			SELECT 'a/b', %s, 100, 4294967296, true, 4294967296, %[1]s SETTINGS insert_allow_materialized_columns = 1`,
		`INSERT INTO service_allocations (service, cpu_millis, memory_bytes, replicas, updated_at, since, arrived_at)
			SELECT 'a/b', 100, 4294967296, 1, %s, %[1]s, %[1]s SETTINGS insert_allow_materialized_columns = 1`,
	} {
		require.NoError(tb, t.sql.Exec(tb.Context(), fmt.Sprintf(sql, at)))
	}
}

func TestSizeForNowReplacesThoseFromAClockThatWasAhead(t *testing.T) {
	testenv.Slow(t)
	db := newTables(t)
	expect := func(memory ...int64) {
		t.Helper()
		s, h := db.read(t)
		require.Equal(t, gib(100, memory[len(memory)-1], 1), s.Size)
		// That is also what an evaluation finds when the time of the wrong row has come.
		later, err := db.Histories(t.Context(), []string{"a/b"}, time.Now().Add(2*time.Hour))
		require.NoError(t, err)
		for _, changes := range [][]recommender.Change{h.Changes, later["a/b"].Changes} {
			var got []int64
			for _, change := range changes {
				got = append(got, change.Size.MemoryBytes>>30)
			}
			require.Equal(t, memory, got)
		}
	}
	require.NoError(t, db.SaveSizes(t.Context(), []model.Service{{Name: "a/b", Size: gib(100, 2, 1), Limits: memoryLimit(2)}}))
	db.plantSize(t, time.Hour)
	_, err := db.Services(t.Context(), time.Now())
	require.NoError(t, err)
	expect(2, 4) // Nothing has been reported since.

	hold := map[string]string{"tidemark.dev/hold-until": "2099-01-01"}
	require.NoError(t, db.SaveSizes(t.Context(), []model.Service{{Name: "a/b", Size: gib(100, 16, 1), Limits: memoryLimit(20), Labels: hold}}))
	expect(2, 16)
	s, h := db.read(t)
	require.Equal(t, []any{hold, hold, memoryLimit(20)}, []any{s.Labels, h.Labels, s.Limits})

	require.NoError(t, db.sql.Exec(t.Context(), "INSERT INTO service_allocations VALUES ('a/b', 100, 8589934592, 1, {}, now64(3))"))
	for range 3 { // as the server does every few seconds
		_, err = db.Services(t.Context(), time.Now())
		require.NoError(t, err)
	}
	expect(2, 16, 8)
	var rows uint64
	require.NoError(t, db.sql.QueryRow(t.Context(), "SELECT count() FROM service_allocations").Scan(&rows))
	require.EqualValues(t, 6, rows, "one copy for each of the two sizes")

	require.NoError(t, db.SaveSizes(t.Context(), []model.Service{{Name: "a/b", Size: gib(100, 1, 1), Time: time.Now().Add(-time.Hour)}}))
	expect(1, 2, 16, 8) // A late size stays history.
}

func TestSizesFromTheFutureAreNamedIfTheServerMayNotReplaceThem(t *testing.T) {
	db := newTables(t)
	db.plantSize(t, time.Hour)
	reader := db.limited(t, "readonly=2")

	services, err := reader.Services(t.Context(), time.Now())
	require.NoError(t, err)
	require.Len(t, services, 1)
	skipped, err := reader.Skipped(t.Context())
	require.NoError(t, err)
	require.Len(t, skipped, 1)
	require.Contains(t, skipped[0], "dated in the future")
}

func TestSettingAndAdviceForNowReplaceThoseFromAClockThatWasAhead(t *testing.T) {
	db := newTables(t)
	for _, sql := range []string{
		"INSERT INTO service_settings (service, since, engine_name, bytes, reported_at) SELECT 'a/b', now() + 3600, 'Redis', 1073741824, now() + 3600",
		"INSERT INTO service_advice (service, cpu_millis, arrived_at) SELECT 'a/b', 100, now() + 3600 SETTINGS insert_allow_materialized_columns = 1",
	} {
		require.NoError(t, db.sql.Exec(t.Context(), sql))
	}
	setting := recommender.Setting{Time: time.Now().Add(-time.Minute), Engine: "Redis", Name: "maxmemory", Bytes: 8 << 30}
	require.NoError(t, db.SaveSettings(t.Context(), []model.Setting{{Service: "a/b", Setting: setting}}))
	setting.Time, setting.Bytes = time.Now().Add(-time.Hour), 2<<30
	require.NoError(t, db.SaveSettings(t.Context(), []model.Setting{{Service: "a/b", Setting: setting}}))
	require.NoError(t, db.SaveAdvice(t.Context(), []model.Advice{{Service: "a/b", Advice: recommender.Advice{Size: gib(700, 0, 0)}}}))

	histories, err := db.Histories(t.Context(), []string{"a/b"}, time.Now())
	require.NoError(t, err)
	h := histories["a/b"]
	require.EqualValues(t, 8<<30, h.Settings[len(h.Settings)-1].Bytes)
	require.EqualValues(t, 700, h.Advice.Size.CPUMillis)
}

func TestRowsForNowCountBesideThoseFromAClockThatWasAhead(t *testing.T) {
	db, ctx, now := newTables(t), t.Context(), time.Now().Truncate(time.Second)
	require.NoError(t, db.sql.Exec(ctx, "SYSTEM STOP MERGES component_reports"))
	t.Cleanup(func() { require.NoError(t, db.sql.Exec(context.Background(), "SYSTEM START MERGES component_reports")) })
	node := &tidemarkv1.NodeResources{CpuMillis: 1000, MemoryBytes: 1 << 30}
	for _, at := range []time.Time{now.Add(48 * time.Hour), now} {
		name := fmt.Sprint(at.Unix())
		require.NoError(t, db.SaveComponent(ctx, &tidemarkv1.Component{Name: "a", Stopped: true, ReportTime: timestamppb.New(at)}))
		require.NoError(t, db.SaveRuns(ctx, []*tidemarkv1.Run{{Schedule: "a", SlotTime: timestamppb.New(at)}}))
		require.NoError(t, db.SaveUsage(ctx, map[string][]recommender.Slot{"a/b": {{Start: at.Truncate(recommender.SlotLength).Unix(), CPUReplicas: 1}}}))
		nodes := []*tidemarkv1.Node{{Name: name, Pool: "a", Capacity: node, Allocatable: node}}
		require.NoError(t, db.SaveNodes(ctx, &tidemarkv1.WriteNodesRequest{Source: "a", Nodes: nodes}, at))
		require.NoError(t, db.sql.Exec(ctx, fmt.Sprintf(`INSERT INTO recommendation_signals (service, metric_name, ts, arrived_at)
			SELECT 'a/b', '%s', toDateTime(%s), toDateTime(%[2]s) SETTINGS insert_allow_materialized_columns = 1`, model.MetricMemoryKill, name)))
	}

	components, err := db.Components(ctx)
	require.NoError(t, err)
	require.Len(t, components, 1)
	require.Equal(t, now.Unix(), components[0].GetReportTime().GetSeconds())
	runs, err := db.LatestRuns(ctx, nil, 10)
	require.NoError(t, err)
	require.Len(t, runs, 1)
	require.Equal(t, now.Unix(), runs[0].GetSlotTime().GetSeconds())
	health, err := db.Health(ctx)
	require.NoError(t, err)
	require.Equal(t, now.Truncate(recommender.SlotLength).Unix(), health.UsageTime.Unix())
	reports, err := db.NodeReports(ctx)
	require.NoError(t, err)
	require.Len(t, reports, 1)
	require.Equal(t, fmt.Sprint(now.Unix()), reports[0].GetNodes()[0].GetName())
	signals, err := db.Signals(ctx, time.Hour)
	require.NoError(t, err)
	require.Equal(t, []model.Arrival{{Service: "a/b", Time: now}}, signals)
}
