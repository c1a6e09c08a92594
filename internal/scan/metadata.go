package scan

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/discovery"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/rest"

	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/text/phrase"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/sources/prometheus"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// listMetadata reads from the API server the labels and annotations that select policies and node pools. A scan takes all else from
// Prometheus, but kube-state-metrics does not export these by default. It leaves out the objects that the user may not read, and the code
// that reads Prometheus then reports their labels as missing.
func listMetadata(ctx context.Context, config *rest.Config, namespaces []string, policies *policy.Set) (_ []prometheus.Metadata, warnings []string) {
	client, err := metadata.NewForConfig(config)
	if err != nil {
		return nil, nil
	}
	if len(namespaces) == 0 {
		namespaces = []string{metav1.NamespaceAll}
	}
	l := metadataLister{client: client, unread: map[string]string{}}
	described := describedResources(ctx, config)
	for _, namespace := range namespaces {
		l.list(ctx, namespace, "Deployment", schema.GroupVersionResource{Group: "apps", Version: "v1", Resource: "deployments"})
		l.list(ctx, namespace, "StatefulSet", schema.GroupVersionResource{Group: "apps", Version: "v1", Resource: "statefulsets"})
		l.list(ctx, namespace, "DaemonSet", schema.GroupVersionResource{Group: "apps", Version: "v1", Resource: "daemonsets"})
		l.list(ctx, namespace, "CronJob", schema.GroupVersionResource{Group: "batch", Version: "v1", Resource: "cronjobs"})
		l.listNamespaces(ctx, namespace)
		for kind, resource := range described {
			l.list(ctx, namespace, kind, resource)
		}
		// The metadata of pods is needed only if a policy lets teams make settings, such as a minimum size, in annotations and labels.
		if policies.HasTeams() {
			l.list(ctx, namespace, "Pod", schema.GroupVersionResource{Version: "v1", Resource: "pods"})
		}
	}
	if policies.HasTeams() && len(l.unread) > 0 {
		unread := strings.Join(slices.Sorted(maps.Values(l.unread)), ", ")
		warnings = append(warnings, "settings of teams may be missing, because these could not be read with your kubeconfig: "+unread)
	}
	l.list(ctx, metav1.NamespaceAll, "Node", schema.GroupVersionResource{Version: "v1", Resource: "nodes"})
	return l.found, warnings
}

// describedResources returns, by kind, the custom resources of the operators that Tidemark supports out of the box. It leaves out those
// that the cluster is known not to have, as a user who may not list them would be warned for nothing. If discovery fails, it returns all.
func describedResources(ctx context.Context, config *rest.Config) map[string]schema.GroupVersionResource {
	var groups metav1.APIGroupList
	client, err := discovery.NewDiscoveryClientForConfig(config)
	if err == nil {
		err = client.RESTClient().Get().AbsPath("/apis").Do(ctx).Into(&groups)
	}
	resources := map[string]schema.GroupVersionResource{}
	for _, kind := range operator.BuiltIn() {
		resource := schema.GroupVersionResource{Group: kind.Group, Version: kind.Versions[0], Resource: kind.Plural}
		i := slices.IndexFunc(groups.Groups, func(group metav1.APIGroup) bool { return group.Name == kind.Group })
		if i >= 0 && slices.Contains(kind.Versions, groups.Groups[i].PreferredVersion.Version) {
			resource.Version = groups.Groups[i].PreferredVersion.Version
		}
		if i >= 0 || err != nil {
			resources[kind.Kind] = resource
		}
	}
	return resources
}

type metadataLister struct {
	client metadata.Interface
	found  []prometheus.Metadata
	unread map[string]string // by resource: a text for the warning, such as "pods (forbidden)"
}

// listNamespaces reads one namespace, or all.
func (l *metadataLister) listNamespaces(ctx context.Context, namespace string) {
	namespaces := schema.GroupVersionResource{Version: "v1", Resource: "namespaces"}
	if namespace == metav1.NamespaceAll {
		l.list(ctx, namespace, "Namespace", namespaces)
		return
	}
	// The members of a namespace may get it, but usually not list it.
	object, err := l.client.Resource(namespaces).Get(ctx, namespace, metav1.GetOptions{})
	if err != nil {
		l.noteFailure(namespaces, err)
		return
	}
	l.add("Namespace", object)
}

func (l *metadataLister) list(ctx context.Context, namespace, kind string, resource schema.GroupVersionResource) {
	list, err := l.client.Resource(resource).Namespace(namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		l.noteFailure(resource, err)
		return
	}
	for i := range list.Items {
		l.add(kind, &list.Items[i])
	}
}

func (l *metadataLister) add(kind string, o *metav1.PartialObjectMetadata) {
	l.found = append(l.found, prometheus.Metadata{Namespace: o.Namespace, Kind: kind, Name: o.Name, Labels: o.Labels, Annotations: o.Annotations})
}

func (l *metadataLister) noteFailure(resource schema.GroupVersionResource, err error) {
	name := resource.GroupResource().String()
	switch {
	case apierrors.IsNotFound(err): // The operator is not installed.
	case apierrors.IsForbidden(err):
		l.unread[name] = name + " (forbidden)"
	default:
		l.unread[name] = fmt.Sprintf("%s (%.200s)", name, err)
	}
}

// warnOfIgnoredSettings is for a scan without a policy file. The built-in policy ignores what teams have set in annotations, but the policy
// of their server may heed it. Without the warning, the scan could export a size below a team's minimum, and nobody would know why it
// differs from the server's.
func (in *Input) warnOfIgnoredSettings(ctx context.Context, db *clickhouse.DB) error {
	services, err := db.Services(ctx, time.Time{})
	if err != nil {
		return err
	}
	var names []string
	for _, service := range services {
		if service.Exists() && service.Labels[labelname.HasTeamSettings] != "" {
			names = append(names, service.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	which := phrase.List(slices.Sorted(slices.Values(names)), 1)
	in.warnings = append(in.warnings, "the built-in policy ignores what teams have set for "+which+": pass your server's policy file with --policy")
	return nil
}
