package ingest

import (
	"context"
	"sync"
)

// serviceLocks lets one call at a time read and rewrite the size of a service. Otherwise an agent's report could store the old
// labels again just after a source has added a hold.
type serviceLocks struct {
	mu   sync.Mutex
	held map[string]chan struct{} // closed on release
}

// lock waits until it has locked all the services.
func (l *serviceLocks) lock(ctx context.Context, services ...string) (unlock func(), err error) {
	for {
		unlock, released := l.tryLock(services)
		if unlock != nil {
			return unlock, nil
		}
		select {
		case <-released:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// tryLock locks all the services, or none and returns what to wait for.
func (l *serviceLocks) tryLock(services []string) (unlock func(), released <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, service := range services {
		if other, ok := l.held[service]; ok {
			return nil, other
		}
	}
	if l.held == nil {
		l.held = map[string]chan struct{}{}
	}
	own := make(chan struct{})
	for _, service := range services {
		l.held[service] = own
	}
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		for _, service := range services {
			delete(l.held, service)
		}
		close(own)
	}, nil
}
