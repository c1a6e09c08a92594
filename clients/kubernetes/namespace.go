package kubernetes

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	authorizationv1 "k8s.io/api/authorization/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/internal/wait/ctxtime"
)

// This file decides which namespaces the agent watches. A namespace goes through these stages:
//
//  1. follow adds it, when a flag names it, a recommendation for one of its workloads arrives, or the agent's admission webhook changes one
//     of its pods.
//  2. runNamespaces notices it, and starts runNamespace in a goroutine.
//  3. runNamespace checks the agent's permissions, and warns of those that are missing. If the informers for the whole cluster run, the
//     namespace shares them. Otherwise it gets informers of its own, as soon as the permissions allow that.
//  4. Changes of its workloads wait for the informers in awaitFirstList, but for at most maxFirstList. namespace.started ends that wait. It
//     is also closed if the informers cannot start, so only namespace.caches tells whether there are any.
//  5. runNamespaces stops and removes it once nothing needs it, and the webhook has not been called for it for recentCallWindow.

const (
	// permissionsInterval is how often missing permissions are checked again.
	permissionsInterval = 5 * time.Minute
	// recentCallWindow is how long a call of the webhook counts as recent.
	recentCallWindow = 5 * time.Minute
	// unsizedWarningTime is how long the status names the pods that the webhook has failed to size, and maxUnsizedNames is how many it
	// names.
	unsizedWarningTime = 10 * time.Minute
	maxUnsizedNames    = 3
	// maxFirstList is how long changes in a new namespace wait for its informers.
	maxFirstList = 15 * time.Second
)

// permission is a verb on a resource, as in an RBAC rule.
type permission struct{ verb, group, resource string }

func (r permission) String() string {
	if strings.Contains(r.group, ".") { // Only the API groups of operators have a dot here.
		return r.verb + " " + r.resource + "." + r.group
	}
	return r.verb + " " + r.resource
}

// patchPods is the permission to annotate a pod. The agent needs it to record whether a startup boost, which is extra CPU while the pod
// starts, has ended.
var patchPods = permission{"patch", "", "pods"}

// createPods is the permission to try, by a dry run, whether a pod would be admitted with a size.
var createPods = permission{"create", "", "pods"}

// permissions returns the permissions that the agent checks.
func (k *Controller) permissions() []permission {
	needed := podKind.watchPermissions()
	for _, kind := range []string{pods.StatefulSet, pods.Deployment, pods.DaemonSet, pods.CronJob} {
		needed = append(needed, builtInKinds[kind].watchPermissions()...)
	}
	for _, kind := range constraintKinds {
		needed = append(needed, kind.watchPermissions()...)
	}
	needed = append(needed, []permission{
		patchPods,
		createPods,
		{"patch", "", "pods/resize"},
		{"patch", "", "pods/status"},
		{"create", "", "pods/eviction"},
		{"list", "", "nodes"},
		{"create", "", "events"},
		{"list", "", "events"},
		{"get", "", "persistentvolumeclaims"},
		{"get", "", "namespaces"},
		{"get", "batch", "jobs"},
		{"get", "apps", "replicasets"},
		{"get", "apps", "controllerrevisions"},
	}...)
	for _, kind := range k.actuator.Operators.enabled() {
		needed = append(needed, permission{"get", kind.Group, kind.Plural}, permission{"patch", kind.Group, kind.Plural})
		if kind.Workload != nil {
			needed = append(needed, permission{"get", kind.Workload.Group, kind.Workload.Plural})
		}
	}
	return needed
}

