package recommender

import (
	"cmp"
	"fmt"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file keeps a service from being resized on usage data that cannot be trusted. If metrics arrive for only two of three replicas, for
// example, the third may be the busiest one, and a scale-down could hurt it. The same holds for a service that is too new to have shown its
// peaks, and for samples in the wrong unit.
//
// Two functions return holds, which are floors (minimums) at the current size. A hold forbids a scale-down and allows a scale-up.
//   - missingData holds while a metric is missing or the usage has gaps. The type coverage measures the gaps.
//   - newService holds CPU for the first day, and memory normally for the first three days.
//
// Two others are guardrails, which are checked after a size has been recommended, and can stop the change to it.
//   - unknownUsage stops a scale-down that the policy's maximum would force in spite of those holds.
//   - implausibleUsage stops a huge raise that probably comes from samples in the wrong unit.
//
// A slot is ten minutes of usage, and Window is the last 8 days. A service is asleep while it is scaled to zero replicas. A source is a
// program that reports usage or sizes.

const (
	// minCoverage is the share of the slots of all replicas that must have usage data.
	minCoverage = 0.9
	// recentSlots is three hours. At most one of that many latest slots may lack the data of a replica.
	recentSlots = 18
	// A service that seems to use less than this share of its memory request is probably measured in KiB or MiB instead of bytes.
	leastMemoryShare = 0.001

	// These say for how long a new service has to be measured before its CPU and its memory may be scaled down.
	newServiceCPU    = 24 * time.Hour
	newServiceMemory = 3 * 24 * time.Hour
)

// untilMeasured says what ends a hold for missing data.
const untilMeasured = "; it waits until all replicas have reported usage for the last 3 hours, and for 90 % of the last 8 days"

// dataLack says which data a hold waits for.
type dataLack int

const (
	lacksNothing dataLack = iota
	lacksSlots            // the usage has gaps, and the remaining slots are enough to estimate a size
	lacksSeries           // a whole series is missing or in the wrong unit, so an estimate would be too low
	lacksRuns             // too few runs of the service were measured, even for an estimate
)

// missingData forbids a scale-down while a part of the service's usage is unknown. A replica that reports nothing need not be idle.
func missingData(f *facts) (floors []Floor) {
	for _, r := range size.Resources {
		if !f.ruleSizes(r) {
			continue
		}
		if missing, lack := f.history.describeMissingData(r); lack != lacksNothing {
			floor := f.hold(r, Reason{reason.MissingData, missing}, time.Time{})
			floor.lack = lack
			floors = append(floors, floor)
		}
	}
	return floors
}

// noteMissingSeries marks metrics as missing in the history. The source of the usage sends an incident when it cannot see shared memory or
// throttling, and such an incident counts for a day. The history's own fields may not say so, because they are filled from the service's
// size and labels, which can come from another source that lacks nothing.
func (h *History) noteMissingSeries() {
	lacks := func(kind IncidentKind) bool { return len(h.incidentsOf(kind, h.Now.Add(-day), h.Now)) > 0 }
	h.Pods.CacheMayBeShared = h.Pods.CacheMayBeShared || lacks(IncidentSharedUnknown)
	// Throttling does not matter for a container that has exclusive cores or no CPU limit.
	if lacks(IncidentThrottlingUnknown) && !h.Pods.PinnedCores && !h.unlimited(size.CPU) {
		h.MissingSeries[size.CPU] = cmp.Or(h.MissingSeries[size.CPU], "container_cpu_cfs_throttled_periods_total")
	}
}

// describeMissingData says which missing data forbid scaling a resource down, and until when. Replicas depend on both CPU and memory.
func (h *History) describeMissingData(r size.Resource) (string, dataLack) {
	if r == size.Replicas {
		if missing, lack := h.describeMissingData(size.CPU); lack != lacksNothing {
			return missing, lack
		}
		return h.describeMissingData(size.Memory)
	}
	if table := h.MissingTables[r]; table != "" {
		return fmt.Sprintf("the ClickHouse table %s cannot be used; it waits until that is repaired, as tidemark status describes", table), lacksSeries
	}
	if series := h.MissingSeries[r]; series != "" {
		return fmt.Sprintf("its source lacks the data of %.200q; it waits until that arrives", series), lacksSeries
	}
	if gaps := h.describeMissingUsage(r); gaps != "" {
		return gaps + untilMeasured, lacksSlots
	}
	if r == size.Memory && h.usesNearlyNoMemory() {
		return "it seems to use nearly no memory; samples must be in bytes" + untilMeasured, lacksSeries
	}
	return "", lacksNothing
}

// usesNearlyNoMemory reports whether the memory usage is too low to be in bytes. Pods that only reserve capacity really use
// nearly none.
func (h *History) usesNearlyNoMemory() bool {
	isLow := float64(h.memoryPeakInWindow) < leastMemoryShare*float64(h.Current.MemoryBytes)
	return isLow && !h.isPlaceholder()
}

// describeMissingUsage says which part of the usage of CPU or memory is unknown. It returns "" if enough is known for a scale-down.
func (h *History) describeMissingUsage(r size.Resource) string {
	slots := completeSlots(h.Since(h.Now.Add(-Window)), h.Now)
	if len(slots) == 0 {
		hasOlderPeak := r == size.Memory && h.memoryPeakInWindow > 0
		if hasOlderPeak && h.Asleep && h.lastSleepBefore(h.Now).Before(h.Now.Add(-Window)) {
			return "" // The service has slept for all 8 days, and a longer memory window still has its last run.
		}
		return "no usage data in the last 8 days"
	}
	c := h.coverage(r, slots)
	newest := time.Unix(slots[len(slots)-1].Start+slotSeconds, 0)
	switch {
	case c.expected == 0:
		return "no usage data since it started"
	case c.silent > 1 && h.Now.Sub(newest) > 2*SlotLength: // Nothing measures the service any more, or a clock is wrong.
		return "its newest samples are from " + Date(newest)
	case c.silent > 1:
		return fmt.Sprintf("%s usage of %d of %d replicas seen in the last 3 hours, in a gap of about %d minutes from %s on",
			r, c.fewest, c.replicas, int64(c.silent)*slotSeconds/60, Date(time.Unix(c.firstSilent, 0)))
	case c.seen < minCoverage*c.expected:
		return fmt.Sprintf("only %.0f %% of its %s usage in the last %s is known", 100*c.seen/c.expected, r, h.DescribeWindow(Window))
	default:
		return ""
	}
}

// coverage says how much of the usage of CPU or memory is known.
type coverage struct {
	// expected counts the slots in which the service ran, and seen those with data. A slot with data of half of the replicas counts half.
	expected, seen   float64
	silent           int   // how many slots of the last 3 hours lack the data of a replica
	firstSilent      int64 // the start of the first such slot, in Unix time
	fewest, replicas int64 // in the worst such slot: how many replicas have data, and how many ran
}

// coverage compares, for each slot, how many replicas have data with how many ran. Slots that are missing altogether count too.
func (h *History) coverage(r size.Resource, known []Slot) (c coverage) {
	recent := h.Now.Unix() - (recentSlots+1)*slotSeconds
	// slotRuns groups the slots by the state of the service at their time (past). The first 30 minutes after a start are not counted.
	for _, slots := range [][]Slot{known, gaps(known, h.Now)} {
		for past, slots := range h.slotRuns(slots) {
			if !past.isPastStartTime {
				continue
			}
			if past.fewestReplicas == 0 && (h.Current.Replicas > 0 || h.Asleep) { // Without pods, no data are expected.
				c.addMeasuredSlots(r, slots)
				continue
			}
			// Count all slots as seen, and then subtract the share of the replicas that each one lacks.
			c.expected += float64(len(slots))
			c.seen += float64(len(slots))
			replicas := max(past.fewestReplicas, 1)
			for i := range slots {
				seen := int64(slots[i].replicas(r))
				if seen >= replicas {
					continue
				}
				c.seen -= 1 - float64(seen)/float64(replicas)
				if slots[i].Start <= recent {
					continue
				}
				if c.silent == 0 || seen < c.fewest {
					c.fewest, c.replicas = seen, replicas
				}
				c.firstSilent = min(cmp.Or(c.firstSilent, slots[i].Start), slots[i].Start)
				c.silent++
			}
		}
	}
	return c
}

// addMeasuredSlots counts the slots that have usage, and ignores the others. It is for slots in which the service had no replicas for some
// of the time. They cannot all be ignored, because a short job may never run through a whole slot.
func (c *coverage) addMeasuredSlots(r size.Resource, slots []Slot) {
	for i := range slots {
		if slots[i].replicas(r) > 0 {
			c.expected++
			c.seen++
		}
	}
}

// gaps returns an empty slot for each ten minutes that are missing between the slots and since the last one.
func gaps(slots []Slot, now time.Time) []Slot {
	next := slots[0].Start
	if (now.Unix()-next)/slotSeconds == int64(len(slots)) { // No slot is missing, which is nearly always so.
		return nil
	}
	var empty []Slot
	for i := range slots {
		for ; next < slots[i].Start; next += slotSeconds {
			empty = append(empty, Slot{Start: next})
		}
		next += slotSeconds
	}
	for ; next+slotSeconds <= now.Unix(); next += slotSeconds {
		empty = append(empty, Slot{Start: next})
	}
	return empty
}

// newService forbids a scale-down until the service has been measured for long enough to show its usual peaks. A policy that looks at more
// than 8 days of memory usage does so to catch rare peaks, so the history then has to cover nearly all of that time.
func newService(f *facts) (floors []Floor) {
	h := f.history
	// wait is for how long CPU and memory have to be measured, indexed by size.Resource.
	wait, recreated := [2]time.Duration{newServiceCPU, newServiceMemory}, h.recreatedAt()
	if h.limitProtects { // Only the request would fall. The limit stays, and covers the peaks that have not been seen yet.
		wait[size.Memory] = h.requestWindow()
	} else if window := h.evidenceWindow(size.Memory); window > Window {
		// Two days less are enough, because the oldest days may have expired, or be known only by their peaks.
		wait[size.Memory] = window - 2*24*time.Hour
	}
	for _, r := range []size.Resource{size.CPU, size.Memory} {
		until, untilRecreated := h.knownSince(h.evidenceWindow(r)).Add(wait[r]), recreated.Add(wait[r])
		switch {
		case !f.ruleSizes(r):
		// The workload was deleted and created again, and its earlier usage may be that of another program.
		case h.Now.Before(untilRecreated) && h.differsFromPredecessor(recreated):
			message := "its workload was created again on " + Date(recreated) + "; it waits until its usage agrees with that of the earlier one, or until " +
				Date(f.earliestScaleDown(r, untilRecreated))
			floors = append(floors, f.holdLasting(r, Reason{reason.NewService, message}, untilRecreated))
		case h.Now.Before(until):
			floors = append(floors, f.holdLasting(r, Reason{reason.NewService, f.describeTooNew(r, until)}, until))
		}
	}
	return floors
}

// knownSince returns since when the service counts as known. That is normally when its usage data within the window begin, or the zero time
// if there are none.
//
// A weekly job needs an exception. Its only run within the window may be today's, so it would look new at each run. If its previous run
// ended at most one window before that usage, the job counts as known since the end of that run.
func (h *History) knownSince(window time.Duration) time.Time {
	first := h.firstUsage(h.Now.Add(-window))
	if slept := h.lastSleepBefore(first); first.Sub(slept) <= window {
		return slept
	}
	return first
}

// firstUsage returns the start of the first slot since the given time, or the zero time.
func (h *History) firstUsage(since time.Time) time.Time {
	for _, slots := range [][]Slot{h.OlderUsage, h.Usage} {
		if slots = slotsFrom(slots, since.Unix()); len(slots) > 0 {
			return time.Unix(slots[0].Start, 0)
		}
	}
	return time.Time{}
}

// lastSleepBefore returns when the service last lost all its replicas before the given time, or the zero time.
func (h *History) lastSleepBefore(before time.Time) (slept time.Time) {
	for i := 1; i < len(h.Changes) && h.Changes[i].Time.Before(before); i++ {
		if h.Changes[i].Size.Replicas == 0 && h.Changes[i-1].Size.Replicas > 0 {
			slept = h.Changes[i].Time
		}
	}
	return slept
}

// keepAsleep asks for no replicas for a service that has none. Whoever scaled it to zero is also the one to scale it up again.
func keepAsleep(d *draft) {
	if d.history.Asleep {
		if d.Need.Replicas != 0 {
			d.setNeed(size.Replicas, 0, "it is asleep, so it gets no replicas")
		}
		d.remarks = append(d.remarks, Reason{reason.Asleep, "it has no replicas at the moment; CPU and memory are for its next ones"})
	}
}

func (f *facts) describeTooNew(r size.Resource, until time.Time) string {
	return "the service is new and has too little history; it waits until " + Date(f.earliestScaleDown(r, until))
}

// unknownUsage is a guardrail: it returns a reason to hold a change back, or the zero Reason. A policy's maximum can cut CPU or replicas
// below what the floors ask for, and so below a hold. This guardrail stops that scale-down while data are missing or the service is new,
// because nobody can tell what it would do.
func unknownUsage(d *draft, r size.Resource) Reason {
	if r == size.Memory || d.raises(r) || d.Recommended.Get(r) >= d.Need.Get(r) {
		return Reason{}
	}
	if missing, lack := d.history.describeMissingData(r); lack != lacksNothing {
		return Reason{reason.MissingData, fmt.Sprintf("no scale-down of %s to the policy's maximum: %s", r, missing)}
	}
	if until := d.history.knownSince(Window).Add(newServiceCPU); r == size.CPU && d.history.Now.Before(until) {
		return Reason{reason.NewService, "no scale-down of CPU to the policy's maximum: " + d.describeTooNew(r, until)}
	}
	return Reason{}
}

// implausibleUsage is a guardrail that holds a change back if a service seems to need at least 16 cores and ten times its CPU, or at least
// 64 GiB and a hundred times its memory. Its usage is then probably reported in another unit, such as millicores instead of cores. Without
// this guardrail, such a mistake would raise all services to their maximum.
func implausibleUsage(d *draft, r size.Resource) Reason {
	capacity, need := d.history.capacity(r), d.Need.Get(r)
	if r == size.Memory && d.raises(r) { // A cap may have lowered the need to a plausible one, so look at the usage too.
		need = max(need, d.ruleNeed.Size.MemoryBytes, d.history.MemoryPeak(d.history.Now.Add(-d.history.requestWindow())))
	}
	if r == size.CPU { // Floors of CPU derive from the size. Only the rule's amount derives from the usage.
		need = d.ruleNeed.Size.CPUMillis
	}
	if r == size.Replicas || need < unlikelyUsage(r, capacity) {
		return Reason{}
	}
	if capacity == 0 || d.ruleNeed.Advised {
		return Reason{} // There is no size to compare with, or the amount was asked for and does not come from usage.
	}
	return Reason{reason.UnlikelyUse, fmt.Sprintf("it has %s and seems to need %s; samples must be in cores and bytes. "+
		"It waits until they are corrected or 8 days old, or until you set a larger size", Amount(r, capacity), Amount(r, need))}
}
