package teamview

import (
	"slices"

	"k8s.io/client-go/tools/cache"
)

// urgentFirst implements workqueue.Queue for the Sizings that have to be written. A Sizing is the custom resource that shows a team the
// recommendation for one workload. Urgent Sizings, such as that of a workload with an OOM kill, go before routine ones.
//
// Routine Sizings are written in the order of their arrival, but among the urgent ones the newest goes first. A first start may find
// hundreds of workloads that have lacked CPU or memory for weeks, and a new OOM kill should not wait behind them.
type urgentFirst struct {
	isUrgent        func(cache.ObjectName) bool
	urgent, routine []cache.ObjectName // both in the order of arrival; Pop takes urgent from its end, and routine from its start
}

func (q *urgentFirst) Len() int { return len(q.urgent) + len(q.routine) }

func (q *urgentFirst) Push(key cache.ObjectName) {
	if q.isUrgent(key) {
		q.urgent = append(q.urgent, key)
	} else {
		q.routine = append(q.routine, key)
	}
}

// Touch is called when a key is added that is in the queue already. If the key is urgent, it becomes the next one that Pop returns.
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
