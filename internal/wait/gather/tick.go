// Package gather batches database work that is not urgent, so that it needs fewer SQL statements.
//
// A statement costs ClickHouse nearly the same for one row as for a thousand, and each insert leaves a dozen files to sync and to merge. So
// rare work runs at once, and work that keeps coming runs at most once in each interval.
package gather

import (
	"sync"
	"time"
)

// Tick says when the next run of some work may begin. It is safe for concurrent use.
type Tick struct {
	interval time.Duration
	burst    int

	mu   sync.Mutex
	next time.Time
}

// NewTick returns a tick that allows one run in each interval. After a quiet time, up to burst runs may begin without a wait.
func NewTick(interval time.Duration, burst int) *Tick {
	return &Tick{interval: interval, burst: burst}
}

// Delay returns how long the next run has to wait.
func (t *Tick) Delay() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return max(0, time.Until(t.next))
}

// Ran records that a run has begun. Unlike with a rate.Limiter, runs that begin early do not add up to a longer wait, so no delay is ever
// longer than the interval.
func (t *Tick) Ran() {
	t.mu.Lock()
	defer t.mu.Unlock()
	// The time for which nothing ran although it could have is credited against the next wait, up to burst-1 intervals.
	saved := min(max(0, time.Since(t.next)), time.Duration(t.burst-1)*t.interval)
	t.next = time.Now().Add(t.interval - saved)
}
