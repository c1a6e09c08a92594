package clickhouse

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ClickHouse/ch-go/proto"

	"github.com/tidemark-project/tidemark/recommender"
)

// Sample is one measurement of one replica.
type Sample struct {
	Service string
	Replica string
	Metric  string // such as MetricCPU
	Time    time.Time
	Value   float64
}

// The metrics that usage and signals are made of.
const (
	MetricCPU             = "cpu_usage_cores"
	MetricThrottled       = "cpu_throttled_seconds"   // since the last sample
	MetricStarting        = "replica_starting"        // 1 while the replica is younger than recommender.StartTime
	MetricMemory          = "memory_resident_bytes"   // what cannot be given back
	MetricMemoryQueryPeak = "memory_query_peak_bytes" // highest since the last sample
	MetricMemoryKill      = "memory_kill_bytes"       // what the replica had when it was killed for lack of memory
	MetricMemoryRefusal   = "memory_refusal_bytes"    // what the replica had when it refused requests for lack of memory
	MetricMemoryNearLimit = "memory_near_limit_bytes" // the limit that the replica's rising usage is about to reach
	MetricMemoryEviction  = "memory_eviction"         // 1 when the replica was evicted because its node ran out of memory
)

// SaveSamples stores measurements. An OOM kill is stored once, however often it is reported.
func (db *DB) SaveSamples(ctx context.Context, samples []Sample) error {
	if !slices.ContainsFunc(samples, isKill) {
		return db.insertSamples(ctx, samples)
	}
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

func (db *DB) insertSamples(ctx context.Context, samples []Sample) error {
	var (
		service         proto.ColStr
		replica, metric = new(proto.ColStr).LowCardinality(), new(proto.ColStr).LowCardinality()
		at              = new(proto.ColDateTime64).WithPrecision(proto.PrecisionMilli)
		value           proto.ColFloat64
	)
	for _, sample := range samples {
		service.Append(sample.Service)
		replica.Append(sample.Replica)
		metric.Append(sample.Metric)
		at.Append(sample.Time)
		value.Append(sample.Value)
	}
	return db.insert(ctx, "prometheus_metrics", proto.Input{
		{Name: "service", Data: service},
		{Name: "replica", Data: replica},
		{Name: "metric_name", Data: metric},
		{Name: "ts", Data: at},
		{Name: "value", Data: value},
	})
}

// Arrival says when the newest signal of a service arrived.
type Arrival struct {
	Service string
	Time    time.Time
}

// Signals returns the services with signals that arrived within the lookback.
func (db *DB) Signals(ctx context.Context, lookback time.Duration) ([]Arrival, error) {
	var (
		arrivals []Arrival
		service  string
		newest   int64
	)
	sql := fmt.Sprintf(`SELECT service, toUnixTimestamp64Milli(max(arrived_at)) FROM %s
		WHERE arrived_at >= now64(3) - INTERVAL %d MILLISECOND GROUP BY service`, db.table("recommendation_signals"), lookback.Milliseconds())
	err := db.scan(ctx, sql, func() {
		if ValidName(service) {
			arrivals = append(arrivals, Arrival{Service: service, Time: time.UnixMilli(newest)})
		}
	}, &service, &newest)
	return arrivals, err
}

// Advice is what an outside recommender says about a service.
type Advice struct {
	Service string
	recommender.Advice
}

// SaveAdvice stores what an outside recommender said. Its time is that of its arrival.
func (db *DB) SaveAdvice(ctx context.Context, advice []Advice) error {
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

// Health says whether usage is up to date.
type Health struct {
	UsageTime time.Time // the newest row of usage; zero without any
	ViewError string    // why it was not refreshed the last time
}

// Health returns the state of the views that compute usage.
func (db *DB) Health(ctx context.Context) (health Health, err error) {
	if health.UsageTime, err = db.newest(ctx, "service_usage", "slot"); err != nil {
		return health, err
	}
	sharded, err := db.isSharded(ctx)
	if err != nil {
		return health, err
	}
	table, views, failure := "system.view_refreshes", 0, ""
	if sharded {
		table = db.table(refreshesTable)
	}
	sql := fmt.Sprintf("SELECT exception FROM %s WHERE database = %s AND view LIKE 'service_usage%%'",
		table, quoteText(Schema{Database: db.config.Database, Sharded: sharded}.localDatabase()))
	err = db.scan(ctx, sql, func() { views, health.ViewError = views+1, max(health.ViewError, plain(failure)) }, &failure)
	if views < len(usageViews) {
		health.ViewError = "a view is missing, or hidden from the user: see tidemark schema check"
	}
	return health, err
}

// newest returns the highest value of a column of times, or the zero time if there are no rows.
func (db *DB) newest(ctx context.Context, table, column string) (newest time.Time, err error) {
	var seconds uint32
	err = db.scan(ctx, fmt.Sprintf("SELECT toUnixTimestamp(max(%s)) FROM %s", column, db.table(table)), func() {
		if at := time.Unix(int64(seconds), 0); seconds > 0 && at.After(newest) {
			newest = at
		}
	}, &seconds)
	return newest, err
}
