package history

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strings"
	"time"
	"unique"

	"golang.org/x/sync/semaphore"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server/internal/scope"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// This file implements ListChanges, which returns two lists for the fleet: the changes that were recommended, and those that were applied.
// Both are derived from the stored revisions of each service's recommendation. A revision's number is its time in Unix microseconds. It has
// three sizes: the current one, the recommended one, and the target, which is what an agent should apply now.
//
// A service gets a new revision for many small reasons, so most revisions are not listed. feed.add takes them in order, and compares each
// with what it remembers of the service (announced):
//
//   - The revision is news if it asks for a new change, or for an amount that differs by at least 10 % (minDrift) from the one that was
//     last listed. News goes into the list of recommended changes. See announced.update.
//   - If the current size has moved in the direction that was asked for, that goes into the list of applied changes. See announced.applied.
//
// For example, a service has 4 GiB, and three revisions recommend 2.0, 2.1 and 2.3 GiB. The first is news. The second is not, as it is only
// 5 % from 2.0. The third is news. If a fourth has a current size of 2.3 GiB, the change from 4 to 2.3 GiB is listed as applied.

const (
	defaultChanges, maxChanges = 20, 200

	// feedWindow is how far back the list goes.
	feedWindow = 24 * time.Hour
	// maxFeedLength bounds the feed of a fleet with very many tenants.
	maxFeedLength = 100_000
	// minDrift is the share by which a pending change has to move to be news again.
	minDrift = 0.1
	// forgetAfter is how long a change has to be withdrawn to be news when it returns.
	forgetAfter = time.Hour
)

// feed reads new rows of service_recommendation_history, and keeps the revisions that are news in memory. Whether a revision is news
// depends on the revisions before it, so a query would have to read the whole day for each call. After a restart the feed reads only the
// last day again, so a change that has been pending for longer may be listed once more.
type feed struct {
	lock      *semaphore.Weighted // guards all below
	refreshed time.Time           // when the last complete read began
	cursor    int64               // the newest revision that was read
	services  map[string]*announced
	news      changeList // what was recommended
	applied   changeList // what was applied
}

// changeList holds the latest changes of each tenant.
type changeList struct {
	changes []clickhouse.Revision // oldest first
	pruned  int                   // their number after the last pruning
}

// ListChanges returns the newest changes that the caller may see.
func (s *Service) ListChanges(ctx context.Context, request *tidemarkv1.ListChangesRequest) (*tidemarkv1.ListChangesResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	f, called := &s.feed, time.Now()
	if err := f.lock.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer f.lock.Release(1)
	if !f.refreshed.After(called) { // calls that have waited together share one read
		if err := f.refresh(ctx, s.tables); err != nil {
			return nil, err
		}
	}
	most, visible := min(cmp.Or(int(request.GetPageSize()), defaultChanges), maxChanges), scope.FromContext(ctx)
	applied, err := s.dateByResize(ctx, f.applied.latest(visible, most))
	return &tidemarkv1.ListChangesResponse{Changes: f.news.latest(visible, most), Applied: applied}, err
}

// dateByResize gives applied changes the time of their resize, which may be long before the evaluation that has noticed it.
func (s *Service) dateByResize(ctx context.Context, applied []*tidemarkv1.PastRecommendation) ([]*tidemarkv1.PastRecommendation, error) {
	ids := make([]clickhouse.RevisionID, len(applied))
	for i, change := range applied {
		ids[i] = clickhouse.RevisionID{Service: change.GetService(), Number: change.GetRevision()}
	}
	records, err := s.tables.RecordsOf(ctx, ids)
	if err != nil {
		return nil, err
	}
	for i, change := range applied {
		change.ChangeTime = cmp.Or(records[ids[i]].GetLastChange().GetChangeTime(), change.GetChangeTime())
	}
	timeOf := func(change *tidemarkv1.PastRecommendation) time.Time { return change.GetChangeTime().AsTime() }
	slices.SortStableFunc(applied, func(a, b *tidemarkv1.PastRecommendation) int { return timeOf(b).Compare(timeOf(a)) })
	return slices.DeleteFunc(applied, func(change *tidemarkv1.PastRecommendation) bool { return time.Since(timeOf(change)) > feedWindow }), nil
}

// Prefetch reads the latest revisions, so that the next call of ListChanges has few to read. It reports whether it could.
func (s *Service) Prefetch(ctx context.Context) bool {
	_, err := s.ListChanges(ctx, nil) // If the error persists, the next real call returns it.
	return err == nil
}

func (f *feed) refresh(ctx context.Context, tables Tables) error {
	now := time.Now()
	horizon := now.Add(maxClockSkew).UnixMicro()
	err := tables.RevisionsAfter(ctx, max(f.cursor, now.Add(-feedWindow).UnixMicro()), func(r clickhouse.Revision) {
		if r.Number <= horizon { // A row from a clock that is far ahead must not move the cursor past all later rows.
			f.cursor = r.Number
			f.add(r)
		}
	})
	if err == nil {
		f.refreshed = now
	}
	return err
}

