package kubernetes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/labels"
	utilcache "k8s.io/apimachinery/pkg/util/cache"
	utilwait "k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/workqueue"
	"k8s.io/utils/clock"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/dryrun"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// This file has the Controller, which is where the agent's work in a cluster begins. A service is one container of one workload, with all
// its replicas. Work for a service arrives in two ways: the agent calls Apply with a recommendation of Tidemark's server, or an informer
// enqueues the workload for reconcile. Both take a step, which is one decision of the package planner and its execution.
//
// The agent (the package agent) receives the recommendations, limits the rate of changes, and reports their results to the server. A
// "change" is the work on one recommendation, which may take many steps. Pods are resized in place, and the applied size is stored in an
// annotation of the workload, the "note". An admission webhook gives that size to new pods.
//
// Two things can be "admitted": a pod by the API server's admission control, and a recommendation by the agent's rate limit. Fields named
// admitted or Admitted mean the latter. An "operator" is a Kubernetes operator, which makes workloads from its custom resources.

const (
	reconcileWorkers = 8

	// These are the names of indexes in the caches.
	byWorkload = "workload"
	byNode     = "node"
	inTransit  = "in transit" // the pods that are terminating or have no node
	byBoost    = "boost"      // the namespaces of pods that have a startup boost, which is extra CPU while a pod starts
)

// Options configure a Controller.
type Options struct {
	// Namespaces are the only ones in which anything is changed. If the list is empty, the agent watches each namespace for which it gets a
	// recommendation.
	Namespaces []string
	// NamespaceSelector further limits changes to the namespaces whose labels match it at the time. It needs the permission to list
	// and watch namespaces. It may be nil.
	NamespaceSelector labels.Selector
	// Cluster is the name under which this cluster's usage is reported to the server. If it is set, services of other clusters are ignored.
	Cluster string
	// Admission is where the admission webhook is served. There is none if it is nil, or in a dry run.
	Admission net.Listener
	// AdmissionConfig is the name of the MutatingWebhookConfiguration that calls the webhook.
	AdmissionConfig string
	// AdmissionCert and AdmissionKey are PEM files, which are read for each connection. With them the agent needs no access to
	// AdmissionConfig. Without them it generates a certificate and adds it to the caBundle.
	AdmissionCert, AdmissionKey string
	// Lease lets several replicas serve the webhook while one of them acts. They need Admission and the same AdmissionCert. It is
	// nil for an agent that runs once, and is ignored in a dry run.
	Lease *Lease
	// Monitor gets problems and metrics. It may be nil.
	Monitor *monitor.Monitor
}

// Controller applies recommendations with an Actuator, and watches the workloads afterwards. It gives new pods the applied size, repairs
// resizes that a kubelet has not put in force, and takes back temporary CPU that other pods need. It moves replicas that cannot get their
// memory on their node, and restores the last size that ran if new pods cannot start.
//
// It implements three optional interfaces of the agent. As an agent.Mediator, it can ask the agent for an earlier attempt. As an
// agent.Replica, it can run in several processes, of which only one acts. As an agent.Sizer, it can tell the present size of a service.
type Controller struct {
	actuator *Actuator
	options  Options

	recommendations cache.ThreadSafeStore // the latest of each service
	warned          sync.Map              // by service, the last warning Event about its workload, which is not repeated
	outages         sync.Map              // by service, the revision of the recommendation for which a missing or failing pod was reported
	outcomes        sync.Map              // of outcome, by service
	lastNewPods     sync.Map              // by workloadKey, when the webhook was last called for one of its pods
	queue           workqueue.TypedDelayingInterface[workloadKey]
	cgroups         *pods.Cgroups // the pods whose new memory limit the kubelet may not have put in force
	admission       *admission    // nil without a webhook
	selection       *selection    // nil without Options.NamespaceSelector
	election        *election     // nil without Options.Lease
	hasSynced       atomic.Bool   // the server has sent all recommendations
	actions         *prometheus.CounterVec
	nodes           nodeCache
	version         versionCache
	prober          *dryrun.Prober // asks by dry runs whether the API server would accept a size
	sharer          *roomSharer    // keeps two services from counting on the same free capacity
	newNamespace    chan struct{}  // signals that a namespace has to be watched

	// awaitedPods has, by workloadKey, the time at which the webhook was called for a pod that has not appeared yet. The entry is deleted
	// when any pod of the workload is created. An old entry thus shows that the API server has rejected the pods after the webhook.
	awaitedPods sync.Map
	// groupQueue has the services with groups. A group is a copy of the service's workload, such as a second Deployment, which the agent
	// creates to run some replicas with another size.
	groupQueue workqueue.TypedDelayingInterface[string]

	refusedEvictions    *utilcache.Expiring // of evictionRefusal: the backoff of each pod whose eviction was refused
	noteRemovals        *utilcache.Expiring // how often an operator has removed each note
	volumeLimits        *utilcache.Expiring // how many volumes a CSI driver can attach to each node
	sizeRecords         *utilcache.Expiring // of pods.SizeRecord: the sizes that each resized container has had
	verticalAutoscalers *utilcache.Expiring // the VerticalPodAutoscalers of each namespace

	mu         sync.Mutex
	started    time.Time
	paused     func() agent.Pause
	namespaces map[string]*namespace
	workloads  map[string]*workloadState // by path
}

