package prometheus

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/prometheus/common/model"

	"github.com/tidemark-project/tidemark/internal/kube"
)

// The code of this package calls the label that tells clusters apart "cluster". Queries and answers are translated at the edge.

// withClusterLabel returns a query that groups and joins by the configured label. The label always comes first in its list.
func (p *Prometheus) withClusterLabel(query string) string {
	if p.ClusterLabel == "" {
		return query
	}
	return strings.NewReplacer("(cluster,", "("+p.ClusterLabel+",", "(cluster)", "("+p.ClusterLabel+")").Replace(query)
}

func (p *Prometheus) renameClusterLabel(answer model.Matrix) {
	if p.ClusterLabel == "" || p.ClusterLabel == "cluster" {
		return
	}
	for _, series := range answer {
		series.Metric["cluster"] = series.Metric[model.LabelName(p.ClusterLabel)]
		delete(series.Metric, model.LabelName(p.ClusterLabel))
	}
}

// duplicatesQuery returns the series of the workloads that have more than one.
func duplicatesQuery(scrape scrapeInterval) string {
	var queries []string
	for _, kind := range slices.Sorted(maps.Keys(declaringSeries)) {
		queries = append(queries, fmt.Sprintf("(%[1]s and on ($workload) count by ($workload) (%[1]s) > 1)", scrape.current(declaringSeries[kind])))
	}
	return strings.Join(queries, " or ")
}

// copyLabels are parts of the names of labels that tell copies of one series apart: those of several kube-state-metrics, also during
// their rollout, and of several Prometheus that scrape the same.
var copyLabels = []string{
	"job", "instance", "endpoint", "service", "container", "pod", "node", "uid", "replica", "shard", "revision", "version", "chart", "schedule", "policy",
}

var mergedClusters = missingSeries{name: "label that tells clusters apart", cost: "their workloads of the same name are merged", holdsCPU: true, holdsMemory: true}

// findMergedClusters holds the workloads whose series differ in an unknown label, which probably names their cluster. It returns
// a problem that says so, or nil.
func (f *fleet) findMergedClusters(duplicates model.Matrix) (problem error) {
	first, example := map[kube.Ref]model.Metric{}, ""
	for _, series := range duplicates {
		ref := f.subjectOf(series.Metric)
		if first[ref] == nil {
			first[ref] = series.Metric
		}
		for name := range model.LabelSet(series.Metric).Merge(model.LabelSet(first[ref])) {
			isCopy := slices.ContainsFunc(copyLabels, func(part string) bool { return strings.Contains(string(name), part) })
			if w := f.workloads[ref]; w != nil && !isCopy && series.Metric[name] != first[ref][name] {
				w.lacks(mergedClusters)
				example = max(example, fmt.Sprintf("%s has series that differ in the label %.100q: if that names the cluster, pass --cluster-label=%.100[2]s",
					ref.Kind+" "+ref.Namespace+"/"+ref.Name, name))
			}
		}
	}
	if example == "" {
		return nil
	}
	return fmt.Errorf("workloads of several clusters may be merged. The %s; otherwise drop the label, or deduplicate", example)
}
