package relay

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"
)

const byWorkload = "workload" // an index

// Client lists and watches a resource in one namespace. L is the type of its lists.
type Client[L runtime.Object] interface {
	List(context.Context, metav1.ListOptions) (L, error)
	Watch(context.Context, metav1.ListOptions) (watch.Interface, error)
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
	informers map[string]*informer // by namespace, or one under metav1.NamespaceAll
}

type informer struct {
	cache.SharedIndexInformer
	subject string
	failure atomic.Pointer[error]
}

type entry[T any] struct {
	metav1.ObjectMeta
	value    *T
	workload Workload
}

// NewCache returns a cache, which is empty until it runs. It reports failing watches as problems, and retries them.
func NewCache[L, O runtime.Object, T any](config Config, resource Resource[O, T], client func(namespace string) Client[L]) *Cache[T] {
	namespaces := config.Namespaces
	if len(namespaces) == 0 || slices.Contains(namespaces, metav1.NamespaceAll) {
		namespaces = []string{metav1.NamespaceAll}
	}
	c := &Cache[T]{informers: map[string]*informer{}}
	for _, namespace := range namespaces {
		i := &informer{subject: resource.Name + " in the namespace " + namespace}
		if namespace == metav1.NamespaceAll {
			i.subject = resource.Name + " in all namespaces"
		}
		i.SharedIndexInformer = cache.NewSharedIndexInformer(listWatch(config, i, client(namespace)), resource.Example, 0, cache.Indexers{
			byWorkload: func(object any) ([]string, error) {
				if e := object.(*entry[T]); e.value != nil {
					return []string{e.workload.String()}, nil
				}
				return nil, nil
			},
		})
		// Both fail only once the informer has started.
		_ = i.SetTransform(resource.transform)
		_, _ = i.AddEventHandler(cache.ResourceEventHandlerFuncs{
			AddFunc:    func(object any) { resource.notify(nil, object) },
			UpdateFunc: resource.notify,
			DeleteFunc: func(object any) { resource.notify(object, nil) },
		})
		c.informers[namespace] = i
	}
	return c
}

func (r Resource[O, T]) transform(object any) (any, error) {
	full, ok := object.(O)
	if !ok { // it has been transformed
		return object, nil
	}
	meta := object.(metav1.Object)
	e := &entry[T]{ObjectMeta: metav1.ObjectMeta{Namespace: meta.GetNamespace(), Name: meta.GetName(), ResourceVersion: meta.GetResourceVersion()}}
	e.value, e.workload = r.Strip(full)
	return e, nil
}

func (r Resource[O, T]) notify(oldObject, newObject any) {
	if before, after := valueOf[T](oldObject), valueOf[T](newObject); r.Changed != nil && (before != nil || after != nil) {
		r.Changed(before, after)
	}
}

func valueOf[T any](object any) *T {
	if deleted, ok := object.(cache.DeletedFinalStateUnknown); ok {
		object = deleted.Obj
	}
	if e, ok := object.(*entry[T]); ok {
		return e.value
	}
	return nil
}

func listWatch[L runtime.Object](config Config, i *informer, client Client[L]) *cache.ListWatch {
	return &cache.ListWatch{
		ListWithContextFunc: func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
			list, err := client.List(ctx, options)
			if err != nil {
				i.report(ctx, config, err)
			}
			return list, err
		},
		WatchFuncWithContext: func(ctx context.Context, options metav1.ListOptions) (watch.Interface, error) {
			events, err := client.Watch(ctx, options)
			if _, isStream := events.(*watch.StreamWatcher); err == nil && !isStream { // client-go turns a timeout into an empty watch
				events, err = nil, errors.New("the connection timed out or was closed")
			}
			_, isAnswer := errors.AsType[*apierrors.StatusError](err)
			fallsBackToList := isAnswer && options.SendInitialEvents != nil || apierrors.IsResourceExpired(err)
			if !fallsBackToList {
				i.report(ctx, config, err)
			}
			return events, err
		},
	}
}

// report records whether the watch works.
func (i *informer) report(ctx context.Context, config Config, err error) {
	switch {
	case ctx.Err() != nil:
		return
	case apierrors.IsForbidden(err):
		err = fmt.Errorf("it may not list and watch %s: grant that, or name other namespaces with --namespace", i.subject)
	case apierrors.IsNotFound(err):
		err = fmt.Errorf("cannot watch %s, as the cluster has no such resource: install its CustomResourceDefinition", i.subject)
	case err != nil:
		err = fmt.Errorf("cannot watch %s: %w", i.subject, err)
	}
	before := i.failure.Swap(&err)
	if err != nil && (before == nil || *before == nil) {
		config.Logger.WarnContext(ctx, "watch failed, retrying", "error", err)
	}
	config.Monitor.SetProblem(i.subject, err)
}

// Run watches until ctx ends. It silences client-go, which would log a failure again at every retry.
func (c *Cache[T]) Run(ctx context.Context) {
	var running sync.WaitGroup
	for _, i := range c.informers {
		running.Go(func() { i.RunWithContext(klog.NewContext(ctx, klog.Logger{})) })
	}
	running.Wait()
}

func (c *Cache[T]) informerOf(namespace string) *informer {
	if i := c.informers[namespace]; i != nil {
		return i
	}
	return c.informers[metav1.NamespaceAll]
}

// Check returns an error unless the cache is up to date for a namespace.
func (c *Cache[T]) Check(namespace string) error {
	i := c.informerOf(namespace)
	if i == nil {
		return fmt.Errorf("the namespace %.63q is not among the agent's --namespace", namespace)
	}
	if failure := i.failure.Load(); failure != nil && *failure != nil {
		return *failure
	}
	if !i.HasSynced() {
		return fmt.Errorf("the %s have not been read yet", i.subject)
	}
	return nil
}

// Of returns the objects of a workload, in no order.
func (c *Cache[T]) Of(w Workload) []*T {
	i := c.informerOf(w.Namespace)
	if i == nil {
		return nil
	}
	objects, _ := i.GetIndexer().ByIndex(byWorkload, w.String()) // fails only for an unknown index
	return valuesOf[T](objects)
}

// All returns all objects that matter, in no order.
func (c *Cache[T]) All() (values []*T) {
	for _, i := range c.informers {
		values = append(values, valuesOf[T](i.GetStore().List())...)
	}
	return values
}

func valuesOf[T any](objects []any) (values []*T) {
	for _, object := range objects {
		if value := valueOf[T](object); value != nil {
			values = append(values, value)
		}
	}
	return values
}
