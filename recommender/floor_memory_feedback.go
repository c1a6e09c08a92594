package recommender

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// The policy's rule computes a size from usage, but usage often depends on the size. That makes feedback loops, and each guard in this file
// ends one of them:
//   - A cache fills whatever memory it gets, so each raise would cause the next (enoughMemory).
//   - A cache shrinks with its memory, so each scale-down would cause the next (memoryFollows).
//   - A raise of CPU restarts the service, and the start looks like more load (tooManyRaises).
//   - A platform undoes a change, and Tidemark asks for it again (revertBackoff).
//
// "Capacity" is the memory limit, or the request if there is no limit. A slot is ten minutes of usage. A floor is the least that the
// service should have for one cause, and a hold is a floor at the present size. An override is a size that a person has asked for: a pin or
// a minimum.

const (
	fullMemory    = 0.95               // memory counts as full when usage is above this share of it
	fillTime      = 3 * 24 * time.Hour // how long usage takes to adapt to a new size
	fullCacheTime = time.Hour          // a cache stays full for at least this long, and a spike does not
	week          = 7 * day

	cacheTrough = 0.85 // the usage of a full cache stays above this share of its peak

	maxRaisesPerDay      = 3 // of CPU; see tooManyRaises
	revertsBeforeBackoff = 3 // how often a change may be undone within a day before revertBackoff delays the next attempt
)

// enoughMemory lowers the memory request that the rule asks for (need), if the service still has free memory or is known to fill whatever
// it gets. Many databases fill a share of any memory that they have. If that were a reason to raise, they would grow without end.
//
// why is the beginning of a sentence, to which the caller appends the amount. It is "" if nothing speaks against need.
func (f *facts) enoughMemory(need int64) (enough int64, why string) {
	h := f.history
	current, capacity := h.Current.MemoryBytes, h.capacity(size.Memory)
	belowLimit := min(need, f.largestRequest(capacity)) // as much of need as leaves the limit where it is
	switch {
	case h.limitProtects && h.unlimited(size.Memory):
		// The request only tracks the recent usage, and there is no limit that a raise could lift.
	case h.limitProtects:
		// The request tracks the recent usage below a separate limit. The request does not change how much the service can fill, and
		// limitAbovePeak decides about the limit.
		return belowLimit, "the most below its limit is"
	case float64(h.memoryPeakInWindow) <= fullMemory*float64(current):
		return current, fmt.Sprintf("usage raises memory only when the peak passes %.0f %% of the request, and it is at %.0f %%, which leaves",
			100*fullMemory, 100*float64(h.memoryPeakInWindow)/float64(current))
	case h.fillsWhatItGets(fullMemory):
		return belowLimit, "it has " + Amount(size.Memory, capacity) + ", and fills whatever it gets, so its usage asks for no more than"
	case f.keepsLimit(size.Memory) && h.memoryPeakInWindow <= times(fullMemory, belowLimit):
		return belowLimit, "a request below its limit leaves some free too, which is"
	}
	return need, ""
}

// fillsWhatItGets reports whether the service behaved like a cache after its last raise. A container without a limit has nothing to fill.
// Otherwise two things must have happened within three days of the raise:
//   - Usage passed the given share of the new capacity.
//   - Usage grew by at least half as many percent as the capacity did.
//
// For example, take a raise from 4 GiB to 5 GiB, which is 25 %, and a share of 0.95. Usage has to pass 4.75 GiB, and to grow by 12.5 %.
func (h *History) fillsWhatItGets(share float64) bool {
	if h.unlimited(size.Memory) {
		return false
	}
	resizes := capacityChanges(h.Changes)
	for i := len(resizes) - 1; i >= 0; i-- {
		raise := resizes[i]
		if raise.to < raise.from {
			continue
		}
		slotsAfter := h.Since(raise.time)
		peakBefore := float64(memoryPeak(h.Usage[:len(h.Usage)-len(slotsAfter)])) // 0 if the raise is older than the usage data
		firstDays := slotsAfter[:min(len(slotsAfter), int(fillTime/SlotLength))]
		filled := float64(memoryPeak(firstDays))
		// A short spike that happens to follow a raise does not show a cache, so only usage that stayed high for an hour counts. Dividing
		// by cacheTrough allows for the dips of a full cache. The plain peak counts in two cases: after the second raise in a row, when the
		// spike is hardly a coincidence, and in the first two hours, when it is too early to tell.
		isRepeat := i > 0 && resizes[i-1].to > resizes[i-1].from && raise.time.Sub(resizes[i-1].time) < fillTime
		if !isRepeat && h.Now.Sub(raise.time) > 2*fullCacheTime {
			filled = min(filled, float64(sustainedPeak(firstDays))/cacheTrough)
		}
		growth := float64(raise.to-raise.from) / float64(raise.from)
		if filled > share*float64(raise.to) && filled-peakBefore >= growth/2*peakBefore {
			return true
		}
		// With less than three days of usage since this raise, it is too early to tell, and the raise before it decides.
		if len(slotsAfter) >= int(fillTime/SlotLength) {
			return false
		}
	}
	return false
}

