package kubernetes

import (
	"errors"
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clientset "k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/tidemark-project/tidemark/internal/kube/watch"
)

// optional are the resources that the source can do without, and what that costs.
var optional = map[string]string{
	"horizontalpodautoscalers": "autoscaled workloads are not recognized",
	"configmaps":               "memory settings in them are unknown, which keeps the memory limits of those databases; --skip-config-maps ends this warning",
	"cronjobs":                 "CronJobs are left out",
	"jobs":                     "workloads that run Jobs are left out",
}

const grantRemedy = "grant that as in examples/kubernetes/base/source-rbac.yaml"

// informer watches one resource in one scope.
type informer struct {
	*watch.Informer

	resource string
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
		if !s.SkipConfigMaps {
			s.informers[namespace] = append(s.informers[namespace], s.newInformer(core, "configmaps", namespace, &corev1.ConfigMap{}))
		}
	}
	return s.newInformer(core, "nodes", corev1.NamespaceAll, &corev1.Node{}), nil
}

func (s *source) newInformer(client rest.Interface, resource, namespace string, example runtime.Object) *informer {
	i, subject := &informer{resource: resource}, watch.Subject(resource, namespace)
	report := s.Monitor.SetProblem
	if i.isOptional() || resource == "nodes" && s.SkipUsage {
		report = s.Monitor.SetWarning
	}
	i.Informer = watch.New(watch.Config{
		Client: watch.RESTClient(client, resource, namespace, ""), Example: example, Logger: s.Logger,
		Subject: subject, Remedy: grantRemedy,
		Strip: watch.KeepValue(func(object runtime.Object) any { return s.strip(object) }), Handler: watch.OnChange(s.handle),
		Report: func(err error) {
			if err != nil && i.isOptional() && !errors.Is(err, watch.ErrUnreachable) {
				err = fmt.Errorf("%w; meanwhile, %s", err, optional[resource])
			}
			report(subject, err)
		},
	})
	return i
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
		return !i.HasSynced() && (!i.isOptional() || i.Err() == nil)
	})
}

// hasSyncedJobs reports whether the Jobs and CronJobs of a namespace have been read completely.
func (s *source) hasSyncedJobs(namespace string) bool {
	return !slices.ContainsFunc(s.informersOf(namespace), func(i *informer) bool {
		return (i.resource == "jobs" || i.resource == "cronjobs") && !i.HasSynced()
	})
}

// isOutdated reports whether the source is missing changes in a namespace.
func (s *source) isOutdated(namespace string) bool {
	return slices.ContainsFunc(s.informersOf(namespace), func(i *informer) bool { return !i.isOptional() && i.Err() != nil })
}
