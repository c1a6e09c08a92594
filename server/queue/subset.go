package queue

// StatsOf is Stats for some services.
func (q *Queue) StatsOf(contains func(service string) bool) Stats {
	q.mu.Lock()
	defer q.mu.Unlock()
	subset := Queue{items: map[string]*item{}}
	for service, i := range q.items {
		if contains(service) {
			subset.items[service] = i
		}
	}
	return subset.Stats()
}