// workloadState is the lock that lets only one step run for a workload at a time. It also holds what is remembered between the steps.
type workloadState struct {
	users int // how many steps hold or wait for mu; guarded by Controller.mu

	mu       sync.Mutex
	services map[serviceID]serviceState
}

// serviceID identifies a service among those whose workloads have the same namespace and name. pool is set for a DaemonSet that has a
// separate service, and size, for each node pool.
type serviceID struct{ kind, pool, container string }

func idOf(s *planner.Service) serviceID {
	return serviceID{s.Workload.Kind, s.Workload.Pool.Name, s.Container}
}

type serviceState struct {
	history  planner.History            // what the planner's last decision has left for its next one
	admitted *tidemarkv1.Recommendation // the recommendation that has passed the agent's rate limit, until its change ends
	// hasLeft says that a step has succeeded since the service began to leave. A service is leaving when its workload has opted out, or its
	// namespace no longer matches the selector. Its steps then only undo the agent's changes.
	hasLeft bool
}

// outcome is the result of a change that has ended in reconcile, and not in Apply. It is kept for the agent's next call of Apply, because a
// new step may no longer see why the change has ended.
type outcome struct {
	of     *tidemarkv1.Recommendation // the recommendation whose change has ended
	size   *tidemarkv1.Size
	limits *tidemarkv1.Limits
	err    error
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
		groupQueue:   workqueue.NewTypedDelayingQueue[string](),
		cgroups:      pods.NewCgroups(),
		started:      time.Now(),
		paused:       func() agent.Pause { return agent.NotPaused },
		newNamespace: make(chan struct{}, 1),
		namespaces:   map[string]*namespace{},
		workloads:    map[string]*workloadState{},
		actions: options.Monitor.Metrics().NewCounterVec(prometheus.CounterOpts{
			Name: "tidemark_agent_pod_actions_total",
			Help: "Actions of the Kubernetes agent to keep pods at the applied size: admit, resize, nudge, replace, restore, give_way or move.",
		}, []string{"action"}),
	}
	k.sharer = newRoomSharer(k)
	k.refusedEvictions, k.volumeLimits, k.noteRemovals = utilcache.NewExpiring(), utilcache.NewExpiring(), utilcache.NewExpiring()
	k.sizeRecords, k.verticalAutoscalers = utilcache.NewExpiring(), utilcache.NewExpiring()
	k.prober = dryrun.NewProber(&probedCluster{actuator.Client, utilcache.NewExpiring()}, clock.RealClock{})
	// admit counts the new pods that the webhook has sized. A nudge adds a few pages of memory, so that the kubelet applies a limit again.
	// give_way takes temporary CPU back, because another pod needs the capacity.
	for _, action := range []string{"admit", "resize", "nudge", "replace", "restore", "give_way", "move"} {
		k.actions.WithLabelValues(action) // Export each counter from the start, as 0.
	}
	if options.Admission != nil && !actuator.DryRun {
		k.admission = newAdmission(k)
	}
	if options.Lease != nil && !actuator.DryRun {
		k.election = newElection(k, *options.Lease)
	}
	if options.NamespaceSelector != nil {
		k.selection = newSelection(k)
	}
	for _, name := range options.Namespaces {
		k.follow(name)
	}
	return k
}

