package plan

import (
	"cmp"
	"time"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// Next returns what to do for a service now. The first phase that has an action decides.
func Next(s *Snapshot, now time.Time) Action {
	p := newPlanner(loadFacts(s, now))
	p.starter.observeMissingPod()
	p.starter.reviewFailure()
	if p.isChanging() {
		p.chooseTarget()
	}
	p.note = p.note.RecordGoal(p.nextGoal())
	if s.Workload.IsAsleep() {
		return p.conclude(p.sizeNextPods())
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

// sizeNextPods is all that there is to do for a CronJob, or a workload that is scaled to zero.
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
// of its pod.
func (p *planner) unblock() *Action {
	if IsHeld(p.Recommendation) { // Pods that run keep what they have.
		return first(p.starter.revertField, p.starter.unblockPendingPods, p.starter.unblockRefusedPods, p.withdrawer.withdrawBlockedResizes)
	}
	return first(p.lender.reclaimLentCPU, p.starter.revertField, p.starter.unblockPendingPods, p.starter.unblockRefusedPods, p.withdrawer.withdrawBlockedResizes)
}

// revive helps the pods that are still down after all that a resize could give them.
func (p *planner) revive() *Action {
	if !p.looksAfterPods() {
		return nil
	}
	return first(p.mover.moveKilledPod, p.repairer.replaceKilledInit, p.repairer.repairCgroup)
}

// finish takes something away or restarts pods, so it waits until nothing else happens to the workload.
func (p *planner) finish() *Action {
	switch {
	case IsHeld(p.Recommendation):
		return nil
	case !p.isOpen:
		return first(p.resizer.shrinkLaggingPod, p.fieldChanger.followRescue)
	case p.temporary.isAlone:
		return first(p.mover.moveShortPod, p.lender.awaitTemporaryCPU, p.explainer.explainRemainder)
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

// conclude adds what the agent has to report and to remember.
func (p *planner) conclude(decided *Action) Action {
	action := *cmp.Or(decided, &Action{Outcome: Done, Delay: Never})
	if len(action.Writes) > 0 && !p.mayWrite(&action) {
		action = *wait(PollInterval, "the agent is paused")
	}
	remainder := p.explainer.explainRemainder()
	if p.isOpen {
		p.concludeChange(&action, remainder)
	}
	outage := p.diagnoser.describeOutage()
	action.Problem, action.Warning = p.diagnoser.diagnose(outage)
	action.Outage = cmp.Or(outage, p.diagnoser.describeStaleCgroup())
	action.IsOpen, action.Revisit, action.HurriesChange = p.isOpen, p.revisit, !p.isOpen && p.isRescueOverdue()
	action.NeedsServer = p.isOpen && len(action.Writes) > 0 && !action.isRescue && !action.onlyGoesBack()
	action.Stake = p.claimant.stake()
	action.History = p.history
	action.NeedsConstraints, action.NeedsAllPods, action.NeedsVolumes = p.needsConstraints, p.needsAllPods, p.needsVolumes
	return action
}

// concludeChange completes a step that applies a recommendation.
func (p *planner) concludeChange(action, remainder *Action) {
	if action.Outcome == Wait && model.ScalesDown(p.Recommendation) {
		action.NotStarted = !p.hasBegunScaleDown()
	}
	action.Size, action.Notice = p.resultingSize(), p.explainer.notice(action)
	if remainder != nil && remainder.Constraint != "" && action.Outcome != Refuse {
		action.Remainder = remainder
	}
	p.history.attempted, p.history.attemptedMemory = p.now, p.offered[pods.Memory]
}

// isRescueOverdue reports whether a pod was OOM-killed, and its raise should wait neither for the limit on the rate nor for a retry. A
// kill that leaves the target as it is brings no new recommendation.
func (p *planner) isRescueOverdue() bool {
	if !p.raises(pods.Memory) {
		return false
	}
	if p.history.attemptedMemory != p.offered[pods.Memory] {
		return p.isRescue() && p.findPod(p.isShort) != nil
	}
	return p.findPod(func(pod *replica) bool { return pod.KillTime().After(p.history.attempted) }) != nil
}

// mayWrite reports whether a pause allows an action.
func (p *planner) mayWrite(action *Action) bool {
	switch {
	case IsStopped(p.Agent.Pause):
		return false
	case action.Event == EndedBoost, action.Event == Recorded: // They need no server.
		return true
	case action.onlyGoesBack(): // Nor does that, but a new agent first waits to hear of holds.
		return p.Recommendation != nil || !p.isStarting()
	case p.Agent.Pause == agent.PausedByReconnect: // Rescues and repairs go on for a while.
		isEviction := action.Event == Moved || action.Event == Replaced
		isRescue := action.isRescue || (p.isOpen && p.isRescue())
		return isRescue || isEviction || p.findPod(p.repairer.needsRepair) != nil
	default:
		return p.Agent.Pause == agent.NotPaused
	}
}

// hasBegunScaleDown reports whether the workload may have lost any CPU, memory or replica.
func (p *planner) hasBegunScaleDown() bool {
	if p.findPod(func(pod *replica) bool { return pod.Size.IsBelow(p.current) }) != nil {
		return true
	}
	if p.fieldChanger.hasLoweredField() || p.note.IsRollingOut() {
		return true // Its pods are being replaced by smaller ones.
	}
	return p.Workload.Replicas < p.Recommendation.GetCurrent().GetReplicas()
}

// resultingSize returns what the service has when a change is over. That is not the target if somebody else's size was left alone.
func (p *planner) resultingSize() pods.Size {
	switch {
	case p.Workload.IsAsleep() && p.set.Declared() != nil:
		return p.note.Size().Requests()
	case len(p.pods) == 0:
		return p.target.Requests()
	default:
		return cmp.Or(p.findPod(func(pod *replica) bool { return pod.Size.Has(p.target) }), p.pods[0]).ReportedSize()
	}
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

// chooseTarget decides which part of the recommendation is applied, and by which route.
func (p *planner) chooseTarget() {
	p.keepAutoscaled()
	if p.Workload.Operated != nil && !p.Workload.IsAsleep() {
		p.fieldChanger.chooseRoute()
	}
	p.scaler.chooseReplicas()
}

// keepAutoscaled removes from the target what an autoscaler forbids. Memory may always rise.
func (p *planner) keepAutoscaled() {
	for _, r := range pods.Resources {
		autoscaler := p.findAutoscaler(r, p.current[r].Request, p.target[r].Request)
		if autoscaler == nil {
			continue
		}
		if r == pods.Memory && !p.lowers(r) {
			continue
		}
		var kept pods.Size
		kept[r], p.target[r] = p.target[r], pods.Amount{}
		nextPodDiffers := p.Workload.IsAsleep() && !p.nextSize().Has(kept)
		if nextPodDiffers || p.findPod(func(pod *replica) bool { return !pod.Size.Has(kept) }) != nil {
			p.remainder = cmp.Or(p.remainder, refuse("the HorizontalPodAutoscaler %s scales by the utilization of %s, which is therefore not changed: "+
				"use averageValue instead of averageUtilization", autoscaler.Name, r))
		}
	}
}
