package clickhouse

import (
	"context"
	"fmt"
	"time"
)

const (
	// unknownLimit is the value of an OOM kill whose reporter does not know the memory limit.
	unknownLimit = 1
	// maxSignalValue is the value from which the view ignores a sample.
	maxSignalValue = 1 << 50
)

// firstKnownLimit is the SQL that picks, of the reports of one signal, the first that knows the limit.
var firstKnownLimit = fmt.Sprintf("argMin(memory_bytes, (memory_bytes <= %d, arrived_at))", unknownLimit)

// kill identifies an OOM kill, whoever reports it.
type kill struct {
	service, replica string
	millis           int64
}

func isKill(s Sample) bool {
	return s.Metric == MetricMemoryKill && s.Value > 0 && s.Value < maxSignalValue
}

// withoutRepeatedKills drops reports of known OOM kills, as a late reporter may see a limit that has been raised since. Only a
// report with a limit replaces one without.
func (db *DB) withoutRepeatedKills(ctx context.Context, samples []Sample) ([]Sample, error) {
	known, err := db.readKills(ctx, samples)
	if err != nil {
		return nil, err
	}
	kept := make([]Sample, 0, len(samples))
	for _, sample := range samples {
		if isKill(sample) {
			id := kill{sample.Service, sample.Replica, sample.Time.UnixMilli()}
			if limit, ok := known[id]; ok && (limit > unknownLimit || sample.Value <= unknownLimit) {
				continue
			}
			known[id] = sample.Value
		}
		kept = append(kept, sample)
	}
	return kept, nil
}

// readKills returns the limits of the stored OOM kills that the samples may repeat.
func (db *DB) readKills(ctx context.Context, samples []Sample) (map[kill]float64, error) {
	var services []string
	oldest := time.Now().UnixMilli()
	for _, sample := range samples {
		if isKill(sample) {
			services = append(services, sample.Service)
			oldest = min(oldest, sample.Time.UnixMilli())
		}
	}
	where := fmt.Sprintf("%s AND metric_name = '%s' AND ts >= fromUnixTimestamp64Milli(toInt64(%d))",
		oneOf(validNames(services)), MetricMemoryKill, max(oldest, 0))
	// If a node's clock is ahead, the signal has the time of its arrival, and only the sample has the reported one.
	sql := fmt.Sprintf(`SELECT service, replica, toUnixTimestamp64Milli(ts), toFloat64(memory_bytes) FROM %s WHERE %s
		UNION ALL SELECT service, replica, toUnixTimestamp64Milli(ts), value FROM %s
		WHERE %[2]s AND slot >= now() - INTERVAL 1 HOUR AND ts > arrived_at AND value > 0 AND value < %[4]d`,
		db.table("recommendation_signals"), where, db.table("prometheus_metrics"), maxSignalValue)
	var (
		known = map[kill]float64{}
		id    kill
		limit float64
	)
	err := db.scan(ctx, sql, func() { known[id] = max(known[id], limit) }, &id.service, &id.replica, &id.millis, &limit)
	return known, err
}
