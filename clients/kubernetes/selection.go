package kubernetes

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/tools/cache"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/internal/kube/watch"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// leaveTime is how long the agent keeps undoing its changes in a namespace that has stopped matching its selector. It is long enough for a
// pod that the agent has just evicted to wait for a node.
const leaveTime = 20 * time.Minute

// selection follows which namespaces match Options.NamespaceSelector. None matches until the API server has listed it, so an agent that may
// not read namespaces changes nothing.
//
// A namespace that stops matching is treated like a workload that opts out, for leaveTime. Pods that the agent has scaled down get the size
// of their manifest back.
//
// An agent without a selector has a nil *selection. The methods that say so may be called on it.
type selection struct {
	controller *Controller
	informer   atomic.Pointer[watch.Informer] // nil until it runs
	matching   sync.Map                       // its keys are the names of namespaces
	left       sync.Map                       // when a namespace has stopped matching, by its name

	// recommendations holds the latest recommendation of every service (one container of a workload), also in namespaces that do not match.
	// Tidemark's server sends a recommendation only once. Without this store, an urgent scale-up that was sent before its namespace began
	// to match would be lost.
	recommendations cache.ThreadSafeStore
}

func newSelection(k *Controller) *selection {
	byNamespace := func(r any) ([]string, error) {
		return []string{k.actuator.locate(r.(*tidemarkv1.Recommendation)).namespace}, nil
	}
	return &selection{controller: k, recommendations: cache.NewThreadSafeStore(cache.Indexers{cache.NamespaceIndex: byNamespace}, cache.Indices{})}
}

// run watches the namespaces until ctx ends.
func (s *selection) run(ctx context.Context) error {
	const resource = "namespaces"
	k := s.controller
	nameIfMatching := func(object runtime.Object) string {
		if n := object.(*corev1.Namespace); k.options.NamespaceSelector.Matches(labels.Set(n.Labels)) {
			return n.Name
		}
		return ""
	}
	informer := watch.New(watch.Config{
		Client:  watch.RESTClient(k.actuator.Client.CoreV1().RESTClient(), resource, metav1.NamespaceAll, ""),
		Example: &corev1.Namespace{}, Strip: watch.KeepValue(nameIfMatching), Handler: watch.OnChange(s.update),
		Subject: resource, Remedy: "--namespace-selector needs that, so grant it in a ClusterRole, as the chart's agent.clusterWide does",
		Report: func(err error) { k.options.Monitor.SetProblem(resource, err) }, Logger: k.actuator.Logger,
	})
	s.informer.Store(informer)
	informer.Run(ctx)
	return ctx.Err()
}

// isListed reports whether it is known which namespaces match. A nil selection needs no list.
func (s *selection) isListed() bool {
	if s == nil {
		return true
	}
	informer := s.informer.Load()
	return informer != nil && informer.HasSynced()
}

// update handles a change of a namespace. Each argument is the namespace's name if it matches at that time, and else empty.
func (s *selection) update(before, after string) {
	if before == after {
		return
	}
	logger := s.controller.actuator.Logger
	if after == "" {
		s.left.Store(before, time.Now())
		s.matching.Delete(before)
		s.recheck(before)
		logger.Info("a namespace no longer matches the selector, so its pods go back to their manifests", "namespace", before)
		return
	}
	s.matching.Store(after, nil)
	s.left.Delete(after)
	s.recheck(after)
	logger.Info("a namespace matches the selector", "namespace", after)
}

// recheck is called when a namespace begins or ceases to match. It makes the agent look again at all services and workloads in that
// namespace.
func (s *selection) recheck(namespace string) {
	k := s.controller
	if k.Covers(namespace) { // The namespace matches, and Options.Namespaces does not rule it out.
		// Watch the namespace even if it has no recommendation. Its pods may have a resize that is stuck, or extra CPU for their start
		// that the agent has to take back.
		k.follow(namespace)
	}
	// host is the agent that receives the recommendations and hands them to this Controller. It is nil if no agent runs the Controller.
	// Recheck makes it hand over a service's latest recommendation again.
	if host := k.sharer.host.Load(); host != nil {
		services, _ := s.recommendations.IndexKeys(cache.NamespaceIndex, namespace) // It fails only for an unknown index.
		for _, service := range services {
			host.Recheck(service, s.latest)
		}
	}
	if c := k.cachesOf(namespace); c != nil {
		c.enqueueAll(namespace)
	}
}

// remember keeps the latest recommendation of a service, which is nil if the service is gone.
func (s *selection) remember(service string, r *tidemarkv1.Recommendation) {
	if r == nil {
		s.recommendations.Delete(service)
		return
	}
	s.recommendations.Add(service, r)
}

func (s *selection) latest(service string) *tidemarkv1.Recommendation {
	item, _ := s.recommendations.Get(service)
	r, _ := item.(*tidemarkv1.Recommendation)
	return r
}

// needsWatch reports whether the selector is a reason to watch a namespace: the namespace matches, or has only recently stopped matching.
// It is false for a nil selection. An agent without a selector may act in any namespace, but watches only those in which it has work.
func (s *selection) needsWatch(namespace string) bool {
	return s != nil && (!s.excludes(namespace) || s.isLeaving(namespace))
}

// isLeaving reports whether a namespace has recently stopped matching.
func (s *selection) isLeaving(namespace string) bool {
	if s == nil {
		return false
	}
	left, ok := s.left.Load(namespace)
	return ok && time.Since(left.(time.Time)) < leaveTime
}

// excludes reports whether a namespace fails to match. A nil selection excludes none.
func (s *selection) excludes(namespace string) bool {
	if s == nil {
		return false
	}
	_, ok := s.matching.Load(namespace)
	return !ok
}

// check returns an error if a namespace does not match, which may have changed since its work was queued. Another agent may be responsible
// for the service now, and Tidemark's server would take a refusal for that agent's. So the error only defers the change, and is marked as
// Delegated, which means that it is logged and not reported to the server.
func (s *selection) check(namespace string) error {
	if !s.excludes(namespace) {
		return nil
	}
	return &agent.Error{Err: fmt.Errorf("the namespace %s does not match the agent's selector", namespace), Outcome: deferred, Delegated: true}
}
