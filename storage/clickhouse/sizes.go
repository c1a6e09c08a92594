package clickhouse

import (
	"cmp"
	"context"
	"slices"
	"sort"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/follow"
)

// This file makes the Changes of histories from the rows of sizes.

const (
	// maxChanges is a week of changes every minute. With all there are, a decision may take minutes.
	maxChanges = 10_000
	// maxReleaseChanges is about ten releases a day for as long as signals count.
	maxReleaseChanges = 2000
	// rowsPerRead bounds the memory of reading sizes, at about 400 bytes for each row.
	rowsPerRead = 40_000
	// recentRowsPerRead is the same for the rows that are read in each evaluation. It lets a batch of busy services share one query.
	recentRowsPerRead = 120_000
	// fewRows are read whole, as that costs less than looking for those that count.
	fewRows = 100
)

// readSizes reads the sizes that signals count by, the one before, and the owner's from before those, each with its causes. Of a
// service whose settled changes are in the cache, it reads only the later ones.
func (db *DB) readSizes(ctx context.Context, h *histories, services []string) error {
	begin := h.now.Add(-signalWindow - settledLifetime)
	if len(services) == 1 && db.settledSizes.get(services[0], settledAt(services[0], h.now)) == nil {
		if isDone, err := db.readFewSizes(ctx, h, services[0], begin); isDone || err != nil {
			return err
		}
	}
	indexes, err := db.readSizeIndex(ctx, services, begin)
	if err != nil {
		return err
	}
	var cached, others []sizeIndex
	for _, index := range indexes {
		if db.settledSizes.get(index.service, settledAt(index.service, h.now)) != nil && index.newest <= h.now.UnixMilli() {
			cached = append(cached, index)
		} else {
			others = append(others, index)
		}
	}
	const recentShare = float64(recommender.SettledAfter+settledLifetime) / float64(signalWindow)
	for _, part := range splitByRows(cached, recentShare, recentRowsPerRead) {
		outdated, err := db.readRecentSizes(ctx, h, part)
		if err := cmp.Or(err, h.checkBound()); err != nil {
			return err
		}
		others = append(others, outdated...)
	}
	for _, part := range splitByRows(others, 1, rowsPerRead) {
		if err := cmp.Or(db.readAllSizes(ctx, h, part, begin), h.checkBound()); err != nil {
			return err
		}
	}
	return nil
}

// checkBound may be called only by readSizes.
func (h *histories) checkBound() error {
	if h.isBounded && h.changes > maxHeldChanges {
		return ErrTooLarge
	}
	return nil
}

// splitByRows returns parts with about so many rows, if a share of the rows is read. Their names fit four times into a query, as
// that is how often a shard gets them.
func splitByRows(indexes []sizeIndex, share, most float64) (parts [][]sizeIndex) {
	first, rows, bytes := 0, 0.0, 0
	for i, index := range indexes {
		rows, bytes = rows+share*float64(index.rows-index.earlier), bytes+len(quoteText(index.service))
		isFull := rows >= most || bytes >= maxListBytes/3
		if isFull || i == len(indexes)-1 {
			parts, first, rows, bytes = append(parts, indexes[first:i+1]), i+1, 0, 0
		}
	}
	return parts
}

// queryFrom returns the query for the rows from a time on, and for the earlier ones that count.
func queryFrom(indexes []sizeIndex, begin time.Time) sizeQuery {
	if !slices.ContainsFunc(indexes, func(index sizeIndex) bool { return index.earlier > fewRows }) {
		return sizeQuery{services: indexes}
	}
	return sizeQuery{services: indexes, from: begin, withEarlier: true}
}

// readAllSizes reads the sizes of services without the cache, and fills it.
func (db *DB) readAllSizes(ctx context.Context, h *histories, indexes []sizeIndex, begin time.Time) error {
	found, err := db.readSizeRows(ctx, queryFrom(indexes, begin))
	if err != nil {
		return err
	}
	return db.addAllSizes(ctx, h, indexes, found, begin)
}

// readFewSizes is readAllSizes without the index, for which an OOM kill would have to wait. It gives up on a service with many rows.
func (db *DB) readFewSizes(ctx context.Context, h *histories, service string, begin time.Time) (isDone bool, err error) {
	q, found := sizeQuery{services: []sizeIndex{{service: service}}, limit: 2 * fewRows}, make([]sizeRows, 1)
	if err := db.readAllocations(ctx, q, found); err != nil {
		return false, err
	}
	rows := found[0].allocations
	if len(rows) == 0 || len(rows) >= q.limit {
		return len(rows) == 0, nil
	}
	q.services[0].rows, q.services[0].newest, q.limit = len(rows), rows[len(rows)-1].since, 0
	for i := range rows {
		q.services[0].checksum += rows[i].checksum()
	}
	if err := db.readDetails(ctx, q, found); err != nil {
		return false, err
	}
	return true, db.addAllSizes(ctx, h, q.services, found, begin)
}

