// Package ctxtime waits in a way that a context can interrupt.
package ctxtime

import (
	"context"
	"time"
)

// Sleep returns after a delay, or as soon as the context ends.
func Sleep(ctx context.Context, delay time.Duration) {
	select {
	case <-time.After(delay):
	case <-ctx.Done():
	}
}
