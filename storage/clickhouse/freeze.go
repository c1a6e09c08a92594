package clickhouse

import (
	"context"
	"errors"
	"fmt"
	"strings"
)

// `tidemark up` runs ClickHouse inside its own process, which is called the embedded engine. This file has the queries with which the
// package datadir backs up that ClickHouse. To freeze a table is ClickHouse's word for making hard links to its files, which can then be
// copied while the table changes.

// embeddedName is what the embedded engine calls itself in the handshake.
const embeddedName = "chDB"

// ErrNotEmbedded says that the server is a separate ClickHouse installation.
var ErrNotEmbedded = errors.New("this is not the embedded ClickHouse")

// Embedded describes the embedded engine.
type Embedded struct {
	Directory     string // as the engine sees it
	Version       string
	SchemaVersion int // 0 without Tidemark's tables
}

// SchemaVersion returns the version of the tables that this build creates.
func SchemaVersion() int { return len(migrations) }

// Embedded describes the server, or returns ErrNotEmbedded.
func (db *DB) Embedded(ctx context.Context) (Embedded, error) {
	found, err := db.inspect(ctx)
	if err != nil {
		return Embedded{}, err
	}
	server, err := db.pool.ServerVersion()
	if err != nil {
		return Embedded{}, db.explain(err)
	}
	if server.DisplayName != embeddedName {
		return Embedded{}, ErrNotEmbedded
	}
	e := Embedded{SchemaVersion: found.version}
	err = db.scanOne(ctx, "SELECT path, version() FROM system.disks WHERE name = 'default'", &e.Directory, &e.Version)
	return e, err
}

// StoredTable is a table or view of any database.
type StoredTable struct {
	Database, Name, Engine, Definition string
	Directory                          string // of its rows; empty if it has none on disk
}

// HasParts reports whether the table can be frozen.
func (t StoredTable) HasParts() bool { return strings.HasSuffix(t.Engine, "MergeTree") }

// StoredTables lists the tables in the order in which to freeze them while writes go on. A table that is frozen later has newer rows. So a
// table comes before the tables that its rows rely on, and the backup has everything that a row needs. Usage comes before the raw samples
// from which it is completed, recommendations before sizes (service_allocations), and all of them before the tables that add details to
// their rows.
//
// indexOf gives 0 for a table that is not in the list. The list is reversed and the order descending, so that those tables come last.
func (db *DB) StoredTables(ctx context.Context) ([]StoredTable, error) {
	const sql = `SELECT database, name, engine, create_table_query, if(engine = 'MaterializedView', '', data_paths[1]) FROM system.tables
		WHERE lower(database) NOT IN ('system', 'information_schema') AND NOT is_temporary
		ORDER BY indexOf(reverse(['schema_migrations', 'service_usage', 'service_recommendations', 'service_allocations', 'prometheus_metrics']), name) DESC,
			database, name`
	var tables []StoredTable
	var t StoredTable
	err := db.scan(ctx, sql, func() { tables = append(tables, t) }, &t.Database, &t.Name, &t.Engine, &t.Definition, &t.Directory)
	return tables, err
}

// DetachedTables returns the full names of the detached tables, which StoredTables does not list. It leaves out the database "default", for
// which the engine cannot list them.
func (db *DB) DetachedTables(ctx context.Context) (names []string, err error) {
	err = db.scanOne(ctx, "SELECT groupArray(concat(database, '.', table)) FROM system.detached_tables WHERE database != 'default'", &names)
	return names, err
}

// Freeze hard-links the current parts of a table below shadow/NAME in the engine's directory. Writes and merges go on.
func (db *DB) Freeze(ctx context.Context, table StoredTable, name string) error {
	return db.exec(ctx, fmt.Sprintf("ALTER TABLE `%s`.`%s` FREEZE WITH NAME %s", escaper.Replace(table.Database), escaper.Replace(table.Name), quoteText(name)))
}
