package clickhouse

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
)

// This file implements `tidemark schema check`. It looks for problems with the ClickHouse server, the tables, the user's grants and the
// rows that others write. Most checks pass each problem that they find to a function addProblem, and return an error only if a query fails.
//
// Programs write samples (raw measurements) and sizes of services, each of which is one container of a workload. Materialized views sum up
// the samples as usage, in slots of ten minutes.

// StaleAfter is how old the newest usage may be: a slot of ten minutes, and some time for samples to arrive.
const StaleAfter = 25 * time.Minute

// nameAndType matches the definition of a column in a migration. The expected columns are parsed from the SQL of the migrations.
const nameAndType = `([a-z_]+) +(\w+(?:\((?:[^()]|\(.*?\))*\))?)`

var (
	createdColumn = regexp.MustCompile(`(?m)^    ` + nameAndType)
	addedColumn   = regexp.MustCompile(`ADD COLUMN IF NOT EXISTS\s+` + nameAndType)
	alteredTable  = regexp.MustCompile(`(?m)^ALTER TABLE (?:\w+|\x60.+?\x60)\.(\w+)`)
)

// Check returns everything that is wrong with the tables, each problem in a sentence with its remedy. It fails if ClickHouse
// does not answer.
//
// It checks the server, the version of the tables, their columns and grants, and at last their rows. It returns early where a problem would
// make the later checks fail too. An error that wraps ErrSetup means that a table or a grant is missing, and becomes a problem.
func (db *DB) Check(ctx context.Context, schema Schema) (problems []string, err error) {
	addProblem := func(format string, values ...any) { problems = append(problems, fmt.Sprintf(format, values...)) }
	ctx = withoutCatchUp(ctx) // Do not wait for a replica that lags behind.
	found, err := db.inspect(ctx)
	if err != nil {
		return nil, err
	}
	if schema, err = db.checkServer(ctx, schema, found, addProblem); err != nil {
		return nil, err
	}
	if err := db.CheckVersion(ctx); errors.Is(err, ErrSetup) {
		return append(problems, strings.TrimPrefix(err.Error(), ErrSetup.Error()+": ")), nil
	} else if err != nil {
		return problems, err
	}
	if _, ok := found.interruptedFrom(); ok { // Whatever else is missing may follow from that, and has the same remedy.
		return append(problems, "a migration has not finished: run `tidemark schema apply`"), nil
	}
	columns, err := db.checkColumns(ctx, schema)
	if err != nil {
		return problems, err
	}
	problems = append(problems, columns...)
	complete := len(columns) == 0
	for _, statement := range schema.Statements() {
		table := createdTable(statement)
		if table == "" {
			continue
		}
		var err error
		if strings.Contains(statement, "MATERIALIZED VIEW") {
			err = found.checkView(table)
		} else {
			err = db.checkTable(ctx, table)
		}
		if errors.Is(err, ErrSetup) {
			complete = false
			addProblem("%s", strings.TrimPrefix(err.Error(), ErrSetup.Error()+": "))
		} else if err != nil {
			return problems, err
		}
	}
	if !complete {
		return slices.Compact(problems), nil // A missing database or grant gives the same message for every table.
	}
	// The view has its first definition again, although later migrations have changed it.
	if found.hasRevertedSignals() {
		addProblem("recommendation_signals_view ignores %s: run `tidemark schema apply`", model.MetricMemoryNearLimit)
	}
	// These are the settings, such as the retention, in which the tables differ from schema.
	for _, change := range found.changes(schema) {
		addProblem("%s: run `tidemark schema apply` with the same flags", change.problem)
	}
	for _, check := range []func(context.Context, func(string, ...any)) error{db.checkParts, db.checkServices, db.checkSamples, db.checkWriters, db.checkUsage} {
		if err := check(ctx, addProblem); err != nil {
			return problems, err
		}
	}
	return problems, nil
}

