package worker

import (
	"sync"
	"time"

	"github.com/tidemark-project/tidemark/server/queue"
)

const (
	// A routine request waits for others at most so many times as long as the last batch took, up to maxGather.
	gatherFactor = 4
	maxGather    = 3 * time.Second
	// fullPoll is how soon a worker notices that a batch has become full.
	fullPoll = 20 * time.Millisecond
)

// pacer lets routine requests gather into batches, as reading one service costs ClickHouse as much as reading a hundred more. A
// full batch never waits, and urgent requests have a worker of their own.
type pacer struct {
	once   sync.Once
	taking chan struct{} // a lock; a mutex would stop the clock of testing/synctest

	mu    sync.Mutex
	asked time.Time     // of the newest routine request that was taken; those that wait came later
	took  time.Duration // the latest batch that has ended
}

// take returns the next batch, when it is full or due.
func (p *pacer) take(q *queue.Queue, size int) map[string]*queue.Evaluation {
	p.once.Do(func() { p.taking = make(chan struct{}, 1) })
	p.taking <- struct{}{}
	defer func() { <-p.taking }()
	for wait := p.untilDue(); wait > 0 && !q.IsReady(size); wait = p.untilDue() {
		time.Sleep(min(wait, fullPoll))
	}
	batch := q.Take(size)
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, evaluation := range batch {
		if !evaluation.Urgent() && evaluation.Since.After(p.asked) {
			p.asked = evaluation.Since
		}
	}
	return batch
}

func (p *pacer) untilDue() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Until(p.asked.Add(min(gatherFactor*p.took, maxGather)))
}

// finished notes how long a batch took.
func (p *pacer) finished(took time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.took = took
}
