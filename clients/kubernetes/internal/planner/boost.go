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

// booster decides whether a new pod may get a startup boost, and ends the boost later. A boost is extra CPU with which a pod starts, for
// example 2 cores instead of 500m while a JVM warms up. It goes through these stages:
//
//  1. If mayBoost agrees, the webhook gives the new pod 2 cores. It records both amounts in an annotation of the pod (pod.Boost).
//  2. Once the pod has started, endBoost resizes it in place to 500m.
//  3. Once the kubelet has applied that resize, recordBoost removes the annotation. If the kubelet refuses, recordBoost adds a second
//     annotation with the time of the next attempt. Until then, pod.IsBoostKept is true.
//
// Temporary CPU is something else: running pods get it for a surge of load. The two meet if a pod is evicted because its node has no room
// for temporary CPU. The pod that replaces it gets that CPU as a boost (Boost.IsForMove).
type booster struct {
	*facts // what is known about the service, which is one container of a workload

	placement *placement
}

// mayBoost reports whether a new pod may get a boost. Most cases rule out a pod whose boost could not be taken back without harm.
func (b *booster) mayBoost(pod *replica) bool {
	w := b.Workload
	switch {
	case IsHeld(b.Recommendation): // The server holds back all changes, and ending a boost would be one.
		return false
	// The pod has no request to return to, belongs to a Job, is not the agent's to change, or is sized by a VerticalPodAutoscaler.
	case pod.CPU.Request == 0, w.Kind == pods.CronJob, w.CheckOwnership() != nil, b.requireConstraints().Vertical != nil:
		return false
	case kube.HasPodLevelResources(&pod.Spec):
		return false
	case pod.Spec.NodeName != "": // Without the scheduler, a pod that does not fit fails instead of waiting.
		return false
	case pods.RestartsFor(pod.Container, pods.CPU):
		return false
	// The pod replaces one that was evicted to get more CPU. The server recommends such CPU only for pods that can give it back, so the
	// checks below are not needed.
	case b.isMovingForCPU():
		return true
	// The pod may get exclusive cores, which a kubelet does not resize. Or the note (the agent's annotation on the workload) records that a
	// kubelet has recently refused to change extra CPU.
	case b.hasWholeCores(), b.note.ExtraCPUFailure() != nil:
		return false
	case pod.IsGuaranteed() && b.mayRunOnFixedCPU(pod): // The pod might keep the boost for its whole life.
		return false
	case pod.Spec.OS != nil && pod.Spec.OS.Name == corev1.Windows, pod.Spec.NodeSelector[corev1.LabelOSStable] == string(corev1.Windows):
		return false
	case w.Operated != nil && w.Resource() == nil: // The custom resource cannot be read, so the operator's reaction to a resize is unknown.
		return false
	default:
		// Some operators restart a pod whose resize the kubelet does not make at once.
		return !b.Workload.RestartsStuckResizes()
	}
}

// isMovingForCPU reports whether the next new pod replaces one that was evicted because its node had no room for temporary CPU (extra CPU
// for a surge of load). The new pod gets that CPU in the form of a boost.
func (b *booster) isMovingForCPU() bool {
	if !b.note.IsMovingForCPU() || !b.temporary.isWanted {
		return false
	}
	// If a pod with such a boost already waits for a node, that pod is the replacement, and any further pod comes from a scale-out.
	return !slices.ContainsFunc(b.set.All, func(pod *corev1.Pod) bool {
		boost := kube.ReadBoost(pod.Annotations, b.Container)
		return pod.Spec.NodeName == "" && boost != nil && boost.IsForMove
	})
}

// mayRunOnFixedCPU reports whether a pod may be scheduled to a node whose kubelet has refused to take back an earlier boost of the service,
// as a kubelet with the static CPU manager does.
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

