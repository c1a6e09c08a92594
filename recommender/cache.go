package recommender

import (
	"fmt"
	"slices"

	"github.com/tidemark-project/tidemark/internal/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Nothing shows how much of its page cache a database needs. It is as fast with 1 % more as with 100 % more, and loses most of its
// throughput with 5 % less. So all of the cache counts as need, unless the policy allows an experiment.
const (
	cacheHeadroom = 0.15

	probeStep     = 0.15 // of the memory; less after rounding
	maxProbeStep  = 0.25 // where the policy's steps are too coarse for that
	probeInterval = probationTime
)

// keepsCache reports whether the page cache counts as need.
func (d *draft) keepsCache() bool {
	h := d.history
	switch mode := d.policy.PageCache; {
	case h.Pods.CacheMayBeShared, mode == PageCacheKeep, mode == PageCacheProbe:
		return true
	case mode == PageCacheIgnore:
		return false
	case h.Pods.Known, h.Pods.Stateful:
		return h.Pods.Stateful
	default:
		return slices.ContainsFunc(h.Usage, func(slot Slot) bool { return slot.CacheKnown })
	}
}

// pageCache keeps memory above the peak of resident memory plus page cache. It raises nothing, as a cache fills any limit.
func pageCache(d *draft) {
	h, current := d.history, d.Current.MemoryBytes
	if d.Need.MemoryBytes >= current || !d.keepsCache() {
		return
	}
	var peak, cache int64
	slots := h.Since(h.Now.Add(-h.traits.MemoryWindow))
	for i := range slots {
		if total := min(slots[i].MemoryBytes, h.memoryPeakInWindow) + slots[i].CacheBytes; total > peak {
			peak, cache = total, slots[i].CacheBytes
		}
	}
	if cache == 0 {
		return
	}
	need := min(current, WithHeadroom(peak, cacheHeadroom))
	message := fmt.Sprintf("kept: %s of page cache is in use", GiB(cache))
	if need <= d.Need.MemoryBytes {
		return
	}
	isLowerFloor := func(r Reason) bool { return r.Code == reason.EngineSetting || r.Code == reason.MemoryUsed }
	d.Reasons = slices.DeleteFunc(d.Reasons, isLowerFloor) // the steps still tell of those
	if d.policy.PageCache == PageCacheProbe {
		step, whyNot := d.nextProbe()
		switch {
		case whyNot != "":
			message += "; " + whyNot
		case step < need:
			d.probe(max(step, d.Need.MemoryBytes), cache)
			return
		}
	}
	d.raise(size.Memory, need, reason.PageCache, message)
}

// nextProbe returns the memory to try next, or why there is no step now. Without the signal for thrashing, nothing would undo one.
func (d *draft) nextProbe() (memory int64, whyNot string) {
	h, current := d.history, d.Current.MemoryBytes
	memory = d.policy.roundUp(size.Memory, times(1-probeStep, current))
	if memory >= current {
		memory, _ = d.policy.neighbours(size.Memory, current)
	}
	switch next := h.lastResize(size.Memory).Add(probeInterval); {
	case h.Pods.PressureUnknown, h.Pods.CacheMayBeShared:
		return 0, "it is not probed, as its source lacks series that show whether a step hurts"
	case d.policy.Signals.Pressure == ModeObserveOnly:
		return 0, "it is not probed while the policy only observes pressure"
	case memory < times(1-maxProbeStep, current):
		return 0, "it is not probed, as the policy's next smaller size is too far away"
	case h.Now.Before(next):
		return 0, "the next probe is on " + Date(next)
	default:
		return memory, ""
	}
}

// probe takes a part of the page cache away.
func (d *draft) probe(memory, cache int64) {
	message := fmt.Sprintf("the policy probes whether it needs all %s of its page cache", GiB(cache))
	d.probes = true
	d.because(size.Memory, reason.CacheProbe, message)
	d.setNeed(size.Memory, memory, message+", with "+Amount(size.Memory, memory))
	if d.history.Pods.Known && d.memoryLimitMayFall() {
		d.whyRestart = "the kubelet lowers no limit into a page cache"
	}
}

// unknownCache holds a scale-down until the page cache has been measured for as long as a new service waits. A database that has
// just started has a small cache, whatever it needs.
func unknownCache(d *draft) {
	if d.Need.MemoryBytes >= d.Current.MemoryBytes || !d.keepsCache() {
		return
	}
	slots := d.history.Usage
	var measured, known float64
	for _, slot := range slots[max(0, len(slots)-int(newServiceMemory/SlotLength)):] {
		if slot.MemoryReplicas > 0 {
			measured++
			if slot.CacheKnown {
				known++
			}
		}
	}
	if known < minCoverage*measured {
		message := fmt.Sprintf("its page cache is known for only %.0f %% of its last %.0f days; it waits until its source has reported that for 90 %%",
			100*known/measured, newServiceMemory.Hours()/24)
		if !d.history.Pods.CacheMayBeShared {
			message += ", or until its policy has page_cache: ignore"
		}
		d.keep(size.Memory, reason.MissingData, message)
	}
}

// restartForbidden holds a scale-down of memory that needs a restart which the policy does not allow.
func restartForbidden(d *draft) {
	if d.whyRestart == "" || d.Need.MemoryBytes >= d.Current.MemoryBytes || d.history.Asleep {
		return
	}
	needed := DisruptionRolling
	if d.Current.Replicas == 1 {
		needed = DisruptionRestart
	}
	remedy := "disruption: " + string(needed)
	if d.history.traits.FollowsLoad {
		remedy += ", and a rule that does not change everything in place"
	}
	if d.Disruption == DisruptionNone || needed == DisruptionRestart && d.Disruption != needed {
		d.keep(size.Memory, reason.NeedsRestart, fmt.Sprintf("%s, so it would have to restart; it waits until its policy has %s", d.whyRestart, remedy))
	}
}
