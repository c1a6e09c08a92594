package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"sync/atomic"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/apis/meta/internalversion"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	clientset "k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"
)

const pageSize = 500

// optional are the resources that the source can do without, and what that costs.
var optional = map[string]string{
	"horizontalpodautoscalers": "autoscaled workloads are not recognized",
	"cronjobs":                 "CronJobs are left out",
	"jobs":                     "workloads that run Jobs are left out",
}

// cached is what an informer keeps of an object: its identity, and the result of strip, which never changes.
type cached struct {
	metav1.TypeMeta
	metav1.ObjectMeta

	value any
}

func (c *cached) DeepCopyObject() runtime.Object { return new(*c) }

// informer watches one resource in one scope.
type informer struct {
	cache.Controller

	source              *source
	client              rest.Interface
	resource, namespace string
	synced              cache.DoneChecker // unlike HasSynced, it does not wait for a running handler
	failing             atomic.Bool
}

// newInformers fills s.informers, and returns the informer of nodes, which belongs to no scope.
func (s *source) newInformers() (*informer, error) {
	config := rest.CopyConfig(s.Cluster)
	config.QPS = -1 // the API server guards itself
	config.ContentType = runtime.ContentTypeProtobuf
	client, err := clientset.NewForConfig(config)
	if err != nil {
		return nil, err
	}
	core, apps, batch := client.CoreV1().RESTClient(), client.AppsV1().RESTClient(), client.BatchV1().RESTClient()
	for _, namespace := range s.scopes() {
		s.informers[namespace] = []*informer{
			s.newInformer(core, "pods", namespace, &corev1.Pod{}),
			s.newInformer(apps, "replicasets", namespace, &appsv1.ReplicaSet{}),
			s.newInformer(apps, "deployments", namespace, &appsv1.Deployment{}),
			s.newInformer(apps, "statefulsets", namespace, &appsv1.StatefulSet{}),
			s.newInformer(apps, "daemonsets", namespace, &appsv1.DaemonSet{}),
			s.newInformer(batch, "cronjobs", namespace, &batchv1.CronJob{}),
			s.newInformer(batch, "jobs", namespace, &batchv1.Job{}),
			s.newInformer(client.AutoscalingV2().RESTClient(), "horizontalpodautoscalers", namespace, &autoscalingv2.HorizontalPodAutoscaler{}),
		}
	}
	return s.newInformer(core, "nodes", corev1.NamespaceAll, &corev1.Node{}), nil
}

func (s *source) newInformer(client rest.Interface, resource, namespace string, example runtime.Object) *informer {
	i := &informer{source: s, client: client, resource: resource, namespace: namespace}
	_, i.Controller = cache.NewInformerWithOptions(cache.InformerOptions{
		ListerWatcher: &cache.ListWatch{ListWithContextFunc: i.list, WatchFuncWithContext: i.watch},
		ObjectType:    example,
		Transform:     func(object any) (any, error) { return s.toCached(object), nil },
		Handler: cache.ResourceEventHandlerFuncs{
			AddFunc:    func(object any) { s.handle(nil, object.(*cached).value) },
			UpdateFunc: func(before, after any) { s.handle(before.(*cached).value, after.(*cached).value) },
			DeleteFunc: func(object any) {
				if missed, ok := object.(cache.DeletedFinalStateUnknown); ok {
					object = missed.Obj
				}
				if last, ok := object.(*cached); ok {
					s.handle(last.value, nil)
				}
			},
		},
	})
	i.synced = i.HasSyncedChecker()
	return i
}

// run watches until the context ends. It silences client-go, which would log a failure again at every retry.
func (i *informer) run(ctx context.Context) {
	i.RunWithContext(klog.NewContext(ctx, klog.Logger{}))
}

func (s *source) toCached(object any) *cached {
	if done, ok := object.(*cached); ok {
		return done
	}
	o := object.(metav1.Object)
	return &cached{
		ObjectMeta: metav1.ObjectMeta{Namespace: o.GetNamespace(), Name: o.GetName(), ResourceVersion: o.GetResourceVersion()},
		value:      s.strip(object),
	}
}

