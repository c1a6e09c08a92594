package kubernetes

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/workqueue"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/reason"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

const (
	reconcileWorkers = 8
	byWorkload       = "workload" // an index
)

// Options configure a Controller.
type Options struct {
	// Namespaces are the only ones in which anything is changed. If there are none, those of the recommendations are followed.
	Namespaces []string
	// Cluster is the name that sources give this cluster. If it is set, services of other clusters are ignored.
	Cluster string
	// Admission is where the admission webhook is served. There is none if it is nil, or in a dry run.
	Admission net.Listener
	// AdmissionConfig is the name of the MutatingWebhookConfiguration that calls the webhook.
	AdmissionConfig string
	// AdmissionCert and AdmissionKey are PEM files, which are read for each connection. With them the agent needs no access to
	// AdmissionConfig. Without them it generates a certificate and adds it to the caBundle.
	AdmissionCert, AdmissionKey string
	// Monitor gets problems and metrics. It may be nil.
	Monitor *monitor.Monitor
}

// Controller applies recommendations with an Actuator, and watches the workloads afterwards: it gives new pods the applied size,
// repairs resizes that did not take, and restores the last size that ran if new pods cannot start. It implements
// agent.Controller and agent.Sizer.
type Controller struct {
	actuator *Actuator
	options  Options

	recommendations cache.ThreadSafeStore // the latest of each service
	queue           workqueue.TypedDelayingInterface[workloadKey]
	groups          workqueue.TypedDelayingInterface[string] // services that have any
	cgroups         cgroups
	admission       *admission // nil without a webhook
	actions         *prometheus.CounterVec
	started         time.Time
	paused          func() agent.Pause
	newNamespace    chan struct{}

	mu         sync.Mutex
	namespaces map[string]*namespace
	workloads  map[string]*workloadState // by path
}

// workloadState makes changes of a workload take turns, and holds what is remembered between them.
type workloadState struct {
	users int // guarded by Controller.mu

	mu         sync.Mutex
	containers map[containerID]*containerState
}

type containerID struct{ kind, name string }

type containerState struct {
	applyingUntil time.Time // by when the agent calls Apply again
	missingSince  time.Time // since when a pod is missing
	wasNoted      bool
	replaced      int32     // how many pods were replaced
	replacedFor   time.Time // for the note of this time
	lastError     error
}

func (s *workloadState) container(c *change) *containerState {
	id := containerID{c.workload.kind, c.container}
	if s.containers[id] == nil {
		s.containers[id] = &containerState{}
	}
	return s.containers[id]
}

// NewController returns a Controller, which the agent runs.
func NewController(actuator *Actuator, options Options) *Controller {
	locate := func(r any) workloadKey { return actuator.locate(r.(*tidemarkv1.Recommendation)) }
	k := &Controller{
		actuator: actuator, options: options,
		recommendations: cache.NewThreadSafeStore(cache.Indexers{
			byWorkload:           func(r any) ([]string, error) { return []string{locate(r).path()}, nil },
			cache.NamespaceIndex: func(r any) ([]string, error) { return []string{locate(r).namespace}, nil },
		}, cache.Indices{}),
		queue:        workqueue.NewTypedDelayingQueue[workloadKey](),
		groups:       workqueue.NewTypedDelayingQueue[string](),
		cgroups:      cgroups{stale: map[types.UID]*cgroup{}},
		newNamespace: make(chan struct{}, 1),
		namespaces:   map[string]*namespace{},
		workloads:    map[string]*workloadState{},
		actions: options.Monitor.Metrics().NewCounterVec(prometheus.CounterOpts{
			Name: "tidemark_agent_pod_actions_total",
			Help: "Actions of the Kubernetes agent to keep pods at the applied size: admit, resize, nudge, replace or restore.",
		}, []string{"action"}),
	}
	for _, action := range []string{"admit", "resize", "nudge", "replace", "restore"} {
		k.actions.WithLabelValues(action)
	}
	if options.Admission != nil && !actuator.DryRun {
		k.admission = &admission{Controller: k}
	}
	for _, name := range options.Namespaces {
		k.follow(name)
	}
	return k
}

