package clickhouse_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/ClickHouse/ch-go/proto"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// replicas returns two engines with tables, of which the first knows the service with one core and the second with two.
func replicas(t *testing.T) (engines []*clickhousetest.Engine) {
	for cores := range int64(2) {
		e := clickhousetest.NewEngine(t)
		e.Start(t)
		db := e.Connect(t)
		require.NoError(t, db.Apply(t.Context(), clickhouse.Schema{}))
		require.NoError(t, db.SaveSizes(t.Context(), []model.Service{{Name: "a/b", Size: gib(1000*(cores+1), 1, 1)}}))
		engines = append(engines, e)
	}
	return engines
}

func openAt(t *testing.T, database string, addresses ...string) *clickhouse.DB {
	db, err := clickhouse.Open(clickhouse.Config{Addr: addresses, Database: database, User: "default"})
	require.NoError(t, err)
	t.Cleanup(func() { _ = db.Close() })
	return db
}

// coresOf reads with both drivers.
func coresOf(t *testing.T, db *clickhouse.DB) (int64, error) {
	histories, err := db.Histories(t.Context(), []string{"a/b"}, time.Now())
	if err != nil {
		return 0, err
	}
	newest, err := db.NewestSizes(t.Context(), []string{"a/b"})
	if err == nil && newest["a/b"].Size != histories["a/b"].Current {
		err = fmt.Errorf("%v and %v", newest["a/b"].Size, histories["a/b"].Current)
	}
	return newest["a/b"].Size.CPUMillis / 1000, err
}

// asReplica shows an engine under a host name, with replicated tables. SYSTEM SYNC REPLICA becomes a statement that it can run.
func asReplica(e *clickhousetest.Engine, name string) backend {
	return backend{
		addr:    e.Addr,
		queries: map[string]string{"SYSTEM SYNC REPLICA": "EXISTS TABLE", " LIGHTWEIGHT": ""},
		answers: map[string]string{"chDB": name, "ReplacingMergeTree": "Replicated"},
	}
}

func TestReplicas(t *testing.T) {
	testenv.Concurrent(t)
	engines := replicas(t)
	const synced = "SYSTEM SYNC REPLICA tidemark.service_recommendations LIGHTWEIGHT"

	t.Run("behind a load balancer, all connections keep to one", func(t *testing.T) {
		db := openAt(t, "tidemark", startProxy(t, asReplica(engines[0], "ch-0"), asReplica(engines[1], "ch-1")).addr)
		var readers errgroup.Group
		var seen sync.Map
		for range 8 {
			readers.Go(func() error {
				cores, err := coresOf(t, db)
				seen.Store(cores, true)
				return err
			})
		}
		require.NoError(t, readers.Wait())
		_, first := seen.Load(int64(1))
		_, second := seen.Load(int64(2))
		require.NotEqual(t, first, second)
	})

	t.Run("a read-only one is left, and the next catches up first", func(t *testing.T) {
		first, second := startProxy(t, asReplica(engines[0], "ch-0")), startProxy(t, asReplica(engines[1], "ch-1"))
		db := openAt(t, "tidemark", first.addr, second.addr)
		require.NoError(t, db.SaveAdvice(t.Context(), []model.Advice{{Service: "a/b", Advice: recommender.Advice{Size: gib(1, 1, 1)}}}))
		require.Equal(t, 1, first.count(synced))
		require.Positive(t, first.count("insert_keeper_max_retries"))
		cores, err := coresOf(t, db)
		require.NoError(t, err)
		require.EqualValues(t, 1, cores)

		err = db.Exec(t.Context(), "SELECT throwIf(1, 'Table is in readonly mode', toInt32(242)) SETTINGS allow_custom_error_code_in_throwif = 1")
		require.ErrorIs(t, err, clickhouse.ErrUnavailable)
		cores, err = coresOf(t, db)
		require.NoError(t, err)
		require.EqualValues(t, 2, cores)
		require.Positive(t, second.count(synced))
	})

	t.Run("on ClickHouse Cloud, reads are sequential", func(t *testing.T) {
		cloud := startProxy(t, backend{addr: engines[0].Addr, answers: map[string]string{"ReplacingMergeTree": "SharedMergeTree"}})
		_, err := coresOf(t, openAt(t, "tidemark", cloud.addr))
		require.NoError(t, err)
		require.Equal(t, cloud.count("async_insert"), cloud.count("select_sequential_consistency"))
		require.Positive(t, cloud.count("select_sequential_consistency"))
	})

	t.Run("several servers with tables of their own are a problem", func(t *testing.T) {
		problems, err := openAt(t, "tidemark", engines[0].Addr, engines[1].Addr).Check(t.Context(), clickhouse.Schema{})
		require.NoError(t, err)
		require.Contains(t, problems[0], "is not replicated, and --clickhouse-addr names several servers")
	})

	t.Run("one that is gone is replaced", func(t *testing.T) {
		db := openAt(t, "tidemark", engines[0].Addr, engines[1].Addr)
		_, err := coresOf(t, db)
		require.NoError(t, err)
		engines[0].Stop()
		require.EventuallyWithT(t, func(c *assert.CollectT) {
			cores, err := coresOf(t, db)
			assert.NoError(c, err)
			assert.EqualValues(c, 2, cores)
		}, time.Minute, 10*time.Millisecond)
	})
}

