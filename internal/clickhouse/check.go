package clickhouse

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/ClickHouse/ch-go/proto"
)

// StaleAfter is how old the newest usage may be: a slot of ten minutes, and some time for samples to arrive.
const StaleAfter = 25 * time.Minute

// column finds a column in the text of a migration: its name and its type.
var column = regexp.MustCompile(`(?m)^    ([a-z_]+) +(\w+(?:\((?:[^()]|\(.*?\))*\))?)`)

// Check returns everything that is wrong with the tables, each problem in a sentence with its remedy. It fails if ClickHouse
// does not answer.
func (db *DB) Check(ctx context.Context, schema Schema) (problems []string, err error) {
	note := func(format string, values ...any) { problems = append(problems, fmt.Sprintf(format, values...)) }
	if err := db.checkServer(ctx, schema, note); err != nil {
		return nil, err
	}
	if err := db.CheckVersion(ctx); errors.Is(err, ErrSetup) {
		return append(problems, strings.TrimPrefix(err.Error(), ErrSetup.Error()+": ")), nil
	} else if err != nil {
		return problems, err
	}
	complete := true
	for _, statement := range schema.Statements() {
		table := createdTable(statement)
		if table == "" {
			continue
		}
		err := db.checkTable(ctx, table, statement, note)
		if errors.Is(err, ErrSetup) {
			complete = false
			note("%s", strings.TrimPrefix(err.Error(), ErrSetup.Error()+": "))
		} else if err != nil {
			return problems, err
		}
	}
	if !complete {
		return slices.Compact(problems), nil // one database may be missing, or a right on all tables
	}
	found, err := db.inspect(ctx)
	if err != nil {
		return problems, err
	}
	if found.hasRevertedSignals() {
		note("recommendation_signals_view ignores %s: run `tidemark schema apply`", MetricMemoryNearLimit)
	}
	for _, change := range found.changes(schema) {
		note("%s: run `tidemark schema apply` with the same flags", change.problem)
	}
	return problems, db.checkUsage(ctx, note)
}

func (db *DB) checkServer(ctx context.Context, schema Schema, note func(string, ...any)) error {
	var (
		version proto.ColStr
		recent  proto.ColUInt8
		shards  proto.ColUInt64
	)
	sql := "SELECT version(), arrayMap(x -> toUInt32OrZero(x), splitByChar('.', version())) >= [24, 10], uniq(shard_num) FROM system.clusters WHERE cluster = " +
		quoteText(schema.Cluster)
	return db.query(ctx, sql, func(i int) {
		if recent[i] == 0 {
			note("ClickHouse is version %s: use 24.10 or newer, as older ones refresh no views", version.Row(i))
		}
		if schema.Cluster != "" && shards[i] != 1 {
			note("the cluster %s has %d shards: use one with a single shard, as every server needs all rows", schema.Cluster, shards[i])
		}
	}, &version, &recent, &shards)
}

// checkTable checks the columns of a table, and that the user has the rights that the server needs.
func (db *DB) checkTable(ctx context.Context, table, statement string, note func(string, ...any)) error {
	var count proto.ColUInt64
	readable := fmt.Sprintf("SELECT count() FROM (SELECT * FROM %s LIMIT 0)", db.table(table))
	if err := db.query(ctx, readable, func(int) {}, &count); err != nil {
		return err
	}
	types := map[string]string{}
	var name, kind proto.ColStr
	sql := fmt.Sprintf("SELECT name, type FROM system.columns WHERE database = %s AND table = %s", quoteText(db.config.Database), quoteText(table))
	err := db.query(ctx, sql, func(i int) {
		types[name.Row(i)] = kind.Row(i)
	}, &name, &kind)
	if err != nil || strings.Contains(statement, "MATERIALIZED VIEW") {
		return err
	}
	for _, wanted := range column.FindAllStringSubmatch(statement, -1) {
		if got := types[wanted[1]]; got != wanted[2] {
			if got == "" {
				got = "missing"
			}
			note("%s.%s is %s and has to be %s: rename the table, run `tidemark schema apply`, and copy its rows", table, wanted[1], got, wanted[2])
		}
	}
	switch table {
	case "service_allocations", "service_allocation_details", "service_recommendations", "service_recommendation_limits", "service_runs",
		"component_reports", "prometheus_metrics", "service_usage":
		return db.exec(ctx, fmt.Sprintf("INSERT INTO %s SELECT * FROM %[1]s LIMIT 0", db.table(table)))
	default:
		return nil
	}
}

