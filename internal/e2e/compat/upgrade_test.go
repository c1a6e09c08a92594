package compat

import (
	"fmt"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
)

// schemaFlags are settings of the tables that an upgrade has to keep.
var schemaFlags = []string{"--sample-days=5", "--history-days=200", "--signal=disk_full"}

// table is what a table has.
type table struct {
	// definition has a line for the engine, and one for each column and index.
	definition []string
	// rows have the values of the selected expression.
	rows     []string
	selected string
}

// migrated matches what migrations may change in a definition: settings of deduplication, syncing, merges, blocks and projections, and
// the codec Gorilla of samples.
var migrated = regexp.MustCompile(`Gorilla\(8\), |, (min_compress_block_size = 8192|lightweight_mutation_projection_mode = 'rebuild'|` +
	`\w*deduplication_window\w* = 0|\w*fsync\w* = 1|(min_parts_to_merge_at_once|merge_selector_base|max_bytes_to_merge_at_max_space_in_pool) = \d+)`)

// dump returns each table by its name.
func (s *site) dump() map[string]table {
	s.t.Helper()
	tables := map[string]table{}
	for _, name := range s.column("SELECT name FROM system.tables WHERE database = 'tidemark' AND engine LIKE '%MergeTree'") {
		var columns []string
		switch name { // A running product replaces the rows of these tables.
		case "service_recommendations":
			columns = []string{"service"}
		case "component_identities": // Migration 22 moves its rows into component_reports.
			continue
		case "component_reports":
			columns = []string{"name"}
		default:
			columns = s.column("SELECT concat('`', name, '`') FROM system.columns WHERE database = 'tidemark' AND table = '" + name + "' AND default_kind IN ('', 'DEFAULT')")
		}
		tables[name] = s.readTable(name, "toString(tuple("+strings.Join(columns, ", ")+"))")
	}
	return tables
}

func (s *site) readTable(name, selected string) table {
	s.t.Helper()
	definition := s.column(fmt.Sprintf(`SELECT engine_full AS line FROM system.tables WHERE database = 'tidemark' AND name = '%s'
		UNION ALL SELECT concatWithSeparator(' ', name, type, default_kind, default_expression, compression_codec)
			FROM system.columns WHERE database = 'tidemark' AND table = '%[1]s'
		UNION ALL SELECT concatWithSeparator(' ', 'INDEX', name, expr, type_full)
			FROM system.data_skipping_indices WHERE database = 'tidemark' AND table = '%[1]s'`, name))
	for i, line := range definition {
		definition[i] = migrated.ReplaceAllString(line, "")
	}
	return table{definition, s.column(fmt.Sprintf("SELECT %s FROM %s SETTINGS final = 1", selected, name)), selected}
}

