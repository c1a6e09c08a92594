package prometheus

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	prommodel "github.com/prometheus/common/model"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// This file reads the annotations with which teams configure Tidemark. kube-state-metrics exports only the annotations that are in its
// --metric-annotations-allowlist. From version 2.10 on, it has no series of annotations at all for a kind that is not in that list, so the
// source can tell that they are unknown. With earlier versions, such objects seem to have no annotations.
//
// A fleet is the workloads and pods that were read from Prometheus.

const (
	podKind       = "Pod"
	namespaceKind = "Namespace"

	// misspelledPrefix stands for tidemark.io/, the usual mistake for tidemark.dev/. Such annotations are read so that the team can be told
	// of the mistake. Other mistakes cannot be found, because a query has to name each label that it keeps.
	misspelledPrefix = "annotation_tidemark_io_"
)

func annotationSeries(kind string) string { return "kube_" + strings.ToLower(kind) + "_annotations" }

// annotationsQuery returns a query with a series for each workload, pod and namespace whose annotations are exported. It keeps only
// Tidemark's annotations, because those of other tools can be whole manifests. $workload and $pod are replaced later by the labels that
// identify such an object.
func annotationsQuery(scrape scrapeInterval) string {
	var names []string
	for _, name := range slices.Concat(labelname.TeamSettings, labelname.Statements) {
		name = strings.ReplaceAll(name, "-", "_")
		names = append(names, "annotation_tidemark_dev_"+name, misspelledPrefix+name)
	}
	wanted := strings.Join(names, ", ")
	var workloads []string
	for _, kind := range slices.Sorted(maps.Keys(declaringSeries)) { // These are the built-in kinds of workloads.
		workloads = append(workloads, scrape.current(annotationSeries(kind)))
	}
	return fmt.Sprintf("max by ($workload, %[1]s) (%[2]s) or max by ($pod, %[1]s) (%[3]s) or max by (cluster, namespace, %[1]s) (%[4]s)",
		wanted, strings.Join(workloads, " or "), scrape.current(annotationSeries(podKind)), scrape.current(annotationSeries(namespaceKind)))
}

// addAnnotations gives workloads and pods the settings in their own annotations, and in those of their namespaces and custom resources.
// matrix is the answer to annotationsQuery. known is what was read from the API server, if anything. It wins over Prometheus, because it
// has all annotations. It is used only if Prometheus has a single cluster, as nothing else tells which cluster it is from.
func (f *fleet) addAnnotations(matrix prommodel.Matrix, known []Metadata) {
	byObject := map[kube.Ref]Metadata{}
	for _, series := range matrix {
		byObject[f.annotatedBy(series.Metric)] = Metadata{Annotations: annotationsIn(series.Metric)}
	}
	if cluster, ok := f.onlyCluster(); ok {
		for _, m := range known {
			byObject[kube.Ref{Cluster: cluster, Namespace: m.Namespace, Kind: m.Kind, Name: m.Name}] = m
		}
	}
	for _, w := range f.workloads {
		if m, ok := byObject[w.Ref]; ok {
			w.MemorySetting, w.Team = m.Annotations[labelname.MemorySetting], kube.TeamSettingsIn(m.Annotations)
		}
		// If the workload belongs to an operator's custom resource, add that resource's settings. The workload's own ones win.
		if kind, name := (operator.Workload{Kind: w.Kind, Name: w.Name, Labels: w.Labels}).Owner(nil); kind != nil && kind.Kind != w.Kind {
			if m, ok := byObject[kube.Ref{Cluster: w.Cluster, Namespace: w.Namespace, Kind: kind.Kind, Name: name}]; ok {
				w.Team = w.Team.Or(kube.TeamSettingsOf(m.Annotations, m.Labels))
			}
		}
		if m, ok := byObject[kube.Ref{Cluster: w.Cluster, Kind: namespaceKind, Name: w.Namespace}]; ok {
			w.NamespaceTeam = kube.TeamSettingsOf(m.Annotations, m.Labels)
		}
		for _, id := range w.pods {
			if m, ok := byObject[kube.Ref{Cluster: w.Cluster, Namespace: w.Namespace, Kind: podKind, Name: id.name}]; ok {
				facts := &f.pods[id].facts
				facts.MemorySetting, facts.Team = m.Annotations[labelname.MemorySetting], kube.TeamSettingsOf(m.Annotations, m.Labels)
			}
		}
	}
}

// annotatedBy returns the object that a series of annotationsQuery describes.
func (f *fleet) annotatedBy(m prommodel.Metric) kube.Ref {
	if m["pod"] != "" {
		return f.ref(m, podKind, "pod")
	}
	if workload := f.subjectOf(m); workload.Name != "" {
		return workload
	}
	return kube.Ref{Cluster: f.clusterOf(m), Kind: namespaceKind, Name: string(m["namespace"])}
}

// annotationsIn turns the labels of a series back into annotations: annotation_tidemark_dev_hold becomes tidemark.dev/hold.
func annotationsIn(m prommodel.Metric) map[string]string {
	annotations := map[string]string{}
	for name, value := range m {
		if setting, ok := strings.CutPrefix(string(name), misspelledPrefix); ok {
			annotations["tidemark.io/"+strings.ReplaceAll(setting, "_", "-")] = string(value)
		} else if name, ok := strings.CutPrefix(string(name), "annotation_"); ok {
			annotations[labelname.Restore(name)] = string(value)
		}
	}
	return annotations
}

// findMissingAnnotations returns the name of a series that Prometheus lacks, and that could have annotations for a workload. It returns ""
// if all of the workload's annotations are known.
func (f *fleet) findMissingAnnotations(w *workload) string {
	switch {
	case !w.NamespaceTeam.IsKnown:
		return annotationSeries(namespaceKind)
	case w.Team.IsKnown:
		return ""
	case f.hasOwnSeries(w): // kube-state-metrics could export the annotations of this kind.
		return annotationSeries(w.Kind)
	case w.hasLivePods && !w.PodsTeam().IsKnown: // The pods are all that Prometheus knows of a custom resource.
		return annotationSeries(podKind)
	default:
		return ""
	}
}
