package gather

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"
)

// Many small inserts cost ClickHouse far more than one large insert. So a Writer makes calls wait for the next tick, and stores their items
// as one batch. A Tick allows one insert in each interval.
//
// Waiting pays only if other calls join. A client that makes each call after the last one has returned would be slowed down to one call in
// each interval. Such calls are called a series. So Write stores a call at once and alone in these cases, in this order:
//  1. The call is as large as a full batch, or its deadline leaves no time to wait (hasTime).
//  2. The call continues a series (continueSeries). noteReturn records in Writer.returned when a caller's only call has returned. If that
//     caller is back within seriesGap, it skips the wait, even while a batch is open.
//  3. No batch is open, and the tick allows an insert now (join).
//  4. No batch is open, the call is small, and the Writer has paused its waiting (join). storeAfter sets Writer.pausedUntil when a batch
//     has waited and still has too few items. It tolerates one such batch after a large one (wasWorthIt).
//
// Cases 2 and 4 both protect a series. Case 2 needs the name of the caller, and works however busy the Writer is. Case 4 needs no name, but
// works only while the batches of all callers together stay small.
//
// Any other call joins the open batch, or opens one. A batch is stored at the next tick, or earlier if it is full or a call is hurried.

const (
	// storeTime is how long an insert is expected to take at most. A call waits for a batch only if its deadline leaves that much time
	// after a whole interval.
	storeTime = 3 * time.Second
	// seriesGap recognizes a series: a caller had a single call under way, and calls again within this time after that call has returned.
	seriesGap = 500 * time.Millisecond
	// pauseTime is for how long small calls are stored at once, after a batch has waited and still had too few items.
	pauseTime = 5 * time.Minute
)

// Writer stores the items of concurrent calls together. Every call returns only after its items are stored. Set the exported fields
// before the first call.
type Writer[Item any] struct {
	Tick  *Tick
	Store func(context.Context, []Item) error
	// Full is the sum of the calls' weights at which a batch is stored without waiting for the tick.
	Full int
	// Enough is how many items a batch needs for its wait to have been worth it. After smaller batches, calls with fewer items than this
	// open no batch for pauseTime.
	Enough int
	// IsOutage reports whether an error is not caused by any item, as when the database is down. After any other error, each call of the
	// batch is stored again alone, so that one bad item does not fail the others.
	IsOutage func(error) bool

	mu          sync.Mutex
	open        *batch[Item]         // the batch that calls can join, or nil
	wasWorthIt  bool                 // the last batch had enough items
	pausedUntil time.Time            // until then, small calls open no batch
	returned    map[string]time.Time // by caller: when its only call returned
}

// Call is what one caller wants stored.
type Call[Item any] struct {
	Items  []Item
	Weight int // how much the items count towards Writer.Full
	// Hurry ends the wait when it is closed. It is optional.
	Hurry <-chan struct{}
	// Callers are optional names that may identify who is calling. They let the Writer recognize a series, so that only its first call
	// waits.
	Callers []string
}

type batch[Item any] struct {
	calls   []*Call[Item] // without those that have given up
	weight  int
	callsBy map[string]int     // the number of calls, by caller
	cancel  context.CancelFunc // ends the wait for the tick, or the insert
	closed  chan struct{}      // closed when it takes no more calls
	stored  chan struct{}      // closed when err is set
	err     error
}

// Write stores the items of a call, alone or together with those of others.
func (w *Writer[Item]) Write(ctx context.Context, call Call[Item]) error {
	if call.Weight >= w.Full || !w.hasTime(ctx) {
		return w.Store(ctx, call.Items)
	}
	if caller, ok := w.continueSeries(call.Callers); ok {
		defer w.noteReturn(map[string]int{caller: 1})
		return w.Store(ctx, call.Items)
	}
	b := w.join(ctx, &call)
	if b == nil {
		return w.Store(ctx, call.Items)
	}
	if err := w.await(ctx, b, &call); err != nil {
		w.leave(b, &call)
		return err
	}
	if b.err == nil || w.IsOutage(b.err) {
		return b.err
	}
	// The batch may have failed for an item of another call.
	return w.Store(ctx, call.Items)
}

func (w *Writer[Item]) hasTime(ctx context.Context) bool {
	deadline, ok := ctx.Deadline()
	return !ok || time.Until(deadline) >= w.Tick.interval+storeTime
}