func TestInsertsAreNotAsynchronous(t *testing.T) {
	db := newTables(t)
	for _, table := range []string{"prometheus_metrics", "service_advice"} {
		require.NoError(t, db.sql.Exec(t.Context(), "ALTER TABLE "+table+" ADD CONSTRAINT at_once CHECK service = '' OR NOT getSetting('async_insert')"))
	}
	require.Error(t, db.sql.Exec(t.Context(), "INSERT INTO service_advice (service) SELECT 'a/b'"), "it is the engine's default")
	require.NoError(t, db.SaveSamples(t.Context(), []model.Sample{{Service: "a/b", Metric: model.MetricCPU, Time: time.Now()}}))
	require.NoError(t, db.SaveAdvice(t.Context(), []model.Advice{{Service: "a/b"}}))
}

func TestRepeatedInsertsAreKept(t *testing.T) {
	testenv.Slow(t)
	db := newTables(t)
	for _, memory := range []int64{4, 2, 4} {
		require.NoError(t, db.sql.Exec(t.Context(), fmt.Sprintf("INSERT INTO service_allocations (service, cpu_millis, memory_bytes, replicas) VALUES ('a/b', 1000, %d, 1)", memory<<30)))
		require.NoError(t, db.SaveAdvice(t.Context(), []model.Advice{
			{Service: "a/b", Advice: recommender.Advice{Size: gib(1000, memory, 1)}},
			{Service: "a/c", Advice: recommender.Advice{Size: gib(0, 0, memory), ForGroup: true}},
		}))
		require.NoError(t, db.sql.Exec(t.Context(), "INSERT INTO service_runs (schedule, slot) VALUES ('a', '2100-01-01 00:00:00')"))
	}
	histories, err := db.Histories(t.Context(), []string{"a/b", "a/c"}, time.Now())
	require.NoError(t, err)
	require.Equal(t, gib(1000, 4, 1), histories["a/b"].Current)
	require.Equal(t, gib(1000, 4, 1), histories["a/b"].Advice.Size)
	require.EqualValues(t, 4, histories["a/c"].Advice.Size.Replicas)
	var runs int64
	require.NoError(t, db.sql.QueryRow(t.Context(), "SELECT toInt64(count()) FROM service_runs").Scan(&runs))
	require.EqualValues(t, 1, runs, "other tables deduplicate")
}

func TestSamplesThatBecomeVisibleLateBecomeUsage(t *testing.T) {
	testenv.Slow(t)
	db := newTables(t)
	require.NoError(t, db.sql.Exec(t.Context(), "SYSTEM STOP VIEW missed_usage_view"))
	require.NoError(t, db.SaveSamples(t.Context(), []model.Sample{{Service: "a/other", Metric: model.MetricCPU, Time: time.Now(), Value: 1}}))
	db.refresh(t)
	require.NoError(t, db.sql.Exec(t.Context(), `INSERT INTO prometheus_metrics (service, replica, metric_name, ts, value, arrived_at)
		SETTINGS insert_allow_materialized_columns = 1 SELECT 'a/b', 'r', 'cpu_usage_cores', now() - INTERVAL 40 MINUTE, 2, now() - INTERVAL 40 MINUTE`))
	db.refresh(t)
	require.Empty(t, db.usage(t, "a/b", time.Now()))
	require.NoError(t, db.sql.Exec(t.Context(), "SYSTEM STOP MERGES service_usage"))
	require.NoError(t, db.sql.Exec(t.Context(), "SYSTEM START VIEW missed_usage_view"))
	for range 2 {
		require.NoError(t, db.sql.Exec(t.Context(), "SYSTEM REFRESH VIEW missed_usage_view"))
		require.NoError(t, db.sql.Exec(t.Context(), "SYSTEM WAIT VIEW missed_usage_view"))
	}
	require.EqualValues(t, 2000, db.usage(t, "a/b", time.Now())[0].CPUMillis)
	var rows uint64
	require.NoError(t, db.sql.QueryRow(t.Context(), "SELECT count() FROM service_usage WHERE service = 'a/b'").Scan(&rows))
	require.EqualValues(t, 1, rows, "a slot that is complete is not computed again")
}

