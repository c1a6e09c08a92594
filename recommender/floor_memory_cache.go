package recommender

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file keeps a scale-down of memory from taking away the page cache of a database. No metric shows how much of its page cache a
// database needs. It is as fast with 1 % more than it needs as with 100 % more, and it loses most of its throughput with 5 % less. So all
// of the cache counts as needed memory, and gives a floor: the least that the service should have.
//
// A policy can allow an experiment instead, with page_cache: probe. A probe lowers memory by one small step a day. If the service then
// thrashes (reads the same data from disk again and again), floor_probation.go reverts the step.

const (
	cacheHeadroom = 0.15 // the share that is kept above the peak of memory plus cache

	probeStep    = 0.15 // the share of the memory that a probe takes away; rounding up makes it less
	maxProbeStep = 0.25 // the largest share that it may take, where the policy's sizes are too coarse for probeStep

	// probeInterval is a day, which is as long as each scale-down is watched for harm.
	probeInterval = probationTime
)

// keepsCache reports whether the page cache counts as needed memory. Unless the policy says otherwise, it does for pods that have data, and
// for a service outside Kubernetes whose source reports a cache. It always does if the reported cache may include shared memory, which the
// kernel cannot drop. Pods "have data" if they belong to a StatefulSet or an operator, or have a persistent volume.
func (f *facts) keepsCache() bool {
	h := f.history
	switch mode := f.policy.PageCache; {
	case h.Pods.CacheMayBeShared, mode == PageCacheKeep, mode == PageCacheProbe:
		return true
	case mode == PageCacheIgnore:
		return false
	case h.Pods.Known, h.Pods.Stateful:
		return h.Pods.Stateful
	default:
		return f.knowsCache()
	}
}

// knowsCache reports whether the page cache was measured in any slot (ten minutes) of usage. The answer is cached, because finding that it
// was not takes a pass over all slots.
func (f *facts) knowsCache() bool {
	if f.cachedKnowsCache == nil {
		f.cachedKnowsCache = new(slices.ContainsFunc(f.history.Usage, func(slot Slot) bool { return slot.CacheKnown }))
	}
	return *f.cachedKnowsCache
}

// pageCache keeps memory above the peak of resident memory plus page cache. If the policy allows probes and one is due, the floor is one
// step below the current size instead.
func pageCache(f *facts) []Floor {
	floor, cache := f.wholeCacheFloor()
	if floor.Amount == 0 || f.policy.PageCache != PageCacheProbe {
		return []Floor{floor}
	}
	probed, whyNot := f.probeSize()
	next := f.history.lastResize(size.Memory).Add(probeInterval)
	switch {
	case whyNot != "":
		floor.Cause.Message += "; " + whyNot
	case probed >= floor.Amount: // Even the whole cache fits into less than the probe would leave.
	case f.history.Now.Before(next):
		floor.Cause.Message += "; there is no probe before " + Date(next)
		floor.End = next
	case f.probeNeedsRestart() && f.missingRestartPermission() != "":
		return []Floor{f.holdForRestart("the kubelet lowers no limit into a page cache")}
	default:
		floor.Amount, floor.End = probed, time.Time{}
		floor.Cause = Reason{reason.CacheProbe, fmt.Sprintf("the policy probes in small steps whether it needs all %s of its page cache", GiB(cache))}
	}
	return []Floor{floor}
}

// wholeCacheFloor returns the floor that keeps all of the page cache, and the size of the cache. The floor is never above the current
// request, because a cache fills any limit and would cause one raise after another.
func (f *facts) wholeCacheFloor() (floor Floor, cache int64) {
	if !f.keepsCache() {
		return Floor{}, 0
	}
	h, window := f.history, min(f.history.traits.MemoryWindow, Window)
	peak, slots := &Slot{}, h.Since(h.Now.Add(-window))
	for i := range slots {
		if slots[i].workingSet() > peak.workingSet() {
			peak = &slots[i]
		}
	}
	cache = peak.CacheBytes
	if cache == 0 {
		return Floor{}, 0
	}
	message := fmt.Sprintf("kept: %s of page cache is in use", GiB(cache))
	at := time.Unix(peak.Start, 0)
	// A cache cannot exceed the limit, so the message points out such a value. The limit of a little later counts too, because a replica
	// may have got a raise before the raise was recorded.
	if limit := h.changeAt(at).Limits.MemoryBytes; limit > 0 && cache > max(limit, h.changeAt(at.Add(SlotLength+rolloutTime)).Limits.MemoryBytes) {
		message = fmt.Sprintf("kept: a page cache of %s was reported on %s, which is more than its limit of %s", GiB(cache), Date(at), Amount(size.Memory, limit))
		cache = limit
	}
	need := min(h.Current.MemoryBytes, WithHeadroom(peak.workingSet(), cacheHeadroom))
	end := h.leavesWindow(window, func(slot *Slot) bool { return WithHeadroom(slot.workingSet(), cacheHeadroom) >= need })
	return Floor{Resource: size.Memory, Amount: need, Cause: Reason{reason.PageCache, message}, End: end}, cache
}

// probeSize returns the memory to try next, or else why no probe is made. A probe requires that thrashing is seen and acted on, because
// otherwise nothing would revert a step that hurts.
func (f *facts) probeSize() (memory int64, whyNot string) {
	h, current := f.history, f.history.Current.MemoryBytes
	memory = f.policy.roundUp(size.Memory, times(1-probeStep, current))
	if memory >= current {
		// Rounding up has undone the step, so take the policy's next smaller size.
		memory, _ = f.policy.neighbours(size.Memory, current)
	}
	switch {
	case h.Pods.PressureUnknown, h.Pods.CacheMayBeShared:
		return 0, "it is not probed, as its source lacks series that show whether a step hurts"
	case f.policy.Signals.Pressure == ModeObserveOnly:
		return 0, "it is not probed while the policy only observes pressure"
	case memory < times(1-maxProbeStep, current):
		return 0, "it is not probed, as the policy's next smaller size is too far away"
	default:
		return memory, ""
	}
}

// isProbingCache reports whether the decision takes a part of the page cache away as a probe.
func (d *draft) isProbingCache() bool {
	if d.highestFloor(size.Memory, func(f *Floor) bool { return f.Cause.Code == reason.CacheProbe }) == nil {
		return false
	}
	whole, _ := d.wholeCacheFloor()
	return d.Need.MemoryBytes < whole.Amount
}

// unknownCache forbids a scale-down of memory until the page cache has been measured for 90 % of the last three days, which is as long as a
// new service waits. A shorter time is not enough: a database that has just started has a small cache, whatever it needs.
func unknownCache(f *facts) []Floor {
	if !f.ruleSizes(size.Memory) || !f.keepsCache() {
		return nil
	}
	slots := f.history.Usage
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
		if !f.history.Pods.CacheMayBeShared {
			message += ", or until its policy has page_cache: ignore"
		}
		return []Floor{f.hold(size.Memory, Reason{reason.MissingData, message}, time.Time{})}
	}
	return nil
}
