package recommender

import (
	"cmp"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file helps to decide whether a request may follow the usage, which means that it is lowered and raised in place as the usage
// changes, up to many times a day.
//
// That has a risk. A lower request frees capacity on the node, which other pods take or a node autoscaler removes. When the usage returns,
// the request can rise again only if the replica moves to another node.
//
// The policy's rule says whether it wants that, in its traits. An agent is the program that applies sizes in the cluster.

// NeedsCalmCPU reports whether the CPU request must stay steady and not follow the load, whatever the rule is. The answer is valid only
// while Decide runs.
func (h *History) NeedsCalmCPU() bool { return h.needsCalmCPU }

// FollowsLoad reports whether the CPU request follows the load. The answer is valid only while Decide runs.
func (h *History) FollowsLoad() bool { return h.traits.FollowsLoad }

// followsUnderAverageValue reports whether the CPU request may follow the load because the service's HPA has an averageValue target,
// although the rule normally keeps the request steady. Such an HPA ignores the request, and keeps the load of each replica within a narrow
// band, so the request changes only a little.
func (f *facts) followsUnderAverageValue() bool {
	h, a := f.history, &f.history.Autoscaler
	switch {
	case !h.traits.MayFollowLoad, f.policy.ForSidecar, !a.Scales(), a.CPU == AutoscalerTargets{}:
		return false // The rule does not allow it, or this is not the main container under an HPA with a CPU target.
	case !h.HasInPlaceAgent, h.Pods.SlowCPUResize, cmp.Or(f.policy.Modes.CPU, ModeEnforce) != ModeEnforce:
		return false // The size might not be corrected for weeks, or each change would restart a container.
	case h.Pods.Stateful, !f.mayMove():
		return false // The service may not get back the node capacity that it frees.
	default:
		return h.Limits.Known && !f.cpuLimitMayFall() // A limit that fell with the request would throttle the service.
	}
}

// mayLoseNodeCapacity reports whether capacity that the service frees may be gone for good: a node autoscaler can remove it, and no agent
// may move a replica to a node that has more.
func (f *facts) mayLoseNodeCapacity() bool { return f.history.Pods.Evictable && !f.mayMove() }

// mayMove reports whether an agent may evict a running replica, so that it is scheduled on a node with more free capacity.
func (f *facts) mayMove() bool {
	switch h := f.history; {
	case h.Pods.BoundToNodes:
		return false
	case h.Current.Replicas > 1:
		return f.policy.Disruption != DisruptionNone
	default: // Evicting the only replica interrupts the service, which the policy has to allow explicitly.
		return f.policy.Disruption == DisruptionRestart
	}
}

// FollowedUsage is the recent usage of the busiest replica, for those resources whose request follows the usage. It is 0 for the others. It
// tells agents whether a replica uses more than such a request.
type FollowedUsage struct {
	Sustained size.Size // the lower of the amounts in the last two slots, of ten minutes each
	Latest    size.Size // the amount in the last slot, which may not be over yet
}

func (f *facts) followedUsage() (used FollowedUsage) {
	h := f.history
	slots := h.Since(h.Now.Add(-3 * SlotLength)) // Some sources write only the slots that are over.
	for _, r := range []size.Resource{size.CPU, size.Memory} {
		if !f.followsLoad(r) {
			continue
		}
		var before, latest int64
		for _, slot := range slots {
			if amount := (size.Size{CPUMillis: slot.CPUMillis, MemoryBytes: slot.MemoryBytes}).Get(r); amount > 0 {
				before, latest = latest, amount
			}
		}
		used.Sustained.Set(r, min(before, latest))
		used.Latest.Set(r, latest)
	}
	return used
}
