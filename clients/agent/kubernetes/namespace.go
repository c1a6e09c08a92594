package kubernetes

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"

	"github.com/tidemark-project/tidemark/internal/kube/watch"
)

const (
	// rightsInterval is how often missing permissions are checked again.
	rightsInterval = 5 * time.Minute
	// webhookMemory is how long a call of the webhook counts as recent.
	webhookMemory = 5 * time.Minute
	// maxFirstList is how long changes in a new namespace wait for its informers.
	maxFirstList = 15 * time.Second
)

// The permissions that the agent checks in each namespace. Without the first group it runs no informers.
var (
	watchRights = []authorizationv1.ResourceAttributes{
		{Verb: "list", Resource: "pods"},
		{Verb: "watch", Resource: "pods"},
		{Verb: "list", Group: "apps", Resource: "statefulsets"},
		{Verb: "watch", Group: "apps", Resource: "statefulsets"},
		{Verb: "list", Group: "apps", Resource: "deployments"},
		{Verb: "watch", Group: "apps", Resource: "deployments"},
	}
	otherRights = []authorizationv1.ResourceAttributes{
		{Verb: "patch", Resource: "pods", Subresource: "resize"},
		{Verb: "create", Resource: "pods", Subresource: "eviction"},
		{Verb: "list", Resource: "limitranges"},
		{Verb: "list", Resource: "resourcequotas"},
	}
)

// namespace watches the workloads and pods of one namespace. It is a reader once it is synced.
type namespace struct {
	controller *Controller
	name       string
	followed   time.Time
	stop       context.CancelFunc // nil until it runs; guarded by Controller.mu
	started    chan struct{}      // closed when it is synced, or known to lack permissions
	synced     atomic.Bool
	admitted   atomic.Int64 // when the webhook was last called for it, in Unix seconds

	pods      cache.Indexer
	workloads map[string]cache.Indexer // by kind
}

// follow makes sure that a namespace is watched.
func (k *Controller) follow(name string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.namespaces[name] == nil {
		k.namespaces[name] = &namespace{controller: k, name: name, followed: time.Now(), started: make(chan struct{})}
		select {
		case k.newNamespace <- struct{}{}:
		default:
		}
	}
}

// namespace returns nil for one that is not followed.
func (k *Controller) namespace(name string) *namespace {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.namespaces[name]
}

// runNamespaces starts to watch new namespaces, and stops watching those that are no longer of interest.
func (k *Controller) runNamespaces(ctx context.Context) error {
	var running sync.WaitGroup
	defer running.Wait()
	for {
		select {
		case <-k.newNamespace:
		case <-time.After(blockedInterval):
		case <-ctx.Done():
			return ctx.Err()
		}
		k.mu.Lock()
		wanted := append(k.recommendations.ListIndexFuncValues(cache.NamespaceIndex), k.options.Namespaces...)
		for name, n := range k.namespaces {
			if n.stop == nil {
				ctx, cancel := context.WithCancel(ctx)
				n.stop = cancel
				running.Go(func() { n.run(ctx) })
			} else if !slices.Contains(wanted, name) && !n.reachesWebhook() {
				n.stop()
				delete(k.namespaces, name)
			}
		}
		k.mu.Unlock()
	}
}

func (n *namespace) isSynced() bool { return n != nil && n.synced.Load() }

// awaitFirstList lets the informers see the pods before they are changed. Otherwise the agent could not tell whether a resize
// was applied, or whether a missing size annotation was ever written.
func (n *namespace) awaitFirstList(ctx context.Context) {
	if n == nil {
		return
	}
	select {
	case <-n.started:
	case <-time.After(time.Until(n.followed.Add(maxFirstList))):
	case <-ctx.Done():
	}
}

// reachesWebhook reports whether the API server has recently called the webhook for the namespace.
func (n *namespace) reachesWebhook() bool {
	return n != nil && time.Since(time.Unix(n.admitted.Load(), 0)) < webhookMemory
}

// run names missing permissions, and watches as soon as it may, until ctx ends.
func (n *namespace) run(ctx context.Context) {
	var watching sync.WaitGroup
	defer watching.Wait()
	setStarted := sync.OnceFunc(func() { close(n.started) })
	startWatching := sync.OnceFunc(func() { watching.Go(func() { n.watch(ctx, setStarted) }) })
	watching.Go(func() { n.checkOperators(ctx) })
	monitor, subject := n.controller.options.Monitor, "permissions in "+n.name
	defer monitor.SetWarning(subject, nil)
	defer monitor.SetProblem(subject, nil)
	for ctx.Err() == nil {
		missing, mayWatch, err := n.checkRights(ctx)
		if mayWatch {
			startWatching()
		} else {
			setStarted()
		}
		delay := never
		var warning error
		if err != nil {
			delay = pollInterval
		} else if len(missing) > 0 {
			delay = rightsInterval
			warning = fmt.Errorf("in the namespace %s the agent may not %s, so crash loops and new pods may keep their size: "+
				"apply examples/kubernetes/base/rbac.yaml", n.name, strings.Join(missing, ", "))
			n.controller.actuator.Logger.WarnContext(ctx, "permissions are missing", "error", warning)
		}
		monitor.SetProblem(subject, err)
		monitor.SetWarning(subject, warning)
		select {
		case <-time.After(delay):
		case <-ctx.Done():
		}
	}
}

