package plan

import (
	"cmp"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/room"
)

// schedulerBackoff is how long the scheduler may take to try a pod again that has become smaller.
const schedulerBackoff = 10 * time.Second

// leastUsefulMemory is the room for the smallest raise, which is a mebibyte, and for its repair.
const leastUsefulMemory = 1<<20 + nudgeRoom

// siblings has healthy pods make room for a replica that cannot run.
type siblings struct {
	*facts

	placement *placement
	budgets   *budgets
	fitter    *fitter
	starter   *starter
}

// shrinkForSibling returns the next healthy pod to the last size that ran, in the resource that a replica lacks.
func (s *siblings) shrinkForSibling() *Action {
	previous, ok := s.previousSize()
	if !ok {
		return nil
	}
	if s.findPod(func(pod *replica) bool { return pod.AwaitsOwnResize() && !pod.IsBlocked() }) != nil {
		return nil // That resize may end the shortage.
	}
	b, why := s.findShortage(previous)
	if b == nil {
		return nil
	}
	if b.IsCounting(s.set.Replicas, previous, s.now) {
		return wait(PollInterval, "the %s has yet to count what a pod has given back", b.Name)
	}
	return s.firstAction(func(pod *replica) *Action {
		r, size := b.Resource, pod.Size
		size[r] = pod.Size.Overlaid(previous)[r]
		requestAlone := pods.Amount{Request: size[r].Request, Limit: pod.Size[r].Limit}
		if r == pods.Memory && !pod.Size[r].IsGuaranteed() && makesRoom(b, pod, requestAlone) {
			size[r] = requestAlone // A limit takes no room, and the pod may have come to use it.
		}
		if !makesRoom(b, pod, size[r]) || !s.mayShrinkForSibling(pod, r, size) {
			return nil
		}
		if b.IsAllNodes() && !s.mayMakeRoomOnItsNode(pod) {
			return nil
		}
		writes := []Write{pod.resize(size)}
		if !s.note.IsAhead() || b.Node() == "" { // A node that is full is no reason to give new pods less.
			writes = append(s.setNoteIfChanged(s.note.RecordShrunkForSibling(r, size[r])), writes...)
		}
		return write(Restored, PollInterval, fmt.Sprintf("took back %s of the pod %s, as %s", pod.Size.DescribeChange(size), pod.Name, why), writes...)
	})
}

// makesRoom reports whether another replica could use what a pod frees of a budget by returning to an amount.
func makesRoom(b *room.Budget, pod *replica, amount pods.Amount) bool {
	freed := b.FreedBy(pod.Replica, amount)
	if b.Resource == pods.Memory {
		return freed >= leastUsefulMemory
	}
	return freed > 0
}

// mayMakeRoomOnItsNode reports whether a replica that finds no room could run beside a pod. The scheduler names a lack of memory also for a
// node that an anti-affinity closes anyway.
func (s *siblings) mayMakeRoomOnItsNode(pod *replica) bool {
	if s.requireConstraints().Nodes == nil {
		return true
	}
	isItsNode := func(node *corev1.Node) bool { return node.Name == pod.Spec.NodeName }
	return s.findPod(func(waiting *replica) bool {
		return waiting.FindsNoRoom() && s.placement.requirePlacer(waiting).FindNode(pods.Size{}, isItsNode) != nil
	}) != nil
}

// previousSize returns the size that ran before the agent's last raise, and whether there is one.
func (s *siblings) previousSize() (pods.Size, bool) {
	if previous, ok := s.note.Previous(); ok && !s.note.IsRollingOut() {
		return previous, true
	}
	f, _ := s.findField()
	if f == nil || !f.isAsRecorded() {
		return pods.Size{}, false
	}
	return pods.SizeOf(f.declared), f.last.IsRecentRevert(s.now)
}

