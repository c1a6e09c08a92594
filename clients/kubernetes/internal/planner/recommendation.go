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

// This file has what the facts say about the recommendation, and how urgent it is.

const (
	// rescueDelay is how long a rescue restarts no healthy pod. Meanwhile the pod that was killed recovers.
	rescueDelay = 10 * time.Minute
	// shortTime is how long after an OOM kill a pod gets memory before the others.
	shortTime = time.Hour
)

const (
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

// allows reports whether the recommendation allows a disruption.
func (fs *facts) allows(disruption tidemarkv1.Disruption) bool {
	return fs.Recommendation.GetDisruption() >= disruption
}

// modeOf returns the mode of a resource.
func (fs *facts) modeOf(r pods.Resource) tidemarkv1.Mode {
	modes := fs.Recommendation.GetModes()
	return [...]tidemarkv1.Mode{pods.CPU: modes.GetCpu(), pods.Memory: modes.GetMemory()}[r]
}

func (fs *facts) isOff(r pods.Resource) bool {
	return fs.IsLeaving || fs.modeOf(r) == tidemarkv1.Mode_MODE_OFF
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
	return model.IsTemporary(r, size.CPU) || fs.temporary.keepInPlace
}

// followsUsage reports whether the recommendation changes a memory request that is sized for a day. That is worth no restart, and a
// refusal has the server size it for weeks.
func (fs *facts) followsUsage() bool {
	cause := model.Adjustment(fs.Recommendation, size.Memory).GetCause()
	return fs.Recommendation.GetHasInPlaceAgent() && cause != "" && !reason.IsPlanned(cause) && !fs.isRescue()
}

// forTemplate returns a size with the memory request that covers the whole window, as a template outlasts the agent.
func (fs *facts) forTemplate(s pods.Size) pods.Size {
	s[pods.Memory].Request = model.LastingMemory(fs.Recommendation, s[pods.Memory].Request, s[pods.Memory].Limit)
	return s
}

// hasFollowingCPU reports whether the service's CPU follows the load, with or without its limit.
func (fs *facts) hasFollowingCPU() bool {
	return fs.Recommendation.GetFollowedUsage().GetLatest().GetCpuMillis() > 0
}

// isAboveRequest reports whether a pod has used more than a request that follows the usage for ten minutes.
//
// Beside a pod with data, memory does not wait for that. The kernel takes what a pod uses beyond its request from the page cache of the
// others, and the kubelet evicts nothing while enough of that is left.
func (fs *facts) isAboveRequest(pod *replica, r pods.Resource) bool {
	used := fs.Recommendation.GetFollowedUsage()
	isBelow := func(usage *tidemarkv1.Size) bool {
		return pod.Granted[r].Request < pods.SizeFromAPI(usage, nil)[r].Request
	}
	if isBelow(used.GetSustained()) {
		return true
	}
	return r == pods.Memory && isBelow(used.GetLatest()) && fs.ledger().HasDataBeside(pod.Replica)
}

// findAutoscaler returns a HorizontalPodAutoscaler that would answer a change of a request, and that the server has not known of, or nil.
// That happens if no source may read it. An urgent raise is made all the same, and so is one at the maximum of replicas.
func (fs *facts) findAutoscaler(r pods.Resource, from, to int64) *kube.Autoscaler {
	if to > from && model.IsUrgent(fs.Recommendation, size.CPU) {
		return nil
	}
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

// isRescue reports whether a rescue is recommended, or is not over although the server has seen its size.
func (fs *facts) isRescue() bool {
	return model.IsRescue(fs.Recommendation) || (fs.isChanging() && model.IsRescue(fs.Admitted))
}

func (fs *facts) recommended() pods.Size {
	return pods.SizeFromAPI(fs.Recommendation.GetRecommended(), fs.Recommendation.GetRecommendedLimits())
}

// isRecovering reports whether an ordinary change comes right after the raise for an OOM kill. The age of the note counts too, or a
// workload that keeps being killed could never be given a larger size by a restart.
func (fs *facts) isRecovering() bool {
	if fs.isRescue() || !fs.note.IsStored() || fs.since(fs.note.Changed()) >= rescueDelay {
		return false
	}
	return fs.findPod(func(pod *replica) bool { return fs.since(pod.KillTime()) < rescueDelay }) != nil
}

func (fs *facts) isShort(pod *replica) bool { return isShort(pod.Replica, fs.now) }

// isShort reports whether a pod is down after an OOM kill, or has had one recently.
func isShort(pod *pods.Replica, now time.Time) bool {
	if pod.KillTime().IsZero() {
		return false
	}
	return pod.IsDown() || now.Sub(pod.KillTime()) < shortTime
}

// needsNewPod reports whether a replica is out of memory, and its kubelet or the API server refuses to resize it. That says nothing
// against a new pod with more.
func (fs *facts) needsNewPod(pod *replica) bool {
	if !fs.isShort(pod) {
		return false
	}
	if pod.rejection != nil || pod.IsRefusedForGood() {
		return true
	}
	failure := fs.note.ResizeFailure()
	if failure == nil || !failure.IsOn(pod.Spec.NodeName) {
		return false
	}
	return pods.SizeOf(failure.Size)[pods.Memory].Exceeds(pod.Granted[pods.Memory])
}

// wasKilledAt reports whether the server knows of an OOM kill with at least an amount of memory.
func (fs *facts) wasKilledAt(memory pods.Amount) bool {
	return memory.Capacity() > 0 && memory.Capacity() <= kube.WithoutNudges(fs.Recommendation.GetKilledMemoryBytes())
}

// isKilledAtItsLimit reports whether a pod is short, and has not got more since. A kill counts at the limit that it hit.
func (fs *facts) isKilledAtItsLimit(pod *replica) bool {
	return fs.isShort(pod) && (pod.IsDown() || pod.WasKilledSinceResize())
}

// isDown reports whether a pod is out of service for lack of memory.
func (fs *facts) isDown(pod *replica) bool { return fs.isShort(pod) && !pod.IsReady() }

// isUrgentFor reports whether a lasting raise is the rescue of a pod, and not only that of another replica.
func (fs *facts) isUrgentFor(pod *replica) bool {
	if fs.isShort(pod) || model.IsUrgent(fs.Recommendation, size.CPU) {
		return true
	}
	return fs.isRescue() && fs.findPod(fs.isShort) == nil
}
