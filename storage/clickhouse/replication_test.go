package clickhouse_test

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// The engine has no Keeper, so nothing here replicates. These tests show which statements are sent, and that the engine runs them.

// withoutKeeper lets an engine run the statements for a cluster by itself, with more edits of queries. Its tables are shown as
// replicated ones, under names of the same length.
func withoutKeeper(t *testing.T, e *clickhousetest.Engine, database string, edits map[string]string) (*clickhouse.DB, *proxy) {
	b := backend{addr: e.Addr, answers: map[string]string{}, queries: map[string]string{
		" ON CLUSTER shards": "", "= ReplicatedMergeTree": "= MergeTree", "= ReplicatedReplacing": "=           Replacing", "= ReplicatedAggregating": "=           Aggregating",
	}}
	for engine, shown := range map[string]string{"MergeTree": "Shared_MT", "Replacing": "Shared_Re", "Aggregating": "Shared_Aggr"} {
		b.answers["ENGINE = "+engine], b.queries["ENGINE = "+shown] = "ENGINE = "+shown, "ENGINE = "+engine
	}
	maps.Copy(b.queries, edits)
	p := startProxy(t, b)
	return openAt(t, database, p.addr), p
}

func TestReplication(t *testing.T) {
	testenv.Long(t)
	engines := clickhousetest.StartShards(t)
	schema := clickhouse.Schema{Cluster: clickhousetest.ShardsCluster}
	query := func(t *testing.T, e *clickhousetest.Engine, sql string) (result []string) {
		address := e.Address
		address.Database = "default"
		require.NoError(t, address.Open(t).QueryRow(t.Context(), sql).Scan(&result))
		return result
	}
	existing := schema
	existing.Database, existing.Sharded, existing.HistoryDays, existing.SignalKinds = "tidemark", true, 200, []string{"disk_full"}
	clickhousetest.RunOnEach(t, engines[:1], append(existing.Statements(), "DROP TABLE tidemark_shard.component_identities")) // as Apply leaves them

	// A larger cluster, in which the first engine's shard has two servers.
	clickhousetest.RunOnEach(t, engines[:1], []string{`CREATE VIEW servers AS SELECT 'shards' AS cluster, if(number < 2, 1, 2) AS shard_num,
		number = 0 AS is_local, 1 AS internal_replication FROM numbers(5)`})

	t.Run("a new server that cannot ask the others creates nothing", func(t *testing.T) {
		db, p := withoutKeeper(t, engines[1], "tidemark", map[string]string{"clusterAllReplicas": "noSuchFunction"})
		require.ErrorContains(t, db.Apply(t.Context(), schema), "connect to a server that has the tables")
		require.Zero(t, p.count("CREATE "))
	})

	t.Run("a new server gets the UUIDs, columns, retention and signals of the others", func(t *testing.T) {
		db, p := withoutKeeper(t, engines[1], "tidemark", nil)
		require.NoError(t, db.Apply(t.Context(), schema))
		const tables = `SELECT groupArray(concat(toString(uuid), create_table_query)) FROM system.tables
			WHERE database = 'tidemark_shard' AND engine LIKE '%MergeTree'`
		first, _ := withoutKeeper(t, engines[0], "tidemark", nil)
		require.NoError(t, first.Apply(t.Context(), schema), "ON CLUSTER would have run the migrations here, too")
		want := query(t, engines[0], tables)
		require.ElementsMatch(t, want, query(t, engines[1], tables))
		require.Equal(t, len(want), p.count("' ON CLUSTER shards (`"))
		require.Contains(t, query(t, engines[1], "SELECT groupArray(as_select) FROM system.tables WHERE name = 'recommendation_signals_view'")[0], "disk_full")
	})

	t.Run("a server that has the tables needs no access to the others", func(t *testing.T) {
		db, p := withoutKeeper(t, engines[0], "tidemark", map[string]string{"clusterAllReplicas": "noSuchFunction"})
		require.NoError(t, db.Apply(t.Context(), schema))
		uuid := query(t, engines[0], "SELECT groupArray(toString(uuid)) FROM system.tables WHERE database = 'tidemark_shard' AND name = 'service_usage'")[0]
		require.Equal(t, 1, p.count("service_usage UUID '"+uuid+"' ON CLUSTER shards"))
	})

	t.Run("stale replicas of a shard are not read", func(t *testing.T) {
		require.NoError(t, openAt(t, "tidemark", engines[0].Addr).Exec(t.Context(), `SELECT throwIf(
			getSetting('max_replica_delay_for_distributed_queries') != 5 OR getSetting('fallback_to_stale_replicas_for_distributed_queries'))`))
	})

	t.Run("check compares the replicas with the cluster", func(t *testing.T) {
		db, _ := withoutKeeper(t, engines[0], "tidemark", map[string]string{"system.replicas": "default.keeper", "system.clusters": "default.servers"})
		for _, test := range []struct {
			total, active int
			want          string
		}{
			{2, 2, "^" + noSamples},
			{1, 1, "^service_usage has total_replicas = 1, but .* has 2 servers: run `tidemark schema apply --cluster shards`.*DROP DATABASE tidemark_shard SYNC"},
			{3, 2, "^service_usage has total_replicas = 3, .*SYSTEM DROP REPLICA"},
			{2, 1, "^only 1 of the 2 replicas of service_usage are active: .*SYSTEM DROP REPLICA"},
		} {
			clickhousetest.RunOnEach(t, engines[:1], []string{fmt.Sprintf(`CREATE OR REPLACE VIEW keeper AS SELECT 'tidemark_shard' AS database,
				'service_usage' AS table, initcap('replicated') AS engine, 0 AS is_readonly, %d AS total_replicas, %d AS active_replicas`, test.total, test.active)})
			problems, err := db.Check(t.Context(), schema)
			require.NoError(t, err)
			require.Regexp(t, test.want, strings.Join(problems, "\n"))
		}
	})

	// Servers join only if one that answers lacks something.
	clickhousetest.RunOnEach(t, engines[1:], []string{"DROP TABLE tidemark_shard.missed_usage_view"})

	t.Run("a rebuilt server that Keeper still knows gets a remedy", func(t *testing.T) {
		db, _ := withoutKeeper(t, engines[0], "tidemark", map[string]string{
			"system.clusters": "default.servers", "CREATE TABLE IF NOT EXISTS": "CREATE TABLE", // fails as a known replica does
		})
		require.ErrorContains(t, db.Apply(t.Context(), schema), "SYSTEM DROP REPLICA 'NAME' FROM DATABASE tidemark_shard")
	})

	t.Run("no server joins tables that have different UUIDs", func(t *testing.T) {
		clickhousetest.RunOnEach(t, engines, []string{
			"CREATE OR REPLACE TABLE tidemark_shard.service_runs (schedule String) ENGINE = MergeTree ORDER BY schedule COMMENT '/tables/{uuid}'",
		})
		db, p := withoutKeeper(t, engines[0], "tidemark", map[string]string{"system.clusters": "default.servers"})
		require.ErrorContains(t, db.Apply(t.Context(), schema), "the servers have different tables named service_runs")
		require.Zero(t, p.count("CREATE "))
	})

	t.Run("a new server does not replace the unsharded tables of another", func(t *testing.T) {
		clickhousetest.RunOnEach(t, engines[:1], clickhouse.Schema{Database: "plain"}.Statements())
		db, p := withoutKeeper(t, engines[1], "plain", nil)
		require.ErrorContains(t, db.Apply(t.Context(), schema), "the tables in plain are not sharded")
		require.Zero(t, p.count("CREATE "))
	})

	isReplicated := map[string]string{"engine = 'Replicated'": "1"}

	t.Run("a Replicated database gets replicated tables without ON CLUSTER", func(t *testing.T) {
		for database, flags := range map[string]clickhouse.Schema{"with_flag": schema, "without_flag": {}} {
			clickhousetest.RunOnEach(t, engines[:1], []string{"CREATE DATABASE " + database})
			db, p := withoutKeeper(t, engines[0], database, isReplicated)
			require.NoError(t, db.Apply(t.Context(), flags))
			require.Positive(t, p.count("CREATE TABLE"))
			require.Equal(t, p.count("CREATE TABLE"), p.count("ENGINE = Replicated"))
			flags.SampleDays = 7
			require.NoError(t, db.Apply(t.Context(), flags))
			require.Equal(t, 1, p.count("MODIFY TTL"))
			require.Zero(t, p.count("ON CLUSTER"))
		}
	})

	t.Run("a Replicated database with shards is refused", func(t *testing.T) {
		clickhousetest.RunOnEach(t, engines[:1], []string{"CREATE DATABASE shards"})
		db, _ := withoutKeeper(t, engines[0], "shards", isReplicated)
		require.ErrorContains(t, db.Apply(t.Context(), clickhouse.Schema{}), "supports only one shard")
	})

	t.Run("unreplicated tables in a Replicated database keep working, and are a problem", func(t *testing.T) {
		db := openAt(t, "plain", startProxy(t, backend{addr: engines[0].Addr, queries: isReplicated}).addr)
		require.NoError(t, db.Apply(t.Context(), clickhouse.Schema{}))
		require.ErrorContains(t, db.Apply(t.Context(), schema), "is not replicated, although its database is")
		problems, err := db.Check(t.Context(), clickhouse.Schema{})
		require.NoError(t, err)
		require.Contains(t, problems[0], "is not replicated, although its database is")
	})
}