func (n *namespace) checkRights(ctx context.Context) (missing []string, mayWatch bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	mayWatch = true
	for i, right := range slices.Concat(watchRights, otherRights) {
		isAllowed, err := n.isAllowed(ctx, right)
		if err != nil {
			return nil, false, err
		}
		if !isAllowed {
			missing = append(missing, strings.TrimSuffix(right.Verb+" "+right.Resource+"/"+right.Subresource, "/"))
			mayWatch = mayWatch && i >= len(watchRights)
		}
	}
	return missing, mayWatch, nil
}

func (n *namespace) isAllowed(ctx context.Context, right authorizationv1.ResourceAttributes) (bool, error) {
	right.Namespace = n.name
	review, err := n.controller.actuator.Client.AuthorizationV1().SelfSubjectAccessReviews().Create(ctx,
		&authorizationv1.SelfSubjectAccessReview{Spec: authorizationv1.SelfSubjectAccessReviewSpec{ResourceAttributes: &right}},
		metav1.CreateOptions{})
	if err != nil {
		return false, fmt.Errorf("ask the Kubernetes API server for the agent's permissions: %w", err)
	}
	return review.Status.Allowed, nil
}

// watch runs the informers until ctx ends.
func (n *namespace) watch(ctx context.Context, setStarted func()) {
	k, client := n.controller, n.controller.actuator.Client
	var running sync.WaitGroup
	var synced []cache.InformerSynced
	start := func(client rest.Interface, resource string, example runtime.Object) cache.Indexer {
		subject := watch.Subject(resource, n.name)
		informer := watch.New(watch.Config{
			Client: watch.RESTClient(client, resource, n.name, ""), Example: example, Strip: strip, Handler: n,
			Indexers: cache.Indexers{byWorkload: func(object any) ([]string, error) { return []string{n.keyOf(object).name}, nil }},
			Subject:  subject, Remedy: "apply examples/kubernetes/base/rbac.yaml",
			Report: func(err error) { k.options.Monitor.SetProblem(subject, err) }, Logger: k.actuator.Logger,
		})
		synced = append(synced, informer.HasSynced)
		running.Go(func() {
			informer.Run(ctx)
			k.options.Monitor.SetProblem(subject, nil)
		})
		return informer
	}
	n.pods = start(client.CoreV1().RESTClient(), "pods", &corev1.Pod{})
	n.workloads = map[string]cache.Indexer{
		statefulSetKind: start(client.AppsV1().RESTClient(), "statefulsets", &appsv1.StatefulSet{}),
		deploymentKind:  start(client.AppsV1().RESTClient(), "deployments", &appsv1.Deployment{}),
	}
	n.synced.Store(cache.WaitForCacheSync(ctx.Done(), synced...))
	setStarted()
	for _, store := range n.workloads {
		for _, object := range store.List() {
			k.enqueue(n.keyOf(object))
		}
	}
	for _, pod := range n.pods.List() {
		if key := n.keyOf(pod); key.isCustom() {
			k.enqueue(key)
		}
	}
	running.Wait()
	for _, pod := range n.pods.List() {
		n.OnDelete(pod)
	}
}

// OnAdd implements cache.ResourceEventHandler.
func (n *namespace) OnAdd(object any, _ bool) {
	if pod, ok := object.(*corev1.Pod); ok {
		n.controller.cgroups.add(pod)
	}
	n.controller.enqueue(n.keyOf(object))
}

// OnUpdate implements cache.ResourceEventHandler.
func (n *namespace) OnUpdate(old, object any) {
	if pod, ok := object.(*corev1.Pod); ok {
		n.controller.cgroups.update(old.(*corev1.Pod), pod)
	}
	n.controller.enqueue(n.keyOf(object))
}

// OnDelete implements cache.ResourceEventHandler.
func (n *namespace) OnDelete(object any) {
	if tombstone, ok := object.(cache.DeletedFinalStateUnknown); ok {
		object = tombstone.Obj
	}
	if pod, ok := object.(*corev1.Pod); ok {
		n.controller.cgroups.remove(pod)
	}
	n.controller.enqueue(n.keyOf(object))
}

// keyOf returns the workload that an object is or belongs to.
func (n *namespace) keyOf(object any) workloadKey {
	switch object := object.(type) {
	case *appsv1.StatefulSet:
		return workloadKey{object.Namespace, statefulSetKind, object.Name}
	case *appsv1.Deployment:
		return workloadKey{object.Namespace, deploymentKind, object.Name}
	case *corev1.Pod:
		key, _ := n.controller.actuator.Operators.ownerOf(object)
		return key
	default:
		return workloadKey{}
	}
}

// getWorkload asks the API server for a custom workload, as those are not watched.
func (n *namespace) getWorkload(ctx context.Context, key workloadKey) (*workload, error) {
	if key.isCustom() {
		return n.controller.actuator.getWorkload(ctx, key)
	}
	object, _, _ := n.workloads[key.kind].GetByKey(key.path())
	switch object := object.(type) {
	case *appsv1.StatefulSet:
		return fromStatefulSet(object), nil
	case *appsv1.Deployment:
		return fromDeployment(object), nil
	default:
		return nil, apierrors.NewNotFound(appsv1.Resource(key.kind), key.name)
	}
}

func (n *namespace) listPods(_ context.Context, w *workload) ([]corev1.Pod, error) {
	objects, err := n.pods.ByIndex(byWorkload, w.Name)
	slices.SortFunc(objects, func(a, b any) int { return strings.Compare(a.(*corev1.Pod).Name, b.(*corev1.Pod).Name) })
	pods := make([]corev1.Pod, len(objects))
	for i, object := range objects {
		pods[i] = *object.(*corev1.Pod)
	}
	return pods, err
}
