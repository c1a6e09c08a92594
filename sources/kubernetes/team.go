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
	link := s.cluster.linkOfWorkload(w.Ref)
	if link == nil {
		return
	}
	resource, state := s.resourceLocked(link)
	switch {
	case resource != nil && link.ref == w.Ref: // Its labels are those of its services.
		w.Team = s.cluster.withTemplateSettings(resource.metadata.team, resource)
	case resource != nil:
		own := resource.metadata.team.Or(kube.TeamSettingsOf(nil, resource.metadata.labels))
		w.Team = w.Team.Or(s.cluster.withTemplateSettings(own, resource))
	case state == behind, link.ref == w.Ref: // The previous settings stay.
		w.AnnotationsMissing, w.Team.IsKnown = link.watch.resource, false
	case state == denied: // That can last, so a setting that is removed from the workload itself has to end.
		w.AnnotationsMissing = link.watch.resource
	}
}

// resourceLocked returns a custom resource, or nil if it does not exist or its watch is not current.
func (s *source) resourceLocked(link *resourceLink) (*customResource, watchState) {
	state := s.stateLocked(link.ref.Namespace, link.watch.resource)
	if state != current {
		return nil, state
	}
	return s.cluster.resources[link.ref], current
}

// withTemplateSettings adds the settings on the Deployment that has the pod template of a custom resource, as the agent changes that.
func (c *cluster) withTemplateSettings(team kube.TeamSettings, resource *customResource) kube.TeamSettings {
	template := c.controllers[resource.metadata.template]
	if template == nil {
		return team
	}
	team = team.Or(template.team)
	return team.Or(kube.TeamSettingsOf(nil, template.labels))
}
