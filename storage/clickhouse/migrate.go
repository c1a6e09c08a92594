package clickhouse

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// This file creates the tables and migrates them, as `tidemark schema apply` does. A migration is a numbered SQL script. The version of the
// tables is the number of the last one that has completed, and the table schema_migrations records it. Apply takes these steps:
//  1. Create reads what exists (found, a storedSchema), and compares it with what the user asks for (schema, a Schema).
//  2. firstPending, in pending.go, returns the first migration to run. That is normally the one after the stored version, but it is an
//     earlier one if a table has been lost.
//  3. migrate runs that migration and all later ones.
//  4. Apply then changes the two things that the user can choose and that Create leaves as they are: the retention, and the signal metrics.
//     Those are the metrics, such as OOM kills, whose samples make Tidemark compute a new recommendation at once.
//
// With shards, the rows are in a second database (localDatabase). The database that queries use then has only Distributed tables, which
// forward to the shards.

// Create creates the tables, or migrates them to this build's version. Existing tables keep their retention and signal metrics. If the
// tables are up to date or newer, Create changes nothing, so the user then needs no right to alter them.
func (db *DB) Create(ctx context.Context, schema Schema) error {
	ctx = withoutCatchUp(ctx) // Do not wait for a replica that is behind: its tables may be the ones to repair.
	found, err := db.inspectAvailable(ctx, schema)
	if err != nil {
		return err
	}
	// The connected server may be new and empty, so look for tables on the whole cluster.
	found, inspectErr := db.inspectCluster(ctx, schema.Cluster, found)
	schema, problems, err := db.checkCluster(ctx, schema, found)
	if err != nil {
		return err
	}
	if len(problems) > 0 {
		return fmt.Errorf("%w: %s", ErrSetup, strings.Join(problems, "; "))
	}
	if inspectErr != nil { // This is returned late, because checkCluster has a better message for an unknown cluster.
		return inspectErr
	}
	first, err := db.firstPending(ctx, schema, found)
	if err != nil || first > len(migrations) {
		return err
	}
	// Without the name of the cluster, the statements would run only on the connected server.
	if schema.Cluster == "" && !schema.replicatedDatabase && (found.sharded || found.isReplicated()) {
		return fmt.Errorf("%w: the tables are on a cluster and need a migration: run `tidemark schema apply --cluster NAME`", ErrSetup)
	}
	// Migrations contain the retention and the signal metrics. Fill in the existing values, so that running them changes neither.
	schema.SampleDays = cmp.Or(found.days("prometheus_metrics"), schema.SampleDays)
	schema.HistoryDays = cmp.Or(found.days("service_recommendation_history"), found.days("service_usage"), schema.HistoryDays)
	schema.storedSignals = found.signalKinds()
	// A new server of the cluster first needs the existing tables, or the migrations would create separate ones there.
	if err := db.joinReplicas(ctx, schema, found); err != nil {
		return err
	}
	if err := db.migrate(ctx, schema, found, first); err != nil {
		return err
	}
	if r := db.replica.Load(); r != nil {
		r.layout.Store(nil) // Drop the cached query settings, which may have been derived from incomplete tables.
	}
	return nil
}

// migrate runs the migrations from the version first on, and then the closing statements, which create the Distributed tables if there are
// shards.
func (db *DB) migrate(ctx context.Context, schema Schema, found storedSchema, first int) error {
	closing := schema.distributedTables()
	// If this run is interrupted, the next one has to notice that. Usually it does, because the stored version is still too low. But the
	// version is already the newest when completed migrations are repeated to restore a lost table, and while the Distributed tables are
	// created. In those cases, a table comment on schema_migrations marks the run as unfinished.
	needsComment := first <= found.version || schema.Sharded
	if needsComment && found.definitions["schema_migrations"] != "" {
		if err := db.changeSchema(ctx, schema.commentOnMigrations(unfinishedComment+strconv.Itoa(first))); err != nil {
			return err
		}
		// Reset the comment before the last statement. That one creates the Distributed table for schema_migrations, which would copy it.
		closing = slices.Insert(closing, max(0, len(closing)-1), schema.commentOnMigrations(finishedComment))
	}
	// droppedTable is an obsolete table. One migration creates it, and a later one moves its rows elsewhere.
	_, hasDroppedTable := found.definitions[droppedTable]
	for version := first; version <= len(migrations); version++ {
		statements := schema.migration(version)
		if !hasDroppedTable { // There are no rows to move, and a repeated migration would fail to read them.
			statements = slices.DeleteFunc(statements, func(statement string) bool { return strings.Contains(statement, "."+droppedTable) })
		}
		if err := db.changeSchema(ctx, statements...); err != nil {
			return fmt.Errorf("migration %d: %w", version, err)
		}
	}
	if err := db.widenMerges(ctx, schema); err != nil {
		return err
	}
	if err := db.changeSchema(ctx, closing...); err != nil || !hasDroppedTable {
		return err
	}
	return db.dropUnusedTable(ctx, schema)
}

