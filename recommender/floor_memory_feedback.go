package recommender

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// A rule alone would chase its own changes, as usage often depends on the size. Each guard in this file ends one such loop.

const (
	fullMemory  = 0.95               // of its size; a service that uses less has some memory free
	fillTime    = 3 * 24 * time.Hour // after which a service uses what it will use of another size
	lastingTime = time.Hour          // for which a cache stays full, unlike a spike
	week        = 7 * day

	cacheTrough = 0.85 // of its peak; a full cache varies no more than that

	maxRaisesPerDay = 3
	maxTakenBack    = 3 // times in a day, until attempts become rare
)

// enoughMemory returns less than the rule's need if the service has memory free, and a sentence that ends before that amount. Many
// databases fill a share of whatever they get: if that were a reason to raise, they would grow without end.
func (f *facts) enoughMemory(need int64) (enough int64, why string) {
	h := f.history
	current, capacity := h.Current.MemoryBytes, h.capacity(size.Memory)
	belowLimit := min(need, f.largestRequest(capacity))
	switch {
	case h.limitProtects && h.unlimited(size.Memory):
	case h.limitProtects: // Its request changes nothing that it could fill, and limitAbovePeak decides about the limit.
		return belowLimit, "the most below its limit is"
	case float64(h.memoryPeakInWindow) <= fullMemory*float64(current):
		return current, fmt.Sprintf("usage raises memory only when the peak passes %.0f %% of the request, and it is at %.0f %%, which leaves",
			100*fullMemory, 100*float64(h.memoryPeakInWindow)/float64(current))
	case h.fills(fullMemory):
		return belowLimit, "it has " + Amount(size.Memory, capacity) + ", and fills whatever it gets, so its usage asks for no more than"
	case f.keepsLimit(size.Memory) && h.memoryPeakInWindow <= times(fullMemory, belowLimit):
		return belowLimit, "a request below its limit leaves some free too, which is"
	}
	return need, ""
}

// fills reports whether a service filled a share of its memory within days of its last raise: its use rose at least half
// as much as its capacity. A container without a limit has nothing to fill.
func (h *History) fills(share float64) bool {
	if h.unlimited(size.Memory) {
		return false
	}
	resizes := capacityChanges(h.Changes)
	for i := len(resizes) - 1; i >= 0; i-- {
		raise := resizes[i]
		if raise.to < raise.from {
			continue
		}
		after := h.Since(raise.time)
		before := float64(h.memoryPeak(h.Usage[:len(h.Usage)-len(after)])) // 0 if that was too long ago
		early := after[:min(len(after), int(fillTime/SlotLength))]
		filled := float64(h.memoryPeak(early))
		// A spike that happens to follow a raise is no cache. One that has followed two raises in a row may be, and at first
		// nobody can tell.
		isRepeat := i > 0 && resizes[i-1].to > resizes[i-1].from && raise.time.Sub(resizes[i-1].time) < fillTime
		if !isRepeat && h.Now.Sub(raise.time) > 2*lastingTime {
			filled = min(filled, float64(lastingPeak(early))/cacheTrough)
		}
		growth := float64(raise.to-raise.from) / float64(raise.from)
		if filled > share*float64(raise.to) && filled-before >= growth/2*before {
			return true
		}
		if len(after) >= int(fillTime/SlotLength) { // else it is too early to tell, and the raise before counts
			return false
		}
	}
	return false
}

// lastingPeak returns the highest memory usage that lasted for lastingTime.
func lastingPeak(slots []Slot) (peak int64) {
	const length = int(lastingTime / SlotLength)
	for i := 0; i+length <= len(slots); i++ {
		least := slots[i].MemoryBytes
		for j := i + 1; j < i+length && least > peak; j++ {
			least = min(least, slots[j].MemoryBytes)
		}
		peak = max(peak, least)
	}
	return peak
}

// filledLastRaise reports whether memory was full within days of the last change of its capacity.
func (h *History) filledLastRaise() bool {
	last := h.lastCapacityChange()
	after := h.Since(last.Truncate(SlotLength))
	peak := h.memoryPeak(after[:min(len(after), int(fillTime/SlotLength))])
	return !last.IsZero() && peak > times(fullMemory, h.Current.MemoryBytes)
}

// memoryFollows gives back what was taken from a service that uses less because it has less, and takes nothing from it again.
// Many databases size their caches by the memory they have: they would shrink without end.
func memoryFollows(f *facts) (floors []Floor) {
	h := f.history
	if !f.memoryLimitMayFall() {
		return nil
	}
	// If its owner has lowered a fixed heap, that is why usage fell, and more memory would stay unused.
	isExplained := heapWasLowered(f.settings) && !f.settingMayFollow()
	if had := h.followedFrom(); had > 0 && !isExplained { // This is urgent, as a part of the memory would soon be taken away again.
		floors = append(floors, Floor{
			Resource: size.Memory, Amount: had, End: h.lastResize(size.Memory).Add(h.scaled(week)), Urgent: true, cap: uncapped,
			Cause: Reason{reason.MemoryFollows, "memory usage fell with the last scale-down, as that of a cache does"},
		})
	}
	if end := f.lastGivenBack().Add(h.scaled(SignalLifetime)); h.Now.Before(end) {
		cause := Reason{reason.MemoryFollows, "an earlier scale-down had to be reverted; there is no new attempt before " + Date(end)}
		floors = append(floors, f.hold(size.Memory, cause, end))
	}
	return floors
}

