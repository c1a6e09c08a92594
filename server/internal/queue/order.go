package queue

import (
	"container/list"
	"slices"
	"sync/atomic"
)

// This file orders the services (containers of workloads) that wait for an evaluation of their size. There are three lanes, each first in,
// first out. The urgent lane is for signals, such as an OOM kill, and for requests by people. The next is for surges, which are shortages
// of CPU. The routine lane is for the sweep, the regular evaluation of all services.

// maxOvertakings is how many services in a row go ahead of a routine one, so that a flood of signals does not stop the sweep.
const maxOvertakings = 3

// priority names a lane. Lower ones go first.
type priority int

const (
	urgent priority = iota
	surging
	routine
)

func (e *Evaluation) priority() priority {
	switch {
	case slices.Contains(e.Triggers, Signal), slices.Contains(e.Triggers, Manual):
		return urgent
	case slices.Contains(e.Triggers, Surge):
		return surging
	default:
		return routine
	}
}

// urgentFirst implements workqueue.Queue. It gives out the first service of the most urgent lane, but a routine service after every
// maxOvertakings others. The workqueue calls it under its own lock.
type urgentFirst struct {
	queue      *Queue
	lanes      [routine + 1]list.List
	waiting    [routine + 1]atomic.Int64 // the lengths of the lanes, for readers that do not hold the workqueue's lock
	places     map[string]place
	overtaken  int           // how many services in a row have gone ahead of a waiting routine one
	urgentCame chan struct{} // wakes Queue.AwaitUrgent when a service joins the urgent lane
}

// place is where a service waits.
type place struct {
	lane    priority
	element *list.Element
}

func newUrgentFirst(q *Queue) *urgentFirst {
	return &urgentFirst{queue: q, places: map[string]place{}, urgentCame: make(chan struct{}, 1)}
}

func (o *urgentFirst) waits(lane priority) bool { return o.waiting[lane].Load() > 0 }

// Push adds a service at the end of its lane.
func (o *urgentFirst) Push(service string) {
	lane := o.queue.priorityOf(service)
	o.places[service] = place{lane, o.lanes[lane].PushBack(service)}
	o.waiting[lane].Add(1)
	if lane == urgent {
		select {
		case o.urgentCame <- struct{}{}:
		default:
		}
	}
}

// Touch is called when a service that already waits is added again. It moves the service to a more urgent lane if the new request calls for
// that, as when an OOM kill comes during a sweep.
func (o *urgentFirst) Touch(service string) {
	if p := o.places[service]; o.queue.priorityOf(service) < p.lane {
		o.Push(o.remove(p))
	}
}

// Pop takes the next service out. The workqueue calls it only if one waits.
func (o *urgentFirst) Pop() string {
	lane := urgent
	if o.overtaken >= maxOvertakings && o.waits(routine) {
		lane = routine
	}
	for !o.waits(lane) {
		lane++
	}
	if lane == routine {
		o.overtaken = 0
	} else if o.waits(routine) {
		o.overtaken++
	}
	return o.remove(place{lane, o.lanes[lane].Front()})
}

func (o *urgentFirst) remove(p place) string {
	service, _ := o.lanes[p.lane].Remove(p.element).(string)
	delete(o.places, service)
	o.waiting[p.lane].Add(-1)
	return service
}

// Len returns how many services wait.
func (o *urgentFirst) Len() int { return len(o.places) }

// priorityOf returns the lane for the next evaluation of a service, given all that has triggered it so far.
func (q *Queue) priorityOf(service string) priority {
	q.mu.Lock()
	defer q.mu.Unlock()
	if i := q.items[service]; i != nil && i.next != nil {
		return i.next.priority()
	}
	return routine
}
