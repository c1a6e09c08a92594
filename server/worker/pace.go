package worker

import (
	"sync"
	"time"

	"golang.org/x/time/rate"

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
	// A surge has a batch of its own, unless more than promptSurges come in quick succession or more than one in each surgeInterval.
	// Then it waits up to maxSurgeGather for the next routine batch.
	promptSurges   = 10
	surgeInterval  = 15 * time.Second
	maxSurgeGather = 3 * time.Second
)

// pacer lets routine requests gather into batches when they keep coming, as reading one service costs ClickHouse as much as reading
// a hundred more. A full batch never waits, and urgent requests have a worker of their own.
type pacer struct {
	once   sync.Once
	taking chan struct{} // a lock; a mutex would stop the clock of testing/synctest
	prompt *rate.Limiter // of the batches of surges that do not wait

	mu   sync.Mutex
	due  time.Time     // of the next batch
	took time.Duration // the latest batch that has ended
}

// take returns the next batch, when it is full or due.
func (p *pacer) take(q *queue.Queue, size int) map[string]*queue.Evaluation {
	p.once.Do(func() {
		p.taking, p.prompt = make(chan struct{}, 1), rate.NewLimiter(rate.Every(surgeInterval), promptSurges)
	})
	p.taking <- struct{}{}
	defer func() { <-p.taking }()
	take := q.TakeWithSurges
	if isPrompt := p.await(q, size); isPrompt {
		take = q.Take
	}
	batch := take(size)
	p.mu.Lock()
	defer p.mu.Unlock()
	credit := min(max(time.Since(p.due), 0), maxCredit)
	p.due = time.Now().Add(min(gatherFactor*p.took, maxGather) - credit)
	return batch
}

// await returns when the next batch should be taken, and whether that is for surges that have not had to wait.
func (p *pacer) await(q *queue.Queue, size int) (isPrompt bool) {
	var surgeSeen time.Time
	for {
		if surgeSeen.IsZero() && q.HasSurge() {
			if p.prompt.Allow() {
				return true
			}
			surgeSeen = time.Now()
		}
		wait := p.untilDue(q)
		if !surgeSeen.IsZero() {
			wait = min(wait, maxSurgeGather-time.Since(surgeSeen))
		}
		if wait <= 0 || q.IsReady(size) {
			return false
		}
		time.Sleep(min(wait, fullPoll))
	}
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