// Run watches the cluster and serves the webhook until ctx ends. It must be called once.
func (k *Controller) Run(ctx context.Context, paused func() agent.Pause) error {
	k.mu.Lock()
	k.started, k.paused = time.Now(), paused
	k.mu.Unlock()
	group, ctx := errgroup.WithContext(ctx)
	context.AfterFunc(ctx, k.queue.ShutDown)
	group.Go(func() error { return k.runNamespaces(ctx) })
	group.Go(func() error { return k.maintainGroups(ctx) })
	group.Go(func() error { return k.sharer.run(ctx) })
	if k.selection != nil {
		group.Go(func() error { return k.selection.run(ctx) })
	}
	if k.admission != nil {
		group.Go(func() error { return k.admission.serve(ctx) })
		group.Go(func() error { return k.admission.register(ctx) })
	}
	if k.election != nil {
		defer k.election.release(ctx)
		group.Go(func() error { return k.election.run(ctx) })
		group.Go(func() error { return k.becomeReady(ctx) })
	}
	for _, kind := range k.actuator.Operators.enabled() {
		group.Go(func() error {
			k.awaitInstalled(ctx, kind)
			return nil
		})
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
		if !k.IsActing() { // Another replica of the agent holds the Lease. A takeover enqueues all workloads again.
			k.queue.Done(key)
			continue
		}
		again := 5 * planner.PollInterval // This stays if reconcile is not called, or panics.
		err := k.withWorkload(ctx, key, func(ctx context.Context, state *workloadState) (err error) {
			again, err = k.reconcile(ctx, key, state)
			return err
		})
		if err != nil {
			k.actuator.Logger.WarnContext(ctx, "cannot look after a workload", "namespace", key.namespace, "name", key.name, "error", err)
		}
		if again != planner.Never {
			k.queue.AddAfter(key, utilwait.Jitter(again, 0.25))
		}
		k.queue.Done(key)
	}
}

func (k *Controller) enqueue(key workloadKey) {
	if !k.actuator.DryRun && key.name != "" && k.actuator.supports(key.kind) {
		k.queue.Add(key)
	}
}

// enqueueService enqueues each workload that a recommendation may be for.
func (k *Controller) enqueueService(r *tidemarkv1.Recommendation) {
	key := k.actuator.locate(r)
	for _, kind := range k.actuator.kindsOf(r) {
		k.enqueue(workloadKey{key.namespace, kind, key.name})
	}
}

// HeedsNeedsRestart implements agent.Restarter, and only marks the type. A recommendation has the flag NeedsRestart if lowering memory in
// place is not safe. The server sends such scale-downs only to agents that promise to replace the pods then, as the Controller does.
func (*Controller) HeedsNeedsRestart() {}

// AppliesTemporaryCPU implements agent.InPlaceResizer.
func (*Controller) AppliesTemporaryCPU() bool { return true }

// Observe remembers the latest recommendation of a service, and reports whether it is for this cluster and these namespaces. If it is not,
// or if r is nil because the service is gone, Observe forgets the service.
func (k *Controller) Observe(service string, r *tidemarkv1.Recommendation) bool {
	if k.selection != nil {
		// The selection keeps the recommendations of all namespaces, for the time when one begins to match the selector. This has to come
		// before the check below, or a namespace that begins to match in between would miss this recommendation.
		k.selection.remember(service, r)
	}
	key := k.actuator.locate(r)
	isOurs := k.Covers(key.namespace) && model.MayApply(r, k.options.Cluster, k.actuator.tenantOf(key.namespace))
	// A hidden kind means that the server does not tell this agent which workload the service is.
	if !isOurs || model.IsHiddenKind(key.kind) {
		if old := k.latest(service); old != nil {
			k.recommendations.Delete(service)
			k.warned.Delete(service)
			k.outages.Delete(service)
			k.outcomes.Delete(service)
			k.lastNewPods.Delete(k.actuator.locate(old))
			k.awaitedPods.Delete(k.actuator.locate(old))
			k.enqueueService(old)
		}
		return false
	}
	k.recommendations.Add(service, r)
	k.follow(key.namespace)
	k.enqueueService(r)
	if len(r.GetGroups()) > 0 {
		k.groupQueue.Add(service)
	}
	return true
}

