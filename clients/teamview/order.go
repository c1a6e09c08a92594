package teamview

import (
	"slices"

	"k8s.io/client-go/tools/cache"
)

// urgentFirst is the order of a workqueue. Of the urgent Sizings the newest goes first, since a first start may find hundreds of
// workloads that have been short of something for weeks.
type urgentFirst struct {
	isUrgent        func(cache.ObjectName) bool
	urgent, routine []cache.ObjectName
}

func (q *urgentFirst) Len() int { return len(q.urgent) + len(q.routine) }

func (q *urgentFirst) Push(key cache.ObjectName) {
	if q.isUrgent(key) {
		q.urgent = append(q.urgent, key)
	} else {
		q.routine = append(q.routine, key)
	}
}

// Touch is called when a key is added that waits already.
func (q *urgentFirst) Touch(key cache.ObjectName) {
	if !q.isUrgent(key) {
		return
	}
	isKey := func(other cache.ObjectName) bool { return other == key }
	q.routine = slices.DeleteFunc(q.routine, isKey)
	q.urgent = append(slices.DeleteFunc(q.urgent, isKey), key)
}

func (q *urgentFirst) Pop() (key cache.ObjectName) {
	if last := len(q.urgent) - 1; last >= 0 {
		key, q.urgent = q.urgent[last], q.urgent[:last]
		return key
	}
	key, q.routine = q.routine[0], q.routine[1:]
	return key
}
