package clickhouse

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
)

// This file adds a new ClickHouse server to existing replicated tables, and checks the replicas. The replicas of a table find each other by
// the table's path in ClickHouse Keeper, which by default contains the table's UUID. Each CREATE makes a new UUID, so the migrations alone
// would give a new server empty tables that replicate with no other server.
//
// For example, the servers A and B have the tables, and C is added to their cluster:
//
//  1. inspectCluster finds the tables on A and B, even if Tidemark is connected to C.
//  2. joinReplicas sees that each table is on 2 of 3 servers. It runs CREATE TABLE IF NOT EXISTS with the existing UUID on the whole
//     cluster, which affects only C. C then fetches the rows from A and B.
//
// checkReplicas reports a cluster in which that has not happened, as when Keeper knows 2 replicas but there are 3 servers.
//
// A replicated table is not the same as a database with the engine Replicated (replicatedDatabase). Such a database needs neither step,
// because ClickHouse sets up its new replicas by itself. checkReplicatedDatabase checks that Tidemark can use it.
//
// Schema is what the user asks for, and storedSchema is what exists. Schema.localDatabase is the database with the rows.

// inspectCluster returns the tables that exist on any server of the cluster, because the connected server may be new and empty. If the
// other servers cannot be asked, it returns the tables of the connected one, and fails only if that has none.
func (db *DB) inspectCluster(ctx context.Context, cluster string, local storedSchema) (storedSchema, error) {
	if cluster == "" || local.replicatedDatabase {
		return local, nil
	}
	all, _, err := db.readCatalog(ctx, fmt.Sprintf("clusterAllReplicas(%s, system.tables)", quoteText(cluster)))
	switch {
	case err == nil:
		all.version = max(all.version, local.version)
		return all, nil
	case local.definitions["service_allocations"] != "": // Every version has this table.
		return local, nil
	}
	return local, fmt.Errorf("this server has no tables, and cannot ask the cluster %s for existing ones: %w; give the user REMOTE ON *.*, "+
		"connect to a server that has the tables, or, if none has, run the output of `tidemark schema print --cluster %[1]s`", cluster, err)
}

// joinReplicas creates existing tables on the servers that lack them, with the same UUID. It uses their present definitions,
// because Keeper refuses a replica with the columns or the TTL of an earlier migration.
func (db *DB) joinReplicas(ctx context.Context, schema Schema, found storedSchema) error {
	if schema.Cluster == "" || found.version == 0 {
		return nil
	}
	var (
		statements                            = []string{"CREATE DATABASE IF NOT EXISTS " + quoteName(schema.localDatabase()) + schema.onCluster()}
		name, uuid, definition, divergedTable string
		uuids                                 uint64 // how many different UUIDs the servers have for the table
	)
	// Select the tables that exist on fewer servers than the cluster has. found.catalog lists the tables of all servers.
	sql := fmt.Sprintf(`SELECT name, toString(any(uuid)), any(create_table_query), uniqExact(uuid)
		FROM (SELECT name, uuid, create_table_query FROM %s WHERE database = %s AND name IN (%s))
		GROUP BY name HAVING count() < (SELECT count() FROM system.clusters WHERE cluster = %s) ORDER BY name`,
		found.catalog, quoteText(schema.localDatabase()), quoteTexts(tableNames()), quoteText(schema.Cluster))
	err := db.scan(ctx, sql, func() {
		// If the path in Keeper contains the UUID, tables with different UUIDs do not replicate each other, and it is unclear which to
		// join.
		if uuids > 1 && strings.Contains(definition, "{uuid}") {
			divergedTable = name
		}
		// Keep the definition from its first column on, and put a new beginning before it that names the UUID and the cluster.
		_, columns, _ := strings.Cut(definition, " (`")
		statements = append(statements, fmt.Sprintf("CREATE TABLE IF NOT EXISTS %s.%s UUID %s%s (`%s",
			quoteName(schema.localDatabase()), name, quoteText(uuid), schema.onCluster(), columns))
	}, &name, &uuid, &definition, &uuids)
	if err != nil {
		return err
	}
	if divergedTable != "" {
		return fmt.Errorf("%w: the servers have different tables named %s, so a new one cannot join: %s", ErrSetup, divergedTable, dropOwnTables(schema))
	}
	for _, statement := range statements {
		err := db.exec(ctx, statement)
		if err != nil && strings.Contains(err.Error(), "already exists") { // a server's error may arrive as a row, without its code
			return fmt.Errorf("%w; if a server has lost its data, run `SYSTEM DROP REPLICA 'NAME' FROM DATABASE %s` on another of its shard, and apply again",
				err, quoteName(schema.localDatabase()))
		} else if err != nil {
			return err
		}
	}
	return nil
}

