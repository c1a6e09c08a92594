package clickhouse_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// noSamples is all that Check has to say about new tables.
const noSamples = "there are no samples yet: write them into prometheus_metrics"

func TestSchemaCanBeAppliedAgainWithOtherFlags(t *testing.T) {
	testenv.Slow(t)
	db := newTables(t)
	schema := clickhouse.Schema{Database: db.address.Database}
	check := func() []string {
		problems, err := db.Check(t.Context(), schema)
		require.NoError(t, err)
		return problems
	}
	require.Equal(t, []string{noSamples}, check())
	require.NoError(t, db.Apply(t.Context(), schema), "a second time")

	schema.SampleDays, schema.HistoryDays, schema.SignalKinds = 5, 200, []string{"disk_full"}
	const remedy = ": run `tidemark schema apply` with the same flags"
	require.ElementsMatch(t, []string{
		"prometheus_metrics does not keep its rows for 5 days" + remedy,
		"service_usage does not keep its rows for 200 days" + remedy,
		"recommendation_signals does not keep its rows for 200 days" + remedy,
		"service_recommendation_history does not keep its rows for 200 days" + remedy,
		"service_recommendation_limits does not keep its rows for 200 days" + remedy,
		"service_recommendation_records does not keep its rows for 200 days" + remedy,
		"service_throttling_known does not keep its rows for 200 days" + remedy,
		"service_page_cache does not keep its rows for 200 days" + remedy,
		"service_trouble does not keep its rows for 200 days" + remedy,
		"service_settings does not keep its rows for 200 days" + remedy,
		"service_setting_reports does not keep its rows for 200 days" + remedy,
		"service_cpu_peaks does not keep its rows for 200 days" + remedy,
		"service_recommendation_adjustments does not keep its rows for 200 days" + remedy,
		"tenant_totals does not keep its rows for 200 days" + remedy,
		"node_pools does not keep its rows for 200 days" + remedy,
		"service_advice does not keep its rows for 200 days" + remedy,
		"service_group_advice does not keep its rows for 200 days" + remedy,
		"service_recommendation_groups does not keep its rows for 200 days" + remedy,
		"the signal metrics differ from 'memory_kill_bytes', 'memory_refusal_bytes', 'disk_full'" + remedy,
		noSamples,
	}, check())
	require.NoError(t, db.Apply(t.Context(), schema))
	require.Equal(t, []string{noSamples}, check())

	now := time.Now()
	require.NoError(t, db.SaveSamples(t.Context(), []model.Sample{{Service: "a/b", Metric: "disk_full", Time: now, Value: 1}}))
	signals, err := db.Signals(t.Context(), time.Minute)
	require.NoError(t, err)
	require.Len(t, signals, 1)
	histories, err := db.Histories(t.Context(), []string{"a/b"}, now)
	require.NoError(t, err)
	require.Equal(t, signals[0].Time, histories["a/b"].SignalArrival, "so the server knows that it has read the signal")
	require.Empty(t, histories["a/b"].Signals, "it says nothing about memory")
}

func TestCheckNamesWhatIsWrong(t *testing.T) {
	testenv.Slow(t)
	for sql, want := range map[string]string{
		"DROP TABLE service_advice": "run `tidemark schema apply`",
		"ALTER TABLE service_usage DROP COLUMN bad_samples": "service_usage.bad_samples is missing and has to be UInt16: " +
			"rename the table, run `tidemark schema apply`, and copy its rows",
		"ALTER TABLE component_reports DROP COLUMN component_kind":                                                                                          "component_reports.component_kind is missing and has to be String",
		"ALTER TABLE service_advice MODIFY COLUMN replicas String":                                                                                          "service_advice.replicas is String and has to be UInt32: ",
		"INSERT INTO service_usage (service, slot, samples, bad_samples) VALUES ('a/b', now(), 9, 5)":                                                       "most samples of some services are out of range, such as those of a/b",
		"INSERT INTO service_allocations (service) SELECT 'a/b' FROM numbers(10001)":                                                                        "more than 10000 rows of a/b",
		"INSERT INTO prometheus_metrics (service, metric_name, ts, value) SELECT 'a/b', 'cpu_throttled_seconds', now() - 60 * number, 700 FROM numbers(30)": "not a counter",
		"INSERT INTO prometheus_metrics (service) VALUES ('a/b')":                                                                                           "it comes within a minute, from the metrics cpu_usage_cores and memory_resident_bytes",

		`INSERT INTO service_allocations (service, replicas) VALUES ('a/\n', 1)`:                      `"a/\n" in service_allocations is skipped`,
		`INSERT INTO service_allocations (service, replicas, labels) VALUES ('a/b', 1, {'\xE9': ''})`: `"a/b" in service_allocations has labels that are dropped`,
	} {
		t.Run(sql, func(t *testing.T) {
			db := newTables(t)
			require.NoError(t, db.sql.Exec(t.Context(), sql))
			problems, err := db.Check(t.Context(), clickhouse.Schema{Database: db.address.Database})
			require.NoError(t, err)
			require.Contains(t, problems[0], want)
		})
	}
}

func TestSchemaOfACluster(t *testing.T) {
	sql := clickhousetest.Start(t).Open(t)
	statements := clickhouse.Schema{Database: "my-data", Cluster: "main"}.Statements()
	for _, statement := range statements {
		if !strings.HasPrefix(statement, "INSERT") {
			require.Contains(t, statement, " ON CLUSTER main")
		}
		require.NoError(t, sql.Exec(t.Context(), "EXPLAIN AST "+statement), "it is not valid SQL")
		if strings.Contains(statement, "ENGINE") {
			require.Contains(t, statement, "ENGINE = Replicated")
		}
	}
}
