package plan

import (
	"fmt"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/room"
)

// schedulerBackoff is how long the scheduler may take to try a pod again that has become smaller.
const schedulerBackoff = 10 * time.Second

// shrinkForSibling returns the next healthy pod to the last size that ran, in the resource that a replica lacks.
func (p *planner) shrinkForSibling() *Action {
	previous, ok := p.previousSize()
	if !ok {
		return nil
	}
	if p.findPod(func(pod *replica) bool { return pod.AwaitsOwnResize() && !pod.IsBlocked() }) != nil {
		return nil // That resize may end the shortage.
	}
	b, why := p.findShortage(previous)
	if b == nil {
		return nil
	}
	if b.IsCounting(p.set.Replicas, previous, p.now) {
		return wait(PollInterval, "the %s has yet to count what a pod has given back", b.Name)
	}
	return p.firstAction(func(pod *replica) *Action {
		r, size := b.Resource, pod.Size
		size[r] = pod.Size.Overlaid(previous)[r]
		if !b.GainsFrom(pod.Replica, size[r]) || !p.mayShrinkForSibling(pod, r, size) {
			return nil
		}
		writes := []Write{pod.resize(size)}
		if !p.note.IsAhead() || b.Node() == "" { // A node that is full is no reason to give new pods less.
			writes = append(p.setNoteIfChanged(p.note.RecordShrunkForSibling(r, size[r])), writes...)
		}
		return write(Restored, PollInterval, fmt.Sprintf("took back %s of the pod %s, as %s", pod.Size.DescribeChange(size), pod.Name, why), writes...)
	})
}

// previousSize returns the size that ran before the agent's last raise, and whether there is one.
func (p *planner) previousSize() (pods.Size, bool) {
	if previous, ok := p.note.Previous(); ok && !p.note.IsRollingOut() {
		return previous, true
	}
	f, _ := p.findField()
	if f == nil || !f.isAsRecorded() {
		return pods.Size{}, false
	}
	return pods.SizeOf(f.declared), f.last.IsRecentRevert(p.now)
}

// mayShrinkForSibling reports whether a pod can return to a size without harm. The kubelet lowers no limit below what is in use.
func (p *planner) mayShrinkForSibling(pod *replica, r pods.Resource, size pods.Size) bool {
	switch {
	case !pod.IsReady(), !pod.KillTime().IsZero(): // It needs what it has.
		return false
	case r == pods.Memory && p.wasKilledAt(size[r]) && !pod.wasReadyBeforeResize(): // Nothing says that it would fare better than the others.
		return false
	case !p.isSized(r), p.note.IsEdited(r) && !p.Workload.IsCustom(): // The size is its owner's business.
		return false
	case !pod.OtherResize.IsZero(): // A person has chosen its size.
		return false
	default:
		return pod.RestartReason(size) == "" && p.checkInPlace(pod, r, pod.Size[r], size[r]) == nil
	}
}

// findShortage returns the budget that keeps a replica from running although it has the last size that ran, and says which replica.
// For one that finds no node, the budget stands for all nodes.
func (p *planner) findShortage(previous pods.Size) (*room.Budget, string) {
	isMissing := p.set.CountMissing() > 0 && p.isPodOverdue(time.Time{})
	getsPrevious := !previous.IsBelow(p.nextSize()) || p.Agent.Webhook != WebhookRegistered
	if isMissing && getsPrevious {
		if obstacle := p.checkNewPod(previous); obstacle != nil && obstacle.budget != nil {
			return obstacle.budget, "the " + obstacle.Constraint + " has no room for a missing replica"
		}
	}
	for _, pod := range p.pods {
		if !previous.IsBelow(pod.Size) && p.since(pod.OwnResize) > schedulerBackoff && p.isStranded(pod, time.Time{}) {
			r := pods.CPU
			if strings.Contains(pod.Unschedulable().Message, "Insufficient memory") {
				r = pods.Memory
			}
			return room.AllNodes(r), pod.DescribeNoRoom()
		}
		if b := p.findMemoryShortage(pod); b != nil {
			return b, "the " + b.Name + " has no room for the pod " + pod.Name + ", which is out of memory"
		}
	}
	return nil, ""
}

// findMemoryShortage returns the budget that has nothing more for a pod which was OOM-killed again since its last raise, or nil.
func (p *planner) findMemoryShortage(pod *replica) *room.Budget {
	switch c := pod.constraint; {
	case c == nil, c.budget == nil:
		return nil
	case c.budget.Resource != pods.Memory, pod.Wanted[pods.Memory] != pod.Size[pods.Memory]:
		return nil
	case pod.IsReady(), !p.isShort(pod):
		return nil
	case !pod.WasKilledSinceResize():
		return nil
	default:
		return c.budget
	}
}
