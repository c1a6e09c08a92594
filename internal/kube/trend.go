package kube

import "time"

// This file predicts an OOM kill from the growth of a container's memory, so that the limit can be raised before the kill happens.

const (
	// RaiseHorizon is how much later a raise may take effect if it is left to the next measurement. cAdvisor measures every 10 to 20
	// seconds and at times 30, and a scrape and a resize follow.
	RaiseHorizon = 45 * time.Second
	// Measurements in a container's first seconds are ignored, and none is extrapolated in its first minute.
	startUp, warmUp = 15 * time.Second, time.Minute
	// peakPeriod is how long a peak is remembered at least.
	peakPeriod = 30 * time.Minute
	// maxTrendGap is the longest time between two measurements that still give a rate.
	maxTrendGap = 5 * time.Minute

	// These are shares of the limit.
	nearLimit  = 0.9
	minRise    = 0.01
	peakMargin = 0.05
)

// OOMRisk is how soon a container will run out of memory.
type OOMRisk int

// The levels of risk. RiskImminent is the signal model.MetricMemoryNearLimit.
const (
	RiskNone OOMRisk = iota
	RiskApproaching
	RiskImminent
)

// MemoryTrend follows the memory of one run of a container, and decides when it is near its limit. It must be given only memory that
// the kernel cannot reclaim, because the page cache fills any limit without harm.
type MemoryTrend struct {
	Started time.Time

	time   time.Time // of the last measurement
	memory float64
	rate   float64 // in bytes per second, up to the last measurement
	base   float64 // what a rise near the limit is measured from, so that a slow leak adds up

	// Memory that has fallen from a peak, as after a garbage collection, is not rising until it clearly passes that peak.
	recentPeaks [2]float64 // of this period and the one before
	periodStart time.Time
}

// Add takes a measurement and the limit that it was made under, which is 0 if there was none.
func (t *MemoryTrend) Add(at time.Time, memoryBytes, limitBytes int64) OOMRisk {
	if at.Sub(t.Started) < startUp || !at.After(t.time) {
		return RiskNone
	}
	memory, limit := float64(memoryBytes), float64(limitBytes)
	before := *t
	t.time, t.memory = at, memory
	if limit == 0 || at.Sub(before.time) > maxTrendGap {
		t.rate, t.base = 0, memory
		return RiskNone
	}
	t.rate = (memory - before.memory) / at.Sub(before.time).Seconds()
	if memory <= nearLimit*limit || memory < t.base {
		t.base = memory
	}
	if at.Sub(t.periodStart) > peakPeriod {
		t.recentPeaks, t.periodStart = [2]float64{0, t.recentPeaks[0]}, at
	}
	if fall := before.memory - memory; fall > 0 {
		t.recentPeaks[0] = max(t.recentPeaks[0], before.memory+min(fall, peakMargin*limit))
	}
	if t.rate <= 0 || memory <= max(t.recentPeaks[0], t.recentPeaks[1]) {
		return RiskNone
	}

	isNear := memory > nearLimit*limit && memory-before.base >= minRise*limit
	isSteady := at.Sub(t.Started) >= warmUp && before.rate > t.rate/4
	steadyRate := min(t.rate, (t.rate+before.rate)/2)
	switch {
	case isNear, isSteady && memory > limit/2 && memory+steadyRate*RaiseHorizon.Seconds() >= limit:
		t.base = memory
		return RiskImminent
	case memory+t.rate*4*RaiseHorizon.Seconds() >= limit:
		return RiskApproaching
	default:
		return RiskNone
	}
}
