package recommender

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

const (
	minCoverage = 0.9   // of the slots of all replicas
	recentSlots = 18    // in which no replica may be silent for more than one slot
	leastMemory = 0.001 // of its size; a service that seems to use less is measured in KiB or MiB

	newServiceCPU    = 24 * time.Hour // until CPU may be lowered
	newServiceMemory = 3 * 24 * time.Hour
)

// untilMeasured says what ends a hold for missing data.
const untilMeasured = "; it waits until all replicas have reported usage for the last 3 hours, and for 90 % of the last 8 days"

const notInBytes = "it seems to use nearly no memory; samples must be in bytes"

// isGap reports whether a hold is only for gaps in the usage, which leave enough to estimate from. Without a whole series, such as
// that of the page cache, or in the wrong unit, an estimate would be too low.
func isGap(hold Reason) bool {
	return hold.Code == reason.MissingData && strings.HasSuffix(hold.Message, untilMeasured) && !strings.Contains(hold.Message, notInBytes)
}

// missingData keeps a service from falling while a part of its usage is not known. A silent replica is not an idle one.
func missingData(f *facts) (floors []Floor) {
	for _, r := range size.Resources {
		if !f.ruleSizes(r) {
			continue
		}
		if missing := f.history.missingFor(r); missing != "" {
			floors = append(floors, f.hold(r, Reason{reason.MissingData, missing}, time.Time{}))
		}
	}
	return floors
}

// noteGaps adds what the source of the usage has lacked within a day. Another source may report the size and the labels, and lack nothing.
func (h *History) noteGaps() {
	lacks := func(kind TroubleKind) bool { return len(h.troubleOf(kind, h.Now.Add(-day), h.Now)) > 0 }
	h.Pods.CacheMayBeShared = h.Pods.CacheMayBeShared || lacks(TroubleSharedUnknown)
	if lacks(TroubleThrottlingUnknown) && !h.Pods.PinnedCores && !h.unlimited(size.CPU) {
		h.MissingSeries[size.CPU] = cmp.Or(h.MissingSeries[size.CPU], "container_cpu_cfs_throttled_periods_total")
	}
}

// missingFor says which missing data forbid scaling a resource down, and until when. Replicas depend on both CPU and memory.
func (h *History) missingFor(r size.Resource) string {
	if r == size.Replicas {
		return cmp.Or(h.missingFor(size.CPU), h.missingFor(size.Memory))
	}
	if table := h.MissingTables[r]; table != "" {
		return fmt.Sprintf("the ClickHouse table %s cannot be used; it waits until that is repaired, as tidemark status describes", table)
	}
	if series := h.MissingSeries[r]; series != "" {
		return fmt.Sprintf("its source lacks the data of %.200q; it waits until that arrives", series)
	}
	if missing := h.missing(r); missing != "" {
		return missing + untilMeasured
	}
	return ""
}

// missing says which part of the use of CPU or memory is not known, if it is too much to lower anything.
func (h *History) missing(r size.Resource) string {
	slots := complete(h.Since(h.Now.Add(-Window)), h.Now)
	if len(slots) == 0 {
		if r == size.Memory && h.memoryPeakInWindow > 0 && h.Asleep && h.sleepBefore(h.Now).Before(h.Now.Add(-Window)) {
			return ""
		}
		return "no usage data in the last 8 days"
	}
	c := h.coverage(r, slots)
	newest := time.Unix(slots[len(slots)-1].Start+slotSeconds, 0)
	switch {
	case c.expected == 0:
		return "no usage data since it started"
	case c.silent > 1 && h.Now.Sub(newest) > 2*SlotLength: // nobody measures, or a clock is wrong
		return "its newest samples are from " + Date(newest)
	case c.silent > 1:
		return fmt.Sprintf("%s usage of %d of %d replicas seen in the last 3 hours, in a gap of about %d minutes from %s on",
			r, c.fewest, c.replicas, int64(c.silent)*slotSeconds/60, Date(time.Unix(c.firstSilent, 0)))
	case c.seen < minCoverage*c.expected:
		return fmt.Sprintf("only %.0f %% of its %s usage in the last %s is known", 100*c.seen/c.expected, r, h.DescribeWindow(Window))
	case h.isPlaceholder(): // It really uses nearly nothing.
		return ""
	case r == size.Memory && float64(h.memoryPeakInWindow) < leastMemory*float64(h.Current.MemoryBytes):
		return notInBytes
	default:
		return ""
	}
}

// coverage is how much is known of the use of CPU or memory.
type coverage struct {
	expected, seen   float64 // slots in which the service ran; a part of its replicas counts as that part of a slot
	silent           int     // slots of the last 3 hours in which a replica was not seen
	firstSilent      int64   // the start of the first of them
	fewest, replicas int64   // seen in the worst of them, and there
}

