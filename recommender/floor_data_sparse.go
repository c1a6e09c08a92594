package recommender

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/text/phrase"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file forbids a scale-down of a service that has been known for days, but has hardly been measured. Three days of a Deployment are
// thousands of samples. Three days of a nightly job, or of a workload that is mostly scaled to zero, can be three samples.
//
// The end of the file is about a related case: a workload that was deleted and created again, whose history may be that of another program.
//
// A hold is a floor (a lower bound for the size) at the current size. A slot is ten minutes of usage. History.Changes lists the sizes that
// the service has had, oldest first.

const (
	// minRun is the shortest run that counts. A job's schedule and the scrapes repeat with a fixed offset from each other, so the few
	// samples of a shorter run would miss the same peak every time.
	minRun = 3 * time.Minute
	// minRunning is for how long, in total, a service must have been measured in runs that count.
	minRunning = 30 * time.Minute
)

// untilSeen ends the message of a hold from barelySeen, and says what the hold waits for.
const untilSeen = ", so its peak may have been missed; it waits for 30 minutes of whole runs that last 3 minutes or more"

// barelySeen forbids a scale-down of a service that runs only at times, until enough of its runs have been measured.
func barelySeen(f *facts) (floors []Floor) {
	h := f.history
	for _, r := range []size.Resource{size.CPU, size.Memory} {
		if !f.ruleSizes(r) {
			continue
		}
		if little := h.describeTooFewRuns(r); little != "" {
			floor := f.holdLasting(r, Reason{reason.NewService, little + untilSeen}, time.Time{})
			floor.lack = lacksRuns
			floors = append(floors, floor)
		}
	}
	return floors
}

// describeTooFewRuns says for how short a time the usage of a resource was measured. It returns "" if that time is long enough.
func (h *History) describeTooFewRuns(r size.Resource) string {
	if h.Pods.BriefRuns {
		return "its runs are so short that each has at most three samples"
	}
	if !slices.ContainsFunc(h.Changes, func(c Change) bool { return c.Size.Replicas == 0 }) {
		return "" // The service has always been running.
	}
	since := h.Now.Add(-h.evidenceWindow(r))
	var allMeasured, counted time.Duration
	measuredRuns := 0
	for _, run := range h.runsSince(since) {
		measured := h.measuredIn(run, r)
		if measured == 0 {
			continue
		}
		allMeasured, measuredRuns = allMeasured+measured, measuredRuns+1
		// The peak of a job may be at any point of its run. So a run counts only if it is complete and at least half of it was measured, or
		// if a whole day of it was measured.
		length := run.end.Sub(run.start)
		if measured >= day || (run.isWhole && length >= minRun && measured >= length/2) {
			counted += measured
		}
	}
	if measuredRuns == 0 || counted >= minRunning { // A service without any usage is left to missingData.
		return ""
	}
	seen := fmt.Sprintf("%s in %s", phrase.Count(int(allMeasured.Round(time.Minute).Minutes()), "minute"), phrase.Count(measuredRuns, "run"))
	if allMeasured >= minRunning {
		return "it was seen running for " + seen + ", but too little of that is from whole runs"
	}
	return "it was seen running for only " + seen
}

// evidenceWindow returns how far back the usage of a resource is known.
func (h *History) evidenceWindow(r size.Resource) time.Duration {
	if r == size.Memory {
		return max(Window, h.traits.MemoryWindow)
	}
	return Window
}

// run is a period in which a service had replicas without interruption.
type run struct {
	start, end time.Time
	isWhole    bool // the history has both its beginning and its end
}

// runsSince returns the runs that have not ended before a time, oldest first.
func (h *History) runsSince(since time.Time) (runs []run) {
	start := -1 // the index of the change that began the current run, or -1 between runs
	for i := range h.Changes {
		switch change := &h.Changes[i]; {
		case change.Size.Replicas > 0 && start < 0:
			start = i
		case change.Size.Replicas == 0 && start >= 0:
			if change.Time.After(since) {
				// A run that begins with the first known change may really have begun earlier.
				runs = append(runs, run{start: h.Changes[start].Time, end: change.Time, isWhole: start > 0})
			}
			start = -1
		}
	}
	if start >= 0 {
		runs = append(runs, run{start: h.Changes[start].Time, end: h.Now})
	}
	return runs
}

// measuredIn returns how much of a run lies in slots (ten minutes each) that have usage data for a resource.
func (h *History) measuredIn(run run, r size.Resource) time.Duration {
	start, end := run.start.Unix(), run.end.Unix()
	older := slotsFrom(h.OlderUsage, start-slotSeconds+1)
	// Only the daily peaks are kept of usage that is older than 8 days, so one such slot has to stand for the whole run.
	if r == size.Memory && len(older) > 0 && older[0].Start < end {
		return run.end.Sub(run.start)
	}
	var seconds int64
	slots := slotsFrom(h.Usage, start-slotSeconds+1)
	for i := 0; i < len(slots) && slots[i].Start < end; i++ {
		if slots[i].replicas(r) > 0 {
			seconds += min(end, slots[i].Start+slotSeconds) - max(start, slots[i].Start)
		}
	}
	return time.Duration(seconds) * time.Second
}

// A workload that has replaced another of the same name may use the history of that one once it has shown a similar usage: for agreeSlots
// slots (an hour), and within agreeFactor of the earlier range.
const (
	agreeSlots     = 6
	agreeFactor    = 1.25
	agreeCPUMillis = 50 // further tolerance for CPU, because small amounts vary by more than the factor
)

// recreatedAt returns when the service's workload was last created again after a deletion, or the zero time. In the history, a deletion is
// a change to the zero size. A workload that is only scaled to zero keeps its CPU and memory. A source may also report the time, in
// Pods.Recreated, and the later of the two counts.
func (h *History) recreatedAt() time.Time {
	for i := len(h.Changes) - 1; i > 0 && h.Changes[i].Time.After(h.Pods.Recreated); i-- {
		if h.Changes[i-1].Size == (size.Size{}) {
			return h.Changes[i].Time
		}
	}
	return h.Pods.Recreated
}

// differsFromPredecessor reports whether the service has usage from before its workload was created, and the new workload has not yet shown
// a similar usage. The earlier usage may then be that of another program.
func (h *History) differsFromPredecessor(created time.Time) bool {
	before, after := completeSlots(h.Usage, created), completeSlots(h.Since(created), h.Now)
	if len(before) == 0 {
		return false
	}
	return !hasSimilarUsage(before, after, size.CPU) || !hasSimilarUsage(before, after, size.Memory)
}

// hasSimilarUsage reports whether the median usage of a resource in the later slots is within the usual range of the earlier slots.
func hasSimilarUsage(before, after []Slot, r size.Resource) bool {
	earlier, own := usageIn(before, r), usageIn(after, r)
	if len(earlier) == 0 {
		return true
	}
	if len(own) < agreeSlots {
		return false
	}
	var slack int64
	if r == size.CPU {
		slack = agreeCPUMillis
	}
	median := Percentile(own, 0.5)
	return times(agreeFactor, median)+slack >= Percentile(earlier, 0.05) && median <= times(agreeFactor, Percentile(earlier, 0.95))+slack
}

// usageIn returns the usage of CPU or memory in those slots that have it.
func usageIn(slots []Slot, r size.Resource) (use []int64) {
	for i := range slots {
		if slot := &slots[i]; slot.replicas(r) > 0 {
			use = append(use, [...]int64{size.CPU: slot.CPUMillis, size.Memory: slot.MemoryBytes}[r])
		}
	}
	return use
}
