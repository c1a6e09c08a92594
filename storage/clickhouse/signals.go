package clickhouse

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
)

// This file reads the signals of services into their histories, from which recommendations are computed. Signals are OOM kills, requests
// that a program has refused for lack of memory (refusals), and memory usage near the limit. Each names the memory limit at which it
// happened. A service can have hundreds of thousands in the 90 days that are read (signalWindow). They are reduced in two ways:
//
//  1. Thinning, on every read (readSignals). serviceSignals.add sorts the rows into buckets, one for each metric and minute, or for each
//     ten minutes if they are older than a day. serviceSignals.addTo turns each bucket into a few signals. For example, 40 OOM kills at a
//     limit of 1 GiB in one bucket become two at most, the first and the latest.
//  2. Caching (readAllSignals). Signals are old if they are before signalsCutoff, about nine days ago. If a service has many old ones,
//     takeOldSignals condenses them to those that still affect a decision. Later reads take them from the cache, and query only the rows
//     after the cutoff.
//
// Incidents, such as crashes, are in another table but are cached together with the signals. The table of signals also has rows for a
// shortage of CPU (a surge), of which only the time of arrival is used here. A discard is a period whose signals a person has declared
// wrong.

// maxLimitsPerBucket is how many different memory limits a signalBucket keeps. The highest are kept.
const maxLimitsPerBucket = 8

// signalsPerRead is about how many old rows one query reads.
const signalsPerRead = 160_000

// signalsCutoff returns the midnight before which signals and incidents are old enough to be cached. It moves once a day, which invalidates
// the cache of all services at once. That is acceptable because few of them have many signals.
func signalsCutoff(now time.Time) time.Time {
	return now.Add(-recommender.CondenseAfter).Truncate(condensedLifetime)
}

// condensedSignals is the cached form of a service's signals and incidents before signalsCutoff.
type condensedSignals struct {
	// The entry is valid only while the number of old rows and the service's discards are still these.
	rows     int
	discards []Discard

	signals, nearLimit          []recommender.Signal
	incidents                   []recommender.Incident
	signalArrival, surgeArrival time.Time // as in serviceSignals
}

