package prometheus

import (
	"maps"
	"slices"
	"strings"

	"github.com/prometheus/common/model"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/labelname"
)

// autoscaler is a HorizontalPodAutoscaler.
type autoscaler struct {
	target          kube.Ref // without a name if its series is missing
	hasMetrics      bool
	byCPU, byMemory bool // by usage as a share of the request
	follows         bool // it takes the replicas from Tidemark
}

// autoscalersQuery returns every series that tells something of an autoscaler.
func autoscalersQuery(scrape scrapeInterval) string {
	const by = "max by (cluster, namespace, horizontalpodautoscaler"
	return by + ", scaletargetref_kind, scaletargetref_name) (" + scrape.current("kube_horizontalpodautoscaler_info") + ")" +
		" or " + by + ", metric_name, metric_target_type) (" + scrape.current("kube_horizontalpodautoscaler_spec_target_metric") + ")" +
		" or " + by + ") (" + scrape.current("kube_horizontalpodautoscaler_spec_max_replicas") + ")"
}

// addAutoscalers labels the workloads that have an autoscaler.
func (f *fleet) addAutoscalers(matrix model.Matrix) {
	autoscalers := map[kube.Ref]*autoscaler{}
	for _, series := range matrix {
		m := series.Metric
		ref := f.ref(m, "", "horizontalpodautoscaler")
		if autoscalers[ref] == nil {
			autoscalers[ref] = &autoscaler{}
		}
		a := autoscalers[ref]
		if m["scaletargetref_name"] != "" {
			a.target = f.ref(m, string(m["scaletargetref_kind"]), "scaletargetref_name")
		}
		if m["metric_name"] != "" {
			isUtilization := strings.EqualFold(string(m["metric_target_type"]), "utilization")
			a.hasMetrics = true
			a.follows = a.follows || kube.IsReplicasMetric(string(m["metric_name"]))
			a.byCPU = a.byCPU || isUtilization && m["metric_name"] == "cpu"
			a.byMemory = a.byMemory || isUtilization && m["metric_name"] == "memory"
		}
	}
	for _, ref := range slices.SortedFunc(maps.Keys(autoscalers), func(a, b kube.Ref) int { return strings.Compare(a.Name, b.Name) }) {
		f.addAutoscaler(ref, autoscalers[ref])
	}
}

func (f *fleet) addAutoscaler(ref kube.Ref, a *autoscaler) {
	if !a.hasMetrics {
		a.byCPU, a.byMemory = true, true
	}
	if a.target.Name != "" {
		if w := f.workloads[a.target]; w != nil {
			w.setAutoscaler(ref.Name, a)
		}
		return
	}
	var candidates []*workload
	for _, w := range f.workloads {
		if w.Cluster == ref.Cluster && w.Namespace == ref.Namespace && w.Kind != "DaemonSet" && !w.RunsJobs() {
			candidates = append(candidates, w)
		}
	}
	names := []string{ref.Name, strings.TrimSuffix(ref.Name, "-hpa"), strings.TrimPrefix(ref.Name, "keda-hpa-")}
	named := slices.DeleteFunc(slices.Clone(candidates), func(w *workload) bool { return !slices.Contains(names, w.Name) })
	for _, w := range named {
		w.setAutoscaler(ref.Name, a)
		w.lacks(missingAutoscalerInfo)
	}
	if len(named) == 0 && (a.byCPU || a.byMemory) {
		for _, w := range candidates {
			w.lacks(missingAutoscalerTarget(a))
		}
	}
}

// setAutoscaler sets the labels. Of several autoscalers the first gives the name, and the metrics of all count.
func (w *workload) setAutoscaler(name string, a *autoscaler) {
	if w.Labels[labelname.Autoscaler] == "" {
		w.Labels[labelname.Autoscaler], w.Labels[labelname.AutoscalerFollows] = name, "true"
	}
	if !a.follows {
		delete(w.Labels, labelname.AutoscalerFollows)
	}
	var by []string
	if a.byCPU || strings.Contains(w.Labels[labelname.AutoscaledBy], "cpu") {
		by = append(by, "cpu")
	}
	if a.byMemory || strings.Contains(w.Labels[labelname.AutoscaledBy], "memory") {
		by = append(by, "memory")
	}
	if len(by) > 0 {
		w.Labels[labelname.AutoscaledBy] = strings.Join(by, ",")
	}
	if !a.hasMetrics {
		w.lacks(missingAutoscalerMetrics)
	}
}
