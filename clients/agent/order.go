package agent

import "container/list"

// growthFirst is the order in which services are changed: those that get more first, each kind in the order of arrival. The
// workqueue calls it under its own lock.
type growthFirst struct {
	grows           func(service string) bool
	growing, others list.List
	places          map[string]place
}

// place is where a service waits.
type place struct {
	queue   *list.List
	element *list.Element
}

func newGrowthFirst(grows func(string) bool) *growthFirst {
	return &growthFirst{grows: grows, places: make(map[string]place)}
}

// Push adds a service.
func (q *growthFirst) Push(service string) {
	queue := &q.others
	if q.grows(service) {
		queue = &q.growing
	}
	q.places[service] = place{queue, queue.PushBack(service)}
}

// Touch is called when a service that waits has got a newer recommendation.
func (q *growthFirst) Touch(service string) {
	if p := q.places[service]; p.queue == &q.others && q.grows(service) {
		q.others.Remove(p.element)
		q.Push(service)
	}
}

// Pop takes the next service out.
func (q *growthFirst) Pop() string {
	queue := &q.growing
	if queue.Len() == 0 {
		queue = &q.others
	}
	service, _ := queue.Remove(queue.Front()).(string)
	delete(q.places, service)
	return service
}

// Len returns how many services wait.
func (q *growthFirst) Len() int { return q.growing.Len() + q.others.Len() }