func (db *DB) addAllSizes(ctx context.Context, h *histories, indexes []sizeIndex, found []sizeRows, begin time.Time) error {
	lists := make([]*changeList, len(indexes))
	for i, index := range indexes {
		lists[i] = &changeList{sizeIndex: index, now: h.now}
		lists[i].add(found[i], settledAt(index.service, h.now).Add(recommender.SettledAfter-signalWindow))
	}
	if err := db.completeSizes(ctx, h, lists, begin); err != nil {
		return err
	}
	for i, list := range lists {
		if !h.hasUnreadable() {
			db.settledSizes.put(list.service, settledAt(list.service, h.now), list.settle(found[i]))
		}
		list.addTo(h)
	}
	return nil
}

// readRecentSizes adds the later sizes to those in the cache. It returns the services whose earlier rows have changed.
func (db *DB) readRecentSizes(ctx context.Context, h *histories, indexes []sizeIndex) (outdated []sizeIndex, err error) {
	from := h.now.Add(-recommender.SettledAfter - settledLifetime)
	calmest := slices.MinFunc(indexes, func(a, b sizeIndex) int { return cmp.Compare(a.newest, b.newest) })
	found, err := db.readSizeRows(ctx, sizeQuery{services: indexes, from: from, textsFrom: calmest.newest})
	if err != nil {
		return nil, err
	}
	var lists []*changeList
	for i, index := range indexes {
		until := settledAt(index.service, h.now)
		settled, recent := db.settledSizes.get(index.service, until), found[i].from(until)
		// Only a copy by supersedeFuture can have arrived before its time, and so lack its labels.
		hasNewest := len(recent.allocations) > 0 && recent.allocations[len(recent.allocations)-1].arrived >= calmest.newest
		isCached := settled != nil && index.checksumBefore(recent) == settled.checksum
		if !isCached || !hasNewest {
			outdated = append(outdated, index)
			continue
		}
		list := settled.resume(index, h.now)
		recent.details = append(slices.Clone(settled.details), recent.details...)
		list.add(recent, time.Time{})
		lists = append(lists, list)
	}
	if err := db.completeSizes(ctx, h, lists, from.Add(-follow.Lifetime)); err != nil {
		return nil, err
	}
	for _, list := range lists {
		list.addTo(h)
	}
	return outdated, nil
}

// completeSizes adds what other rows say about the changes that have just been read. Their targets are from a time on.
func (db *DB) completeSizes(ctx context.Context, h *histories, lists []*changeList, targetsFrom time.Time) error {
	resized, lowered := selectLists(lists, (*changeList).hasNewChanges), selectLists(lists, (*changeList).hasOwnersScaleDown)
	var reads errgroup.Group // Each of these writes other fields.
	reads.Go(func() error { return db.describeNewest(ctx, lists) })
	reads.Go(func() error { return db.readTargets(ctx, h, resized, targetsFrom) })
	reads.Go(func() error { return db.readRecommended(ctx, h, lowered) })
	if err := reads.Wait(); err != nil {
		return err
	}
	for _, list := range resized {
		list.addCauses()
	}
	return nil
}

func selectLists(lists []*changeList, meets func(*changeList) bool) []*changeList {
	return slices.DeleteFunc(slices.Clone(lists), func(l *changeList) bool { return !meets(l) })
}

func namesOf(lists []*changeList) []string {
	names := make([]string, len(lists))
	for i, list := range lists {
		names[i] = list.service
	}
	return names
}

// describeNewest reads the texts of details that are older than their service's newest size, which inherits them.
func (db *DB) describeNewest(ctx context.Context, lists []*changeList) error {
	inheriting := map[string]allocation{}
	for _, list := range lists {
		if list.lastDetails.exist && list.lastDetails.description == nil {
			inheriting[list.service] = list.last
		}
	}
	found, err := db.readDetailsOf(ctx, inheriting)
	for _, list := range lists {
		if d, ok := found[list.service]; ok {
			list.lastDetails.description = d.description
		}
	}
	return err
}

