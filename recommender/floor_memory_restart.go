package recommender

import (
	"fmt"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Some scale-downs of memory must not be applied to a running replica.

// settingNeedsRestart reports whether a running engine would keep its share of the old limit.
func (f *facts) settingNeedsRestart() bool {
	return f.setting.Mode == SettingFollows && f.setting.ReadAtStart && f.memoryLimitMayFall()
}

// memoryMayAwaitRelease reports whether the agent may leave less memory to new pods, while it changes CPU in place.
func (f *facts) memoryMayAwaitRelease() bool {
	return f.settingNeedsRestart() && f.mayAwaitRelease() && !f.history.Pods.SlowCPUResize
}

// mayAwaitRelease reports whether a scale-down of memory may be left to new pods.
func (f *facts) mayAwaitRelease() bool {
	switch h := f.history; {
	case f.policy.relatesResources():
		return false // CPU that moves with memory would not wait for it.
	case h.Pods.Stateful && h.Current.Replicas == 1:
		return false // The only replica of a database would first try the size after a drain or a failure, with none to stand in.
	default:
		return h.CanAwaitRelease
	}
}

// probeNeedsRestart reports whether a probe would lower a pod's limit into its page cache, which the kubelet refuses.
func (f *facts) probeNeedsRestart() bool { return f.history.Pods.Known && f.memoryLimitMayFall() }

// restartForbidden holds a scale-down of memory if the engine would have to restart for it, and the policy does not allow that.
func restartForbidden(f *facts) []Floor {
	if !f.settingNeedsRestart() || f.restartRemedy() == "" {
		return nil
	}
	return []Floor{f.holdForRestart(fmt.Sprintf("`%s` follows the limit only when %s starts", f.setting.Name, f.setting.Engine))}
}

func (f *facts) holdForRestart(why string) Floor {
	message := fmt.Sprintf("%s, so it would have to restart; it waits until its policy has %s", why, f.restartRemedy())
	return f.hold(size.Memory, Reason{reason.NeedsRestart, message}, time.Time{})
}

// restartRemedy returns what the policy lacks to allow a restart of the service, or "" if it lacks nothing or its agent needs no restart.
func (f *facts) restartRemedy() string {
	h, needed := f.history, DisruptionRolling
	if h.Current.Replicas == 1 {
		needed = DisruptionRestart
	}
	allowed := f.policy.Disruption
	if f.changesInPlace() {
		allowed = DisruptionNone
	}
	if f.exactPin(size.Memory) != nil && f.overrulesTeam(size.Memory) {
		allowed = f.policy.disruptionForPin(allowed)
	}
	switch {
	case h.Asleep, allowed == DisruptionRestart, allowed != DisruptionNone && needed == DisruptionRolling:
		return ""
	case f.mayAwaitRelease():
		return ""
	case f.changesInPlace():
		return "disruption: " + string(needed) + ", and a rule that does not change everything in place"
	default:
		return "disruption: " + string(needed)
	}
}
