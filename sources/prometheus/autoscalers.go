package prometheus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
	tidemarkmodel "github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// This file reads HorizontalPodAutoscalers from the series of kube-state-metrics, and describes them to the server in labels of the
// services that they scale. The labels also say how few replicas a workload could have, given its PodDisruptionBudgets and the zones.
//
// A service is one container of a workload, with all its replicas. A fleet is the workloads, pods and services that were read from
// Prometheus.

// autoscaler is a HorizontalPodAutoscaler.
type autoscaler struct {
	kube.Autoscaler

	target     kube.Ref // the workload that it scales; without a name if the series that says so is missing
	hasMetrics bool     // Prometheus shows by which metrics it scales
}

// autoscalersQuery returns one query for all series about autoscalers, and about the replicas that a workload needs. Some of those series
// have the same labels, so the query adds the label "fact" to tell them apart.
func autoscalersQuery(scrape scrapeInterval) string {
	const (
		prefix = "kube_horizontalpodautoscaler_"
		zone   = "label_topology_kubernetes_io_zone"
	)
	of := func(series, labels string) string {
		return fmt.Sprintf("max by (cluster, namespace, %s) (%s)", labels, scrape.current(series))
	}
	fact := func(name, query string) string {
		return fmt.Sprintf(`label_replace(%s, "fact", %q, "", "")`, query, name)
	}
	return strings.Join([]string{
		of(prefix+"info", "horizontalpodautoscaler, scaletargetref_kind, scaletargetref_name"),
		of(prefix+"spec_target_metric", "horizontalpodautoscaler, metric_name, metric_target_type, container, exported_container"),
		fact("min", of(prefix+"spec_min_replicas", "horizontalpodautoscaler")),
		fact("max", of(prefix+"spec_max_replicas", "horizontalpodautoscaler")),
		fact("tolerance", of(prefix+"spec_behavior_scale_up_tolerance", "horizontalpodautoscaler")),
		fact("healthy", of("kube_poddisruptionbudget_status_desired_healthy", "poddisruptionbudget")),
		fact("zones", fmt.Sprintf("count by (cluster) (count by (cluster, %s) (%s))", zone, scrape.current("kube_node_labels{"+zone+`!=""}`))),
	}, " or ")
}

// askForAutoscalers starts the query for autoscalers, and returns a function that waits for the answer. That function waits only briefly,
// because the report of an OOM kill must not be delayed by this query.
func (p *Prometheus) askForAutoscalers(ctx context.Context, f *fleet) (await func() (model.Matrix, error)) {
	var (
		matrix model.Matrix
		err    error
	)
	query, to, window, done := autoscalersQuery(f.scrape), f.to, f.window(), make(chan struct{})
	go func() {
		defer close(done)
		matrix, err = p.askOne(ctx, autoscalers, query, to, window)
	}()
	return func() (model.Matrix, error) {
		select {
		case <-done:
			return matrix, err
		case <-time.After(cadvisorTimeout(to)):
			return nil, errors.New("the query for autoscalers has not been answered in time")
		}
	}
}

// labelAutoscalers gives the services the labels that describe their autoscalers. If the query for autoscalers has failed, it warns. The
// services then keep their previous labels, and are not scaled down.
func (p *Prometheus) labelAutoscalers(f *fleet) {
	var warning error
	if f.autoscalersErr != nil {
		warning = fmt.Errorf("%w; meanwhile, nothing is scaled down", f.autoscalersErr)
	}
	p.Monitor.SetWarning(autoscalers, warning)
	for name, s := range f.services {
		stored := p.catalog.size(name).Labels
		facts := kube.AutoscalerLabels(s.workload.autoscalers, s.Workload.GetContainer(), stored)
		if f.autoscalersErr != nil {
			facts = map[string]string{}
			maps.Copy(facts, kube.PreviousAutoscalerLabels(stored))
			// These labels stop scale-downs. Their value names the missing data, and a cause that is there already stays.
			for _, label := range []string{labelname.CPUDataMissing, labelname.MemoryDataMissing} {
				facts[label] = cmp.Or(s.Labels[label], "horizontalpodautoscalers")
			}
		}
		if len(facts) > 0 {
			labels := map[string]string{}
			maps.Copy(labels, s.Labels) // Services may share them.
			maps.Copy(labels, facts)
			s.Labels = tidemarkmodel.UsableLabels(labels)
		}
	}
}