// checkServices looks for services that are skipped because of an invalid name, or whose size or labels cannot be used.
func (db *DB) checkServices(ctx context.Context, addProblem func(string, ...any)) error {
	skipped, err := db.Skipped(ctx)
	if err != nil {
		return err
	}
	for _, sentence := range skipped {
		addProblem("%s", sentence)
	}
	services, err := db.Services(ctx, time.Time{})
	var incomplete []string
	for _, service := range services {
		cause := service.Labels[model.LabelsMissing]
		if service.Exists() && (cause == model.LabelsTooLarge || cause == model.LabelsNotUTF8) {
			incomplete = append(incomplete, service.Name)
		}
	}
	if len(incomplete) > 0 {
		addProblem("%s in service_allocations has labels that are dropped: write valid UTF-8, at most %d KiB per service",
			describeServices(incomplete[0], len(incomplete)), model.MaxLabelBytes>>10)
	}
	return err
}

// checkServer checks ClickHouse's version, and the cluster and its replicas. It returns the schema, adapted to the cluster.
func (db *DB) checkServer(ctx context.Context, schema Schema, found storedSchema, addProblem func(string, ...any)) (Schema, error) {
	version, recent, err := db.hasVersion(ctx, 24, 10)
	if err != nil {
		return schema, err
	}
	if !recent {
		addProblem("ClickHouse is version %s: use 24.10 or newer, which has refreshable materialized views", version)
	}
	schema, problems, err := db.checkCluster(ctx, schema, found)
	if err == nil && schema.Cluster == "" && found.isReplicated() {
		var readOnly []string
		readOnly, err = db.readOnlyTables(ctx, schema)
		problems = append(problems, readOnly...)
	}
	if err == nil {
		err = db.checkReplicas(ctx, schema, addProblem)
	}
	if table := found.unreplicated(); table != "" && found.replicatedDatabase {
		problems = append(problems, unreplicatedInReplicated(table))
	} else if table != "" && schema.Cluster == "" && len(db.config.Addr) > 1 {
		addProblem("%s is not replicated, and --clickhouse-addr names several servers: name one, or create the tables with --cluster", table)
	}
	for _, problem := range slices.Compact(problems) {
		addProblem("%s", problem)
	}
	return schema, err
}

// hasVersion returns the server's version, and whether it is the given one or newer.
func (db *DB) hasVersion(ctx context.Context, major, minor int) (version string, ok bool, err error) {
	sql := fmt.Sprintf("SELECT version(), toBool(arrayMap(x -> toUInt32OrZero(x), splitByChar('.', version())) >= [%d, %d])", major, minor)
	err = db.scanOne(ctx, sql, &version, &ok)
	return version, ok, err
}

// checkColumns returns a sentence for each column of an existing table that is missing or has another type.
func (db *DB) checkColumns(ctx context.Context, schema Schema) (problems []string, err error) {
	var (
		tables = map[string]map[string]string{}
		name   string
		types  map[string]string
	)
	sql := fmt.Sprintf("SELECT table, mapFromArrays(groupArray(name), groupArray(type)) FROM system.columns WHERE database = %s GROUP BY table",
		quoteText(db.config.Database))
	if err := db.scan(ctx, sql, func() { tables[name] = types }, &name, &types); err != nil {
		return nil, err
	}
	for _, statement := range schema.Statements() {
		table, column := createdTable(statement), createdColumn
		if match := alteredTable.FindStringSubmatch(statement); match != nil {
			table, column = match[1], addedColumn
		}
		if tables[table] == nil || strings.Contains(statement, "MATERIALIZED VIEW") {
			continue
		}
		for _, wanted := range column.FindAllStringSubmatch(statement, -1) {
			if got := cmp.Or(tables[table][wanted[1]], "missing"); got != wanted[2] {
				problems = append(problems, fmt.Sprintf("%s.%s is %s and has to be %s: rename the table, run `tidemark schema apply`, and copy its rows",
					table, wanted[1], got, wanted[2]))
			}
		}
	}
	return problems, nil
}

// checkTable checks that a table exists, and that the user has the grants that the server needs.
func (db *DB) checkTable(ctx context.Context, table string) error {
	described := findTable(table)
	if described.readers&roleServer != 0 {
		var count uint64
		if err := db.scanOne(ctx, fmt.Sprintf("SELECT count() FROM (SELECT * FROM %s LIMIT 0)", db.table(table)), &count); err != nil {
			return err
		}
	}
	// readers and writers are sets of roles. If Tidemark's server writes the table, an insert of no rows tests that grant.
	if described.writers&roleServer == 0 {
		return nil
	}
	return db.exec(ctx, fmt.Sprintf("INSERT INTO %s (%s) SELECT '' LIMIT 0", db.table(table), cmp.Or(described.key, "service")))
}

