package state

import (
	"context"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

const (
	// A round ends after roundLength, or when it has roundSize reports. Agents send twice as many at once.
	roundLength = 4 * time.Second
	roundSize   = 8
	// promptReports is how many reports may come in quick succession before any waits for a round.
	promptReports = 20
	// roundsPause is how long no report waits after one has waited alone, as those of an agent that sends one at a time do.
	roundsPause = 5 * time.Minute
)

// rounds lets the reports of a steady flow of changes wait for each other, so that they share an insert. An agent makes a change
// every second by default, and an insert for each would be a fifth of all that ClickHouse does for 10,000 services.
type rounds struct {
	prompt *rate.Limiter

	mu     sync.Mutex
	open   *round
	paused time.Time // until when
}

type round struct {
	reports int
	ended   chan struct{}
}

func newRounds() *rounds {
	return &rounds{prompt: rate.NewLimiter(rate.Every(roundLength), promptReports)}
}

// wait returns when a report should be saved. A caller with little time does not wait.
func (r *rounds) wait(ctx context.Context) {
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) < 2*roundLength {
		return
	}
	joined := r.join()
	if joined == nil {
		return
	}
	select {
	case <-joined.ended:
	case <-ctx.Done():
	}
}

// join returns the round of a report, or nil if it need not wait.
func (r *rounds) join() *round {
	r.mu.Lock()
	defer r.mu.Unlock()
	isPrompt := r.prompt.Allow() || time.Now().Before(r.paused)
	if r.open == nil && isPrompt {
		return nil
	}
	if r.open == nil {
		opened := &round{ended: make(chan struct{})}
		r.open = opened
		time.AfterFunc(roundLength, func() { r.expire(opened) })
	}
	joined := r.open
	joined.reports++
	if joined.reports == roundSize {
		r.endLocked()
	}
	return joined
}

// expire ends a round that has not become full.
func (r *rounds) expire(due *round) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.open != due {
		return
	}
	if due.reports == 1 {
		r.paused = time.Now().Add(roundsPause)
	}
	r.endLocked()
}

// endLocked ends the open round. r.mu must be held.
func (r *rounds) endLocked() {
	close(r.open.ended)
	r.open = nil
}