// endBoost takes back the boost of the first pod that has started, takes too long to start, or finds no node with the boost. The pod's
// annotation has the CPU to return to, so this needs no recommendation.
func (b *booster) endBoost() *Action {
	return b.firstAction(func(pod *replica) *Action {
		if pod.Boost == nil {
			return nil
		}
		// The kubelet has refused to end the boost, and is not asked again until the recorded time.
		if pod.IsBoostKept {
			until, _ := kube.BoostKeptUntil(pod.Annotations)
			b.revisitAfter(until.Sub(b.now))
			return nil
		}
		end, why := pod.boostEnd()
		remaining := pod.Size[pods.CPU] // pod.Size leaves the boost out, while pod.CPU includes it.
		switch {
		// The pod's predecessor was evicted to get this CPU, so the pod may wait a while for a node that has it.
		case pod.FindsNoRoom() && pod.Boost.IsForMove && !b.placement.isStuckPending(pod, time.Time{}):
			return nil
		case pod.FindsNoRoom():
			why = pod.DescribeNoRoom()
		case end.IsZero():
			return nil
		case end.After(b.now):
			b.revisitAfter(end.Sub(b.now))
			return nil
		case pod.Boost.IsForMove && b.temporary.isWanted:
			// The pod was moved to get this CPU, so it keeps the CPU as temporary CPU. Otherwise a node autoscaler would remove the room
			// again. Only a resize marks a boost as ended, so the pod loses one millicore.
			remaining = remaining.AtLeast(minusOneMillicore(pod.CPU))
		}
		b.revisitAfter(BlockedInterval) // The API server may reject the resize.
		// The pod's owner can write any amount to return to into the annotation, so that amount has to pass admission too.
		remaining = b.admittedCPU(pod, remaining)
		if remaining == pod.CPU {
			return nil
		}
		change := pods.Size{pods.CPU: pod.CPU}.DescribeChange(pods.Size{pods.CPU: remaining})
		reason := fmt.Sprintf("ended the startup boost of the pod %s, as %s: %s", pod.Name, why, change)
		return write(EndedBoost, NextStepDelay, reason, pod.resizeCPU(remaining))
	})
}

// recordBoosts annotates the first boosted pod whose kubelet has applied or refused a resize of its CPU.
//
// It has to run before withdrawBlockedResizes, which sets a pod's spec back to what its kubelet has granted. Once a refused resize is
// withdrawn, only the annotation tells that the pod's CPU is still a boost, and not its size. If the API server rejects the annotation, the
// pod is skipped, so that no resize is held up.
func (b *booster) recordBoosts() *Action {
	for _, pod := range b.pods {
		if action := pod.recordBoost(b.now); action != nil && action.Rejection(b.Rejections) == nil {
			return action
		}
	}
	return nil
}

// recordBoost removes the annotation of a boost that has ended. If the kubelet has refused to end the boost, it records when to try again.
func (r *replica) recordBoost(now time.Time) *Action {
	boost := kube.ReadBoost(r.Annotations, r.Container.Name)
	if boost == nil || r.ContainerStatus.Resources == nil {
		return nil
	}
	boosted := pods.Amount{Request: boost.BoostedRequest, Limit: boost.BoostedLimit}
	switch {
	case r.CPU == boosted: // The pod's spec still has the boost.
		return nil
	case r.GrantedCPU() != boosted: // The kubelet has ended the boost.
		removal := AnnotatePod{Pod: r.Pod, Name: kube.BoostPrefix + r.Container.Name}
		return write(Recorded, NextStepDelay, "recorded that the startup boost of the pod "+r.Name+" is over", removal)
	case r.ResizeObstacle() == nil: // The kubelet has not answered yet.
		return nil
	}
	delay := r.boostRetryDelay()
	// The refusal is recorded already. Write it again only if the recorded time has passed and a new delay begins.
	if until, isRecorded := kube.BoostKeptUntil(r.Annotations); isRecorded && (delay == 0 || until.After(now)) {
		return nil
	}
	mark := AnnotatePod{Pod: r.Pod, Name: kube.BoostKeptAnnotation, Value: new(now.Add(delay).UTC().Format(time.RFC3339))}
	return write(Recorded, NextStepDelay, "recorded that the pod "+r.Name+" still has its startup boost", mark)
}

// boostRetryDelay returns how long to leave the CPU of a boosted pod alone after its kubelet has not applied a resize.
func (r *replica) boostRetryDelay() time.Duration {
	switch {
	case !r.IsResizeBlocked(), !r.IsSpecObserved(), r.ResizeObstacle().Reason != corev1.PodReasonInfeasible: // Nothing says that the boost cannot end.
		return 0
	case r.CPU.Exceeds(r.GrantedCPU()), r.Size[pods.Memory] != r.Granted[pods.Memory]:
		// The resize also raises the CPU or changes the memory, which may be what the kubelet refuses.
		return retryFullNode
	default:
		return note.RetryFixedCPU
	}
}

// endBoosts returns the next write that records or ends a boost. It needs no recommendation, and also runs while changes are on hold.
func (b *booster) endBoosts() *Action {
	if b.Agent.DryRun {
		return nil
	}
	if !b.Agent.MayPatchPods {
		return b.endBoost()
	}
	return firstOf(b.recordBoosts, b.endBoost)
}