// checkView returns an error if a view is missing. A user whose grants are for single tables sees no view at all, and does not need to, so
// that is no error.
func (s storedSchema) checkView(view string) error {
	seesViews := slices.ContainsFunc(slices.Collect(maps.Keys(s.definitions)), func(name string) bool { return strings.HasSuffix(name, "_view") })
	if seesViews && s.definitions[view] == "" {
		return fmt.Errorf("%w: %s is missing: run `tidemark schema apply`", ErrSetup, view)
	}
	return nil
}

// checkUsage checks that samples arrive and become usage.
func (db *DB) checkUsage(ctx context.Context, addProblem func(string, ...any)) error {
	health, err := db.Health(ctx)
	if err != nil {
		return err
	}
	samples, err := db.newest(ctx, "prometheus_metrics", "arrived_at")
	switch {
	case err != nil:
		return err
	case health.ViewError != "":
		addProblem("usage cannot be computed: %s", health.ViewError)
	case samples.IsZero() && health.UsageTime.IsZero():
		addProblem("there are no samples yet: write them into prometheus_metrics")
	case samples.IsZero():
		addProblem("no samples have arrived within their retention: look at what writes into prometheus_metrics")
	case time.Since(samples) > StaleAfter:
		addProblem("no samples have arrived since %s: look at what writes into prometheus_metrics", samples.UTC().Format(time.DateTime))
	case health.UsageTime.IsZero():
		addProblem("samples arrive, but there is no usage yet: it comes within a minute, from the metrics %s and %s", model.MetricCPU, model.MetricMemory)
	case time.Since(health.UsageTime) > StaleAfter:
		addProblem("samples arrive, but the newest usage is that of %s: the samples may have wrong timestamps", health.UsageTime.UTC().Format(time.DateTime))
	}
	return nil
}

// checkSamples looks for services most of whose samples are out of range.
func (db *DB) checkSamples(ctx context.Context, addProblem func(string, ...any)) error {
	var service string
	sql := fmt.Sprintf("SELECT service FROM (SELECT service FROM %s WHERE slot >= now() - INTERVAL 1 HOUR AND 2 * bad_samples > samples) ORDER BY service LIMIT 1",
		db.table("service_usage"))
	return db.scan(ctx, sql, func() {
		addProblem("most samples of some services are out of range, such as those of %.253s: write %s in cores, not as a counter, and memory in bytes", service, model.MetricCPU)
	}, &service)
}

// checkWriters looks for two mistakes of programs that write to the tables: a row of sizes although the size has not changed, and
// throttling written as a counter.
func (db *DB) checkWriters(ctx context.Context, addProblem func(string, ...any)) error {
	var service string
	sql := fmt.Sprintf("SELECT service FROM %s WHERE arrived_at > now() - INTERVAL 30 DAY GROUP BY service HAVING count() > %d ORDER BY service LIMIT 1",
		db.table("service_allocations"), maxChanges)
	err := db.scan(ctx, sql, func() {
		addProblem("service_allocations has more than %d rows of %.253s in 30 days, which slows its evaluations: write one only when its size changes", maxChanges, service)
	}, &service)
	if err != nil {
		return err
	}
	// A counter never decreases, so its values are in the same order whether they are sorted by time or by value. Fewer than 20 samples
	// could be so by chance.
	sql = fmt.Sprintf(`SELECT service FROM %s WHERE slot >= now() - INTERVAL 1 HOUR AND metric_name = '%s' GROUP BY service, replica
		HAVING count() >= 20 AND min(value) > 0 AND arraySort(groupArray((ts, value))).2 = arraySort(groupArray(value)) ORDER BY service LIMIT 1`,
		db.table("prometheus_metrics"), model.MetricThrottled)
	return db.scan(ctx, sql, func() {
		addProblem("%s of %.253s never decreases: write the seconds since the last sample, not a counter", model.MetricThrottled, service)
	}, &service)
}
