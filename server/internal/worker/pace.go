package worker

import (
	"sync"
	"time"

	"github.com/tidemark-project/tidemark/internal/wait/gather"
	"github.com/tidemark-project/tidemark/server/internal/queue"
)

// Workers take services (containers of workloads) from a queue, and read their histories from ClickHouse to evaluate them. Most requests
// are routine, such as those of the sweep, which enqueues all services at regular intervals.
//
// Reading one service costs ClickHouse about as much as reading a hundred more in the same query. So when routine requests keep coming, the
// workers wait a few seconds and take them as one batch. This file decides how long they wait.

const (
	// Routine batches are batchInterval apart. After a quiet time, up to promptBatches start without a wait.
	batchInterval = 10 * time.Second
	promptBatches = 12
	// With fewer than smallFleet services, smallInterval and promptSmallBatches apply instead. The sweep then enqueues less than one
	// service in each batchInterval, so waiting would gain little. The interval only bounds the cost of services that change all the time.
	smallFleet         = 60
	smallInterval      = 2 * time.Second
	promptSmallBatches = 60
	// fullPoll is how soon a worker notices that a batch has become full.
	fullPoll = 100 * time.Millisecond
	// A surge, which is a shortage of CPU, gets a batch of its own at once. But if more than promptSurges come in quick succession, or more
	// than one in each surgeInterval, a surge waits up to maxSurgeWait for the next routine batch.
	promptSurges  = 10
	surgeInterval = 15 * time.Second
	maxSurgeWait  = 3 * time.Second
)

// pacer lets routine requests gather in the queue. A full batch never waits, and urgent requests, as for an OOM kill, have a
// worker of their own.
type pacer struct {
	once                   sync.Once
	taking                 chan struct{} // a lock, so that one worker at a time waits; a mutex would stop the clock of testing/synctest
	routine, small, surges *gather.Tick  // rate limiters: Delay says how long to wait, and Ran records a use
}

// takeBatch returns the next batch. It polls the queue until one of these happens:
//
//   - A surge (a shortage of CPU) waits, and surges have been rare. It is taken at once, without waiting for routine requests.
//   - The wait for routine requests is over (routineDelay), or a surge has waited for maxSurgeWait.
//   - The queue is ready (IsReady): a full batch or an urgent request waits, or the queue is shut down.
//
// In the last two cases, surges and routine requests share the batch.
func (w *Worker) takeBatch() map[string]*queue.Evaluation {
	p, size := &w.pacer, w.batchSize()
	p.once.Do(func() {
		p.taking = make(chan struct{}, 1)
		p.routine, p.surges = gather.NewTick(batchInterval, promptBatches), gather.NewTick(surgeInterval, promptSurges)
		p.small = gather.NewTick(smallInterval, promptSmallBatches)
	})
	p.taking <- struct{}{}
	defer func() { <-p.taking }()
	tick := p.routine
	if w.State.Len() < smallFleet {
		tick = p.small
	}

	var surgeSeen time.Time // since when a surge has been waiting for this batch
	for {
		if surgeSeen.IsZero() && w.Queue.HasSurge() {
			isRare := p.surges.Delay() == 0
			p.surges.Ran() // Count the surges that wait too, or a steady flow would still get extra batches.
			if isRare {
				return w.Queue.Take(size)
			}
			surgeSeen = time.Now()
		}
		delay := routineDelay(w.Queue, tick)
		if !surgeSeen.IsZero() {
			delay = min(delay, maxSurgeWait-time.Since(surgeSeen))
		}
		if delay <= 0 || w.Queue.IsReady(size) {
			break
		}
		time.Sleep(min(delay, fullPoll))
	}
	batch := w.Queue.TakeWithSurges(size)
	tick.Ran()
	return batch
}

// routineDelay returns how long the next batch may still wait for more requests. It is 0 if a request has already waited for batchInterval.
// Otherwise the last services of a sweep would wait twice: first behind the full batches, and then for their own to fill.
func routineDelay(q *queue.Queue, tick *gather.Tick) time.Duration {
	if routine := q.Stats().Routine; routine.Waiting > 0 && time.Since(routine.Oldest) >= batchInterval {
		return 0
	}
	return tick.Delay()
}