// checkTargetContainers corrects the autoscaler targets that name a container which the pods do not have. Such a target is really for the
// whole pod: its label container was empty, and Prometheus has filled in the name of the exporter's own container.
func (w *workload) checkTargetContainers() {
	for _, a := range w.autoscalers {
		for i, target := range a.Targets {
			hasContainer := func(p kube.Pod) bool {
				return slices.ContainsFunc(p.Containers, func(c kube.Container) bool { return c.Name == target.Container })
			}
			if !slices.ContainsFunc(w.Pods, hasContainer) {
				a.Targets[i].Container = ""
			}
		}
	}
}

// addAutoscalers gives the workloads their autoscalers, from the answer to autoscalersQuery.
func (f *fleet) addAutoscalers(matrix model.Matrix) {
	autoscalers, needs := map[kube.Ref]*autoscaler{}, replicaNeeds{zones: map[string]int32{}, budgets: map[kube.Ref]int32{}}
	for _, series := range matrix {
		switch m := series.Metric; m["fact"] {
		case "zones":
			needs.zones[f.clusterOf(m)] = int32(last(series))
		case "healthy":
			needs.addBudget(f, f.ref(m, "", "poddisruptionbudget"), int32(last(series)))
		default:
			ref := f.ref(m, "", "horizontalpodautoscaler")
			if autoscalers[ref] == nil {
				autoscalers[ref] = &autoscaler{Autoscaler: kube.Autoscaler{Name: ref.Name}}
			}
			autoscalers[ref].add(f, series)
		}
	}
	for _, ref := range slices.SortedFunc(maps.Keys(autoscalers), func(a, b kube.Ref) int { return strings.Compare(a.Name, b.Name) }) {
		a := autoscalers[ref]
		a.NeededReplicas = needs.of(a.target)
		if name, ok := strings.CutPrefix(a.Name, kube.KEDAPrefix); ok { // KEDA names an autoscaler after its ScaledObject.
			a.ScaledObject = name
		}
		f.addAutoscaler(ref, a)
	}
}

// add notes what one series says about the autoscaler.
func (a *autoscaler) add(f *fleet, series *model.SampleStream) {
	switch m, value := series.Metric, last(series); {
	case m["scaletargetref_name"] != "":
		a.target = f.ref(m, string(m["scaletargetref_kind"]), "scaletargetref_name")
	case m["metric_name"] != "":
		a.addMetric(m, value)
	case m["fact"] == "min":
		a.MinReplicas = int32(value)
	case m["fact"] == "max":
		a.MaxReplicas = int32(value)
	case m["fact"] == "tolerance":
		a.Tolerance = value
	}
}

func (a *autoscaler) addMetric(m model.Metric, value float64) {
	name := string(m["metric_name"])
	a.hasMetrics = true
	// If the scrape adds a label container of its own, Prometheus renames the series' label to exported_container.
	target := kube.Target{
		Resource: corev1.ResourceName(name), Container: string(cmp.Or(m["exported_container"], m["container"])),
		IsPercent: strings.EqualFold(string(m["metric_target_type"]), "utilization"), Amount: int64(value),
	}
	if target.Resource != corev1.ResourceCPU && target.Resource != corev1.ResourceMemory {
		a.AddOtherMetric(name)
		return
	}
	if target.Resource == corev1.ResourceCPU && !target.IsPercent {
		target.Amount = int64(math.Round(1000 * value)) // from cores to millicores
	}
	a.Targets = append(a.Targets, target)
	slices.SortStableFunc(a.Targets, func(a, b kube.Target) int { return cmp.Compare(a.Resource, b.Resource) }) // CPU is usually first.
}

