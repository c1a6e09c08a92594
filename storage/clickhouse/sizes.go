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

// This file reads the past sizes of services, and turns them into the Changes of their histories, from which recommendations are computed.
// A size is stored as an allocation (requests and replicas) with optional details (limits, workload, and whether the service's owner has
// set it). Each service goes through four steps, in a changeList:
//
//  1. Its rows are read for the signalWindow, which is the 90 days in which an OOM kill affects recommendations.
//  2. changeList.add turns the rows into changes. A row that repeats the size before it is no change.
//  3. completeSizes finds the cause of each change, which the rows lack. It matches the changes with the past targets, which are the sizes
//     that Tidemark has told an agent to apply.
//  4. changeList.addTo puts the changes into the history.
//
// A service that is resized every ten minutes has 13,000 rows in 90 days, which are too many to read in each evaluation. So its old changes
// are thinned out and cached in db.condensedSizes for a day (condensedLifetime). Old means before the service's sizesCutoff, nine to ten
// days ago. readSizes chooses one of three ways to read a service:
//
//   - readFewSizes, if it is the only service asked for and is not cached. It gives up if the service has many rows.
//   - readRecentSizes, if it is cached. It reads only the last ten days, about 1,400 rows in the example. It gives up if the old rows have
//     changed, which it sees from the checksum of all rows in the service's sizeSummary.
//   - readAllSizes in all other cases, and when one of the two has given up. It fills the cache.

const (
	// maxChanges is how many of the newest changes a history keeps: a week with a change every minute. With all changes of such a service,
	// a decision could take minutes.
	maxChanges = 10_000
	// maxReleaseChanges is how many changes of the workload's running releases (versions of its pod template) a history keeps. That allows
	// for about ten releases a day during the signalWindow.
	maxReleaseChanges = 2000
	// rowsPerRead bounds the memory of reading sizes, at about 400 bytes for each row.
	rowsPerRead = 40_000
	// recentRowsPerRead is the same bound for readRecentSizes, which runs in each evaluation. It is higher, so that a batch of services
	// with frequent changes shares one query.
	recentRowsPerRead = 120_000
	// fewRows is a number of rows that is cheaper to read completely than to search for the rows that matter.
	fewRows = 100
)

// readSizes reads the sizes within the signalWindow with their causes, and the last size before it. Of still earlier sizes, it reads the
// last one that the service's owner has set, because raises are capped relative to that size.
func (db *DB) readSizes(ctx context.Context, h *histories, services []string) error {
	begin := h.now.Add(-signalWindow - condensedLifetime) // The window's start moves only once a day, together with the cutoff.
	if len(services) == 1 && db.condensedSizes.get(services[0], sizesCutoff(services[0], h.now)) == nil {
		if isDone, err := db.readFewSizes(ctx, h, services[0], begin); isDone || err != nil {
			return err
		}
	}
	summaries, err := db.readSizeSummaries(ctx, services, begin)
	if err != nil {
		return err
	}
	var cached, others []sizeSummary
	for _, summary := range summaries {
		// A service with a row that is dated in the future is always read completely.
		if db.condensedSizes.get(summary.service, sizesCutoff(summary.service, h.now)) != nil && summary.newest <= h.now.UnixMilli() {
			cached = append(cached, summary)
		} else {
			others = append(others, summary)
		}
	}
	// recentShare estimates which share of a service's rows is after the cutoff.
	const recentShare = float64(recommender.CondenseAfter+condensedLifetime) / float64(signalWindow)
	for _, part := range splitByRows(cached, recentShare, recentRowsPerRead) {
		outdated, err := db.readRecentSizes(ctx, h, part)
		if err := cmp.Or(err, h.checkChangeCount()); err != nil {
			return err
		}
		others = append(others, outdated...)
	}
	for _, part := range splitByRows(others, 1, rowsPerRead) {
		if err := cmp.Or(db.readAllSizes(ctx, h, part, begin), h.checkChangeCount()); err != nil {
			return err
		}
	}
	return nil
}

// checkChangeCount returns ErrTooLarge if the caller has asked for a bound on memory (h.isBounded) and the histories have too many changes.
// It takes no lock, so only readSizes, which is the only writer of the count, may call it.
func (h *histories) checkChangeCount() error {
	if h.isBounded && h.changes > maxHeldChanges {
		return ErrTooLarge
	}
	return nil
}

// splitByRows splits the services into groups for one query each. A group has about maxRows rows to read, assuming that the query reads the
// given share of each service's rows. Its names also fit into a query four times, which is how often the query that is sent to a shard
// repeats them.
func splitByRows(summaries []sizeSummary, share, maxRows float64) (parts [][]sizeSummary) {
	first, rows, bytes := 0, 0.0, 0
	for i, summary := range summaries {
		rows, bytes = rows+share*float64(summary.rows-summary.earlier), bytes+len(quoteText(summary.service))
		isFull := rows >= maxRows || bytes >= maxListBytes/3
		if isFull || i == len(summaries)-1 {
			parts, first, rows, bytes = append(parts, summaries[first:i+1]), i+1, 0, 0
		}
	}
	return parts
}