// sustainedPeak returns the highest memory usage that was kept up for fullCacheTime.
func sustainedPeak(slots []Slot) (peak int64) {
	const length = int(fullCacheTime / SlotLength)
	for i := 0; i+length <= len(slots); i++ {
		least := slots[i].MemoryBytes
		for j := i + 1; j < i+length && least > peak; j++ {
			least = min(least, slots[j].MemoryBytes)
		}
		peak = max(peak, least)
	}
	return peak
}

// filledLastRaise reports whether usage passed 95 % of the current request within three days of the last change of the memory capacity.
func (h *History) filledLastRaise() bool {
	last := h.lastCapacityChange()
	after := h.Since(last.Truncate(SlotLength))
	peak := memoryPeak(after[:min(len(after), int(fillTime/SlotLength))])
	return !last.IsZero() && peak > times(fullMemory, h.Current.MemoryBytes)
}

// memoryFollows handles a service whose memory usage fell because it was scaled down. Many databases size their caches by the memory that
// they have, so they would be scaled down without end. The service gets its earlier memory back, and further scale-downs are held for up to
// 90 days.
//
// For example, a request was lowered from 8 GiB to 6 GiB, and the peak usage then fell by a quarter too. memoryBeforeUsageFell detects
// that, and the first floor restores the 8 GiB. Nothing stores that this has happened. So in later decisions, lastMemoryRestore finds that
// raise among the past sizes, and the second floor holds the memory.
func memoryFollows(f *facts) (floors []Floor) {
	h := f.history
	if !f.memoryLimitMayFall() {
		return nil
	}
	// If its owner has lowered a fixed heap, that is why usage fell, and more memory would stay unused.
	isExplained := heapWasLowered(f.settings) && !f.settingMayFollow()
	// The floor is urgent, so that the memory comes back at once. If only a part came back, that part would soon be taken away again.
	if earlier := h.memoryBeforeUsageFell(); earlier > 0 && !isExplained {
		floors = append(floors, Floor{
			Resource: size.Memory, Amount: earlier, End: h.lastResize(size.Memory).Add(h.scaleToMemoryWindow(week)), Urgent: true, cap: uncapped,
			Cause: Reason{reason.MemoryFollows, "memory usage fell with the last scale-down, as that of a cache does"},
		})
	}
	if end := f.lastMemoryRestore().Add(h.scaleToMemoryWindow(SignalLifetime)); h.Now.Before(end) {
		cause := Reason{reason.MemoryFollows, "an earlier scale-down had to be reverted; there is no new attempt before " + Date(end)}
		floors = append(floors, f.hold(size.Memory, cause, end))
	}
	return floors
}

// memoryBeforeUsageFell returns the memory request that the service had a week ago, if it has had less for at least three days, and its
// peak usage has fallen by about the same share as the request. Otherwise it returns 0.
func (h *History) memoryBeforeUsageFell() int64 {
	weekAgo, lastResize := h.Now.Add(-h.scaleToMemoryWindow(week)), h.lastResize(size.Memory)
	var earlier int64
	for _, change := range h.Changes {
		if !change.Time.After(weekAgo) {
			earlier = change.Size.MemoryBytes
		}
	}
	// A pin or a minimum may have added memory for an event, such as a sale. When the event ends, size and usage fall together, and that is
	// no sign of a cache.
	isOverride := func(c resize) bool {
		return (c.to == earlier || c.time.After(weekAgo)) && h.isOverrideAt(size.Memory, c.time)
	}
	if h.Current.MemoryBytes >= earlier || slices.ContainsFunc(h.resizes(size.Memory), isOverride) || lastResize.After(h.Now.Add(-h.scaleToMemoryWindow(fillTime))) {
		return 0
	}
	slots := h.Since(h.Now.Add(-h.scaleToMemoryWindow(Window)))
	peakBefore := memoryPeak(slots[:len(slots)-len(h.Since(weekAgo))])
	peakAfter := memoryPeak(h.Since(lastResize.Add(time.Hour))) // After an hour, all replicas have the new size.
	// Compare the share by which the request fell with the share by which the peak fell. They have to agree within a fifth.
	taken := 1 - float64(h.Current.MemoryBytes)/float64(earlier)
	fallen := 1 - float64(peakAfter)/float64(peakBefore)
	if peakBefore == 0 || peakAfter == 0 || math.Abs(fallen-taken) > taken/5 {
		return 0
	}
	return earlier
}

// scaleToMemoryWindow shortens a duration for a rule that looks at less than 8 days of memory usage. With a window of 2 days, memory is
// scaled down four times as soon, so the duration is a quarter as long.
func (h *History) scaleToMemoryWindow(length time.Duration) time.Duration {
	share := min(1, h.traits.MemoryWindow.Hours()/Window.Hours())
	return time.Duration(share * float64(length))
}

