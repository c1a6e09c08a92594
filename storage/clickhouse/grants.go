package clickhouse

import (
	"fmt"
	"strings"
)

// This file derives the ClickHouse grants for each of Tidemark's programs. Each entry of Tables, in tables.go, has the set of roles that
// read the table and the set of those that write it. A source is a program that copies data into the tables, such as from Prometheus or
// from another ClickHouse database.

// Role is a ClickHouse role with the rights that one component, or one kind of user, needs.
type Role struct {
	Name, Purpose string

	id roleSet // the role's own bit
}

// roleSet is a set of roles, with one bit for each.
type roleSet uint

const (
	roleMigrate roleSet = 1 << iota
	roleServer
	rolePrometheus
	roleClickHouse
	roleExternal
	roleWriter
	roleReader
)

// Roles lists all roles.
var Roles = []Role{
	{"migrate", "tidemark schema apply; the views run with this user's rights, so keep the user", roleMigrate},
	{"server", "tidemark server, and schema check", roleServer},
	{"source-prometheus", "tidemark source prometheus, if it writes to ClickHouse", rolePrometheus},
	{"source-clickhouse", "tidemark source clickhouse", roleClickHouse},
	{"source-external", "tidemark source external", roleExternal},
	{"writer", "your own writers of samples and sizes", roleWriter},
	{"reader", "tidemark backtest and policy diff", roleReader},
}

// Privileges returns the least rights that the role needs on a schema. Each is written as it stands between GRANT and TO.
func (r Role) Privileges(s Schema) (privileges []string) {
	add := func(format string, args ...any) { privileges = append(privileges, fmt.Sprintf(format, args...)) }
	databases := []string{quoteName(s.Database)}
	// With shards, the first database has Distributed tables, and a second one has the rows. A query needs its right on both.
	if s.Sharded {
		databases = append(databases, quoteName(s.localDatabase()))
	}
	for _, database := range databases {
		if r.id == roleMigrate {
			add("CREATE DATABASE, CREATE TABLE, CREATE VIEW, ALTER, SELECT, INSERT ON %s.*", database)
		}
		for _, table := range Tables {
			if table.readers&r.id != 0 {
				add("SELECT ON %s.%s", database, table.Name)
			}
			if table.writers&r.id != 0 {
				add("INSERT ON %s.%s", database, table.Name)
			}
		}
	}
	// These roles check the health of the tables, which ClickHouse shows in its system tables.
	runsChecks := r.id == roleMigrate || r.id == roleServer
	if runsChecks {
		add("SELECT ON system.view_refreshes")
		add("SELECT ON system.detached_parts")
	}
	if s.Cluster == "" {
		return privileges
	}
	if runsChecks {
		add("SELECT ON system.clusters")
		add("SELECT ON system.replicas")
		add("SELECT ON system.parts")
	}
	if r.id == roleMigrate {
		add("CLUSTER ON *.*")
		add("REMOTE ON *.*") // to find the tables of other servers
	}
	switch {
	case s.Sharded && r.id == roleMigrate:
		add("DROP TABLE ON %s.*", databases[0]) // A migration drops the Distributed tables and creates them again.
	case s.Sharded && runsChecks:
		add("SELECT ON %s.%s", databases[0], refreshesTable) // shows system.view_refreshes of all shards
	case !s.Sharded && r.id&ingesters != 0: // The roles that report sizes and usage wait for their replica to catch up.
		add("SYSTEM SYNC REPLICA ON %s.*", databases[0])
	}
	return privileges
}

// Statements returns the SQL that creates the role, named after the database: tidemark_server.
func (r Role) Statements(s Schema) []string {
	name := quoteName(s.Database + "_" + strings.ReplaceAll(r.Name, "-", "_"))
	statements := []string{"CREATE ROLE IF NOT EXISTS " + name + s.onCluster()}
	for _, privilege := range r.Privileges(s) {
		statements = append(statements, fmt.Sprintf("GRANT%s %s TO %s", s.onCluster(), privilege, name))
	}
	return statements
}
