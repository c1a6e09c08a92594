package clickhouse

import (
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
)

// maxLimitsPerBucket is how many signals at different limits are read of one minute or slot. The highest are kept.
const maxLimitsPerBucket = 8

// signalsSettledAt returns the midnight before which signals and trouble are settled. Few services have many, so all share it.
func signalsSettledAt(now time.Time) time.Time {
	return now.Add(-recommender.SettledAfter).Truncate(settledLifetime)
}

// settledSignals are the signals and the trouble of a service before signalsSettledAt.
type settledSignals struct {
	// They were made from so many rows, and with these discards.
	rows     int
	discards []Discard

	signals, nearLimit          []recommender.Signal
	trouble                     []recommender.Trouble
	signalArrival, surgeArrival time.Time
}

// readAllSignals reads signals and trouble. Of a service whose settled ones are in the cache, it reads only the later ones.
func (db *DB) readAllSignals(ctx context.Context, h *histories, present *presence) error {
	until, cached := signalsSettledAt(h.now), map[string]*settledSignals{}
	for service, rows := range present.settledRows {
		if s := db.settledSignals.get(service, until); s != nil && s.rows == rows && slices.Equal(s.discards, h.discards[service]) {
			cached[service] = s
		}
	}
	isCached := func(service string) bool { return cached[service] != nil }
	readSome := func(read readSignalsFunc, services []string) error {
		all := slices.DeleteFunc(slices.Clone(services), isCached)
		recent := slices.DeleteFunc(slices.Clone(services), func(service string) bool { return !isCached(service) })
		if err := readInParts(ctx, h, read, all, h.now.Add(-signalWindow), present.recentRows, present.settledRows); err != nil {
			return err
		}
		return readInParts(ctx, h, read, recent, until, present.recentRows)
	}
	var reads errgroup.Group
	reads.Go(func() error { return readSome(db.readSignals, present.signals) })
	reads.Go(func() error { return readSome(db.readTrouble, present.trouble) })
	if err := reads.Wait(); err != nil {
		return err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for service, rows := range present.settledRows {
		if cached[service] == nil && rows >= manySettledSignals {
			cached[service] = takeSettled(h.history([]byte(service)), until)
			cached[service].rows, cached[service].discards = rows, h.discards[service]
			if !h.hasUnreadable() {
				db.settledSignals.put(service, until, cached[service])
			}
		}
		if s := cached[service]; s != nil {
			s.addTo(h.history([]byte(service)))
		}
	}
	return nil
}

type readSignalsFunc func(ctx context.Context, h *histories, names string, from time.Time) error

// readInParts reads the signals of a few services after the other if they have many rows, which is the sum of their counts. ClickHouse
// needs up to 700 bytes for each row, and all services of a tenant may crash all day.
func readInParts(ctx context.Context, h *histories, read readSignalsFunc, services []string, from time.Time, counts ...map[string]int) error {
	slices.Sort(services)
	first, rows := 0, 0
	for i, service := range services {
		for _, count := range counts {
			rows += count[service]
		}
		if rows < rowsPerRead && i < len(services)-1 {
			continue
		}
		if err := read(ctx, h, nameList(services[first:i+1]), from); err != nil {
			return err
		}
		first, rows = i+1, 0
	}
	return nil
}

// takeSettled removes what happened before a time from a history, and returns it condensed.
func takeSettled(h *model.History, until time.Time) *settledSignals {
	sortSignals(h)
	s := &settledSignals{signalArrival: h.SignalArrival, surgeArrival: h.SurgeArrival}
	isSettled := func(signal recommender.Signal) bool { return signal.Time.Before(until) }
	signals, nearLimit := countWhile(h.Signals, isSettled), countWhile(h.NearLimit, isSettled)
	trouble := countWhile(h.Trouble, func(t recommender.Trouble) bool { return t.Time.Before(until) })
	s.signals, h.Signals = recommender.CondenseSignals(h.Signals[:signals]), slices.Clone(h.Signals[signals:])
	s.nearLimit, h.NearLimit = recommender.CondenseSignals(h.NearLimit[:nearLimit]), slices.Clone(h.NearLimit[nearLimit:])
	s.trouble, h.Trouble = slices.Clone(h.Trouble[:trouble]), h.Trouble[trouble:]
	return s
}

// countWhile returns how many items at the beginning of a list meet a condition.
func countWhile[T any](items []T, meets func(T) bool) (count int) {
	for count < len(items) && meets(items[count]) {
		count++
	}
	return count
}

// addTo adds those that still count to a history.
func (s *settledSignals) addTo(h *model.History) {
	begin := h.Now.Add(-signalWindow)
	isOver := func(signal recommender.Signal) bool { return signal.Time.Before(begin) }
	h.Signals = slices.Concat(s.signals[countWhile(s.signals, isOver):], h.Signals)
	h.NearLimit = slices.Concat(s.nearLimit[countWhile(s.nearLimit, isOver):], h.NearLimit)
	h.Trouble = slices.Concat(s.trouble[countWhile(s.trouble, func(t recommender.Trouble) bool { return t.Time.Before(begin) }):], h.Trouble)
	if s.signalArrival.After(h.SignalArrival) {
		h.SignalArrival = s.signalArrival
	}
	if s.surgeArrival.After(h.SurgeArrival) {
		h.SurgeArrival = s.surgeArrival
	}
}

// readSignals reads one signal for each minute of the last day, and one for each slot before, as some services refuse requests
// all the time for months. OOM kills and signals near the limit stay apart if their limits differ. Of discarded signals and
// of trouble only the arrival is read, or the ClickHouse source would keep asking for their evaluation.
func (db *DB) readSignals(ctx context.Context, h *histories, names string, from time.Time) error {
	sql := fmt.Sprintf(`SELECT service, metric_name, max(millis), toUnixTimestamp64Milli(max(arrived)),
			arraySlice((maxMap([bytes], [millis]) AS by_limit).1, -%[1]d), arraySlice(by_limit.2, -%[1]d), arraySlice(minMap([bytes], [millis]).2, -%[1]d)
		FROM (
			WITH memory_bytes = 0 AND metric_name IN (%[9]s) AS only_calls
			SELECT service, metric_name, if(only_calls, 0, toUnixTimestamp64Milli(ts)) AS millis, max(arrived_at) AS arrived, %[2]s AS discarded,
				if(discarded, 0, %[3]s) AS bytes
			FROM %[4]s WHERE service IN (%[5]s) AND ts >= toDateTime(%[6]d) AND NOT (%[7]s AND toUnixTimestamp64Milli(arrived_at) < %[8]d)
			GROUP BY service, millis, if(only_calls, '', replica), metric_name, discarded)
		GROUP BY service, metric_name, discarded, intDiv(millis, if(millis < %[8]d, 600000, 60000)) ORDER BY max(millis)`,
		maxLimitsPerBucket, h.discards.condition(OnlySignals, inPeriod("ts")), firstKnownLimit, db.table("recommendation_signals"), names,
		from.Unix(), isSurge, h.now.Add(-24*time.Hour).UnixMilli(), metricList(func(m model.Metric) bool { return m.Trouble != nil }))
	var (
		service, metric string
		latest, arrived int64
		limits          []uint64 // ascending
		times, firsts   []int64  // the latest and the first at each limit
	)
	return db.scan(ctx, sql, func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		history := h.history([]byte(service))
		newest := &history.SignalArrival
		if described, _ := model.FindMetric(metric); described.IsSurge() {
			newest = &history.SurgeArrival
		}
		if arrived := time.UnixMilli(arrived); arrived.After(*newest) {
			*newest = arrived
		}
		for i, limit := range limits {
			signal := recommender.Signal{Time: h.clamp(time.UnixMilli(times[i])), Kill: metric == model.MetricMemoryKill, MemoryBytes: int64(limit)}
			first := h.clamp(time.UnixMilli(firsts[i]))
			switch {
			case limit == 0: // it only calls for an evaluation, or readTrouble has its value
			case metric == model.MetricMemoryNearLimit:
				history.NearLimit = appendSignal(history.NearLimit, signal, first)
			case signal.Kill:
				history.Signals = appendSignal(history.Signals, signal, first)
			case i == len(limits)-1: // of refusals, the highest stands for all
				signal.Time = h.clamp(time.UnixMilli(latest))
				history.Signals = append(history.Signals, signal)
			}
		}
	}, &service, &metric, &latest, &arrived, &limits, &times, &firsts)
}

// appendSignal appends the latest of several signals at one limit, and their first too unless they continue earlier ones. A raise
// may lie between the two. Without the signal that caused it, it would pass for a person's, which lifts the cap on raises.
func appendSignal(signals []recommender.Signal, latest recommender.Signal, firstTime time.Time) []recommender.Signal {
	continues := slices.ContainsFunc(signals[max(0, len(signals)-maxLimitsPerBucket):], func(earlier recommender.Signal) bool {
		return earlier.MemoryBytes == latest.MemoryBytes && earlier.Time.Before(firstTime) && firstTime.Sub(earlier.Time) < time.Hour
	})
	if !continues && firstTime.Before(latest.Time) {
		first := latest
		first.Time = firstTime
		signals = append(signals, first)
	}
	return append(signals, latest)
}