func (f *feed) add(r clickhouse.Revision) {
	if r.Deleted {
		delete(f.services, r.Service)
		return
	}
	service := f.services[r.Service]
	if service == nil {
		service = &announced{}
		f.services[r.Service] = service
	}
	if made, ok := service.applied(&r); ok && !isRoutine(made.Codes) {
		f.applied.add(made)
	}
	if service.update(&r) && !isRoutine(r.Codes) {
		f.news.add(r)
	}
}

// isRoutine reports whether the reason codes, which are separated by spaces, say that a request only follows the usage. Such changes are
// too frequent to list.
func isRoutine(codes string) bool { return slices.Contains(strings.Fields(codes), reason.Routine) }

// latest returns the visible changes of the last day, the newest first.
func (l *changeList) latest(visible *scope.Scope, most int) (changes []*tidemarkv1.PastRecommendation) {
	now := time.Now()
	for _, r := range slices.Backward(l.changes) {
		if len(changes) == most || r.Number < now.Add(-feedWindow).UnixMicro() {
			break
		}
		if visible.Contains(r.Service) {
			changes = append(changes, toPast(r.ToAPI(), now))
		}
	}
	return changes
}

// add appends a change. Whenever the list has grown by about half, it keeps only the newest maxChanges of each tenant, which is the part of
// a service's name before the slash. A busy tenant thus cannot displace the changes of others.
func (l *changeList) add(change clickhouse.Revision) {
	l.changes = append(l.changes, change)
	if len(l.changes) <= l.pruned*3/2+1000 {
		return
	}
	counts := map[string]int{}
	// Go from the newest change to the oldest, and move those that stay to the end of the slice. They begin at first.
	first, oldest := len(l.changes), change.Number-feedWindow.Microseconds()
	for _, r := range slices.Backward(l.changes) {
		tenant := r.Service[:strings.IndexByte(r.Service, '/')+1]
		if counts[tenant] < maxChanges && r.Number >= oldest && len(l.changes)-first < maxFeedLength {
			counts[tenant]++
			first--
			l.changes[first] = r
		}
	}
	l.changes = slices.Delete(l.changes, 0, first)
	l.pruned = len(l.changes)
}

// announced is what the feed remembers of a service. current is the size in its latest revision. recommended and target have the amounts
// that were last news, and 0 for a resource that has had no news since it was last resized.
type announced struct {
	current, recommended, target size.Size
	unchangedSince               int64  // the revision since which no change is pending, or 0
	codes                        string // of the latest revision that asked for a change
}

// applied compares a revision with the one before it, and returns the change of size between them. In made, Current is the size before the
// change, and Target is the size after it. Only the resources count that moved in the direction that had been asked for. Call it before
// update.
func (a *announced) applied(r *clickhouse.Revision) (made clickhouse.Revision, ok bool) {
	made = clickhouse.Revision{Service: r.Service, Number: r.Number, Current: a.current, Target: a.current, Codes: a.codes}
	for _, resource := range size.Resources {
		before, after := a.current.Get(resource), r.Current.Get(resource)
		wanted := cmp.Or(a.target.Get(resource), a.recommended.Get(resource))
		movedAsWanted := wanted != 0 && cmp.Compare(after, before) == cmp.Compare(wanted, before)
		if movedAsWanted {
			made.Target.Set(resource, after)
		}
	}
	made.Recommended = made.Target
	return made, made.Target != made.Current
}

// update records the next revision, and reports whether it is news. Each resource is compared by itself, because an autoscaler may change
// the replicas all the time while the same change of memory is pending.
func (a *announced) update(r *clickhouse.Revision) (isNews bool) {
	if r.Recommended == r.Current && r.Target == r.Current { // No change is pending.
		a.unchangedSince = cmp.Or(a.unchangedSince, r.Number)
	} else if a.unchangedSince != 0 && r.Number-a.unchangedSince > forgetAfter.Microseconds() {
		*a = announced{} // A change returns after a long pause, so it is news again.
	} else {
		a.unchangedSince = 0
	}
	for _, resource := range size.Resources {
		current := r.Current.Get(resource)
		if current != a.current.Get(resource) { // The resource was resized, so whatever is asked for next is news.
			a.recommended.Set(resource, 0)
			a.target.Set(resource, 0)
		}
		announce := func(listed *size.Size, wanted size.Size) {
			before, amount := listed.Get(resource), wanted.Get(resource)
			if amount != 0 && amount != current && math.Abs(float64(amount-before)) >= minDrift*float64(before) {
				listed.Set(resource, amount)
				isNews = true
			}
		}
		announce(&a.recommended, r.Recommended)
		announce(&a.target, r.Target)
	}
	a.current = r.Current
	if a.unchangedSince == 0 {
		a.codes = unique.Make(r.Codes).Value() // Most services have the same codes, so share the string.
	}
	return isNews
}