// fill has a running release write to every table that it has, and returns the target of the service prod/db.
func (s *site) fill(released build) (target string) {
	s.t.Helper()
	s.run(released, append([]string{"schema", "apply"}, schemaFlags...)...)
	s.addService("prod/db")
	s.addSignal("prod/db", "memory_kill_bytes")
	s.await(raised, released, "get", "prod/db", "-o", "json")
	s.runSchedule(released)
	if released.isAtLeast("0.2.0") {
		slot := time.Now().Add(-time.Hour).Truncate(10 * time.Minute).Format(time.RFC3339)
		s.mustCall(http.MethodPost, "/v1/usage", `{"slots": [{"service": "prod/limited", "startTime": "`+slot+`",
			"cpuMillis": 100, "cpuTotalMillis": 100, "cpuReplicas": 1, "cpuThrottledSeconds": 3, "cpuPeakMillis": 400}]}`)
		s.mustCall(http.MethodPost, "/v1/sizes", `{"allocations": [{"service": "prod/limited", "limits": {"cpuMillis": 2000},
			"size": {"cpuMillis": 1000, "memoryBytes": "1073741824", "replicas": 1}}]}`)
		s.run(released, "evaluate", "prod/limited")
		s.exec("INSERT INTO service_group_advice VALUES ('prod/limited', 2, 'busy')")
		s.exec("INSERT INTO service_recommendation_groups VALUES ('prod/limited', 1, 'small', 1, 2, 2, 1000, 1073741824, 0, now())")
	}
	if released.isAtLeast("0.3.0") {
		s.addSignal("prod/limited", "memory_page_cache_bytes")
		s.addSignal("prod/limited", "memory_eviction")
		s.exec(`INSERT INTO service_settings (service, from_engine, since, engine_name, setting_name, bytes, floor_bytes, limit_bytes, mode)
			VALUES ('prod/limited', true, now(), 'redis', 'maxmemory', 1e8, 2e8, 1073741824, 'fixed')`)
		s.exec("INSERT INTO service_conflicts VALUES ('prod/limited', 'two sources report it', 'source eu', now())")
		s.exec("INSERT INTO signal_discards VALUES ('prod/limited', now() - 7200, now() - 3600)")
		s.exec("INSERT INTO tenant_totals VALUES ('prod', toStartOfHour(now() - 7200), 1000, 1e9, 500, 5e8, 600, 6e8, now())")
	}
	if released.isAtLeast("0.4.0") {
		s.run(released, "discard", "prod/limited", "--since=1m")
		s.addService("prod/held")
		s.addService("prod/pinned")
		s.await("(?s)prod/held.*prod/pinned", released, "list")
		s.run(released, "hold", "prod/held", "--reason=a migration")
		s.run(released, "pin", "prod/pinned", "--memory=3Gi", "--for=24h")
	}
	if released.isAtLeast("0.6.0") {
		const resources = `{"cpuMillis": "4000", "memoryBytes": "17179869184"}`
		s.mustCall(http.MethodPost, "/v1/nodes", `{"cluster": "eu", "source": "source eu",
			"nodes": [{"name": "node-0", "pool": "general", "capacity": `+resources+`, "allocatable": `+resources+`}],
			"podGroups": [{"namespace": "prod", "workload": "StatefulSet/db", "nodes": [0],
				"containers": [{"service": "prod/db", "cpuMillis": "1000", "memoryBytes": "1073741824"}]}]}`)
	}
	if released.isAtLeast("0.7.0") { // The server fills its new table by itself, so only the new columns are left.
		s.exec(insertSize + "VALUES ('prod/released', 1000, 1073741824, 1, map('tidemark.dev/releases', 'v1,v2'), now())")
		s.exec(`INSERT INTO service_settings (service, from_engine, since, engine_name, setting_name, bytes, beside_bytes, heap, base_bytes)
			VALUES ('prod/released', true, now(), 'jvm', '-Xmx', 5e8, 1e8, true, 5e7)`)
		s.await("prod/released", released, "list")
	}
	return s.recommendation(released, "get", "prod/db").GetTarget().String()
}

// confirmSizes repeats the present sizes, as a source does, for which a server waits after a restore.
func (s *site) confirmSizes(current build) {
	s.t.Helper()
	s.await("SIZE_UNCONFIRMED", current, "get", "prod/db", "-o", "json")
	s.exec(insertSize + "SELECT service, cpu_millis, memory_bytes, replicas, labels, now64(3) FROM service_allocations ORDER BY since DESC LIMIT 1 BY service")
	s.eventually(func(t *assert.CollectT) {
		assert.NotContains(t, s.run(current, "list", "-o", "json"), "SIZE_UNCONFIRMED")
	})
}

// requirePendingRescue checks that the rescue which fill has left is on offer after an upgrade, although no source has repeated its size.
func (s *site) requirePendingRescue(b build, target string) {
	s.t.Helper()
	s.await("prod/db", b, "list")
	for _, command := range []string{"get", "evaluate"} {
		r := s.recommendation(b, command, "prod/db")
		require.Equal(s.t, target, r.GetTarget().String(), command)
		require.Greater(s.t, r.GetTarget().GetMemoryBytes(), r.GetCurrent().GetMemoryBytes(), command)
	}
	require.NotContains(s.t, s.run(b, "list", "-o", "json"), "SIZE_UNCONFIRMED")
	require.Equal(s.t, []string{"0"}, s.column("SELECT toString(countIf(has(reasons, 'SIZE_UNCONFIRMED'))) FROM service_recommendation_history"))
}

