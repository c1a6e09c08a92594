package agent

import (
	"container/list"
	"slices"

	"k8s.io/client-go/util/workqueue"

	"github.com/tidemark-project/tidemark/internal/model"
)

// This file decides in which order an agent changes services. There are four kinds of change, each with its own rate limit and queues:
//
//   - Rescues are urgent raises, as after an OOM kill.
//   - Surges add CPU at once for sudden load. That CPU is temporary.
//   - Temporary changes are the changes of only that CPU which are not urgent, such as taking it back when the load is over.
//   - All the rest are ordinary changes.
//
// Within a kind, scale-ups get their first attempt before other changes.

// queue holds names of services.
type queue = workqueue.TypedDelayingInterface[string]

// limitedQueues is a rate limit, and the queues of the services that count against it. Each queue has its own workers.
type limitedQueues struct {
	limiter *limiter
	first   queue // services that have not been tried
	retries queue // services whose last attempt failed or was refused
	steps   queue // services whose change has begun, and needs no further token of the limiter
}

func (a *Agent) newLimitedQueues(perMinute, burst int) limitedQueues {
	ordered := workqueue.NewTypedWithConfig(workqueue.TypedQueueConfig[string]{Queue: newGrowthFirst(a.grows)})
	return limitedQueues{
		limiter: newLimiter(perMinute, burst),
		first:   workqueue.NewTypedDelayingQueueWithConfig(workqueue.TypedDelayingQueueConfig[string]{Queue: ordered}),
		retries: workqueue.NewTypedDelayingQueue[string](),
		steps:   workqueue.NewTypedDelayingQueue[string](),
	}
}

// queuesOf returns the queues for the kind of change that a service needs. A change may take one step for each pod. Each kind has its own
// queues and workers, so that no step of an urgent change waits behind the steps of less urgent ones.
func (a *Agent) queuesOf(s *service) limitedQueues {
	switch {
	case model.IsRescue(s.recommendation):
		return a.rescues
	case s.surge != nil:
		return a.surges
	case isOnlyTemporary(s.recommendation):
		return a.temporaryChanges
	default:
		return a.changes
	}
}

// firstQueue returns the queue for a service that has a new recommendation. A service whose last attempt has failed stays among the
// retries, unless its change is urgent. Otherwise each new revision would put it ahead of other services.
func (a *Agent) firstQueue(s *service) queue {
	queues := a.queuesOf(s)
	isUrgent := queues == a.rescues || queues == a.surges
	if s.failing && !isUrgent {
		return queues.retries
	}
	return queues.first
}

// nextQueue returns the queue for a service's next attempt, given the queue of its last one. The service stays under the rate limit until
// its change has begun. Otherwise all services that failed while a webhook was down would change at once when it is back.
func (a *Agent) nextQueue(s *service, from queue) queue {
	queues := a.queuesOf(s)
	switch {
	// The last attempt came from the queues of another kind. That happens when a recommendation has both a surge and a lasting change. The
	// surge is tried first and alone, and the rest then still has to pass the rate limit of its own kind.
	case !slices.Contains([]queue{queues.first, queues.retries, queues.steps}, from):
		return queues.first
	// The change has begun. An attempt that has not failed and still needs another one has left the change under way. And a service from
	// the queue of steps has begun earlier, even if this step has failed.
	case !s.failing || from == queues.steps:
		return queues.steps
	default:
		return queues.retries
	}
}

// growthFirst is the order in which services are changed: scale-ups first, then all others, each in the order of arrival. It implements
// workqueue.Queue, and the workqueue calls it under its own lock.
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

// Touch is called when a waiting service is added again, with a newer recommendation. If it now grows, it moves to the scale-ups.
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
