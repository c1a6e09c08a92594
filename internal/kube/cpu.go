package kube

import (
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/recommender"
)

const (
	// DefaultCPUPeriod is the period in which the kernel enforces a CPU limit, unless the kubelet sets another.
	DefaultCPUPeriod = 100 * time.Millisecond
	// MaxCPUSignalAge is for how long a source tries to write a signal of CPU.
	MaxCPUSignalAge = time.Hour

	// Usage above this share of a limit shows that the limit is out of date, or not enforced.
	maxLimitUsage = 1.25
	// minProvenThrottling is the share of a sample across a raise that must have been throttled at the new limit.
	minProvenThrottling = 0.25
)

// CPU returns the request and the limit of CPU.
func (r Resources) CPU() recommender.CPU {
	return recommender.CPU{RequestMillis: r.CPURequest, LimitMillis: r.CPULimit}
}

// HasMoreCPU reports whether the request or the limit is above that of another size. One that the other lacks does not count.
func (r Resources) HasMoreCPU(other recommender.CPU) bool {
	return other.RequestMillis > 0 && r.CPURequest > other.RequestMillis || other.LimitMillis > 0 && r.CPULimit > other.LimitMillis
}

// IsSizedByVPA reports whether the annotations of a pod show that a VerticalPodAutoscaler has applied its sizes. One in the mode Off
// leaves no annotations, unless it has a startup boost, which changes only CPU.
func IsSizedByVPA(annotations map[string]string) bool {
	updates := annotations["vpaUpdates"]
	if strings.Contains(updates, "memory request") {
		return true
	}
	for name := range annotations {
		if strings.HasPrefix(name, "vpaCpuStartupBoost/") {
			return false
		}
	}
	// VPA ends a boost in place and removes its annotation, so both of these together say nothing about the mode.
	wasAdmitted, wasResized := strings.Contains(updates, "cpu request"), annotations["vpaInPlaceUpdated"] == "true"
	return wasAdmitted != wasResized
}

// CPULoad is what a container has used and waited for between two measurements.
type CPULoad struct {
	From, To           time.Time
	Cores              float64
	Throttled, Stalled float64 // shares of wall time, as in recommender.CPUSample
}

// CPUWatch finds the shortages of CPU of one container, across its resizes. The zero value is ready for SetSize.
type CPUWatch struct {
	detector         recommender.CPUDetector
	size, previous   recommender.CPU
	earliest, latest time.Time // the last resize took effect between these
	validFrom        time.Time // a load that began earlier is ignored
}

// SetSize takes the container's CPU. If that has changed, it took effect between the two times, of which the first may be zero.
func (w *CPUWatch) SetSize(size recommender.CPU, earliest, latest time.Time) {
	switch w.size {
	case size:
	case recommender.CPU{}:
		w.size = size
	default:
		if w.previous.LimitMillis > w.size.LimitMillis { // Add relies on the previous limit being the highest before this one.
			w.IgnoreBefore(w.latest)
		}
		w.previous, w.size, w.earliest, w.latest = w.size, size, earliest, latest
	}
}

// IgnoreBefore discards the loads that begin before a time, such as the end of a startup boost.
func (w *CPUWatch) IgnoreBefore(t time.Time) {
	if t.After(w.validFrom) {
		w.validFrom = t
	}
}

// Add takes the newest load, and returns a signal if one is due.
func (w *CPUWatch) Add(load CPULoad) (recommender.Trouble, bool) {
	limit := cores(w.size.LimitMillis)
	if load.From.Before(w.validFrom) || limit > 0 && load.Cores > maxLimitUsage*limit {
		return recommender.Trouble{}, false
	}
	if load.From.Before(w.latest) {
		load = w.sinceResize(load)
	}
	return w.detector.Add(recommender.CPUSample{
		Time: load.To, Size: w.size, UsageMillis: int64(1000 * load.Cores), Throttled: load.Throttled, Stalled: load.Stalled,
	})
}

// sinceResize returns what a load across a resize proves about the new size. Taken as it is, throttling at the old limit would
// double the new one. Waiting for the next load instead would make each step of a surge take twice as long.
func (w *CPUWatch) sinceResize(load CPULoad) CPULoad {
	load.Stalled = 0 // nothing tells under which request it waited
	old, limit := cores(w.previous.LimitMillis), cores(w.size.LimitMillis)
	if old == limit {
		return load
	}
	if old == 0 || old > limit { // Only a throttled period is sure to have used the whole of the lower limit.
		load.Cores = min(load.Cores, load.Throttled*limit)
		return load
	}
	// Had the old limit been in force for more than this share of the time, the container could not have used as much. Any further
	// throttling was at the new limit. This needs no clock, so it also holds if the resize has not reached the cgroup.
	longest := max(0, (limit-load.Cores)/(limit-old))
	load.Throttled -= longest
	if load.Throttled < minProvenThrottling {
		return CPULoad{}
	}
	shortest := min(max(0, w.earliest.Sub(load.From).Seconds()/load.To.Sub(load.From).Seconds()), longest)
	load.Cores = max((load.Cores-shortest*old)/(1-shortest), limit*load.Throttled/(1-longest))
	return load
}

func cores(millis int64) float64 { return float64(millis) / 1000 }