// followedFrom returns the memory that the service had a week ago, if it has had less for some days now, and its highest use has
// fallen by the same share.
func (h *History) followedFrom() int64 {
	weekAgo, last := h.Now.Add(-h.scaled(week)), h.lastResize(size.Memory)
	var had int64
	for _, change := range h.Changes {
		if !change.Time.After(weekAgo) {
			had = change.Size.MemoryBytes
		}
	}
	// Usage that falls with the end of a sale is no sign of a cache.
	isPlanned := func(c resize) bool { return (c.to == had || c.time.After(weekAgo)) && h.isPlanned(size.Memory, c.time) }
	if h.Current.MemoryBytes >= had || slices.ContainsFunc(h.resizes(size.Memory), isPlanned) || last.After(h.Now.Add(-h.scaled(fillTime))) {
		return 0
	}
	slots := h.Since(h.Now.Add(-h.scaled(Window)))
	before := h.memoryPeak(slots[:len(slots)-len(h.Since(weekAgo))])
	after := h.memoryPeak(h.Since(last.Add(time.Hour))) // when all replicas have the new size
	taken := 1 - float64(h.Current.MemoryBytes)/float64(had)
	fallen := 1 - float64(after)/float64(before)
	if before == 0 || after == 0 || math.Abs(fallen-taken) > taken/5 {
		return 0
	}
	return had
}

// scaled shortens a time in proportion to a memory window of less than 8 days, in which memory is scaled down that much sooner.
func (h *History) scaled(length time.Duration) time.Duration {
	share := min(1, h.traits.MemoryWindow.Hours()/Window.Hours())
	return time.Duration(share * float64(length))
}

// lastGivenBack returns when the service last got back, within the window, at least half of the memory that it had lost, or the
// zero time. It leaves out the scale-downs that probation has reverted, which knows why and for how long.
func (f *facts) lastGivenBack() time.Time {
	most := f.policy.bounds().high.MemoryBytes
	resizes := capacityChanges(f.history.chosenChanges())
	failed := failures(resizes, f.history.memoryHarm)
	for i, raise := range slices.Backward(resizes) {
		if f.history.isPlanned(size.Memory, raise.time) {
			continue
		}
		for _, left := range resizes[:i] {
			if slices.ContainsFunc(failed, func(x failure) bool { return !x.time.Before(left.time) && x.time.Before(raise.time) }) {
				continue
			}
			lost, gained := min(left.from, most)-raise.from, raise.to-raise.from
			if lost > 0 && gained >= lost/2 && raise.time.Sub(left.time) < f.history.scaled(Window) {
				return raise.time
			}
		}
	}
	return time.Time{}
}

// tooManyRaises ends the loop of a service whose starts look like load. If the policy raises step by step, what counts is how
// often CPU was doubled.
func tooManyRaises(d *draft, r size.Resource) (Reason, time.Time) {
	if r != size.CPU || !d.raises(r) || d.followsLoad(r) {
		return Reason{}, time.Time{}
	}
	raises := slices.DeleteFunc(d.history.unplannedResizes(size.CPU), func(change resize) bool {
		return change.to < change.from || d.history.Now.Sub(change.time) >= 24*time.Hour
	})
	least := d.Current.CPUMillis
	for i, raise := range slices.Backward(raises) {
		least = min(least, raise.from)
		count := len(raises) - i
		if d.policy.MaxChange.Up > 0 {
			count = int(math.Log2(float64(d.Current.CPUMillis) / float64(least)))
		}
		if count >= maxRaisesPerDay { // until this raise is a day old
			end := d.earliest(r, raise.time.Add(day))
			return Reason{reason.TooManyRaises, fmt.Sprintf("CPU was scaled up from %s within a day, and may be scaled up again on %s",
				Amount(r, least), Date(end))}, end
		}
	}
	return Reason{}, time.Time{}
}

// revertBackoff waits longer and longer to ask again for what a service got several times today and soon lost again, unless it was
// killed meanwhile. Some platforms round sizes or undo changes, and each attempt may restart the service.
func revertBackoff(d *draft, r size.Resource) (Reason, time.Time) {
	if r == size.Replicas || d.followsLoad(r) { // these go up and down all the time
		return Reason{}, time.Time{}
	}
	var reverts []time.Time
	current, resizes := d.Current.Get(r), d.history.resizes(r)
	for i := 1; i < len(resizes); i++ {
		given, taken := resizes[i-1], resizes[i]
		isBack := taken.to == current && (given.to > current) == d.raises(r)
		if d.isPlanned(r) && !d.wasPlannedAt(r, taken.time) { // An earlier plan has ended.
			continue
		}
		if isBack && taken.time.Sub(given.time) < time.Hour && d.history.Now.Sub(taken.time) < 24*time.Hour {
			reverts = append(reverts, taken.time)
		}
	}
	if len(reverts) < maxTakenBack {
		return Reason{}, time.Time{}
	}
	last, until := reverts[len(reverts)-1], time.Time{}
	for times := maxTakenBack; times <= len(reverts); times++ { // each backoff ends early when its first revert is a day old
		ends := []time.Time{last.Add(time.Minute << min(times, 10)), reverts[len(reverts)-times].Add(24 * time.Hour)}
		until = later(until, slices.MinFunc(ends, time.Time.Compare))
	}
	killed := slices.ContainsFunc(d.history.Signals, func(s Signal) bool { return s.Time.After(last) })
	if killed || !d.history.Now.Before(until) {
		return Reason{}, time.Time{}
	}
	end := d.earliest(r, until)
	return Reason{reason.TakenBack, fmt.Sprintf("%s was changed %d times within a day, and reverted to %s each time; the next attempt is on %s",
		r, len(reverts), Amount(r, current), Date(end))}, end
}