func TestAFinishedDayBecomesOnePart(t *testing.T) {
	testenv.Slow(t)
	db := newTables(t)
	const table = "service_recommendation_history"
	require.NoError(t, db.sql.Exec(t.Context(), "ALTER TABLE "+table+" MODIFY SETTING min_age_to_force_merge_seconds = 1"))
	for range 4 { // too few for an ordinary merge, and each above the size limit of migration 1
		require.NoError(t, db.sql.Exec(t.Context(), "INSERT INTO "+table+" (service, written_at) SELECT randomString(100), today() FROM numbers(4000)"))
	}
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		var parts uint64
		assert.NoError(c, db.sql.QueryRow(t.Context(), "SELECT uniqExact(_part) FROM "+table).Scan(&parts))
		assert.EqualValues(c, 1, parts)
	}, 2*time.Minute, 100*time.Millisecond)
}

func TestDSN(t *testing.T) {
	tables := newTables(t)
	db := openAt(t, "other", "clickhouse://default@127.0.0.1:1", tables.address.Addr+"/"+tables.address.Database+"?max_threads=3")
	require.NoError(t, db.CheckVersion(t.Context()))
	require.NoError(t, db.Exec(t.Context(), "SELECT throwIf(getSetting('max_threads') != 3)"))
	for _, dsn := range []string{"https://user:secret@host:8443", "clickhouse://user:secret@host:9000?secure=maybe", "clickhouse://user:secret@host"} {
		_, err := clickhouse.Open(clickhouse.Config{Addr: []string{dsn}})
		require.ErrorContains(t, err, "--clickhouse-addr: ")
		require.NotContains(t, err.Error(), "secret")
	}
}

// Two servers on two replicas must not both believe that they are alone, whether they claim the turn at once or one waits for an answer.
func TestServersAreReadOnlyFromAReplicaThatHasCaughtUp(t *testing.T) {
	const synced = "SYSTEM SYNC REPLICA [^ ]*servers LIGHTWEIGHT"
	address := clickhousetest.Migrated(t)
	p := startReplica(t, address, "ch-0")
	address.Addr = p.addr
	db := address.Connect(t)
	require.NoError(t, db.SaveServers(t.Context(), []clickhouse.Server{{ID: "a", Active: true, Revision: 1}}))

	poll := db.NewPoll(clickhouse.SubjectServers)
	for range 2 {
		require.True(t, poll.IsDue(t.Context()), "a replica that is behind shows no change")
	}
	for code, want := range map[proto.Error]error{
		proto.ErrTimeoutExceeded: clickhouse.ErrUnavailable,
		proto.ErrKeeperException: clickhouse.ErrUnavailable,
		proto.ErrAccessDenied:    nil,
	} {
		p.setFault(fault{text: synced, code: code})
		_, err := db.Servers(t.Context())
		require.ErrorIs(t, err, want, code)
	}
	p.setFault(fault{})
	servers, err := db.Servers(t.Context())
	require.NoError(t, err)
	require.Len(t, servers, 1)
}

func TestServersOnShardsAllUseTheFirstReplica(t *testing.T) {
	testenv.Slow(t)
	engines := clickhousetest.StartShards(t)
	clickhousetest.RunOnEach(t, engines, clickhouse.Schema{Database: "tidemark", Cluster: clickhousetest.ShardsCluster, Sharded: true}.Statements())
	for i, e := range engines {
		p := startProxy(t, backend{addr: e.Addr})
		db := openAt(t, "tidemark", p.addr)
		require.NoError(t, db.SaveServers(t.Context(), []clickhouse.Server{{ID: e.Addr, Revision: 1}}))
		servers, err := db.Servers(t.Context())
		require.NoError(t, err)
		require.Len(t, servers, i+1)
		require.Equal(t, 2, p.count("prefer_localhost_replica"))
	}
}