// readSizesSince reads the size that the services had at a time and the later ones, without their causes or the cache.
func (db *DB) readSizesSince(ctx context.Context, services []string, begin, now time.Time) ([]*changeList, error) {
	indexes, err := db.readSizeIndex(ctx, services, begin)
	if err != nil {
		return nil, err
	}
	var lists []*changeList
	for _, part := range splitByRows(indexes, 1, rowsPerRead) {
		found, err := db.readSizeRows(ctx, queryFrom(part, begin))
		if err != nil {
			return nil, err
		}
		for i, index := range part {
			list := &changeList{sizeIndex: index, now: now}
			list.add(found[i], begin)
			lists = append(lists, list)
		}
	}
	return lists, nil
}

// from returns the rows from a time on.
func (r sizeRows) from(t time.Time) sizeRows {
	millis := t.UnixMilli()
	return sizeRows{
		r.allocations[sort.Search(len(r.allocations), func(i int) bool { return r.allocations[i].since >= millis }):],
		r.details[sort.Search(len(r.details), func(i int) bool { return r.details[i].updated >= millis }):],
	}
}

// checksumBefore returns the checksum of a service's rows before its recent ones. Those may include rows that are newer than the index.
func (index sizeIndex) checksumBefore(recent sizeRows) uint64 {
	checksum := index.checksum
	for i := range recent.allocations {
		if a := &recent.allocations[i]; a.since <= index.newest {
			checksum -= a.checksum()
		}
	}
	return checksum
}

// changeList is the sizes of a service while they are read.
type changeList struct {
	sizeIndex
	now time.Time

	changes  []recommender.Change
	original recommender.Change
	releases []recommender.RunningReleases
	// known is the index of the last change from the cache. Those after it still need their causes.
	known int
	// causes is how far those had come at the last settled change.
	causes  model.Causes
	targets model.Targets // until the causes have been added

	last        allocation
	lastDetails details
}

// add appends the changes of some rows. Of those before a time, it keeps the last and the owner's size.
func (l *changeList) add(rows sizeRows, begin time.Time) {
	l.last = rows.allocations[len(rows.allocations)-1]
	l.lastDetails = detailsOf(&l.last, rows.details)
	allocations := withoutSuperseded(rows.allocations)
	first := max(0, sort.Search(len(allocations), func(i int) bool { return allocations[i].since >= begin.UnixMilli() })-1)
	if first > 0 {
		l.original = ownersSize(l.toChange(&allocations[0], rows.details), rows.details, allocations[first].since)
	}
	h := model.History{History: recommender.History{Changes: slices.Grow(l.changes, len(allocations)-first), Releases: l.releases}}
	if n := len(l.changes); n > 0 {
		h.Current, h.Limits = l.changes[n-1].Size, l.changes[n-1].Limits
	}
	for i := first; i < len(allocations); i++ {
		change := l.toChange(&allocations[i], rows.details)
		h.AddChange(change)
		if i == first || allocations[i].releases != allocations[i-1].releases {
			h.AddReleases(change.Time, allocations[i].releases)
		}
		if len(h.Changes) > 1 { // The first size has followed no target.
			l.targets.AddArrival(time.UnixMilli(allocations[i].since), time.UnixMilli(allocations[i].arrived))
		}
	}
	l.changes, l.releases = h.Changes, h.Releases[max(0, len(h.Releases)-maxReleaseChanges):]
}

func (l *changeList) toChange(a *allocation, all []details) recommender.Change {
	d, at := detailsOf(a, all), time.UnixMilli(a.since)
	if at.After(l.now) { // Clocks differ.
		at = l.now
	}
	return recommender.Change{Time: at, Size: a.size(), Limits: d.limits, Origin: d.origin}
}

// settledCount returns how many of the changes are settled.
func (l *changeList) settledCount() int {
	until := settledAt(l.service, l.now)
	return sort.Search(len(l.changes), func(i int) bool { return !l.changes[i].Time.Before(until) })
}

// addTo gives the sizes to the history of their service.
func (l *changeList) addTo(h *histories) {
	if excess := len(l.changes) - maxChanges; excess > 0 {
		l.original = cmp.Or(l.original, l.changes[0])
		for _, change := range l.changes[:excess] {
			if change.Origin == recommender.OriginOwner {
				l.original = change
			}
		}
		l.changes = slices.Clone(l.changes[excess:])
	}
	newest, current := l.last.toService(l.service, l.lastDetails, l.now), l.changes[len(l.changes)-1]
	h.mu.Lock()
	defer h.mu.Unlock()
	history := h.history([]byte(l.service))
	history.Changes, history.Original, history.Current, history.Limits = l.changes, l.original, current.Size, current.Limits
	history.Labels, history.SizeArrival, history.Releases = newest.Labels, newest.Time, l.releases
	history.Workload, history.Conflict, history.Asleep = newest.Workload, newest.Conflict, newest.Asleep
	h.changes += len(l.changes)
}
