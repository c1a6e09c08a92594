package planner

import (
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file answers questions about the server's recommendation: what its policy allows, in which direction it changes a resource, and how
// urgent that is. A rescue is an urgent raise, such as after an OOM kill. The note is the agent's annotation on the workload, with the size
// for new pods and the sizes that have recently failed.
//
// A recommendation has three sizes. It was computed from fs.current. fs.target is to be applied now. recommended() is the size that the
// target may reach only later.
//
// The server can keep a request close to the recent usage by resizing pods often. Such a request is said to follow:
//   - hasFollowingCPU says that the service's CPU request follows the load in general.
//   - followsLoad says that this one recommendation is a short-lived change of CPU.
//   - followsUsage says that this one recommendation adapts the memory request to the usage of the last day.
//
// Three predicates describe a pod after an OOM kill. The first is the widest:
//   - isShortOfMemory: the kill was within the last hour, or the container has not started again.
//   - isKilledAtItsLimit: in addition, no resize is known to have helped.
//   - isDown: the pod is short of memory and not ready. This differs from pod.IsDown, which says that the container is not running.

const (
	// rescueDelay is how long the agent restarts no healthy pod for a rescue. That gives the pod that was killed time to recover.
	rescueDelay = 10 * time.Minute
	// recentKillWindow is how long after an OOM kill a pod counts as short of memory, and gets memory before the other replicas.
	recentKillWindow = time.Hour
)

const (
	// rolling allows restarting replicas while others serve. restart allows any restart, even with an outage.
	rolling = tidemarkv1.Disruption_DISRUPTION_ROLLING
	restart = tidemarkv1.Disruption_DISRUPTION_RESTART
)

// IsHeld reports whether the server holds back all changes of a service.
func IsHeld(r *tidemarkv1.Recommendation) bool {
	return slices.ContainsFunc(r.GetReasons(), func(why *tidemarkv1.Reason) bool { return reason.IsHold(why.GetCode()) })
}

// HasReason reports whether a recommendation has a reason with one of some codes.
func HasReason(r *tidemarkv1.Recommendation, codes ...string) bool {
	return slices.ContainsFunc(r.GetReasons(), func(why *tidemarkv1.Reason) bool { return slices.Contains(codes, why.GetCode()) })
}

// allows reports whether the recommendation allows a kind of disruption, such as a rolling restart. The kinds are ordered, and each
// includes the milder ones.
func (fs *facts) allows(disruption tidemarkv1.Disruption) bool {
	return fs.Recommendation.GetDisruption() >= disruption
}

// modeOf returns the policy's mode for a resource, such as observe-only.
func (fs *facts) modeOf(r pods.Resource) tidemarkv1.Mode {
	modes := fs.Recommendation.GetModes()
	return [...]tidemarkv1.Mode{pods.CPU: modes.GetCpu(), pods.Memory: modes.GetMemory()}[r]
}

// isOff reports whether sizing is turned off for a resource or for the whole workload. Pods then go back to the template's amount.
func (fs *facts) isOff(r pods.Resource) bool {
	return fs.IsLeaving || fs.modeOf(r) == tidemarkv1.Mode_MODE_OFF // IsLeaving: the workload has opted out, for example.
}

// isSized reports whether the policy lets a resource rise.
func (fs *facts) isSized(r pods.Resource) bool {
	return !fs.isOff(r) && fs.modeOf(r) != tidemarkv1.Mode_MODE_OBSERVE_ONLY
}

// mayLower reports whether the policy lets a resource fall, and the server has no doubt about its data.
func (fs *facts) mayLower(r pods.Resource) bool {
	return fs.modeOf(r) == tidemarkv1.Mode_MODE_ENFORCE && !slices.Contains(fs.Recommendation.GetWithheld(), r.String())
}

func (fs *facts) raises(r pods.Resource) bool { return fs.target[r].Request > fs.current[r].Request }

func (fs *facts) lowers(r pods.Resource) bool {
	return fs.target[r].Request > 0 && fs.target[r].Request < fs.current[r].Request
}

// followsLoad reports whether the recommendation changes only the CPU, to follow the load. Such changes come so often that one may
// replace another halfway.
func (fs *facts) followsLoad() bool {
	r := fs.Recommendation
	if r.GetTarget().GetMemoryBytes() != r.GetCurrent().GetMemoryBytes() {
		return false
	}
	// The change is temporary CPU for a surge of load, or a change of the ordinary CPU that comes together with such a surge.
	return model.IsTemporary(r, size.CPU) || fs.temporary.keepInPlace
}

// followsUsage reports whether the recommendation changes a memory request that follows the usage of the last day. Such a change is not
// worth a restart. If the agent refuses it, the server recommends a request that lasts for weeks instead.
func (fs *facts) followsUsage() bool {
	cause := model.Adjustment(fs.Recommendation, size.Memory).GetCause()
	// The server lets the request follow the usage only while an agent keeps it up to date in place. An override, such as a size that a
	// person has pinned, is no such change, and neither is a rescue.
	return fs.Recommendation.GetHasInPlaceAgent() && cause != "" && !reason.IsOverride(cause) && !fs.isRescue()
}

// forTemplate adapts a size for the pod template. A template stays when the agent is gone, so its memory request has to cover the usage of
// weeks, and not only that of the last day.
func (fs *facts) forTemplate(s pods.Size) pods.Size {
	s[pods.Memory].Request = model.LastingMemory(fs.Recommendation, s[pods.Memory].Request, s[pods.Memory].Limit)
	return s
}

// hasFollowingCPU reports whether the server lowers and raises the service's CPU request with the load, with or without the limit. Only
// then does the recommendation include the usage that the request follows.
func (fs *facts) hasFollowingCPU() bool {
	return fs.Recommendation.GetFollowedUsage().GetLatest().GetCpuMillis() > 0
}

// isAboveRequest reports whether a pod has used more than its request for ten minutes. It applies only to a request that follows the usage.
//
// For memory, the latest usage is enough if the node also runs a pod with data, such as a database. The kernel takes the memory that a pod
// uses beyond its request from the page cache of the other pods, and the kubelet evicts nothing while enough page cache is left.
func (fs *facts) isAboveRequest(pod *replica, r pods.Resource) bool {
	used := fs.Recommendation.GetFollowedUsage()
	exceedsRequest := func(usage *tidemarkv1.Size) bool {
		return pod.Granted[r].Request < pods.SizeFromAPI(usage, nil)[r].Request
	}
	if exceedsRequest(used.GetSustained()) {
		return true
	}
	return r == pods.Memory && exceedsRequest(used.GetLatest()) && fs.ledger().HasDataBeside(pod.Replica)
}

// findAutoscaler returns a HorizontalPodAutoscaler that forbids changing a request from one amount to another, or nil. An autoscaler that
// scales by utilization would react to the new request by changing the replicas. The result is nil in these cases:
//   - The change is a raise, and the need for CPU is urgent.
//   - The server knows of the autoscaler, and has allowed for it. The server does not know of it if none of the programs that send it data
//     may read that object.
//   - The autoscaler cannot react: its minimum equals its maximum, or the change is a raise and the workload is at the maximum.
func (fs *facts) findAutoscaler(r pods.Resource, from, to int64) *kube.Autoscaler {
	if to > from && model.IsUrgent(fs.Recommendation, size.CPU) {
		return nil
	}
	// This label lists the resources by which the autoscaler scales, so the server has taken the autoscaler into account.
	if strings.Contains(fs.Recommendation.GetLabels()[labelname.AutoscaledBy], string(r.Name())) {
		return nil
	}
	for _, a := range fs.requireConstraints().Horizontal {
		cannotHelp := to > from && fs.Workload.Replicas >= a.MaxReplicas
		if a.ScalesBy(r.Name(), fs.Container) && a.MinReplicas < a.MaxReplicas && !cannotHelp {
			return &a
		}
	}
	return nil
}

// isRescue reports whether the server recommends a rescue, or the agent is still applying one whose size the server has seen already.
// fs.Admitted is the recommendation that began the change in progress.
func (fs *facts) isRescue() bool {
	return model.IsRescue(fs.Recommendation) || (fs.isChanging() && model.IsRescue(fs.Admitted))
}

func (fs *facts) recommended() pods.Size {
	return pods.SizeFromAPI(fs.Recommendation.GetRecommended(), fs.Recommendation.GetRecommendedLimits())
}

// isRecovering reports whether an ordinary change comes right after the raise for an OOM kill. Both the kill and the last change of the
// noted size have to be recent. If the kill were enough, a workload that keeps being killed could never get a larger size by a restart.
func (fs *facts) isRecovering() bool {
	if fs.isRescue() || !fs.note.IsStored() || fs.since(fs.note.ChangeTime()) >= rescueDelay {
		return false
	}
	return fs.findPod(func(pod *replica) bool { return fs.since(pod.KillTime()) < rescueDelay }) != nil
}

func (fs *facts) isShortOfMemory(pod *replica) bool { return isShortOfMemory(pod.Replica, fs.now) }

// isShortOfMemory reports whether a pod is down after an OOM kill, or has had one recently.
func isShortOfMemory(pod *pods.Replica, now time.Time) bool {
	if pod.KillTime().IsZero() {
		return false
	}
	return pod.IsDown() || now.Sub(pod.KillTime()) < recentKillWindow
}

// needsNewPod reports whether a replica is short of memory, and its kubelet or the API server refuses to resize it in place. A new pod may
// still start with more memory.
func (fs *facts) needsNewPod(pod *replica) bool {
	if !fs.isShortOfMemory(pod) {
		return false
	}
	// The API server or the kubelet refuses the resize now. Otherwise the note may say that this node has refused more memory earlier.
	if pod.rejection != nil || pod.IsRefusedForGood() {
		return true
	}
	failure := fs.note.ResizeFailure()
	if failure == nil || !failure.IsOn(pod.Spec.NodeName) {
		return false
	}
	return pods.SizeOf(failure.Size)[pods.Memory].Exceeds(pod.Granted[pods.Memory])
}

// wasKilledAt reports whether the server knows of an OOM kill with at least an amount of memory. The few Ki that the agent may have added
// to the limit to repair a cgroup (nudges) do not count.
func (fs *facts) wasKilledAt(memory pods.Amount) bool {
	return memory.Capacity() > 0 && memory.Capacity() <= kube.WithoutNudges(fs.Recommendation.GetKilledMemoryBytes())
}

// isKilledAtItsLimit reports whether a pod is short of memory, and is either down or was killed again after the agent's last resize. A kill
// at an earlier, lower limit says nothing about the present one.
func (fs *facts) isKilledAtItsLimit(pod *replica) bool {
	return fs.isShortOfMemory(pod) && (pod.IsDown() || pod.WasKilledSinceResize())
}

// isDown reports whether a pod is out of service for lack of memory.
func (fs *facts) isDown(pod *replica) bool { return fs.isShortOfMemory(pod) && !pod.IsReady() }

// isUrgentFor reports whether a raise, other than temporary CPU, is urgent for this pod. The raise is not urgent if it only answers the OOM
// kill of another replica.
func (fs *facts) isUrgentFor(pod *replica) bool {
	if fs.isShortOfMemory(pod) || model.IsUrgent(fs.Recommendation, size.CPU) {
		return true
	}
	return fs.isRescue() && fs.findPod(fs.isShortOfMemory) == nil
}