// mayShrinkForSibling reports whether a pod can return to a size without harm. The kubelet lowers no limit below what is in use.
func (s *siblings) mayShrinkForSibling(pod *replica, r pods.Resource, size pods.Size) bool {
	switch {
	case !pod.IsReady(), !pod.KillTime().IsZero(): // It needs what it has.
		return false
	case r == pods.Memory && s.isKnownTooSmall(size[r]) && !s.note.HasServedWith(pod.Replica, size[r]):
		return false // Nothing says that it would fare better than the others.
	case !s.isSized(r), s.note.IsEdited(r) && !s.Workload.IsCustom(): // The size is its owner's business.
		return false
	case !pod.OtherResize.IsZero(): // A person has chosen its size.
		return false
	case s.fitter.checkNotFailed(pod, r, size[r]) != nil: // Its kubelet has refused that.
		return false
	default:
		return pod.RestartReason(size) == "" && s.fitter.checkInPlace(pod, r, pod.Size[r], size[r]) == nil
	}
}

// isKnownTooSmall is wasKilledAt, but also counts a kill that the server has yet to hear of.
func (s *siblings) isKnownTooSmall(memory pods.Amount) bool {
	isShortWithIt := func(pod *replica) bool {
		return s.isShort(pod) && memory.Capacity() <= pod.Granted[pods.Memory].Capacity()
	}
	return s.wasKilledAt(memory) || s.findPod(isShortWithIt) != nil
}

// findShortage returns the budget that keeps a replica from running although it has the last size that ran, and says which replica.
// For one that finds no node, the budget stands for all nodes.
func (s *siblings) findShortage(previous pods.Size) (*room.Budget, string) {
	isMissing := s.set.CountMissing() > 0 && s.starter.isPodOverdue(time.Time{})
	getsPrevious := !previous.IsBelow(s.nextSize()) || s.Agent.Webhook != WebhookRegistered
	if isMissing && getsPrevious {
		if obstacle := s.budgets.checkNewPod(previous); obstacle != nil && obstacle.budget != nil {
			return obstacle.budget, "the " + obstacle.Constraint + " has no room for a missing replica"
		}
	}
	for _, pod := range s.pods {
		if !previous.IsBelow(pod.Size) && s.since(pod.OwnResize) > schedulerBackoff && s.placement.isStranded(pod, time.Time{}) {
			if !pod.FindsNoRoomFor(pods.Memory) {
				return room.AllNodes(pods.CPU), pod.DescribeNoRoom()
			}
			if !s.placement.canAddNode(pod, pod.Size) { // Otherwise a node may still come, and the running pods keep their memory.
				return room.AllNodes(pods.Memory), pod.DescribeNoRoom()
			}
		}
		if b := s.findMemoryShortage(pod); b != nil {
			return b, "the " + b.Name + " has no room for the pod " + pod.Name + ", which is out of memory"
		}
	}
	return nil, ""
}

// findMemoryShortage returns the budget that has nothing more for a pod which was OOM-killed again since its last raise, or nil.
func (s *siblings) findMemoryShortage(pod *replica) *room.Budget {
	switch c := pod.constraint; {
	case c == nil, c.budget == nil:
		return nil
	case c.budget.Resource != pods.Memory, pod.Wanted[pods.Memory] != pod.Size[pods.Memory]:
		return nil
	case pod.IsReady(), !s.isShort(pod):
		return nil
	case !pod.WasKilledSinceResize():
		return nil
	default:
		return cmp.Or(s.findFullNode(pod), c.budget)
	}
}

// findFullNode returns the node of a pod if that has no room for the smallest raise of memory. Room under a quota alone would be of no use
// to the pod then, so the sibling that has given it up would take it again, and both steps would repeat for ever.
func (s *siblings) findFullNode(pod *replica) *room.Budget {
	has := pod.Size[pods.Memory]
	if pod.allowed[pods.Memory].Limit > has.Limit && s.fitter.mayRaiseLimitAlone(pod, pods.Memory) {
		return nil // A limit takes no room on a node.
	}
	if !s.account().HasLessThan(pod.Replica, pods.Memory, leastUsefulMemory) {
		return nil
	}
	raised := pods.Amount{Request: has.Request + leastUsefulMemory}
	return s.account().FindFullNodeOf(pod.Replica, room.Raise{Resource: pods.Memory, From: has, To: raised})
}
