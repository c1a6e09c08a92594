package clickhouse

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// This file supports a ClickHouse cluster with several shards. Each shard keeps all tables and views in a database with the suffix _shard.
// The database that Tidemark and other writers use has only Distributed tables of the same names, which forward to the shards. So
// ClickHouse does the routing, and the queries are the same as without shards.
//
// Schema is what the user asks for, and storedSchema is what exists.

// refreshesTable is a Distributed table over system.view_refreshes of all shards. It shows whether the views that compute usage work.
const refreshesTable = "view_refreshes"

// localDatabase returns the database that has the rows and the views.
func (s Schema) localDatabase() string {
	if s.Sharded {
		return s.Database + "_shard"
	}
	return s.Database
}

// distributedTables returns the statements that create the Distributed tables after the migrations. These tables hold no rows, so they are
// simply replaced to give them new columns.
func (s Schema) distributedTables() []string {
	if !s.Sharded {
		return nil
	}
	front, local := quoteName(s.Database), quoteName(s.localDatabase()) // front gets the Distributed tables
	statements := []string{
		"CREATE DATABASE IF NOT EXISTS " + front + s.onCluster(),
		fmt.Sprintf("CREATE OR REPLACE TABLE %s.%s%s (database String, view String, exception String)\nENGINE = Distributed(%s, system, view_refreshes)",
			front, refreshesTable, s.onCluster(), quoteText(s.Cluster)),
	}
	for _, table := range Tables {
		// The sharding key keeps all rows of a service on one shard. A constant key keeps a whole table on the first shard.
		key := "CRC32(service)"
		if table.is(firstShard) {
			key = "0"
		}
		statements = append(statements, fmt.Sprintf("CREATE OR REPLACE TABLE %s.%s%s AS %s.%[2]s\nENGINE = Distributed(%[5]s, %s, %[2]s, %[7]s)",
			front, table.Name, s.onCluster(), local, quoteText(s.Cluster), quoteText(s.localDatabase()), key))
	}
	return statements
}

// fitSchema completes a schema with the configured database, and with how the existing tables are kept.
func (db *DB) fitSchema(schema Schema, found storedSchema) Schema {
	schema.Database, schema.Sharded, schema.replicatedDatabase = db.config.Database, schema.Sharded || found.sharded, found.replicatedDatabase
	if schema.replicatedDatabase {
		schema.Cluster = "" // A database with the engine Replicated forwards statements by itself, and refuses ON CLUSTER.
	}
	return schema
}

// checkCluster returns the schema, adapted to the cluster's number of shards. It also returns a sentence for each way in which the existing
// tables or the cluster do not match that schema.
func (db *DB) checkCluster(ctx context.Context, schema Schema, found storedSchema) (fitted Schema, problems []string, err error) {
	if found.replicatedDatabase {
		problems, err = db.checkReplicatedDatabase(ctx, schema, found)
		return db.fitSchema(schema, found), problems, err
	}
	schema = db.fitSchema(schema, found)
	if schema.Cluster == "" {
		return schema, nil, nil
	}
	// duplicating counts the shards with several replicas but without internal_replication, which would store each row more than once.
	var shards, duplicating uint64
	sql := `SELECT count(), countIf(replicas > 1 AND NOT internal) FROM (
		SELECT count() AS replicas, min(internal_replication) AS internal FROM system.clusters WHERE cluster = ` + quoteText(schema.Cluster) + " GROUP BY shard_num)"
	if err := db.scanOne(ctx, sql, &shards, &duplicating); err != nil {
		return schema, nil, err
	}
	schema.Sharded = schema.Sharded || shards > 1
	addProblem := func(format string, args ...any) { problems = append(problems, fmt.Sprintf(format, args...)) }
	switch {
	case shards == 0:
		addProblem("there is no cluster %s: write one from system.clusters", schema.Cluster)
	case schema.Sharded && found.version > 0 && !found.sharded:
		addProblem("the tables in %s are not sharded, and the cluster %s has %d shards: create new ones with another --clickhouse-database, and copy the rows",
			schema.Database, schema.Cluster, shards)
	case schema.Sharded && duplicating > 0:
		addProblem("the cluster %s writes each row to every replica, which replicate it again: set internal_replication for its shards", schema.Cluster)
	}
	if table := found.unreplicated(); table != "" {
		addProblem("%s is not replicated, so each server has other rows: create the tables with --cluster in another --clickhouse-database, and copy the rows", table)
	}
	readOnly, err := db.readOnlyTables(ctx, schema)
	return schema, append(problems, readOnly...), err
}

// unreplicated returns the name of one of Tidemark's tables whose rows are not replicated, or "". The engines that begin with "Shared" are
// those of ClickHouse Cloud, which are replicated too.
func (s storedSchema) unreplicated() string {
	for _, table := range Tables {
		_, engine, _ := strings.Cut(s.definitions[table.Name], " ENGINE = ")
		if engine != "" && !strings.HasPrefix(engine, "Replicated") && !strings.HasPrefix(engine, "Shared") {
			return table.Name
		}
	}
	return ""
}

// readOnlyTables returns a sentence if replicated tables are read-only on the connected server, as when it has lost its connection to
// ClickHouse Keeper. It returns none if the user may not read system.replicas.
func (db *DB) readOnlyTables(ctx context.Context, schema Schema) ([]string, error) {
	var tables []string
	err := db.scanOne(ctx, "SELECT groupArray(table) FROM system.replicas WHERE is_readonly AND database = "+quoteText(schema.localDatabase()), &tables)
	if errors.Is(err, ErrSetup) || (err == nil && len(tables) == 0) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return []string{fmt.Sprintf("%s is read-only on this server (%d tables in all): see its connection to Keeper in system.replicas", slices.Min(tables), len(tables))}, nil
}