// lastMemoryRestore returns when a raise last gave the service back at least half of the memory that it had lost in the 8 days before, or
// the zero time. Such a raise is taken for a revert by memoryFollows. The function ignores scale-downs that did harm, such as an OOM kill:
// floor_probation.go reverts those, with its own reason and its own wait.
func (f *facts) lastMemoryRestore() time.Time {
	most := f.policy.bounds().high.MemoryBytes
	resizes := capacityChanges(f.history.chosenChanges())
	failed := findFailedScaleDowns(resizes, f.history.memoryHarm)
	for i, raise := range slices.Backward(resizes) {
		if f.history.isOverrideAt(size.Memory, raise.time) {
			continue
		}
		for _, earlier := range resizes[:i] {
			if slices.ContainsFunc(failed, func(x failedScaleDown) bool { return !x.time.Before(earlier.time) && x.time.Before(raise.time) }) {
				continue
			}
			// Memory above the policy's maximum cannot come back, so it does not count as lost.
			lost, gained := min(earlier.from, most)-raise.from, raise.to-raise.from
			if lost > 0 && gained >= lost/2 && raise.time.Sub(earlier.time) < f.history.scaleToMemoryWindow(Window) {
				return raise.time
			}
		}
	}
	return time.Time{}
}

// tooManyRaises is a guardrail that delays a raise of CPU after three raises within a day. It returns the reason and the end of the delay,
// or zero values. A service that is busy while it starts would otherwise be raised, restart, and be raised again.
//
// A raise in place restarts nothing, and a policy with MaxChange.Up splits a raise into many small ones. In those cases, the guardrail counts
// how often CPU was doubled.
func tooManyRaises(d *draft, r size.Resource) (Reason, time.Time) {
	if r != size.CPU || !d.raises(r) || d.followsLoad(r) {
		return Reason{}, time.Time{}
	}
	if d.resizesCPUInPlace() && !d.raisesCPULimit() {
		return Reason{}, time.Time{} // The raise neither restarts the service nor lets it use more, so it cannot cause the next one.
	}
	raises := slices.DeleteFunc(d.history.resizesWithoutOverrides(size.CPU), func(change resize) bool {
		return change.to < change.from || d.history.Now.Sub(change.time) >= 24*time.Hour
	})
	// Go back through the raises, newest first, until there are too many.
	least := d.Current.CPUMillis
	for i, raise := range slices.Backward(raises) {
		least = min(least, raise.from)
		count := len(raises) - i
		if d.policy.MaxChange.Up > 0 || d.resizesCPUInPlace() {
			count = int(math.Log2(float64(d.Current.CPUMillis) / float64(least)))
		}
		if count >= maxRaisesPerDay { // The delay lasts until this raise is a day old.
			end := d.earliestChange(r, raise.time.Add(day))
			return Reason{reason.TooManyRaises, fmt.Sprintf("CPU was scaled up from %s within a day, and may be scaled up again on %s",
				Amount(r, least), Date(end))}, end
		}
	}
	return Reason{}, time.Time{}
}

// revertBackoff is a guardrail that delays a change which was made and soon undone at least three times within a day. Some platforms round
// sizes or undo changes, and each attempt may restart the service. The delay doubles with each revert. It does not apply if the service has
// run out of memory since the last revert.
func revertBackoff(d *draft, r size.Resource) (Reason, time.Time) {
	if r == size.Replicas || d.followsLoad(r) { // These are meant to go up and down all the time.
		return Reason{}, time.Time{}
	}
	var reverts []time.Time
	current, resizes := d.Current.Get(r), d.history.resizes(r)
	for i := 1; i < len(resizes); i++ {
		attempt, revert := resizes[i-1], resizes[i]
		// The attempt went in the direction that is recommended now, and the next resize went back to the current amount.
		isUndone := revert.to == current && (attempt.to > current) == d.raises(r)
		if d.followsOverride(r) && !d.hadOverrideAt(r, revert.time) { // That was the end of an earlier pin or minimum, and not a revert.
			continue
		}
		if isUndone && revert.time.Sub(attempt.time) < time.Hour && d.history.Now.Sub(revert.time) < 24*time.Hour {
			reverts = append(reverts, revert.time)
		}
	}
	if len(reverts) < revertsBeforeBackoff {
		return Reason{}, time.Time{}
	}
	last, until := reverts[len(reverts)-1], time.Time{}
	// The backoff is 2^count minutes from the last revert: 8 minutes for three reverts, 16 for four, and at most 1024. But a revert counts
	// for only a day, so the count falls as time passes. The loop therefore tries each count, and ends its backoff early when the oldest of
	// those reverts is a day old. The latest of these ends decides.
	for count := revertsBeforeBackoff; count <= len(reverts); count++ {
		ends := []time.Time{last.Add(time.Minute << min(count, 10)), reverts[len(reverts)-count].Add(24 * time.Hour)}
		until = later(until, slices.MinFunc(ends, time.Time.Compare))
	}
	killed := slices.ContainsFunc(d.history.Signals, func(s Signal) bool { return s.Time.After(last) })
	if killed || !d.history.Now.Before(until) {
		return Reason{}, time.Time{}
	}
	end := d.earliestChange(r, until)
	return Reason{reason.TakenBack, fmt.Sprintf("%s was changed %d times within a day, and reverted to %s each time; the next attempt is on %s",
		r, len(reverts), Amount(r, current), Date(end))}, end
}