// findMissingPermissions returns those of some permissions that the agent lacks in a namespace, or in the whole cluster. It tries until the
// API server answers or ctx ends, and calls failed after each attempt that does not succeed. Permissions that are still unchecked when ctx
// ends count as missing.
func (k *Controller) findMissingPermissions(ctx context.Context, namespace string, unchecked []permission, failed func()) (missing []permission) {
	subject := "permissions in " + namespace
	defer k.options.Monitor.SetProblem(subject, nil)
	for len(unchecked) > 0 && ctx.Err() == nil {
		resource, subresource, _ := strings.Cut(unchecked[0].resource, "/")
		review := &authorizationv1.SelfSubjectAccessReview{}
		review.Spec.ResourceAttributes = &authorizationv1.ResourceAttributes{
			Namespace: namespace, Verb: unchecked[0].verb, Group: unchecked[0].group, Resource: resource, Subresource: subresource,
		}
		attempt, cancel := context.WithTimeout(ctx, stepTimeout)
		review, err := k.actuator.Client.AuthorizationV1().SelfSubjectAccessReviews().Create(attempt, review, metav1.CreateOptions{})
		cancel()
		if err != nil {
			k.options.Monitor.SetProblem(subject, fmt.Errorf("ask the Kubernetes API server for the agent's permissions: %w", err))
			failed()
			ctxtime.Sleep(ctx, planner.PollInterval)
			continue
		}
		if !review.Status.Allowed {
			missing = append(missing, unchecked[0])
		}
		unchecked = unchecked[1:]
	}
	return append(missing, unchecked...)
}

// namespace is the state of a namespace that the agent follows.
type namespace struct {
	name            string
	followed        time.Time              // since when
	stop            context.CancelFunc     // nil until it runs; guarded by Controller.mu
	started         chan struct{}          // closed once changes no longer have to wait for the informers
	setStarted      func()                 // closes started; may be called more than once
	caches          atomic.Pointer[caches] // nil until they are synced
	lastWebhookCall atomic.Int64           // when the webhook was last called for it, in Unix seconds

	mayPatchPods atomic.Bool // the agent has the permission patchPods here

	mu           sync.Mutex
	unsizedPods  int      // how many pods have lately started without the size that the webhook should have given
	unsizedNames []string // the names of the last few such pods
}

// follow makes sure that a namespace is watched.
func (k *Controller) follow(name string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.namespaces[name] == nil {
		started := make(chan struct{})
		k.namespaces[name] = &namespace{name: name, followed: time.Now(), started: started, setStarted: sync.OnceFunc(func() { close(started) })}
		select {
		case k.newNamespace <- struct{}{}:
		default:
		}
	}
}

// namespace returns the state of a namespace, or nil if the agent does not follow it.
func (k *Controller) namespace(name string) *namespace {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.namespaces[name]
}

// cachesOf returns the informers' caches for a namespace, or nil if it is not watched or they are not synced yet.
func (k *Controller) cachesOf(name string) *caches {
	if n := k.namespace(name); n != nil {
		return n.caches.Load()
	}
	return nil
}

