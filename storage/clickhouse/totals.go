package clickhouse

import (
	"context"
	"fmt"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/report/savings"
)

// This file stores and reads the hourly totals of each tenant: how much CPU and memory its services have requested, used and been
// recommended.
//
// A tenant is the part of a service's name before the first slash, which on Kubernetes is the namespace by default.

// wholeFleet is the tenant name of the rows that sum all tenants. With these rows, the total of all tenants is read as fast as that of one.
// No real tenant has a slash in its name.
const wholeFleet = "/"

// Totals are the sums over some services, with all their replicas.
type Totals struct{ Requested, Used, Recommended savings.Amount }

// Plus returns the sum of two totals.
func (t Totals) Plus(other Totals) Totals {
	return Totals{t.Requested.Plus(other.Requested), t.Used.Plus(other.Used), t.Recommended.Plus(other.Recommended)}
}

// HourTotals are the totals of an hour, and its OOM kills.
type HourTotals struct {
	Hour time.Time
	Totals
	Kills uint64
}

// SaveTotals replaces the totals of all tenants for some hours. hours is keyed by the hour, and then by the tenant.
func (db *DB) SaveTotals(ctx context.Context, hours map[time.Time]map[string]Totals) error {
	var rows [][]any
	for hour, tenants := range hours {
		add := func(tenant string, t Totals) {
			rows = append(rows, []any{
				tenant, hour.Truncate(time.Hour),
				t.Requested.CPUMillis, t.Requested.MemoryBytes, t.Used.CPUMillis, t.Used.MemoryBytes, t.Recommended.CPUMillis, t.Recommended.MemoryBytes,
			})
		}
		var fleet Totals
		for tenant, totals := range tenants {
			add(tenant, totals)
			fleet = fleet.Plus(totals)
		}
		add(wholeFleet, fleet)
	}
	const columns = "tenant, hour, requested_cpu_millis, requested_memory_bytes, used_cpu_millis, used_memory_bytes, recommended_cpu_millis, recommended_memory_bytes"
	return db.insertRows(ctx, "tenant_totals", columns, rows)
}

// Totals returns the hourly sums over the given tenants, or over all if none is named, from since on and oldest first. Hours without stored
// totals are left out.
func (db *DB) Totals(ctx context.Context, tenants []string, since time.Time) ([]HourTotals, error) {
	kills, err := db.killsByHour(ctx, tenants, since)
	if err != nil {
		return nil, err
	}
	if len(tenants) == 0 {
		tenants = []string{wholeFleet}
	}
	var (
		hours []HourTotals
		h     HourTotals
	)
	sql := fmt.Sprintf(`SELECT hour, sum(requested_cpu_millis), sum(requested_memory_bytes), sum(used_cpu_millis), sum(used_memory_bytes),
			sum(recommended_cpu_millis), sum(recommended_memory_bytes)
		FROM %s FINAL WHERE tenant IN (%s) AND hour >= toDateTime(%d) GROUP BY hour ORDER BY hour`, db.table("tenant_totals"), quoteTexts(tenants), since.Unix())
	err = db.queryReport(ctx, sql, func() {
		h.Kills = kills[h.Hour.Unix()]
		hours = append(hours, h)
	}, &h.Hour, &h.Requested.CPUMillis, &h.Requested.MemoryBytes, &h.Used.CPUMillis, &h.Used.MemoryBytes, &h.Recommended.CPUMillis, &h.Recommended.MemoryBytes)
	return hours, err
}

// killsByHour counts OOM kills by the Unix time of their hour. Kills that a person has later declared wrong (discarded) count too.
func (db *DB) killsByHour(ctx context.Context, tenants []string, since time.Time) (map[int64]uint64, error) {
	ofTenants := "true"
	if len(tenants) > 0 {
		ofTenants = "substring(service, 1, position(service, '/') - 1) IN (" + quoteTexts(tenants) + ") AND position(service, '/') > 0"
	}
	var (
		kills = map[int64]uint64{}
		hour  time.Time
		count uint64
	)
	// uniqExact counts a kill once, even if it has several rows. The condition on arrived_at lets ClickHouse skip the older partitions.
	sql := fmt.Sprintf(`SELECT toStartOfHour(ts) AS hour, uniqExact(service, replica, ts) FROM %s
		WHERE metric_name = '%s' AND ts >= toDateTime(%d) AND arrived_at >= toDateTime(%[3]d) AND %s GROUP BY hour`,
		db.table("recommendation_signals"), model.MetricMemoryKill, since.Unix(), ofTenants)
	return kills, db.queryReport(ctx, sql, func() { kills[hour.Unix()] = count }, &hour, &count)
}
