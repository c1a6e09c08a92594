package clickhouse

import (
	"hash/crc32"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
)

// Sizes and signals count for 90 days, but little of them can decide anything once they are settled. This file keeps that little in
// memory, so that the rest is read once a day and not in each evaluation. An entry is used only while the tables have the
// settled rows that it was made from, so sizes and signals that are written or deleted later count at once. Only details that are
// added to a settled size wait for the next day.

const (
	// settledLifetime is how long an entry is used.
	settledLifetime = 24 * time.Hour
	// These are the numbers of settled rows from which a service gets an entry. With entries, signals take queries of their own.
	manySettledSizes   = 32
	manySettledSignals = 256
	// maxLead is how far a row may be dated after its arrival. A service gets no entry while it has rows of a clock that was further ahead.
	maxLead = 24 * time.Hour
)

// settledAt returns the time before which the sizes of a service are settled. It moves once a day, at another hour for each service,
// so that no sweep has to read the rows of all.
func settledAt(service string, now time.Time) time.Time {
	offset := time.Duration(crc32.ChecksumIEEE([]byte(service))) * time.Second % settledLifetime
	return now.Add(-offset).Truncate(settledLifetime).Add(offset - recommender.SettledAfter)
}

// settledCache holds for each service what was settled at a time. Entries are never changed. The zero value is empty.
type settledCache[T any] struct {
	mu      sync.Mutex
	entries map[string]settledEntry[T]
	purged  time.Time
}

type settledEntry[T any] struct {
	until time.Time
	value *T
}

// get returns nil unless the service has an entry for just that time.
func (c *settledCache[T]) get(service string, until time.Time) *T {
	c.mu.Lock()
	defer c.mu.Unlock()
	if entry := c.entries[service]; entry.until.Equal(until) {
		return entry.value
	}
	return nil
}

// put replaces the entry of a service. A nil value removes it.
func (c *settledCache[T]) put(service string, until time.Time, value *T) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if until.Sub(c.purged) > settledLifetime { // Services that are gone would stay.
		c.purged = until
		maps.DeleteFunc(c.entries, func(_ string, e settledEntry[T]) bool { return until.Sub(e.until) > 2*settledLifetime })
	}
	if value == nil {
		delete(c.entries, service)
		return
	}
	if c.entries == nil {
		c.entries = map[string]settledEntry[T]{}
	}
	c.entries[service] = settledEntry[T]{until, value}
}

// settledSizes is what a changeList needs to go on after the settled rows.
type settledSizes struct {
	checksum uint64 // of the rows of service_allocations
	changes  []recommender.Change
	original recommender.Change
	releases []recommender.RunningReleases
	causes   model.Causes
	details  []details // the last one, which later sizes may inherit
}

// maxSettledChanges bounds an entry. Only memory that changes all day leaves more, and such a service is read whole.
const maxSettledChanges = 256

// settle condenses the settled changes of a list that was made from the rows, and returns its entry, or nil if it needs none.
func (l *changeList) settle(rows sizeRows) *settledSizes {
	recent, count := rows.from(settledAt(l.service, l.now)), l.settledCount()
	if len(rows.allocations)-len(recent.allocations) < manySettledSizes || count == 0 {
		return nil
	}
	condensed := slices.Clip(recommender.Condense(l.changes[:count]))
	l.changes = slices.Concat(condensed, l.changes[count:])
	if len(condensed) > maxSettledChanges {
		return nil
	}
	if len(recent.allocations) == 0 || recent.areAhead() {
		return nil
	}
	earlier := rows.details[:len(rows.details)-len(recent.details)]
	releases := countWhile(l.releases, func(r recommender.RunningReleases) bool { return r.Time.Before(settledAt(l.service, l.now)) })
	return &settledSizes{
		checksum: l.checksumBefore(recent), changes: slices.Clone(condensed), original: l.original, causes: l.causes,
		details: slices.Clone(earlier[max(0, len(earlier)-1):]), releases: slices.Clone(l.releases[:releases]),
	}
}

// areAhead reports whether a row is dated more than maxLead after its arrival.
func (r sizeRows) areAhead() bool {
	return slices.ContainsFunc(r.allocations, func(a allocation) bool { return a.since-a.arrived > maxLead.Milliseconds() }) ||
		slices.ContainsFunc(r.details, func(d details) bool { return d.updated-d.arrived > maxLead.Milliseconds() })
}

// resume returns a list with the settled changes.
func (s *settledSizes) resume(index sizeIndex, now time.Time) *changeList {
	return &changeList{
		sizeIndex: index, now: now, changes: slices.Clone(s.changes), original: s.original, known: len(s.changes) - 1, causes: s.causes,
		releases: slices.Clip(s.releases),
	}
}
