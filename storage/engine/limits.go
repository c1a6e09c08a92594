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
	maxHelloBytes  = 16 << 10  // of the packet with which a client logs in
	maxQueryBytes  = 64 << 20  // of a statement with its settings
	maxBlockBytes  = 256 << 20 // of one block of rows in an INSERT
	maxBufferBytes = 1 << 30   // of all connections together
	smallBuffer    = 64 << 10  // buffers up to this size do not count against maxBufferBytes
	maxColumns     = 10_000    // of a block
	maxSettings    = 10_000    // of a query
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
	all  *semaphore.Weighted // the bytes of maxBufferBytes
	held int64               // how many of them this connection has acquired
	// spare is the buffer of the last INSERT, which the next one can reuse. The pointer is weak, so that an idle connection holds no
	// memory.
	spare weak.Pointer[[]byte]
}

// grow returns a buffer with the same content and at least the given capacity. Small buffers are not counted, so that ordinary queries work
// while other clients hold all the memory.
func (m *memory) grow(buffer []byte, capacity int) ([]byte, error) {
	if capacity <= cap(buffer) {
		return buffer, nil
	}
	var larger []byte
	if capacity > smallBuffer {
		if last := m.spare.Value(); last != nil && cap(*last) >= capacity {
			larger, *last = (*last)[:0], nil // Take the spare buffer, so that it is not handed out twice.
			capacity = cap(larger)
		}
		more := int64(capacity - cap(buffer))
		if !m.all.TryAcquire(more) {
			return buffer, newException(proto.ErrMemoryLimitExceeded,
				fmt.Sprintf("The packets of all clients exceed the limit of %d MiB: retry, or send smaller blocks", maxBufferBytes>>20))
		}
		m.held += more
	}
	if larger == nil {
		larger = make([]byte, 0, capacity)
	}
	return append(larger, buffer...), nil
}

// release gives back all bytes that the connection has acquired. The caller must have dropped its buffers.
func (m *memory) release() {
	m.all.Release(m.held)
	m.held = 0
}
