package clickhouse

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file reads the past of a single service for display, in more detail than an evaluation needs:
//
//   - Sizes returns the sizes that the service has had, with the cause of each change.
//   - Slots returns its usage in slots of ten minutes, summarized over the replicas.
//   - Series returns its usage in finer steps and for each replica, from the raw samples.
//   - SignalsOf returns its single signals, which are events that cause an evaluation at once, such as an OOM kill.
//
// Sizes and Slots reuse the readers of an evaluation. Those return only an error, and put their results into h, from which h.history takes
// the service's part. Input from a period that a person has declared wrong (a discard) is left out.

const (
	// maxSignals is how many signals SignalsOf returns at most.
	maxSignals = 20_000
	// maxSeries is how many replicas' samples are read of each metric. The busiest are kept.
	maxSeries = 50
)

// Sizes returns a History with the sizes, labels, workload, settings, signals and incidents of a service, but without its usage. It has no
// Changes if the service is unknown.
func (db *DB) Sizes(ctx context.Context, service string, now time.Time) (*model.History, error) {
	h := histories{now: now, found: map[string]*model.History{}}
	services := validNames([]string{service})
	if len(services) == 0 {
		return h.history([]byte(service)), nil
	}
	lists, err := db.readSizesSince(ctx, services, time.Time{}, now)
	if err == nil {
		err = db.completeSizes(ctx, &h, lists, now.Add(-signalWindow)) // adds the cause of each change
	}
	if err != nil {
		return nil, err
	}
	for _, list := range lists {
		list.addTo(&h)
	}
	present, err := db.readPresence(ctx, services, now) // tells which of the tables below have rows for the service
	err = cmp.Or(err, db.readDiscards(ctx, &h, present.discards), db.readTargetLimits(ctx, &h, services))
	if err == nil && len(present.settings) > 0 {
		err = db.readSettings(ctx, &h, nameList(services))
	}
	if err == nil {
		err = db.readAllSignals(ctx, &h, &present) // For a change without a stored cause, the signals show who has made it.
	}
	if err == nil {
		// For a service that was short of CPU, note whether the table with the causes of changes can be read, as an evaluation does.
		err = db.checkCPUCauses(ctx, &h, h.selectServices(services, hasCPUIncident))
	}
	h.finish()           // sorts the signals and incidents
	db.holdForTables(&h) // notes which optional tables are missing or forbidden
	return h.history([]byte(service)), err
}

// Slots returns the usage of a service in the slots that begin between start and end inclusive, oldest first.
func (db *DB) Slots(ctx context.Context, service string, start, end time.Time) ([]recommender.Slot, error) {
	if !model.ValidName(service) {
		return nil, nil
	}
	// The readers begin recommender.Window before h.now. Choose h.now so that they begin at start. Slots after end are removed below.
	h := histories{now: start.Add(recommender.Window), found: map[string]*model.History{}}
	err := cmp.Or(db.readDiscards(ctx, &h, []string{service}), db.readUsage(ctx, &h, []string{service}))
	h.dropDiscardedUsage()
	if err == nil {
		err = db.readThrottlingKnown(ctx, &h, []string{service})
	}
	if err == nil {
		err = db.readPageCache(ctx, &h, []string{service})
	}
	if err == nil {
		err = db.readCPUPeaks(ctx, &h, []string{service})
	}
	slots := h.history([]byte(service)).Usage
	// Other programs can write to the table. Show an impossible amount as not measured.
	for i := range slots {
		slot := &slots[i]
		if slot.CPUMillis > size.MaxCPUMillis {
			slot.CPUMillis, slot.CPUTotalMillis, slot.CPUReplicas = 0, 0, 0
		}
		if slot.MemoryBytes < 0 || slot.MemoryBytes > size.MaxMemoryBytes {
			slot.MemoryBytes, slot.MemoryReplicas = 0, 0
		}
	}
	return slices.DeleteFunc(slots, func(slot recommender.Slot) bool { return slot.Start > end.Unix() }), err
}

// Series holds the samples of one metric and replica.
type Series struct {
	Resource size.Resource
	IsCache  bool    // it is the page cache, and not resident memory
	Times    []int64 // Unix seconds, ascending
	Amounts  []int64 // millicores or bytes
}

// Series returns a service's samples in the slots that begin from start to end. It keeps the highest sample of each interval of step
// seconds. Its cost grows with the number of slots, because the table is ordered by slot first.
func (db *DB) Series(ctx context.Context, service string, start, end time.Time, step int64) (all []Series, err error) {
	// usageKept and cacheKept are the SQL conditions that a slot's usage, and its page cache, are not discarded.
	err = db.readKeptSlots([]string{service}, start, func(usageKept, cacheKept string) error {
		all, err = db.readSeries(ctx, service, start, end, step, fmt.Sprintf("if(metric_name = '%s', %s, %s)", model.MetricPageCache, cacheKept, usageKept))
		return err
	})
	return all, err
}

