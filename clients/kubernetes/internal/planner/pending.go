package planner

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/dryrun"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/room"
)

// This file helps pods that stay Pending because of a size that the agent has chosen. Suppose that the agent has raised a service from 1Gi
// to 4Gi, and has written that into the note, the annotation from which the webhook sizes new pods. If no node has 4Gi free for the next
// pod, a replica is missing. The agent then lowers that pod, and goes back to an earlier size in the note. The earlier sizes are called
// fallbacks. In the code, nextSize is the size that the note gives to new pods now, and note.Template is the size that they would get
// without the note.

const (
	// maxKeptFallbacks limits the number of a workload's Pending pods for which other services must leave capacity free. A large scale-out
	// would otherwise block the raises of other services.
	maxKeptFallbacks = 5
	// webhookLag is how long the webhook may still give the old size to new pods after the note has changed.
	webhookLag = 2 * time.Second
)

// unblockPendingPods lowers the next pod that finds no node with a size from the agent. Except when sizing is turned off, it first lets the
// pod wait for a node for a while (isStuckPending). The cases are, in order:
//
//  1. The pod has an earlier, larger size of the note, and sizing has been turned off since. The pod gets the size of new pods.
//  2. The pod has an earlier, larger size, and the note has been lowered since. The pod gets the size of new pods too. If the agent would
//     try the larger size again, the note also records that size as failed.
//  3. No fallback is below what the agent has given to the pod. The size may be from a note that is gone (shrinkPodWithLostNote).
//  4. Otherwise both the note and the pod go back to the first fallback that is smaller: the last size that ran, or else the template's.
func (s *starter) unblockPendingPods() *Action {
	return s.firstAction(func(pod *replica) *Action {
		// A pod that was created after the note last changed, and that still differs from the note, has its size from elsewhere, such as
		// from a Job that a person has written. A pod that replaced it would have that size too.
		hasEarlierSize := pod.IsLastResizeByAgent() || pod.CreationTimestamp.Time.Before(s.note.ChangeTime().Add(webhookLag))
		if hasEarlierSize && s.isPendingWithSizingOff(pod) {
			why := fmt.Sprintf("gave the pod %s the %s of new pods, as its sizing is turned off", pod.Name, s.nextSize())
			return write(Restored, PollInterval, why, s.shrinkPending(pod, s.nextSize())...)
		}
		if hasEarlierSize && s.isPendingWithRaiseAbove(pod, s.nextSize()) && s.placement.isStuckPending(pod, time.Time{}) {
			if s.wouldAskAgainFor(pod) {
				failed := s.nextSize().GrownTo(pod.Size.AtMost(s.note.Goal().Size))
				return s.restoreForPendingPod(pod, failed, s.nextSize())
			}
			why := fmt.Sprintf("gave the pod %s the %s of new pods, as %s", pod.Name, s.nextSize(), pod.DescribeNoRoom())
			return write(Restored, PollInterval, why, s.shrinkPending(pod, s.nextSize())...)
		}
		fallbacks := s.note.Fallbacks()
		i := slices.IndexFunc(fallbacks, func(size pods.Size) bool { return s.isPendingWithRaiseAbove(pod, size) })
		if i < 0 {
			return s.shrinkPodWithLostNote(pod)
		}
		if !s.placement.isStuckPending(pod, pod.AgentResizeTime) { // After each resize, the pod gets the full time to find a node.
			return nil
		}
		// Only the resources that the scheduler lacks go back to the fallback. The others keep their raise.
		failed := s.note.Size().AtMost(pod.Size)
		fallback := failed
		for _, r := range pods.Resources {
			if pod.FindsNoRoomFor(r) || s.note.IsRollingOut() { // If the agent has changed the template, all of it is restored.
				fallback[r] = failed.AtMost(fallbacks[i])[r]
			}
		}
		return s.restoreForPendingPod(pod, failed, s.nearestAdmitted(fallback))
	})
}

