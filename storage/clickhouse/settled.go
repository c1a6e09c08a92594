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

// A service whose CPU changes every few minutes has tens of thousands of sizes in the 90 days that an evaluation looks at. But few sizes
// and signals affect a decision once they are nine days old (recommender.CondenseAfter). This file is the cache of condensed history: it
// keeps those few in memory. All old rows are then read once a day, and each evaluation reads only the recent ones.
//
// The cutoff is the time that separates old rows from recent ones. An entry of the cache is used only while the tables still have the old
// rows that it was made from. sizes.go checks that with a checksum, and signals.go with a count. So a size or a signal with an old date
// counts at once when it is written or deleted. Only details, such as limits, that are added to an old size wait for the next day.

const (
	// condensedLifetime is how long an entry is used, which is also how often the cutoff moves.
	settledLifetime = 24 * time.Hour
	// A service is cached only if it has at least so many old rows. The number for signals is higher, because the recent signals of cached
	// services need separate queries.
	manySettledSizes   = 32
	manySettledSignals = 256
	// maxTimeAhead is how far a row may be dated after its arrival. A service is not cached while it has rows from a clock that was further
	// ahead, because the query for recent rows would miss them; see sizeQuery.textsFrom.
	maxLead = 24 * time.Hour
)

// sizesCutoff returns the time before which the sizes of a service are old: between nine and ten days ago. It moves once a day, which
// invalidates the service's entry. That happens at a different time of day for each service, so that no round of evaluations has to read
// the old rows of all services.
func settledAt(service string, now time.Time) time.Time {
	offset := time.Duration(crc32.ChecksumIEEE([]byte(service))) * time.Second % settledLifetime
	return now.Add(-offset).Truncate(settledLifetime).Add(offset - recommender.SettledAfter)
}

// condensedCache holds, for each service, the condensed form of its rows before a cutoff. The values are never modified. The zero value is
// an empty cache.
type settledCache[T any] struct {
	mu      sync.Mutex
	entries map[string]settledEntry[T]
	purged  time.Time
}

type settledEntry[T any] struct {
	until time.Time
	value *T
}

// get returns the service's entry if it was made for exactly this cutoff, and otherwise nil.
func (c *settledCache[T]) get(service string, cutoff time.Time) *T {
	c.mu.Lock()
	defer c.mu.Unlock()
	if entry := c.entries[service]; entry.until.Equal(cutoff) {
		return entry.value
	}
	return nil
}

// put replaces the entry of a service. A nil value removes it.
func (c *settledCache[T]) put(service string, cutoff time.Time, value *T) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if cutoff.Sub(c.purged) > settledLifetime { // Remove outdated entries once a day, or those of deleted services would stay for ever.
		c.purged = cutoff
		maps.DeleteFunc(c.entries, func(_ string, e settledEntry[T]) bool { return cutoff.Sub(e.until) > 2*settledLifetime })
	}
	if value == nil {
		delete(c.entries, service)
		return
	}
	if c.entries == nil {
		c.entries = map[string]settledEntry[T]{}
	}
	c.entries[service] = settledEntry[T]{cutoff, value}
}

// condensedSizes is the cached form of a service's old sizes. It has the state of a changeList at the cutoff, so that the list can be
// continued with the recent rows.
type settledSizes struct {
	checksum uint64 // of the old rows of service_allocations
	changes  []recommender.Change
	original recommender.Change
	releases []recommender.RunningReleases
	causes   model.Causes
	details  []details // the last details before the cutoff, which later sizes may inherit
}

// maxCondensedChanges limits the size of an entry. Only a service whose memory changes all day has more changes after condensing. It is not
// cached, and all its rows are read each time.
const maxSettledChanges = 256

// condense thins out the old changes of a list, if there are many. rows are all the rows that the list was made from. It returns the entry
// for the cache, or nil if the service is not to be cached.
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

// hasFutureRows reports whether any row is dated more than maxTimeAhead after its arrival.
func (r sizeRows) areAhead() bool {
	return slices.ContainsFunc(r.allocations, func(a allocation) bool { return a.since-a.arrived > maxLead.Milliseconds() }) ||
		slices.ContainsFunc(r.details, func(d details) bool { return d.updated-d.arrived > maxLead.Milliseconds() })
}

// resume returns a list that has the cached changes, and to which the recent rows can be added.
func (s *settledSizes) resume(summary sizeIndex, now time.Time) *changeList {
	return &changeList{
		sizeIndex: summary, now: now, changes: slices.Clone(s.changes), original: s.original, known: len(s.changes) - 1, causes: s.causes,
		releases: slices.Clip(s.releases),
	}
}
