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
	var reads errgroup.Group
	readSome := func(read func(context.Context, *histories, string, time.Time) error, services []string) {
		others := slices.DeleteFunc(slices.Clone(services), func(service string) bool { return cached[service] != nil })
		begin := h.now.Add(-signalWindow)
		if len(others) > 0 {
			reads.Go(func() error { return read(ctx, h, nameList(others), begin) })
		}
		if len(others) < len(services) {
			recent := slices.DeleteFunc(slices.Clone(services), func(service string) bool { return cached[service] == nil })
			reads.Go(func() error { return read(ctx, h, nameList(recent), until) })
		}
	}
	readSome(db.readSignals, present.signals)
	readSome(db.readTrouble, present.trouble)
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
// shortages of CPU only the arrival is read, or the ClickHouse source would keep asking for their evaluation.
func (db *DB) readSignals(ctx context.Context, h *histories, names string, from time.Time) error {
	sql := fmt.Sprintf(`SELECT service, metric_name, max(millis), toUnixTimestamp64Milli(max(arrived)),
			arraySlice((maxMap([bytes], [millis]) AS by_limit).1, -%[1]d), arraySlice(by_limit.2, -%[1]d), arraySlice(minMap([bytes], [millis]).2, -%[1]d)
		FROM (
			SELECT service, metric_name, toUnixTimestamp64Milli(ts) AS millis, max(arrived_at) AS arrived, %s AS discarded, if(discarded, 0, %s) AS bytes
			FROM %s WHERE service IN (%s) AND ts >= toDateTime(%d) AND NOT (%s AND toUnixTimestamp64Milli(arrived_at) < %d)
			GROUP BY service, ts, replica, metric_name)
		GROUP BY service, metric_name, discarded, if(%[7]s, 0, intDiv(millis, if(millis < %[8]d, 600000, 60000))) ORDER BY max(millis)`,
		maxLimitsPerBucket, h.discards.condition(OnlySignals, inPeriod("ts")), firstKnownLimit, db.table("recommendation_signals"), names,
		from.Unix(), isSurge, h.now.Add(-24*time.Hour).UnixMilli())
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
