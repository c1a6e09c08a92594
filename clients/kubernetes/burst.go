package kubernetes

import (
	"context"
	"errors"
	"sync"
	"time"

	"golang.org/x/time/rate"
	utilcache "k8s.io/apimachinery/pkg/util/cache"
)

// The agent's admission webhook needs some reads from the API server for each new pod. When a Deployment is scaled up by 500 pods, it must
// not repeat those reads 500 times. Plain caching would be wrong too: people edit a workload and delete its pod right away, and expect the
// new pod to reflect the edit.
//
// So the first freshCalls calls in a row each get a result of their own. Any further calls are a burst, and share one result for each
// burstInterval.
const (
	freshCalls    = 3
	burstInterval = 2 * time.Second
)

var errLate = errors.New("the answer is late")

// burstCache lets the webhook's calls in a burst share a read from the API server, or a computation.
type burstCache[V any] struct {
	controller *Controller
	serving    context.Context // ends with the webhook

	mu     sync.Mutex
	bursts *utilcache.Expiring // of *burst[V]
}

// burst is the state of one key in a burstCache.
type burst[V any] struct {
	limiter *rate.Limiter
	latest  *task[V]
}

// task is work that runs in the background. Its value is shared, so nobody may change it.
type task[V any] struct {
	due   time.Time // when callers stop waiting for it
	done  chan struct{}
	value V
	err   error
}

func newBurstCache[V any](serving context.Context, k *Controller) *burstCache[V] {
	return &burstCache[V]{controller: k, serving: serving, bursts: utilcache.NewExpiring()}
}

// start begins some work in the background. During a burst, it returns the latest task for the key instead. Callers wait for the task until
// due. The work continues after that, and after ctx ends, so that later calls can use its result. It is canceled when the webhook stops.
func (c *burstCache[V]) start(ctx context.Context, key any, due time.Time, work func(context.Context) (V, error)) *task[V] {
	c.mu.Lock()
	defer c.mu.Unlock()
	found, ok := c.bursts.Get(key)
	if !ok {
		found = &burst[V]{limiter: rate.NewLimiter(rate.Every(burstInterval), freshCalls)}
	}
	b := found.(*burst[V])
	if !b.limiter.Allow() {
		return b.latest
	}
	t := &task[V]{due: due, done: make(chan struct{})}
	b.latest = t
	c.bursts.Set(key, b, freshCalls*burstInterval) // The entry can expire then, as its limiter would have all its tokens again.
	go func() {
		defer close(t.done)
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), maxAdmissionTimeout)
		defer cancel()
		stop := context.AfterFunc(c.serving, cancel)
		defer stop()
		if panicked := c.controller.confinePanic(ctx, "the webhook", func() { t.value, t.err = work(ctx) }); panicked != nil {
			t.err = panicked
		}
	}()
	return t
}

// wait returns the result, or errLate once the task is overdue. So a read that hangs delays only the first calls of a burst.
func (t *task[V]) wait(ctx context.Context) (value V, err error) {
	ctx, cancel := context.WithDeadline(ctx, t.due)
	defer cancel()
	select {
	case <-t.done:
	case <-ctx.Done():
	}
	// If both channels were ready, the select has chosen at random. A result that is there has to win, even after the deadline.
	select {
	case <-t.done:
		return t.value, t.err
	default:
		return value, errLate
	}
}
