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

// notExported is this source's value of model.LabelsMissing.
const notExported = "not-in-kube-state-metrics-allowlist"

// exportedLabel is a label that is in the allowlist of kube-state-metrics, as some workload has shown.
type exportedLabel struct{ cluster, kind, name string }

// Metadata is the labels and annotations of a workload, a Pod, a Node or a Namespace, as read from the API server.
type Metadata struct {
	Namespace, Kind, Name string
	Labels, Annotations   map[string]string
}

// onlyCluster returns the cluster that Metadata is about. Of several in one Prometheus, nothing tells which one that is.
func (f *fleet) onlyCluster() (string, bool) {
	if names := slices.Collect(maps.Keys(f.clusters)); len(names) == 1 {
		return names[0], true
	}
	return "", false
}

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
			name = labelname.Restore(name)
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

// labelsLocked returns the labels of a workload's services. A stored label that Prometheus does not show is removed only if
// kube-state-metrics is known to export that label, since only then is it sure that the workload has lost it. c.mu must be held.
func (c *catalog) labelsLocked(f *fleet, w *workload, stored model.Service) map[string]string {
	labels := maps.Clone(w.Labels)
	// Without an allowlist, kube-state-metrics has no series of labels. Older versions have empty ones.
	if !w.labeled || !f.hasLabels[w.Cluster] {
		labels[model.LabelsMissing] = notExported
	}
	if stored.Workload != nil && !model.SameWorkload(stored.Workload, w.ToAPI("")) {
		stored.Labels = nil
	}
	wereAllExported := c.isOwn(stored) && stored.Labels[model.LabelsMissing] == ""
	for name, value := range stored.Labels {
		isOfSource := name == model.LabelsMissing || labelname.IsDerived(name)
		if _, ok := labels[name]; ok || isOfSource {
			continue
		}
		isVisible := w.labeled && (wereAllExported || c.exported[exportedLabel{w.Cluster, w.Kind, labelname.ViaPrometheus(name)}])
		if !isVisible {
			labels[name], labels[model.LabelsMissing] = value, notExported
		}
	}
	if f.isCustomWithBuiltInKind(w) {
		labels[model.LabelsMissing] = model.LabelsOfCustomResource
	}
	return model.UsableLabels(labels)
}
