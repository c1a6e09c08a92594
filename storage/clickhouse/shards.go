package clickhouse

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// With shards, each has all tables and views in a database of its own. The database that Tidemark and other writers use has a
// Distributed table of the same name for each table, so routing is ClickHouse's job and no query changes.

// refreshesTable shows system.view_refreshes of all shards.
const refreshesTable = "view_refreshes"

// localDatabase returns the database that has the rows and the views.
func (s Schema) localDatabase() string {
	if s.Sharded {
		return s.Database + "_shard"
	}
	return s.Database
}

// distributedTables returns the statements that follow the migrations. The tables hold no rows, and are replaced to get new columns.
func (s Schema) distributedTables() []string {
	if !s.Sharded {
		return nil
	}
	front, local := quoteName(s.Database), quoteName(s.localDatabase())
	statements := []string{
		"CREATE DATABASE IF NOT EXISTS " + front + s.onCluster(),
		fmt.Sprintf("CREATE OR REPLACE TABLE %s.%s%s (database String, view String, exception String)\nENGINE = Distributed(%s, system, view_refreshes)",
			front, refreshesTable, s.onCluster(), quoteText(s.Cluster)),
	}
	for _, table := range Tables {
		key := "CRC32(service)"
		if table.is(firstShard) {
			key = "0"
		}
		statements = append(statements, fmt.Sprintf("CREATE OR REPLACE TABLE %s.%s%s AS %s.%[2]s\nENGINE = Distributed(%[5]s, %s, %[2]s, %[7]s)",
			front, table.Name, s.onCluster(), local, quoteText(s.Cluster), quoteText(s.localDatabase()), key))
	}
	return statements
}

// fit returns the schema for the database and for the way in which its tables are kept.
func (db *DB) fit(schema Schema, found storedSchema) Schema {
	schema.Database, schema.Sharded, schema.replicatedDatabase = db.config.Database, schema.Sharded || found.sharded, found.replicatedDatabase
	if schema.replicatedDatabase {
		schema.Cluster = ""
	}
	return schema
}

// checkCluster returns the schema for the cluster's number of shards, and a sentence for each way in which existing tables or the
// cluster do not fit.
func (db *DB) checkCluster(ctx context.Context, schema Schema, found storedSchema) (fitted Schema, problems []string, err error) {
	if found.replicatedDatabase {
		problems, err = db.checkReplicatedDatabase(ctx, schema, found)
		return db.fit(schema, found), problems, err
	}
	schema = db.fit(schema, found)
	if schema.Cluster == "" {
		return schema, nil, nil
	}
	var shards, duplicating uint64
	sql := `SELECT count(), countIf(replicas > 1 AND NOT internal) FROM (
		SELECT count() AS replicas, min(internal_replication) AS internal FROM system.clusters WHERE cluster = ` + quoteText(schema.Cluster) + " GROUP BY shard_num)"
	if err := db.scanOne(ctx, sql, &shards, &duplicating); err != nil {
		return schema, nil, err
	}
	schema.Sharded = schema.Sharded || shards > 1
	note := func(format string, args ...any) { problems = append(problems, fmt.Sprintf(format, args...)) }
	switch {
	case shards == 0:
		note("there is no cluster %s: write one from system.clusters", schema.Cluster)
	case schema.Sharded && found.version > 0 && !found.sharded:
		note("the tables in %s are not sharded, and the cluster %s has %d shards: create new ones with another --clickhouse-database, and copy the rows",
			schema.Database, schema.Cluster, shards)
	case schema.Sharded && duplicating > 0:
		note("the cluster %s writes each row to every replica, which replicate it again: set internal_replication for its shards", schema.Cluster)
	}
	if table := found.unreplicated(); table != "" {
		note("%s is not replicated, so each server has other rows: create the tables with --cluster in another --clickhouse-database, and copy the rows", table)
	}
	readOnly, err := db.readOnlyTables(ctx, schema)
	return schema, append(problems, readOnly...), err
}

// unreplicated returns one of Tidemark's tables that only this server has, or "".
func (s storedSchema) unreplicated() string {
	for _, table := range Tables {
		_, engine, _ := strings.Cut(s.definitions[table.Name], " ENGINE = ")
		if engine != "" && !strings.HasPrefix(engine, "Replicated") && !strings.HasPrefix(engine, "Shared") {
			return table.Name
		}
	}
	return ""
}

// readOnlyTables returns a sentence if the server cannot write to its replicas. It returns none if the user may not ask.
func (db *DB) readOnlyTables(ctx context.Context, schema Schema) ([]string, error) {
	var tables []string
	err := db.scanOne(ctx, "SELECT groupArray(table) FROM system.replicas WHERE is_readonly AND database = "+quoteText(schema.localDatabase()), &tables)
	if errors.Is(err, ErrSetup) || err == nil && len(tables) == 0 {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return []string{fmt.Sprintf("%s is read-only on this server (%d tables in all): see its connection to Keeper in system.replicas", slices.Min(tables), len(tables))}, nil
}