// requireWhole checks that this build, which is running, has all that a release stored with fill.
func (s *site) requireWhole(current build, before map[string]table, target string) {
	s.t.Helper()
	s.run(current, "schema", "apply")
	require.GreaterOrEqual(s.t, len(before), 8)
	require.NotContains(s.t, s.run(current, "sql", "SHOW TABLES"), "component_identities")
	for name, stored := range before {
		assert.NotEmpty(s.t, stored.rows, "the release wrote nothing to %s", name)
		now := s.readTable(name, stored.selected) // It may have more columns.
		assert.Empty(s.t, missing(stored.definition, now.definition), name)
		assert.Empty(s.t, missing(stored.rows, now.rows), name)
	}
	s.eventually(func(t *assert.CollectT) {
		assert.Empty(t, s.column("SELECT name FROM system.parts WHERE active AND table LIKE 'service_allocation%' AND empty(projections)"))
	})
	s.await("no problems found", current, append([]string{"schema", "check"}, schemaFlags...)...)
	require.Equal(s.t, target, s.recommendation(current, "get", "prod/db").GetTarget().String())
	require.Equal(s.t, target, s.recommendation(current, "evaluate", "prod/db").GetTarget().String())
	require.Contains(s.t, s.run(current, "runs"), "often")
	require.Regexp(s.t, `"usage".*"sizes".*KILLED_FOR_MEMORY.*memory_kill_bytes`, s.mustCall(http.MethodGet, "/v1/history/prod/db", ""))
	require.Regexp(s.t, raised, s.mustCall(http.MethodGet, "/v1/changes", ""))
	if _, hasOverrides := before["service_overrides"]; hasOverrides {
		require.Regexp(s.t, "prod/held.*a migration", s.run(current, "overrides"))
		require.EqualValues(s.t, 3<<30, s.recommendation(current, "evaluate", "prod/pinned").GetTarget().GetMemoryBytes())
	}
	if _, hasPools := before["node_pools"]; hasPools {
		require.Contains(s.t, s.mustCall(http.MethodGet, "/v1/pools", ""), `"general"`)
		require.Contains(s.t, s.mustCall(http.MethodGet, "/v1/pools:hours?cluster=eu", ""), `"hours"`)
	}
	s.addService("prod/new")
	s.addSignal("prod/new", "disk_full")
	require.Equal(s.t, []string{"disk_full"}, s.column("SELECT metric_name FROM recommendation_signals WHERE service = 'prod/new'"))
}

func TestReleasedDataDirectoryAndBackupOpenWhole(t *testing.T) {
	eachRelease(t, "compat", func(t *testing.T, released, current build) {
		s := newSite(t)
		up := s.up(released)
		target := s.fill(released)
		up.Stop()
		engine := s.startClickHouse(released)
		before := s.dump()
		engine.Stop()

		if released.isAtLeast("0.2.0") { // the first with backups
			backup, restored := filepath.Join(t.TempDir(), "backup.tar.gz"), newSite(t)
			s.run(released, "backup", "--data", s.data, backup)
			restored.run(current, "restore", backup)
			up = restored.up(current)
			restored.confirmSizes(current)
			restored.requireWhole(current, before, target)
			up.Stop()
		}

		up = s.up(current)
		s.requirePendingRescue(current, target)
		s.requireWhole(current, before, target)
		up.Stop()

		if released.isLastRelease() {
			s.up(released) // a rollback
			s.await("no problems found", released, append([]string{"schema", "check"}, schemaFlags...)...)
			s.requirePendingRescue(released, target)
		}
	})
}