// readAllSignals reads signals and incidents. If a service's old ones are in the cache, it reads only those after the cutoff. Otherwise it
// reads all, and caches the old ones if there are many. present says which services have rows in each table, and how many old rows.
func (db *DB) readAllSignals(ctx context.Context, h *histories, present *presence) error {
	cutoff, cached := signalsCutoff(h.now), map[string]*condensedSignals{}
	for service, rows := range present.oldRows {
		if s := db.condensedSignals.get(service, cutoff); s != nil && s.rows == rows && slices.Equal(s.discards, h.discards[service]) {
			cached[service] = s
		}
	}
	var reads errgroup.Group
	// readSome starts the queries on one table. Services without a valid cache entry are read for the whole signalWindow, in several parts.
	// The others are read from the cutoff on, in one query.
	readSome := func(read func(context.Context, *histories, []string, time.Time) error, services []string) {
		services = validNames(services)
		uncached := slices.DeleteFunc(slices.Clone(services), func(service string) bool { return cached[service] != nil })
		withCache := slices.DeleteFunc(services, func(service string) bool { return cached[service] == nil })
		reads.Go(func() error {
			for _, part := range splitBySignals(uncached, present.oldRows) {
				if err := read(ctx, h, part, h.now.Add(-signalWindow)); err != nil {
					return err
				}
			}
			return nil
		})
		if len(withCache) > 0 {
			reads.Go(func() error { return read(ctx, h, withCache, cutoff) })
		}
	}
	readSome(db.readSignals, present.signals)
	readSome(db.readIncidents, present.incidents)
	if err := reads.Wait(); err != nil {
		return err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	// All services with an entry now get their old signals from it. A service that was read completely and has many old rows first gets a
	// new entry, which takes those rows out of its history. So its history is the same now as in later reads with the cache.
	for service, rows := range present.oldRows {
		if cached[service] == nil && rows >= minSignalsToCache {
			cached[service] = takeOldSignals(h.history([]byte(service)), cutoff)
			cached[service].rows, cached[service].discards = rows, h.discards[service]
			if !h.hasUnreadable() { // With a missing or forbidden table, the entry may be incomplete.
				db.condensedSignals.put(service, cutoff, cached[service])
			}
		}
		if s := cached[service]; s != nil {
			s.addTo(h.history([]byte(service)))
		}
	}
	return nil
}

// splitBySignals splits the services into groups with about signalsPerRead old rows each. That bounds the memory of a query, because
// ClickHouse holds a block of rows from each weekly partition while it sorts them.
func splitBySignals(services []string, counts map[string]int) (parts [][]string) {
	first, rows := 0, 0
	for i, service := range services {
		if rows += counts[service]; rows >= signalsPerRead || i == len(services)-1 {
			parts, first, rows = append(parts, services[first:i+1]), i+1, 0
		}
	}
	return parts
}

// takeOldSignals removes the signals and incidents before the cutoff from a history, and returns them condensed.
func takeOldSignals(h *model.History, cutoff time.Time) *condensedSignals {
	sortSignals(h)
	s := &condensedSignals{signalArrival: h.SignalArrival, surgeArrival: h.SurgeArrival}
	isOld := func(signal recommender.Signal) bool { return signal.Time.Before(cutoff) }
	signals, nearLimit := countWhile(h.Signals, isOld), countWhile(h.NearLimit, isOld)
	incidents := countWhile(h.Incidents, func(t recommender.Incident) bool { return t.Time.Before(cutoff) })
	s.signals, h.Signals = recommender.CondenseSignals(h.Signals[:signals]), slices.Clone(h.Signals[signals:])
	s.nearLimit, h.NearLimit = recommender.CondenseSignals(h.NearLimit[:nearLimit]), slices.Clone(h.NearLimit[nearLimit:])
	s.incidents, h.Incidents = slices.Clone(h.Incidents[:incidents]), h.Incidents[incidents:]
	return s
}

// countWhile returns how many items at the beginning of a list meet a condition.
func countWhile[T any](items []T, meets func(T) bool) (count int) {
	for count < len(items) && meets(items[count]) {
		count++
	}
	return count
}

// addTo adds the cached signals and incidents to a history, apart from those that have left the signalWindow meanwhile.
func (s *condensedSignals) addTo(h *model.History) {
	begin := h.Now.Add(-signalWindow)
	isExpired := func(signal recommender.Signal) bool { return signal.Time.Before(begin) }
	h.Signals = slices.Concat(s.signals[countWhile(s.signals, isExpired):], h.Signals)
	h.NearLimit = slices.Concat(s.nearLimit[countWhile(s.nearLimit, isExpired):], h.NearLimit)
	h.Incidents = slices.Concat(s.incidents[countWhile(s.incidents, func(t recommender.Incident) bool { return t.Time.Before(begin) }):], h.Incidents)
	if s.signalArrival.After(h.SignalArrival) {
		h.SignalArrival = s.signalArrival
	}
	if s.surgeArrival.After(h.SurgeArrival) {
		h.SurgeArrival = s.surgeArrival
	}
}

// readSignals reads the signals from a time on, and thins them out, because some services refuse requests all the time for months. It keeps
// one signal of each kind for each minute of the last day, and for each ten-minute slot before that. OOM kills and signals near the limit
// are kept separately for each memory limit.
//
// Some rows become no signal: discarded ones, and those that only announce an incident. Their time of arrival is recorded all the same.
// Another component watches this table, and asks for evaluations of a service until one of them has seen its newest row. That component
// would otherwise never stop asking.
func (db *DB) readSignals(ctx context.Context, h *histories, services []string, from time.Time) error {
	dayAgo := h.now.Add(-24 * time.Hour)
	q := momentQuery{
		table: "recommendation_signals", value: "toFloat64(memory_bytes)", services: services, from: from,
		// Of a surge, only the time of arrival is used, and only for a day.
		where: "arrived_at >= " + timeSQL(dayAgo) + " OR NOT " + isSurgeSQL,
	}
	found := make([]serviceSignals, len(services))
	err := db.readMoments(ctx, h, q, func(position uint32, m *moment) { found[position].add(m, dayAgo.UnixMilli()) })
	h.mu.Lock()
	defer h.mu.Unlock()
	for i := range found {
		if s := &found[i]; s.signalArrival != 0 || s.surgeArrival != 0 {
			s.addTo(h, h.history([]byte(services[i])))
		}
	}
	return err
}

// serviceSignals holds the signals of a service while they are read. All times are in milliseconds.
type serviceSignals struct {
	signalArrival, surgeArrival int64          // when the newest signal other than a surge, and the newest surge, were stored
	buckets                     []signalBucket // ordered by period
}

// signalBucket summarizes the signals of one metric in one period, which is a minute or a slot.
type signalBucket struct {
	metric         string
	period, latest int64            // the number of the minute or slot since 1970, and the time of its latest signal
	limits         []signalsAtLimit // the highest, ascending
}

// signalsAtLimit is a memory limit, with the times of the first and the latest signal at that limit.
type signalsAtLimit struct{ bytes, first, latest int64 }

// add records a signal. Signals must be added in the order of their times.
func (b *signalBucket) add(millis, limit int64) {
	i, isKnown := slices.BinarySearchFunc(b.limits, limit, func(at signalsAtLimit, limit int64) int { return cmp.Compare(at.bytes, limit) })
	if !isKnown {
		b.limits = slices.Insert(b.limits, i, signalsAtLimit{bytes: limit, first: millis})
	}
	b.latest, b.limits[i].latest = millis, millis
	b.limits = b.limits[max(0, len(b.limits)-maxLimitsPerBucket):]
}

// add records the signals of one replica at one time. Moments must be added in the order of their times.
func (s *serviceSignals) add(m *moment, dayAgo int64) {
	// One signal can be reported several times, and some reporters do not know the limit. Sort the rows so that the first of each metric is
	// the earliest report that knows the limit. Only that row is used below.
	rank := func(row signalRow) int64 {
		if row.value <= unknownLimit {
			return math.MaxInt64/2 + row.arrived
		}
		return row.arrived
	}
	slices.SortFunc(m.rows, func(a, b signalRow) int {
		return cmp.Or(cmp.Compare(a.metric, b.metric), cmp.Compare(rank(a), rank(b)))
	})
	period := m.millis / time.Minute.Milliseconds()
	if m.millis < dayAgo {
		period = m.millis / recommender.SlotLength.Milliseconds()
	}
	for i, row := range m.rows {
		if described, _ := model.FindMetric(row.metric); described.IsSurge() {
			s.surgeArrival = max(s.surgeArrival, row.arrived)
		} else {
			s.signalArrival = max(s.signalArrival, row.arrived)
		}
		isRepeat := i > 0 && m.rows[i-1].metric == row.metric
		// A row without a value names no memory limit. It only calls for an evaluation, or announces an incident that is stored in the
		// other table.
		if row.value == 0 || isRepeat || m.discarded {
			continue
		}
		s.bucket(row.metric, period).add(m.millis, int64(min(row.value, 1<<62))) // min prevents an overflow.
	}
}

// bucket returns the bucket for a metric in a period, and creates it if necessary. No later period may have been added.
func (s *serviceSignals) bucket(metric string, period int64) *signalBucket {
	for i := len(s.buckets) - 1; i >= 0 && s.buckets[i].period == period; i-- {
		if s.buckets[i].metric == metric {
			return &s.buckets[i]
		}
	}
	s.buckets = append(s.buckets, signalBucket{metric: metric, period: period})
	return &s.buckets[len(s.buckets)-1]
}

// addTo converts the buckets to signals, and appends them to the history. h.clamp turns times in the future into the present.
func (s *serviceSignals) addTo(h *histories, history *model.History) {
	if s.signalArrival != 0 {
		history.SignalArrival = time.UnixMilli(s.signalArrival)
	}
	if s.surgeArrival != 0 {
		history.SurgeArrival = time.UnixMilli(s.surgeArrival)
	}
	slices.SortStableFunc(s.buckets, func(a, b signalBucket) int { return cmp.Compare(a.latest, b.latest) })
	for _, bucket := range s.buckets {
		for i, limit := range bucket.limits {
			first, latest := h.clamp(time.UnixMilli(limit.first)), h.clamp(time.UnixMilli(limit.latest))
			signal := recommender.Signal{Time: latest, Kill: bucket.metric == model.MetricMemoryKill, MemoryBytes: limit.bytes}
			switch {
			case bucket.metric == model.MetricMemoryNearLimit:
				history.NearLimit = appendSignal(history.NearLimit, signal, first)
			case signal.Kill:
				history.Signals = appendSignal(history.Signals, signal, first)
			case i == len(bucket.limits)-1: // Of the refusals in a bucket, only the one at the highest limit is kept.
				signal.Time = h.clamp(time.UnixMilli(bucket.latest))
				history.Signals = append(history.Signals, signal)
			}
		}
	}
}

// appendSignal appends the latest of a bucket's signals at one limit. It also appends the first of them, unless the list already has a
// signal at that limit from the hour before.
//
// The first matters because it may have caused a raise. For example, a replica is killed at 10:01, Tidemark raises the memory at 10:02, and
// a replica that still has the old limit is killed at 10:08. With only the kill at 10:08, the raise would have no cause, and would look
// like a person's. Tidemark caps its raises relative to the last size that a person has set, so the cap would rise too.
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
