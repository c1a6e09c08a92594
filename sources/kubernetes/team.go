package kubernetes

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/rest"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/watch"
)

// A team can configure Tidemark with annotations on its workloads, its namespaces and the custom resources of its operators. This file adds
// the settings from the last two to a workload. The source goes on working while the watches of those objects lag (behind) or are forbidden
// (denied), so the settings may be unknown. They can be relied on only while their watch is current.

const namespacesResource = "namespaces"

// namespace is what the source needs of a Namespace.
type namespace struct {
	name string
	team kube.TeamSettings
}

// newNamespaceInformer watches one Namespace, or all of them if scope is "". It asks for a single one by name, so that RBAC can restrict
// the source to that name.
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

// markChangedNamespacesLocked has the workloads of each changed namespace reported again, by marking their services as stale.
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

// addTeamSettingsLocked gives a workload the settings of its namespace and its custom resource. If one of those cannot be read, it names
// that Kubernetes resource in w.AnnotationsMissing. In a.Or(b), the settings of a win, and b fills the gaps.
func (s *source) addTeamSettingsLocked(w *kube.Workload) {
	if s.stateLocked(w.Namespace, namespacesResource) == current {
		w.NamespaceTeam = s.cluster.namespaces[w.Namespace]
	}
	if !w.NamespaceTeam.IsKnown {
		w.AnnotationsMissing = namespacesResource
	}
	link := s.cluster.linkOfWorkload(w.Ref) // the custom resource that the workload is, or belongs to
	if link == nil {
		return
	}
	resource, state := s.resourceLocked(link)
	switch {
	// The resource is the workload. Its labels are reported as the workload's labels anyway, so only its annotations are added.
	case resource != nil && link.ref == w.Ref:
		w.Team = s.cluster.withTemplateSettings(resource.metadata.team, resource)
	case resource != nil: // The resource owns the workload, such as a StatefulSet. The workload's own settings win.
		ofResource := resource.metadata.team.Or(kube.TeamSettingsOf(nil, resource.metadata.labels))
		w.Team = w.Team.Or(s.cluster.withTemplateSettings(ofResource, resource))
	// The resource cannot be read for now, or is the only place for settings. Marking them as unknown keeps the previous ones in force.
	case state == behind, link.ref == w.Ref:
		w.AnnotationsMissing, w.Team.IsKnown = link.watch.resource, false
	// The permission may never be granted. So the workload's own settings count as known, or else removing one of them would never take
	// effect.
	case state == denied:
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

// withTemplateSettings adds the settings on the Deployment from which a custom resource takes its pod template, if there is one. They count
// because that Deployment is the object that the agent changes.
func (c *cluster) withTemplateSettings(team kube.TeamSettings, resource *customResource) kube.TeamSettings {
	template := c.controllers[resource.metadata.template]
	if template == nil {
		return team
	}
	team = team.Or(template.team)
	return team.Or(kube.TeamSettingsOf(nil, template.labels))
}
