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

// This file has what the starter does for a pod that exists, but has no node.

const (
	// maxKeptFallbacks bounds the room that one workload keeps from others, as in a large scale-out.
	maxKeptFallbacks = 5
	// webhookLag is how long the webhook may go on giving a size after the note has another.
	webhookLag = 2 * time.Second
)

// unblockPendingPods gives less to the next pod that finds no node with a size from the agent: what new pods get by now, then the last
// size that ran, and last that of the template.
func (s *starter) unblockPendingPods() *Action {
	return s.firstAction(func(pod *replica) *Action {
		// A pod that is newer than the note's size has its amounts from elsewhere, such as from a Job that a person has written. Its
		// successor would have them too.
		hasEarlierSize := pod.IsOwnResize() || pod.CreationTimestamp.Time.Before(s.note.Changed().Add(webhookLag))
		if hasEarlierSize && s.awaitsNodeWithoutSizing(pod) {
			why := fmt.Sprintf("gave the pod %s the %s of new pods, as its sizing is turned off", pod.Name, s.nextSize())
			return write(Restored, PollInterval, why, s.shrinkPending(pod, s.nextSize())...)
		}
		if hasEarlierSize && s.hasGivenMoreThan(pod, s.nextSize()) && s.placement.isStranded(pod, time.Time{}) {
			if s.wouldAskAgainFor(pod) {
				failed := s.nextSize().GrownTo(pod.Size.AtMost(s.note.Goal().Size))
				return s.restoreForPendingPod(pod, failed, s.nextSize())
			}
			why := fmt.Sprintf("gave the pod %s the %s of new pods, as %s", pod.Name, s.nextSize(), pod.DescribeNoRoom())
			return write(Restored, PollInterval, why, s.shrinkPending(pod, s.nextSize())...)
		}
		fallbacks := s.note.Fallbacks()
		i := slices.IndexFunc(fallbacks, func(size pods.Size) bool { return s.hasGivenMoreThan(pod, size) })
		if i < 0 {
			return s.shrinkForgottenPod(pod)
		}
		if !s.placement.isStranded(pod, pod.OwnResize) { // Each size gets its own chance.
			return nil
		}
		failed := s.note.Size().AtMost(pod.Size)
		fallback := failed
		for _, r := range pods.Resources {
			if pod.FindsNoRoomFor(r) || s.note.IsRollingOut() { // A template is restored as a whole.
				fallback[r] = failed.AtMost(fallbacks[i])[r]
			}
		}
		return s.restoreForPendingPod(pod, failed, s.nearestAdmitted(fallback))
	})
}

// wouldAskAgainFor reports whether the goal still has what a pod finds no node with. The note may have fallen meanwhile, as the server
// forgets the kills of a release while that has no pod.
func (s *starter) wouldAskAgainFor(pod *replica) bool {
	return !s.note.IsRollingOut() && slices.ContainsFunc(pods.Resources, func(r pods.Resource) bool {
		raise := note.Attempt{Resource: r, From: s.nextSize()[r], To: pod.Size[r]}
		isWanted := raise.To.Request > raise.From.Request && s.note.Goal().Size[r].Request >= raise.To.Request
		return pod.FindsNoRoomFor(r) && isWanted && s.note.FindFailure(raise) == nil
	})
}

// restoreForPendingPod goes back from a size with which a pod finds no node, until one has room.
func (s *starter) restoreForPendingPod(pod *replica, failed, fallback pods.Size) *Action {
	return s.restoreSize(note.CannotStart{
		Failed: failed, Fallback: fallback, Reason: pod.DescribeNoRoom(), FoundNoNode: true, SeemedToFit: s.placement.findOtherNode(pod, failed) != nil,
	})
}

