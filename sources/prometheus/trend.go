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

// memoryWithoutCache names a query for the containers that lack the series of both anonymous memory and active files. Their memory usage
// has to include a part of the page cache, which fills any limit without harm. So the query gives them the value 0, which replaces their
// usage in nearLimitSignals.
const memoryWithoutCache = "memory without the page cache"

// nearLimitSignals returns a signal for each container whose memory is about to reach its limit at the given time, and the trends
// that include the new usage. It leaves r.trends as they are, so that a read whose write fails finds the same signals again.
func (r *usageReader) nearLimitSignals(
	f *fleet, use map[string]prommodel.Matrix, now time.Time,
) (signals []model.Sample, trends map[containerID]kube.MemoryTrend) {
	unreclaimable := map[containerID][]prommodel.SamplePair{}
	for _, series := range slices.Concat(use[model.MetricMemory], use[memoryWithoutCache]) {
		unreclaimable[containerOf(series.Metric)] = series.Values
	}
	trends = make(map[containerID]kube.MemoryTrend, len(unreclaimable))
	for id, s := range f.byContainer {
		pod := f.pods[id.pod]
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
			// Usage above the limit means that kube-state-metrics has not shown a resize yet.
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