// join adds a call to the open batch, or opens one. It returns nil if the call need not wait.
func (w *Writer[Item]) join(ctx context.Context, call *Call[Item]) *batch[Item] {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.open == nil {
		delay := w.Tick.Delay()
		isPaused := time.Now().Before(w.pausedUntil) && len(call.Items) < w.Enough
		if delay == 0 || isPaused {
			w.Tick.Ran()
			return nil
		}
		shared, cancel := context.WithCancel(context.WithoutCancel(ctx)) // The first caller may give up, and the others not.
		w.open = &batch[Item]{callsBy: map[string]int{}, cancel: cancel, closed: make(chan struct{}), stored: make(chan struct{})}
		go w.storeAfter(shared, w.open, delay)
	}
	b := w.open
	b.calls, b.weight = append(b.calls, call), b.weight+call.Weight
	for _, caller := range call.Callers {
		b.callsBy[caller]++
	}
	if b.weight >= w.Full {
		w.closeLocked(b)
	}
	return b
}

// await returns when the batch has its result, or with the error of the context.
func (w *Writer[Item]) await(ctx context.Context, b *batch[Item], call *Call[Item]) error {
	select {
	case <-b.closed:
	case <-call.Hurry:
		w.mu.Lock()
		w.closeLocked(b)
		w.mu.Unlock()
	case <-ctx.Done():
		return ctx.Err()
	}
	select {
	case <-b.stored:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// leave removes a call whose context has ended from its batch. The batch is cancelled when its last call leaves, so that nothing writes
// after a server has stopped.
func (w *Writer[Item]) leave(b *batch[Item], call *Call[Item]) {
	w.mu.Lock()
	defer w.mu.Unlock()
	// The caller may write newer items next. If the old items stayed in the batch, they would overwrite those seconds later.
	b.calls = slices.DeleteFunc(b.calls, func(other *Call[Item]) bool { return other == call })
	b.weight -= call.Weight
	if len(b.calls) > 0 {
		return
	}
	b.cancel()
	if w.open == b {
		w.open = nil
	}
}

// storeAfter stores a batch after a delay, or as soon as it is closed.
func (w *Writer[Item]) storeAfter(ctx context.Context, b *batch[Item], delay time.Duration) {
	defer b.cancel()
	select {
	case <-b.closed:
	case <-ctx.Done():
	case <-time.After(delay):
	}
	w.mu.Lock()
	if len(b.calls) == 0 {
		w.mu.Unlock()
		return
	}
	var items []Item
	for _, call := range b.calls {
		items = append(items, call.Items...)
	}
	// Decide whether waiting still pays. A small batch counts against it only if other calls had time to join: the batch was not closed
	// early, and has waited for at least half an interval.
	hasWaitedLong := w.open == b && delay >= w.Tick.interval/2
	switch {
	case len(items) >= w.Enough:
		w.wasWorthIt, w.pausedUntil = true, time.Time{}
	case hasWaitedLong && w.wasWorthIt:
		// Calls come at random, so even a busy fleet has a small batch now and then. A pause after each would leave little sharing.
		w.wasWorthIt = false
	case hasWaitedLong:
		w.pausedUntil = time.Now().Add(pauseTime)
	}
	w.closeLocked(b)
	w.mu.Unlock()

	b.err = w.Store(ctx, items)
	w.noteReturn(b.callsBy)
	close(b.stored)
}

// closeLocked lets no more calls join a batch. w.mu must be held.
func (w *Writer[Item]) closeLocked(b *batch[Item]) {
	if w.open == b {
		w.open = nil
		w.Tick.Ran()
		close(b.closed)
	}
}

// continueSeries returns the first of the callers that is in a series: its only call has just returned, and it has no call in the open
// batch. Each return lets one further call skip the wait.
func (w *Writer[Item]) continueSeries(callers []string) (string, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, caller := range callers {
		isWaiting := w.open != nil && w.open.callsBy[caller] > 0
		if !isWaiting && time.Since(w.returned[caller]) < seriesGap {
			delete(w.returned, caller)
			return caller, true
		}
	}
	return "", false
}

// noteReturn records that calls return now. A caller with several calls at once does not wait for each answer, so it has no series.
func (w *Writer[Item]) noteReturn(callsBy map[string]int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.returned == nil {
		w.returned = map[string]time.Time{}
	}
	maps.DeleteFunc(w.returned, func(_ string, at time.Time) bool { return time.Since(at) >= seriesGap })
	for caller, calls := range callsBy {
		if calls == 1 {
			w.returned[caller] = time.Now()
		}
	}
}
