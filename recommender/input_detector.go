package recommender

import (
	"time"
)

// This file turns the CPU counters of a container into signals, which are events for which the server evaluates a service at once. For
// example, a container uses 900m of its limit of one core and is throttled for 30 % of the time. It is reported as throttled, and so can
// get more CPU within seconds. Decide does not call this code: the programs that collect usage, called sources, do.

// The thresholds of a shortage of CPU.
const (
	nearCPULimit = 0.9 // of the limit; usage above it is near the limit
	busyCPU      = 0.8 // of the limit; throttling at lower usage comes from short bursts, and not from load

	throttledShare = 0.25 // of wall time; a busy container that is throttled for this long is reported as throttled
	saturatedShare = 0.5  // of wall time; above it, the throttling is reported as saturation, which is more severe
	starvedShare   = 0.5  // of wall time; a container that waits longer for a busy node is reported as starved
)

// CPUSignalInterval is how long a source waits before it repeats a signal of CPU for the same size.
const CPUSignalInterval = 10 * time.Minute

// CPUSample is what the counters of a container say about the time between two measurements.
type CPUSample struct {
	Time        time.Time // when the sample ends
	Size        CPU       // the container's request and limit; after a raise within the sample, the smaller ones
	UsageMillis int64
	// Throttled is the share of wall time in which the limit held the container back: throttled periods times the length of a
	// period, divided by the length of the sample.
	Throttled float64
	// Stalled is the share of wall time in which all of its runnable tasks waited for CPU: the kernel's pressure "full".
	Stalled float64
}

// shortage returns the most severe shortage that the sample shows, if there is one.
func (s *CPUSample) shortage() (Incident, bool) {
	request, limit := s.Size.RequestMillis, s.Size.LimitMillis
	isAbove := func(share float64) bool { return limit > 0 && float64(s.UsageMillis) > share*float64(limit) }
	usesMoreThanRequest := request > 0 && request != limit && s.UsageMillis > request
	switch {
	case isAbove(busyCPU) && s.Throttled > saturatedShare:
		return Incident{Kind: IncidentSaturated, Time: s.Time, CPUMillis: limit}, true
	case isAbove(busyCPU) && s.Throttled >= throttledShare:
		return Incident{Kind: IncidentThrottled, Time: s.Time, CPUMillis: limit}, true
	case usesMoreThanRequest && s.Stalled-s.Throttled > starvedShare:
		// The container waits for a busy node. The kernel counts throttled time as pressure too, but a larger request would not cure
		// that part, so it is subtracted.
		return Incident{Kind: IncidentStarved, Time: s.Time, CPUMillis: request}, true
	case isAbove(nearCPULimit):
		return Incident{Kind: IncidentNearCPULimit, Time: s.Time, CPUMillis: min(s.UsageMillis, limit)}, true
	default:
		return Incident{}, false
	}
}

// CPUDetector turns the samples of one container into signals. Sources and backtests share it. The zero value is ready to use.
type CPUDetector struct {
	// These fields describe the last signal that Add has returned.
	kind IncidentKind
	time time.Time
	size CPU
}

// Add takes the next sample, and returns a signal if one is due. While the container keeps its size, a signal is repeated only after
// CPUSignalInterval, unless the shortage has become more severe.
func (d *CPUDetector) Add(sample CPUSample) (Incident, bool) {
	signal, ok := sample.shortage()
	// The kinds are numbered by severity, the most severe last.
	isRepeat := sample.Size == d.size && signal.Kind <= d.kind && sample.Time.Sub(d.time) < CPUSignalInterval
	if !ok || isRepeat {
		return Incident{}, false
	}
	d.kind, d.time, d.size = signal.Kind, signal.Time, sample.Size
	return signal, true
}
