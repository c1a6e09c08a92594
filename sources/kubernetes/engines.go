package kubernetes

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/engines"
)

// An engine is the program in a container, such as PostgreSQL or a JVM. Its setting is how much memory it is configured to use. This file
// finds the engine of each container. The setting may be in the pod's spec, in a ConfigMap, or in the custom resource of an operator.

// engineSigns are what the spec of a container says about its engine, by its image, command, environment and mounted files.
type engineSigns struct {
	image      string
	signs      *engines.Container  // nil if the spec says nothing about an engine
	configMaps map[string][]string // the keys that the container refers to, by ConfigMap; nil for all keys
}

// readEngineSigns returns what the spec of a pod says about the engines of some of its containers. Of the fields that matter, only the
// images can change in an existing pod. So the spec is parsed again only if an image has changed, and not for each new status.
func (s *source) readEngineSigns(o *corev1.Pod, containers []*corev1.Container) []engineSigns {
	var earlier []container
	s.mu.Lock()
	if r := s.cluster.replicas[string(o.UID)]; r != nil {
		earlier = r.containers
	}
	s.mu.Unlock()
	if slices.EqualFunc(earlier, containers, func(a container, b *corev1.Container) bool { return a.image == b.Image }) {
		read := make([]engineSigns, len(earlier))
		for i := range earlier {
			read[i] = earlier[i].engineSigns
		}
		return read
	}
	read := make([]engineSigns, len(containers))
	for i, signs := range s.engines.Read(&o.Spec, containers) {
		read[i] = engineSigns{image: containers[i].Image, signs: signs, configMaps: signs.ConfigMaps()}
	}
	return read
}

// configsOf returns the ConfigMaps and the custom resource that may hold the settings of a pod's engines. The custom resource counts only
// if it controls the pod directly.
func (p *pod) configsOf() (refs []kube.Ref) {
	for _, c := range p.containers {
		for name := range c.configMaps {
			refs = append(refs, p.configMap(name))
		}
	}
	if p.operator() != nil {
		refs = append(refs, p.controller.Ref)
	}
	return refs
}

// markUsersChanged is called when a ConfigMap or a custom resource has changed. For each pod that may have a setting there, it drops the
// cached engines, and marks the pod's workload to be reported again.
func (c *cluster) markUsersChanged(ref kube.Ref) {
	for r := range c.replicasWith[ref] {
		r.forgetEngines()
		c.markChanged(r.controller.Ref)
	}
}

// matchedEngine caches the engine of a container, until its signs or any of its ConfigMaps change.
type matchedEngine struct {
	signs *engines.Container
	spec  *engines.Spec // nil if the container runs no known engine
}

func (r *replica) forgetEngines() {
	for i := range r.states {
		r.states[i].engine = nil
	}
}

// engineLocked returns the engine that a container runs, with its setting, or nil. r is the pod, and container is the container's index in
// it. The setting is out of date if a watch lags, so callers that rely on it also ask engineSourceLocked.
func (s *source) engineLocked(r *replica, container int) *engines.Spec {
	c, state := &r.containers[container], &r.states[container]
	if c.signs == nil {
		return nil
	}
	if state.engine != nil && state.engine.signs == c.signs {
		return state.engine.spec
	}
	var inResource *engines.ConfigMap
	if resource := s.cluster.resources[r.controller.Ref]; resource != nil {
		inResource = resource.settings[c.Name]
	}
	// The callback returns the settings in a ConfigMap, or else whether that ConfigMap is known not to exist. That is known only while the
	// watch of ConfigMaps is up to date.
	seesAllConfigMaps := !s.SkipConfigMaps && s.stateLocked(r.controller.Namespace, configMapsResource) == current
	spec := s.engines.Match(c.signs, r.facts.Stateful, func(name string) (*engines.ConfigMap, bool) {
		m := s.cluster.configMaps[r.configMap(name)]
		if m == nil || m.read == nil {
			return nil, m == nil && seesAllConfigMaps
		}
		return m.read.content, false
	}, inResource)
	state.engine = &matchedEngine{signs: c.signs, spec: spec}
	return spec
}

// engineSourceLocked tells whether the source is up to date on all places where a container's engine may have its setting. If it is, the
// state is current. Otherwise the results are the first Kubernetes resource that is not, such as configmaps, and the state of its watch.
func (s *source) engineSourceLocked(r *replica, container int) (resource string, state watchState) {
	c, namespace := &r.containers[container], r.controller.Namespace
	if spec := s.engineLocked(r, container); spec != nil && spec.IsFinal { // No ConfigMap could change the setting.
		return "", current
	}
	if operator := r.operator(); operator != nil && c.signs != nil {
		if state := s.stateLocked(namespace, operator.resource); state != current {
			return operator.resource, state
		}
	}
	if len(c.configMaps) == 0 {
		return "", current
	}
	if state := s.stateLocked(namespace, configMapsResource); state != current {
		return configMapsResource, state
	}
	for name := range c.configMaps {
		if _, isUnread := s.cluster.unread[r.configMap(name)]; isUnread {
			return configMapsResource, behind
		}
	}
	return "", current
}
