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
// The cutoff is the time that separates old rows from recent ones. The sizes of a service go through this cycle:
//  1. A read finds no entry, and reads all rows. changeList.condense thins out those before the cutoff, and its result is cached.
//  2. Later reads get that entry, turn it into a list again (resume), and add only the rows from the cutoff on.
//  3. Once a day the cutoff moves (sizesCutoff). The entry then no longer matches, and the cycle begins again.
//
// An entry is also used only while the tables still have the old rows that it was made from. sizes.go checks that with a checksum, and
// signals.go with a count. So a size or a signal with an old date counts at once when it is written or deleted. Only details, such as
// limits, that are added to an old size wait for the next day.
//
// A service is one container of a workload, an evaluation computes its recommendation, and a signal is an event such as an OOM kill. A size
// is stored as a row of service_allocations (an allocation), with its limits in a row of details. A changeList is the list of a service's
// sizes that is built from those rows.

const (
	// condensedLifetime is how long an entry is used, which is also how often the cutoff moves.
	condensedLifetime = 24 * time.Hour
	// A service is cached only if it has at least so many old rows. The number for signals is higher, because the recent signals of cached
	// services need separate queries.
	minSizesToCache   = 32
	minSignalsToCache = 256
	// maxTimeAhead is how far a row may be dated after its arrival. A service is not cached while it has rows from a clock that was further
	// ahead, because the query for recent rows would miss them.
	maxTimeAhead = 24 * time.Hour
)

// sizesCutoff returns the time before which the sizes of a service are old: between nine and ten days ago. It moves once a day, which
// invalidates the service's entry. That happens at a different time of day for each service, so that no round of evaluations has to read
// the old rows of all services.
func sizesCutoff(service string, now time.Time) time.Time {
	offset := time.Duration(crc32.ChecksumIEEE([]byte(service))) * time.Second % condensedLifetime
	return now.Add(-offset).Truncate(condensedLifetime).Add(offset - recommender.CondenseAfter)
}

// condensedCache holds, for each service, the condensed form of its rows before a cutoff. The values are never modified. The zero value is
// an empty cache.
type condensedCache[T any] struct {
	mu      sync.Mutex
	entries map[string]condensedEntry[T]
	purged  time.Time // the cutoff at which outdated entries were last removed
}

type condensedEntry[T any] struct {
	cutoff time.Time
	value  *T
}

// get returns the service's entry if it was made for exactly this cutoff, and otherwise nil.
func (c *condensedCache[T]) get(service string, cutoff time.Time) *T {
	c.mu.Lock()
	defer c.mu.Unlock()
	if entry := c.entries[service]; entry.cutoff.Equal(cutoff) {
		return entry.value
	}
	return nil
}

// put replaces the entry of a service. A nil value removes it.
func (c *condensedCache[T]) put(service string, cutoff time.Time, value *T) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if cutoff.Sub(c.purged) > condensedLifetime { // Remove outdated entries once a day, or those of deleted services would stay for ever.
		c.purged = cutoff
		maps.DeleteFunc(c.entries, func(_ string, e condensedEntry[T]) bool { return cutoff.Sub(e.cutoff) > 2*condensedLifetime })
	}
	if value == nil {
		delete(c.entries, service)
		return
	}
	if c.entries == nil {
		c.entries = map[string]condensedEntry[T]{}
	}
	c.entries[service] = condensedEntry[T]{cutoff, value}
}

// condensedSizes is the cached form of a service's old sizes. It has the state of a changeList at the cutoff, so that the list can be
// continued with the recent rows.
type condensedSizes struct {
	checksum uint64 // of the old rows of service_allocations
	changes  []recommender.Change
	original recommender.Change            // the size that the workload's owner had set before the changes
	releases []recommender.RunningReleases // which versions of the pod template ran when
	causes   model.Causes                  // the state of matching changes with the recommendations that caused them
	details  []details                     // the last details before the cutoff, which later sizes may inherit
}

// maxCondensedChanges limits the size of an entry. Only a service whose memory changes all day has more changes after condensing. It is not
// cached, and all its rows are read each time.
const maxCondensedChanges = 256

// condense thins out the old changes of a list, if there are many. rows are all the rows that the list was made from. It returns the entry
// for the cache, or nil if the service is not to be cached.
func (l *changeList) condense(rows sizeRows) *condensedSizes {
	recent, oldChanges := rows.from(sizesCutoff(l.service, l.now)), l.countOld()
	if len(rows.allocations)-len(recent.allocations) < minSizesToCache || oldChanges == 0 {
		return nil
	}
	condensed := slices.Clip(recommender.Condense(l.changes[:oldChanges]))
	l.changes = slices.Concat(condensed, l.changes[oldChanges:])
	if len(condensed) > maxCondensedChanges {
		return nil
	}
	if len(recent.allocations) == 0 || recent.hasFutureRows() {
		return nil
	}
	// These are the details before the cutoff. The entry keeps only the last of them.
	earlier := rows.details[:len(rows.details)-len(recent.details)]
	// This is the number of entries before the cutoff.
	releases := countWhile(l.releases, func(r recommender.RunningReleases) bool { return r.Time.Before(sizesCutoff(l.service, l.now)) })
	return &condensedSizes{
		checksum: l.checksumBefore(recent), changes: slices.Clone(condensed), original: l.original, causes: l.causes,
		details: slices.Clone(earlier[max(0, len(earlier)-1):]), releases: slices.Clone(l.releases[:releases]),
	}
}

// hasFutureRows reports whether any row is dated more than maxTimeAhead after its arrival.
func (r sizeRows) hasFutureRows() bool {
	return slices.ContainsFunc(r.allocations, func(a allocation) bool { return a.since-a.arrived > maxTimeAhead.Milliseconds() }) ||
		slices.ContainsFunc(r.details, func(d details) bool { return d.updated-d.arrived > maxTimeAhead.Milliseconds() })
}

// resume returns a list that has the cached changes, and to which the recent rows can be added.
func (s *condensedSizes) resume(summary sizeSummary, now time.Time) *changeList {
	return &changeList{
		sizeSummary: summary, now: now, changes: slices.Clone(s.changes), original: s.original, lastCached: len(s.changes) - 1, causes: s.causes,
		releases: slices.Clip(s.releases),
	}
}
