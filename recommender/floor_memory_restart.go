package recommender

import (
	"fmt"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Some scale-downs of memory must not be applied to a running replica. For example, a JVM whose heap is 75 % of the limit computes that
// heap once, when it starts. If its limit were lowered in place, the heap could outgrow the new limit, and the container would be
// OOM-killed.
//
// Such a scale-down needs a restart, or has to wait for the new pods of the owner's next release. If neither is allowed, this file holds it
// back. The "engine" is the program in the container, and its "setting" is the configured size of its heap or cache.
//
// The agent is the program that applies sizes in the cluster. A floor is the least that the service should have, so a floor at the current
// memory holds a scale-down.

// settingNeedsRestart reports whether a scale-down may lower the limit, while a running engine would keep the setting that it computed from
// the old limit.
func (f *facts) settingNeedsRestart() bool {
	return f.setting.Mode == SettingFollows && f.setting.ReadAtStart && f.memoryLimitMayFall()
}

// memoryMayAwaitRelease reports whether the agent may give the lower memory only to new pods, while it goes on changing CPU in place.
func (f *facts) memoryMayAwaitRelease() bool {
	return f.settingNeedsRestart() && f.mayAwaitRelease() && !f.history.Pods.SlowCPUResize
}

// mayAwaitRelease reports whether a scale-down of memory may be applied to new pods only, so that no running replica is restarted.
func (f *facts) mayAwaitRelease() bool {
	switch h := f.history; {
	case f.policy.relatesResources():
		return false // The policy ties CPU to memory, and the change of CPU would not wait for new pods.
	case h.Pods.Stateful && h.Current.Replicas == 1:
		// The only replica of a database would first try the new size after a drain or a failure, when no other replica can stand in.
		return false
	default:
		return h.CanAwaitRelease
	}
}

// probeNeedsRestart reports whether a probe (a trial scale-down that takes page cache away) would lower a pod's memory limit. The kubelet
// refuses to lower a limit in place below the usage, in which it counts the page cache.
func (f *facts) probeNeedsRestart() bool { return f.history.Pods.Known && f.memoryLimitMayFall() }

// restartForbidden holds a scale-down of memory if the engine would have to restart for it, and the policy does not allow that.
func restartForbidden(f *facts) []Floor {
	if !f.settingNeedsRestart() || f.missingRestartPermission() == "" {
		return nil
	}
	return []Floor{f.holdForRestart(fmt.Sprintf("`%s` follows the limit only when %s starts", f.setting.Name, f.setting.Engine))}
}

// holdForRestart returns a floor at the current memory, whose message says why a restart is needed and how to allow one.
func (f *facts) holdForRestart(why string) Floor {
	message := fmt.Sprintf("%s, so it would have to restart; it waits until its policy has %s", why, f.missingRestartPermission())
	return f.hold(size.Memory, Reason{reason.NeedsRestart, message}, time.Time{})
}

// missingRestartPermission returns what the policy would have to say to allow a restart of the service, such as "disruption: rolling". It
// returns "" if the policy allows the restart, or if the scale-down can do without one.
func (f *facts) missingRestartPermission() string {
	h, needed := f.history, DisruptionRolling
	if h.Current.Replicas == 1 {
		needed = DisruptionRestart
	}
	allowed := f.policy.Disruption
	// A rule that resizes many times a day never restarts a replica for an ordinary change, whatever the policy allows.
	if f.changesInPlace() {
		allowed = DisruptionNone
	}
	// A person has pinned memory to a size. If only the service's team has forbidden restarts, the pin overrules that.
	if f.exactPin(size.Memory) != nil && f.overrulesTeam(size.Memory) {
		allowed = f.policy.disruptionForPin(allowed)
	}
	switch {
	case h.Asleep: // No replica is running.
		return ""
	case allowed == DisruptionRestart, allowed != DisruptionNone && needed == DisruptionRolling:
		return ""
	case f.mayAwaitRelease():
		return ""
	case f.changesInPlace():
		return "disruption: " + string(needed) + ", and a rule that does not change everything in place"
	default:
		return "disruption: " + string(needed)
	}
}
