package clickhouse

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ClickHouse/ch-go/proto"

	"github.com/tidemark-project/tidemark/internal/model"
)

// A sample is one measurement of a replica, such as its memory usage or an OOM kill. Samples are inserted into prometheus_metrics, from
// which materialized views compute usage and signals (events that cause an evaluation at once). This file stores samples, lists the new
// signals, and checks that the views work. It also stores the advice of external recommenders.

// SaveSamples stores measurements. An OOM kill is stored once, however often it is reported. Samples that may be signals are inserted at
// once. When calls are frequent, other samples wait up to three seconds to share an insert.
func (db *DB) SaveSamples(ctx context.Context, samples []model.Sample) error {
	maySignal := func(s model.Sample) bool {
		metric, ok := model.FindMetric(s.Metric)
		return metric.Signal || !ok // Users can configure metrics of their own as signals.
	}
	if !slices.ContainsFunc(samples, maySignal) {
		return db.shareUsage(ctx, samples)
	}
	if !slices.ContainsFunc(samples, isKill) {
		return db.insertSamples(ctx, samples)
	}
	// Hold the lock from looking up the stored kills until the insert. Otherwise two concurrent reports of one kill would both be stored.
	if err := db.killLock.Acquire(ctx, 1); err != nil {
		return db.explain(err)
	}
	defer db.killLock.Release(1)
	samples, err := db.withoutRepeatedKills(ctx, samples)
	if err != nil {
		return err
	}
	return db.insertSamples(ctx, samples)
}

func (db *DB) insertSamples(ctx context.Context, samples []model.Sample) error {
	var (
		service         proto.ColStr
		replica, metric = new(proto.ColStr).LowCardinality(), new(proto.ColStr).LowCardinality()
		at              = new(proto.ColDateTime64).WithPrecision(proto.PrecisionMilli)
		value           proto.ColFloat64
	)
	// Allocate each column once, at its final size.
	nameBytes := 0
	for i := range samples {
		nameBytes += len(samples[i].Service)
	}
	service.Buf, service.Pos = make([]byte, 0, nameBytes), make([]proto.Position, 0, len(samples))
	replica.Values, metric.Values = make([]string, 0, len(samples)), make([]string, 0, len(samples))
	at.Data, value = make([]proto.DateTime64, 0, len(samples)), make(proto.ColFloat64, 0, len(samples))
	for _, sample := range samples {
		service.Append(sample.Service)
		replica.Append(sample.Replica)
		metric.Append(sample.Metric)
		at.Append(sample.Time)
		value.Append(sample.Value)
	}
	rows := proto.Input{
		{Name: "service", Data: service},
		{Name: "replica", Data: replica},
		{Name: "metric_name", Data: metric},
		{Name: "ts", Data: at},
		{Name: "value", Data: value},
	}
	return db.insertThroughViews(ctx, func(ctx context.Context) error { return db.insert(ctx, "prometheus_metrics", rows) })
}

// Signals returns the services with signals that arrived within the lookback, each with the time of its newest signal. Shortages of CPU
// (surges) are listed separately, and after the other signals.
func (db *DB) Signals(ctx context.Context, lookback time.Duration) ([]model.Arrival, error) {
	var (
		arrivals []model.Arrival
		service  string
		newest   int64
		surge    bool
	)
	// Leave out arrival times in the future, from a time when ClickHouse's clock was ahead. As the maximum, such a time would hide all
	// later signals of its service.
	sql := fmt.Sprintf(`SELECT service, toUnixTimestamp64Milli(max(arrived_at)), CAST(%s, 'Bool') AS surge FROM %s
		WHERE arrived_at BETWEEN now64(3) - INTERVAL %d MILLISECOND AND now64(3) + INTERVAL %d MILLISECOND GROUP BY service, surge ORDER BY surge`,
		isSurgeSQL, db.table("recommendation_signals"), lookback.Milliseconds(), model.MaxClockError.Milliseconds())
	err := db.scan(ctx, sql, func() {
		if model.ValidName(service) {
			arrivals = append(arrivals, model.Arrival{Service: service, Time: time.UnixMilli(newest), Surge: surge})
		}
	}, &service, &newest, &surge)
	return arrivals, err
}

// SaveAdvice stores the sizes that an external recommender has advised. ClickHouse dates each row when it arrives. Advice with ForGroup is
// about the number of further replicas beside the service, and has a table of its own.
func (db *DB) SaveAdvice(ctx context.Context, advice []model.Advice) error {
	var sizes, groups [][]any
	for _, a := range advice {
		if a.ForGroup {
			groups = append(groups, []any{a.Service, uint32(a.Size.Replicas), a.Message})
		} else {
			sizes = append(sizes, []any{a.Service, uint32(a.Size.CPUMillis), uint64(a.Size.MemoryBytes), uint32(a.Size.Replicas), a.Message})
		}
	}
	if err := db.insertRows(ctx, "service_group_advice", "service, replicas, message", groups); err != nil {
		return err
	}
	return db.insertRows(ctx, "service_advice", "service, cpu_millis, memory_bytes, replicas, message", sizes)
}

// Health returns the state of the views that compute usage.
func (db *DB) Health(ctx context.Context) (health model.Health, err error) {
	if health.UsageTime, err = db.newest(ctx, "service_usage", "slot"); err != nil {
		return health, err
	}
	sharded, err := db.isSharded(ctx)
	if err != nil {
		return health, err
	}
	table, views, failure := "system.view_refreshes", 0, "" // views counts the rows, and failure is the error in the current row
	if sharded {
		table = db.table(refreshesTable) // the same system table, of all shards
	}
	sql := fmt.Sprintf("SELECT exception FROM %s WHERE database = %s AND view LIKE 'service_usage%%'",
		table, quoteText(Schema{Database: db.config.Database, Sharded: sharded}.localDatabase()))
	// max picks one of the errors, and prefers any error to the empty text of a view that works.
	err = db.scan(ctx, sql, func() { views, health.ViewError = views+1, max(health.ViewError, cleanMessage(failure)) }, &failure)
	if views < len(usageViews) {
		health.ViewError = "a view is missing, or hidden from the user: see tidemark schema check"
	}
	return health, err
}

// newest returns the highest value in a column of times, or the zero time if there are no rows. It ignores times in the future, which come
// from a clock that was ahead and would make a table look fresh although nothing arrives. Filtering them out is slow, so it does that in a
// second query, and only if the first has found such a time.
func (db *DB) newest(ctx context.Context, table, column string) (time.Time, error) {
	newest, err := db.newestWhere(ctx, table, column, "")
	if err != nil || !model.IsAhead(newest) {
		return newest, err
	}
	return db.newestWhere(ctx, table, column, fmt.Sprintf(" WHERE %s <= toDateTime(%d)", column, time.Now().Add(model.MaxClockError).Unix()))
}

func (db *DB) newestWhere(ctx context.Context, table, column, where string) (newest time.Time, err error) {
	var seconds uint32
	err = db.scan(ctx, fmt.Sprintf("SELECT toUnixTimestamp(max(%s)) FROM %s%s", column, db.table(table), where), func() {
		if at := time.Unix(int64(seconds), 0); seconds > 0 && at.After(newest) {
			newest = at
		}
	}, &seconds)
	return newest, err
}
