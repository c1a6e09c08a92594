package clickhouse

import (
	"context"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
)

// Half of the reads of an evaluation are about usage, which a signal does not change. They can run while the signal is being stored.

// aheadLifetime is how soon the evaluation has to follow. A later one reads everything itself.
const aheadLifetime = time.Second

// usageAhead is the usage of a service, with its throttling, page cache and peaks.
type usageAhead struct {
	service string
	began   time.Time
	done    chan struct{}      // closed when usage is set
	usage   []recommender.Slot // nil if it has none, or if any read has failed
}

// ReadAhead begins the next call of Histories for one service, and returns at once. It does that for one service at a time, since many
// signals together leave no core idle, and share their reads.
func (db *DB) ReadAhead(ctx context.Context, service string) {
	other := db.ahead.Load()
	if other != nil && time.Since(other.began) < aheadLifetime {
		return
	}
	ahead := &usageAhead{service: service, began: time.Now(), done: make(chan struct{})}
	if !db.ahead.CompareAndSwap(other, ahead) {
		return
	}
	go func() {
		defer close(ahead.done)
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 3*aheadLifetime) // The evaluation outlives the caller.
		defer cancel()
		stop := context.AfterFunc(db.lifetime, cancel)
		defer stop()
		ahead.usage = db.readWholeUsage(withoutPrewhere(ctx), service)
	}()
}

// readWholeUsage leaves errors to the evaluation, which meets them again.
func (db *DB) readWholeUsage(ctx context.Context, service string) []recommender.Slot {
	h, services := &histories{now: time.Now(), found: map[string]*model.History{}}, []string{service}
	for _, read := range []readFunc{db.readUsage, db.readThrottlingKnown, db.readPageCache, db.readCPUPeaks} {
		if err := read(ctx, h, services); err != nil || h.found[service] == nil {
			return nil
		}
	}
	if h.hasUnreadable() {
		return nil
	}
	return h.found[service].Usage
}

// takeAhead returns what has been read ahead for a batch at a time, or nil. It serves one evaluation at most.
func (db *DB) takeAhead(services []string, now time.Time) *usageAhead {
	ahead := db.ahead.Load()
	if ahead == nil || !slices.Contains(services, ahead.service) {
		return nil
	}
	if !db.ahead.CompareAndSwap(ahead, nil) {
		return nil
	}
	if len(services) > 1 || now.Sub(ahead.began).Abs() >= aheadLifetime {
		return nil
	}
	return ahead
}

// addTo gives the usage to a history whose other parts have been read, and reports whether it could.
func (a *usageAhead) addTo(h *histories) bool {
	<-a.done
	if a.usage == nil || len(h.discards) > 0 {
		return false
	}
	history := h.history([]byte(a.service))
	history.Usage = a.usage
	if !needsCPUPeaks(history) { // The answer must not depend on how its history was read.
		for i := range history.Usage {
			history.Usage[i].CPUPeakMillis, history.Usage[i].Starting = 0, false
		}
	}
	return true
}