// replicaNeeds are the facts that tell how few replicas a workload may have. Prometheus does not show which pods are spread over zones,
// which pods a PodDisruptionBudget selects, or whether a budget would require fewer healthy pods of a smaller workload. In each case, the
// source assumes the answer that needs more replicas.
type replicaNeeds struct {
	zones   map[string]int32   // by cluster
	budgets map[kube.Ref]int32 // by workload without its kind; without a name, for all of a namespace
}

// addBudget records a PodDisruptionBudget. It is taken to cover the workload whose name is the longest part of the budget's name, as
// web-pdb covers web. Without such a workload, it covers all workloads of its namespace.
func (n *replicaNeeds) addBudget(f *fleet, budget kube.Ref, healthy int32) {
	covered := kube.Ref{Cluster: budget.Cluster, Namespace: budget.Namespace}
	for _, name := range partsOfName(budget.Name) {
		isNamed := func(kind string) bool {
			return f.workloads[kube.Ref{Cluster: budget.Cluster, Namespace: budget.Namespace, Kind: kind, Name: name}] != nil
		}
		if slices.ContainsFunc([]string{"Deployment", "StatefulSet"}, isNamed) {
			covered.Name = name
			break
		}
	}
	n.budgets[covered] = max(n.budgets[covered], healthy+1) // One more than the healthy pods allows an eviction.
}

// of returns the fewest replicas for a workload, or 0 if the reference is empty.
func (n *replicaNeeds) of(workload kube.Ref) int32 {
	if workload.Name == "" {
		return 0
	}
	namespace := kube.Ref{Cluster: workload.Cluster, Namespace: workload.Namespace}
	workload.Kind = ""
	return max(1, n.zones[workload.Cluster], n.budgets[workload], n.budgets[namespace])
}

// addAutoscaler gives an autoscaler to the workload that it scales. If the series that names that workload is missing, the workload is
// guessed from the autoscaler's name.
//
// If that fails too, any workload in the namespace might be the target. All of them are then marked as lacking a series, which stops their
// scale-downs of the resources that the autoscaler goes by: a lower request would raise the utilization, and so add replicas.
func (f *fleet) addAutoscaler(ref kube.Ref, a *autoscaler) {
	if !a.hasMetrics { // Assume the worst, which is that it scales by the utilization of both resources.
		a.Targets = []kube.Target{{Resource: corev1.ResourceCPU, IsPercent: true}, {Resource: corev1.ResourceMemory, IsPercent: true}}
	}
	if a.target.Name != "" {
		if w := f.workloads[a.target]; w != nil {
			w.addAutoscaler(a)
		}
		return
	}
	var candidates []*workload
	for _, w := range f.workloads {
		if w.Cluster == ref.Cluster && w.Namespace == ref.Namespace && w.Kind != "DaemonSet" && !w.RunsJobs() {
			candidates = append(candidates, w)
		}
	}
	names := []string{ref.Name, strings.TrimSuffix(ref.Name, "-hpa"), strings.TrimPrefix(ref.Name, kube.KEDAPrefix)}
	named := slices.DeleteFunc(slices.Clone(candidates), func(w *workload) bool { return !slices.Contains(names, w.Name) })
	for _, w := range named {
		w.addAutoscaler(a)
		w.lacks(missingAutoscalerInfo)
	}
	missing := missingAutoscalerTarget(a)
	if len(named) == 0 && (missing.holdsCPU || missing.holdsMemory) { // "holds" means that scale-downs are stopped.
		for _, w := range candidates {
			w.lacks(missing)
		}
	}
}

func (w *workload) addAutoscaler(a *autoscaler) {
	w.autoscalers = append(w.autoscalers, a.Autoscaler)
	if !a.hasMetrics {
		w.lacks(missingAutoscalerMetrics)
	}
}