// Covers reports whether the agent may change anything in a namespace at the moment.
func (k *Controller) Covers(namespace string) bool {
	if k.selection.excludes(namespace) {
		return false
	}
	if len(k.options.Namespaces) == 0 {
		return namespace != ""
	}
	return slices.Contains(k.options.Namespaces, namespace)
}

// Coverage returns where the agent may change anything at the moment, for the server to name the services that have no agent.
func (k *Controller) Coverage() *tidemarkv1.Coverage {
	if k.actuator.Workload != "" && k.actuator.Workload != defaultWorkload {
		return nil // A custom pattern maps the names of services to workloads, so the server cannot tell the namespace of a service.
	}
	coverage := &tidemarkv1.Coverage{Cluster: k.options.Cluster}
	if k.selection == nil {
		coverage.Namespaces, coverage.AllNamespaces = k.options.Namespaces, len(k.options.Namespaces) == 0
		return coverage
	}
	for key := range k.selection.matching.Range {
		if namespace := key.(string); k.Covers(namespace) {
			coverage.Namespaces = append(coverage.Namespaces, namespace)
		}
	}
	slices.Sort(coverage.Namespaces)
	return coverage
}

// checkCluster returns an error if a recommendation that Observe has accepted may still be for another cluster.
func (k *Controller) checkCluster(r *tidemarkv1.Recommendation) error {
	if k.options.Cluster == "" {
		return k.actuator.checkCluster(r)
	}
	if r.GetWorkload().GetCluster() != "" {
		return nil
	}
	// The recommendation names no cluster. If another service names this cluster for the same workload, this one may be from elsewhere.
	items, _ := k.recommendations.ByIndex(byWorkload, k.actuator.locate(r).path()) // It fails only for an unknown index.
	for _, item := range items {
		if w := item.(*tidemarkv1.Recommendation).GetWorkload(); w.GetCluster() != "" {
			return refuse("it names no cluster, and another service is the %s: give its source a --cluster-name, or delete it", model.DescribeWorkload(w))
		}
	}
	return nil
}

func (k *Controller) latest(service string) *tidemarkv1.Recommendation {
	item, _ := k.recommendations.Get(service)
	r, _ := item.(*tidemarkv1.Recommendation)
	return r
}

// recommendationsOf returns the latest recommendations that may be applied to a workload, by container.
func (k *Controller) recommendationsOf(w *pods.Workload) map[string]*tidemarkv1.Recommendation {
	items, _ := k.recommendations.ByIndex(byWorkload, keyOf(w).path()) // It fails only for an unknown index.
	found := map[string]*tidemarkv1.Recommendation{}
	for _, item := range items {
		r := item.(*tidemarkv1.Recommendation)
		if r.GetLabels()[labelname.NodePool] != w.Pool.Name {
			continue
		}
		container, err := k.actuator.containerFor(w, r)
		if err != nil || k.checkCluster(r) != nil {
			continue
		}
		if slices.Contains(k.actuator.kindsOf(r), w.Kind) {
			found[container] = r
		}
	}
	return found
}

// addStateTo adds what the Controller remembers to a snapshot for the planner.
func (k *Controller) addStateTo(s *planner.Snapshot) {
	// LoanPauses lists the nodes and quotas where no pod may have temporary CPU at the moment, because another pod needs the capacity.
	s.Cgroups, s.LoanPauses = k.staleCgroups(s.Pods), k.sharer.loanPauses.Load()
	started, pause := k.status()
	s.Agent.Started, s.Agent.Pause = k.election.actsSince(started), pause
	s.HasLostPod = k.hasLostPod(s.Workload) // The webhook has seen a new pod that the API server then did not create.
	if called, ok := k.lastNewPods.Load(keyOf(s.Workload)); ok {
		s.LastNewPod = called.(time.Time)
	}
	if n := k.namespace(s.Workload.Namespace); n != nil {
		s.Agent.MayPatchPods = n.mayPatchPods.Load()
	}
	if k.admission != nil {
		s.Agent.Webhook = planner.WebhookStarting
	}
	if k.admission.isRegistered() {
		s.Agent.Webhook = planner.WebhookRegistered
	}
	s.PodRecommendations = k.recommendationsOf(s.Workload)
	for container, r := range s.PodRecommendations {
		if _, isSidecar := model.MainService(r.GetService(), r.GetWorkload()); !isSidecar {
			s.Main = container
		}
	}
}

