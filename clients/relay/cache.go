package relay

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	apiwatch "k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/cache"

	"github.com/tidemark-project/tidemark/internal/kube/watch"
)

// This file has the informer cache in which the agents for VPA and KEDA keep Kubernetes objects, such as pods and autoscalers. It keeps
// only the fields that an agent needs, and finds the objects by the workload that they belong to.

// byWorkload is the name of the index that finds objects by the namespace, kind and name of their workload. The index ignores the API
// group.
const byWorkload = "workload"

// Client lists and watches a resource in one namespace. L is the type of its lists.
type Client[L runtime.Object] interface {
	List(context.Context, metav1.ListOptions) (L, error)
	Watch(context.Context, metav1.ListOptions) (apiwatch.Interface, error)
}

// Resource says how objects of the type O are kept in memory as a T.
type Resource[O runtime.Object, T any] struct {
	Name    string // such as "pods"
	Example O      // an empty object
	// Strip returns what to keep of an object and the workload that it belongs to. The value is nil if the object does not matter.
	Strip func(O) (*T, Workload)
	// Changed, if set, is called after the cache has changed, with nil for an object that is absent or does not matter.
	Changed func(before, after *T)
}

// Cache holds the objects of one resource by workload. Each namespace has its own watch, so one that is forbidden does not
// affect the others.
type Cache[T any] struct {
	resource  string
	informers map[string]*watch.Informer // by namespace, or one under metav1.NamespaceAll
}

// entry is what the informer stores in place of an object: the results of Resource.Strip.
type entry[T any] struct {
	value    *T
	workload Workload
}

// NewCache returns a cache, which is empty until it runs. It reports failing watches to the monitor, so that `tidemark status` shows them,
// and retries them.
func NewCache[L, O runtime.Object, T any](config Config, resource Resource[O, T], newClient func(namespace string) Client[L]) *Cache[T] {
	namespaces := config.Namespaces
	if len(namespaces) == 0 || slices.Contains(namespaces, metav1.NamespaceAll) {
		namespaces = []string{metav1.NamespaceAll}
	}
	c := &Cache[T]{resource: resource.Name, informers: map[string]*watch.Informer{}}
	for _, namespace := range namespaces {
		client, subject := newClient(namespace), watch.Subject(resource.Name, namespace)
		list := func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
			return client.List(ctx, options)
		}
		c.informers[namespace] = watch.New(watch.Config{
			Client: watch.Client{Host: config.Cluster.Host, List: list, Watch: client.Watch}, Example: resource.Example,
			// The remedy ends the message that a user reads if the agent lacks the permission to watch.
			Subject: subject, Remedy: "grant that, or name other namespaces with --namespace",
			Strip: watch.KeepValue(resource.strip), Handler: watch.OnChange(resource.notify), Indexers: cache.Indexers{byWorkload: workloadIndex[T]},
			Report: func(err error) { config.Monitor.SetProblem(subject, err) }, Logger: config.Logger,
		})
	}
	return c
}

func (r Resource[O, T]) strip(object runtime.Object) entry[T] {
	value, workload := r.Strip(object.(O))
	return entry[T]{value, workload}
}

func (r Resource[O, T]) notify(before, after entry[T]) {
	if r.Changed != nil && (before.value != nil || after.value != nil) {
		r.Changed(before.value, after.value)
	}
}

func workloadIndex[T any](object any) ([]string, error) {
	if e := watch.ValueOf[entry[T]](object); e.value != nil {
		return []string{e.workload.key()}, nil
	}
	return nil, nil
}

// Run watches until ctx ends.
func (c *Cache[T]) Run(ctx context.Context) {
	var running sync.WaitGroup
	for _, i := range c.informers {
		running.Go(func() { i.Run(ctx) })
	}
	running.Wait()
}

func (c *Cache[T]) informerOf(namespace string) *watch.Informer {
	return cmp.Or(c.informers[namespace], c.informers[metav1.NamespaceAll])
}

// Check returns an error unless the cache is up to date for a namespace.
func (c *Cache[T]) Check(namespace string) error {
	i := c.informerOf(namespace)
	if i == nil {
		return fmt.Errorf("the namespace %.63q is not among the agent's --namespace", namespace)
	}
	if err := i.Err(); err != nil {
		return err
	}
	if !i.HasSynced() {
		return fmt.Errorf("the %s have not been read yet", watch.Subject(c.resource, namespace))
	}
	return nil
}

// Of returns the objects of a workload, in no order. It leaves out those of a workload that differs only in its API group, such as
// OpenKruise's StatefulSet of the same name.
func (c *Cache[T]) Of(w Workload) []*T {
	isOfOtherGroup := func(object any) bool { return watch.ValueOf[entry[T]](object).workload != w }
	return valuesOf[T](slices.DeleteFunc(c.find(w), isOfOtherGroup))
}

// OfAnyGroup is like Of, but ignores the API group of the workload.
func (c *Cache[T]) OfAnyGroup(w Workload) []*T { return valuesOf[T](c.find(w)) }

// find returns the cached objects of all workloads that have the namespace, the kind and the name of w, in any API group.
func (c *Cache[T]) find(w Workload) []any {
	i := c.informerOf(w.Namespace)
	if i == nil {
		return nil
	}
	objects, _ := i.ByIndex(byWorkload, w.key()) // fails only for an unknown index
	return objects
}

// All returns all objects that matter, in no order.
func (c *Cache[T]) All() (values []*T) {
	for _, i := range c.informers {
		values = append(values, valuesOf[T](i.List())...)
	}
	return values
}

func valuesOf[T any](objects []any) (values []*T) {
	for _, object := range objects {
		if value := watch.ValueOf[entry[T]](object).value; value != nil {
			values = append(values, value)
		}
	}
	return values
}
