package server

import (
	"sync"
	"testing"
	"time"
	"weak"

	"github.com/stretchr/testify/require"
)

func TestPooledMemoryIsFreedOnceABurstIsOver(t *testing.T) {
	var (
		b    burst
		pool sync.Pool
	)
	history := new([1 << 16]byte)
	spare := weak.Make(history)
	pool.Put(history)

	b.noteBatch(500)
	b.freeIfOver(t.Context())
	require.NotNil(t, b.lastBatch.Load(), "the next batch may need it")

	b.lastBatch.Store(new(time.Now().Add(-burstEndsAfter)))
	b.noteBatch(50)
	b.freeIfOver(t.Context())
	require.Nil(t, spare.Value())
	require.Nil(t, pool.Get())
}
