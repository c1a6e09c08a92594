package server

import (
	"context"
	"runtime"
	"runtime/debug"
	"sync/atomic"
	"time"
)

const (
	// burstBatch is the size of a batch whose histories take about 25 MB.
	burstBatch = 400
	// burstEndsAfter is longer than the tick of routine batches. So a fleet whose batches are always large keeps its memory.
	burstEndsAfter = 12 * time.Second
)

// burst returns memory to the system after many services were evaluated at once, as at a start or for a new policy.
//
// Their histories stay in a sync.Pool for two garbage collections, and until then let the heap grow by as much again. A server at
// rest makes so little garbage that it would keep those 200 MB for minutes.
type burst struct {
	lastBatch atomic.Pointer[time.Time] // nil once the memory is returned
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
