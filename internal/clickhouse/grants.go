package clickhouse

import (
	"fmt"
	"slices"
	"strings"
)

// Role is what one component, or one kind of user, needs.
type Role struct {
	Name, Purpose string

	read, write []string // tables
	migrates    bool
}

// historyTables are read by Histories.
var historyTables = []string{
	"service_allocations", "service_allocation_details", "service_usage", "service_throttling_known", "service_cpu_peaks",
	"recommendation_signals", "service_advice", "service_group_advice", "service_page_cache", "service_trouble", "service_settings",
	"signal_discards", "service_recommendation_limits",
}

// ingestTables are written by a source that reports sizes and usage.
var ingestTables = []string{
	"service_allocations", "service_allocation_details", "prometheus_metrics", "service_usage", "service_throttling_known", "service_cpu_peaks",
	"component_reports", "component_identities", "service_conflicts", "service_page_cache", "service_settings",
}

// sourceTables are read by such a source, beside historyTables.
var sourceTables = []string{"schema_migrations", "prometheus_metrics", "component_reports", "component_identities", "service_conflicts"}

var serverRole = Role{
	Name: "server", Purpose: "tidemark server, and schema check",
	read: slices.Concat(historyTables, sourceTables, []string{
		"service_recommendations", "service_recommendation_history", "service_recommendation_records", "service_runs", "tenant_totals",
	}),
	write: slices.Concat(ingestTables, []string{
		"service_recommendations", "service_recommendation_limits", "service_recommendation_groups", "service_runs", "signal_discards", "tenant_totals",
	}),
}

// Roles are all that there are.
var Roles = []Role{
	{Name: "migrate", Purpose: "tidemark schema apply; the views run with this user's rights, so keep the user", migrates: true},
	serverRole,
	{
		Name: "source-prometheus", Purpose: "tidemark source prometheus, if it writes to ClickHouse",
		read: slices.Concat(historyTables, sourceTables), write: ingestTables,
	},
	{Name: "source-clickhouse", Purpose: "tidemark source clickhouse", read: []string{"recommendation_signals"}},
	{Name: "source-external", Purpose: "tidemark source external", write: []string{"service_advice", "service_group_advice"}},
	{Name: "writer", Purpose: "your own writers of samples and sizes", write: []string{"prometheus_metrics", "service_allocations", "service_allocation_details"}},
	{Name: "reader", Purpose: "tidemark backtest and policy diff", read: historyTables},
}

// Privileges returns the least rights for a schema, each as it stands between GRANT and TO.
func (r Role) Privileges(s Schema) (privileges []string) {
	add := func(format string, args ...any) { privileges = append(privileges, fmt.Sprintf(format, args...)) }
	databases := []string{quoteName(s.Database)}
	if s.Sharded {
		databases = append(databases, quoteName(s.localDatabase()))
	}
	for _, database := range databases {
		if r.migrates {
			add("CREATE DATABASE, CREATE TABLE, CREATE VIEW, ALTER, SELECT, INSERT ON %s.*", database)
		}
		for _, table := range r.read {
			add("SELECT ON %s.%s", database, table)
		}
		for _, table := range r.write {
			add("INSERT ON %s.%s", database, table)
		}
	}
	checks := r.migrates || r.Name == serverRole.Name
	if checks {
		add("SELECT ON system.view_refreshes")
		add("SELECT ON system.detached_parts")
	}
	if s.Cluster == "" {
		return privileges
	}
	if checks {
		add("SELECT ON system.clusters")
		add("SELECT ON system.replicas")
	}
	if r.migrates {
		add("CLUSTER ON *.*")
		add("REMOTE ON *.*") // to find the tables of other servers
	}
	switch {
	case s.Sharded && r.migrates:
		add("DROP TABLE ON %s.*", databases[0]) // Distributed tables are replaced
	case s.Sharded && checks:
		add("SELECT ON %s.%s", databases[0], refreshesTable)
	case !s.Sharded && len(r.read) > 0 && len(r.write) > 0:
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
