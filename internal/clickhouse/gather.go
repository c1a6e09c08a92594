package clickhouse

import (
	"context"
	"maps"
	"sync"
	"time"

	"google.golang.org/grpc/peer"
)

const (
	// gatherGap is how closely calls have to follow each other to share an insert, and gatherLimit how long the first one waits.
	gatherGap   = 500 * time.Millisecond
	gatherLimit = 3 * time.Second
	// gatherRows is the number of rows that is worth an insert of its own.
	gatherRows = 20_000
	// gatherPause is how long nobody waits after a wait was in vain, as it is for a writer that makes one call after the other.
	gatherPause = 30 * time.Second
	// minGathered is the number of calls from which a wait was not in vain. A few writers whose calls wait for each other cannot
	// reach it, so they are not slowed down.
	minGathered = 8
)

// gatherer lets the calls of many small writers share an insert, which costs ClickHouse nearly the same with few rows. It is for
// rows that nobody waits for. Every call returns only after its rows are stored. The zero value is ready for use.
//
// Two kinds of calls never wait: one whose deadline is near, and one that continues a series, in which a writer makes each call as
// soon as the last has returned. Beside busy writers, every call of a series would otherwise take the whole gatherLimit.
type gatherer[Row any] struct {
	serviceOf func(Row) string // optional; see writer

	mu       sync.Mutex
	lastCall time.Time
	paused   time.Time // until when
	open     *gathering[Row]
	returned map[writer]time.Time // when a writer's only call ended, if it had waited or continued a series
}

// writer is a guess at who makes a call, and has one field set. Neither is enough alone: a writer may go through many services, and
// the writers behind a proxy or the HTTP API share a connection.
type writer struct{ connection, service string }

// gathering is the rows of one insert.
type gathering[Row any] struct {
	rows    []Row
	calls   int
	callsBy map[writer]int
	full    chan struct{} // closed when it has gatherRows
	done    chan struct{} // closed when err is set
	err     error
}

// write stores rows with insert, alone or together with those of other calls.
func (g *gatherer[Row]) write(ctx context.Context, rows []Row, insert func(context.Context, []Row) error) error {
	if len(rows) == 0 || len(rows) >= gatherRows || !canWait(ctx) {
		return insert(ctx, rows)
	}
	writers := g.writersOf(ctx, rows[0])
	if w, ok := g.continueSeries(writers); ok {
		defer g.noteReturn(map[writer]int{w: 1})
		return insert(ctx, rows)
	}
	shared := g.join(ctx, writers, rows, insert)
	if shared == nil {
		return insert(ctx, rows)
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-shared.done:
	}
	if shared.err != nil && !IsOutage(shared.err) && shared.calls > 1 { // the rows of another call may be to blame
		return insert(ctx, rows)
	}
	return shared.err
}

// canWait reports whether a call has time for the longest wait, and as much again for the insert.
func canWait(ctx context.Context) bool {
	deadline, ok := ctx.Deadline()
	return ctx.Err() == nil && (!ok || time.Until(deadline) >= 2*gatherLimit)
}

func (g *gatherer[Row]) writersOf(ctx context.Context, first Row) (writers []writer) {
	if caller, ok := peer.FromContext(ctx); ok {
		writers = append(writers, writer{connection: caller.Addr.String()})
	}
	if g.serviceOf != nil {
		writers = append(writers, writer{service: g.serviceOf(first)})
	}
	return writers
}

// continueSeries returns the writer whose only call has just returned, if there is one. Each return counts for one further call.
func (g *gatherer[Row]) continueSeries(writers []writer) (writer, bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, w := range writers {
		isWaiting := g.open != nil && g.open.callsBy[w] > 0
		if !isWaiting && time.Since(g.returned[w]) < gatherGap {
			delete(g.returned, w)
			return w, true
		}
	}
	return writer{}, false
}

// noteReturn records that calls return now. A writer with several calls at once does not wait for each answer, so it has no series.
func (g *gatherer[Row]) noteReturn(callsBy map[writer]int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.returned == nil {
		g.returned = map[writer]time.Time{}
	}
	maps.DeleteFunc(g.returned, func(_ writer, at time.Time) bool { return time.Since(at) >= gatherGap })
	for w, calls := range callsBy {
		if calls == 1 {
			g.returned[w] = time.Now()
		}
	}
}

// join adds rows to the open gathering, or opens one. It returns nil if waiting for others is not worth it.
func (g *gatherer[Row]) join(ctx context.Context, writers []writer, rows []Row, insert func(context.Context, []Row) error) *gathering[Row] {
	g.mu.Lock()
	defer g.mu.Unlock()
	isBusy := time.Since(g.lastCall) < gatherGap && time.Now().After(g.paused)
	g.lastCall = time.Now()
	if g.open == nil && !isBusy {
		return nil
	}
	if g.open == nil {
		g.open = &gathering[Row]{callsBy: map[writer]int{}, full: make(chan struct{}), done: make(chan struct{})}
		go g.flush(context.WithoutCancel(ctx), g.open, insert) // the first caller may give up, and the others not
	}
	shared := g.open
	shared.rows, shared.calls = append(shared.rows, rows...), shared.calls+1
	for _, w := range writers {
		shared.callsBy[w]++
	}
	if len(shared.rows) >= gatherRows {
		close(shared.full)
		g.open = nil
	}
	return shared
}

// flush inserts a gathering when it is full or due.
func (g *gatherer[Row]) flush(ctx context.Context, shared *gathering[Row], insert func(context.Context, []Row) error) {
	limit := time.Now().Add(gatherLimit)
	for wait := g.closeIfDue(shared, limit); wait > 0; wait = g.closeIfDue(shared, limit) {
		select {
		case <-shared.full:
		case <-time.After(wait):
		}
	}
	shared.err = insert(ctx, shared.rows)
	g.noteReturn(shared.callsBy)
	close(shared.done)
}

// closeIfDue returns how much longer a gathering takes calls. If that is no time, it has been closed.
func (g *gatherer[Row]) closeIfDue(shared *gathering[Row], limit time.Time) time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.open != shared {
		return 0
	}
	wait := min(time.Until(limit), gatherGap-time.Since(g.lastCall))
	if wait > 0 {
		return wait
	}
	if shared.calls < minGathered {
		g.paused = time.Now().Add(gatherPause)
	}
	g.open = nil
	return 0
}
