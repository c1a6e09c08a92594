// Package watch runs the informers of all Tidemark components that read from Kubernetes. These informers list in pages, cache only what
// their user needs of each object, and all report failures in the same words.
package watch

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"sync/atomic"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/apis/meta/internalversion"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	apiwatch "k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"

	"github.com/tidemark-project/tidemark/internal/input/httpguard"
)

const (
	// pageSize is small, because the whole objects of a page take as much memory as thousands of stripped ones.
	pageSize = 200
	// smallPageSize keeps a page below the size that our HTTP client accepts, even if all objects are as large as etcd allows.
	smallPageSize = 25
)

// Client lists and watches one resource.
type Client struct {
	Host  string // of the API server, for messages
	List  func(context.Context, metav1.ListOptions) (runtime.Object, error)
	Watch func(context.Context, metav1.ListOptions) (apiwatch.Interface, error)
}

// RESTClient returns the Client of a built-in resource. The namespace and the field selector may be empty.
func RESTClient(client rest.Interface, resource, namespace, fieldSelector string) Client {
	request := func(options metav1.ListOptions) *rest.Request {
		options.FieldSelector = fieldSelector
		return client.Get().Namespace(namespace).Resource(resource).VersionedParams(&options, metav1.ParameterCodec)
	}
	return Client{
		Host: client.Get().URL().Host,
		List: func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
			return request(options).Do(ctx).Get()
		},
		Watch: func(ctx context.Context, options metav1.ListOptions) (apiwatch.Interface, error) {
			options.Watch = true
			return request(options).MaxRetries(0).Watch(ctx) // The informer retries, after the failure is reported.
		},
	}
}

// Subject names a resource in messages. The namespace is empty for the whole cluster.
func Subject(resource, namespace string) string {
	if namespace == metav1.NamespaceAll {
		return resource
	}
	return resource + " in the namespace " + namespace
}

// Config says what an Informer watches. Only Indexers and MeasuresLag are optional.
type Config struct {
	Client  Client
	Example runtime.Object // an empty object of the resource, or nil if they come in several types
	Subject string         // names the resource in messages, such as "pods in the namespace shop"
	Remedy  string         // what to do if the watch is forbidden

	// Strip returns what to keep of an object. It may be called again with its own result.
	Strip    func(runtime.Object) runtime.Object
	Handler  cache.ResourceEventHandler
	Indexers cache.Indexers

	// MeasuresLag enables Informer.Lag, which tells for how long changes may have been missed. That costs a request every 30 seconds.
	MeasuresLag bool

	// Report is called with the error of each failed attempt, and with nil when the watch works.
	Report func(error)
	Logger *slog.Logger
}

// ErrUnreachable is wrapped by network errors. Their text names no resource, so that a component's status lists an outage once, and not
// once for each informer.
var ErrUnreachable = errors.New("cannot reach the Kubernetes API server")

// Informer holds the objects of one resource. It is empty until it runs.
type Informer struct {
	cache.Indexer

	config     Config
	controller cache.Controller
	synced     cache.DoneChecker
	failure    atomic.Pointer[error]
	isDenied   atomic.Bool
	lag        lag
}

// New returns an informer.
func New(config Config) *Informer {
	if config.Indexers == nil {
		config.Indexers = cache.Indexers{}
	}
	i := &Informer{config: config}
	lister := &cache.ListWatch{ListWithContextFunc: i.list, WatchFuncWithContext: i.watch}
	if config.MeasuresLag {
		lister.WatchFuncWithContext = i.watchWithLag
	}
	store, controller := cache.NewInformerWithOptions(cache.InformerOptions{
		ListerWatcher: lister, ObjectType: config.Example, Handler: config.Handler, Indexers: config.Indexers,
		Transform: func(object any) (any, error) { return config.Strip(object.(runtime.Object)), nil },
	})
	i.Indexer, i.controller, i.synced = store.(cache.Indexer), controller, controller.HasSyncedChecker()
	return i
}

// Run watches until ctx ends, and retries after failures. It silences client-go, which would log a failure again at every retry.
func (i *Informer) Run(ctx context.Context) {
	i.controller.RunWithContext(klog.NewContext(ctx, klog.Logger{}))
}

