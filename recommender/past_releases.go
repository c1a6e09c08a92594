package recommender

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"sort"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file keeps one bad release from setting the size of a service for months. For example, release B has a leak, is OOM-killed, and gets
// raised from 1Gi to 4Gi. The team rolls back to release A, which ran well with 1Gi. The service should then return to 1Gi.
//
// An OOM kill is evidence about the release that was killed. Later releases inherit the memory that it demands, because most releases
// change nothing about memory. Earlier releases do not. A rollback to one of them abandons the later release, and takes its kills, peaks
// and raises out of the history. A release "was short" if it ran out of memory or was about to. The capacity is the limit, or else the
// request. The CPU that an abandoned release has used beyond the usual is taken out of the history too.
//
// A release is "abandoned" from the time of such a rollback, which release.rolledBack records. Window is the 8 days for which usage counts,
// and resizeTime is the two minutes that a new limit may take to reach the pods, and so the margin around the times of reports.

// terminationTime is how long the last replica of a release may still be killed after the release is no longer reported as running.
const terminationTime = 30 * time.Second

// Release is one revision of a service's replicas, such as a ReplicaSet.
type Release struct {
	Name string
	// ShortBytes is the highest memory limit at which a replica of it has run out of memory or was about to, or else 0.
	ShortBytes int64
	// UsedBytes is the most memory that a replica of this release has used while another release was short. Suppose that release B is
	// OOM-killed at 1Gi while release A uses 1Gi too. The load may then have caused the shortage, and B is not to blame.
	UsedBytes int64
	// RaisedBytes is the highest memory limit that a replica of this release has got after it was short, while other releases ran beside it.
	// Such a raise may never become the size of the service. It is only shown to people, and no decision reads it.
	RaisedBytes int64
}

// RunningReleases are the releases that have replicas from a time on, the oldest first.
type RunningReleases struct {
	Time     time.Time
	Releases []Release
}

// EarlierReleases are the releases that still run beside a later one which needs more memory. The zero value means that there are none.
type EarlierReleases struct {
	Names []string
	// MemoryBytes is the memory limit, or else the request, that would be recommended after a rollback to them.
	MemoryBytes int64
}

// release is all that is known of one release.
type release struct {
	Name       string
	ShortBytes int64 // the highest in any report

	order      int       // 0 for the release that ran first, 1 for the next, and so on
	begin, end time.Time // the end is zero while it runs
	rolledBack time.Time // zero unless it has been abandoned for an earlier release
}

// releaseLog has the releases of a service by their name.
type releaseLog map[string]*release

// newReleaseLog goes through the reports of running releases, and finds the rollbacks. A release has been rolled back when only earlier
// ones run.
func newReleaseLog(h *History) releaseLog {
	log := releaseLog{}
	var ordered, running []*release
	for _, report := range h.Releases {
		for _, r := range running {
			r.end = report.Time
		}
		running = running[:0]
		// newest is the order of the newest release in this report. hasRunLately says that this release also ran earlier within the Window.
		newest, hasRunLately := 0, false
		for _, reported := range report.Releases {
			r := log[reported.Name]
			if r == nil {
				r = &release{Name: reported.Name, order: len(ordered), begin: report.Time}
				log[r.Name], ordered = r, append(ordered, r)
			}
			if r.order >= newest {
				// A return to a release that has not run for longer than the Window is no rollback. The load may have grown since, and
				// nothing shows that its old size would still be enough. For a release that is seen for the first time, r.end is the zero
				// time, so hasRunLately is false. For one that is still running, r.end was just set to the report's time.
				newest, hasRunLately = r.order, report.Time.Sub(r.end) <= Window
			}
			r.ShortBytes = max(r.ShortBytes, reported.ShortBytes)
			r.end, r.rolledBack = time.Time{}, time.Time{}
			running = append(running, r)
		}
		// All releases after the newest running one have been abandoned.
		for _, r := range ordered[min(newest+1, len(ordered)):] {
			if hasRunLately && r.rolledBack.IsZero() {
				r.rolledBack = report.Time
			}
		}
	}
	return log
}

