package httpguard

import (
	"bytes"
	"context"
	"sync"
	"sync/atomic"
)

// This file enforces Limits.Memory. Each transport has a total of the memory that its answers (HTTP responses) are estimated to take once
// they are decoded. An answer adds to that total while it is read, and its part is subtracted when the answer is no longer needed.

// account records what some answers have added to the totals, so that release can subtract it again.
type account struct {
	mu       sync.Mutex
	charged  map[*atomic.Int64]int64 // the bytes added, by the transport's total that they were added to
	isClosed bool                    // release has been called
}

type accountKey struct{}

// Keep returns a context for requests whose answers the caller keeps. They count against Limits.Memory until release is called. Other
// answers count only until their body is closed.
func Keep(ctx context.Context) (_ context.Context, release func()) {
	kept := &account{}
	return context.WithValue(ctx, accountKey{}, kept), kept.release
}

// charge adds an amount to the total of a transport, remembers it for release, and returns the new total.
func (a *account) charge(total *atomic.Int64, amount int64) int64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.isClosed { // A read can end after the body was closed, and nothing would subtract its amount.
		return 0
	}
	if a.charged == nil {
		a.charged = map[*atomic.Int64]int64{}
	}
	a.charged[total] += amount
	return total.Add(amount)
}

func (a *account) release() {
	a.mu.Lock()
	defer a.mu.Unlock()
	for total, amount := range a.charged {
		total.Add(-amount)
	}
	a.charged, a.isClosed = nil, true
}

// estimateMemory returns roughly how much memory it takes to read and decode a piece of JSON. It counts several copies of the text, plus a
// fixed cost for each object, key and element. The length alone would not do: the three bytes "{}," become a struct or a map that takes
// fifty times as much memory.
func estimateMemory(json []byte) int64 {
	const copies, objectBytes, keyBytes, elementBytes = 3, 192, 32, 32
	objects := bytes.Count(json, []byte("{"))
	keys := bytes.Count(json, []byte(":"))
	elements := bytes.Count(json, []byte(","))
	return int64(len(json))*copies + int64(objects)*objectBytes + int64(keys)*keyBytes + int64(elements)*elementBytes
}
