package queue

import (
	"maps"
	"slices"
	"time"
)

// The queue holds services, which are containers of workloads, until their size is evaluated. This file adds a service to the queue at a
// later time, such as when the waiting time after its last resize ends. Services that are due at the same time share a timer.

// wakeUp holds the services that are due at one time. They can be thousands: if a policy allows changes only from 22:00, all its services
// are due then.
type wakeUp struct {
	at       int64 // Unix time in nanoseconds; the key in Queue.wakeUps
	services map[string]bool
	timer    *time.Timer
}

// EnqueueAt schedules an evaluation of a service, with the low priority of Periodic. A service has at most one such time, so a call
// replaces the previous one. The zero time only cancels it.
func (q *Queue) EnqueueAt(service string, at time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if w := q.wakeUpOf[service]; w != nil {
		delete(q.wakeUpOf, service)
		delete(w.services, service)
		if len(w.services) == 0 {
			w.timer.Stop()
			delete(q.wakeUps, w.at)
		}
	}
	if at.IsZero() || q.isShutDown() {
		return
	}
	w := q.wakeUps[at.UnixNano()]
	if w == nil {
		w = &wakeUp{at: at.UnixNano(), services: map[string]bool{}}
		w.timer, q.wakeUps[w.at] = time.AfterFunc(time.Until(at), func() { q.wake(w) }), w
	}
	w.services[service], q.wakeUpOf[service] = true, w
}

// wake enqueues the services that are due, sorted by name. Workers read services from ClickHouse in batches, and the rows of neighbouring
// names are stored together. In any other order, ClickHouse would read ten times as many rows for each batch.
func (q *Queue) wake(w *wakeUp) {
	q.mu.Lock()
	services := slices.Sorted(maps.Keys(w.services))
	for _, service := range services {
		delete(q.wakeUpOf, service)
	}
	// The timer may have fired just as EnqueueAt removed w, and a new wakeUp may have the same time by now.
	if q.wakeUps[w.at] == w {
		delete(q.wakeUps, w.at)
	}
	q.mu.Unlock()
	for _, service := range services {
		_, _, _ = q.Enqueue(service, Periodic) // It fails only at the shut-down.
	}
}
