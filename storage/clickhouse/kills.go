package clickhouse

import (
	"context"
	"fmt"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
)

// An OOM kill is reported as a sample whose value is the memory limit at which the container was killed. The sample goes into the table
// prometheus_metrics, and a view copies it to recommendation_signals, where it is called a signal.
//
// One kill can be reported several times, by different programs or by the same one again. This file makes sure that a kill is stored once,
// with the right limit.

const (
	// unknownLimit is the value of an OOM kill whose reporter does not know the memory limit.
	unknownLimit = 1
	// maxSignalValue bounds the value of a signal. recommendation_signals_view ignores samples with this value or more.
	maxSignalValue = 1 << 50
)

// firstKnownLimit is the SQL aggregate that picks the limit from several reports of one signal. Reports that know the limit sort first, and
// among those the earliest.
var firstKnownLimit = fmt.Sprintf("argMin(memory_bytes, (memory_bytes <= %d, arrived_at))", unknownLimit)

// kill identifies an OOM kill, whoever reports it.
type kill struct {
	service, replica string // the container of a workload, and the pod
	millis           int64
}

func isKill(s model.Sample) bool {
	return s.Metric == model.MetricMemoryKill && s.Value > 0 && s.Value < maxSignalValue
}

// withoutRepeatedKills removes the samples that report an OOM kill which is already stored. A late reporter may see a limit that has been
// raised since the kill, so the first report counts. The exception is a report with a limit, if the stored one has none.
func (db *DB) withoutRepeatedKills(ctx context.Context, samples []model.Sample) ([]model.Sample, error) {
	known, err := db.readKills(ctx, samples)
	if err != nil {
		return nil, err
	}
	kept := make([]model.Sample, 0, len(samples))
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
func (db *DB) readKills(ctx context.Context, samples []model.Sample) (map[kill]float64, error) {
	var services []string
	oldest := time.Now().UnixMilli()
	for _, sample := range samples {
		if isKill(sample) {
			services = append(services, sample.Service)
			oldest = min(oldest, sample.Time.UnixMilli())
		}
	}
	var (
		known = map[kill]float64{}
		id    kill
		limit float64
	)
	read := func(table, value, where string) error {
		sql := fmt.Sprintf("SELECT service, replica, toUnixTimestamp64Milli(ts), %s FROM %s WHERE %s AND metric_name = '%s' AND (%s)",
			value, db.table(table), oneOf(validNames(services)), model.MetricMemoryKill, where)
		return db.scan(ctx, sql, func() { known[id] = max(known[id], limit) }, &id.service, &id.replica, &id.millis, &limit)
	}
	mayBeRepeated := fmt.Sprintf("ts >= fromUnixTimestamp64Milli(toInt64(%d))", max(oldest, 0))
	// Also read the signals that have arrived in the last hour, because their time may not be the reported one, as explained below.
	err := read("recommendation_signals", "toFloat64(memory_bytes)", mayBeRepeated+" OR arrived_at >= now() - INTERVAL 1 HOUR")
	if err != nil || len(known) == 0 {
		return known, err
	}
	// If a node's clock is ahead, its signal is stored with the time of its arrival. Only the original sample has the reported time, by
	// which a repeat is recognized, so read those samples too.
	isAhead := fmt.Sprintf("slot >= now() - INTERVAL 1 HOUR AND ts > arrived_at AND value > 0 AND value < %d", maxSignalValue)
	return known, read("prometheus_metrics", "value", mayBeRepeated+" AND "+isAhead)
}
