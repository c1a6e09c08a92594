package recommender

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file lets a memory request follow recent usage, while the limit protects against rare peaks. Take a service that uses 1 GiB on most
// days and 3 GiB once a week. Normally its request has to cover the 3 GiB. But a limit reserves nothing on a node, so the service can
// instead keep a limit above 3 GiB, and request little more than 1 GiB. The code then says that "the limit protects" the service.
//
// decideLimitProtection turns that on if the rule asks for it or it is harmless (mayFollowUsage), and if the limit would really stay up
// (whyLimitCannotProtect). The service then has three amounts of memory:
//   - The request covers the peak of the request window, such as the last day: 1 GiB (requestWindow).
//   - The limit covers the peak of the longer memory window, which is 8 days by default: 3 GiB (limitAbovePeak).
//   - The request for manifests covers the 3 GiB too, because nothing corrects a manifest for weeks (noteManifestMemory).
//
// A floor is the least that the service should have for one cause. Traits are the settings of the policy's rule, and an agent is the
// program that applies sizes in the cluster.

// LimitProtects reports whether the memory request of the service may fall below rare peaks, because its limit stays above them. That
// requires a rule with a Traits.RequestWindow. The answer is valid only while Decide runs.
func (h *History) LimitProtects() bool { return h.limitProtects }