// shrinkForgottenPod helps a pod without a node that has its size from a note which is gone, as after a rollback. Nothing on the pod says
// which webhook has raised it, so the agent asks whether a new pod would keep the smaller size. It does not evict on that evidence.
func (s *starter) shrinkForgottenPod(pod *replica) *Action {
	if pod.Spec.NodeName != "" || !pod.OtherResize.IsZero() || !s.looksAfterPods() {
		return nil
	}
	if s.set.Declared() == nil || s.Workload.IsCustom() || s.Workload.Kind == pods.CronJob {
		return nil // Its pods need not have the size of any template.
	}
	own := s.note.Template()
	if s.set.HasOutdatedPods() {
		own = s.requireConstraints().Declared[pod.UID]
	}
	gets := pod.Size
	for _, r := range pods.Resources {
		most := own[r].AtLeast(s.nextSize()[r])
		if own[r].Request == 0 || pod.Size[r].Request <= most.Request {
			continue
		}
		if s.isOff(r) || (pod.FindsNoRoomFor(r) && s.placement.isStranded(pod, time.Time{})) {
			gets[r] = pod.Size[r].AtMost(pod.Size[r].Resized(most))
		}
	}
	if gets == pod.Size {
		return nil
	}
	action := write(Restored, PollInterval, fmt.Sprintf("gave the pod %s the %s of new pods, as it has no node", pod.Name, gets), pod.resize(gets))
	question, _ := s.questionFor(action, action.Writes[0])
	if answer, ok := s.requireAnswer(question); !ok || answer.IsUnknown || answer.Size != question.To {
		return nil
	}
	return action
}

// nearestAdmitted returns an earlier size of the note, or as much of the way from the template to it as is admitted. A policy may have
// changed since that size ran, and a pod that is replaced to get it would then be missing.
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
	if pod := s.findPod(func(pod *replica) bool { return s.hasGivenMoreThan(pod, s.note.Template()) }); pod != nil {
		return wait(BlockedInterval, "%s", pod.DescribeNoRoom())
	}
	return nil
}

// awaitsNodeWithoutSizing reports whether a pod has no node, and still requests more from the agent although that is turned off.
func (s *starter) awaitsNodeWithoutSizing(pod *replica) bool {
	return pod.Spec.NodeName == "" && slices.ContainsFunc(pods.Resources, func(r pods.Resource) bool {
		return s.isOff(r) && pod.Size[r].Request > s.nextSize()[r].Request && s.hasOurAmount(pod, r)
	})
}

// roomForFallbacks returns room for the pods that somebody else has replaced, and that are Pending only because of the agent's size.
// They get an earlier size if no node comes, so the raises of other services must leave them that.
func (s *starter) roomForFallbacks() (kept []room.KeptRoom) {
	var waiting []*replica
	for _, pod := range s.pods {
		hasJustShrunk := pod.FindsNoRoom() && s.since(pod.OwnResize) < maxPending // The scheduler may not have tried again yet.
		if hasJustShrunk || s.hasGivenMoreThan(pod, s.note.Template()) {
			waiting = append(waiting, pod)
		}
	}
	chosen := map[string]bool{}
	if leaving := s.note.Leaving(); leaving != nil && len(waiting) > 0 { // One of them has its old room.
		waiting, chosen[leaving.From] = waiting[1:], true
	}
	for _, pod := range waiting[:min(len(waiting), maxKeptFallbacks)] {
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

// hasGivenMoreThan reports whether a pod finds no node, and requests more than a size because of the agent.
// After a move, that holds also for the amount of the template, since its predecessor ran with less.
func (fs *facts) hasGivenMoreThan(pod *replica, size pods.Size) bool {
	isSuccessor := fs.note.Leaving() != nil && fs.note.Moves().MayHaveLedTo(pod.Replica, fs.note.Moves().Last())
	return slices.ContainsFunc(pods.Resources, func(r pods.Resource) bool {
		isOurs := fs.hasOurAmount(pod, r) || (isSuccessor && !fs.note.IsEdited(r))
		return pod.FindsNoRoomFor(r) && pod.Size[r].Request > size[r].Request && isOurs
	})
}

// shrinkPending gives less to a pod that has no node. Requests cannot be removed in place, nor those of init containers changed, so it
// may have to be replaced.
func (s *starter) shrinkPending(pod *replica, size pods.Size) []Write {
	if s.placement.wouldPreempt(pod, 1, s.note.Template(), size) {
		size = s.note.Template()
	}
	size = pod.Size.AtMost(pod.Size.Resized(size))
	keepsMore := func(r pods.Resource) bool {
		total := pod.Total(r, size[r]).Request
		freesNothing := size[r].Request < pod.Size[r].Request && total == pod.Total(r, pod.Size[r]).Request
		return freesNothing || total > s.successor(pod).Total(r, size[r]).Request
	}
	resize := pod.resize(size)
	isRefused := isRefusedResize(s.Rejections[resize.ID()]) || s.checkWritesAdmitted(write(Restored, 0, "", resize)) != nil
	if size == pod.Size || slices.ContainsFunc(pods.Resources, keepsMore) || isRefused {
		writes, _ := s.gate.evict(eviction{pod: pod}) // A pod without a node may always go.
		return writes
	}
	return []Write{resize}
}
