package clickhouse_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/internal/testenv/doctest"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

const snapshotHeader = `-- The tables and views that all migrations lead to on one server, with the default retention.
-- "make docs" generates this file. To change a table, add a migration.

`

func TestSnapshotListsEveryTableOfTheMigrations(t *testing.T) {
	address := clickhousetest.Start(t)
	require.NoError(t, address.Connect(t).Create(t.Context(), clickhouse.Schema{}))
	doctest.Generated(t, "storage/clickhouse/schema.sql", dumpSchema(t, address))
}

// Otherwise, the tests of all packages would run on other tables than users have.
func TestTablesFromTheSnapshotAreThoseOfTheMigrations(t *testing.T) {
	address := clickhousetest.Start(t)
	conn := address.Open(t)
	for _, statement := range clickhousetest.SnapshotStatements(address.Database) {
		require.NoError(t, conn.Exec(t.Context(), statement))
	}
	require.Equal(t, clickhouse.Snapshot, dumpSchema(t, address))
	require.NoError(t, address.Connect(t).CheckVersion(t.Context()))
}

// dumpSchema returns a script that creates the same tables in the database tidemark. The views come last, since they need the tables.
func dumpSchema(t *testing.T, address clickhousetest.Address) string {
	t.Helper()
	conn := address.Open(t)
	var statements []string
	require.NoError(t, conn.QueryRow(t.Context(), `SELECT groupArray(formatQuery(create_table_query))
		FROM (SELECT create_table_query FROM system.tables WHERE database = currentDatabase() ORDER BY engine LIKE '%View', name)`).Scan(&statements))
	var versions string
	require.NoError(t, conn.QueryRow(t.Context(), "SELECT toString(arraySort(groupUniqArray(version))) FROM schema_migrations").Scan(&versions))
	statements = append(statements, "INSERT INTO tidemark.schema_migrations (version) SELECT arrayJoin("+versions+")")
	return snapshotHeader + strings.ReplaceAll(strings.Join(statements, ";\n\n"), address.Database, "tidemark") + ";\n"
}
