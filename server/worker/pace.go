package worker

import (
	"sync"
	"time"

	"github.com/tidemark-project/tidemark/server/queue"
)

const (
	// Over time, routine batches are so many times as far apart as one takes, up to maxGather.
	gatherFactor = 80
	maxGather    = 10 * time.Second
	// maxCredit is how much of a quiet time is made up for by batches that do not wait.
	maxCredit = 2 * time.Minute
	// fullPoll is how soon a worker notices that a batch has become full.
	fullPoll = 100 * time.Millisecond
)

// pacer lets routine requests gather into batches when they keep coming, as reading one service costs ClickHouse as much as reading
// a hundred more. A full batch never waits, and urgent requests have a worker of their own.
type pacer struct {
	once   sync.Once
	taking chan struct{} // a lock; a mutex would stop the clock of testing/synctest

	mu   sync.Mutex
	due  time.Time     // of the next batch
	took time.Duration // the latest batch that has ended
}

// take returns the next batch, when it is full or due.
func (p *pacer) take(q *queue.Queue, size int) map[string]*queue.Evaluation {
	p.once.Do(func() { p.taking = make(chan struct{}, 1) })
	p.taking <- struct{}{}
	defer func() { <-p.taking }()
	for wait := p.untilDue(q); wait > 0 && !q.IsReady(size); wait = p.untilDue(q) {
		time.Sleep(min(wait, fullPoll))
	}
	batch := q.Take(size)
	p.mu.Lock()
	defer p.mu.Unlock()
	credit := min(max(time.Since(p.due), 0), maxCredit)
	p.due = time.Now().Add(min(gatherFactor*p.took, maxGather) - credit)
	return batch
}

// untilDue returns how long the next batch may still gather. The time that a request has spent behind full batches counts, or the
// last services of each sweep would wait once more.
func (p *pacer) untilDue(q *queue.Queue) time.Duration {
	if routine := q.Stats().Routine; routine.Waiting > 0 && time.Since(routine.Oldest) >= maxGather {
		return 0
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Until(p.due)
}

// finished notes how long a batch took.
func (p *pacer) finished(took time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.took = took
}
