package planner

import (
	"cmp"
	"time"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// Next returns what the agent should do now for a service, that is, for one container of a workload. It computes the size that each pod
// should have, and then runs the phases in this order. The first phase that has an action decides, and the others wait for a later call.
//
//  1. endBoosts takes back the extra CPU that a pod got for its start.
//  2. checkVerticalAutoscaler refuses a recommended change if a VerticalPodAutoscaler sizes the pods.
//  3. unblock helps pods that cannot start, and withdraws stuck resizes.
//  4. grow raises running pods in place.
//  5. updateNote writes the note, the agent's annotation on the workload, which has the size for new pods.
//  6. revive replaces or repairs pods that are still down.
//  7. applyTemporaryCPU lends CPU for a surge of load.
//  8. handleRejectedRaise deals with a raise that the API server has rejected.
//  9. finish does whatever takes something away or restarts pods.
func Next(s *Snapshot, now time.Time) Decision {
	p := newPlanner(loadFacts(s, now))
	p.note = p.starter.clearResolvedFailure()
	p.starter.watchMissingPods()
	// A recommendation is being applied. The router decides how much of its target is possible, and how the change is made.
	if p.isChanging() {
		router{p}.chooseTarget()
	}
	// The goal is the size that all pods should have. It outlasts the recommendation that has set it.
	p.note = p.note.RecordGoal(p.nextGoal())
	if s.Workload.IsAsleep() { // The workload is scaled to zero, or is a CronJob.
		return p.conclude(p.stepWithoutReplicas())
	}
	p.podSizer.choosePodSizes()
	if s.Recommendation == nil && !s.IsLeaving {
		// There is no recommendation, and the workload has not opted out (IsLeaving). The service may be on hold or belong to another
		// agent, so the agent only ends the extra CPU that pods got for their start, and undoes its own changes that block a pod.
		return p.conclude(firstOf(p.booster.endBoosts, p.unblock))
	}
	return p.conclude(firstOf(p.booster.endBoosts, p.guard.checkVerticalAutoscaler, p.unblock, p.resizer.grow, p.noteKeeper.updateNote, p.revive,
		p.lender.applyTemporaryCPU, p.resizer.handleRejectedRaise, p.finish))
}

// firstOf calls the functions in order until one returns an action, and returns that action. It returns nil if none does.
func firstOf(deciders ...func() *Action) *Action {
	for _, decide := range deciders {
		if action := decide(); action != nil {
			return action
		}
	}
	return nil
}

// sizeNextPods updates the size for new pods in the note (the agent's annotation) of a workload that has no replicas.
func (p *planner) sizeNextPods() *Action {
	switch {
	case p.hasActiveChange:
		return firstOf(p.guard.checkVerticalAutoscaler, p.noteKeeper.noteNextPods, p.explainer.explainUnapplied)
	case p.Recommendation == nil && !p.IsLeaving:
		return p.starter.unblockRefusedPods()
	default:
		return firstOf(p.starter.unblockRefusedPods, p.noteKeeper.updateNote)
	}
}

// unblock helps pods that cannot start, and withdraws resizes that are stuck. It comes first, because a replica that cannot start is worse
// than any wrong size, and a stuck resize blocks all other resizes of its pod. It only goes back to sizes that have run before, so it also
// acts while changes are on hold.
func (p *planner) unblock() *Action {
	return firstOf(p.lender.reclaimLentCPU, p.starter.revertField, p.starter.unblockEarlierTemplate, p.starter.unblockPendingPods,
		p.starter.unblockRollout, p.starter.unblockRefusedPods, p.withdrawer.withdrawBlockedResizes)
}

// revive replaces or repairs the pods that are still down after they have got all that a resize in place could give them.
func (p *planner) revive() *Action {
	if !p.maintainsPods() {
		return nil
	}
	return firstOf(p.mover.moveKilledPod, p.mover.makeRoomForRollout, p.repairer.replaceKilledInit, p.repairer.repairCgroup)
}

// finish makes the steps that take something away or restart pods. It comes last, because these steps wait until nothing else happens to
// the workload.
func (p *planner) finish() *Action {
	switch {
	case IsHeld(p.Recommendation): // The server holds back all changes.
		return nil
	case !p.hasActiveChange: // No recommendation is being applied, but single pods may still lack their size.
		return firstOf(p.mover.moveShortPod, p.resizer.shrinkLaggingPod, p.fieldChanger.copyRaiseToField)
	case p.temporary.isOnlyChange: // Only temporary CPU changes.
		return firstOf(p.mover.moveShortPod, p.lender.awaitTemporaryCPU, p.explainer.explainUnapplied, p.starter.awaitReplicas)
	case p.field != nil: // The change goes through a custom resource.
		changeField := func() *Action { return p.fieldChanger.changeField(p.field) }
		return firstOf(p.guard.awaitConstraints, p.mover.moveShortPod, changeField, p.repairer.awaitCgroups, p.scaler.scale,
			p.lender.awaitTemporaryCPU, p.explainer.explainUnapplied)
	default:
		return firstOf(p.guard.awaitConstraints, p.mover.moveShortPod, p.finishInPlace, p.lender.awaitTemporaryCPU, p.explainer.explainUnapplied)
	}
}

// finishInPlace completes a change that does not go through a custom resource.
func (p *planner) finishInPlace() *Action {
	// An urgent scale-up whose resizes have all been made does not wait for other changes of the workload to end.
	if p.resizer.rescueAwaitsOnlyKubelets() {
		return firstOf(p.resizer.awaitResizes, p.resizer.shrinkFollowers, p.repairer.awaitCgroups, p.templateChanger.updateTemplate)
	}
	return firstOf(p.guard.checkNoOtherChange, p.scaler.addReplicasFirst, p.resizer.awaitResizes, p.resizer.shrink, p.resizer.shrinkFollowers, p.repairer.awaitCgroups,
		p.resizer.moveToLargerNodes, p.templateChanger.updateTemplate, p.scaler.scale, p.scaler.awaitPods)
}

// SmallestSize returns the lowest requests among the pods of a service, or nil if it has no pods. If the agent watches the cluster, it is
// about to resize new pods that lack the note's size or temporary CPU, so those pods do not count.
func SmallestSize(s *Snapshot) (smallest *tidemarkv1.Size) {
	p := newPlanner(loadFacts(s, time.Time{}))
	if s.Workload.IsAsleep() {
		return nil
	}
	for _, pod := range p.pods {
		awaitsCPU := p.temporary.isWanted && !pod.WasResized()
		isAboutToGrow := awaitsCPU || p.podSizer.missedNotedSize(pod)
		if s.Agent.watches() && isAboutToGrow {
			continue
		}
		size, _ := pod.ReportedSize().ToAPI(s.Workload)
		smallest = cmp.Or(smallest, size)
		smallest.CpuMillis, smallest.MemoryBytes = min(smallest.CpuMillis, size.CpuMillis), min(smallest.MemoryBytes, size.MemoryBytes)
	}
	return smallest
}