// queryFrom returns the query for the rows from begin on, and for the few earlier ones that matter. If no service has many earlier rows,
// the query simply reads all rows.
func queryFrom(summaries []sizeSummary, begin time.Time) sizeQuery {
	if !slices.ContainsFunc(summaries, func(summary sizeSummary) bool { return summary.earlier > fewRows }) {
		return sizeQuery{services: summaries}
	}
	return sizeQuery{services: summaries, from: begin, withEarlier: true}
}

// readAllSizes reads the sizes of services without the cache, and fills it.
func (db *DB) readAllSizes(ctx context.Context, h *histories, summaries []sizeSummary, begin time.Time) error {
	found, err := db.readSizeRows(ctx, queryFrom(summaries, begin))
	if err != nil {
		return err
	}
	return db.addAllSizes(ctx, h, summaries, found, begin)
}

// readFewSizes is like readAllSizes for one service, but saves the query for its summary, which would delay the raise after an OOM kill. If
// the service turns out to have many rows, it adds nothing and returns false.
func (db *DB) readFewSizes(ctx context.Context, h *histories, service string, begin time.Time) (isDone bool, err error) {
	q, found := sizeQuery{services: []sizeSummary{{service: service}}, limit: 2 * fewRows}, make([]sizeRows, 1)
	if err := db.readAllocations(ctx, q, found); err != nil {
		return false, err
	}
	rows := found[0].allocations
	if len(rows) == 0 || len(rows) >= q.limit {
		return len(rows) == 0, nil // A service without rows is done. One that reaches the limit may have more rows.
	}
	// These are all rows, so compute the summary from them.
	q.services[0].rows, q.services[0].newest, q.limit = len(rows), rows[len(rows)-1].since, 0
	for i := range rows {
		q.services[0].checksum += rows[i].checksum()
	}
	if err := db.readDetails(ctx, q, found); err != nil {
		return false, err
	}
	return true, db.addAllSizes(ctx, h, q.services, found, begin)
}

// addAllSizes turns the rows of each service into changes, updates the cache, and adds the changes to the histories.
func (db *DB) addAllSizes(ctx context.Context, h *histories, summaries []sizeSummary, found []sizeRows, begin time.Time) error {
	lists := make([]*changeList, len(summaries))
	for i, summary := range summaries {
		lists[i] = &changeList{sizeSummary: summary, now: h.now}
		// The argument is the start of the 90 days. The cutoff plus CondenseAfter is the moment within the last day at which the cutoff
		// last moved. Counting back from that moment instead of from h.now gives the same start all day, with and without the cache.
		lists[i].add(found[i], sizesCutoff(summary.service, h.now).Add(recommender.CondenseAfter-signalWindow))
	}
	if err := db.completeSizes(ctx, h, lists, begin); err != nil {
		return err
	}
	for i, list := range lists {
		if !h.hasUnreadable() { // With a missing or forbidden table, causes may be lacking, and that must not be cached.
			db.condensedSizes.put(list.service, sizesCutoff(list.service, h.now), list.condense(found[i]))
		}
		list.addTo(h)
	}
	return nil
}

// readRecentSizes reads the recent sizes of cached services, and adds them to the histories together with the cached ones. It returns the
// services for which that is not possible, as when their old rows have changed. Those have to be read completely.
func (db *DB) readRecentSizes(ctx context.Context, h *histories, summaries []sizeSummary) (outdated []sizeSummary, err error) {
	from := h.now.Add(-recommender.CondenseAfter - condensedLifetime)
	// Labels are needed only for the newest row of each service. textsFrom skips them for rows that arrived before all of those.
	leastRecent := slices.MinFunc(summaries, func(a, b sizeSummary) int { return cmp.Compare(a.newest, b.newest) })
	found, err := db.readSizeRows(ctx, sizeQuery{services: summaries, from: from, textsFrom: leastRecent.newest})
	if err != nil {
		return nil, err
	}
	var lists []*changeList
	for i, summary := range summaries {
		cutoff := sizesCutoff(summary.service, h.now)
		old, recent := db.condensedSizes.get(summary.service, cutoff), found[i].from(cutoff)
		// hasNewest says that the service's newest row was read with its labels, for which it must have arrived at textsFrom or later. That
		// fails only for a row that is dated after its arrival. supersedeFuture writes such rows, to replace those of a clock that was
		// ahead.
		hasNewest := len(recent.allocations) > 0 && recent.allocations[len(recent.allocations)-1].arrived >= leastRecent.newest
		isCacheValid := old != nil && summary.checksumBefore(recent) == old.checksum
		if !isCacheValid || !hasNewest {
			outdated = append(outdated, summary)
			continue
		}
		list := old.resume(summary, h.now)
		recent.details = append(slices.Clone(old.details), recent.details...) // A size without details inherits earlier ones.
		list.add(recent, time.Time{})
		lists = append(lists, list)
	}
	// A change can follow a target that was given up to follow.Lifetime earlier, so read the targets from further back.
	if err := db.completeSizes(ctx, h, lists, from.Add(-follow.Lifetime)); err != nil {
		return nil, err
	}
	for _, list := range lists {
		list.addTo(h)
	}
	return outdated, nil
}