// coverage compares the replicas that were seen with those that there were, also in the gaps between the slots.
func (h *History) coverage(r size.Resource, known []Slot) (c coverage) {
	recent := h.Now.Unix() - (recentSlots+1)*slotSeconds
	for _, slots := range [][]Slot{known, gaps(known, h.Now)} {
		for past, slots := range h.stretches(slots) {
			if !past.settled {
				continue
			}
			if past.fewestReplicas == 0 && (h.Current.Replicas > 0 || h.Asleep) { // without pods, nothing is missing
				c.addWhatIsSeen(r, slots)
				continue
			}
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

// addWhatIsSeen counts the slots that have usage. A short job may run in no slot from beginning to end.
func (c *coverage) addWhatIsSeen(r size.Resource, slots []Slot) {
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
	if (now.Unix()-next)/slotSeconds == int64(len(slots)) { // as nearly always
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

// newService keeps a service from falling until its habits are known. A memory window of more than 8 days is there for rare peaks,
// so the history has to cover it.
func newService(f *facts) (floors []Floor) {
	h := f.history
	wait, recreated := [2]time.Duration{newServiceCPU, newServiceMemory}, h.recreated()
	if h.limitProtects { // The limit stays for the peaks that have not been seen yet.
		wait[size.Memory] = h.requestWindow()
	} else if window := h.evidenceWindow(size.Memory); window > Window {
		wait[size.Memory] = window - 2*24*time.Hour // the oldest days may have expired, or be known only by their peaks
	}
	for _, r := range []size.Resource{size.CPU, size.Memory} {
		until, untilOwn := h.knownSince(h.evidenceWindow(r)).Add(wait[r]), recreated.Add(wait[r])
		switch {
		case !f.ruleSizes(r):
		case h.Now.Before(untilOwn) && h.differsFromPredecessor(recreated):
			message := "its workload was created again on " + Date(recreated) + "; it waits until its usage agrees with that of the earlier one, or until " +
				Date(f.earliestScaleDown(r, untilOwn))
			floors = append(floors, f.holdLasting(r, Reason{reason.NewService, message}, untilOwn))
		case h.Now.Before(until):
			floors = append(floors, f.holdLasting(r, Reason{reason.NewService, f.tooNew(r, until)}, until))
		}
	}
	return floors
}

// knownSince returns when the usage in a window begins, or the zero time without any. A job that runs at least once in each window
// is known since its run before that.
func (h *History) knownSince(window time.Duration) time.Time {
	first := h.firstUsage(h.Now.Add(-window))
	if slept := h.sleepBefore(first); first.Sub(slept) <= window {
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

// sleepBefore returns when the service last lost all its replicas before the given time, or the zero time.
func (h *History) sleepBefore(before time.Time) (slept time.Time) {
	for i := 1; i < len(h.Changes) && h.Changes[i].Time.Before(before); i++ {
		if h.Changes[i].Size.Replicas == 0 && h.Changes[i-1].Size.Replicas > 0 {
			slept = h.Changes[i].Time
		}
	}
	return slept
}

// asleep gives no replicas to a service that has none: whoever scaled it to zero also wakes it.
func asleep(d *draft) {
	if d.history.Asleep {
		if d.Need.Replicas != 0 {
			d.setNeed(size.Replicas, 0, "it is asleep, so it gets no replicas")
		}
		d.remarks = append(d.remarks, Reason{reason.Asleep, "it has no replicas at the moment; CPU and memory are for its next ones"})
	}
}

func (f *facts) tooNew(r size.Resource, until time.Time) string {
	return "the service is new and has too little history; it waits until " + Date(f.earliestScaleDown(r, until))
}

// unknownUsage lets no maximum scale a service down while nobody can tell what that would do.
func unknownUsage(d *draft, r size.Resource) Reason {
	if r == size.Memory || d.raises(r) || d.Recommended.Get(r) >= d.Need.Get(r) {
		return Reason{}
	}
	if missing := d.history.missingFor(r); missing != "" {
		return Reason{reason.MissingData, fmt.Sprintf("no scale-down of %s to the policy's maximum: %s", r, missing)}
	}
	if until := d.history.knownSince(Window).Add(newServiceCPU); r == size.CPU && d.history.Now.Before(until) {
		return Reason{reason.NewService, "no scale-down of CPU to the policy's maximum: " + d.tooNew(r, until)}
	}
	return Reason{}
}

// unlikelyUse keeps a fleet from growing to its maximum when its use is suddenly reported in another unit, such as millicores.
func unlikelyUse(d *draft, r size.Resource) Reason {
	has, need := d.history.capacity(r), d.Need.Get(r)
	if r == size.Memory && d.raises(r) { // A cap may have cut the need to a likely one.
		need = max(need, d.rule.Size.MemoryBytes, d.history.MemoryPeak(d.history.Now.Add(-d.history.requestWindow())))
	}
	if r == size.CPU { // Floors of CPU count from its size, and not from its usage.
		need = d.rule.Size.CPUMillis
	}
	cpu := r == size.CPU && need >= max(16_000, 10*has)
	memory := r == size.Memory && need >= max(64<<30, 100*has)
	if !cpu && !memory || has == 0 || d.rule.Advised {
		return Reason{}
	}
	return Reason{reason.UnlikelyUse, fmt.Sprintf("it has %s and seems to need %s; samples must be in cores and bytes. "+
		"It waits until they are corrected or 8 days old, or until you set a larger size", Amount(r, has), Amount(r, need))}
}
