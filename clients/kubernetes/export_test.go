package kubernetes

import (
	"context"
	"net/http"
	"slices"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/util/workqueue"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// Probe lets tests wait until a Controller has seen the cluster and has decided. Without that, a test that nothing happens would
// also pass for an agent that is only slow.
type Probe struct {
	workqueue.TypedDelayingInterface[workloadKey]

	controller      *Controller
	mu              sync.Mutex
	queued, running map[workloadKey]bool
}

// NewProbe must be called before the controller runs.
func NewProbe(k *Controller) *Probe {
	p := &Probe{TypedDelayingInterface: k.queue, controller: k, queued: map[workloadKey]bool{}, running: map[workloadKey]bool{}}
	k.queue = p
	return p
}

func (p *Probe) Add(key workloadKey) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.queued[key] = true
	p.TypedDelayingInterface.Add(key)
}

func (p *Probe) Get() (workloadKey, bool) {
	key, isShutDown := p.TypedDelayingInterface.Get()
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.queued, key)
	p.running[key] = true
	return key, isShutDown
}

func (p *Probe) Done(key workloadKey) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.running, key)
	p.TypedDelayingInterface.Done(key)
}

// IsIdle reports whether no workload is queued or being reconciled. Those that are queued for later do not count.
func (p *Probe) IsIdle() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.queued)+len(p.running) == 0
}

// Enqueue has a workload reconciled, as an event does.
func (p *Probe) Enqueue(namespace, name string) {
	p.controller.enqueue(workloadKey{namespace: namespace, name: name})
}

// SetPause is for a controller that does not run.
func (p *Probe) SetPause(pause agent.Pause) {
	p.controller.mu.Lock()
	defer p.controller.mu.Unlock()
	p.controller.paused = func() agent.Pause { return pause }
}

// Close ends the goroutines of a controller that does not run.
func (p *Probe) Close() {
	p.controller.queue.ShutDown()
	p.controller.groupQueue.ShutDown()
}

// IsWatching reports whether all informers of a namespace have synced.
func (p *Probe) IsWatching(namespace string) bool { return p.controller.cachesOf(namespace) != nil }

// Webhook returns the handler of the admission webhook.
func (p *Probe) Webhook() http.Handler { return p.controller.admission }

// Versions returns the resource versions of the cached pods and workloads of a namespace, or nil until they are listed.
func (p *Probe) Versions(namespace string) (versions []string) {
	c := p.controller.cachesOf(namespace)
	if c == nil {
		return nil
	}
	for _, kind := range []builtInKind{podKind, builtInKinds["StatefulSet"], builtInKinds["Deployment"], builtInKinds["CronJob"]} {
		informer := c.informers[kind]
		for _, object := range informer.List() {
			versions = append(versions, object.(metav1.Object).GetResourceVersion())
		}
	}
	slices.Sort(versions)
	return versions
}

// Stepper takes each step with a new Controller that does not run. So it has no caches, and remembers nothing.
type Stepper struct{ *Actuator }

func (s Stepper) Apply(ctx context.Context, r *tidemarkv1.Recommendation) (*tidemarkv1.Size, error) {
	k := NewController(s.Actuator, Options{})
	defer k.queue.ShutDown()
	defer k.groupQueue.ShutDown()
	k.started = time.Time{} // An agent that has just started waits with some steps.
	return k.Apply(ctx, r)
}

func (s Stepper) Size(ctx context.Context, service string) (*tidemarkv1.Size, error) {
	return s.smallestSize(ctx, s.Actuator, &tidemarkv1.Recommendation{Service: service}, planner.Agent{})
}
