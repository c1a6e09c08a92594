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

// maxLimitsPerBucket is how many signals at different limits are read of one minute or slot. The highest are kept.
const maxLimitsPerBucket = 8

// signalsPerRead is how many settled rows one query reads.
const signalsPerRead = 160_000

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
	readSome := func(read func(context.Context, *histories, []string, time.Time) error, services []string) {
		services = validNames(services)
		all := slices.DeleteFunc(slices.Clone(services), func(service string) bool { return cached[service] != nil })
		recent := slices.DeleteFunc(services, func(service string) bool { return cached[service] == nil })
		reads.Go(func() error {
			for _, part := range splitBySignals(all, present.settledRows) {
				if err := read(ctx, h, part, h.now.Add(-signalWindow)); err != nil {
					return err
				}
			}
			return nil
		})
		if len(recent) > 0 {
			reads.Go(func() error { return read(ctx, h, recent, until) })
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

// splitBySignals returns parts with about signalsPerRead rows, as ClickHouse holds a block of each week while it puts them in order.
func splitBySignals(services []string, counts map[string]int) (parts [][]string) {
	first, rows := 0, 0
	for i, service := range services {
		if rows += counts[service]; rows >= signalsPerRead || i == len(services)-1 {
			parts, first, rows = append(parts, services[first:i+1]), i+1, 0
		}
	}
	return parts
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
func (db *DB) readSignals(ctx context.Context, h *histories, services []string, from time.Time) error {
	dayAgo := h.now.Add(-24 * time.Hour)
	q := momentQuery{
		table: "recommendation_signals", value: "toFloat64(memory_bytes)", services: services, from: from,
		where: "arrived_at >= " + instant(dayAgo) + " OR NOT " + isSurge,
	}
	found := make([]serviceSignals, len(services))
	err := db.readMoments(ctx, h, q, func(place uint32, m *moment) { found[place].add(m, dayAgo.UnixMilli()) })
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
	signalArrival, surgeArrival int64
	buckets                     []signalBucket // by period
}

// signalBucket is the signals of one kind in a minute or a slot.
type signalBucket struct {
	metric         string
	period, latest int64
	limits         []signalsAtLimit // the highest, ascending
}

type signalsAtLimit struct{ bytes, first, latest int64 }

// add takes signals in the order of time.
func (b *signalBucket) add(millis, limit int64) {
	i, isKnown := slices.BinarySearchFunc(b.limits, limit, func(at signalsAtLimit, limit int64) int { return cmp.Compare(at.bytes, limit) })
	if !isKnown {
		b.limits = slices.Insert(b.limits, i, signalsAtLimit{bytes: limit, first: millis})
	}
	b.latest, b.limits[i].latest = millis, millis
	b.limits = b.limits[max(0, len(b.limits)-maxLimitsPerBucket):]
}

func (s *serviceSignals) add(m *moment, dayAgo int64) {
	// Of the reports of one signal, the first that knows the limit counts.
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
		if row.value == 0 || isRepeat || m.discarded { // Without a value, it only calls for an evaluation, or readTrouble has the value.
			continue
		}
		s.bucket(row.metric, period).add(m.millis, int64(min(row.value, 1<<62)))
	}
}

// bucket returns a bucket of the latest period.
func (s *serviceSignals) bucket(metric string, period int64) *signalBucket {
	for i := len(s.buckets) - 1; i >= 0 && s.buckets[i].period == period; i-- {
		if s.buckets[i].metric == metric {
			return &s.buckets[i]
		}
	}
	s.buckets = append(s.buckets, signalBucket{metric: metric, period: period})
	return &s.buckets[len(s.buckets)-1]
}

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
			case i == len(bucket.limits)-1: // of refusals, the highest stands for all
				signal.Time = h.clamp(time.UnixMilli(bucket.latest))
				history.Signals = append(history.Signals, signal)
			}
		}
	}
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
