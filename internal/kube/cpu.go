package kube

import (
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/recommender"
)

// This file turns the CPU measurements of a container into signals. A signal tells the server that the container is short of CPU: it is
// near its limit, is throttled, or waits for CPU on a busy node. recommender.CPUDetector makes that decision, and CPUWatch prepares its
// input.
//
// The input is a load (CPULoad): the averages over the time between two measurements. The detector compares it with the container's present
// CPU, which is wrong if the container was resized during that time. So CPUWatch.Add tells three cases apart:
//   - The load is ignored if it began before validFrom, or if its usage is far above the limit.
//   - A load that may have begun before the last resize is reduced to what is certainly true of the new size (sinceResize).
//   - Any other load is passed on unchanged.

const (
	// DefaultCPUPeriod is the period in which the kernel enforces a CPU limit, unless the kubelet sets another.
	DefaultCPUPeriod = 100 * time.Millisecond
	// MaxCPUSignalAge is how long the component that measures a container keeps trying to send such a signal.
	MaxCPUSignalAge = time.Hour

	// Usage above this share of a limit shows that the limit is out of date, or not enforced.
	maxLimitUsage = 1.25
	// minProvenThrottling applies to a measurement during which the limit was raised. The measurement counts only if the container was
	// certainly throttled at the new limit for this share of the time.
	minProvenThrottling = 0.25
)

// CPU returns the request and the limit of CPU.
func (r Resources) CPU() recommender.CPU {
	return recommender.CPU{RequestMillis: r.CPURequest, LimitMillis: r.CPULimit}
}

// HasMoreCPU reports whether the request or the limit is above that of another size. A request or a limit that the other size does not have
// is not compared.
func (r Resources) HasMoreCPU(other recommender.CPU) bool {
	return other.RequestMillis > 0 && r.CPURequest > other.RequestMillis || other.LimitMillis > 0 && r.CPULimit > other.LimitMillis
}

// IsSizedByVPA reports whether the annotations of a pod show that a VerticalPodAutoscaler has applied its sizes. A VPA in the mode Off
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
	// Only changes of CPU are left as evidence, and a startup boost that has ended leaves such evidence too. VPA admits a boosted pod with
	// other CPU, later resizes it in place, and removes the boost's annotation. So both changes together prove nothing. Either one alone
	// cannot come from a boost.
	wasAdmitted, wasResized := strings.Contains(updates, "cpu request"), annotations["vpaInPlaceUpdated"] == "true"
	return wasAdmitted != wasResized
}

// CPULoad is what a container has used and waited for between two measurements.
type CPULoad struct {
	From, To           time.Time
	Cores              float64
	Throttled, Stalled float64 // shares of wall time: stopped at its limit, and waiting for a CPU of the node
}

// CPUWatch finds the shortages of CPU of one container, across its resizes. The zero value is ready for SetSize.
type CPUWatch struct {
	detector         recommender.CPUDetector
	size, previous   recommender.CPU // the request and the limit after and before the last resize
	earliest, latest time.Time       // the last resize took effect between these
	validFrom        time.Time       // a load that began earlier is ignored
}

// SetSize sets the container's current CPU. If that differs from the last size, the resize took effect at some time between earliest and
// latest. earliest may be zero.
func (w *CPUWatch) SetSize(size recommender.CPU, earliest, latest time.Time) {
	switch w.size {
	case size:
	case recommender.CPU{}:
		w.size = size
	default:
		// There are three sizes now: w.previous, w.size and the new one. w.previous is about to be forgotten, but a long load may span all
		// three. sinceResize would take usage under a higher, forgotten limit for usage under the new one. So if the last resize lowered
		// the limit, ignore the loads that began before it.
		if w.previous.LimitMillis > w.size.LimitMillis {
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

// Add takes the newest load. If the container is short of CPU and the server should be told now, it returns the signal and true.
func (w *CPUWatch) Add(load CPULoad) (recommender.Incident, bool) {
	limit := cores(w.size.LimitMillis)
	isLimitOutdated := limit > 0 && load.Cores > maxLimitUsage*limit
	if load.From.Before(w.validFrom) || isLimitOutdated {
		return recommender.Incident{}, false
	}
	if load.From.Before(w.latest) {
		load = w.sinceResize(load)
	}
	return w.detector.Add(recommender.CPUSample{
		Time: load.To, Size: w.size, UsageMillis: int64(1000 * load.Cores), Throttled: load.Throttled, Stalled: load.Stalled,
	})
}

// sinceResize takes a load during which the container was resized, and returns the part that certainly applies to the new size.
//
// If the load were used unchanged, throttling at the old limit would count against the new limit, and double it again. If the load were
// dropped, each raise during a surge would have to wait for one more measurement, and so take twice as long.
func (w *CPUWatch) sinceResize(load CPULoad) CPULoad {
	load.Stalled = 0 // It is unknown whether the container waited under the old request or the new one.
	old, limit := cores(w.previous.LimitMillis), cores(w.size.LimitMillis)
	if old == limit {
		return load
	}
	// The limit was added or lowered, so the usage may be from before that. Only in a throttled period is the container sure to have
	// used all of the new limit.
	if old == 0 || old > limit {
		load.Cores = min(load.Cores, load.Throttled*limit)
		return load
	}
	// The limit was raised. The usage shows for how long the old limit can have been in force, and longest is that share of the time. This
	// needs no clock, so it also holds if the resize has not reached the cgroup.
	//
	// For example, the limit went from 1 to 2 cores, and the average usage was 1.75. The old limit then lasted for at most 25 % of the
	// time, or the container could not have used that much. If it was throttled for 90 % of the time, at least 65 % was at the new limit.
	longest := max(0, (limit-load.Cores)/(limit-old))
	load.Throttled -= longest
	if load.Throttled < minProvenThrottling {
		return CPULoad{}
	}
	// The average understates the usage after the resize, so take the higher of two lower bounds:
	//   - By the clock, the share shortest of the time passed before the resize. The container used at most the old limit in it. The rest
	//     of the usage falls into the rest of the time.
	//   - While the container was throttled at the new limit, it used all of that limit.
	shortest := min(max(0, w.earliest.Sub(load.From).Seconds()/load.To.Sub(load.From).Seconds()), longest)
	load.Cores = max((load.Cores-shortest*old)/(1-shortest), limit*load.Throttled/(1-longest))
	return load
}

func cores(millis int64) float64 { return float64(millis) / 1000 }