// dropOwnTables returns the remedy for a server that has created separate tables instead of joining the existing ones.
func dropOwnTables(schema Schema) string {
	return fmt.Sprintf("keep the original tables; only on a later server that got tables of its own, save their rows and run `DROP DATABASE %s SYNC`, "+
		"then apply again", quoteName(schema.localDatabase()))
}

// checkReplicas compares the replicas that Keeper knows with the servers of this shard. For a database with the engine Replicated,
// ClickHouse lists the servers as a cluster with the database's name. The check is skipped if the user may not read the system tables.
func (db *DB) checkReplicas(ctx context.Context, schema Schema, addProblem func(string, ...any)) error {
	var (
		cluster, database      = cmp.Or(schema.Cluster, schema.Database), schema.localDatabase()
		table                  string
		total, active, servers uint64
	)
	// Select one table that has an inactive replica, or whose number of replicas differs from the number of servers. servers is 0 if the
	// cluster is unknown.
	sql := fmt.Sprintf(`WITH (SELECT count() FROM system.clusters WHERE cluster = %s AND shard_num IN
			(SELECT min(shard_num) FROM system.clusters WHERE cluster = %[1]s AND is_local)) AS servers
		SELECT table, toUInt64(total_replicas), toUInt64(active_replicas), assumeNotNull(servers) FROM system.replicas
		WHERE database = %s AND table IN (%s) AND engine LIKE 'Replicated%%' AND NOT is_readonly
			AND (active_replicas < total_replicas OR servers NOT IN (0, total_replicas))
		ORDER BY total_replicas, table LIMIT 1`, quoteText(cluster), quoteText(database), quoteTexts(tableNames()))
	err := db.scan(ctx, sql, func() {
		counts := fmt.Sprintf("%s has total_replicas = %d, but its shard of the cluster %s has %d servers", table, total, cluster, servers)
		drop := fmt.Sprintf("`SYSTEM DROP REPLICA 'NAME' FROM DATABASE %s`", quoteName(database))
		switch {
		case total < servers:
			addProblem("%s: run `tidemark schema apply --cluster %s`; if that does not help, %s", counts, cluster, dropOwnTables(schema))
		case total > servers && servers > 0:
			addProblem("%s: add the others to the cluster, or run %s for each that is gone", counts, drop)
		default:
			addProblem("only %d of the %d replicas of %s are active: start the others; for one that has lost its data, run %s and `tidemark schema apply --cluster NAME`",
				active, total, table, drop)
		}
	}, &table, &total, &active, &servers)
	if errors.Is(err, ErrSetup) {
		return nil
	}
	return err
}

// checkReplicatedDatabase returns a sentence if the tables cannot be kept in a database with the engine Replicated. If that database
// already has unreplicated tables, they are a problem only if the user has passed --cluster. Otherwise they are migrated as they are.
func (db *DB) checkReplicatedDatabase(ctx context.Context, schema Schema, found storedSchema) (problems []string, err error) {
	var shards uint64
	if found.version == 0 {
		err = db.scanOne(ctx, "SELECT uniqExact(shard_num) FROM system.clusters WHERE cluster = "+quoteText(db.config.Database), &shards)
	}
	if shards > 1 || schema.Sharded {
		problems = append(problems, fmt.Sprintf("the database %s has the engine Replicated, with which Tidemark supports only one shard: "+
			"use --cluster with a --clickhouse-database that does not exist yet", db.config.Database))
	}
	if table := found.unreplicated(); table != "" && schema.Cluster != "" {
		problems = append(problems, unreplicatedInReplicated(table))
	}
	return problems, err
}

func unreplicatedInReplicated(table string) string {
	return table + " is not replicated, although its database is, so each server has other rows: " +
		"create the tables in another --clickhouse-database, and copy the rows"
}