func (db *DB) readSeries(ctx context.Context, service string, start, end time.Time, step int64, kept string) ([]Series, error) {
	// The query returns one row for each metric and replica. maxMap builds two arrays: the start of each step, and the highest amount in
	// it. With a step of 60 seconds, samples of 0.2 and 0.5 cores in the same minute become one entry of 500 millicores. A sample that is
	// dated in the future counts at its arrival.
	//
	// Invalid samples are dropped as in service_usage_view: CPU has to be from 0 to below 10,000 cores, and memory from 1 byte to below
	// size.MaxMemoryBytes. The page cache (argument 9) may also be 0.
	sql := fmt.Sprintf(`WITH metric_name = '%s' AS is_cpu,
			maxMap([toInt64(intDiv(toUnixTimestamp(least(ts, arrived_at)), %d) * %[2]d)], [toInt64(if(is_cpu, ceil(1000 * value), value))]) AS steps
		SELECT metric_name, steps.1, steps.2 FROM %s
		WHERE slot BETWEEN toDateTime(%d) AND toDateTime(%d) AND service = %s AND metric_name IN ('%[1]s', '%[7]s', '%[8]s', '%[9]s')
			AND value >= if(is_cpu OR metric_name = '%[9]s', 0, 1) AND value < if(is_cpu, 10000, %d) AND %s
		GROUP BY metric_name, replica ORDER BY max(value) DESC, replica LIMIT %d BY metric_name`,
		model.MetricCPU, step, db.table("prometheus_metrics"), start.Unix(), end.Unix(), quoteText(service),
		model.MetricMemory, model.MetricMemoryQueryPeak, model.MetricPageCache, size.MaxMemoryBytes, kept, maxSeries)
	var (
		all    []Series
		series Series
		metric string
	)
	err := db.scan(ctx, sql, func() {
		series.Resource, series.IsCache = size.Memory, metric == model.MetricPageCache
		if metric == model.MetricCPU {
			series.Resource = size.CPU
		}
		all = append(all, series)
	}, &metric, &series.Times, &series.Amounts)
	return all, err
}

// Signal is a row of recommendation_signals. MemoryBytes is as reported, and 0 for signals that only call for an evaluation.
type Signal struct {
	recommender.Signal
	Metric, Replica string
	CPUMillis       int64 // of a shortage of CPU
}

// SignalsOf returns the signals of a service, each once and oldest first. If there are more than maxSignals, cut is true. Shortages of CPU
// are then left out first and OOM kills last, each beginning with the oldest.
func (db *DB) SignalsOf(ctx context.Context, service string, start, end time.Time) (signals []Signal, cut bool, err error) {
	signals, cut, err = db.readSignalsOf(ctx, service, start, end, nil)
	if err != nil || len(signals) == 0 {
		return nil, false, err
	}
	// Most services have no signals or no discards. So the discards are read only now, and the query is repeated only if there are any.
	var h histories
	if err := db.readDiscards(ctx, &h, []string{service}); err != nil || len(h.discards) == 0 {
		return signals, cut, err
	}
	return db.readSignalsOf(ctx, service, start, end, h.discards)
}

// readSignalsOf is SignalsOf for known discards. The query merges repeated reports of a signal, and takes the memory limit from the first
// report that knows it (firstKnownLimit). isSurgeSQL is true for a shortage of CPU.
func (db *DB) readSignalsOf(ctx context.Context, service string, start, end time.Time, discarded discards) (signals []Signal, cut bool, err error) {
	sql := fmt.Sprintf(`SELECT ts, metric_name, replica, toInt64(%s) FROM %s
		WHERE service = %s AND ts BETWEEN fromUnixTimestamp64Milli(toInt64(%d)) AND fromUnixTimestamp64Milli(toInt64(%d)) AND memory_bytes < %d AND NOT %s
		GROUP BY ts, replica, metric_name ORDER BY metric_name = '%s' DESC, %s, ts DESC LIMIT %d`, firstKnownLimit,
		db.table("recommendation_signals"), quoteText(service), start.UnixMilli(), end.UnixMilli(), maxSignalValue,
		discarded.condition(OnlySignals, inPeriod("ts")), model.MetricMemoryKill, isSurgeSQL, maxSignals)
	var s Signal
	err = db.scan(ctx, sql, func() {
		s.Kill, s.Metric, s.Replica = s.Metric == model.MetricMemoryKill, model.ValidText(s.Metric, model.MaxNameLength), model.ValidText(s.Replica, model.MaxNameLength)
		signals = append(signals, s)
	}, &s.Time, &s.Metric, &s.Replica, &s.MemoryBytes)
	cut = len(signals) == maxSignals
	slices.SortFunc(signals, compareSignals)
	if err == nil && len(signals) > 0 {
		err = db.addCPUAmounts(ctx, service, signals)
	}
	return signals, cut, err
}

func compareSignals(a, b Signal) int {
	return cmp.Or(a.Time.Compare(b.Time), cmp.Compare(a.Metric, b.Metric), cmp.Compare(a.Replica, b.Replica))
}

// addCPUAmounts sets CPUMillis in the shortages of CPU among the sorted signals. The amounts are in service_trouble, the table of
// incidents. If that is missing or forbidden, they stay 0.
func (db *DB) addCPUAmounts(ctx context.Context, service string, signals []Signal) error {
	sql := fmt.Sprintf("SELECT ts, metric_name, replica, toInt64(round(1000 * value)) FROM %s WHERE service = %s AND %s AND ts BETWEEN toDateTime(%d) AND toDateTime(%d)",
		db.table("service_trouble"), quoteText(service), isSurgeSQL, signals[0].Time.Unix(), signals[len(signals)-1].Time.Unix()+1)
	var s Signal
	return db.tolerateRead(&histories{}, "service_trouble", db.scan(ctx, sql, func() {
		if i, ok := slices.BinarySearchFunc(signals, s, compareSignals); ok {
			signals[i].CPUMillis = s.CPUMillis
		}
	}, &s.Time, &s.Metric, &s.Replica, &s.CPUMillis))
}