// dropUnusedTable drops droppedTable, with shards also its Distributed table. This is no part of a migration, because the user may lack the
// right to drop tables. The table then stays, and its rows expire within a day.
func (db *DB) dropUnusedTable(ctx context.Context, schema Schema) error {
	for _, database := range slices.Compact([]string{schema.Database, schema.localDatabase()}) {
		err := db.changeSchema(ctx, fmt.Sprintf("DROP TABLE IF EXISTS %s.%s%s", quoteName(database), droppedTable, schema.onCluster()))
		if err != nil && !IsForbidden(err) {
			return err
		}
	}
	return nil
}

// wideMerges are the settings of tables that get frequent inserts. They make ClickHouse merge many parts at a time. By default, it rewrites
// a part of under a megabyte for every few rows that are added.
//
// ClickHouse before 25.3 may lack the first two settings, so some migrations limit the size of merges instead. The third setting puts that
// limit back to ClickHouse's default of 150 GiB.
const wideMerges = "min_parts_to_merge_at_once = 10, merge_selector_base = 10, max_bytes_to_merge_at_max_space_in_pool = 161061273600"

// widenMerges applies wideMerges to the tables with frequent inserts (the busy ones), if ClickHouse is at least 25.3.
func (db *DB) widenMerges(ctx context.Context, schema Schema) error {
	if _, isSupported, err := db.hasVersion(ctx, 25, 3); err != nil || !isSupported {
		return err
	}
	for _, table := range tableNames(busy) {
		sql := fmt.Sprintf("ALTER TABLE %s.%s%s MODIFY SETTING %s", quoteName(schema.localDatabase()), table, schema.onCluster(), wideMerges)
		if err := db.changeSchema(ctx, sql); err != nil {
			return err
		}
	}
	return nil
}

// Apply runs Create, and then changes the retention and the signal metrics where the schema sets them.
//
// It fails if a column is missing or has another type. It does not add a missing column, because the existing rows would have empty values
// in it, and those do harm. For example, a workload with 0 replicas counts as deleted, and one with empty labels has lost the label with
// which a person has stopped its resizes.
func (db *DB) Apply(ctx context.Context, schema Schema) error {
	ctx = withoutCatchUp(ctx)
	if err := db.Create(ctx, schema); err != nil {
		return err
	}
	found, err := db.inspectAvailable(ctx, schema)
	if err != nil {
		return err
	}
	// Complete the schema with how the existing tables are kept, such as in shards.
	schema = db.fitSchema(schema, found)
	problems, err := db.checkColumns(ctx, schema)
	if err != nil {
		return err
	}
	if len(problems) > 0 {
		return fmt.Errorf("%w: %s", ErrSetup, strings.Join(problems, "; "))
	}
	changes := found.changes(schema)
	if len(changes) > 0 && found.version > len(migrations) {
		return fmt.Errorf("the tables have version %d, and this build knows only %d: change them with the newer release", found.version, len(migrations))
	}
	if len(changes) > 0 && found.sharded && schema.Cluster == "" {
		return errors.New("the tables are on several shards: add --cluster NAME")
	}
	for _, change := range changes {
		if err := db.changeSchema(ctx, change.sql); err != nil {
			return err
		}
	}
	lacksWideMerges := func(table string) bool { return !strings.Contains(found.definitions[table], "merge_selector_base") }
	if found.version == len(migrations) && slices.ContainsFunc(tableNames(busy), lacksWideMerges) {
		return db.widenMerges(ctx, schema) // ClickHouse may have been upgraded, or the last run interrupted.
	}
	return nil
}

// CheckVersion returns an ErrSetup that names the command to run if the tables are older than this build. Newer ones are fine.
func (db *DB) CheckVersion(ctx context.Context) error {
	found, err := db.inspect(ctx)
	switch {
	case err != nil:
		return err
	case found.version == 0:
		return fmt.Errorf("%w: the database %s has no tables that the user %s can see: run `tidemark schema apply`", ErrSetup, db.config.Database, db.config.User)
	case found.version < len(migrations):
		return fmt.Errorf("%w: the tables have version %d, and this build needs %d: run `tidemark schema apply`, and let the user %s read schema_migrations",
			ErrSetup, found.version, len(migrations), db.config.User)
	}
	return nil
}

