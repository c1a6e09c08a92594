package planner

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
)

// booster gives new pods their startup boost, and takes it back.
type booster struct {
	*facts

	placement *placement
}

func (b *booster) mayBoost(pod *replica) bool {
	w := b.Workload
	switch {
	case IsHeld(b.Recommendation): // A boost ends with a resize, so none begins while people want no changes.
		return false
	case pod.CPU.Request == 0, w.Kind == pods.CronJob, w.CheckOwnership() != nil, b.requireConstraints().Vertical != nil:
		return false
	case kube.HasPodLevelResources(&pod.Spec):
		return false
	case pod.Spec.NodeName != "": // Without the scheduler, a pod that does not fit fails instead of waiting.
		return false
	case pods.RestartsFor(pod.Container, pods.CPU):
		return false
	case b.isMovingForCPU(): // The server lends CPU only to pods that can give it back.
		return true
	case b.hasWholeCores(), b.note.ExtraCPUFailure() != nil:
		return false
	case pod.IsGuaranteed() && b.mayRunOnFixedCPU(pod): // It would keep the boost for its whole life.
		return false
	case pod.Spec.OS != nil && pod.Spec.OS.Name == corev1.Windows, pod.Spec.NodeSelector[corev1.LabelOSStable] == string(corev1.Windows):
		return false
	case w.Operated != nil && w.Resource() == nil: // Nobody knows what its operator does about a resize.
		return false
	default:
		return !b.Workload.RestartsStuckResizes()
	}
}

// isMovingForCPU reports whether the next pod is the successor of one that was evicted to get temporary CPU.
func (b *booster) isMovingForCPU() bool {
	if !b.note.IsMovingForCPU() || !b.temporary.isWanted {
		return false
	}
	return !slices.ContainsFunc(b.set.All, func(pod *corev1.Pod) bool { // Further pods are from a scale-out.
		boost := kube.ReadBoost(pod.Annotations, b.Container)
		return pod.Spec.NodeName == "" && boost != nil && boost.IsForMove
	})
}

// mayRunOnFixedCPU reports whether a pod may get a node whose kubelet has kept a boost of the service.
func (b *booster) mayRunOnFixedCPU(pod *replica) bool {
	fixed := b.note.FixedCPUNodes()
	if b.requireConstraints().Nodes == nil {
		return len(fixed) > 0
	}
	return b.ledger().MayRunOnAny(pod.Replica, func(node string) bool { return slices.Contains(fixed, node) })
}

// longestStart is how long a pod that does not become ready counts as starting. A standby may never be ready, by design.
const longestStart = 10 * time.Minute

// boostEnd returns when the boost of a pod ends, and why. The time is zero while the pod has not begun to start.
func (r *replica) boostEnd() (end time.Time, why string) {
	duration := time.Duration(r.Boost.Seconds) * time.Second
	if ready := kube.Condition(r.Pod, corev1.PodReady); ready != nil {
		return ready.LastTransitionTime.Add(duration), "it has started"
	}
	if r.Status.StartTime == nil {
		return time.Time{}, ""
	}
	return r.Status.StartTime.Add(longestStart + duration), "it has not become ready in ten minutes"
}

// endBoost takes back the boost of the next pod that has started, takes too long for that, or finds no node with it. The pod's
// annotation has all that it takes, so this needs no recommendation.
func (b *booster) endBoost() *Action {
	return b.firstAction(func(pod *replica) *Action {
		if pod.Boost == nil {
			return nil
		}
		if pod.IsBoostKept {
			until, _ := kube.BoostKeptUntil(pod.Annotations)
			b.revisitAfter(until.Sub(b.now))
			return nil
		}
		end, why := pod.boostEnd()
		keeps := pod.Size[pods.CPU]
		switch {
		case pod.FindsNoRoom() && pod.Boost.IsForMove && !b.placement.isStranded(pod, time.Time{}):
			return nil
		case pod.FindsNoRoom():
			why = pod.DescribeNoRoom()
		case end.IsZero():
			return nil
		case end.After(b.now):
			b.revisitAfter(end.Sub(b.now))
			return nil
		case pod.Boost.IsForMove && b.temporary.isWanted:
			// The CPU stays as temporary CPU, or an autoscaler would take the room away again. Only a resize ends a boost.
			keeps = keeps.AtLeast(lessAMillicore(pod.CPU))
		}
		b.revisitAfter(BlockedInterval)                          // in case the API server rejects it
		if keeps = b.admittedCPU(pod, keeps); keeps == pod.CPU { // A team can write the annotation, with any amount to return to.
			return nil
		}
		change := pods.Size{pods.CPU: pod.CPU}.DescribeChange(pods.Size{pods.CPU: keeps})
		reason := fmt.Sprintf("ended the startup boost of the pod %s, as %s: %s", pod.Name, why, change)
		return write(EndedBoost, NextStepDelay, reason, pod.resizeCPU(keeps))
	})
}

// recordBoosts writes on the next pod what its kubelet has made of a resize of its boost. It has to come before the rule that withdraws
// a refused resize, after which nothing else would tell the boost from a size. A rejection is no obstacle to any size.
func (b *booster) recordBoosts() *Action {
	for _, pod := range b.pods {
		if action := pod.recordBoost(b.now); action != nil && action.Rejection(b.Rejections) == nil {
			return action
		}
	}
	return nil
}

func (r *replica) recordBoost(now time.Time) *Action {
	boost := kube.ReadBoost(r.Annotations, r.Container.Name)
	if boost == nil || r.ContainerStatus.Resources == nil {
		return nil
	}
	boosted := pods.Amount{Request: boost.BoostedRequest, Limit: boost.BoostedLimit}
	switch {
	case r.CPU == boosted: // Nobody asks for other CPU.
		return nil
	case r.GrantedCPU() != boosted:
		removal := AnnotatePod{Pod: r.Pod, Name: kube.BoostPrefix + r.Container.Name}
		return write(Recorded, NextStepDelay, "recorded that the startup boost of the pod "+r.Name+" is over", removal)
	case r.Obstacle() == nil: // The kubelet has not answered yet.
		return nil
	}
	delay := r.boostRetryDelay()
	if until, isRecorded := kube.BoostKeptUntil(r.Annotations); isRecorded && (delay == 0 || until.After(now)) {
		return nil
	}
	mark := AnnotatePod{Pod: r.Pod, Name: kube.BoostKeptAnnotation, Value: new(now.Add(delay).UTC().Format(time.RFC3339))}
	return write(Recorded, NextStepDelay, "recorded that the pod "+r.Name+" still has its startup boost", mark)
}

// boostRetryDelay returns how long to leave the CPU of a boosted pod alone after its kubelet has not made a resize.
func (r *replica) boostRetryDelay() time.Duration {
	switch {
	case !r.IsBlocked(), !r.IsSeen(), r.Obstacle().Reason != corev1.PodReasonInfeasible: // Nothing says that the boost cannot end.
		return 0
	case r.CPU.Exceeds(r.GrantedCPU()), r.Size[pods.Memory] != r.Granted[pods.Memory]: // The refusal may be about those.
		return retryFullNode
	default:
		return note.RetryFixedCPU
	}
}

// endBoosts needs no recommendation, and no hold stops it.
func (b *booster) endBoosts() *Action {
	if b.Agent.DryRun {
		return nil
	}
	if !b.Agent.MayPatchPods {
		return b.endBoost()
	}
	return first(b.recordBoosts, b.endBoost)
}
