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
		service  proto.ColStr
		newest   proto.ColInt64
	)
	sql := fmt.Sprintf(`SELECT service, toUnixTimestamp64Milli(max(arrived_at)) FROM %s
		WHERE arrived_at >= now64(3) - INTERVAL %d MILLISECOND GROUP BY service`, db.table("recommendation_signals"), lookback.Milliseconds())
	err := db.query(ctx, sql, func(i int) {
		if name := service.Row(i); ValidName(name) {
			arrivals = append(arrivals, Arrival{Service: name, Time: time.UnixMilli(newest[i])})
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
	var (
		service, message proto.ColStr
		cpu, replicas    proto.ColUInt32
		memory           proto.ColUInt64
	)
	var forGroups [][]any
	for _, a := range advice {
		if a.ForGroup {
			forGroups = append(forGroups, []any{a.Service, uint32(a.Size.Replicas), a.Message})
			continue
		}
		service.Append(a.Service)
		cpu.Append(uint32(a.Size.CPUMillis))
		memory.Append(uint64(a.Size.MemoryBytes))
		replicas.Append(uint32(a.Size.Replicas))
		message.Append(a.Message)
	}
	if err := db.insertRows(ctx, "service_group_advice", "service, replicas, message", forGroups); err != nil {
		return err
	}
	return db.insert(ctx, "service_advice", proto.Input{
		{Name: "service", Data: service},
		{Name: "cpu_millis", Data: cpu},
		{Name: "memory_bytes", Data: memory},
		{Name: "replicas", Data: replicas},
		{Name: "message", Data: message},
	})
}

// Health says whether usage is up to date.
type Health struct {
	UsageTime time.Time // the newest row of usage; zero without any
	ViewError string    // why it was not refreshed the last time
}

// Health returns the state of the view that computes usage.
func (db *DB) Health(ctx context.Context) (Health, error) {
	var (
		health  Health
		newest  proto.ColUInt32
		failure proto.ColStr
	)
	sql := fmt.Sprintf(`SELECT ifNull((SELECT toUnixTimestamp(max(slot)) FROM %s), 0),
			if(count() < %d, 'a view is missing, or hidden from the user: see tidemark schema check', max(exception))
		FROM system.view_refreshes WHERE database = %s AND view LIKE 'service_usage%%'`,
		db.table("service_usage"), len(usageViews), quoteText(db.config.Database))
	err := db.query(ctx, sql, func(i int) {
		health.ViewError = plain(failure.Row(i))
		if newest[i] > 0 {
			health.UsageTime = time.Unix(int64(newest[i]), 0)
		}
	}, &newest, &failure)
	return health, err
}