// checkUsage checks that samples arrive and become usage.
func (db *DB) checkUsage(ctx context.Context, note func(string, ...any)) error {
	health, err := db.Health(ctx)
	if err != nil {
		return err
	}
	if err := db.checkSamples(ctx, note); err != nil && !errors.Is(err, ErrSetup) { // a missing column has been noted
		return err
	}
	if err := db.checkWriters(ctx, note); err != nil && !errors.Is(err, ErrSetup) {
		return err
	}
	var arrival proto.ColUInt32
	samples := time.Unix(0, 0)
	sql := "SELECT toUnixTimestamp(max(arrived_at)) FROM " + db.table("prometheus_metrics")
	err = db.query(ctx, sql, func(i int) {
		samples = time.Unix(int64(arrival[i]), 0)
	}, &arrival)
	switch {
	case err != nil:
		return err
	case health.ViewError != "":
		note("usage cannot be computed: %s", health.ViewError)
	case samples.Unix() == 0 && health.UsageTime.IsZero():
		note("there are no samples yet: write them into prometheus_metrics")
	case time.Since(samples) > StaleAfter:
		note("no samples have arrived since %s: look at what writes into prometheus_metrics", samples.UTC().Format(time.DateTime))
	case health.UsageTime.IsZero():
		note("samples arrive, but there is no usage yet: it comes within a minute, from the metrics %s and %s", MetricCPU, MetricMemory)
	case time.Since(health.UsageTime) > StaleAfter:
		note("samples arrive, but the newest usage is that of %s: the samples may be dated wrongly", health.UsageTime.UTC().Format(time.DateTime))
	}
	return nil
}

// checkSamples looks for services most of whose samples are left out, as their values cannot be.
func (db *DB) checkSamples(ctx context.Context, note func(string, ...any)) error {
	var first proto.ColStr
	sql := fmt.Sprintf("SELECT min(service) FROM %s WHERE slot >= now() - INTERVAL 1 HOUR AND 2 * bad_samples > samples", db.table("service_usage"))
	return db.query(ctx, sql, func(i int) {
		if service := first.Row(i); service != "" {
			note("most samples of some services cannot be, such as those of %s: write %s in cores, not as a counter, and memory in bytes", service, MetricCPU)
		}
	}, &first)
}

// checkWriters looks for services about which somebody writes something else than the tables expect.
func (db *DB) checkWriters(ctx context.Context, note func(string, ...any)) error {
	var service proto.ColStr
	sql := fmt.Sprintf("SELECT service FROM %s GROUP BY service HAVING count() > %d ORDER BY service LIMIT 1", db.table("service_allocations"), maxChanges)
	err := db.query(ctx, sql, func(i int) {
		note("service_allocations has more than %d rows of %s, and all are read: write one only when its size changes", maxChanges, service.Row(i))
	}, &service)
	if err != nil {
		return err
	}
	sql = fmt.Sprintf(`SELECT service FROM %s WHERE slot >= now() - INTERVAL 1 HOUR AND metric_name = '%s' GROUP BY service, replica
		HAVING count() >= 20 AND min(value) > 0 AND arraySort(groupArray((ts, value))).2 = arraySort(groupArray(value)) ORDER BY service LIMIT 1`,
		db.table("prometheus_metrics"), MetricThrottled)
	return db.query(ctx, sql, func(i int) {
		note("%s of %s never falls: write the seconds since the last sample, not a counter", MetricThrottled, service.Row(i))
	}, &service)
}