func (i *informer) request(options metav1.ListOptions) *rest.Request {
	return i.client.Get().Namespace(i.namespace).Resource(i.resource).VersionedParams(&options, metav1.ParameterCodec)
}

// list strips each page as it arrives. An informer would hold all objects in full before it transforms the first, unless the
// API server streams lists. The informer's resource version is left out, as "0" turns paging off.
func (i *informer) list(ctx context.Context, _ metav1.ListOptions) (runtime.Object, error) {
	all := &internalversion.List{}
	options := metav1.ListOptions{Limit: pageSize}
	for {
		page, err := i.request(options).Do(ctx).Get()
		if err != nil {
			i.report(ctx, err)
			return nil, err
		}
		err = meta.EachListItem(page, func(object runtime.Object) error {
			all.Items = append(all.Items, i.source.toCached(object))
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

func (i *informer) watch(ctx context.Context, options metav1.ListOptions) (watch.Interface, error) {
	options.Watch = true
	events, err := i.request(options).MaxRetries(0).Watch(ctx)
	_, isStream := events.(*watch.StreamWatcher)
	_, isAnswer := errors.AsType[*apierrors.StatusError](err)
	switch {
	case err == nil && !isStream: // client-go turns a timeout into an empty watch
		err = &url.Error{Err: errors.New("the connection timed out or was closed")}
		i.report(ctx, err)
		return nil, err
	case isAnswer && options.SendInitialEvents != nil, apierrors.IsResourceExpired(err): // the informer falls back to a list
	default:
		i.report(ctx, err)
	}
	return events, err
}

// report tells the monitor whether the informer works.
func (i *informer) report(ctx context.Context, err error) {
	if ctx.Err() != nil {
		return
	}
	subject := i.resource
	if i.namespace != corev1.NamespaceAll {
		subject += " in the namespace " + i.namespace
	}
	network, isNetwork := errors.AsType[*url.Error](err)
	switch {
	case apierrors.IsForbidden(err):
		err = fmt.Errorf("it may not list and watch %s: grant that as in examples/kubernetes/base/source-rbac.yaml", subject)
	case isNetwork: // the same text for all informers
		err = fmt.Errorf("cannot reach the Kubernetes API server at %s: %w", i.source.Cluster.Host, network.Err)
	case err != nil:
		err = fmt.Errorf("cannot watch %s: %w", subject, err)
	}
	wasFailing := i.failing.Swap(err != nil)
	if err != nil && !wasFailing {
		i.source.Logger.WarnContext(ctx, "watch failed, retrying", "resource", i.resource, "error", err)
	}
	if err != nil && i.isOptional() && !isNetwork {
		err = fmt.Errorf("%w; meanwhile, %s", err, optional[i.resource])
	}
	if i.isOptional() || i.resource == "nodes" && i.source.SkipUsage {
		i.source.Monitor.SetWarning(subject, err)
	} else {
		i.source.Monitor.SetProblem(subject, err)
	}
}

func (i *informer) isOptional() bool { return optional[i.resource] != "" }

// informersOf returns the informers that cover a namespace, if it is watched.
func (s *source) informersOf(namespace string) []*informer {
	if all, ok := s.informers[corev1.NamespaceAll]; ok {
		return all
	}
	return s.informers[namespace]
}

// hasSynced reports whether a namespace has been read completely. Until then, a missing object is not a deleted one.
func (s *source) hasSynced(namespace string) bool {
	informers := s.informersOf(namespace)
	return len(informers) > 0 && !slices.ContainsFunc(informers, func(i *informer) bool {
		return !cache.IsDone(i.synced) && (!i.isOptional() || !i.failing.Load())
	})
}

// hasSyncedJobs reports whether the Jobs and CronJobs of a namespace have been read completely.
func (s *source) hasSyncedJobs(namespace string) bool {
	return !slices.ContainsFunc(s.informersOf(namespace), func(i *informer) bool {
		return (i.resource == "jobs" || i.resource == "cronjobs") && !cache.IsDone(i.synced)
	})
}

// isOutdated reports whether the source is missing changes in a namespace.
func (s *source) isOutdated(namespace string) bool {
	return slices.ContainsFunc(s.informersOf(namespace), func(i *informer) bool { return !i.isOptional() && i.failing.Load() })
}