// wouldAskAgainFor reports whether the service's goal (the size that all its pods should reach) still includes the raise with which a pod
// finds no node, and the note records no failure of that raise. The agent would then try that raise again. The size in the note may be
// lower meanwhile, because the server forgets the OOM kills of a release (a version of the pod template) while that release has no pod.
func (s *starter) wouldAskAgainFor(pod *replica) bool {
	return !s.note.IsRollingOut() && slices.ContainsFunc(pods.Resources, func(r pods.Resource) bool {
		raise := note.Attempt{Resource: r, From: s.nextSize()[r], To: pod.Size[r]}
		isWanted := raise.To.Request > raise.From.Request && s.note.Goal().Size[r].Request >= raise.To.Request
		return pod.FindsNoRoomFor(r) && isWanted && s.note.FindFailure(raise) == nil
	})
}

// restoreForPendingPod records that a pod finds no node with the failed size, and gives new pods the fallback until a node has room.
func (s *starter) restoreForPendingPod(pod *replica, failed, fallback pods.Size) *Action {
	return s.restoreSize(note.CannotStart{
		Failed: failed, Fallback: fallback, Reason: pod.DescribeNoRoom(), FoundNoNode: true, SeemedToFit: s.placement.findOtherNode(pod, failed) != nil,
	})
}

// shrinkPodWithLostNote lowers a Pending pod whose size may come from a note that no longer exists, as after a rollback. Nothing on the pod
// says which webhook has raised it. So the agent first asks by a dry run whether a new pod would keep the smaller size. That is only weak
// evidence, so the pod is resized, but never evicted.
func (s *starter) shrinkPodWithLostNote(pod *replica) *Action {
	// Leave a pod alone if it has a node or somebody else has resized it, or if this agent does not act on pods between changes.
	if pod.Spec.NodeName != "" || !pod.OtherResizeTime.IsZero() || !s.maintainsPods() {
		return nil
	}
	if s.set.Declared() == nil || s.Workload.IsCustom() || s.Workload.Kind == pods.CronJob {
		return nil // Its pods need not have the size of any template.
	}
	declared := s.note.Template()
	if s.set.HasOutdatedPods() {
		declared = s.requireConstraints().Declared[pod.UID]
	}
	lowered := pod.Size
	for _, r := range pods.Resources {
		most := declared[r].AtLeast(s.nextSize()[r])
		if declared[r].Request == 0 || pod.Size[r].Request <= most.Request {
			continue
		}
		if s.isOff(r) || (pod.FindsNoRoomFor(r) && s.placement.isStuckPending(pod, time.Time{})) {
			lowered[r] = pod.Size[r].AtMost(pod.Size[r].Resized(most))
		}
	}
	if lowered == pod.Size {
		return nil
	}
	action := write(Restored, PollInterval, fmt.Sprintf("gave the pod %s the %s of new pods, as it has no node", pod.Name, lowered), pod.resize(lowered))
	// The question is the dry run of a new pod with the lowered size. Resize only if that pod is admitted with exactly this size.
	question, _ := s.questionFor(action, action.Writes[0])
	if answer, ok := s.requireAnswer(question); !ok || answer.IsUnknown || answer.Size != question.To {
		return nil
	}
	return action
}

// nearestAdmitted returns a fallback size if the API server would admit a pod with it. Otherwise it returns the nearest admitted size
// between the template's and that one. An admission policy may have changed since the fallback last ran, and a pod that is evicted to get
// it would then not be replaced.
func (s *starter) nearestAdmitted(size pods.Size) pods.Size {
	if size == s.note.Template() || s.note.IsRollingOut() {
		return size
	}
	answer, ok := s.requireAnswer(dryrun.Question{Container: s.Container, From: s.note.Template(), To: size, Since: s.now})
	if !ok || answer.IsUnknown {
		return size
	}
	return answer.Size
}

// awaitReplicas keeps a change from being reported as applied while a replica is missing, or finds no node with the agent's size.
func (s *starter) awaitReplicas() *Action {
	if s.Agent.DryRun {
		return nil
	}
	if s.set.CountMissing() > 0 {
		return wait(s.pollSince(s.missingSince), "it has %d pods, and should have %d", len(s.pods), s.Workload.Replicas)
	}
	if pod := s.findPod(func(pod *replica) bool { return s.isPendingWithRaiseAbove(pod, s.note.Template()) }); pod != nil {
		return wait(BlockedInterval, "%s", pod.DescribeNoRoom())
	}
	return nil
}