// HasSynced reports whether the first list has been handled. It does not wait for a running handler, so the caller may hold a lock
// that the handler needs.
func (i *Informer) HasSynced() bool { return cache.IsDone(i.synced) }

// Err returns why the watch fails at the moment, or nil.
func (i *Informer) Err() error {
	if failure := i.failure.Load(); failure != nil {
		return *failure
	}
	return nil
}

// IsDenied reports whether the watch fails because it is forbidden, or because the cluster has no such resource.
func (i *Informer) IsDenied() bool { return i.isDenied.Load() }

// list strips each page as it arrives. Unless the API server streams lists, client-go would hold all objects in full before it
// strips the first. The informer's resource version is left out, because "0" turns paging off.
func (i *Informer) list(ctx context.Context, _ metav1.ListOptions) (runtime.Object, error) {
	all := &internalversion.List{}
	options := metav1.ListOptions{Limit: pageSize}
	for {
		page, err := i.listPage(ctx, options)
		// Any user of the cluster can fill a page with objects of a megabyte, and that must not stop the list.
		if errors.Is(err, httpguard.ErrTooLarge) && options.Limit > smallPageSize {
			options.Limit = smallPageSize
			continue
		}
		if err != nil {
			return nil, err
		}
		err = meta.EachListItemWithAlloc(page, func(object runtime.Object) error {
			all.Items = append(all.Items, i.config.Strip(object))
			return nil
		})
		if err != nil {
			return nil, err
		}
		list := page.(metav1.ListInterface)
		all.ResourceVersion, options.Continue = list.GetResourceVersion(), list.GetContinue()
		if options.Continue == "" {
			return all, nil
		}
	}
}

func (i *Informer) listPage(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
	if i.config.MeasuresLag {
		i.lag.begin()
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, listTimeout)
		defer cancel()
	}
	page, err := i.config.Client.List(ctx, options)
	if err != nil {
		i.report(ctx, err)
	}
	return page, err
}

func (i *Informer) watch(ctx context.Context, options metav1.ListOptions) (apiwatch.Interface, error) {
	events, err := i.config.Client.Watch(ctx, options)
	// After a timeout, client-go returns an empty watch and no error. The cache would go stale while everything looks healthy.
	if _, isStream := events.(*apiwatch.StreamWatcher); err == nil && !isStream {
		events, err = nil, &url.Error{Err: errors.New("the connection timed out or was closed")}
	}
	// Two errors are not worth a report, because client-go recovers from them with an ordinary list: the API server refuses to send the
	// existing objects in the stream, or the resource version has expired.
	_, isAnswer := errors.AsType[*apierrors.StatusError](err)
	fallsBackToList := (isAnswer && options.SendInitialEvents != nil) || apierrors.IsResourceExpired(err)
	if !fallsBackToList {
		i.report(ctx, err)
	}
	return events, err
}

// report records the result of a request, which is nil for a success, and passes it to Config.Report. Of several failures in a row, it logs
// only the first.
func (i *Informer) report(ctx context.Context, err error) {
	if ctx.Err() != nil {
		return
	}
	i.isDenied.Store(apierrors.IsForbidden(err) || apierrors.IsNotFound(err))
	network, isNetwork := errors.AsType[*url.Error](err)
	switch subject := i.config.Subject; {
	case apierrors.IsForbidden(err):
		err = fmt.Errorf("it may not list and watch %s: %s", subject, i.config.Remedy)
	case apierrors.IsNotFound(err):
		err = fmt.Errorf("cannot watch %s, as the cluster has no such resource: install its CustomResourceDefinition", subject)
	case isNetwork:
		err = fmt.Errorf("%w at %s: %w", ErrUnreachable, i.config.Client.Host, network.Err)
	case err != nil:
		err = fmt.Errorf("cannot watch %s: %w", subject, err)
	}
	if err != nil && i.Err() == nil {
		i.config.Logger.WarnContext(ctx, "watch failed, retrying", "resource", i.config.Subject, "error", err)
	}
	i.failure.Store(&err)
	i.config.Report(err)
}