// RolledBackPeriod is a time in which the memory usage of the busiest replica is attributed to a release that has since been rolled back.
type RolledBackPeriod struct {
	From, To time.Time
	// OthersBytes is the highest ShortBytes or UsedBytes of the releases of that time that were not rolled back. Memory usage up to this
	// amount still counts.
	OthersBytes int64
	// IsAlone says that no such release ran except during a rollout, so that the CPU usage is that of the rolled-back release too.
	IsAlone bool
}

func (p RolledBackPeriod) contains(t time.Time) bool { return !t.Before(p.From) && t.Before(p.To) }

func (p RolledBackPeriod) overlaps(slot *Slot) bool {
	return slot.Start < p.To.Unix() && slot.Start+slotSeconds > p.From.Unix()
}

// abandonedPeriod is a RolledBackPeriod with the release to which its usage and its shortages are attributed.
type abandonedPeriod struct {
	RolledBackPeriod
	*release

	// capacityBefore is the memory capacity before the release. A shortage at less comes from a scale-down, and would hit any release.
	capacityBefore int64
}

// findAbandonedPeriods returns the times in which only abandoned releases ran. A time in which an abandoned release ran beside others
// counts too, if that release is known to have been short. Each period lasts from one report to the next, so the last report begins none.
func (log releaseLog) findAbandonedPeriods(h *History) (periods []abandonedPeriod) {
	last := len(h.Releases) - 1
	for i, report := range h.Releases[:last] {
		var blamed *release // among the abandoned releases of this report, the one that was short at the highest limit
		areAllAbandoned := true
		for _, reported := range report.Releases {
			r := log[reported.Name]
			areAllAbandoned = areAllAbandoned && !r.rolledBack.IsZero()
			if !r.rolledBack.IsZero() && (blamed == nil || r.ShortBytes > blamed.ShortBytes) {
				blamed = r
			}
		}
		isAlone := areAllAbandoned || log.isRolloutOfAbandoned(h.Releases, i)
		if blamed == nil || (blamed.ShortBytes == 0 && !isAlone) {
			continue
		}
		before := h.changeAt(blamed.begin.Add(-resizeTime))
		period := abandonedPeriod{release: blamed, capacityBefore: before.capacity(size.Memory)}
		period.From, period.To, period.IsAlone = report.Time, h.Releases[i+1].Time, isAlone
		if blamed.ShortBytes > 0 {
			// It is known which release had which shortage. So the period can be widened, to cover pods that had just started or were
			// terminating.
			period.From, period.To = period.From.Add(-resizeTime), period.To.Add(resizeTime)
			period.OthersBytes = log.highestNeed(h.releasesBetween(period.From, period.To), h.releasesBetween(blamed.begin, h.Releases[last].Time))
		} else if !areAllAbandoned {
			period.capacityBefore = math.MaxInt64 // Only the usage of a rollout is attributed. A kill may be that of either release.
		} else if i > 0 && slices.ContainsFunc(h.Releases[i-1].Releases, log.isNotAbandoned) {
			// A kill in the first seconds may be that of a terminating pod of the previous release.
			period.From = period.From.Add(terminationTime)
		}
		periods = append(periods, period)
	}
	return periods
}

// isRolloutOfAbandoned reports whether the report at an index, which is not the last, is a short rollout to or from a time in which only
// abandoned releases ran. Its slots have the peaks of those releases too, and a single such slot would keep the size up.
func (log releaseLog) isRolloutOfAbandoned(reports []RunningReleases, i int) bool {
	hasOnlyAbandoned := func(report RunningReleases) bool { return !slices.ContainsFunc(report.Releases, log.isNotAbandoned) }
	return reports[i+1].Time.Sub(reports[i].Time) <= rolloutTime && slices.ContainsFunc(reports[max(0, i-1):i+2], hasOnlyAbandoned)
}

func (log releaseLog) isNotAbandoned(r Release) bool { return log[r.Name].rolledBack.IsZero() }

// releasesBetween returns the reports of the releases that ran from one time to another.
func (h *History) releasesBetween(from, to time.Time) []RunningReleases {
	after := func(t time.Time) int {
		return sort.Search(len(h.Releases), func(i int) bool { return h.Releases[i].Time.After(t) })
	}
	return h.Releases[max(0, after(from)-1):after(to)]
}

