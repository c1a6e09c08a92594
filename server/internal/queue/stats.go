package queue

import (
	"container/heap"
	"time"
)

// The queue holds services, which are containers of workloads, until a worker has evaluated their size. This file counts them. Services
// that wait are counted in two lanes: Routine for periodic evaluations, and Urgent for all others, such as after an OOM kill.

// Stats counts the services in the queue by their state, for the status and the metrics.
type Stats struct {
	Urgent, Routine             Lane
	Running, BackingOff, Failed int // BackingOff waits for a retry; Failed has used up its retries
}

// Lane counts the services that wait in one lane.
type Lane struct {
	Waiting int
	Oldest  time.Time // zero if none waits
}

// Stats returns how much there is to do.
func (q *Queue) Stats() Stats {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.tally.stats()
}

// StatsOf is like Stats, but counts only the services for which contains returns true.
func (q *Queue) StatsOf(contains func(service string) bool) Stats {
	q.mu.Lock()
	defer q.mu.Unlock()
	var subset tally
	for service, i := range q.items {
		if contains(service) {
			subset.add(new(*i)) // a copy, because add overwrites the index that the item has in q.tally
		}
	}
	return subset.stats()
}

// tally keeps the counts of Stats up to date as items change. Counting all items on each call would hold the queue's lock for tens of
// milliseconds in a large cluster, and delay the answer to an OOM kill. An item must be removed from the tally before it changes, and added
// again afterwards.
type tally struct {
	states          [Failed + 1]int // the number of items, by State
	urgent, routine oldestFirst
}

func (t *tally) add(i *item) {
	t.states[i.state()]++
	if i.state() == Waiting {
		heap.Push(t.laneOf(i), i)
	}
}

func (t *tally) remove(i *item) {
	t.states[i.state()]--
	if i.state() == Waiting {
		heap.Remove(t.laneOf(i), i.index)
	}
}

func (t *tally) laneOf(i *item) *oldestFirst {
	if i.next.Urgent() {
		return &t.urgent
	}
	return &t.routine
}

func (t *tally) stats() Stats {
	return Stats{
		Urgent: t.urgent.lane(), Routine: t.routine.lane(),
		Running: t.states[Running], BackingOff: t.states[BackingOff], Failed: t.states[Failed],
	}
}

// oldestFirst is a heap of waiting items, ordered by when their next evaluation was requested.
type oldestFirst []*item

func (h *oldestFirst) lane() Lane {
	if len(*h) == 0 {
		return Lane{}
	}
	return Lane{Waiting: len(*h), Oldest: (*h)[0].next.Since}
}

func (h *oldestFirst) Len() int           { return len(*h) }
func (h *oldestFirst) Less(a, b int) bool { return (*h)[a].next.Since.Before((*h)[b].next.Since) }

func (h *oldestFirst) Swap(a, b int) {
	items := *h
	items[a], items[b] = items[b], items[a]
	items[a].index, items[b].index = a, b
}

func (h *oldestFirst) Push(element any) {
	i, _ := element.(*item)
	i.index, *h = len(*h), append(*h, i)
}

func (h *oldestFirst) Pop() any {
	last := len(*h) - 1
	i := (*h)[last]
	(*h)[last], *h = nil, (*h)[:last]
	return i
}
