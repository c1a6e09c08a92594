package clickhouse

import "slices"

// This file lists all tables with their properties. The grants, the retention, the sharding and the handling of a missing table are derived
// from that list.

// Table describes a table, apart from its columns, which the migrations have.
type Table struct {
	Name string

	readers, writers roleSet
	traits           trait
	// expiresBy is the SQL for the time from which a row's retention counts: --sample-days for samples, and --history-days for the rest. It
	// is empty if the retention cannot be configured.
	expiresBy string
	// key is the column that says what a row is about, if that is not service.
	key string
}

// trait is a set of properties of a table, with one bit for each.
type trait uint

const (
	// busy tables get an insert every few seconds, and therefore have the settings wideMerges.
	busy trait = 1 << iota
	// synced tables are those in which a missing row changes a decision. A replica catches up on them before it is read.
	synced
	// forbidsScaleDown marks the tables whose rows can forbid a scale-down, so that losing rows is dangerous. Usage is not among them,
	// because the recommender sees a gap in the usage and stops scale-downs by itself. It cannot see a gap in these tables.
	forbidsScaleDown
	// firstShard tables are not spread over shards, so that a batch of recommendations is stored all or none.
	firstShard
	// required tables are those without which no OOM kill is answered. All others are optional.
	required
	// holdsCPU and holdsMemory say which resource is not scaled down while an optional table cannot be used. The tables of advice need
	// neither, because the rule that follows advice changes nothing without it.
	holdsCPU
	holdsMemory
	holdsAll = holdsCPU | holdsMemory
)

const (
	ingesters  = roleServer | rolePrometheus // report sizes and usage
	evaluators = ingesters | roleReader      // call Histories

	arrivalSQL = "toDateTime(arrived_at)"
)

// droppedTable is created by migration 9, and migration 22 moves its rows into component_reports. It is dropped after the migrations.
const droppedTable = "component_identities"

// Tables lists all tables that exist after the migrations. schema_migrations comes last, because it shows that the others are complete.
var Tables = []Table{
	{Name: "prometheus_metrics", readers: ingesters, writers: ingesters | roleWriter, traits: required | busy, expiresBy: "arrived_at"},
	{Name: "service_usage", readers: evaluators, writers: ingesters, traits: required | synced, expiresBy: "slot"},
	{Name: "service_throttling_known", readers: evaluators, writers: ingesters, traits: holdsCPU | busy, expiresBy: "period"},
	{Name: "service_cpu_peaks", readers: evaluators, writers: ingesters, traits: holdsCPU | busy, expiresBy: "slot"},
	{Name: "service_page_cache", readers: evaluators, writers: ingesters, traits: holdsMemory | synced, expiresBy: "hour"},

	{Name: "recommendation_signals", readers: evaluators | roleClickHouse, traits: required | synced | forbidsScaleDown, expiresBy: arrivalSQL},
	{Name: "service_trouble", readers: evaluators, traits: holdsAll | synced | forbidsScaleDown, expiresBy: arrivalSQL},
	{Name: "service_settings", readers: evaluators, writers: ingesters, traits: holdsMemory | busy | synced | forbidsScaleDown, expiresBy: "toDateTime(reported_at)"},
	{Name: "service_setting_reports", readers: evaluators, traits: holdsMemory | busy | synced, expiresBy: "toDateTime(reported_at)"},
	{Name: "service_advice", readers: evaluators, writers: roleExternal, traits: synced | forbidsScaleDown, expiresBy: arrivalSQL},
	{Name: "service_group_advice", readers: evaluators, writers: roleExternal, traits: synced | forbidsScaleDown, expiresBy: arrivalSQL},
	{Name: "signal_discards", readers: evaluators, writers: roleServer, traits: holdsAll | synced},
	{Name: "signal_discard_details", readers: evaluators, writers: roleServer, traits: holdsAll | synced},

	{Name: "service_allocations", readers: evaluators, writers: ingesters | roleWriter, traits: required | busy | synced | forbidsScaleDown},
	{Name: "service_allocation_details", readers: evaluators, writers: ingesters | roleWriter, traits: required | busy | synced | forbidsScaleDown},
	{Name: "service_conflicts", readers: ingesters, writers: ingesters, traits: forbidsScaleDown},

	{Name: "service_recommendations", readers: roleServer, writers: roleServer, traits: required | busy | synced | firstShard},
	{Name: "service_recommendation_history", readers: roleServer, traits: holdsAll | busy | firstShard, expiresBy: "written_at"},
	{Name: "service_recommendation_records", readers: roleServer, traits: busy | firstShard, expiresBy: "written_at"},
	{Name: "service_recommendation_limits", readers: evaluators, writers: roleServer, traits: holdsMemory | busy | firstShard, expiresBy: "written_at"},
	{Name: adjustmentsTable, readers: evaluators, writers: roleServer, traits: busy | synced | firstShard, expiresBy: "written_at"},
	{Name: "service_recommendation_groups", writers: roleServer, traits: firstShard, expiresBy: "written_at"},

	{Name: overridesTable, readers: roleServer, writers: roleServer, traits: synced | forbidsScaleDown | firstShard, key: "id"},
	{Name: "service_runs", readers: roleServer, writers: roleServer, traits: synced | firstShard, key: "schedule"},
	{Name: "tenant_totals", readers: roleServer, writers: roleServer, traits: firstShard, expiresBy: "hour", key: "tenant"},
	{Name: "node_reports", readers: roleServer, writers: ingesters, traits: firstShard, key: "source"},
	{Name: "node_pools", readers: roleServer, writers: ingesters, traits: firstShard, expiresBy: "hour", key: "source"},
	{Name: "component_reports", readers: ingesters, writers: ingesters, traits: busy | firstShard, key: "name"},
	{Name: serversTable, readers: roleServer, writers: roleServer, traits: firstShard, key: "id"},
	{Name: restoresTable, readers: roleServer, writers: roleServer, traits: synced | firstShard, key: "table_uuid"},
	{Name: "schema_migrations", readers: ingesters, traits: required | firstShard},
}

func (t Table) is(wanted trait) bool { return t.traits&wanted != 0 }

// IsOptional reports whether urgent raises, as after an OOM kill, continue while the table is missing or forbidden.
func (t Table) IsOptional() bool { return !t.is(required) }

// findTable returns the description of a table, or the zero Table if it is not Tidemark's.
func findTable(name string) Table {
	if i := slices.IndexFunc(Tables, func(t Table) bool { return t.Name == name }); i >= 0 {
		return Tables[i]
	}
	return Table{}
}

// tableNames returns the names of the tables that have one of the traits, or of all if none is given.
func tableNames(traits ...trait) (names []string) {
	for _, table := range Tables {
		if len(traits) == 0 || slices.ContainsFunc(traits, table.is) {
			names = append(names, table.Name)
		}
	}
	return names
}
