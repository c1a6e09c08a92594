package kubernetes

import (
	"context"
	"errors"
	"sync"
	"time"

	"golang.org/x/time/rate"
	utilcache "k8s.io/apimachinery/pkg/util/cache"
)

// Up to freshCalls calls of the webhook in a row get a result of their own, because people edit something and delete a pod right away.
// Any more are a burst, whose calls share one result for each burstInterval.
const (
	freshCalls    = 3
	burstInterval = 2 * time.Second
)

var errLate = errors.New("the answer is late")

// burstCache lets the calls of a burst share a read from the API server, or a computation.
type burstCache[V any] struct {
	controller *Controller
	serving    context.Context // ends with the webhook

	mu     sync.Mutex
	bursts *utilcache.Expiring // of *burst[V]
}

type burst[V any] struct {
	limiter *rate.Limiter
	latest  *task[V]
}

// task is work that runs in the background. Nobody may change its value.
type task[V any] struct {
	due   time.Time
	done  chan struct{}
	value V
	err   error
}

func newBurstCache[V any](serving context.Context, k *Controller) *burstCache[V] {
	return &burstCache[V]{controller: k, serving: serving, bursts: utilcache.NewExpiring()}
}

// start begins some work, or during a burst returns the latest task for the key. The work goes on when it is overdue, so that later calls
// have its result. It ends with the webhook.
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
	c.bursts.Set(key, b, freshCalls*burstInterval) // By then the limiter is as good as new.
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
	select {
	case <-t.done:
		return t.value, t.err
	default:
		return value, errLate
	}
}