// highestNeed returns the highest ShortBytes or UsedBytes among some releases. It leaves out those that have been abandoned. UsedBytes
// counts only in the reports of usageIn, because what a release has used beside an earlier bad release may be long out of date.
func (log releaseLog) highestNeed(among, usageIn []RunningReleases) (highest int64) {
	counted := map[string]bool{}
	for _, report := range among {
		for _, r := range report.Releases {
			if log.isNotAbandoned(r) {
				counted[r.Name], highest = true, max(highest, log[r.Name].ShortBytes)
			}
		}
	}
	for _, report := range usageIn {
		for _, r := range report.Releases {
			if counted[r.Name] {
				highest = max(highest, r.UsedBytes)
			}
		}
	}
	return highest
}

// rollbacks is what the reports of running releases say about a service. It is zero unless those releases have changed.
type rollbacks struct {
	releases releaseLog
	periods  []abandonedPeriod // when the releases ran that have been rolled back
	last     *release          // the release that was rolled back last, among those whose signals were dropped, or nil
}

// abandonedAt returns the abandoned release that is to blame for a shortage at a time and a memory capacity, or nil. None is to blame if
// other releases needed about as much, or if the capacity had been scaled down.
func (b *rollbacks) abandonedAt(at time.Time, capacity int64) *release {
	for _, period := range b.periods {
		isShared := period.OthersBytes >= times(fullMemory, capacity)
		isAfterScaleDown := capacity < period.capacityBefore && !nearly(capacity, period.capacityBefore)
		if period.contains(at) && !isShared && !isAfterScaleDown {
			return period.release
		}
	}
	return nil
}

// abandonedRaise returns the abandoned release for which a change has raised memory, or nil. No release is to blame for a raise by a
// person, by new pods that started with the size in their template, or for a minimum or a size that was pinned by hand.
func (b *rollbacks) abandonedRaise(rc resourceChange) *release {
	if rc.resource != size.Memory || !rc.raises() {
		return nil
	}
	if rc.author() == AuthorPerson || rc.author() == AuthorTemplate || reason.IsOverride(rc.cause()) {
		return nil
	}
	blamed := b.abandonedAt(rc.change.Time, rc.from.Capacity())
	// A period lasts a little beyond the rollback, for the kills of terminating pods. Any other raise in that time is not for that release.
	isOrdinary := rc.cause() != "" && !reason.IsOutOfMemory(rc.cause())
	if blamed != nil && isOrdinary && !rc.change.Time.Before(blamed.rolledBack) {
		return nil
	}
	return blamed
}

// forgetAbandonedReleases takes what only abandoned releases have caused out of the history.
//
// It also has to undo the raises of memory for those releases. For that it reuses the code for overrides, which are pins and minimums that
// a person has set, and which are reverted when nothing asks for them any more. Although no person has made these raises, it marks them
// with AuthorOverride. They then look like overrides that have ended, so the size from before the release comes back at once.
func (h *History) forgetAbandonedReleases() {
	h.dropAbandonedEvidence()
	if len(h.rollbacks.periods) == 0 {
		return
	}
	for rc := range changesOf(h.Changes, size.Memory) {
		if h.rollbacks.abandonedRaise(rc) != nil {
			rc.change.authors[size.Memory] = AuthorOverride
		}
	}
}

// dropAbandonedEvidence finds the abandoned periods, and takes their OOM kills, other shortages and peaks out of the history.
func (h *History) dropAbandonedEvidence() {
	if len(h.Releases) < 2 {
		return
	}
	h.rollbacks.releases = newReleaseLog(h)
	h.rollbacks.periods = h.rollbacks.releases.findAbandonedPeriods(h)
	if len(h.rollbacks.periods) == 0 {
		return
	}
	isAbandoned := func(s Signal) bool {
		r := h.rollbacks.abandonedAt(s.Time, s.MemoryBytes)
		if r != nil && (h.rollbacks.last == nil || r.rolledBack.After(h.rollbacks.last.rolledBack)) {
			h.rollbacks.last = r
		}
		return r != nil
	}
	drop(&h.Signals, isAbandoned)
	drop(&h.NearLimit, isAbandoned)
	drop(&h.Incidents, func(t Incident) bool {
		had := h.changeAt(t.Time)
		// The kinds up to IncidentThrashing are those that a lack of memory can cause: crashes, evictions and thrashing.
		return t.Kind <= IncidentThrashing && h.rollbacks.abandonedAt(t.Time, had.capacity(size.Memory)) != nil
	})
	h.OlderUsage, h.Usage = slices.Clone(h.OlderUsage), slices.Clone(h.Usage)
	h.cutAbandonedMemory()
	h.cutAbandonedCPU()
}

