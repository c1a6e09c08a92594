package main

import (
	"context"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/rest"

	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/sources/prometheus"
)

// listMetadata returns the labels and annotations that the policies may depend on, as kube-state-metrics does not export them by default.
// It leaves out what the user may not read, which the source then reports as missing.
func listMetadata(ctx context.Context, config *rest.Config, namespaces []string, policies *policy.Set) []prometheus.Metadata {
	client, err := metadata.NewForConfig(config)
	if err != nil {
		return nil
	}
	if len(namespaces) == 0 {
		namespaces = []string{metav1.NamespaceAll}
	}
	l := metadataLister{client: client}
	for _, namespace := range namespaces {
		l.list(ctx, namespace, "Deployment", schema.GroupVersionResource{Group: "apps", Version: "v1", Resource: "deployments"})
		l.list(ctx, namespace, "StatefulSet", schema.GroupVersionResource{Group: "apps", Version: "v1", Resource: "statefulsets"})
		l.list(ctx, namespace, "DaemonSet", schema.GroupVersionResource{Group: "apps", Version: "v1", Resource: "daemonsets"})
		l.list(ctx, namespace, "CronJob", schema.GroupVersionResource{Group: "batch", Version: "v1", Resource: "cronjobs"})
		if policies.HasTeams() {
			l.listForTeams(ctx, namespace)
		}
	}
	return l.found
}

type metadataLister struct {
	client metadata.Interface
	found  []prometheus.Metadata
}

// listForTeams reads the other objects on which the Kubernetes source finds the settings of teams.
func (l *metadataLister) listForTeams(ctx context.Context, namespace string) {
	l.list(ctx, namespace, "Pod", schema.GroupVersionResource{Version: "v1", Resource: "pods"})
	for _, kind := range operator.WithSettings() {
		l.list(ctx, namespace, kind.Kind, schema.GroupVersionResource{Group: kind.Group, Version: kind.Versions[0], Resource: kind.Plural})
	}
	namespaces := schema.GroupVersionResource{Version: "v1", Resource: "namespaces"}
	if namespace == metav1.NamespaceAll {
		l.list(ctx, namespace, "Namespace", namespaces)
		return
	}
	// The members of a namespace may get it, but usually not list it.
	if object, err := l.client.Resource(namespaces).Get(ctx, namespace, metav1.GetOptions{}); err == nil {
		l.add("Namespace", object)
	}
}

func (l *metadataLister) list(ctx context.Context, namespace, kind string, resource schema.GroupVersionResource) {
	list, err := l.client.Resource(resource).Namespace(namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return
	}
	for i := range list.Items {
		l.add(kind, &list.Items[i])
	}
}

func (l *metadataLister) add(kind string, o *metav1.PartialObjectMetadata) {
	l.found = append(l.found, prometheus.Metadata{Namespace: o.Namespace, Kind: kind, Name: o.Name, Labels: o.Labels, Annotations: o.Annotations})
}
