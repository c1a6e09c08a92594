package planner

import (
	"cmp"
	"time"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// Next returns what to do for a service now. The first phase that has an action decides.
func Next(s *Snapshot, now time.Time) Decision {
	p := newPlanner(loadFacts(s, now))
	p.note = p.starter.reviewFailure()
	p.starter.watchMissingPods()
	if p.isChanging() {
		router{p}.chooseTarget()
	}
	p.note = p.note.RecordGoal(p.nextGoal())
	if s.Workload.IsAsleep() {
		return p.conclude(p.stepWithoutReplicas())
	}
	p.podSizer.choosePodSizes()
	if s.Recommendation == nil && !s.IsLeaving { // The service may be on hold, or another agent's.
		return p.conclude(first(p.booster.endBoosts, p.unblock))
	}
	return p.conclude(first(p.booster.endBoosts, p.guard.checkVerticalAutoscaler, p.unblock, p.resizer.grow, p.noteKeeper.updateNote, p.revive,
		p.lender.applyTemporaryCPU, p.resizer.answerRejectedRaise, p.finish))
}

// first returns the action of the first rule that has one, or nil.
func first(rules ...func() *Action) *Action {
	for _, decide := range rules {
		if action := decide(); action != nil {
			return action
		}
	}
	return nil
}

// sizeNextPods keeps the note of a workload that has no replicas.
func (p *planner) sizeNextPods() *Action {
	switch {
	case p.isOpen:
		return first(p.guard.checkVerticalAutoscaler, p.noteKeeper.noteNextPods, p.explainer.explainRemainder)
	case p.Recommendation == nil && !p.IsLeaving:
		return p.starter.unblockRefusedPods()
	default:
		return first(p.starter.unblockRefusedPods, p.noteKeeper.updateNote)
	}
}

// unblock comes first, because a replica that cannot start is worse than any wrong size, and a resize that is stuck blocks all others
// of its pod. All of it only goes back to sizes that have run, so a hold stops none of it.
func (p *planner) unblock() *Action {
	return first(p.lender.reclaimLentCPU, p.starter.revertField, p.starter.unblockEarlierTemplate, p.starter.unblockPendingPods,
		p.starter.unblockRollout, p.starter.unblockRefusedPods, p.withdrawer.withdrawBlockedResizes)
}

// revive helps the pods that are still down after all that a resize could give them.
func (p *planner) revive() *Action {
	if !p.looksAfterPods() {
		return nil
	}
	return first(p.mover.moveKilledPod, p.mover.makeRoomForRollout, p.repairer.replaceKilledInit, p.repairer.repairCgroup)
}

// finish takes something away or restarts pods, so it waits until nothing else happens to the workload.
func (p *planner) finish() *Action {
	switch {
	case IsHeld(p.Recommendation):
		return nil
	case !p.isOpen:
		return first(p.mover.moveShortPod, p.resizer.shrinkLaggingPod, p.fieldChanger.followRescue)
	case p.temporary.isAlone:
		return first(p.mover.moveShortPod, p.lender.awaitTemporaryCPU, p.explainer.explainRemainder, p.starter.awaitReplicas)
	case p.field != nil:
		changeField := func() *Action { return p.fieldChanger.changeField(p.field) }
		return first(p.guard.awaitConstraints, p.mover.moveShortPod, changeField, p.repairer.awaitCgroups, p.scaler.scale, p.lender.awaitTemporaryCPU, p.explainer.explainRemainder)
	default:
		return first(p.guard.awaitConstraints, p.mover.moveShortPod, p.finishInPlace, p.lender.awaitTemporaryCPU, p.explainer.explainRemainder)
	}
}

func (p *planner) finishInPlace() *Action {
	if p.resizer.isRescued() {
		return first(p.resizer.awaitResizes, p.resizer.shrinkFollowers, p.repairer.awaitCgroups, p.templateChanger.updateTemplate)
	}
	return first(p.guard.checkQuiet, p.scaler.addReplicasFirst, p.resizer.awaitResizes, p.resizer.shrink, p.resizer.shrinkFollowers, p.repairer.awaitCgroups,
		p.resizer.moveToLargerNodes, p.templateChanger.updateTemplate, p.scaler.scale, p.scaler.awaitPods)
}

// SmallestSize returns the lowest requests among the pods of a service, or nil if it has none. If the agent watches, new pods that
// are about to get the noted size or temporary CPU do not count.
func SmallestSize(s *Snapshot) (smallest *tidemarkv1.Size) {
	p := newPlanner(loadFacts(s, time.Time{}))
	if s.Workload.IsAsleep() {
		return nil
	}
	for _, pod := range p.pods {
		awaitsCPU := p.temporary.isWanted && !pod.WasResized()
		isAboutToGrow := awaitsCPU || p.podSizer.awaitsNote(pod)
		if s.Agent.watches() && isAboutToGrow {
			continue
		}
		size, _ := pod.ReportedSize().ToAPI(s.Workload)
		smallest = cmp.Or(smallest, size)
		smallest.CpuMillis, smallest.MemoryBytes = min(smallest.CpuMillis, size.CpuMillis), min(smallest.MemoryBytes, size.MemoryBytes)
	}
	return smallest
}