// Run watches the cluster and serves the webhook until ctx ends. It must be called once.
func (k *Controller) Run(ctx context.Context, paused func() agent.Pause) error {
	k.started, k.paused = time.Now(), paused
	group, ctx := errgroup.WithContext(ctx)
	context.AfterFunc(ctx, k.queue.ShutDown)
	group.Go(func() error { return k.runNamespaces(ctx) })
	group.Go(func() error { return k.keepUpGroups(ctx) })
	if k.admission != nil {
		group.Go(func() error { return k.admission.serve(ctx) })
		group.Go(func() error { return k.admission.register(ctx) })
	}
	for range reconcileWorkers {
		group.Go(func() error { return k.work(ctx) })
	}
	return group.Wait()
}

func (k *Controller) work(ctx context.Context) error {
	for {
		key, _ := k.queue.Get()
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if again := k.reconcile(ctx, key); again != never {
			k.queue.AddAfter(key, again)
		}
		k.queue.Done(key)
	}
}

func (k *Controller) enqueue(key workloadKey) {
	if !k.actuator.DryRun && key.isCustom() && k.actuator.Operators.hasWorkloadKind(key.kind) {
		k.queue.Add(key)
	}
	for _, kind := range []string{statefulSetKind, deploymentKind} {
		if !k.actuator.DryRun && (key.kind == "" || key.kind == kind) {
			k.queue.Add(workloadKey{key.namespace, kind, key.name})
		}
	}
}

// HeedsNeedsRestart implements agent.Restarter.
func (*Controller) HeedsNeedsRestart() {}

// Observe remembers the latest recommendation of a service, and reports whether it is for this cluster and these namespaces.
func (k *Controller) Observe(service string, r *tidemarkv1.Recommendation) bool {
	key, cluster := k.actuator.locate(r), r.GetWorkload().GetCluster()
	if r == nil || !k.covers(key.namespace) || cluster != "" && k.options.Cluster != "" && cluster != k.options.Cluster {
		if old := k.latest(service); old != nil {
			k.recommendations.Delete(service)
			k.enqueue(k.actuator.locate(old))
		}
		return false
	}
	k.recommendations.Add(service, r)
	k.follow(key.namespace)
	k.enqueue(key)
	if len(r.GetGroups()) > 0 {
		k.groups.Add(service)
	}
	return true
}

func (k *Controller) covers(namespace string) bool {
	return namespace != "" && (len(k.options.Namespaces) == 0 || slices.Contains(k.options.Namespaces, namespace))
}

func (k *Controller) checkCluster(r *tidemarkv1.Recommendation) error {
	if k.options.Cluster != "" {
		return nil // Observe has checked it
	}
	return k.actuator.checkCluster(r)
}

func (k *Controller) latest(service string) *tidemarkv1.Recommendation {
	item, _ := k.recommendations.Get(service)
	r, _ := item.(*tidemarkv1.Recommendation)
	return r
}

func (k *Controller) recommendationsOf(key workloadKey) []*tidemarkv1.Recommendation {
	items, _ := k.recommendations.ByIndex(byWorkload, key.path()) // fails only for an unknown index
	var found []*tidemarkv1.Recommendation
	for _, item := range items {
		r := item.(*tidemarkv1.Recommendation)
		if kind := k.actuator.locate(r).kind; kind == "" || kind == key.kind {
			found = append(found, r)
		}
	}
	return found
}

// isHeld reports whether the server holds back all changes of a service.
func isHeld(r *tidemarkv1.Recommendation) bool {
	return slices.ContainsFunc(r.GetReasons(), func(r *tidemarkv1.Reason) bool { return reason.IsHold(r.GetCode()) })
}

// isStopped reports whether a person has paused the agent.
func isStopped(pause agent.Pause) bool {
	return pause == agent.PausedByToggle || pause == agent.PausedByStopFile
}

