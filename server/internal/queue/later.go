package queue

import (
	"maps"
	"slices"
	"time"
)

// This file schedules evaluations for a later time, such as the end of a service's cool-down. Services that are due at the same time share
// a timer.

// wakeUp holds the services that are due at one time. That may be much of a fleet, as when the hours begin in which a policy allows
// changes.
type wakeUp struct {
	at       int64
	services map[string]bool
	timer    *time.Timer
}

// EnqueueAt asks for a periodic evaluation at a later time, in place of the one that the last call asked for. The zero time only
// cancels that one.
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

// wake enqueues services in the order of their names. In any other, ClickHouse would read ten times as many rows for each batch.
func (q *Queue) wake(w *wakeUp) {
	q.mu.Lock()
	services := slices.Sorted(maps.Keys(w.services))
	for _, service := range services {
		delete(q.wakeUpOf, service)
	}
	if q.wakeUps[w.at] == w { // The timer may have fired just as its last service was taken out.
		delete(q.wakeUps, w.at)
	}
	q.mu.Unlock()
	for _, service := range services {
		_, _, _ = q.Enqueue(service, Periodic) // It fails only at the shut-down.
	}
}
