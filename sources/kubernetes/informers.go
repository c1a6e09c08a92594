package kubernetes

import (
	"context"
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clientset "k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/tidemark-project/tidemark/internal/kube/watch"
)

// This file starts the informers. Each keeps only the few fields of an object that the source needs, and passes its events to
// source.handle. A scope is one namespace, or all of them. The informers of pods, their controllers and nodes are required.
// Others, such as those of autoscalers and ConfigMaps, are optional: the source goes on while they are slow or forbidden.

// grantRemedy ends the messages about a missing permission.
const grantRemedy = "grant that as in examples/kubernetes/base/source-rbac.yaml"

// informer watches one resource in one scope.
type informer struct {
	*watch.Informer

	resource string
	subject  string         // the resource and the scope, for messages
	cost     cost           // what is lost while an optional informer does not work; zero for a required one
	operator *operatorWatch // nil for a built-in resource
	state    watchState     // whether an optional informer is up to date, lags or is forbidden; guarded by source.mu
}

// newInformers fills s.informers, and returns the informer of nodes, which belongs to no scope.
func (s *source) newInformers() (*informer, error) {
	config := rest.CopyConfig(s.Cluster)
	config.QPS = -1 // no rate limit here, as the API server has its own
	config.ContentType = runtime.ContentTypeProtobuf
	client, err := clientset.NewForConfig(config)
	if err != nil {
		return nil, err
	}
	s.api = client
	s.configMapReader, err = newConfigMapReader(config)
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
			s.newInformer(client.AutoscalingV2().RESTClient(), autoscalersResource, namespace, &autoscalingv2.HorizontalPodAutoscaler{}),
			s.newNamespaceInformer(core, namespace),
		}
		if !s.SkipConfigMaps {
			s.informers[namespace] = append(s.informers[namespace], s.newConfigMapInformer(namespace))
		}
	}
	return s.newInformer(core, "nodes", corev1.NamespaceAll, &corev1.Node{}), nil
}

func (s *source) newInformer(client rest.Interface, resource, namespace string, example runtime.Object) *informer {
	i := &informer{resource: resource, cost: optional[resource]}
	s.connect(i, namespace, watch.RESTClient(client, resource, namespace, ""), example, func(object runtime.Object) any { return s.strip(object) })
	return i
}

func (s *source) newConfigMapInformer(namespace string) *informer {
	i := &informer{resource: configMapsResource, cost: optional[configMapsResource]}
	s.connect(i, namespace, s.configMapReader.metadataClient(namespace), nil, func(object runtime.Object) any {
		o := object.(metav1.Object)
		return &listedConfigMap{ref: s.ref(o, configMapKind, o.GetName()), version: o.GetResourceVersion()}
	})
	return i
}

// connect creates the watch of an informer. The watch reduces each object with strip, passes the result to source.handle, and reports its
// own failures to the monitor.
func (s *source) connect(i *informer, namespace string, client watch.Client, example runtime.Object, strip func(runtime.Object) any) {
	i.subject = watch.Subject(i.resource, namespace)
	// The monitor shows the source's status. A failure is only a warning there if the source can do its work anyway. Nodes are needed to
	// scrape usage from their kubelets, which matters less if another source writes the usage (SkipUsage).
	report := s.Monitor.SetProblem
	if i.isOptional() || (i.resource == "nodes" && s.SkipUsage) {
		report = s.Monitor.SetWarning
	}
	i.Informer = watch.New(watch.Config{
		Client: client, Example: example, Logger: s.Logger, Subject: i.subject, Remedy: grantRemedy,
		Strip: watch.KeepValue(strip), Handler: watch.OnChange(s.handle), MeasuresLag: i.isOptional(),
		Report: func(err error) {
			// Say what a missing permission costs. For other failures, checkWatchesLocked says that in its warning that the watch lags.
			if err != nil && i.isOptional() && i.IsDenied() {
				err = fmt.Errorf("%w; meanwhile, %s", err, i.cost.whileDenied)
			}
			report(i.subject, err)
		},
	})
}

func (i *informer) isOptional() bool { return i.cost != cost{} }

// run watches until the context ends. Most clusters do not have a given operator. So the informer of an operator's custom resource first
// waits until a pod or a controller is seen to belong to such a resource.
func (i *informer) run(ctx context.Context) {
	if i.operator != nil {
		select {
		case <-i.operator.needed:
		case <-ctx.Done():
			return
		}
	}
	i.Run(ctx)
}

// informersOf returns the informers that cover a namespace, if it is watched.
func (s *source) informersOf(namespace string) []*informer {
	if all, ok := s.informers[corev1.NamespaceAll]; ok {
		return all
	}
	return s.informers[namespace]
}

// hasSynced reports whether all but the optional resources of a namespace have been read. Until then, a missing object is not a deleted one.
func (s *source) hasSynced(namespace string) bool {
	informers := s.informersOf(namespace)
	return len(informers) > 0 && !slices.ContainsFunc(informers, func(i *informer) bool {
		return !i.isOptional() && !i.HasSynced()
	})
}

// hasSyncedJobs reports whether the Jobs and CronJobs of a namespace have been read completely.
func (s *source) hasSyncedJobs(namespace string) bool {
	return !slices.ContainsFunc(s.informersOf(namespace), func(i *informer) bool {
		return (i.resource == "jobs" || i.resource == "cronjobs") && !i.HasSynced()
	})
}

// isOutdated reports whether a required watch of a namespace is failing, so that the source misses changes there.
func (s *source) isOutdated(namespace string) bool {
	return slices.ContainsFunc(s.informersOf(namespace), func(i *informer) bool { return !i.isOptional() && i.Err() != nil })
}
