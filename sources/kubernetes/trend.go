package kubernetes

import "time"

const (
	// horizon is how long after a measurement a raise may come if it waits for the next one: cAdvisor measures every 10 to 20
	// seconds and at times 30, and a scrape and a resize follow.
	horizon = 45 * time.Second
	// Measurements in a container's first seconds are ignored, and none is extrapolated in its first minute.
	startUp, warmUp = 15 * time.Second, time.Minute
	// crestPeriod is how long a peak is remembered at least.
	crestPeriod = 30 * time.Minute

	// Shares of the limit.
	nearLimit   = 0.9
	minRise     = 0.01
	crestMargin = 0.05
)

// outlook is how soon a container will run out of memory.
type outlook int

const (
	calm outlook = iota
	approaching
	imminent
)

// trend follows the memory of one run of a container.
type trend struct {
	started time.Time

	time   time.Time // of the last measurement
	memory float64
	rate   float64 // in bytes per second, up to the last measurement
	base   float64 // what a rise near the limit is measured from, so that a slow leak adds up

	// Memory that has fallen from a level, as after a garbage collection, is not rising until it clearly passes that level.
	crests     [2]float64 // of this period and the one before
	crestSince time.Time
}

// add takes a measurement and the limit that it was made under, which is 0 if there was none.
func (t *trend) add(at time.Time, memoryBytes, limitBytes int64) outlook {
	if at.Sub(t.started) < startUp {
		return calm
	}
	memory, limit := float64(memoryBytes), float64(limitBytes)
	before := *t
	t.time, t.memory = at, memory
	if limit == 0 || at.Sub(before.time) > maxGap {
		t.rate, t.base = 0, memory
		return calm
	}
	t.rate = (memory - before.memory) / at.Sub(before.time).Seconds()
	if memory <= nearLimit*limit || memory < t.base {
		t.base = memory
	}
	if at.Sub(t.crestSince) > crestPeriod {
		t.crests, t.crestSince = [2]float64{0, t.crests[0]}, at
	}
	if fall := before.memory - memory; fall > 0 {
		t.crests[0] = max(t.crests[0], before.memory+min(fall, crestMargin*limit))
	}
	if t.rate <= 0 || memory <= max(t.crests[0], t.crests[1]) {
		return calm
	}

	isNear := memory > nearLimit*limit && memory-before.base >= minRise*limit
	isSteady := at.Sub(t.started) >= warmUp && before.rate > t.rate/4
	steadyRate := min(t.rate, (t.rate+before.rate)/2)
	switch {
	case isNear, isSteady && memory > limit/2 && memory+steadyRate*horizon.Seconds() >= limit:
		t.base = memory
		return imminent
	case memory+t.rate*4*horizon.Seconds() >= limit:
		return approaching
	default:
		return calm
	}
}