// storedSchema is what exists in the database.
type storedSchema struct {
	version     int // 0 without tables
	sharded     bool
	definitions map[string]string // the CREATE statement of each table and view; with shards, those in localDatabase
	catalog     string            // where the definitions are from: system.tables of this server, or of all

	// replicatedDatabase says that the tables are in a database with the engine Replicated. ClickHouse then sets up new replicas by itself,
	// and one replica at a time computes usage. If samples reach that replica more than two minutes late, their usage is computed only by
	// missed_usage_view, which runs hourly.
	replicatedDatabase bool
}

func (s storedSchema) isReplicated() bool {
	return strings.Contains(s.definitions["service_allocations"], "ENGINE = Replicated")
}

// inspect returns what exists on the server that the connections go to.
func (db *DB) inspect(ctx context.Context) (storedSchema, error) {
	found, front, err := db.readCatalog(ctx, "system.tables")
	if err == nil && !found.sharded {
		sql := "SELECT toBool(count()) FROM system.databases WHERE engine = 'Replicated' AND name = " + quoteText(db.config.Database)
		err = db.scanOne(ctx, sql, &found.replicatedDatabase)
	}
	if _, ok := front["schema_migrations"]; err != nil || !ok {
		return found, err
	}
	var version uint32
	err = db.scan(ctx, "SELECT max(version) FROM "+db.table("schema_migrations"), func() { found.version = max(found.version, int(version)) }, &version)
	return found, err
}

// readCatalog reads the definitions of the tables from a catalog, which is system.tables of one server or of all. The version in its result
// is only 0 (no tables) or 1; inspect reads the real one.
//
// The result front has the definitions in the database that queries use. With shards, these are the Distributed tables, while found has the
// tables behind them.
func (db *DB) readCatalog(ctx context.Context, catalog string) (found storedSchema, front map[string]string, err error) {
	found.catalog = catalog
	front, err = db.definitions(ctx, catalog, db.config.Database)
	if err != nil || len(front) == 0 {
		return found, nil, err
	}
	found.version, found.definitions = 1, front // Version 1 has no table schema_migrations.
	found.sharded = slices.ContainsFunc(slices.Collect(maps.Values(front)), func(sql string) bool {
		return strings.Contains(sql, "ENGINE = Distributed") && strings.Contains(sql, quoteText(db.config.Database+"_shard"))
	})
	if found.sharded {
		found.definitions, err = db.definitions(ctx, catalog, Schema{Database: db.config.Database, Sharded: true}.localDatabase())
	}
	return found, front, err
}

func (db *DB) definitions(ctx context.Context, catalog, database string) (map[string]string, error) {
	definitions := map[string]string{}
	var name, definition string
	sql := "SELECT name, create_table_query FROM " + catalog + " WHERE database = " + quoteText(database)
	return definitions, db.scan(ctx, sql, func() { definitions[name] = definition }, &name, &definition)
}

// The retention and the signal metrics are stored only in the definitions of the tables. These expressions extract them.
var (
	storedDays    = regexp.MustCompile(` TTL \S+ \+ toIntervalDay\((\d+)\)`)
	storedSignals = regexp.MustCompile(` WHERE \(+metric_name IN \(((?:'(?:[^'\\]|\\.)*'(?:, )?)+)\)`)
)

// days returns how long a table keeps its rows, or 0 if that is unknown.
func (s storedSchema) days(table string) int {
	match := storedDays.FindStringSubmatch(s.definitions[table])
	if match == nil {
		return 0
	}
	days, _ := strconv.Atoi(match[1]) // only digits match
	return days
}

// signalKinds returns the metrics that are signals as a list in SQL, or "" without the view.
func (s storedSchema) signalKinds() string {
	match := storedSignals.FindStringSubmatch(s.definitions["recommendation_signals_view"])
	if match == nil {
		return ""
	}
	return match[1]
}

// schemaChange is a difference between a table and the schema: a description, and the statement that removes the difference.
type schemaChange struct{ problem, sql string }

// changes returns where the retention and the signal metrics differ from what the schema sets.
func (s storedSchema) changes(schema Schema) []schemaChange {
	var changes []schemaChange
	for _, table := range Tables {
		days := schema.HistoryDays
		if table.Name == "prometheus_metrics" {
			days = schema.SampleDays
		}
		if table.expiresBy != "" && days > 0 && days != s.days(table.Name) {
			changes = append(changes, schemaChange{
				fmt.Sprintf("%s does not keep its rows for %d days", table.Name, days),
				fmt.Sprintf("ALTER TABLE %s.%s%s MODIFY TTL %s + INTERVAL %d DAY", quoteName(schema.localDatabase()), table.Name, schema.onCluster(), table.expiresBy, days),
			})
		}
	}
	if len(schema.SignalKinds) > 0 && schema.signalKinds() != s.signalKinds() {
		changes = append(changes, schemaChange{"the signal metrics differ from " + schema.signalKinds(), schema.render("signals view")})
	}
	return changes
}