func TestReleasedTablesMigrateOnTheNativeServer(t *testing.T) {
	eachRelease(t, "native", func(t *testing.T, released, current build) {
		s := newSite(t)
		engine := &clickhousetest.Engine{Address: clickhousetest.Address{Addr: s.clickhouse, Username: "default"}, Listen: s.clickhouse, Directory: s.data}
		engine.Start(t)
		address := "--clickhouse-addr=" + s.clickhouse
		up := s.up(released, address)
		target := s.fill(released)
		up.Stop()
		before := s.dump()

		up = s.up(current, address)
		s.requirePendingRescue(current, target)
		s.requireWhole(current, before, target)
		up.Stop()

		if released.isLastRelease() {
			s.up(released, address) // a rollback
			s.requirePendingRescue(released, target)
		}
	})
}

// The last release's server keeps running while the tables are migrated, and then hands over to this one.
func TestPendingRescueSurvivesARollingUpgrade(t *testing.T) {
	released, current := builds(t)
	s := newSite(t)
	s.startClickHouse(current)
	s.run(released, "schema", "apply")
	s.addService("prod/db")
	s.addSignal("prod/db", "memory_kill_bytes")
	old := s.start(released, "server")
	s.await(raised, released, "get", "prod/db", "-o", "json")
	target := s.recommendation(released, "get", "prod/db").GetTarget().String()

	s.run(current, "schema", "apply")
	s.addService("prod/later")
	s.addSignal("prod/later", "memory_kill_bytes")
	s.await(raised, released, "evaluate", "prod/later", "-o", "json")
	s.await("no problems found", released, "schema", "check")
	s.requirePendingRescue(released, target)
	old.Stop()

	s.start(current, "server")
	s.requirePendingRescue(current, target)
}

// A backup is restored with ClickHouse's own statements, once before the migrations and once after them.
func TestRestoreIsNoticedOnTheNativeServer(t *testing.T) {
	eachRelease(t, "native", func(t *testing.T, released, current build) {
		s := newSite(t)
		engine := &clickhousetest.Engine{Address: clickhousetest.Address{Addr: s.clickhouse, Username: "default"}, Listen: s.clickhouse, Directory: s.data}
		engine.Start(t)
		address := "--clickhouse-addr=" + s.clickhouse
		up := s.up(released, address)
		target := s.fill(released)
		if !released.isAtLeast("0.2.0") { // the first with backups
			up.Stop()
			up = s.up(current, address)
		}
		admin := clickhousetest.Address{Addr: s.clickhouse, Database: "default", Username: "default"}.Open(t)
		for _, name := range []string{"first", "second"} {
			up.Stop()
			time.Sleep(time.Second) // ClickHouse dates tables to the second.
			file := filepath.Join(s.data, "backups", name)
			require.NoError(t, admin.Exec(t.Context(), "BACKUP DATABASE tidemark TO File(?)", file))
			require.NoError(t, admin.Exec(t.Context(), "DROP DATABASE tidemark SYNC"))
			require.NoError(t, admin.Exec(t.Context(), "RESTORE DATABASE tidemark FROM File(?)", file))
			up = s.up(current, address)
			s.confirmSizes(current)
			require.Equal(t, target, s.recommendation(current, "evaluate", "prod/db").GetTarget().String())
		}
	})
}

func TestServerOnOlderTablesNamesTheCommand(t *testing.T) {
	released, current := builds(t)
	s := newSite(t)
	s.startClickHouse(current)
	s.run(released, "schema", "apply")
	s.addService("prod/db")
	s.addSignal("prod/db", "memory_kill_bytes")
	server := s.start(current, "server")
	if s.run(released, "schema", "print") != s.run(current, "schema", "print") {
		server.Await(t, "tidemark schema apply")
		s.await("tidemark schema apply", current, "status")
		s.run(current, "schema", "apply")
	}
	s.await(raised, current, "evaluate", "prod/db", "-o", "json") // without a restart
}
