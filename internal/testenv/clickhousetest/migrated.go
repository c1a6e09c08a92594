package clickhousetest

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ClickHouse/clickhouse-go/v2/lib/driver"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// idle holds the migrated databases that no test uses. Creating the tables takes many times longer than emptying them.
var idle = make(chan idleDatabase, 64)

type idleDatabase struct {
	name        string
	definitions []string
}

var syncSetting = regexp.MustCompile(`(fsync_after_insert|fsync_part_directory) = 1`)

// SnapshotStatements returns the statements of clickhouse.Snapshot for another database.
func SnapshotStatements(database string) []string {
	script := strings.NewReplacer(" tidemark.", " "+database+".", "'tidemark'", "'"+database+"'").Replace(clickhouse.Snapshot)
	statements := strings.Split(strings.TrimSuffix(script, ";\n"), ";\n\n")
	return append([]string{"CREATE DATABASE IF NOT EXISTS " + database}, statements...)
}

// Connect returns Tidemark's client of the database, until the test ends.
func (a Address) Connect(tb testing.TB) *clickhouse.DB {
	tb.Helper()
	db, err := clickhouse.Open(clickhouse.Config{Addr: []string{a.Addr}, Database: a.Database, User: a.Username, Password: a.Password})
	require.NoError(tb, err)
	tb.Cleanup(func() { assert.NoError(tb, db.Close()) })
	return db
}

// Migrated returns a database with Tidemark's tables and no rows. After the test, the next one gets it, unless the test has failed
// or has changed a definition.
func Migrated(tb testing.TB) Address {
	tb.Helper()
	if !isEmbedded() {
		address := Start(tb)
		require.NoError(tb, address.Connect(tb).Create(tb.Context(), clickhouse.Schema{Cluster: address.Cluster}))
		return address
	}
	address := serverAddress(tb)
	db := pooledDatabase{tb: tb, conn: address.Open(tb)}
	var definitions []string
	select {
	case reused := <-idle:
		db.name, definitions = reused.name, reused.definitions
		db.forEach("SYSTEM START VIEW %s", "SELECT view FROM system.view_refreshes WHERE database = '$db'")
	default:
		db.name = newDatabaseName()
		for _, statement := range SnapshotStatements(db.name) {
			// No test here loses power, so none has to wait for the disk.
			db.exec(syncSetting.ReplaceAllString(statement, "$1 = 0"))
		}
		definitions = db.definitions()
	}
	address.Database = db.name
	tb.Cleanup(func() {
		if tb.Failed() || !slices.Equal(definitions, db.definitions()) {
			db.exec("DROP DATABASE IF EXISTS " + db.name)
			return
		}
		db.empty()
		if db.hasFailedView() {
			db.exec("DROP DATABASE " + db.name)
			return
		}
		select {
		case idle <- idleDatabase{db.name, definitions}:
		default:
			db.exec("DROP DATABASE " + db.name)
		}
	})
	return address
}

type pooledDatabase struct {
	tb   testing.TB
	conn driver.Conn
	name string
}

func (db pooledDatabase) exec(sql string) {
	require.NoError(db.tb, db.conn.Exec(context.Background(), sql))
}

// column returns the rows of a query with one column, in which $db stands for the name of the database.
func (db pooledDatabase) column(sql string) (rows []string) {
	sql = "SELECT groupArray(*) FROM (" + strings.ReplaceAll(sql, "$db", db.name) + ")"
	require.NoError(db.tb, db.conn.QueryRow(context.Background(), sql).Scan(&rows))
	return rows
}

// forEach runs a statement on each table or view that a query names.
func (db pooledDatabase) forEach(statement, query string) {
	for _, table := range db.column(query) {
		db.exec(fmt.Sprintf(statement, db.name+"."+table))
	}
}

// definitions include the applied migrations, as their table is not emptied.
func (db pooledDatabase) definitions() []string {
	definitions := db.column("SELECT create_table_query FROM system.tables WHERE database = '$db' ORDER BY name")
	if !slices.ContainsFunc(definitions, func(sql string) bool { return strings.Contains(sql, ".schema_migrations ") }) {
		return definitions
	}
	return append(definitions, db.column("SELECT DISTINCT toString(version) AS v FROM $db.schema_migrations ORDER BY v")...)
}

// empty stops the views first, or one that is running could write usage into the tables of the next test.
func (db pooledDatabase) empty() {
	db.forEach("SYSTEM STOP VIEW %s", "SELECT view FROM system.view_refreshes WHERE database = '$db'")
	for len(db.column("SELECT view FROM system.view_refreshes WHERE database = '$db' AND status = 'Running'")) > 0 {
		time.Sleep(10 * time.Millisecond)
	}
	const withRows = "SELECT DISTINCT table FROM system.parts WHERE database = '$db' AND active AND rows > 0 AND table != 'schema_migrations'"
	db.forEach("SYSTEM START MERGES %s", withRows)
	db.forEach("TRUNCATE TABLE %s", withRows)
}

// hasFailedView reports whether the last refresh of a view has failed. Stopping a view while it runs leaves the error "cancelled",
// which the next test would see in the health of its tables.
func (db pooledDatabase) hasFailedView() bool {
	return len(db.column("SELECT view FROM system.view_refreshes WHERE database = '$db' AND exception != ''")) > 0
}
