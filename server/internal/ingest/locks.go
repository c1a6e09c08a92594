package ingest

import (
	"context"
	"sync"
)

// serviceLocks lets one call at a time read and rewrite the stored size of a service. That row also has the service's labels. Without the
// lock, an agent's report could store the old labels again, just after another call has added the label that stops all changes.
type serviceLocks struct {
	mu   sync.Mutex
	held map[string]*serviceLock
}

// serviceLock is the lock of one call on all its services.
type serviceLock struct {
	unlock   func()
	released chan struct{} // closed by unlock
	want     func()        // closes wanted; may be called many times
	wanted   chan struct{} // closed when another call waits, so that the holder stops delaying its insert
}

// lock waits until it has locked all the services.
func (l *serviceLocks) lock(ctx context.Context, services ...string) (*serviceLock, error) {
	for {
		own, other := l.tryLock(services)
		if own != nil {
			return own, nil
		}
		other.want()
		select {
		case <-other.released:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// tryLock locks all the services and returns own. If one is locked already, it locks none and returns that lock as other.
func (l *serviceLocks) tryLock(services []string) (own, other *serviceLock) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, service := range services {
		if other, ok := l.held[service]; ok {
			return nil, other
		}
	}
	if l.held == nil {
		l.held = map[string]*serviceLock{}
	}
	own = &serviceLock{released: make(chan struct{}), wanted: make(chan struct{})}
	own.want = sync.OnceFunc(func() { close(own.wanted) })
	own.unlock = func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		for _, service := range services {
			delete(l.held, service)
		}
		close(own.released)
	}
	for _, service := range services {
		l.held[service] = own
	}
	return own, nil
}
