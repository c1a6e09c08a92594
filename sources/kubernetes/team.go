package kubernetes

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/rest"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/watch"
)

// This file finds the settings that teams have written on their namespaces and custom resources.

const namespacesResource = "namespaces"

// namespace is what the source needs of a Namespace.
type namespace struct {
	name string
	team kube.TeamSettings
}

// newNamespaceInformer watches the Namespaces of a scope. It asks for a single one by name, so that RBAC can restrict it to that.
func (s *source) newNamespaceInformer(client rest.Interface, scope string) *informer {
	selector := ""
	if scope != corev1.NamespaceAll {
		selector = "metadata.name=" + scope
	}
	i := &informer{resource: namespacesResource, cost: optional[namespacesResource]}
	s.connect(i, scope, watch.RESTClient(client, namespacesResource, corev1.NamespaceAll, selector), &corev1.Namespace{},
		func(object runtime.Object) any { return s.strip(object) })
	return i
}

// markChangedNamespacesLocked has the services of the namespaces that have changed computed again.
func (s *source) markChangedNamespacesLocked() {
	if len(s.cluster.changedNamespaces) == 0 {
		return
	}
	for ref, name := range s.names {
		if s.cluster.changedNamespaces[ref.Namespace] {
			s.stale[name.set] = true
		}
	}
	clear(s.cluster.changedNamespaces)
}

// addTeamSettingsLocked gives a workload the settings that come from optional watches, or else names the resource that cannot be read.
func (s *source) addTeamSettingsLocked(w *kube.Workload) {
	if s.stateLocked(w.Namespace, namespacesResource) == current {
		w.NamespaceTeam = s.cluster.namespaces[w.Namespace]
	}
	if !w.NamespaceTeam.IsKnown {
		w.AnnotationsMissing = namespacesResource
	}
	operator := s.cluster.operatorOfWorkload(w.Ref)
	if operator == nil {
		return
	}
	config := s.cluster.configs[w.Ref]
	if config == nil || s.stateLocked(w.Namespace, operator.resource) != current {
		w.AnnotationsMissing = operator.resource
		return
	}
	w.Team = config.team
}

// operatorOfWorkload returns the watch that covers a custom resource with pods, or nil.
func (c *cluster) operatorOfWorkload(ref kube.Ref) *operatorWatch {
	for r := range c.replicasOf[ref] {
		if r.operator != nil {
			return r.operator
		}
	}
	return nil
}
