package history

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/tidemark-project/tidemark/internal/clickhouse"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server/internal/scope"
)

const (
	defaultChanges, maxChanges = 20, 200

	feedWindow = 24 * time.Hour
	// maxFeedLength bounds the feed of a fleet with very many tenants.
	maxFeedLength = 100_000
	// minDrift is the share by which a pending change has to move to be news again.
	minDrift = 0.1
	// forgetAfter is how long a change has to be withdrawn to be news when it returns.
	forgetAfter = time.Hour
)

// feed follows service_recommendation_history and keeps the revisions that are news. That depends on the revisions before them,
// so a query would have to read the whole day for each call.
type feed struct {
	lock      *semaphore.Weighted // guards all below
	refreshed time.Time           // when the last complete read began
	cursor    int64               // the newest revision that was read
	services  map[string]*announced
	news      []clickhouse.Revision // oldest first
	pruned    int                   // the length of news after the last pruning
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
	response := &tidemarkv1.ListChangesResponse{}
	most := min(cmp.Or(int(request.GetPageSize()), defaultChanges), maxChanges)
	visible, oldest := scope.FromContext(ctx), called.Add(-feedWindow).UnixMicro()
	for _, r := range slices.Backward(f.news) {
		if len(response.GetChanges()) == most || r.Number < oldest {
			break
		}
		if visible.Contains(r.Service) {
			response.Changes = append(response.Changes, toPast(r.ToAPI(), time.Now()))
		}
	}
	return response, nil
}

// Prefetch reads the latest revisions, so that the next call of ListChanges has few to read.
func (s *Service) Prefetch(ctx context.Context) {
	_, _ = s.ListChanges(ctx, nil) // that call reports the error
}

func (f *feed) refresh(ctx context.Context, tables Tables) error {
	now := time.Now()
	horizon := now.Add(maxClockSkew).UnixMicro()
	err := tables.RevisionsAfter(ctx, max(f.cursor, now.Add(-feedWindow).UnixMicro()), func(r clickhouse.Revision) {
		if r.Number <= horizon { // a wrong row must not move the cursor past all later ones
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
	if service.update(&r) {
		f.news = append(f.news, r)
	}
	if len(f.news) > f.pruned*3/2+1000 {
		f.prune()
	}
}

// prune keeps a full page for each tenant, so that a busy one does not displace the others.
func (f *feed) prune() {
	counts := map[string]int{}
	first, oldest := len(f.news), f.cursor-feedWindow.Microseconds()
	for _, r := range slices.Backward(f.news) {
		tenant := r.Service[:strings.IndexByte(r.Service, '/')+1]
		if counts[tenant] < maxChanges && r.Number >= oldest && len(f.news)-first < maxFeedLength {
			counts[tenant]++
			first--
			f.news[first] = r
		}
	}
	f.news = slices.Delete(f.news, 0, first)
	f.pruned = len(f.news)
}

// announced is what the feed has said about a service. Amounts of 0 have not been announced.
type announced struct {
	current, recommended, target size.Size
	settled                      int64 // the revision since which no change is pending, or 0
}

// update notes the next revision, and reports whether it is news. Each resource counts by itself, as an autoscaler may change the
// replicas all the time while the same change of memory waits.
func (a *announced) update(r *clickhouse.Revision) (isNews bool) {
	if r.Recommended == r.Current && r.Target == r.Current {
		a.settled = cmp.Or(a.settled, r.Number)
	} else if a.settled != 0 && r.Number-a.settled > forgetAfter.Microseconds() {
		*a = announced{}
	} else {
		a.settled = 0
	}
	for _, resource := range size.Resources {
		current := r.Current.Get(resource)
		if current != a.current.Get(resource) {
			a.recommended.Set(resource, 0)
			a.target.Set(resource, 0)
		}
		announce := func(said *size.Size, wanted size.Size) {
			before, amount := said.Get(resource), wanted.Get(resource)
			if amount != 0 && amount != current && math.Abs(float64(amount-before)) >= minDrift*float64(before) {
				said.Set(resource, amount)
				isNews = true
			}
		}
		announce(&a.recommended, r.Recommended)
		announce(&a.target, r.Target)
	}
	a.current = r.Current
	return isNews
}
