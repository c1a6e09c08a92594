package recommender

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file decides at which amount each signal counts. A signal is an event that shows a shortage, such as an OOM kill. It names an amount,
// normally the limit that the replica has hit, but some sources send something else there. The amounts are corrected once, before any rule
// or floor reads them. The capacity is the limit, or the request if no limit is known.

// resolveSignals replaces the amount in each signal and incident by the one that counts, and drops the signals of CPU that cannot be true.
func (h *History) resolveSignals() {
	resolve := func(reported []Signal) []Signal {
		resolved := slices.Clone(reported)
		for i, signal := range reported {
			resolved[i].MemoryBytes, resolved[i].reportedBytes = h.MemoryAt(signal), signal.MemoryBytes
		}
		return resolved
	}
	h.Signals, h.NearLimit = resolve(h.Signals), resolve(h.NearLimit)
	if len(h.Incidents) == 0 {
		return
	}
	// A signal that names far more CPU than the service has ever had is probably in the wrong unit.
	mostCPU := maxGrowth * h.highestCapacity(size.CPU)
	drop(&h.Incidents, func(t Incident) bool { return t.Kind.IsCPU() && t.CPUMillis > mostCPU })
	for i := range h.Incidents { // drop has made a copy.
		switch incident := &h.Incidents[i]; incident.Kind {
		case IncidentThrashing:
			incident.MemoryBytes = h.MemoryAt(incident.signal())
		case IncidentEviction:
			incident.MemoryBytes, incident.reportedBytes = h.usageAtEviction(*incident), incident.MemoryBytes
		}
	}
}

// usageAtEviction returns the memory usage that an eviction reports, but at most the limit and eight times the request of that time.
// Otherwise one wrong sample could ask for a whole node, or raise the request to each new limit in turn.
func (h *History) usageAtEviction(eviction Incident) int64 {
	// A request or a limit of 0 is not set, and so bounds nothing.
	sizeThen := h.changeAt(eviction.Time)
	return min(eviction.MemoryBytes, cmp.Or(maxGrowth*sizeThen.Size.MemoryBytes, uncapped), cmp.Or(sizeThen.Limits.MemoryBytes, uncapped))
}

const (
	leastLimit  = 1 << 20          // a smaller value in a signal cannot be a memory limit
	rolloutTime = 15 * time.Minute // for how long after a change some replicas may still have the previous size
)

// MemoryAt returns the memory that a replica could use when it sent a signal: its limit if that is known, and otherwise its request. It is
// for signals as their sources have reported them. Those that a rule gets have this amount already.
//
// The signal itself names an amount, but some exporters send something else there, such as the usage. So there are three cases:
//  1. The amount matches a size in the service's history, and is believed. But if the service got that limit only after the signal, the
//     signal counts at no more than the limit of its own time.
//  2. The amount matches no size, but a replica can plausibly have had it. It is believed too.
//  3. Otherwise MemoryAt returns the smallest size of the 15 minutes before the signal, because replicas do not all get a new size at once.
func (h *History) MemoryAt(signal Signal) int64 {
	// The loop returns if the amount matches a size that the service has had. Otherwise it finds the smallest capacity in the 15 minutes
	// before the signal, and the recorded limit at the time of the signal.
	smallest, limitAtSignal := int64(math.MaxInt64), int64(0)
	for i, change := range h.Changes {
		capacity := change.capacity(size.Memory)
		if nearly(signal.MemoryBytes, capacity) {
			if change.Limits.Known && limitAtSignal > 0 && change.Time.Unix() > signal.Time.Unix() { // Kills are dated in whole seconds.
				return min(signal.MemoryBytes, limitAtSignal)
			}
			return signal.MemoryBytes
		}
		isLater := i > 0 && change.Time.After(signal.Time)
		wasReplaced := i+1 < len(h.Changes) && h.Changes[i+1].Time.Before(signal.Time.Add(-rolloutTime))
		if capacity > 0 && !isLater && !wasReplaced {
			smallest = min(smallest, capacity)
		}
		if !isLater {
			limitAtSignal = change.Limits.MemoryBytes
		}
	}
	if smallest == math.MaxInt64 { // The service's size at the time of the signal is unknown.
		smallest = h.capacity(size.Memory)
	}
	// The amount matches no recorded size. Without known limits, it is believed if it is above the smallest size, but at most twice that.
	isPlausible := smallest == 0 || (signal.MemoryBytes > smallest && signal.MemoryBytes <= 2*smallest)
	// A size is recorded only when all replicas have it, so one replica may be several raises ahead of the recorded size.
	if h.Limits.Known {
		most := maxGrowth * smallest
		// A canary gets all the raises alone, and a limit that is above its request may end a little beyond the cap.
		if len(h.Releases) > 1 {
			most = max(most, 2*maxGrowth*limitAtSignal)
		}
		switch {
		case signal.MemoryBytes < leastLimit:
			isPlausible = false
		case smallest == 0: // There is no size to compare with.
			isPlausible = true
		default:
			isPlausible = signal.MemoryBytes <= most && h.mayHaveHad(signal.MemoryBytes, signal.Time)
		}
	}
	if isPlausible {
		return signal.MemoryBytes
	}
	return smallest
}

// mayHaveHad reports whether a replica can have had so much memory at a time: by then the service had that much, or a target (the size that
// Tidemark publishes to be applied) had that limit. If the limits of past targets are unknown, any amount is possible.
func (h *History) mayHaveHad(memory int64, at time.Time) bool {
	covers := func(since time.Time, bytes int64) bool {
		return since.Before(at.Add(resizeTime)) && (memory <= bytes || nearly(memory, bytes))
	}
	return !h.TargetLimitsKnown || slices.ContainsFunc(h.TargetLimits, func(o TargetLimit) bool { return covers(o.Time, o.MemoryBytes) }) ||
		slices.ContainsFunc(h.Changes, func(c Change) bool { return covers(c.Time, c.capacity(size.Memory)) })
}
