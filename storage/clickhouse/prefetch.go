package clickhouse

import (
	"context"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
)

// A signal such as an OOM kill is first stored, and then its service is evaluated. Half of the evaluation's queries read usage, which the
// signal does not change. This file runs those queries while the signal is being stored, so that the answer comes sooner.
//
// An evaluation reads its input, the history of the service, with DB.Histories. Usage comes in slots of ten minutes. The one current
// prefetch is kept in db.prefetch.

// prefetchLifetime is how soon after a prefetch the evaluation has to begin. A later evaluation reads the usage itself.
const prefetchLifetime = time.Second

// usagePrefetch is a background read of one service's usage, including its throttling, page cache and CPU peaks.
type usagePrefetch struct {
	service string
	began   time.Time
	done    chan struct{}      // closed when usage is set
	usage   []recommender.Slot // nil if the service has no usage, or if any read has failed
}

// Prefetch starts to prefetch the usage of a service for the next call of Histories, and returns at once.
//
// Only one service is prefetched at a time. When many signals arrive together, no core is idle, and their services are read in one batch
// anyway.
func (db *DB) Prefetch(ctx context.Context, service string) {
	other := db.prefetch.Load()
	if other != nil && time.Since(other.began) < prefetchLifetime {
		return
	}
	prefetch := &usagePrefetch{service: service, began: time.Now(), done: make(chan struct{})}
	if !db.prefetch.CompareAndSwap(other, prefetch) {
		return
	}
	go func() {
		defer close(prefetch.done)
		// The caller's request may end before the evaluation begins, so its context must not cancel the read.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 3*prefetchLifetime)
		defer cancel()
		stop := context.AfterFunc(db.lifetime, cancel) // Closing the DB does cancel it.
		defer stop()
		prefetch.usage = db.readWholeUsage(withHistorySettings(ctx), service) // the same query settings as in an evaluation
	}()
}

// readWholeUsage reads the usage of a service with its throttling, page cache and CPU peaks. It returns nil after any error. The evaluation
// then repeats the queries, and handles the error itself.
func (db *DB) readWholeUsage(ctx context.Context, service string) []recommender.Slot {
	h, services := &histories{now: time.Now(), found: map[string]*model.History{}}, []string{service}
	for _, read := range []readFunc{db.readUsage, db.readThrottlingKnown, db.readPageCache, db.readCPUPeaks} {
		if err := read(ctx, h, services); err != nil || h.found[service] == nil {
			return nil
		}
	}
	if h.hasUnreadable() { // The reads above do not fail for a missing or forbidden optional table, but only note it.
		return nil
	}
	return h.found[service].Usage
}

// takePrefetch returns the prefetch for an evaluation of the services, or nil if there is no usable one. A prefetch is used at most once,
// only for its service alone, and only within prefetchLifetime.
func (db *DB) takePrefetch(services []string, now time.Time) *usagePrefetch {
	prefetch := db.prefetch.Load()
	if prefetch == nil || !slices.Contains(services, prefetch.service) {
		return nil
	}
	// Remove the prefetch even if it turns out to be unusable, so that the next one can start.
	if !db.prefetch.CompareAndSwap(prefetch, nil) {
		return nil
	}
	if len(services) > 1 || now.Sub(prefetch.began).Abs() >= prefetchLifetime {
		return nil
	}
	return prefetch
}

// addTo waits for the prefetch, and puts its usage into a history whose other parts have been read. It returns false if the prefetch has no
// usage, or if a person has declared some of the service's input wrong (discarded it), because the prefetch did not leave that input out.
func (p *usagePrefetch) addTo(h *histories) bool {
	<-p.done
	if p.usage == nil || len(h.discards) > 0 {
		return false
	}
	h.history([]byte(p.service)).Usage = p.usage
	return true
}