// cutAbandonedMemory lowers the memory usage in the abandoned periods to what the service has used at other times. It has to estimate,
// because a slot (ten minutes of usage) records only the busiest replica, and does not tell what the other releases used meanwhile.
func (h *History) cutAbandonedMemory() {
	type abandonedSlot struct {
		*Slot
		period *abandonedPeriod
	}
	var highest, cache int64      // outside the periods
	var abandoned []abandonedSlot // oldest first
	for _, slots := range [][]Slot{h.OlderUsage, h.Usage} {
		for i := range slots {
			slot := &slots[i]
			if j := slices.IndexFunc(h.rollbacks.periods, func(p abandonedPeriod) bool { return p.overlaps(slot) }); j >= 0 {
				abandoned = append(abandoned, abandonedSlot{slot, &h.rollbacks.periods[j]})
			} else {
				highest, cache = max(highest, slot.MemoryBytes), max(cache, slot.CacheBytes)
			}
		}
	}
	for _, slot := range abandoned {
		estimate := highest
		// A request may cover only the last day, and a weekly peak that is copied into that day would raise it. So where the usage is
		// clearly that of the bad release, the same time of the day before is the better estimate.
		isDistorted := slot.period.ShortBytes > 0 || slot.MemoryBytes > highest
		if before := h.slotOfDayBefore(slot.Slot, size.Memory); before != nil && isDistorted {
			estimate = min(estimate, before.MemoryBytes)
		}
		slot.MemoryBytes, slot.CacheBytes = min(slot.MemoryBytes, max(estimate, slot.period.OthersBytes)), min(slot.CacheBytes, cache)
		// With no usage to estimate from, mark the slot's memory as unknown.
		if slot.MemoryBytes == 0 {
			slot.MemoryReplicas = 0
		}
	}
}

// cutAbandonedCPU forgets the CPU of a release that has used more than the service ever did at other times, as in a busy loop. Such slots
// get the usage of the day before, and their shortages of CPU are dropped. Usage beside a release that still counts stays, because nothing
// tells which of the two had it.
func (h *History) cutAbandonedCPU() {
	var highest Slot // of the slots outside the periods
	var abandoned []*Slot
	var others time.Duration // how much usage those other slots cover
	for i := range h.Usage {
		slot := &h.Usage[i]
		if slices.ContainsFunc(h.rollbacks.periods, func(p abandonedPeriod) bool { return p.IsAlone && p.overlaps(slot) }) {
			abandoned = append(abandoned, slot)
		} else if slot.CPUReplicas > 0 {
			highest.CPUMillis, highest.CPUTotalMillis = max(highest.CPUMillis, slot.CPUMillis), max(highest.CPUTotalMillis, slot.CPUTotalMillis)
			highest.CPUPeakMillis = max(highest.CPUPeakMillis, slot.cpuPeak())
			others += SlotLength
		}
	}
	if others < day {
		return // The other slots may all be from a quiet night, and do not show what is usual.
	}
	isCut := map[int64]bool{} // by the start of the slot
	for _, slot := range abandoned {
		isUnusual := slot.CPUMillis > highest.CPUMillis || slot.CPUTotalMillis > highest.CPUTotalMillis || slot.cpuPeak() > highest.CPUPeakMillis
		if !isUnusual {
			continue
		}
		usual := cmp.Or(h.slotOfDayBefore(slot, size.CPU), &highest)
		slot.CPUMillis, slot.CPUTotalMillis = min(slot.CPUMillis, usual.CPUMillis), min(slot.CPUTotalMillis, usual.CPUTotalMillis)
		slot.CPUPeakMillis, slot.ThrottledSeconds = min(slot.CPUPeakMillis, usual.cpuPeak()), min(slot.ThrottledSeconds, usual.ThrottledSeconds)
		isCut[slot.Start] = true
	}
	drop(&h.Incidents, func(t Incident) bool {
		// The last slot of a period also has minutes after the rollback, and a shortage in those counts.
		isInPeriod := slices.ContainsFunc(h.rollbacks.periods, func(p abandonedPeriod) bool { return p.IsAlone && p.contains(t.Time) })
		return t.Kind.IsCPU() && isInPeriod && isCut[t.Time.Truncate(SlotLength).Unix()]
	})
}

