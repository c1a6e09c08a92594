package engine

import (
	"fmt"
	"time"
	"weak"

	"github.com/ClickHouse/ch-go/proto"
	"golang.org/x/sync/semaphore"
)

// These limits keep clients of the embedded ClickHouse from using up the memory of the process.

const (
	maxConnections = 1024
	loginTimeout   = 10 * time.Second
	maxHelloBytes  = 16 << 10
	maxQueryBytes  = 64 << 20
	maxBlockBytes  = 256 << 20
	maxBufferBytes = 1 << 30 // of all connections together
	smallBuffer    = 64 << 10
	maxColumns     = 10_000
	maxSettings    = 10_000
)

func tooLarge(limit int) error {
	size := fmt.Sprintf("%d MiB", limit>>20)
	if limit < 1<<20 {
		size = fmt.Sprintf("%d KiB", limit>>10)
	}
	return newException(proto.ErrLimitExceeded, "The packet is larger than the limit of "+size)
}

// memory accounts for the buffers in which one connection receives packets. It takes their size from maxBufferBytes, which all connections
// share.
type memory struct {
	all   *semaphore.Weighted
	held  int64
	spare weak.Pointer[[]byte] // the buffer of the last INSERT, unless it has been garbage collected
}

// grow returns the buffer with at least the given capacity. Small buffers are not counted, so that ordinary queries work while
// other clients hold all the memory.
func (m *memory) grow(buffer []byte, capacity int) ([]byte, error) {
	if capacity <= cap(buffer) {
		return buffer, nil
	}
	var spare []byte
	if capacity > smallBuffer {
		if last := m.spare.Value(); last != nil && cap(*last) >= capacity {
			spare, *last = (*last)[:0], nil
			capacity = cap(spare)
		}
		more := int64(capacity - cap(buffer))
		if !m.all.TryAcquire(more) {
			return buffer, newException(proto.ErrMemoryLimitExceeded,
				fmt.Sprintf("The packets of all clients exceed the limit of %d MiB: retry, or send smaller blocks", maxBufferBytes>>20))
		}
		m.held += more
	}
	if spare == nil {
		spare = make([]byte, 0, capacity)
	}
	return append(spare, buffer...), nil
}

func (m *memory) release() {
	m.all.Release(m.held)
	m.held = 0
}
