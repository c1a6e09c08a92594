package kube

import "time"

// This file predicts an OOM kill from the growth of a container's memory, so that the limit can be raised before the kill happens. With a
// limit of 1000 MiB, these are the typical cases:
//   - Fast growth: the memory is at 600, 700 and 800 MiB, 20 seconds apart. At that rate it passes the limit within RaiseHorizon, so the
//     risk is imminent.
//   - A slow leak: the memory creeps up from 900 MiB. The risk is imminent at 910 MiB, and again after each further 10 MiB (minRise). The
//     field base has the level from which that rise is counted.
//   - Garbage collection: the memory falls from 920 to 500 MiB, and rises again. That is no risk until it passes 970 MiB, which is the
//     earlier peak plus peakMargin. The field recentPeaks has that level.

const (
	// RaiseHorizon is how far ahead the growth is extrapolated. If the limit is not raised after this measurement, that long may pass until
	// a raise after the next one takes effect. cAdvisor measures every 10 to 20 seconds and at times 30, and a scrape and a resize follow.
	RaiseHorizon = 45 * time.Second
	// Measurements in a container's first seconds are ignored, and none is extrapolated in its first minute.
	startUp, warmUp = 15 * time.Second, time.Minute
	// peakPeriod is how long a peak is remembered at least.
	peakPeriod = 30 * time.Minute
	// maxTrendGap is the longest time between two measurements that still give a rate.
	maxTrendGap = 5 * time.Minute

	// These are shares of the limit. Memory above nearLimit is a risk once it has risen by minRise. After a fall, memory has to pass the
	// peak before it by up to peakMargin to count as rising again.
	nearLimit  = 0.9
	minRise    = 0.01
	peakMargin = 0.05
)

// OOMRisk is how soon a container will run out of memory.
type OOMRisk int

// The levels of risk. At RiskApproaching, the caller may measure more often. At RiskImminent, it tells the server, so that the limit is
// raised.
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
	base   float64 // the memory that minRise counts from; it stays put above nearLimit, so that a slow leak adds up

	// Memory that has fallen from a peak, as after a garbage collection, is not rising until it clearly passes that peak.
	recentPeaks [2]float64 // the highest peak with its margin, in this peakPeriod and in the one before
	periodStart time.Time
}

// Add takes a measurement and the limit that it was made under, which is 0 if there was none.
//
// Only memory that is rising beyond its recent peaks is a risk. The risk is imminent if the memory is near the limit, or if it is above
// half of the limit and its steady growth will reach the limit within RaiseHorizon. It is approaching if the latest rate would reach the
// limit within four times that.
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
	// Start a new period, which forgets the peak of the period before the last.
	if at.Sub(t.periodStart) > peakPeriod {
		t.recentPeaks, t.periodStart = [2]float64{0, t.recentPeaks[0]}, at
	}
	// The memory has fallen, so the previous measurement was a peak. Its margin is at most as large as the fall.
	if fall := before.memory - memory; fall > 0 {
		t.recentPeaks[0] = max(t.recentPeaks[0], before.memory+min(fall, peakMargin*limit))
	}
	if t.rate <= 0 || memory <= max(t.recentPeaks[0], t.recentPeaks[1]) {
		return RiskNone
	}

	isNear := memory > nearLimit*limit && memory-before.base >= minRise*limit
	// A single jump is no trend: the previous interval must have grown at more than a quarter of the present rate.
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
