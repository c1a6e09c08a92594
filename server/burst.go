package server

import (
	"context"
	"runtime"
	"runtime/debug"
	"sync/atomic"
	"time"
)

const (
	// burstBatch is the number of services from which a batch of evaluations counts as large. Their histories, which hold the usage that is
	// read for an evaluation, take about 25 MB.
	burstBatch = 400
	// burstEndsAfter is how long after the last large batch the memory is returned. It is longer than the interval of routine batches, so a
	// server whose batches are always large keeps its memory.
	burstEndsAfter = 12 * time.Second
)

// burst returns memory to the operating system after many services were evaluated at once, as at a start or for a new policy.
//
// The histories of those services are reused through a sync.Pool, which keeps them for two garbage collections. Until then they count as
// live, so the heap may also grow by as much again. An idle server makes so little garbage that it would keep about 200 MB for minutes.
type burst struct {
	lastBatch atomic.Pointer[time.Time] // when the last large batch ended; nil once the memory is returned
}

func (b *burst) noteBatch(services int) {
	if services >= burstBatch {
		b.lastBatch.Store(new(time.Now()))
	}
}

func (b *burst) freeIfOver(context.Context) {
	last := b.lastBatch.Load()
	if last == nil || time.Since(*last) < burstEndsAfter {
		return
	}
	if b.lastBatch.CompareAndSwap(last, nil) {
		runtime.GC()
		debug.FreeOSMemory() // This is the second collection.
	}
}