// slotOfDayBefore returns the slot that began 24 hours before another, or nil if the usage of a resource is unknown for that time.
func (h *History) slotOfDayBefore(slot *Slot, r size.Resource) *Slot {
	start := slot.Start - int64(day/time.Second)
	if later := slotsFrom(h.Usage, start); len(later) > 0 && later[0].Start == start && later[0].replicas(r) > 0 {
		return &later[0]
	}
	return nil
}

// rolledBack adds a remark, for a day after a rollback, that the shortages of the abandoned release no longer count. The remark is left out
// while memory is being taken back to its earlier amount (isReverting), because that change has its own reason.
func rolledBack(d *draft) {
	r := d.history.rollbacks.last
	if r == nil || d.history.Now.Sub(r.rolledBack) >= day || d.isReverting(size.Memory) {
		return
	}
	d.remarks = append(d.remarks, Reason{reason.RolledBack, fmt.Sprintf(
		"the release %s was rolled back on %s, so the memory that it needed no longer counts", r.Name, Date(r.rolledBack))})
}

// releaseOf returns the name of the release that a signal came from, for messages. It returns "" if that is unknown, or if the name would
// not help, because only that release ran, it still runs, and it was not new.
//
// The candidates are the releases that ran at the time of the signal, such as an OOM kill. The newest that was short at that limit is
// named.
func (f *facts) releaseOf(signal Signal) string {
	var found *release
	var candidates int
	for _, r := range f.history.rollbacks.releases {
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

// noteEarlierReleases sets d.EarlierReleases while earlier releases run beside a later one that has been short of memory, as during a
// canary. It finds what they need by deciding again, as if the service had just been rolled back to them.
func (d *Decision) noteEarlierReleases(s *stages, p *Policy, h *History) {
	if !h.runsSeveralReleases() {
		return
	}
	log, running := newReleaseLog(h), h.Releases[len(h.Releases)-1].Releases
	// Find the later release that was short at the highest limit. Among equals the earliest wins, as the ones after it inherit its need.
	// The search starts with the oldest running release. If no later one was short at a higher limit, nothing is earlier than the result.
	mostShort := log[running[0].Name]
	for _, r := range log {
		isLater := r.order > log[running[0].Name].order && r.rolledBack.IsZero()
		needsMore := r.ShortBytes > mostShort.ShortBytes || (r.ShortBytes == mostShort.ShortBytes && r.order < mostShort.order)
		if isLater && needsMore {
			mostShort = r
		}
	}
	earlier := slices.DeleteFunc(slices.Clone(running), func(r Release) bool { return log[r.Name].order >= mostShort.order })
	if len(earlier) == 0 {
		return
	}
	afterRollback := *h
	afterRollback.Releases = append(slices.Clip(h.Releases), RunningReleases{h.Now, earlier})
	capacity := func(d *Decision) int64 { return max(d.Recommended.MemoryBytes, d.RecommendedLimits.MemoryBytes) }
	decisionAfterRollback := s.decide(p, readHistory(p, &afterRollback))
	if needed := capacity(&decisionAfterRollback.Decision); needed < capacity(d) {
		d.EarlierReleases.MemoryBytes = needed
		for _, r := range earlier {
			d.EarlierReleases.Names = append(d.EarlierReleases.Names, r.Name)
		}
	}
}
