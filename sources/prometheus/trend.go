package prometheus

import (
	"slices"
	"time"

	prommodel "github.com/prometheus/common/model"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
)

// This file follows the memory of each container from sample to sample, to raise one that is about to reach its limit before it is
// OOM-killed.
//
// The finding is written as a signal: a sample for which Tidemark's server evaluates the container's service (the same container in all
// pods of a workload) at once.

// inseparableCache names a query for the containers for which Prometheus has neither the series of anonymous memory nor that of active
// files. Their measured usage includes a part of the page cache, which fills any limit without harm, and would cause false signals. So the
// query gives them the value 0, which replaces their usage in nearLimitSignals.
const inseparableCache = "memory without the page cache"

// nearLimitSignals returns a signal for each container whose memory is about to reach its limit at the given time, and the trends
// that include the new usage. It leaves r.trends as they are, so that a read whose write fails finds the same signals again.
//
// f has the pods and maps their containers to services. use has the new samples, by the name of their query.
func (r *usageReader) nearLimitSignals(
	f *fleet, use map[string]prommodel.Matrix, now time.Time,
) (signals []model.Sample, trends map[containerID]kube.MemoryTrend) {
	unreclaimable := map[containerID][]prommodel.SamplePair{}
	for _, series := range slices.Concat(use[model.MetricMemory], use[inseparableCache]) {
		unreclaimable[containerOf(series.Metric)] = series.Values
	}
	trends = make(map[containerID]kube.MemoryTrend, len(unreclaimable))
	for id, s := range f.byContainer {
		pod := f.pods[id.pod]
		// If another source reports a service, such as the one that watches the Kubernetes API, its signals are left to that source.
		if s.hasOtherSource || pod == nil || pod.containers[id.name] == nil {
			continue
		}
		trend := r.trends[id]
		if !trend.Started.Equal(pod.created) { // The successor of a StatefulSet's pod has the same name.
			trend = kube.MemoryTrend{Started: pod.created}
		}
		limit, isNear := f.memoryLimit(id), false
		for _, point := range unreclaimable[id] {
			at, used := point.Timestamp.Time(), int64(point.Value)
			// All samples go into the trend, but only the newest can cause a signal. Usage above the limit means that kube-state-metrics
			// has not shown a resize yet, so the limit is wrong.
			if trend.Add(at, used, limit) == kube.RiskImminent && now.Sub(at) <= r.Interval && used <= limit {
				isNear = true
			}
		}
		trends[id] = trend
		if isNear {
			signals = append(signals, model.Sample{Service: s.Name, Replica: id.pod.name, Metric: model.MetricMemoryNearLimit, Time: now, Value: float64(limit)})
		}
	}
	return signals, trends
}