// status returns when the Controller has started, and why the agent is paused. Apply may be called before Run.
func (k *Controller) status() (time.Time, agent.Pause) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.started, k.paused()
}

// Apply implements agent.Actuator.
func (k *Controller) Apply(ctx context.Context, r *tidemarkv1.Recommendation) (*tidemarkv1.Size, error) {
	size, _, err := k.ApplyWithLimits(ctx, r)
	return size, err
}

// ApplyWithLimits takes the next step towards the target of a recommendation. It succeeds when nothing is left to do.
func (k *Controller) ApplyWithLimits(ctx context.Context, r *tidemarkv1.Recommendation) (size *tidemarkv1.Size, limits *tidemarkv1.Limits, err error) {
	if err := k.checkCluster(r); err != nil {
		return nil, nil, err
	}
	key := k.actuator.locate(r)
	k.namespace(key.namespace).awaitFirstList(ctx)
	err = k.withWorkload(ctx, key, func(ctx context.Context, state *workloadState) (err error) {
		size, limits, err = k.apply(ctx, r, state)
		return err
	})
	return size, limits, err
}

// apply takes one step for a recommendation. The workload must be locked.
func (k *Controller) apply(ctx context.Context, r *tidemarkv1.Recommendation, state *workloadState) (*tidemarkv1.Size, *tidemarkv1.Limits, error) {
	if err := k.selection.check(k.actuator.locate(r).namespace); err != nil {
		return nil, nil, err
	}
	if len(r.GetGroups()) > 0 {
		// The recommendation is for copies of the workload. Stop if the server has since held back all changes, or chosen other sizes.
		if latest := k.latest(r.GetService()); planner.IsHeld(latest) || !model.SameGroupTargets(latest, r) {
			return nil, nil, wait(planner.BlockedInterval, "a newer recommendation holds its groups, or has other targets for them")
		}
		return nil, nil, k.applyGroups(ctx, r)
	}
	// reconcile may have ended this change since the last call.
	if last, ok := k.outcomes.LoadAndDelete(r.GetService()); ok && last.(outcome).of == r {
		return last.(outcome).size, last.(outcome).limits, last.(outcome).err
	}
	s, err := k.newStep(ctx, r)
	if err != nil {
		return nil, nil, err
	}
	// Waiting for the lock and the reads may have taken a while, so a newer recommendation may have arrived. The planner gets both, and
	// follows r only as far as the newer one has the same target. isConfirmed says that the server has not withdrawn the recommendation.
	// The agent checks that before it calls Apply, so the step need not ask again.
	s.Recommendation, s.Admitted, s.isConfirmed = cmp.Or(k.latest(r.GetService()), r), r, true
	decision, err := state.runStep(ctx, s)
	if endsChange(&decision, err) {
		k.enqueue(keyOf(s.Workload)) // Only reconcile updates the workload's warnings in the agent's status.
	}
	return s.toApplyResult(&decision, err)
}

// runStep runs a step with what is remembered of its service, and remembers the result.
func (w *workloadState) runStep(ctx context.Context, s *step) (planner.Decision, error) {
	id := idOf(&s.Service)
	last := w.services[id]
	s.History, s.Admitted = last.history, cmp.Or(s.Admitted, last.admitted)
	decision, err := s.run(ctx)
	next := serviceState{history: s.History, hasLeft: s.IsLeaving && (last.hasLeft || err == nil)}
	if decision.HasActiveChange && !endsChange(&decision, err) {
		next.admitted = s.Admitted
	}
	w.services[id] = next
	return decision, err
}

// containersOf returns the containers of a workload for which the agent has taken a step.
func (w *workloadState) containersOf(workload *pods.Workload) (containers []string) {
	for id := range w.services {
		if id.kind == workload.Kind && id.pool == workload.Pool.Name {
			containers = append(containers, id.container)
		}
	}
	return containers
}

// endsChange reports whether a step has ended its change, by completing or refusing it.
func endsChange(decision *planner.Decision, err error) bool {
	if err != nil {
		return isRefused(err)
	}
	return decision.Outcome == planner.Done || decision.Outcome == planner.Refuse
}

