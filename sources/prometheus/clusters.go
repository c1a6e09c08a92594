package prometheus

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/prometheus/common/model"

	"github.com/tidemark-project/tidemark/internal/kube"
)

// One Prometheus may have the series of several clusters, and a label then tells them apart. All queries of this package call that label
// "cluster". If --cluster-label names another one, this file translates the queries and the answers. It also detects clusters that are
// mixed up because their label is not known.

// withClusterLabel returns a query that groups and joins by the configured label instead of "cluster". Replacing text is enough, because
// all queries put that label first in their lists of labels, as in by (cluster, namespace).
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

// duplicatesQuery returns a query for the workloads that appear more than once. For each kind it takes a series that every workload has
// exactly once, such as kube_deployment_spec_replicas. $workload stands for the labels that identify a workload.
func duplicatesQuery(scrape scrapeInterval) string {
	var queries []string
	for _, kind := range slices.Sorted(maps.Keys(declaringSeries)) {
		queries = append(queries, fmt.Sprintf("(%[1]s and on ($workload) count by ($workload) (%[1]s) > 1)", scrape.current(declaringSeries[kind])))
	}
	return strings.Join(queries, " or ")
}

// copyLabels are parts of the names of labels in which copies of one series may differ within a single cluster. There are such copies if
// several instances of kube-state-metrics run, as during its rollout, or if several Prometheus servers scrape the same one.
var copyLabels = []string{
	"job", "instance", "endpoint", "service", "container", "pod", "node", "uid", "replica", "shard", "revision", "version", "chart", "schedule", "policy",
}

// mergedClusters is noted on a workload that may be a mix of several. It stops scale-downs of both CPU and memory.
var mergedClusters = missingSeries{name: "label that tells clusters apart", cost: "their workloads of the same name are merged", holdsCPU: true, holdsMemory: true}

// findMergedClusters finds the workloads that have several series which differ in an unknown label. That label probably names the cluster,
// so workloads of several clusters have been taken for one. It stops their scale-downs, and returns a problem for the status, or nil.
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
				// Taking the maximum keeps the message the same from one poll to the next.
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
