package clickhouse

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/tidemark-project/tidemark/internal/model"
)

// This file finds the first migration that has to run, so that an upgrade with nothing to migrate changes nothing. Migrations are numbered
// from 1. All of them from the first pending one to the last are run, and it is safe to repeat one.
//
// storedSchema.firstPending answers for one server. It takes the lowest of these:
//
//   - The migration after the stored version. This is the normal case.
//   - The migration from which an interrupted run has to be repeated (interruptedFrom).
//   - Migration 2, if the view of signals is missing or has fallen back to its first definition (hasRevertedSignals).
//   - The first migration that creates a table or view that is missing now.
//
// For example, the stored version is 20, and somebody has dropped a table that migration 12 creates. The answer is then 12 instead of 21.
// DB.firstPending takes the lowest answer of all servers in a cluster.
//
// Schema is what the user asks for, and storedSchema is what exists. With shards, the rows are in schema.localDatabase(), and
// schema.Database has Distributed tables that forward to the shards.

// skipUnavailable makes the queries of a context leave out the servers that are down, and read those that are behind.
func skipUnavailable(ctx context.Context) context.Context {
	settings := maps.Clone(staleReads)
	settings["skip_unavailable_shards"] = 1
	return overrideSettings(ctx, settings)
}

// inspectAvailable returns the existing tables and their version. Unlike inspect, it also works while a shard is down or has lost its
// tables.
func (db *DB) inspectAvailable(ctx context.Context, schema Schema) (storedSchema, error) {
	if schema.Cluster == "" {
		return db.inspect(ctx)
	}
	found, err := db.inspect(skipUnavailable(ctx))
	if !found.sharded || !errors.Is(err, ErrSetup) {
		return found, err
	}
	// The version cannot be read from all shards, so use the version on this server.
	var version uint32
	err = db.scanOne(ctx, "SELECT max(version) FROM "+quoteName(db.fitSchema(schema, found).localDatabase())+".schema_migrations", &version)
	found.version = max(found.version, int(version))
	return found, err
}

// firstPending returns the first migration that has to run on any server of the cluster that answers. A result above len(migrations) means
// that none has to run.
func (db *DB) firstPending(ctx context.Context, schema Schema, found storedSchema) (int, error) {
	if found.version > len(migrations) {
		return found.version + 1, nil // A newer release has migrated the tables, so leave them alone.
	}
	first := found.firstPending(schema)
	if schema.Cluster == "" || first == 1 {
		return first, nil
	}
	// Each server answers with one row, also if it has no tables. definitions maps its tables with rows to their CREATE statements, and
	// front lists its Distributed tables.
	sql := fmt.Sprintf(`SELECT definitions, front FROM clusterAllReplicas(%s, view(
		SELECT CAST(groupArrayIf((name, create_table_query), database = %s), 'Map(String, String)') AS definitions, groupArrayIf(name, database = %s) AS front
		FROM system.tables WHERE database IN (%[2]s, %[3]s)))`, quoteText(schema.Cluster), quoteText(schema.localDatabase()), quoteText(schema.Database))
	server := storedSchema{version: found.version}
	var frontTables []string
	err := db.scan(skipUnavailable(ctx), sql, func() {
		first = min(first, server.firstPending(schema))
		if schema.Sharded && lacksDistributedTable(frontTables) {
			first = min(first, len(migrations)) // Repeat the last migration, as these tables are created after it.
		}
	}, &server.definitions, &frontTables)
	if errors.Is(err, ErrSetup) || errors.Is(err, ErrQuery) {
		return 1, nil // The user cannot ask the other servers, and one of them may be new.
	}
	return first, err
}

func lacksDistributedTable(existing []string) bool {
	return slices.ContainsFunc(append(tableNames(), refreshesTable), func(table string) bool { return !slices.Contains(existing, table) })
}

// firstPending returns the first migration that has to run. That can be a completed one, which is repeated to restore a missing table or
// view.
func (s storedSchema) firstPending(schema Schema) int {
	first := s.version + 1
	if version, ok := s.interruptedFrom(); ok {
		first = min(first, version)
	}
	if s.hasRevertedSignals() {
		first = min(first, 2)
	}
	// droppedTable is obsolete: a migration creates it, but it is dropped after the last one.
	isMissing := func(statement string) bool {
		table := createdTable(statement)
		_, exists := s.definitions[table]
		return table != "" && table != droppedTable && !exists
	}
	for version := 1; version < first; version++ {
		if slices.ContainsFunc(schema.migration(version), isMissing) {
			return version
		}
	}
	return first
}

// hasRevertedSignals reports whether recommendation_signals_view has its definition from migration 1, although later migrations have run.
// That happens if the view was dropped, and only migration 1 has created it again. Migration 2 adds the metric that is looked for here.
func (s storedSchema) hasRevertedSignals() bool {
	return s.version >= 2 && !strings.Contains(s.definitions["recommendation_signals_view"], model.MetricMemoryNearLimit)
}

// While migrations are repeated, tables and views pass through their earlier definitions, although the stored version is the newest. The
// table comment of schema_migrations is set to unfinishedComment meanwhile, so that the next run can finish an interrupted one.
const (
	finishedComment   = "The migrations that have completed. Without a row, the tables have version 1."
	unfinishedComment = "tidemark schema apply has not finished the migrations from version "
)

var storedUnfinished = regexp.MustCompile(unfinishedComment + `([1-9]\d*)`)

func (s Schema) commentOnMigrations(comment string) string {
	return fmt.Sprintf("ALTER TABLE %s.schema_migrations%s MODIFY COMMENT %s", quoteName(s.localDatabase()), s.onCluster(), quoteText(comment))
}

// interruptedFrom returns the version from which an interrupted run has to be repeated, if there was one.
func (s storedSchema) interruptedFrom() (version int, ok bool) {
	if match := storedUnfinished.FindStringSubmatch(s.definitions["schema_migrations"]); match != nil {
		version, _ = strconv.Atoi(match[1]) // Only digits match.
		return version, true
	}
	// A run can also be interrupted without leaving the comment, as when somebody runs the output of `schema print`. Two views show that.
	// Migrations 8 and 14 define them, and migration 20 replaces those definitions. So if the stored version is 20 or more and a view has
	// its old definition, a repeated run has stopped before migration 20. It is then repeated from migration 8.
	//
	// The old service_usage_late_view lacks the interval of 11 minutes, and the old service_usage_view has a UNION ALL.
	if s.version < 20 || s.version > len(migrations) {
		return 0, false
	}
	late := s.definitions["service_usage_late_view"]
	isLateViewOld := late != "" && !strings.Contains(late, "toIntervalMinute(11)")
	return 8, isLateViewOld || strings.Contains(s.definitions["service_usage_view"], " UNION ALL ")
}