// runNamespaces starts to watch new namespaces, and stops watching those that are no longer of interest. What the agent may do in
// the whole cluster is checked once, and if it may watch there, all namespaces share those caches.
func (k *Controller) runNamespaces(ctx context.Context) error {
	var running sync.WaitGroup
	defer running.Wait()
	missing := k.findMissingPermissions(ctx, metav1.NamespaceAll, k.permissions(), func() {
		// The API server does not answer, so no informer can start. Changes must not wait for the informers meanwhile.
		for _, n := range k.followedNamespaces() {
			n.setStarted()
		}
	})
	var cluster *caches
	if len(k.options.Namespaces) != 1 {
		cluster = k.startCaches(ctx, &running, metav1.NamespaceAll, missing)
	}
	// To compute the free capacity of a node, the agent needs the pods of all namespaces (the neighbours). They come from the shared caches
	// if there are any, and otherwise from a watch of their own.
	if cluster != nil {
		k.sharer.neighbours.allPods.Store(cluster.informers[podKind])
	} else if !podKind.isForbidden(missing) {
		k.watchAllPods(ctx, &running)
	}
	for {
		k.mu.Lock()
		wanted := append(k.recommendations.ListIndexFuncValues(cache.NamespaceIndex), k.options.Namespaces...)
		if cluster != nil {
			// A namespace stays watched while one of its pods has a startup boost, because the agent has to take that CPU back.
			wanted = append(wanted, cluster.informers[podKind].ListIndexFuncValues(byBoost)...)
		}
		for name, n := range k.namespaces {
			if n.stop == nil {
				ctx, cancel := context.WithCancel(ctx)
				n.stop = cancel
				running.Go(func() { k.runNamespace(ctx, n, cluster, missing) })
				continue
			}
			// An agent with a namespace selector also watches every namespace that matches it, or has matched it until recently.
			isWanted := k.selection.needsWatch(name) || slices.Contains(wanted, name)
			if !isWanted && !n.hasNewPods() {
				n.stop()
				delete(k.namespaces, name)
			}
		}
		k.mu.Unlock()
		select {
		case <-k.newNamespace:
		case <-time.After(planner.BlockedInterval):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// runNamespace warns of missing permissions in a namespace, and watches the namespace as soon as the permissions allow that, until ctx
// ends. c holds the caches of the whole cluster, or is nil. missing lists the permissions that the agent lacks cluster-wide, which a Role
// in the namespace may still grant.
func (k *Controller) runNamespace(ctx context.Context, n *namespace, c *caches, missing []permission) {
	var running sync.WaitGroup
	defer running.Wait()
	subject := "permissions in " + n.name
	defer k.options.Monitor.SetWarning(subject, nil)
	defer k.options.Monitor.SetWarning(webhookSubject(n.name), nil)
	serve := sync.OnceFunc(func() { running.Go(func() { c.serve(ctx, n) }) })
	for ctx.Err() == nil {
		missing = k.findMissingPermissions(ctx, n.name, missing, n.setStarted)
		n.mayPatchPods.Store(!slices.Contains(missing, patchPods))
		if c == nil {
			c = k.startCaches(ctx, &running, n.name, missing)
		}
		if c == nil {
			n.setStarted()
		} else {
			serve()
		}
		var names []string
		for _, p := range missing {
			names = append(names, p.String())
		}
		var warning error
		if len(missing) > 0 && ctx.Err() == nil {
			warning = fmt.Errorf("in the namespace %s the agent may not %s, so changes may fail: "+
				"grant that, as examples/kubernetes/base/rbac.yaml and the chart do", n.name, strings.Join(names, ", "))
			k.actuator.Logger.WarnContext(ctx, "permissions are missing", "error", warning)
		}
		k.options.Monitor.SetWarning(subject, warning)
		ctxtime.Sleep(ctx, permissionsInterval)
	}
}

// awaitFirstList waits for the namespace's informers, so that they see the pods before those are changed. Otherwise the agent could not
// tell whether a resize was applied, or whether a missing size annotation was ever written. The namespace may be nil.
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

// hasNewPods reports whether the webhook has recently been called for the namespace.
func (n *namespace) hasNewPods() bool {
	return time.Since(time.Unix(n.lastWebhookCall.Load(), 0)) < recentCallWindow
}

func webhookSubject(namespace string) string { return "the webhook in " + namespace }

// warnOfUnsizedPod warns that a pod has started without its noted size: the size that the agent has stored in an annotation of the
// workload, for the webhook to give to new pods. The warning ends when no further pod has done so for unsizedWarningTime.
func (n *namespace) warnOfUnsizedPod(status *monitor.Monitor, pod string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.unsizedPods++
	count := n.unsizedPods
	n.unsizedNames = append(n.unsizedNames[max(0, len(n.unsizedNames)-maxUnsizedNames+1):], pod)
	names := strings.Join(n.unsizedNames, ", ")
	if count > maxUnsizedNames {
		names += fmt.Sprintf(" and %d more", count-maxUnsizedNames)
	}
	status.SetWarning(webhookSubject(n.name), fmt.Errorf("in the namespace %s, pods have started without their noted size (%s), because the API server "+
		"had no answer from the admission webhook: check its namespaceSelector and timeout, and that the control plane may reach its port; "+
		"private GKE clusters open only 443 and 10250", n.name, names))
	time.AfterFunc(unsizedWarningTime, func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		if n.unsizedPods == count {
			n.unsizedPods, n.unsizedNames = 0, nil
			status.SetWarning(webhookSubject(n.name), nil)
		}
	})
}
