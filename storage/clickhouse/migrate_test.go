package clickhouse_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

func TestInterruptedMigrationCompletesAndKeepsSettings(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	var defaults clickhouse.Schema
	for done := len(defaults.Migration(1)); done < len(defaults.Statements()); done++ {
		if statements := defaults.Statements(); strings.HasPrefix(statements[done-1], "ALTER") && strings.HasPrefix(statements[done], "ALTER") {
			continue // the same for another table
		}
		address := clickhousetest.Start(t)
		db := address.Connect(t)
		custom := clickhouse.Schema{Database: address.Database, SampleDays: 5, HistoryDays: 200, SignalKinds: []string{"disk_full", `it's (odd), \`}}
		for _, statement := range custom.Statements()[:done] {
			require.NoError(t, db.Exec(t.Context(), statement))
		}
		err := db.CheckVersion(t.Context())
		require.ErrorIs(t, err, clickhouse.ErrSetup)
		require.ErrorContains(t, err, "run `tidemark schema apply`")

		require.NoError(t, db.Apply(t.Context(), clickhouse.Schema{Database: address.Database}))
		problems, err := db.Check(t.Context(), custom)
		require.NoError(t, err)
		require.Equal(t, []string{noSamples}, problems, "after %d statements", done)
	}
}

func TestMissingAndRevertedPartsAreRestored(t *testing.T) {
	testenv.Long(t)
	db := newTables(t)
	schema := clickhouse.Schema{Database: db.address.Database}
	for _, damage := range [][]string{
		{"DROP TABLE service_advice"},
		{"DROP TABLE service_usage_view"},
		{"DROP TABLE service_allocation_details"},
		append([]string{"DROP TABLE recommendation_signals_view"}, schema.Migration(1)...),
	} {
		for _, statement := range damage {
			require.NoError(t, db.sql.Exec(t.Context(), statement))
		}
		problems, err := db.Check(t.Context(), schema)
		require.NoError(t, err)
		require.Contains(t, problems[0], "run `tidemark schema apply`")
		require.NoError(t, db.Create(t.Context(), schema))
		problems, err = db.Check(t.Context(), schema)
		require.NoError(t, err)
		require.Equal(t, []string{noSamples}, problems)
	}
}

func TestApplyFailsOnAMissingColumn(t *testing.T) {
	db := newTables(t)
	require.NoError(t, db.sql.Exec(t.Context(), "ALTER TABLE service_advice DROP COLUMN message"))
	require.ErrorContains(t, db.Apply(t.Context(), clickhouse.Schema{Database: db.address.Database}), "service_advice.message is missing")
}

func TestMigrationFindsZeroThrottlingInEarlierSamples(t *testing.T) {
	testenv.Slow(t)
	address := clickhousetest.Start(t)
	db := &tables{DB: address.Connect(t), sql: address.Open(t)}
	schema := clickhouse.Schema{Database: address.Database}
	for _, statement := range schema.Migration(1) {
		require.NoError(t, db.Exec(t.Context(), statement))
	}
	require.NoError(t, db.sql.Exec(t.Context(), `INSERT INTO prometheus_metrics
		VALUES ('a/b', '0', 'cpu_throttled_seconds', now() - 600, 0), ('a/b', '0', 'cpu_usage_cores', now(), 1)`))
	db.refresh(t)
	require.NoError(t, db.Apply(t.Context(), schema))
	usage := db.usage(t, "a/b", time.Now())
	require.Len(t, usage, 2)
	require.True(t, usage[0].ThrottlingKnown)
	require.False(t, usage[1].ThrottlingKnown)
}

func TestMigrationKeepsTheKindsAndPublicNamesOfComponents(t *testing.T) {
	testenv.Slow(t)
	address := clickhousetest.Start(t)
	db := &tables{DB: address.Connect(t), sql: address.Open(t)}
	schema := clickhouse.Schema{Database: address.Database}
	for version := 1; version <= 21; version++ {
		require.NoError(t, db.ChangeSchema(t.Context(), schema.Migration(version)...))
	}
	require.NoError(t, db.sql.Exec(t.Context(), "INSERT INTO component_reports VALUES ('eu/secret', ['slow'], [], false, now()), ('plain', [], [], true, now())"))
	require.NoError(t, db.sql.Exec(t.Context(), "INSERT INTO component_identities VALUES ('eu/secret', 'COMPONENT_KIND_SOURCE', 'eu', now() - 600)"))
	require.NoError(t, db.Apply(t.Context(), schema))

	components, err := db.Components(t.Context())
	require.NoError(t, err)
	for _, c := range components {
		c.ReportTime = nil
	}
	require.Equal(t, []*tidemarkv1.Component{
		{Name: "eu/secret", Problems: []string{"slow"}, Kind: tidemarkv1.ComponentKind_COMPONENT_KIND_SOURCE, PublicName: "eu"},
		{Name: "plain", Stopped: true},
	}, components)
}

func TestUnusedTableIsDroppedOnlyByAUserWhoMay(t *testing.T) {
	testenv.Slow(t)
	e, schema := clickhousetest.NewEngine(t), clickhouse.Schema{Database: "tidemark"}
	hasTable := func() (exists bool) {
		require.NoError(t, e.Open(t).QueryRow(t.Context(), "SELECT toBool(count()) FROM system.tables WHERE name = 'component_identities'").Scan(&exists))
		return exists
	}
	e.Grants = append(clickhouse.Roles[0].Privileges(schema), "SHOW DATABASES ON *.*")
	e.Start(t)
	db := e.Connect(t)
	for version := 1; version <= 24; version++ {
		require.NoError(t, db.ChangeSchema(t.Context(), schema.Migration(version)...))
	}
	require.NoError(t, db.Apply(t.Context(), schema))
	require.True(t, hasTable())
	e.Stop()

	e.Grants = nil
	e.Start(t)
	db = e.Connect(t)
	for range 2 { // Migration 22 is repeated, first with the table that it reads, and then without it.
		require.NoError(t, db.Exec(t.Context(), "DROP TABLE tidemark.servers"))
		require.NoError(t, db.Apply(t.Context(), schema))
		require.False(t, hasTable())
	}
}

func TestMergesAreWidenedAfterAnUpgradeOfClickHouse(t *testing.T) {
	testenv.Slow(t)
	address := clickhousetest.Start(t)
	db := &tables{DB: address.Connect(t), sql: address.Open(t)}
	schema := clickhouse.Schema{Database: address.Database}
	for _, statement := range schema.Statements() { // which is all that an older ClickHouse gets
		require.NoError(t, db.Exec(t.Context(), statement))
	}
	widened := func() (names []string) {
		const sql = "SELECT groupArray(name) FROM system.tables WHERE database = currentDatabase() AND engine_full LIKE '%min_parts_to_merge_at_once = 10%'"
		require.NoError(t, db.sql.QueryRow(t.Context(), sql).Scan(&names))
		return names
	}
	require.Empty(t, widened())
	require.NoError(t, db.Apply(t.Context(), schema))
	require.Subset(t, widened(), []string{"prometheus_metrics", "service_recommendations", "service_recommendation_history"})
}

func TestCurrentAndNewerTablesAreLeftAlone(t *testing.T) {
	testenv.Slow(t)
	db := newTables(t)
	schema := clickhouse.Schema{Database: db.address.Database}
	reader := db.address.Connect(t)
	require.NoError(t, reader.ExecOnEveryConnection(t.Context(), "SET readonly = 1"))
	require.NoError(t, reader.Apply(t.Context(), schema))

	require.NoError(t, db.sql.Exec(t.Context(), "INSERT INTO schema_migrations (version) VALUES (1000)"))
	require.NoError(t, reader.Apply(t.Context(), schema))
	require.NoError(t, reader.CheckVersion(t.Context()))
	schema.SignalKinds = []string{"disk_full"}
	require.ErrorContains(t, db.Apply(t.Context(), schema), "change them with the newer release")
}

func TestCustomSignalsCanBeRemoved(t *testing.T) {
	testenv.Slow(t)
	db := newTables(t)
	for _, kind := range []string{"disk_full", "none"} {
		require.NoError(t, db.Apply(t.Context(), clickhouse.Schema{Database: db.address.Database, SignalKinds: []string{kind}}))
		require.NoError(t, db.sql.Exec(t.Context(), "INSERT INTO prometheus_metrics VALUES (?, '', 'disk_full', now(), 1)", kind))
	}
	var services []string
	require.NoError(t, db.sql.QueryRow(t.Context(), "SELECT groupArray(service) FROM recommendation_signals").Scan(&services))
	require.Equal(t, []string{"disk_full"}, services)
}

// The embedded engine has no clusters, so a SELECT returns the rows that ON CLUSTER would.
func TestEveryServerOfAClusterHasToSucceed(t *testing.T) {
	db := clickhousetest.Start(t).Connect(t)
	answer := func(status, second string) error {
		return db.Exec(t.Context(), "SELECT * FROM values('host String, port UInt16, status "+status+
			", error Nullable(String), num_hosts_remaining UInt64', ('a', 9000, 0, '', 1), ('b', 9000, "+second+", 0))")
	}
	require.NoError(t, answer("Int64", "0, ''"))
	require.ErrorContains(t, answer("Int64", "243, 'disk full'"), "the server b failed: disk full")
	require.ErrorContains(t, answer("Nullable(Int64)", "NULL, NULL"), "the server b did not finish in time")
}

// RESTORE loads definitions as ATTACH does.
func TestViewsRefreshAfterTheyAreLoadedAgain(t *testing.T) {
	db := newTables(t)
	for _, view := range []string{"service_usage_view", "service_usage_late_view", "missed_usage_view"} {
		// A new view starts to refresh at once, and cannot be attached again until that has ended.
		require.NoError(t, db.sql.Exec(t.Context(), "DETACH VIEW "+view+" SYNC"))
		for _, statement := range []string{"ATTACH TABLE ", "SYSTEM REFRESH VIEW ", "SYSTEM WAIT VIEW "} {
			require.NoError(t, db.sql.Exec(t.Context(), statement+view), statement+view)
		}
	}
	var withSetOperations []string
	require.NoError(t, db.sql.QueryRow(t.Context(), `SELECT groupArray(name) FROM system.tables
		WHERE database = currentDatabase() AND match(create_table_query, ' (UNION|INTERSECT|EXCEPT) (ALL|DISTINCT|SELECT|WITH)')`).Scan(&withSetOperations))
	require.Empty(t, withSetOperations)
}
