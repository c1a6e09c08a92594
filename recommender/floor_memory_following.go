package recommender

import (
	"cmp"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// A request that follows the usage gives room away, which other pods take or a node autoscaler removes. When the usage returns, that
// room comes back only if the replica moves to another node.

// NeedsCalmCPU reports whether the CPU request must not follow the load, whatever the rule is. It is known only within Decide.
func (h *History) NeedsCalmCPU() bool { return h.needsCalmCPU }

// FollowsLoad reports whether the CPU request follows the load. It is known only within Decide.
func (h *History) FollowsLoad() bool { return h.traits.FollowsLoad }

// followsUnderAverageValue reports whether a rule that is otherwise calm follows the load. An autoscaler with an averageValue ignores
// the request, and keeps the load of each replica in a narrow band, so the request has only a little way to go.
func (f *facts) followsUnderAverageValue() bool {
	h, a := f.history, &f.history.Autoscaler
	switch {
	case !h.traits.MayFollowLoad, f.policy.ForSidecar, !a.Scales(), a.CPU == AutoscalerTargets{}:
		return false
	case !h.HasInPlaceAgent, h.Pods.SlowCPUResize, cmp.Or(f.policy.Modes.CPU, ModeEnforce) != ModeEnforce:
		return false // The size may stay for weeks, or each change would restart something.
	case h.Pods.Stateful, !f.mayMove():
		return false // Room that it gives away may not come back.
	default:
		return h.Limits.Known && !f.cpuLimitMayFall()
	}
}

// losesRoomForGood reports whether a node autoscaler removes the room that the service gives away, and no agent may move it to get more.
func (f *facts) losesRoomForGood() bool { return f.history.Pods.Evictable && !f.mayMove() }

// mayMove reports whether an agent may evict a replica that runs, to give it room on another node.
func (f *facts) mayMove() bool {
	switch h := f.history; {
	case h.Pods.BoundToNodes:
		return false
	case h.Current.Replicas > 1:
		return f.policy.Disruption != DisruptionNone
	default:
		return f.policy.Disruption == DisruptionRestart
	}
}

// FollowedUsage is what the busiest replica uses of the resources whose request follows the usage. The others are 0.
type FollowedUsage struct {
	Sustained size.Size // the lower of the amounts in the last two slots
	Latest    size.Size // the amount in the last slot, which may not be over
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
