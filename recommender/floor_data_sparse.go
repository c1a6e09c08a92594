package recommender

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/internal/text/phrase"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Three days of a Deployment are thousands of samples. Three days of a nightly job, or of a workload that sleeps, can be three.
const (
	// minRun is the shortest run that counts. A schedule and the scrapes keep their distance, so the few samples of a shorter run
	// miss the same peak every time.
	minRun = 3 * time.Minute
	// minRunning is how long a service must have been measured in such runs.
	minRunning = 30 * time.Minute
)

// untilSeen says what ends a hold for too little running.
const untilSeen = ", so its peak may have been missed; it waits for 30 minutes of whole runs that last 3 minutes or more"

// IsBarelySeen reports whether a hold is for too little running, which leaves nothing to estimate from.
func IsBarelySeen(hold Reason) bool { return strings.HasSuffix(hold.Message, untilSeen) }

// barelySeen keeps a service that runs only at times from falling until enough of its running has been measured.
func barelySeen(f *facts) (floors []Floor) {
	h := f.history
	for _, r := range []size.Resource{size.CPU, size.Memory} {
		if !f.ruleSizes(r) {
			continue
		}
		if little := h.tooLittleSeen(r); little != "" {
			floors = append(floors, f.holdLasting(r, Reason{reason.NewService, little + untilSeen}, time.Time{}))
		}
	}
	return floors
}

// tooLittleSeen says how little of its running a resource was measured in, or returns "" if that is enough.
func (h *History) tooLittleSeen(r size.Resource) string {
	if h.Pods.BriefRuns {
		return "its runs are so short that each has at most three samples"
	}
	if !slices.ContainsFunc(h.Changes, func(c Change) bool { return c.Size.Replicas == 0 }) {
		return ""
	}
	since := h.Now.Add(-h.evidenceWindow(r))
	var all, counted time.Duration
	count := 0
	for _, run := range h.runsSince(since) {
		measured := h.measuredIn(run, r)
		if measured == 0 {
			continue
		}
		all, count = all+measured, count+1
		// The peak of a job may be at any point of its run, so a part says little, unless that is a whole day.
		length := run.end.Sub(run.start)
		if measured >= day || (run.isWhole && length >= minRun && measured >= length/2) {
			counted += measured
		}
	}
	if count == 0 || counted >= minRunning { // Without any usage, the data is missing.
		return ""
	}
	seen := fmt.Sprintf("%s in %s", phrase.Count(int(all.Round(time.Minute).Minutes()), "minute"), phrase.Count(count, "run"))
	if all >= minRunning {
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

// run is a time in which a service had replicas.
type run struct {
	start, end time.Time
	isWhole    bool // it has ended, and the service was known before it began
}

// runsSince returns the runs that have not ended before a time, oldest first.
func (h *History) runsSince(since time.Time) (runs []run) {
	start := -1
	for i := range h.Changes {
		switch change := &h.Changes[i]; {
		case change.Size.Replicas > 0 && start < 0:
			start = i
		case change.Size.Replicas == 0 && start >= 0:
			if change.Time.After(since) {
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

// measuredIn returns how much of a run lies in slots with the usage of a resource.
func (h *History) measuredIn(run run, r size.Resource) time.Duration {
	start, end := run.start.Unix(), run.end.Unix()
	older := slotsFrom(h.OlderUsage, start-slotSeconds+1)
	if r == size.Memory && len(older) > 0 && older[0].Start < end { // Of older days, only the peaks are known.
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

// A workload that has replaced another of its name agrees with that one's history if an hour of its usage is within these bounds.
const (
	agreeSlots     = 6
	agreeFactor    = 1.25
	agreeCPUMillis = 50 // Small amounts of CPU vary by more than the factor.
)

// recreated returns when the service last got a new workload, or the zero time. A deletion leaves no size at all, unlike sleep.
func (h *History) recreated() time.Time {
	for i := len(h.Changes) - 1; i > 0 && h.Changes[i].Time.After(h.Pods.Recreated); i-- {
		if h.Changes[i-1].Size == (size.Size{}) {
			return h.Changes[i].Time
		}
	}
	return h.Pods.Recreated
}

// differsFromPredecessor reports whether the service has usage from before its workload was created, which may be that of another program.
func (h *History) differsFromPredecessor(created time.Time) bool {
	before, after := complete(h.Usage, created), complete(h.Since(created), h.Now)
	if len(before) == 0 {
		return false
	}
	return !agrees(before, after, size.CPU) || !agrees(before, after, size.Memory)
}

// agrees reports whether the median usage of a resource in some slots is one that earlier slots commonly had.
func agrees(before, after []Slot, r size.Resource) bool {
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
