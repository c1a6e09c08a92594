package prometheus

import (
	"maps"
	"slices"

	prommodel "github.com/prometheus/common/model"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// This file finds the labels of workloads, by which policies select services. kube-state-metrics exports only the labels that are in its
// --metric-labels-allowlist. So a label that Prometheus does not show may still be on the workload.
//
// A service is one container of a workload, and is stored with the workload's labels. A fleet is a snapshot of all workloads.

// notExported is this source's value of the label model.LabelsMissing. That label tells the server that a service's labels may be
// incomplete, so that it does not scale the service down under the wrong policy.
const notExported = "not-in-kube-state-metrics-allowlist"

// exportedLabel is a label that is in the allowlist of kube-state-metrics, as some workload has shown.
type exportedLabel struct{ cluster, kind, name string }

// Metadata is the labels and annotations of a workload, a Pod, a Node or a Namespace, as read from the API server.
type Metadata struct {
	Namespace, Kind, Name string
	Labels, Annotations   map[string]string
}

// onlyCluster returns the fleet's cluster if there is exactly one. Metadata does not name its cluster, so it cannot be used if one
// Prometheus has several.
func (f *fleet) onlyCluster() (string, bool) {
	if names := slices.Collect(maps.Keys(f.clusters)); len(names) == 1 {
		return names[0], true
	}
	return "", false
}

// addLabels gives the workloads their labels: first the known ones from the API server, and then those in series such as
// kube_deployment_labels. It records the workloads for which labels could be exported but are not.
func (f *fleet) addLabels(matrix prommodel.Matrix, known []Metadata) {
	f.exported, f.hasLabels = map[exportedLabel]bool{}, map[string]bool{}
	if cluster, ok := f.onlyCluster(); ok {
		for _, m := range known {
			if w := f.workloads[kube.Ref{Cluster: cluster, Namespace: m.Namespace, Kind: m.Kind, Name: m.Name}]; w != nil {
				w.Labels, w.labeled, f.hasLabels[cluster] = kube.Labels(w.Kind, m.Labels), true, true
			}
		}
	}
	for _, series := range matrix {
		w := f.workloads[f.subjectOf(series.Metric)]
		if w == nil {
			continue
		}
		w.labeled = true
		for name, value := range labelsWithPrefix(series.Metric, "label_") {
			name = labelname.Restore(name) // Prometheus has replaced characters such as dots and slashes by underscores.
			w.Labels[name] = value
			f.exported[exportedLabel{w.Cluster, w.Kind, name}], f.hasLabels[w.Cluster] = true, true
		}
	}
	for _, w := range f.workloads {
		if f.hasOwnSeries(w) && (!w.labeled || !f.hasLabels[w.Cluster]) {
			w.lacks(missingLabels)
		}
	}
}

// labelsLocked returns the labels of a workload's services: those that Prometheus shows now, plus some of the stored ones. c.mu must be
// held.
//
// Suppose that the service is stored with team=shop, and Prometheus does not show that label now. There are two cases:
//   - kube-state-metrics is known to export the label team (isVisible). So the workload has really lost it, and it is dropped.
//   - The label may just be missing from the allowlist. It is kept, and the labels are marked as incomplete.
func (c *catalog) labelsLocked(f *fleet, w *workload, stored model.Service) map[string]string {
	labels := maps.Clone(w.Labels)
	// Without an allowlist, kube-state-metrics has no series of labels. Older versions have empty ones.
	if !w.labeled || !f.hasLabels[w.Cluster] {
		labels[model.LabelsMissing] = notExported
	}
	if stored.Workload != nil && !model.SameWorkload(stored.Workload, w.ToAPI("")) {
		stored.Labels = nil // They are those of another workload, which had the service's name before.
	}
	// If this source has stored the labels and none was missing, Prometheus has shown each of them before.
	wereAllExported := c.isOwn(stored) && stored.Labels[model.LabelsMissing] == ""
	for name, value := range stored.Labels {
		// The source computes these labels itself each time, so their stored values are not kept.
		isOfSource := name == model.LabelsMissing || labelname.IsDerived(name)
		if _, ok := labels[name]; ok || isOfSource {
			continue
		}
		isVisible := w.labeled && (wereAllExported || c.exported[exportedLabel{w.Cluster, w.Kind, labelname.ViaPrometheus(name)}])
		if !isVisible {
			labels[name], labels[model.LabelsMissing] = value, notExported
		}
	}
	// kube-state-metrics exports no labels for a custom resource such as OpenKruise's StatefulSet.
	if f.isCustomWithBuiltInKind(w) {
		labels[model.LabelsMissing] = model.LabelsOfCustomResource
	}
	return model.UsableLabels(labels)
}
