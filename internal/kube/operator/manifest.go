package operator

import (
	"iter"
	"slices"

	"github.com/tidemark-project/tidemark/internal/labelname"
)

// This file finds the place of a size in a manifest from what the server knows of a service, without the object.

const managedByLabel = "app.kubernetes.io/managed-by"

// Workload is what the server knows of the controller of a service's pods.
type Workload struct {
	Kind, Name string
	Labels     map[string]string
}

// label returns a label under its own name, or under the one that kube-state-metrics gives it.
func (w Workload) label(name string) string {
	if value, ok := w.Labels[name]; ok {
		return value
	}
	return w.Labels[labelname.ViaPrometheus(name)]
}

// has reports whether the workload has all of some labels.
func (w Workload) has(labels map[string]string) bool {
	for name, value := range labels {
		if w.label(name) != value {
			return false
		}
	}
	return true
}

// ManagedBy returns the tool that the workload names as its manager, or "".
func (w Workload) ManagedBy() string { return w.label(managedByLabel) }

// Owner returns the first of the kinds, or else of the built-in ones, that a workload is or belongs to. The name is that of the
// custom resource, and empty if the workload does not tell it.
func (w Workload) Owner(kinds []*Kind) (kind *Kind, name string) {
	for _, k := range slices.Concat(kinds, builtInKinds()) {
		isLabelled := k.nameLabel != "" && w.label(k.nameLabel) != "" && w.has(k.workloadLabels) && (k.managedBy == "" || k.managedBy == w.ManagedBy())
		switch {
		case k.Kind == w.Kind:
			return k, w.Name
		case k.WorkloadType().Kind == w.Kind, isLabelled:
			return k, w.label(k.nameLabel)
		}
	}
	return nil, ""
}

// ResourcesPath returns where the custom resource has the requests and limits of a container, or nil if it has no field for them.
func (k *Kind) ResourcesPath(w Workload, container string) Path {
	for _, p := range k.parts {
		if (p.container == "" || p.container == container) && w.has(p.labels) {
			return p.resources.with(containerVariable, container)
		}
	}
	return nil
}

// Keys returns the keys that lead through nested maps, and false if the path selects an item of a list.
func (p Path) Keys() (keys []string, ok bool) {
	for _, s := range p {
		if s.value != "" {
			return nil, false
		}
		keys = append(keys, s.key)
	}
	return keys, true
}

// Steps yields the key of each step, and with it the value by which the step selects an item of a list, or "".
func (p Path) Steps() iter.Seq2[string, string] {
	return func(yield func(key, value string) bool) {
		for _, s := range p {
			if !yield(s.key, s.value) {
				return
			}
		}
	}
}