// completeSizes adds what the rows that have just been read lack. It runs three reads, and then sets the causes of the new changes:
//
//   - readInheritedTexts gets the texts of the newest size, if that size has no details of its own.
//   - readTargets gets the targets from targetsFrom on, for the services with new changes.
//   - readRecommended gets the recommended scale-downs, for the services whose owner has scaled down. The owner may have followed one.
func (db *DB) completeSizes(ctx context.Context, h *histories, lists []*changeList, targetsFrom time.Time) error {
	resized, lowered := selectLists(lists, (*changeList).hasNewChanges), selectLists(lists, (*changeList).hasOwnersScaleDown)
	var reads errgroup.Group // Each of these writes other fields.
	reads.Go(func() error { return db.readInheritedTexts(ctx, lists) })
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

// readInheritedTexts handles the services whose newest size has no details of its own, and inherits older ones. Those were read without
// their texts, such as the name of the workload, so it reads the texts.
func (db *DB) readInheritedTexts(ctx context.Context, lists []*changeList) error {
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
	summaries, err := db.readSizeSummaries(ctx, services, begin)
	if err != nil {
		return nil, err
	}
	var lists []*changeList
	for _, part := range splitByRows(summaries, 1, rowsPerRead) {
		found, err := db.readSizeRows(ctx, queryFrom(part, begin))
		if err != nil {
			return nil, err
		}
		for i, summary := range part {
			list := &changeList{sizeSummary: summary, now: now}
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

// checksumBefore returns the checksum of a service's old rows, by subtracting the recent rows from the checksum of all. It skips recent
// rows that are newer than the summary, because the summary's checksum does not include them.
func (summary sizeSummary) checksumBefore(recent sizeRows) uint64 {
	checksum := summary.checksum
	for i := range recent.allocations {
		if a := &recent.allocations[i]; a.since <= summary.newest {
			checksum -= a.checksum()
		}
	}
	return checksum
}

// changeList collects the changes of one service while they are read.
type changeList struct {
	sizeSummary
	now time.Time

	changes  []recommender.Change
	original recommender.Change // the last size that the owner has set before changes begins, or else the service's first
	releases []recommender.RunningReleases
	// lastCached is the index of the last change from the cache, or 0. The changes after it still need their causes.
	lastCached int
	// causes is the state of matching changes with targets, as it was after the last old change. The cache stores it, so that matching can
	// continue with the recent changes.
	causes  model.Causes
	targets model.Targets // the past targets to match; addCauses clears them when it is done

	last        allocation // the newest row
	lastDetails details
}

// add converts rows to changes and appends them. Of the rows before begin, it keeps only the last one, and the owner's size as l.original.
func (l *changeList) add(rows sizeRows, begin time.Time) {
	l.last = rows.allocations[len(rows.allocations)-1]
	l.lastDetails = detailsOf(&l.last, rows.details)
	allocations := withoutSuperseded(rows.allocations) // Drop the rows of a clock that was ahead, if later ones replace them.
	// first is the index of the size that was in force at begin.
	first := max(0, sort.Search(len(allocations), func(i int) bool { return allocations[i].since >= begin.UnixMilli() })-1)
	if first > 0 {
		l.original = ownersSize(l.toChange(&allocations[0], rows.details), rows.details, allocations[first].since)
	}
	// h is only a scratch value, for the use of its methods AddChange and AddReleases.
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
		// Note when the row has arrived, for step 3. If the writer's clock was wrong, only that time tells which targets the change can
		// have followed. The first size is skipped, because it is no change and has followed no target.
		if len(h.Changes) > 1 {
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

// countOld returns how many of the changes are before sizesCutoff.
func (l *changeList) countOld() int {
	cutoff := sizesCutoff(l.service, l.now)
	return sort.Search(len(l.changes), func(i int) bool { return !l.changes[i].Time.Before(cutoff) })
}

// addTo puts the newest maxChanges changes and the current size into the service's history.
func (l *changeList) addTo(h *histories) {
	if excess := len(l.changes) - maxChanges; excess > 0 {
		// The oldest changes are dropped. If the owner has made one of them, the last such change becomes the original.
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