// decideLimitProtection decides whether the limit protects the service. If the rule explicitly asks for that (Traits.Burstable) and it is
// not possible, the reason is recorded for the owner.
func (f *facts) decideLimitProtection() {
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

// mayFollowUsage reports whether a memory request that follows the usage is harmless and cheap enough to be used without being asked for.
func (f *facts) mayFollowUsage() bool {
	h := f.history
	switch {
	case !h.HasInPlaceAgent, h.Pods.SlowMemoryResize, cmp.Or(f.policy.Modes.Memory, ModeEnforce) != ModeEnforce:
		return false // The size might not be corrected for weeks, or each change would restart a container.
	case f.keepsCache(), h.Pods.Stateful:
		return false // Evicting a pod with data costs more than a restart, and a cache fills all that the limit allows.
	case h.Pods.BesideData && !f.mayMove():
		return false // On a full node, usage above the request would come out of the page cache of a neighbouring database.
	case len(f.settings) > 0, h.Pods.Engine != "", h.Pods.SettingFollows:
		return false // The program may be configured with a heap or cache that it has not filled today.
	case h.Autoscaler.scalesBy(size.Memory):
		return false // The HPA would react to each change of the request.
	default:
		return !h.hasSleptSince(h.Now.Add(-Window)) // After a time without replicas, the last day says little about the next run.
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
		return "" // Without a limit, nothing stops a peak.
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

// onlyFollowsUsage reports whether the only lasting change in the target is that of a memory request that follows the usage. Such a change
// is not worth a restart.
func (d *draft) onlyFollowsUsage() bool {
	keepsCPU := d.Adjustment(size.CPU) == Adjustment{} || d.Adjustment(size.CPU).Temporary
	return d.history.limitProtects && keepsCPU && d.Target.MemoryBytes != d.Current.MemoryBytes && !d.followsOverride(size.Memory)
}

// noteManifestMemory sets the memory request that is recommended for manifests, such as those in Git. Nothing corrects a manifest for
// weeks, so a request that covers only recent usage would be unsafe there. The manifest gets what the rule would ask for if the limit did
// not protect the service. Like any request, that is not raised above the one that the owner chose, as long as the peak leaves 5 % of the
// owner's request free.
func (d *draft) noteManifestMemory() {
	h := d.history
	if !h.limitProtects {
		return
	}
	request := min(d.policyForLimits.roundUp(size.Memory, d.ruleNeed.WindowMemoryBytes), d.policy.bounds().high.MemoryBytes)
	if ownersRequest := h.ownersMemoryRequest(); h.memoryPeakInWindow <= times(fullMemory, ownersRequest) {
		request = min(request, ownersRequest)
	}
	d.ManifestMemoryBytes = max(d.Recommended.MemoryBytes, min(request, cmp.Or(d.RecommendedLimits.MemoryBytes, request)))
}

// limitAbovePeak raises a limit that protects a service once the peak of the memory window comes close to it. A cache fills any limit, so a
// service that fills whatever it gets is not raised.
//
// The raise normally stops at capWithoutKill, the cap for a service that has not been OOM-killed. A service that really grows gets the
// higher general cap.
func limitAbovePeak(f *facts) []Floor {
	h := f.history
	limit, peak := h.Limits.MemoryBytes, min(h.memoryPeakInWindow, h.Limits.MemoryBytes)
	// The limit counts as full once the peak has used up half of the headroom that a new limit gets. With a headroom of 50 %, that is when
	// the limit is less than 1.25 times the peak.
	fullShare := 1 / (1 + h.traits.LimitHeadroom/2)
	if !h.limitProtects || limit == 0 || peak <= times(fullShare, limit) {
		return nil
	}
	floor := Floor{
		Resource: size.Memory, Amount: WithHeadroom(peak, h.traits.LimitHeadroom), Limit: true, cap: max(limit, f.memoryBudget().capWithoutKill()),
		Cause: Reason{reason.LimitAbovePeak, fmt.Sprintf("it used %s of its limit of %s in the last %s",
			GiB(peak), Amount(size.Memory, limit), h.DescribeWindow(h.traits.MemoryWindow))},
		End: h.leavesWindow(h.traits.MemoryWindow, func(slot *Slot) bool { return slot.MemoryBytes >= peak }),
	}
	switch sinceRaise, fills := h.Now.Sub(h.lastCapacityChange()), h.fillsWhatItGets(fullShare); {
	// The limit has stayed the same for three days (fillTime), and the service has not behaved like a cache. It also comes near its peak
	// every day. So it really grows.
	case sinceRaise >= fillTime && !fills && h.cameNearPeakDaily(peak):
		floor.cap = f.memoryBudget().cap()
	case f.isOutOfMemory() || f.isNearLimit(): // A signal raises the limit anyway, so this floor joins in and spares a second change.
	case sinceRaise < fullCacheTime: // It is too early to tell whether the service fills the last raise.
		return nil
	case fills:
		floor.Amount = limit
		floor.Cause.Message += ", but it fills whatever it gets"
	}
	return []Floor{floor}
}

// cameNearPeakDaily reports whether memory usage reached three quarters of a peak on each of the last three days. That is the only way to
// tell a service that really grows from a weekly job that fills whatever it gets.
func (h *History) cameNearPeakDaily(peak int64) bool {
	for ago := time.Duration(0); ago < fillTime; ago += day {
		slots := h.Since(h.Now.Add(-ago - day))
		if memoryPeak(slots[:len(slots)-len(h.Since(h.Now.Add(-ago)))]) < peak*3/4 {
			return false
		}
	}
	return true
}

// limitFellWithRequest reports whether an agent has lowered the memory limit in proportion to the request within the last 8 days. Agents
// that know only requests do that, and under such an agent the limit would not stay above the peaks.
func (h *History) limitFellWithRequest() bool {
	for i := len(h.Changes) - 1; i > 0 && h.Now.Sub(h.Changes[i].Time) < Window; i-- {
		from, to := h.Changes[i-1], h.Changes[i]
		scaledLimit := from.Limits.Scaled(from.Size, to.Size).MemoryBytes
		mayBeByAgent := to.Origin == "" // Origin is set only for a size that came from a person or from the pod template.
		hasFallen := to.Limits.MemoryBytes < from.Limits.MemoryBytes
		keptRatio := scaledLimit > to.Size.MemoryBytes && nearly(to.Limits.MemoryBytes, scaledLimit)
		if mayBeByAgent && hasFallen && keptRatio {
			return true
		}
	}
	return false
}

// requestWindow returns how far back the memory request has to cover the peak usage.
func (h *History) requestWindow() time.Duration {
	if h.limitProtects {
		return min(h.traits.RequestWindow, h.traits.MemoryWindow)
	}
	return h.traits.MemoryWindow
}