// Apply implements agent.Actuator.
func (k *Controller) Apply(ctx context.Context, r *tidemarkv1.Recommendation) (*tidemarkv1.Size, error) {
	size, _, err := k.ApplyWithLimits(ctx, r)
	return size, err
}

// ApplyWithLimits takes the next step towards the target of a recommendation, like Actuator.Apply.
func (k *Controller) ApplyWithLimits(ctx context.Context, r *tidemarkv1.Recommendation) (*tidemarkv1.Size, *tidemarkv1.Limits, error) {
	if err := k.checkCluster(r); err != nil {
		return nil, nil, err
	}
	key := k.actuator.locate(r)
	k.namespace(key.namespace).awaitFirstList(ctx)
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	state := k.lock(key)
	defer k.unlock(key, state)

	if len(r.GetGroups()) > 0 {
		if latest := k.latest(r.GetService()); isHeld(latest) || !model.SameGroupTargets(latest, r) {
			return nil, nil, wait(blockedInterval, "a newer recommendation holds its groups, or has other targets for them")
		}
		return nil, nil, k.actuator.applyGroups(ctx, r)
	}
	c, err := k.actuator.inspect(ctx, k.actuator, r)
	if err != nil {
		return nil, nil, err
	}
	// The lock and the reads may have taken a while.
	if latest := k.latest(r.GetService()); latest.GetRevision() > r.GetRevision() {
		if isHeld(latest) {
			return nil, nil, wait(blockedInterval, "its changes are on hold")
		}
		if model.Differs(latest.GetTarget(), r.GetTarget()) {
			return nil, nil, wait(blockedInterval, "a newer recommendation has another target")
		}
		c.recommendation = proto.CloneOf(r)
		c.recommendation.Disruption = min(r.GetDisruption(), latest.GetDisruption())
	}
	c.controller, c.state = k, state.container(c)
	size, limits, err := c.apply(ctx)
	c.state.applyingUntil = time.Time{}
	if next, ok := errors.AsType[*agent.Error](err); ok && !isRefused(err) {
		c.state.applyingUntil = time.Now().Add(next.RetryAfter + pollInterval)
	}
	return size, limits, err
}

// Size returns what a service has, or nil if a source reports that. New pods that are about to get the noted size do not count.
// Where the agent may not watch pods, it is like Actuator.Size.
func (k *Controller) Size(ctx context.Context, service string) (*tidemarkv1.Size, error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	r := k.latest(service)
	namespace := k.namespace(k.actuator.locate(r).namespace)
	if err := k.checkCluster(r); err != nil || r == nil || namespace == nil {
		return nil, err
	}
	select {
	case <-namespace.started:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if !namespace.isSynced() {
		c, err := k.actuator.inspect(ctx, k.actuator, r)
		if err != nil {
			return nil, err
		}
		return c.smallestSize(), nil
	}
	if k.actuator.reportedWorkload(r) != nil {
		return nil, nil
	}
	c, err := k.actuator.inspect(ctx, namespace, r)
	if err != nil {
		return nil, err
	}
	c.pods = slices.DeleteFunc(c.pods, func(pod corev1.Pod) bool { return c.awaitsNote(&pod) })
	return c.smallestSize(), nil
}

// lock waits until no other step for a workload is under way. A step is a few requests, and never waits for pods.
func (k *Controller) lock(key workloadKey) *workloadState {
	k.mu.Lock()
	state := k.workloads[key.path()]
	if state == nil {
		state = &workloadState{containers: map[containerID]*containerState{}}
		k.workloads[key.path()] = state
	}
	state.users++
	k.mu.Unlock()
	state.mu.Lock()
	return state
}

func (k *Controller) unlock(key workloadKey, state *workloadState) {
	defer state.mu.Unlock()
	k.mu.Lock()
	defer k.mu.Unlock()
	state.users--
	if state.users == 0 && len(state.containers) == 0 {
		delete(k.workloads, key.path())
	}
}
