package recommender

import (
	"fmt"
	"slices"
	"sort"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// An OOM kill is evidence about the release that was killed. Later releases inherit its floor, because most change nothing about memory.
// Earlier ones do not, and a rollback to one of those takes the kills, the peaks and the raises of the abandoned release out of the history.

// terminationTime is how long the last replica of a release may still be killed after that is no longer reported to run.
const terminationTime = 30 * time.Second

// Release is one revision of a service's replicas, such as a ReplicaSet.
type Release struct {
	Name string
	// ShortBytes is the highest memory limit at which a replica of it has run out of memory or was about to, or else 0.
	ShortBytes int64
	// UsedBytes is the most that a replica of it has used beside another release that was short, since the load may have caused that.
	UsedBytes int64
}

// RunningReleases are the releases that have replicas from a time on, the oldest first.
type RunningReleases struct {
	Time     time.Time
	Releases []Release
}

// EarlierReleases are those that still run beside a later one which needs more memory. The zero value means that there are none.
type EarlierReleases struct {
	Names []string
	// MemoryBytes is the memory limit, or else the request, that would be recommended after a rollback to them.
	MemoryBytes int64
}

// release is all that is known of one release.
type release struct {
	Release

	order      int       // among the releases, by when they first ran
	begin, end time.Time // the end is zero while it runs
	rolledBack time.Time // zero unless it has been abandoned for an earlier release
}

// releaseLog has the releases of a service by their name.
type releaseLog map[string]*release

func newReleaseLog(h *History) releaseLog {
	log := releaseLog{}
	var ordered, running []*release
	for _, now := range h.Releases {
		for _, r := range running {
			r.end = now.Time
		}
		running = running[:0]
		newest, hasRunLately := 0, false
		for _, reported := range now.Releases {
			r := log[reported.Name]
			if r == nil {
				r = &release{Release: reported, order: len(ordered), begin: now.Time}
				log[r.Name], ordered = r, append(ordered, r)
			}
			if r.order >= newest {
				// After longer than the Window, the load may have grown, and nothing says that the earlier release would still do.
				newest, hasRunLately = r.order, now.Time.Sub(r.end) <= Window
			}
			r.ShortBytes, r.UsedBytes = max(r.ShortBytes, reported.ShortBytes), max(r.UsedBytes, reported.UsedBytes)
			r.end, r.rolledBack = time.Time{}, time.Time{}
			running = append(running, r)
		}
		for _, r := range ordered[min(newest+1, len(ordered)):] {
			if hasRunLately && r.rolledBack.IsZero() {
				r.rolledBack = now.Time
			}
		}
	}
	return log
}

// abandonedPeriod is a time whose shortages of memory are those of a release that has been rolled back.
type abandonedPeriod struct {
	*release

	from, to time.Time
	// had is the memory capacity before the release. A shortage below it comes from a scale-down, and would hit any release.
	had int64
	// othersNeed is the most that the other releases of that time were short at or have used.
	othersNeed int64
}

// findAbandonedPeriods returns the times in which an abandoned release has run alone, or beside others while it is known to have been short.
func (log releaseLog) findAbandonedPeriods(h *History) (periods []abandonedPeriod) {
	for i, now := range h.Releases[:max(0, len(h.Releases)-1)] {
		var blamed *release
		isAlone := true
		for _, reported := range now.Releases {
			r := log[reported.Name]
			isAlone = isAlone && !r.rolledBack.IsZero()
			if !r.rolledBack.IsZero() && (blamed == nil || r.ShortBytes > blamed.ShortBytes) {
				blamed = r
			}
		}
		if blamed == nil || (blamed.ShortBytes == 0 && !isAlone) {
			continue
		}
		before := h.changeAt(blamed.begin.Add(-resizeTime))
		period := abandonedPeriod{release: blamed, from: now.Time, to: h.Releases[i+1].Time, had: before.capacity(size.Memory)}
		if blamed.ShortBytes > 0 { // Its source tells whose shortages are whose, also of a pod that has just started or is terminating.
			period.from, period.to = period.from.Add(-resizeTime), period.to.Add(resizeTime)
			period.othersNeed = log.highestNeed(h.releasesBetween(period.from, period.to))
		} else if i > 0 && slices.ContainsFunc(h.Releases[i-1].Releases, log.isKept) {
			period.from = period.from.Add(terminationTime)
		}
		periods = append(periods, period)
	}
	return periods
}

func (log releaseLog) isKept(r Release) bool { return log[r.Name].rolledBack.IsZero() }

// releasesBetween returns what has run from one time to another.
func (h *History) releasesBetween(from, to time.Time) []RunningReleases {
	after := func(t time.Time) int {
		return sort.Search(len(h.Releases), func(i int) bool { return h.Releases[i].Time.After(t) })
	}
	return h.Releases[max(0, after(from)-1):after(to)]
}

// highestNeed returns the most that some releases were short at or have used. It leaves out those that have been abandoned.
func (log releaseLog) highestNeed(among []RunningReleases) (highest int64) {
	for _, now := range among {
		for _, reported := range now.Releases {
			if r := log[reported.Name]; r.rolledBack.IsZero() {
				highest = max(highest, r.ShortBytes, r.UsedBytes)
			}
		}
	}
	return highest
}

// abandonedAt returns the abandoned release that alone has needed more than a memory capacity at a time, or nil.
func (f *facts) abandonedAt(at time.Time, capacity int64) *release {
	for _, period := range f.abandoned {
		isWithin := !at.Before(period.from) && at.Before(period.to)
		isShared := capacity <= period.othersNeed || nearly(capacity, period.othersNeed)
		isAfterScaleDown := capacity < period.had && !nearly(capacity, period.had)
		if isWithin && !isShared && !isAfterScaleDown {
			return period.release
		}
	}
	return nil
}

// abandonedRaise returns the abandoned release for which a step has raised memory, or nil.
func (f *facts) abandonedRaise(s step) *release {
	if s.resource != size.Memory || !s.raises() {
		return nil
	}
	if s.author() == AuthorPerson || s.author() == AuthorTemplate || reason.IsPlanned(s.cause()) {
		return nil
	}
	return f.abandonedAt(s.change.Time, s.from.Capacity())
}

// forgetAbandonedReleases takes what only those have caused out of the history. Their raises count as a plan that has ended, so the size
// from before comes back at once.
func (f *facts) forgetAbandonedReleases() {
	h := f.history
	if len(h.Releases) < 2 {
		return
	}
	f.releases = newReleaseLog(h)
	f.abandoned = f.releases.findAbandonedPeriods(h)
	if len(f.abandoned) == 0 {
		return
	}
	isAbandoned := func(s Signal) bool {
		r := f.abandonedAt(s.Time, h.MemoryAt(s))
		if r != nil && (f.forgotten == nil || r.rolledBack.After(f.forgotten.rolledBack)) {
			f.forgotten = r
		}
		return r != nil
	}
	drop(&h.Signals, isAbandoned)
	drop(&h.NearLimit, isAbandoned)
	drop(&h.Trouble, func(t Trouble) bool {
		had := h.changeAt(t.Time)
		return t.Kind <= TroubleThrashing && f.abandonedAt(t.Time, had.capacity(size.Memory)) != nil
	})
	for step := range stepsOf(h.Changes, size.Memory) {
		if f.abandonedRaise(step) != nil {
			step.change.authors[size.Memory] = AuthorPlan
		}
	}
	f.cutAbandonedPeaks()
}

// cutAbandonedPeaks lowers the memory usage of those periods to what was usual at other times. A slot has only the busiest replica, so it
// does not tell what the other releases have used meanwhile.
func (f *facts) cutAbandonedPeaks() {
	h := f.history
	h.OlderUsage, h.Usage = slices.Clone(h.OlderUsage), slices.Clone(h.Usage)
	var highest, resident, cache int64 // The highest may be an odd row, which a copy would confirm, so resident is the second highest.
	cut := map[*Slot]int64{}           // the least to which each may fall
	for _, slots := range [][]Slot{h.OlderUsage, h.Usage} {
		for i := range slots {
			slot := &slots[i]
			overlaps := func(p abandonedPeriod) bool {
				return slot.Start < p.to.Unix() && slot.Start+slotSeconds > p.from.Unix()
			}
			if j := slices.IndexFunc(f.abandoned, overlaps); j >= 0 {
				cut[slot] = f.abandoned[j].othersNeed
			} else {
				highest, resident = max(highest, slot.MemoryBytes), max(resident, min(highest, slot.MemoryBytes))
				cache = max(cache, slot.CacheBytes)
			}
		}
	}
	for slot, least := range cut {
		slot.MemoryBytes, slot.CacheBytes = min(slot.MemoryBytes, max(resident, least)), min(slot.CacheBytes, cache)
		if slot.MemoryBytes == 0 {
			slot.MemoryReplicas = 0
		}
	}
}

// rolledBack says for a day that the shortages of a release no longer count.
func rolledBack(d *draft) {
	r := d.forgotten
	if r == nil || d.history.Now.Sub(r.rolledBack) >= day || d.endsPlan(size.Memory) {
		return
	}
	d.remarks = append(d.remarks, Reason{reason.RolledBack, fmt.Sprintf(
		"the release %s was rolled back on %s, so the memory that it needed no longer counts", r.Name, Date(r.rolledBack))})
}

// releaseOf returns the name of the release that has sent a signal, if people need that to tell it from another. Otherwise it returns "".
func (f *facts) releaseOf(signal Signal) string {
	var found *release
	var candidates int
	for _, r := range f.releases {
		hasEnded := !r.end.IsZero() && signal.Time.After(r.end.Add(resizeTime))
		if hasEnded || !r.rolledBack.IsZero() || signal.Time.Before(r.begin.Add(-resizeTime)) {
			continue
		}
		candidates++
		wasShort := r.ShortBytes >= signal.MemoryBytes || nearly(signal.MemoryBytes, r.ShortBytes)
		if wasShort && (found == nil || r.order > found.order) {
			found = r
		}
	}
	if found == nil {
		return ""
	}
	isNew := found.order > 0 && signal.Time.Sub(found.begin) < day
	if candidates == 1 && found.end.IsZero() && !isNew {
		return ""
	}
	return found.Name
}

func (h *History) runsSeveralReleases() bool {
	return len(h.Releases) > 0 && len(h.Releases[len(h.Releases)-1].Releases) > 1
}

// noteEarlierReleases says what the releases need that still run beside a later one which has been short of memory.
func (d *Decision) noteEarlierReleases(p *Policy, h *History) {
	if !h.runsSeveralReleases() {
		return
	}
	log, running := newReleaseLog(h), h.Releases[len(h.Releases)-1].Releases
	neediest := log[running[0].Name]
	for _, r := range log {
		isLater := r.order > log[running[0].Name].order && r.rolledBack.IsZero()
		needsMore := r.ShortBytes > neediest.ShortBytes || (r.ShortBytes == neediest.ShortBytes && r.order < neediest.order)
		if isLater && needsMore {
			neediest = r
		}
	}
	earlier := slices.DeleteFunc(slices.Clone(running), func(r Release) bool { return log[r.Name].order >= neediest.order })
	if len(earlier) == 0 {
		return
	}
	alone := *h
	alone.Releases = append(slices.Clip(h.Releases), RunningReleases{h.Now, earlier})
	capacity := func(d *Decision) int64 { return max(d.Recommended.MemoryBytes, d.RecommendedLimits.MemoryBytes) }
	if needed := capacity(new(decide(p, &alone, &allStages))); needed < capacity(d) {
		d.EarlierReleases.MemoryBytes = needed
		for _, r := range earlier {
			d.EarlierReleases.Names = append(d.EarlierReleases.Names, r.Name)
		}
	}
}