// reconcile takes a step for each service of a workload after an event. It returns how soon the workload should be reconciled again if no
// further event comes.
func (k *Controller) reconcile(ctx context.Context, key workloadKey, state *workloadState) (time.Duration, error) {
	services, err := k.findServices(ctx, key, state)
	if err != nil {
		return 5 * planner.PollInterval, err
	}
	// Forget the services of node pools that are gone, or all if the workload is. Also release the capacity that such services counted on.
	maps.DeleteFunc(state.services, func(id serviceID, _ serviceState) bool {
		return id.kind == key.kind && !slices.ContainsFunc(services, func(s planner.Service) bool { return s.Workload.Pool.Name == id.pool })
	})
	k.sharer.retainCommitments(key, services)
	again := planner.Never
	var failures, problems, warnings error
	for _, service := range services {
		s := k.stepFor(service)
		// If the workload has opted out or its namespace no longer matches, the step only undoes the agent's own changes. Once a step has
		// done that, stop if another agent has begun to size the service, or this agent would undo that agent's changes too.
		s.IsLeaving = service.Workload.OptedOut() || !k.Covers(key.namespace)
		if s.IsLeaving && state.services[idOf(&service)].hasLeft && s.isTakenOver() {
			continue
		}
		decision, err := state.runStep(ctx, s)
		if err != nil {
			failures, again = errors.Join(failures, err), min(again, 5*planner.PollInterval)
		}
		if err == nil && !decision.HasActiveChange { // During a change, the agent calls Apply again and reports its result.
			k.reportOutage(s, decision.Outage) // Outage says why the workload lacks a pod, or why a pod is still OOM-killed.
			again = min(again, decision.Delay) // Delay is when the next step is due.
		}
		hasEndedChange := decision.HasActiveChange && endsChange(&decision, err)
		if hasEndedChange {
			size, limits, err := s.toApplyResult(&decision, err)
			k.outcomes.Store(s.Admitted.GetService(), outcome{s.Admitted, size, limits, err})
		}
		// host is the agent that runs this Controller, if any. Attach has stored it in k.sharer. Have it call Apply at once, to fetch the
		// outcome of the change, or to start an urgent scale-up that has waited too long.
		if host := k.sharer.host.Load(); host != nil && (hasEndedChange || decision.IsRescueOverdue) {
			host.Hurry(service.Recommendation.GetService())
		}
		again = min(again, decision.Revisit) // Unlike Delay, Revisit also counts during a change.
		// If an operator keeps removing the note, the agent warns of that, and keeps a copy of the note in memory for a while.
		undoneNote := s.describeUndoneNote()
		if undoneNote != "" {
			again = min(again, removalTime/2) // No event tells when the copy of the note in memory expires.
		}
		// Both go into the agent's status. A problem means that a container has less than it needs, and a warning is a lesser fault.
		problems = s.appendMessage(problems, decision.Problem)
		warnings = s.appendMessage(s.appendMessage(warnings, decision.Warning), undoneNote)
	}
	k.options.Monitor.SetProblem(fmt.Sprint(key), problems)
	k.options.Monitor.SetWarning(fmt.Sprint(key), warnings)
	return again, failures
}

// isTakenOver reports whether another agent sizes a service whose namespace no longer matches this agent's selector. It must be called
// after this agent has undone its own changes. A size in the note, the agents' annotation on the workload, is then the other agent's.
func (s *step) isTakenOver() bool {
	return !s.Workload.OptedOut() && note.Read(s.Workload, s.Container, time.Now()).GoalDiffersFromTemplate()
}

// appendMessage adds a problem or a warning about the step's container to those of the workload's other containers. The text may be empty.
func (s *step) appendMessage(others error, text string) error {
	switch {
	case text == "":
		return others
	case others == nil:
		return fmt.Errorf("%s, container %s: %s", s.Workload, s.Container, text)
	default:
		return fmt.Errorf("%w; container %s: %s", others, s.Container, text)
	}
}

