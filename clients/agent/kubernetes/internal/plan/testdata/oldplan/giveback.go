package plan

import (
	"fmt"
	"strings"
	"time"
)

// maxQuotaLag is how long a quota may take to count what a pod has given back.
const maxQuotaLag = 20 * time.Second

// giveBack returns the next healthy pod to the last size that ran, in the resource that a replica lacks.
func (p *planner) giveBack() *Action {
	previous, ok := p.previousSize()
	if !ok {
		return nil
	}
	if p.findPod(func(pod *replica) bool { return pod.awaitsOwnResize() && !pod.isBlocked() }) != nil {
		return nil // That resize may end the shortage.
	}
	b, why := p.findShortage(previous)
	if b == nil {
		return nil
	}
	if p.isCounting(b, previous) {
		return wait(PollInterval, "the %s has yet to count what a pod has given back", b.name)
	}
	return p.firstAction(func(pod *replica) *Action {
		r, size := b.resource, pod.size
		size[r] = pod.size.overlaid(previous)[r]
		helps := b.covers(pod) && b.usage(pod, size[r]) < b.usage(pod, pod.size[r])
		if !helps || !p.mayGiveBack(pod, r, size) {
			return nil
		}
		writes := []Write{pod.resize(size)}
		if noted := p.nextSize(); p.note != nil && noted[r].exceeds(size[r]) {
			note := *p.note
			noted[r] = size[r]
			note.Size = noted.requirements()
			if !p.note.Ahead || b.isQuota() { // A node that is full is no reason to give new pods less.
				writes = append(writes, p.setNote(&note))
			}
		}
		return write(Restored, PollInterval, fmt.Sprintf("took back %s of the pod %s, as %s", pod.size.describeChange(size), pod.Name, why), writes...)
	})
}

// previousSize returns the size that ran before the agent's last raise, and whether there is one.
func (p *planner) previousSize() (Size, bool) {
	hasPrevious := p.note != nil && p.note.Previous != nil
	if hasPrevious && p.note.Rollback == nil {
		return SizeOf(*p.note.Previous), true
	}
	f, _ := p.findField()
	if f == nil || !f.isAsRecorded() {
		return Size{}, false
	}
	return SizeOf(f.declared), p.recent(f.last.Failure) != nil
}

// mayGiveBack reports whether a pod can return to a size without harm. The kubelet lowers no limit below what is in use.
func (p *planner) mayGiveBack(pod *replica, r Resource, size Size) bool {
	switch {
	case !pod.isReady(), !pod.killTime().IsZero(): // It needs what it has.
		return false
	case !pod.otherResize.IsZero(): // A person has chosen its size.
		return false
	default:
		return pod.restartReason(size) == "" && p.checkInPlace(pod, r, pod.size[r], size[r]) == nil
	}
}

// findShortage returns the budget that keeps a replica from running although it has the last size that ran, and says which replica.
// For one that finds no node, the budget stands for all nodes.
func (p *planner) findShortage(previous Size) (*budget, string) {
	isMissing := p.countMissing() > 0 && p.isPodOverdue(time.Time{})
	getsPrevious := !previous.isBelow(p.nextSize()) || p.Agent.Webhook != WebhookRegistered
	if isMissing && getsPrevious {
		if obstacle := p.checkNewPod(previous); obstacle != nil && obstacle.budget != nil {
			return obstacle.budget, "the " + obstacle.Constraint + " has no room for a missing replica"
		}
	}
	for _, pod := range p.pods {
		if !previous.isBelow(pod.size) && p.isStranded(pod, time.Time{}) {
			r := CPU
			if strings.Contains(pod.unschedulable().Message, "Insufficient memory") {
				r = Memory
			}
			return &budget{resource: r}, pod.describeNoRoom()
		}
		if b := p.findMemoryShortage(pod); b != nil {
			return b, "the " + b.name + " has no room for the pod " + pod.Name + ", which is out of memory"
		}
	}
	return nil, ""
}

// findMemoryShortage returns the budget that has nothing more for a pod which was OOM-killed again since its last raise, or nil.
func (p *planner) findMemoryShortage(pod *replica) *budget {
	switch c := pod.constraint; {
	case c == nil, c.budget == nil:
		return nil
	case c.budget.resource != Memory, pod.wanted[Memory] != pod.size[Memory]:
		return nil
	case pod.isReady(), !p.isShort(pod):
		return nil
	case !pod.wasKilledSinceResize():
		return nil
	default:
		return c.budget
	}
}

// isCounting reports whether a quota's usage may be wrong because a pod has just returned to its previous size. The shortage would then
// seem to go on, and cost one healthy pod after another its memory.
func (p *planner) isCounting(b *budget, previous Size) bool {
	if b.counted.IsZero() {
		return false
	}
	for _, pod := range p.pods {
		if pod.size[b.resource].exceeds(previous[b.resource]) || p.since(pod.ownResize) >= maxQuotaLag {
			continue
		}
		if pod.ownResize.After(b.counted) {
			return true // A controller updates the usage some time after a resize.
		}
		if p.since(b.counted) < 2*PollInterval {
			return true // The missing replica counts from its admission on, which is before it can be listed.
		}
	}
	return false
}
