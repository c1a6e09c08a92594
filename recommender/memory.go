package recommender

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

const (
	fullMemory        = 0.95                // of its size; a service that uses less has some memory free
	fillTime          = 3 * 24 * time.Hour  // after which a service uses what it will use of another size
	givenBackLifetime = 90 * 24 * time.Hour // how long a scale-down that had to be undone keeps the next one from being tried
)

// enoughMemory keeps a service at what it has, if the rule wants more because of its use although some is free. Many databases
// fill a share of whatever they get: if that were a reason to raise, they would grow without end.
func enoughMemory(d *draft) {
	current := d.Current.MemoryBytes
	if d.Need.MemoryBytes <= current || d.rescue || d.advised {
		return
	}
	switch {
	case float64(d.history.memoryPeakInWindow) <= fullMemory*float64(current):
		d.Need.MemoryBytes = current
		d.note(size.Memory, "it has "+Amount(size.Memory, current)+", which leaves some free")
	case d.history.fillsMemory():
		capacity := d.history.capacity(size.Memory)
		d.Need.MemoryBytes = min(d.Need.MemoryBytes, d.largestRequest(capacity))
		d.note(size.Memory, "it has "+Amount(size.Memory, capacity)+", and fills whatever it gets")
	case d.keepsLimit(size.Memory):
		below := d.largestRequest(d.history.Limits.MemoryBytes)
		if below < d.Need.MemoryBytes && d.history.memoryPeakInWindow <= times(fullMemory, below) {
			d.Need.MemoryBytes = below
			d.note(size.Memory, Amount(size.Memory, below)+" leaves some free too, and is below its limit")
		}
	}
}

// memoryUsed keeps a service at the memory that it has used, with some to spare if it has that.
func memoryUsed(d *draft) {
	peak, current := d.history.memoryPeakInWindow, d.Current.MemoryBytes
	if peak > current && d.history.fillsMemory() {
		peak = min(peak, d.largestRequest(d.history.capacity(size.Memory)))
	}
	need := max(peak, min(current, int64(math.Ceil(float64(peak)/fullMemory))))
	d.raise(size.Memory, need, reason.MemoryUsed, fmt.Sprintf("it used %s in the last %s", GiB(peak), d.history.DescribeWindow(Window)))
}

// fillsMemory reports whether a service filled within days what it got when it last got more memory: its use rose at least
// half as much as its capacity. A container without a limit has nothing to fill.
func (h *History) fillsMemory() bool {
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
		filled := float64(h.memoryPeak(after[:min(len(after), int(fillTime/SlotLength))]))
		growth := float64(raise.to-raise.from) / float64(raise.from)
		if filled > fullMemory*float64(raise.to) && filled-before >= growth/2*before {
			return true
		}
		if len(after) >= int(fillTime/SlotLength) { // else it is too early to tell, and the raise before counts
			return false
		}
	}
	return false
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
func memoryFollows(d *draft) {
	const code = reason.MemoryFollows
	if d.keepsLimit(size.Memory) || d.history.unlimited(size.Memory) { // a lower request takes nothing from it
		return
	}
	if had := d.history.followedFrom(); had > 0 {
		d.rescue = true // a part of it would soon be taken away again
		d.raise(size.Memory, had, code, "memory usage fell with the last scale-down, as that of a cache does")
	}
	if d.Need.MemoryBytes >= d.Current.MemoryBytes {
		return
	}
	if until := d.lastGivenBack().Add(givenBackLifetime); d.history.Now.Before(until) {
		d.keep(size.Memory, code, "an earlier scale-down had to be reverted; the next attempt is on "+Date(until))
	}
}

// followedFrom returns the memory that the service had a week ago, if it has had less for some days now, and its highest use has
// fallen by the same share.
func (h *History) followedFrom() int64 {
	weekAgo, last := h.Now.Add(-7*24*time.Hour), h.lastResize(size.Memory)
	var had int64
	for _, change := range h.Changes {
		if !change.Time.After(weekAgo) {
			had = change.Size.MemoryBytes
		}
	}
	if h.Current.MemoryBytes >= had || last.After(h.Now.Add(-fillTime)) {
		return 0
	}
	before := h.memoryPeak(h.Usage[:len(h.Usage)-len(h.Since(weekAgo))])
	after := h.memoryPeak(h.Since(last.Add(time.Hour))) // when all replicas have the new size
	taken := 1 - float64(h.Current.MemoryBytes)/float64(had)
	fallen := 1 - float64(after)/float64(before)
	if before == 0 || math.Abs(fallen-taken) > taken/5 {
		return 0
	}
	return had
}

// lastGivenBack returns when the service last got back, within the window, at least half of the memory that it had lost, or the
// zero time.
func (d *draft) lastGivenBack() time.Time {
	most := d.policy.bounds().high.MemoryBytes
	resizes := capacityChanges(d.history.chosenChanges())
	for i, raise := range slices.Backward(resizes) {
		for _, left := range resizes[:i] {
			lost, gained := min(left.from, most)-raise.from, raise.to-raise.from
			if lost > 0 && gained >= lost/2 && raise.time.Sub(left.time) < Window {
				return raise.time
			}
		}
	}
	return time.Time{}
}
