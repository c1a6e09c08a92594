package clickhouse_test

import (
	"fmt"
	"hash/crc32"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

func fill(t *testing.T, db *clickhouse.DB, now time.Time) (names []string) {
	for i := range int64(12) {
		name := fmt.Sprint("prod/db-", i)
		names = append(names, name)
		var usage []recommender.Slot
		for ago := recommender.SlotLength; ago <= recommender.Window; ago += recommender.SlotLength {
			usage = append(usage, recommender.Slot{
				Start: now.Add(-ago).Unix(), CPUMillis: 300 * i, CPUTotalMillis: 600 * i, MemoryBytes: (i + 1) << 28, CPUReplicas: 2, MemoryReplicas: 2, ThrottlingKnown: true,
			})
		}
		usage = append(usage, recommender.Slot{Start: now.Unix(), CPUMillis: 300 * i, MemoryBytes: 1 << 28, CPUReplicas: 2, MemoryReplicas: 2})
		require.NoError(t, db.SaveUsage(t.Context(), map[string][]recommender.Slot{name: usage}))
		require.NoError(t, db.SaveSizes(t.Context(), []model.Service{{Name: name, Size: gib(2000, 4, 2), Limits: memoryLimit(4), Time: now.Add(-2 * recommender.Window)}}))
		if i%4 == 0 {
			require.NoError(t, db.SaveSamples(t.Context(), []model.Sample{{Service: name, Metric: model.MetricMemoryKill, Time: now, Value: 4 << 30}}))
		}
	}
	discard := clickhouse.Discard{Start: now.Add(-time.Hour), End: now, Extent: clickhouse.AllInput}
	require.NoError(t, db.SaveSettings(t.Context(), []model.Setting{{Service: names[3]}, {Service: names[4]}}))
	require.NoError(t, db.SaveDiscard(t.Context(), names[3:5], discard))
	return names
}

func TestShards(t *testing.T) {
	testenv.Long(t)
	engines := clickhousetest.StartShards(t)
	schema := clickhouse.Schema{Cluster: clickhousetest.ShardsCluster}
	clickhousetest.RunOnEach(t, engines[1:], clickhouse.Schema{Database: "tidemark", Cluster: schema.Cluster, Sharded: true}.Statements())
	first, _ := withoutKeeper(t, engines[0], "tidemark", nil)
	require.NoError(t, first.Apply(t.Context(), schema), "it finds out that there are shards")
	sharded, single := stacktest.StartOn(t, server.Config{}, engines[0].Address), stacktest.Start(t, server.Config{})
	now := time.Now().Truncate(recommender.SlotLength)
	names := fill(t, sharded.DB, now)
	fill(t, single.DB, now)
	second := engines[1].Open(t)

	t.Run("services are spread by their checksum, and get the same recommendations", func(t *testing.T) {
		var there, expected []string
		require.NoError(t, second.QueryRow(t.Context(), "SELECT groupUniqArray(service) FROM tidemark_shard.service_usage").Scan(&there))
		for _, name := range names {
			if crc32.ChecksumIEEE([]byte(name))%2 == 1 {
				expected = append(expected, name)
			}
			got, want := evaluate(t, sharded, name), evaluate(t, single, name)
			assert.Equal(t, model.SizeFromAPI(want.GetTarget()), model.SizeFromAPI(got.GetTarget()), name)
			assert.Equal(t, want.GetReasons()[0].GetCode(), got.GetReasons()[0].GetCode(), name)
		}
		require.NotEmpty(t, expected)
		require.ElementsMatch(t, expected, there)
	})

	t.Run("reports and checks work", func(t *testing.T) {
		_, err := sharded.Client.GetSavings(t.Context(), &tidemarkv1.GetSavingsRequest{})
		require.NoError(t, err)
		revisions, _, err := sharded.DB.Revisions(t.Context(), names[0], now.Add(-time.Hour), time.Now())
		require.NoError(t, err)
		require.NotEmpty(t, revisions)
		problems, err := first.Check(t.Context(), schema)
		require.NoError(t, err)
		require.Empty(t, problems)
		require.ErrorContains(t, sharded.DB.Apply(t.Context(), clickhouse.Schema{HistoryDays: 5}), "add --cluster NAME")
	})

	t.Run("a migration replaces the Distributed tables, and is no restore", func(t *testing.T) {
		before, err := sharded.DB.NoticeRestore(t.Context())
		require.NoError(t, err)
		require.WithinDuration(t, time.Now(), before, time.Hour)
		time.Sleep(time.Second) // ClickHouse dates tables to the second.
		statements := clickhouse.Schema{Database: "tidemark", Cluster: schema.Cluster, Sharded: true}.Statements()
		clickhousetest.RunOnEach(t, engines, statements[len(statements)-len(clickhouse.Tables):])
		after, err := sharded.DB.NoticeRestore(t.Context())
		require.NoError(t, err)
		require.Equal(t, before, after)
	})

	t.Run("node pools are read through either shard", func(t *testing.T) {
		room := &tidemarkv1.NodeResources{CpuMillis: 1000, MemoryBytes: 1 << 30}
		report := &tidemarkv1.WriteNodesRequest{Source: "a", Nodes: []*tidemarkv1.Node{{Name: "a", Pool: "a", Capacity: room, Allocatable: room}}}
		for i, engine := range engines {
			db := openAt(t, "tidemark", engine.Addr)
			require.NoError(t, db.SaveNodes(t.Context(), report, now.Add(time.Duration(i)*time.Second)))
			reports, err := db.NodeReports(t.Context())
			require.NoError(t, err)
			require.Len(t, reports, 1)
			hours, err := db.PoolHours(t.Context(), "", "a", now.Add(-time.Hour))
			require.NoError(t, err)
			require.Len(t, hours, 1)
		}
	})

	t.Run("discards apply on each shard", func(t *testing.T) {
		since := now.Add(-time.Hour)
		peaks, err := sharded.DB.MemoryPeaks(t.Context(), names, since, now)
		require.NoError(t, err)
		require.Len(t, peaks, len(names)-2)
		_, err = sharded.DB.Series(t.Context(), names[4], since, now, 60)
		require.NoError(t, err)
		services, counts, err := sharded.DB.Discardable(t.Context(), &clickhouse.Discard{Start: since, End: now, Extent: clickhouse.AllInput}, model.ValidName)
		require.NoError(t, err)
		require.Empty(t, counts.GetWarning())
		require.ElementsMatch(t, names, services)
	})

	t.Run("each shard computes usage from its samples", func(t *testing.T) {
		for _, name := range []string{"new/a", "new/d"} {
			require.NoError(t, sharded.DB.SaveSamples(t.Context(), []model.Sample{{Service: name, Metric: model.MetricMemory, Time: time.Now(), Value: 1 << 30}}))
		}
		clickhousetest.RunOnEach(t, engines, []string{"SYSTEM REFRESH VIEW tidemark_shard.service_usage_view", "SYSTEM WAIT VIEW tidemark_shard.service_usage_view"})
		for i, want := range []string{"new/a", "new/d"} {
			var there []string
			sql := "SELECT groupUniqArray(service) FROM tidemark_shard.service_usage WHERE service LIKE 'new/%'"
			require.NoError(t, engines[i].Open(t).QueryRow(t.Context(), sql).Scan(&there))
			require.Equal(t, []string{want}, there)
		}
	})

	t.Run("targets are known from the upgrade on, if any shard has older history", func(t *testing.T) {
		const name = "upgraded/db"
		require.NoError(t, sharded.DB.SaveSizes(t.Context(), []model.Service{
			{Name: name, Time: now.Add(-3 * time.Hour), Size: gib(1000, 1, 1)},
			{Name: name, Time: now.Add(-2 * time.Hour), Size: gib(2000, 1, 1)},
			{Name: name, Time: time.Now(), Size: gib(3000, 1, 1)},
		}))
		knownTargets := func() []bool {
			histories, err := openAt(t, "tidemark", engines[0].Addr).Histories(t.Context(), []string{name}, time.Now())
			require.NoError(t, err)
			changes := histories[name].Changes
			return []bool{changes[1].TargetsKnown, changes[2].TargetsKnown}
		}
		require.Equal(t, []bool{true, true}, knownTargets())
		require.NoError(t, second.Exec(t.Context(),
			"INSERT INTO tidemark_shard.service_recommendation_history (service, written_at) SELECT 'new/d', now() - INTERVAL 1 DAY"))
		require.Equal(t, []bool{false, true}, knownTargets())
	})

	t.Run("tables that do not fit the cluster are refused", func(t *testing.T) {
		plain := openAt(t, "plain", engines[0].Addr)
		require.NoError(t, plain.Apply(t.Context(), clickhouse.Schema{}))
		err := plain.Apply(t.Context(), schema)
		require.ErrorContains(t, err, "the tables in plain are not sharded, and the cluster shards has 2 shards")
		require.ErrorContains(t, err, "prometheus_metrics is not replicated")
		require.ErrorContains(t, plain.Apply(t.Context(), clickhouse.Schema{Cluster: "typo"}), "there is no cluster typo")

		readOnly := startProxy(t, backend{addr: engines[0].Addr, queries: map[string]string{"system.replicas WHERE is_readonly": "system.tables WHERE 1"}})
		problems, err := openAt(t, "tidemark", readOnly.addr).Check(t.Context(), schema)
		require.NoError(t, err)
		require.Contains(t, fmt.Sprint(problems), "is read-only on this server")
	})

	t.Run("a shard that is away deletes and scales down nothing", func(t *testing.T) {
		before := map[string]string{}
		for _, name := range names {
			before[name] = evaluate(t, sharded, name).GetTarget().String()
		}
		engines[1].Stop()
		for _, name := range names {
			_, err := sharded.Client.Enqueue(t.Context(), &tidemarkv1.EnqueueRequest{Service: name})
			require.NoError(t, err)
		}
		_, err := sharded.DB.Histories(t.Context(), names, time.Now())
		require.ErrorIs(t, err, clickhouse.ErrUnavailable)
		require.ErrorIs(t, sharded.DB.SaveSizes(t.Context(), []model.Service{{Name: "new/a"}, {Name: "new/d"}}), clickhouse.ErrUnavailable)
		require.EventuallyWithT(t, func(c *assert.CollectT) {
			status, err := sharded.Client.GetStatus(t.Context(), &tidemarkv1.GetStatusRequest{})
			assert.NoError(c, err)
			assert.Contains(c, fmt.Sprint(status.GetProblems()), "ClickHouse is unavailable")
		}, time.Minute, 100*time.Millisecond)
		for _, name := range names {
			response, err := sharded.Client.GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{Service: name})
			require.NoError(t, err)
			require.Equal(t, before[name], response.GetRecommendation().GetTarget().String())
		}
		engines[1].Start(t)
		require.EventuallyWithT(t, func(c *assert.CollectT) {
			_, err := sharded.Client.Evaluate(t.Context(), &tidemarkv1.EvaluateRequest{Service: names[0]})
			assert.NoError(c, err)
		}, time.Minute, 100*time.Millisecond)
	})
}
