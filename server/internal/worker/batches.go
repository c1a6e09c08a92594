package worker

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/tidemark-project/tidemark/server/internal/queue"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// Workers read the histories of up to 500 services (containers of workloads) in one batch. A small or busy ClickHouse may lack the time or
// the memory for that. This file halves the size of batches when that happens, and lets it grow again later.
//
// For example, a read of 500 services runs out of memory or takes 15 seconds, so the limit becomes 250 (halve). A minute later, 250
// services are read in 3 seconds. Twice as many would take 6 seconds, which is less than half of slowRead, so the limit doubles (noteRead).
// It has then reached the configured size, and ends.

const (
	// slowRead is how long the read of a batch may take before later batches are made smaller.
	slowRead = 15 * time.Second
	// growAfter is how long batches stay small before twice their size is tried.
	growAfter = time.Minute
	// limitLifetime is the time after which a limit ends in any case. Batches that are never full do not show whether larger ones would
	// succeed.
	limitLifetime = time.Hour
	// probeTimeout is how long ClickHouse may take for the smallest query, which reads probeService. No such service exists.
	probeTimeout = 10 * time.Second
	probeService = "tidemark/is-clickhouse-there"
)

// batchLimit keeps batches smaller than BatchSize while ClickHouse lacks the time or the memory for whole ones. The zero value is
// no limit.
type batchLimit struct {
	mu      sync.Mutex
	size    int       // 0 if there is no limit
	changed time.Time // when size last changed
	cause   error     // why size was last halved
}

// of returns the size of the next batch, given the configured size.
func (l *batchLimit) of(most int) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.size == 0 {
		return most
	}
	return min(l.size, most)
}

// halve lowers the limit to half the size of a batch that was too large.
func (l *batchLimit) halve(size int, cause error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if half := (size + 1) / 2; l.size == 0 || half < l.size {
		l.size, l.changed, l.cause = half, time.Now(), cause
	}
}

// noteRead adapts the limit after a batch of size services was read in the time took. most is the configured size of batches.
func (l *batchLimit) noteRead(size, most int, took time.Duration) {
	// A batch of at most half the limit is no reason to halve it: the limit may have been lowered since that batch began.
	if took >= slowRead && size > l.of(most)/2 {
		l.halve(size, fmt.Errorf("reading %d services took %s", size, took.Round(time.Second)))
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.size == 0 {
		return
	}
	twice := took * time.Duration(2*l.size) / time.Duration(max(1, size)) // the expected time for a batch of twice the limit
	couldDouble := size >= l.size/2 && twice <= slowRead/2                // A small batch says nothing about a large one.
	if couldDouble && time.Since(l.changed) >= growAfter {
		l.size, l.changed = 2*l.size, time.Now()
	}
	if l.size >= most || time.Since(l.changed) >= limitLifetime {
		l.size = 0
	}
}

func (l *batchLimit) end() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.size = 0
}

// Slowness says why batches are small although ClickHouse answers, or returns "".
func (w *Worker) Slowness() string {
	l := &w.limit
	l.mu.Lock()
	defer l.mu.Unlock()
	// ErrTooLarge means that the histories took too much of this server's memory, which is not ClickHouse's fault.
	if l.size == 0 || errors.Is(l.cause, clickhouse.ErrTooLarge) {
		return ""
	}
	return fmt.Sprintf("ClickHouse answers slowly, so services are evaluated %d at a time: give it more CPU or memory, or raise its limits for queries (%v)",
		l.size, l.cause)
}

// overload is the error of a query that ClickHouse could not answer although it answers others. The batch was too large, or its only
// service has too much data.
type overload struct{ cause error }

func (o overload) Error() string {
	return "ClickHouse answers other queries, but not this one: " + o.cause.Error()
}

// Is makes an overload match queue.ErrTransient, which earns more retries, if ClickHouse as a whole was short of memory. Which queries fail
// then is a matter of chance.
func (o overload) Is(target error) bool {
	return target == queue.ErrTransient && clickhouse.IsShortOfMemory(o.cause)
}

// classifyOverload tells a batch that is too large from an outage. It returns an overload if a query has run out of time or memory while a
// small one succeeds. Otherwise it returns the error as it is.
func (w *Worker) classifyOverload(ctx context.Context, err error) error {
	if !clickhouse.IsOverload(err) || ctx.Err() != nil {
		return err
	}
	// ErrTooLarge is this server's own limit on the data that it has received, so it needs no probe.
	if !errors.Is(err, clickhouse.ErrTooLarge) {
		ctx, cancel := context.WithTimeout(ctx, probeTimeout)
		defer cancel()
		if _, failure := w.readNow(ctx, []string{probeService}); failure != nil {
			return err
		}
	}
	return overload{err}
}
