package recommender

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// A memory limit reserves nothing on a node. So where it is above the request, it can carry the protection against rare peaks,
// and the request can follow recent usage.

// LimitProtects reports whether the memory request of the service may fall below rare peaks, as its limit stays above them. That
// takes a rule with a Traits.RequestWindow, and is known only within Decide.
func (h *History) LimitProtects() bool { return h.limitProtects }

// checkBursts decides whether the limit protects the service, and says why not if its owner has asked for that in vain.
func (f *facts) checkBursts() {
	h := f.history
	isAskedFor := h.traits.Burstable || (h.traits.RequestWindow < h.traits.MemoryWindow && f.mayFollowUsage())
	if h.traits.RequestWindow == 0 || h.Current.MemoryBytes == 0 || !isAskedFor {
		return
	}
	whyNot := f.whyLimitCannotProtect()
	h.limitProtects = whyNot == ""
	if h.traits.Burstable {
		f.whyNotBurstable = whyNot
	}
}

// mayFollowUsage reports whether a memory request that follows the usage is harmless and cheap, although nobody has asked for one.
func (f *facts) mayFollowUsage() bool {
	h := f.history
	switch {
	case !h.HasInPlaceAgent, h.Pods.SlowMemoryResize, cmp.Or(f.policy.Modes.Memory, ModeEnforce) != ModeEnforce:
		return false // The size may stay for weeks, or each change would restart something.
	case f.keepsCache(), h.Pods.Stateful:
		return false // An eviction costs more than a restart, and a cache fills what the limit allows.
	case h.Pods.BesideData && !f.mayMove():
		return false // On a full node, what it uses above its request would come out of a database's page cache.
	case len(f.settings) > 0, h.Pods.Engine != "", h.Pods.SettingFollows:
		return false // It may have been promised memory that it has not used today.
	case h.Autoscaler.scalesBy(size.Memory):
		return false // The autoscaler would answer each change.
	default:
		return !h.hasSleptSince(h.Now.Add(-Window)) // Otherwise the last day says little about the next run.
	}
}

// hasSleptSince reports whether the service has been without replicas at some moment since a time.
func (h *History) hasSleptSince(since time.Time) bool {
	first, after := h.changesDuring(since, h.Now)
	return h.Asleep || slices.ContainsFunc(h.Changes[first:after], func(c Change) bool { return c.Size.Replicas == 0 })
}

// whyLimitCannotProtect says why the memory limit would not stay where it is when the request falls, or returns "".
func (f *facts) whyLimitCannotProtect() string {
	h := f.history
	switch {
	case f.policy.relatesResources():
		return "its policy couples CPU and memory"
	case !h.Limits.Known:
		return "no source has reported its limits"
	case h.unlimited(size.Memory):
		return ""
	case f.policy.Limits == LimitsRatio:
		return "its policy has limits: ratio, so the limit would fall with the request"
	case h.mayBeGuaranteed():
		return "its pods are Guaranteed, and their QoS class cannot change in place; give it a higher limit"
	case f.limitFalls(size.Memory):
		return "its limit has to fall with its request, as its cache or heap grows with it"
	case h.limitFellWithRequest():
		return "its limit has fallen with its request within the last 8 days; use an agent that sets limits"
	default:
		return ""
	}
}

// onlyFollowsUsage reports whether the target changes nothing but a memory request that follows the usage. That is worth no restart.
func (d *draft) onlyFollowsUsage() bool {
	keepsCPU := d.Adjustment(size.CPU) == Adjustment{} || d.Adjustment(size.CPU).Temporary
	return d.history.limitProtects && keepsCPU && d.Target.MemoryBytes != d.Current.MemoryBytes && !d.isPlanned(size.Memory)
}

// noteManifestMemory adds the request for a size that nothing will correct for weeks. It is what the rule asks for without a limit that
// protects the service. Like any request, it is not raised above the owner's while that has memory to spare.
func (d *draft) noteManifestMemory() {
	h := d.history
	if !h.limitProtects {
		return
	}
	request := min(d.policyForLimits.roundUp(size.Memory, d.rule.WindowMemoryBytes), d.policy.bounds().high.MemoryBytes)
	if owners := h.ownersMemoryRequest(); h.memoryPeakInWindow <= times(fullMemory, owners) {
		request = min(request, owners)
	}
	d.ManifestMemoryBytes = max(d.Recommended.MemoryBytes, min(request, cmp.Or(d.RecommendedLimits.MemoryBytes, request)))
}

// limitAbovePeak raises a limit that protects a service before the peak of the memory window reaches it. Like the request of
// any other service, it does not grow because a cache fills it.
func limitAbovePeak(f *facts) []Floor {
	h := f.history
	limit, peak := h.Limits.MemoryBytes, min(h.memoryPeakInWindow, h.Limits.MemoryBytes)
	full := 1 / (1 + h.traits.LimitHeadroom/2)
	if !h.limitProtects || limit == 0 || peak <= times(full, limit) {
		return nil
	}
	floor := Floor{
		Resource: size.Memory, Amount: WithHeadroom(peak, h.traits.LimitHeadroom), Limit: true, cap: max(limit, f.budget().capWithoutKill()),
		Cause: Reason{reason.LimitAbovePeak, fmt.Sprintf("it used %s of its limit of %s in the last %s",
			GiB(peak), Amount(size.Memory, limit), h.DescribeWindow(h.traits.MemoryWindow))},
		End: h.leavesWindow(h.traits.MemoryWindow, func(slot *Slot) bool { return slot.MemoryBytes >= peak }),
	}
	switch sinceRaise, fills := h.Now.Sub(h.lastCapacityChange()), h.fills(full); {
	case sinceRaise >= fillTime && !fills && h.hasNeared(peak):
		floor.cap = f.budget().cap()
	case f.isOutOfMemory() || f.isNearLimit(): // It gets a higher limit anyway, and no second change has to follow.
	case sinceRaise < lastingTime: // It is too early to tell whether it fills the last raise.
		return nil
	case fills:
		floor.Amount = limit
		floor.Cause.Message += ", but it fills whatever it gets"
	}
	return []Floor{floor}
}

// hasNeared reports whether usage came near a peak on each of the last days. A service that grows does that. A job that fills
// whatever it gets once a week does not, and leaves no other sign.
func (h *History) hasNeared(peak int64) bool {
	for ago := time.Duration(0); ago < fillTime; ago += day {
		slots := h.Since(h.Now.Add(-ago - day))
		if h.memoryPeak(slots[:len(slots)-len(h.Since(h.Now.Add(-ago)))]) < peak*3/4 {
			return false
		}
	}
	return true
}

// limitFellWithRequest reports whether an agent has recently lowered the memory limit together with the request, as those do that
// know only requests.
func (h *History) limitFellWithRequest() bool {
	for i := len(h.Changes) - 1; i > 0 && h.Now.Sub(h.Changes[i].Time) < Window; i-- {
		from, to := h.Changes[i-1], h.Changes[i]
		kept := from.Limits.Scaled(from.Size, to.Size).MemoryBytes
		if to.Origin == "" && to.Limits.MemoryBytes < from.Limits.MemoryBytes && kept > to.Size.MemoryBytes && nearly(to.Limits.MemoryBytes, kept) {
			return true
		}
	}
	return false
}

// requestWindow returns how long used memory stays within the request.
func (h *History) requestWindow() time.Duration {
	if h.limitProtects {
		return min(h.traits.RequestWindow, h.traits.MemoryWindow)
	}
	return h.traits.MemoryWindow
}