// findServices returns the services of a workload that need a step, from the caches. Those are the containers that have a recommendation, a
// note (the agent's annotation on the workload), or a size from the agent.
func (k *Controller) findServices(ctx context.Context, key workloadKey, state *workloadState) (services []planner.Service, err error) {
	from := k.cachesOf(key.namespace)
	if from == nil || (!k.Covers(key.namespace) && !k.selection.isLeaving(key.namespace)) {
		return nil, nil
	}
	w, err := from.getWorkload(ctx, key)
	switch {
	case apierrors.IsNotFound(err), isRefused(err): // Apply reports a refusal.
		return nil, nil
	case err != nil:
		return nil, err
	}
	k.warnTeam(ctx, w)
	if w.CheckResizable() != nil {
		return nil, nil //nolint:nilerr // Apply reports a refusal.
	}
	found, err := from.listPods(ctx, w)
	if err != nil {
		return nil, err
	}
	parts, err := k.splitByPool(ctx, w, found)
	for _, part := range parts {
		recommendations := k.recommendationsOf(part.Workload)
		containers := slices.AppendSeq(note.Containers(part.Workload), maps.Keys(recommendations))
		for i := range part.Pods {
			containers = append(containers, slices.Concat(boostedContainers(&part.Pods[i]), pods.ResizedByAgent(&part.Pods[i]))...)
		}
		if slices.ContainsFunc(part.Pods, func(pod corev1.Pod) bool { return pod.Spec.NodeName == "" }) {
			// A pod is pending. The webhook may have given it a size that fits no node, from a note that has been removed since. So also
			// include the containers of earlier steps.
			containers = append(containers, state.containersOf(part.Workload)...)
		}
		slices.Sort(containers)
		for _, container := range slices.Compact(containers) {
			part.Container, part.Recommendation = container, recommendations[container]
			services = append(services, part)
		}
	}
	return services, err
}

// Size returns the present size of a service, for the agent to report to the server. New pods that the agent is about to resize do not
// count. The pods come from the caches, or from the API server in a namespace where the agent may not watch them.
//
// The program that collects a service's usage (its source) may report the workload and its size already. In a namespace with caches, Size
// then returns nil, as no second report is needed. It also returns nil for a DaemonSet that is split by node pool.
func (k *Controller) Size(ctx context.Context, service string) (*tidemarkv1.Size, error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	r := k.latest(service)
	namespace := k.namespace(k.actuator.locate(r).namespace)
	if err := k.checkCluster(r); err != nil {
		return nil, err
	}
	if r == nil || namespace == nil || !k.IsActing() || model.IsPool(r.GetLabels()) || model.IsSplit(r.GetLabels()) {
		return nil, nil
	}
	namespace.awaitFirstList(ctx)
	switch from := namespace.caches.Load(); {
	case from == nil:
		return k.actuator.smallestSize(ctx, k.actuator, r, planner.Agent{})
	case k.actuator.reportedWorkload(r) != nil:
		return nil, nil
	default:
		return k.actuator.smallestSize(ctx, from, r, planner.Agent{Started: namespace.followed})
	}
}

// withWorkload calls step while it holds the lock of the workload. The lock is held only briefly, because a step is a few requests, and
// never waits for pods. If step panics, that is an error of this workload alone.
func (k *Controller) withWorkload(ctx context.Context, key workloadKey, step func(context.Context, *workloadState) error) (err error) {
	state := k.lock(key)
	defer k.unlock(key, state)
	// The timeout starts after the lock is taken. With a slow API server, the wait for other steps could otherwise use it up on every
	// attempt.
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	if err := k.election.check(); err != nil {
		return err
	}
	if panicked := k.confinePanic(ctx, "the workload "+key.path(), func() { err = step(ctx, state) }); panicked != nil {
		return panicked
	}
	return err
}

// confinePanic calls a function. If that panics, it returns an error, which the status shows until the next call for the subject.
func (k *Controller) confinePanic(ctx context.Context, subject string, call func()) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("the agent has panicked at %s, which is a bug: %v", subject, cause)
			k.actuator.Logger.ErrorContext(ctx, "recovered from a panic", "error", err, "stack", string(debug.Stack()))
		}
		k.options.Monitor.SetProblem("panic at "+subject, err)
	}()
	call()
	return nil
}

func (k *Controller) lock(key workloadKey) *workloadState {
	k.mu.Lock()
	state := k.workloads[key.path()]
	if state == nil {
		state = &workloadState{services: map[serviceID]serviceState{}}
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
	if state.users == 0 && len(state.services) == 0 {
		delete(k.workloads, key.path())
	}
}