// isPendingWithSizingOff reports whether a pod has no node, and still has the agent's raise of a resource whose sizing is turned off.
func (s *starter) isPendingWithSizingOff(pod *replica) bool {
	return pod.Spec.NodeName == "" && slices.ContainsFunc(pods.Resources, func(r pods.Resource) bool {
		return s.isOff(r) && pod.Size[r].Request > s.nextSize()[r].Request && s.hasAmountFromAgent(pod, r)
	})
}

// roomForFallbacks returns the room to keep for pods that are Pending only because of the agent's size, and that the agent has not evicted
// itself. They get an earlier size if no node comes, so the raises of other services must leave room for that size.
func (s *starter) roomForFallbacks() (kept []room.KeptRoom) {
	var waiting []*replica
	for _, pod := range s.pods {
		hasJustShrunk := pod.FindsNoRoom() && s.since(pod.AgentResizeTime) < maxPending // The scheduler may not have tried again yet.
		if hasJustShrunk || s.isPendingWithRaiseAbove(pod, s.note.Template()) {
			waiting = append(waiting, pod)
		}
	}
	chosen := map[string]bool{}
	// Each waiting pod is assigned a different node. If the agent has evicted a pod, one of the waiting pods is its replacement, for which
	// room is kept on the evicted pod's node already.
	if leaving := s.note.UnfinishedEviction(); leaving != nil && len(waiting) > 0 {
		waiting, chosen[leaving.From] = waiting[1:], true
	}
	for _, pod := range waiting[:min(len(waiting), maxKeptFallbacks)] {
		// Take the first size that fits on a node. If none fits, keep room for the last fallback on whichever node has it first.
		place, size := room.AnyNode, pod.Size
		for _, fallback := range append([]pods.Size{pod.Size}, s.note.Fallbacks()...) {
			size = pod.Size.AtMost(fallback)
			if node := s.placement.findNodeWithRoom(pod, size, func(node *corev1.Node) bool { return !chosen[node.Name] }); node != nil {
				place, chosen[node.Name] = node.Name, true
				break
			}
		}
		kept = append(kept, room.KeepRoom(s.Workload, pod.UID, place, s.successor(pod).TotalSize(size)))
	}
	return kept
}

// isPendingWithRaiseAbove reports whether a pod finds no node, and requests more than size because of the agent. If the pod replaces one
// that the agent has evicted, even the template's amount counts as the agent's doing, since the evicted pod ran with less.
func (fs *facts) isPendingWithRaiseAbove(pod *replica, size pods.Size) bool {
	isSuccessor := fs.note.UnfinishedEviction() != nil && fs.note.Moves().MayHaveLedTo(pod.Replica, fs.note.Moves().Last())
	return slices.ContainsFunc(pods.Resources, func(r pods.Resource) bool {
		isFromAgent := fs.hasAmountFromAgent(pod, r) || (isSuccessor && !fs.note.IsEdited(r))
		return pod.FindsNoRoomFor(r) && pod.Size[r].Request > size[r].Request && isFromAgent
	})
}

// shrinkPending returns the writes that lower a pod without a node to a size. It resizes the pod in place if that helps, and otherwise
// evicts it: a resize can neither remove a request nor change those of init containers.
func (s *starter) shrinkPending(pod *replica, size pods.Size) []Write {
	// If the scheduler might preempt another pod even for the lowered size, go all the way back to the template's.
	if s.placement.wouldPreempt(pod, 1, s.note.Template(), size) {
		size = s.note.Template()
	}
	size = pod.Size.AtMost(pod.Size.Resized(size))
	// keepsMore reports whether the pod as a whole would reserve as much after the resize as before, or more than a pod that replaces it.
	keepsMore := func(r pods.Resource) bool {
		total := pod.Total(r, size[r]).Request
		freesNothing := size[r].Request < pod.Size[r].Request && total == pod.Total(r, pod.Size[r]).Request
		return freesNothing || total > s.successor(pod).Total(r, size[r]).Request
	}
	resize := pod.resize(size)
	isRefused := isRefusedResize(s.Rejections[resize.ID()]) || s.checkWritesAdmitted(write(Restored, 0, "", resize)) != nil
	if size == pod.Size || slices.ContainsFunc(pods.Resources, keepsMore) || isRefused {
		writes, _ := s.evictionChecker.evict(eviction{pod: pod}) // A pod without a node always passes the eviction check.
		return writes
	}
	return []Write{resize}
}
