package process

import (
	"context"
	"sync/atomic"
	"time"
)

const restartDelay = 200 * time.Millisecond

// Supervisor starts a program again whenever it ends, as a kubelet does.
type Supervisor struct {
	current atomic.Pointer[Process]
	cancel  context.CancelFunc
	done    chan struct{}
}

// Supervise calls start now, and again after each end of the process that it has returned. It tells logf of each restart.
func Supervise(start func() (*Process, error), logf func(format string, args ...any)) (*Supervisor, error) {
	first, err := start()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	s := &Supervisor{cancel: cancel, done: make(chan struct{})}
	s.current.Store(first)
	go func() {
		defer close(s.done)
		for s.awaitRestart(ctx) {
			ended := s.Current()
			logf("%s has ended (%v), and is started again", ended, ended.Wait())
			next, err := start()
			if err != nil {
				logf("it does not start: %v", err)
				continue
			}
			s.current.Store(next)
		}
	}()
	return s, nil
}

// awaitRestart waits until it is time for the next start. It reports false if the context ends first.
func (s *Supervisor) awaitRestart(ctx context.Context) bool {
	select {
	case <-s.Current().exited:
	case <-ctx.Done():
		return false
	}
	select {
	case <-time.After(restartDelay):
		return true
	case <-ctx.Done():
		return false
	}
}

// Current returns the process that was started last. It may have ended.
func (s *Supervisor) Current() *Process { return s.current.Load() }

// Release ends the restarts, and returns the last process for the caller to stop or kill.
func (s *Supervisor) Release() *Process {
	s.cancel()
	<-s.done
	return s.Current()
}
