package prometheus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/labelname"
	tidemarkmodel "github.com/tidemark-project/tidemark/internal/model"
)

// autoscaler is a HorizontalPodAutoscaler.
type autoscaler struct {
	kube.Autoscaler

	target     kube.Ref // without a name if its series is missing
	hasMetrics bool
}

// autoscalersQuery returns every series that tells something of an autoscaler.
func autoscalersQuery(scrape scrapeInterval) string {
	const by = "max by (cluster, namespace, horizontalpodautoscaler"
	bound := func(name string) string {
		return fmt.Sprintf(`label_replace(%s) (%s), "bound", %q, "", "")`, by, scrape.current("kube_horizontalpodautoscaler_spec_"+name+"_replicas"), name)
	}
	return by + ", scaletargetref_kind, scaletargetref_name) (" + scrape.current("kube_horizontalpodautoscaler_info") + ")" +
		" or " + by + ", metric_name, metric_target_type) (" + scrape.current("kube_horizontalpodautoscaler_spec_target_metric") + ")" +
		" or " + bound("min") + " or " + bound("max")
}

// askForAutoscalers starts the query for autoscalers. A kill must not depend on it, so the function that returns the answer waits only
// briefly.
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

// holdWithoutAutoscalers warns if the autoscalers are unknown. Services then keep those that they had, and are not scaled down.
func (p *Prometheus) holdWithoutAutoscalers(f *fleet) {
	if f.autoscalersErr == nil {
		p.Monitor.SetWarning(autoscalers, nil)
		return
	}
	p.Monitor.SetWarning(autoscalers, fmt.Errorf("%w; meanwhile, nothing is scaled down", f.autoscalersErr))
	for name, s := range f.services {
		labels, stored := map[string]string{}, p.catalog.size(name).Labels
		maps.Copy(labels, s.Labels)
		for _, label := range labelname.OfAutoscaler {
			if stored[label] != "" {
				labels[label] = stored[label]
			}
		}
		for _, label := range []string{labelname.CPUDataMissing, labelname.MemoryDataMissing} {
			labels[label] = cmp.Or(labels[label], "horizontalpodautoscalers")
		}
		s.Labels = tidemarkmodel.UsableLabels(labels)
	}
}

// addAutoscalers labels the workloads that have an autoscaler.
func (f *fleet) addAutoscalers(matrix model.Matrix) {
	autoscalers := map[kube.Ref]*autoscaler{}
	for _, series := range matrix {
		m := series.Metric
		ref := f.ref(m, "", "horizontalpodautoscaler")
		if autoscalers[ref] == nil {
			autoscalers[ref] = &autoscaler{Autoscaler: kube.Autoscaler{Name: ref.Name}}
		}
		a := autoscalers[ref]
		if m["scaletargetref_name"] != "" {
			a.target = f.ref(m, string(m["scaletargetref_kind"]), "scaletargetref_name")
		}
		if m["metric_name"] != "" {
			a.hasMetrics = true
			a.Follows = a.Follows || kube.IsReplicasMetric(string(m["metric_name"]))
		}
		switch value := int32(last(series)); {
		case strings.EqualFold(string(m["metric_target_type"]), "utilization"):
			a.AddAim(corev1.ResourceName(m["metric_name"]), "", value)
		case m["bound"] == "min":
			a.MinReplicas = value
		case m["bound"] == "max":
			a.MaxReplicas = value
		}
	}
	for _, ref := range slices.SortedFunc(maps.Keys(autoscalers), func(a, b kube.Ref) int { return strings.Compare(a.Name, b.Name) }) {
		f.addAutoscaler(ref, autoscalers[ref])
	}
	for _, w := range f.workloads {
		maps.Copy(w.Labels, kube.AutoscalerLabels(w.autoscalers, ""))
	}
}

func (f *fleet) addAutoscaler(ref kube.Ref, a *autoscaler) {
	if !a.hasMetrics {
		a.AddAim(corev1.ResourceCPU, "", 0)
		a.AddAim(corev1.ResourceMemory, "", 0)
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
	names := []string{ref.Name, strings.TrimSuffix(ref.Name, "-hpa"), strings.TrimPrefix(ref.Name, "keda-hpa-")}
	named := slices.DeleteFunc(slices.Clone(candidates), func(w *workload) bool { return !slices.Contains(names, w.Name) })
	for _, w := range named {
		w.addAutoscaler(a)
		w.lacks(missingAutoscalerInfo)
	}
	missing := missingAutoscalerTarget(a)
	if len(named) == 0 && (missing.holdsCPU || missing.holdsMemory) {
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
