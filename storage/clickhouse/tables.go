package clickhouse

import "slices"

// This file lists all tables with their properties. The grants, the retention, the sharding and the handling of a missing table are derived
// from that list.
//
// Samples (measurements of replicas) go to prometheus_metrics. Materialized views turn them into usage, and into signals, which are events
// such as an OOM kill that cause an evaluation at once. service_allocations has the sizes that services have had.

// Table describes a table, apart from its columns, which the migrations have.
type Table struct {
	Name string

	// readers and writers are the ClickHouse roles that get SELECT and INSERT on the table. Only materialized views or migrations write a
	// table without writers. A table without readers is only for people's own queries.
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
	// busy tables get an insert every few seconds, and are therefore configured to merge many of these small inserts at a time
	// (wideMerges).
	busy trait = 1 << iota
	// synced tables are those in which a missing row changes a decision. Before Tidemark reads from a ClickHouse replica, it waits for that
	// replica to fetch the missing rows of these tables.
	synced
	// forbidsScaleDown marks the tables whose rows can forbid a scale-down, so that losing rows is dangerous. Usage is not among them,
	// because the recommender sees a gap in the usage and stops scale-downs by itself. It cannot see a gap in these tables.
	forbidsScaleDown
	// firstShard tables are kept whole on the first shard of a ClickHouse cluster, so that, for example, a batch of recommendations is
	// stored all or none.
	firstShard
	// required tables are those without which Tidemark cannot raise memory after an OOM kill. All others are optional.
	required
	// holdsCPU and holdsMemory mark the optional tables that hold back scale-downs of CPU or of memory while they are missing or forbidden.
	// The two tables with the advice of external recommenders need neither trait: if their rows cannot be read, there is no advice, and the
	// rule that would follow it changes nothing.
	holdsCPU
	holdsMemory
	holdsAll = holdsCPU | holdsMemory
)

const (
	// Each role belongs to one program. roleServer is Tidemark's server, and roleReader the commands that try out policies. rolePrometheus,
	// roleClickHouse and roleExternal are the commands `tidemark source prometheus`, `clickhouse` and `external`. roleWriter is for users'
	// own programs that insert samples and sizes.
	ingesters  = roleServer | rolePrometheus // store sizes and usage
	evaluators = ingesters | roleReader      // read all the input of a recommendation

	// arrivalSQL is the time at which a row was stored, in the type that a TTL needs.
	arrivalSQL = "toDateTime(arrived_at)"
)

// droppedTable is obsolete, and therefore not in Tables. It is created by migration 9, and migration 22 moves its rows into
// component_reports. It is dropped after the migrations.
const droppedTable = "component_identities"

// Tables lists all tables that exist after the migrations. With shards, their Distributed tables are created in this order.
// schema_migrations comes last, so that its existence shows that the others are complete.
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
