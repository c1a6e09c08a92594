package planner

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// podSizer decides which size each running pod should have.
//
// It starts from the service's goal, the size that all pods should reach. A pod does not simply get the goal: a person may have resized the
// pod, the server may hold back all changes (IsHeld), or the resize may restart the container.
//
// The sizes come from three places. Suppose that a service whose template says 1Gi has run with 4Gi, and is being lowered to 3Gi.
//
//   - The recommendation of Tidemark's server has the current size, from which it was computed (4Gi), and the target, which the agent is
//     asked to apply now (3Gi). It also has the recommended size, which the service should have in the end, even while no change is asked
//     for.
//   - The note is the agent's annotation on the workload. It has the goal (3Gi), and the amount in the pod template (1Gi). Its Size, the
//     "noted size", is what the agent's webhook gives to new pods (4Gi until all pods are lowered). Its Previous is the noted size before
//     that.
//   - A pod has the Size in its spec, the Granted size that its kubelet has applied, and the Wanted size that this file chooses.
//
// Whoever may edit the workload can write the note, so its amounts raise a pod only as far as the recommendation or the template confirms
// them. The methods named confirmed... return amounts that are cut down in that way.
//
// The service's policy has a mode for each resource. isSized says that the resource may rise, and mayLower that it may fall. isOff says
// that sizing is turned off, so that pods go back to the template's amount. maintainsPods says that the agent also looks after the pods
// between changes, which it does not in a dry run, or if it is only called to apply recommendations.
type podSizer struct {
	*facts // what is known of the service: its recommendation, its note and its pods

	guard  *guard  // checks the preconditions of a change, such as that a restart is allowed
	fitter *fitter // cuts a size down to what quotas, nodes and admission policies allow
}

// podSize returns the size that a running pod should have, without temporary CPU. Quotas, full nodes and earlier failures may reduce it
// later.
func (s *podSizer) podSize(pod *replica) pods.Size {
	want := s.goalOf(pod)
	for _, r := range pods.Resources {
		if !s.isUnderWay(r) && !s.mayCatchUp(pod, r) {
			want[r] = pod.Size[r]
		}
	}
	if s.maintainsPods() && !IsHeld(s.Recommendation) {
		want[pods.Memory] = s.withFullRequest(pod, want[pods.Memory])
	}
	if least := s.minMemoryAfterKill(pod); least.Capacity() > want[pods.Memory].Capacity() {
		want[pods.Memory] = pod.raisedTo(pods.Memory, least)
	}
	return want
}

// minMemoryAfterKill returns the least memory for a pod that was OOM-killed at its present limit. That is the memory which the service as a
// whole has run with, so the raise needs no new recommendation, and is made even while the server holds back all changes. The result is
// empty for any other pod.
func (s *podSizer) minMemoryAfterKill(pod *replica) pods.Amount {
	killed := pod.KillTime()
	switch {
	case !s.maintainsPods(): // This agent does not act on pods between changes.
		return pods.Amount{}
	// Neither the container was killed, nor a follower, which is an init container that gets the same size as the container.
	case !s.isKilledAtItsLimit(pod) && s.findKilledFollower(pod) == nil:
		return pods.Amount{}
	case pod.OtherResizeTime.After(killed): // A person has resized the pod since the kill.
		return pods.Amount{}
	case s.lowers(pods.Memory) && !killed.After(s.Recommendation.GetEvaluateTime().AsTime()):
		// The server knew of the kill when it recommended less memory.
		return pods.Amount{}
	case s.isSized(pods.Memory): // The policy allows raises.
		return s.confirmedCurrent(pods.Memory)
	case s.hasAmountFromAgent(pod, pods.Memory):
		// The policy allows no raise any more, but the pod was killed with an amount from the agent. It gets the template's back.
		return s.confirmedTemplate(pod, pods.Memory)
	default:
		return pods.Amount{}
	}
}

// hasAmountFromAgent reports whether a pod's amount of a resource comes from the agent, by a resize in place or from the note.
func (fs *facts) hasAmountFromAgent(pod *replica, r pods.Resource) bool {
	// The webhook may give a new pod only a part of the noted raise, because the pod is from an earlier template that needs less, or
	// because of an admission policy. So for a pod without a node, an amount between the template's and the note's counts too. That does
	// not hold if somebody has edited the template since, nor for a CronJob, because a person can start a Job with any size.
	mayHaveGotPartOfRaise := pod.Spec.NodeName == "" && !fs.note.IsEdited(r) && fs.Workload.Kind != pods.CronJob
	hasPartOfRaise := mayHaveGotPartOfRaise && fs.note.HasGivenMoreThan(r, pod.Size[r])
	return pod.IsAmountFromAgent(r) || fs.note.HasGiven(r, pod.Size[r]) || hasPartOfRaise
}

// goalOf returns the size of a pod once it has reached the goal. A pod that has more than the goal keeps it, unless a scale-down is under
// way or the pod has missed one.
func (s *podSizer) goalOf(pod *replica) pods.Size {
	want := pod.Size
	for _, r := range pods.Resources {
		switch goal := s.confirmedGoal(pod, r); {
		case goal.Request == 0, !s.followsGoal(pod, r): // There is no goal for this pod, so it keeps its amount.
		case goal.Request >= want[r].Request:
			want[r] = pod.raisedTo(r, goal)
		case goal != s.note.Goal().Size[r]: // The server confirms only a part of the goal, which is no reason to lower the pod.
		case s.isUnderWay(r) && !s.raises(r), s.hasMissedScaleDown(pod, r):
			want[r] = want[r].Resized(goal)
		}
	}
	return want
}

// isUnderWay reports whether the goal of a resource is the change that the server asks for.
func (s *podSizer) isUnderWay(r pods.Resource) bool {
	// If no source of metrics reports the service's size, the server's current size may be outdated. A change that the agent has begun then
	// counts even if its target equals that size.
	isAsked := s.raises(r) || s.lowers(r) || (s.hasActiveChange && !s.IsReported)
	// s.field is set if the change is written to a field of an operator's custom resource. The operator then replaces the pods, so the
	// agent does not resize them.
	return isAsked && s.field == nil && s.target[r].Request > 0 && s.note.Goal().Size[r] == s.target[r]
}

// followsGoal reports whether a running pod should be resized to the goal in one resource.
func (s *podSizer) followsGoal(pod *replica, r pods.Resource) bool {
	n, amount := s.note, pod.Size[r]
	switch {
	case IsHeld(s.Recommendation) && !s.isOff(r): // A hold stops all changes, except the return to the template when sizing is turned off.
		return false
	case s.isUnderWay(r): // The server asks for the change, but may not have known of a person's resize of this pod.
		return !s.wasResizedSinceEvaluation(pod) || s.hasEvaluatedSize(pod)
	// This agent does not act on pods between changes, or sizing has just been turned off and the recommendation does not say so yet.
	case !s.maintainsPods(), s.IsJustTurnedOff && !s.isOff(r):
		return false
	case !s.isOff(r) && (n.IsRollingOut() || n.IsEdited(r)): // The template has changed, and the controller will replace the pod.
		return false
	case !pod.OtherResizeTime.IsZero(): // A person has chosen its size.
		return false
	case amount.Request == 0: // No resize may add the first request.
		return false
	case n.Goal().Size[r] == n.Template()[r]: // The goal is the template's amount, so only the agent's own change is undone.
		return s.hasAmountFromAgent(pod, r)
	case s.set.Declared() == nil:
		// A webhook injects the container, so it is not in the template. An amount that is neither the agent's nor the original one in the
		// note may be a new setting of the injector.
		return amount.Request == n.Template()[r].Request || s.hasAmountFromAgent(pod, r)
	default:
		return true
	}
}

// wasResizedSinceEvaluation reports whether somebody else than the agent has resized a pod since the recommendation was computed.
func (fs *facts) wasResizedSinceEvaluation(pod *replica) bool {
	evaluated := fs.Recommendation.GetEvaluateTime()
	// The pod has the time of a resize only in whole seconds, hence the margin.
	return evaluated != nil && pod.OtherResizeTime.After(evaluated.AsTime().Add(-time.Second))
}

// hasMissedScaleDown reports whether a pod has more than the goal only because it was created with an earlier size, and so was left out of
// a scale-down that the other pods have finished. For example, the replicas were lowered from 4Gi to 3Gi, but one pod was created meanwhile
// and got 4Gi.
//
// The first cases rule out a scale-down that is unsafe or no longer wanted. The last three check that the pod's request is one that it got
// at its creation: the noted one, the previously noted one, or the template's.
func (s *podSizer) hasMissedScaleDown(pod *replica, r pods.Resource) bool {
	request, goal := pod.Size[r].Request, s.note.Goal()
	// If no other pod has the goal, the server takes this pod's size for the service's current size. The scale-down then counts only if the
	// server still recommends the goal or less.
	recommended := s.recommended()[r].Request
	recommendsGoalOrLess := recommended > 0 && recommended <= goal.Size[r].Request
	isStillRecommended := recommendsGoalOrLess && !pod.WasResized() && s.mayLower(r)
	switch previous, _ := s.note.Previous(); {
	case s.isOff(r), s.raises(r):
		return false
	case goal.Size[r].Request != s.current[r].Request && !isStillRecommended:
		// The server confirms the goal neither as the current size nor as the recommended one.
		return false
	// The pod was recently OOM-killed, or the server allows less memory only together with a restart.
	case r == pods.Memory && (s.isShortOfMemory(pod) || goal.NeedsRestart):
		return false
	case r == pods.Memory && HasReason(s.Recommendation, reason.RolledBack) && s.note.HasGiven(r, pod.Size[r]):
		return true // The pod was created with a raise for a release that was rolled back. That raise never became the size of the service.
	case s.note.Failure() != nil: // A size has recently failed, in a new pod or in a resize.
		return false
	case goal.Size[r].Request != s.note.Size()[r].Request:
		// The note still has the larger size, because it is lowered only after all pods are. If this pod waited for the note, neither would
		// ever be lowered.
		return request == s.note.Size()[r].Request && recommendsGoalOrLess && s.serverSeesGoalReached(r)
	case request == previous[r].Request && !pod.WasResized(): // The pod was created just before the last of the other pods was lowered.
		return true
	default: // The pod counts only if it has started with the template's amount.
		return request == s.note.Template()[r].Request
	}
}

// serverSeesGoalReached reports whether the server regards a scale-down as finished, because a source of metrics has reported a ready pod
// with the goal. The server then sends no further target for the remaining pods.
func (s *podSizer) serverSeesGoalReached(r pods.Resource) bool {
	goal := s.note.Goal().Size[r].Request
	if !s.IsReported || !s.mayLower(r) || goal != s.current[r].Request {
		return false
	}
	return s.findPod(func(pod *replica) bool { return pod.IsReady() && pod.Granted[r].Request == goal }) != nil
}

// mayCatchUp reports whether a pod that lags behind the other replicas can be resized in one resource now without harm.
func (s *podSizer) mayCatchUp(pod *replica, r pods.Resource) bool {
	if !pod.HasStarted() {
		return false // A resize would not reach its cgroup.
	}
	if !pod.IsRunning() || !pods.RestartsFor(pod.Container, r) {
		return true
	}
	// The resize restarts the container. A replica that was OOM-killed first gets time to recover, so ten minutes (rescueDelay) must have
	// passed since the note changed. The policy also has to allow a restart. The argument of checkRestart only begins a message, which is
	// not needed here.
	return s.since(s.note.ChangeTime()) >= rescueDelay && s.guard.checkRestart("") == nil
}

// withFullRequest raises the wanted memory request to the limit. It applies after the agent has raised only the limit of a pod whose
// request and limit were equal, because there was no room for the request.
func (s *podSizer) withFullRequest(pod *replica, want pods.Amount) pods.Amount {
	if !s.note.HasLimitAboveRequest() || !s.isSized(pods.Memory) || pods.RestartsFor(pod.Container, pods.Memory) {
		return want
	}
	if pod.OtherResizeTime.After(pod.AgentResizeTime) {
		return want // A person has chosen that limit.
	}
	if _, isStale := s.staleCgroup(pod); isStale || !pod.IsRunning() || pod.IsResizing() {
		return want // The raised limit has to reach the pod's cgroup first.
	}
	want.Request = want.Capacity()
	return want
}

// choosePodSizes sets the Wanted size of each replica to as much of podSize as the replica can have, and records what has limited it.
func (s *podSizer) choosePodSizes() {
	for _, pod := range s.pods {
		want := s.podSize(pod)
		want[pods.CPU] = s.chooseCPU(pod, want[pods.CPU])
		// The workload's VerticalPodAutoscaler (Vertical) is read only on demand. If it is not read yet, requireConstraints has the agent
		// read it and decide again. So it is asked for only when a pod would change.
		if want != pod.Size && s.requireConstraints().Vertical != nil {
			continue // A VerticalPodAutoscaler would replace the pod after a resize.
		}
		// constraint says why Wanted is less than want, and is nil otherwise. allowed is what Wanted would be if nodes and quotas had room.
		pod.Wanted, pod.constraint = s.fitter.fitPod(pod, want)
		pod.allowed = pod.Wanted
		if pod.constraint != nil {
			pod.allowed = s.fitter.fitAllowed(pod, want)
			s.found.addObstacle(pod.constraint.Reason)
			s.revisitAfter(s.retryDelay(pod))
		}
		pod.constraint = cmp.Or(pod.constraint, deferralConstraint(pod))
	}
}

// retryDelay returns when to check again whether a pod can have more. The agent has to poll, because no event of the workload says that
// room has become free.
func (s *podSizer) retryDelay(pod *replica) time.Duration {
	switch {
	case !pod.constraint.lacksRoom && !s.isShortOfMemory(pod):
		return RefusedInterval // Minutes: a person has to change the workload or the cluster first.
	case s.isDown(pod):
		return DownInterval // A few seconds: the pod is out of service for lack of memory.
	default:
		return BlockedInterval // Half a minute: the pod runs, and room may become free.
	}
}

// missedNotedSize reports whether a pod was created without the size in the note, and nobody has resized it since.
func (s *podSizer) missedNotedSize(pod *replica) bool {
	if !s.note.IsStored() || pod.WasResized() {
		return false
	}
	noted, declared := s.note.Size(), s.note.Template()
	return slices.ContainsFunc(pods.Resources, func(r pods.Resource) bool {
		request := pod.Size[r].Request
		// Nothing was missed if the note changes nothing, the pod has the noted request, or somebody has edited the template since.
		if noted[r] == declared[r] || request == noted[r].Request || s.note.IsEdited(r) {
			return false
		}
		return request < noted[r].Request || request == declared[r].Request || s.note.HasGiven(r, pod.Size[r])
	})
}

// hasEvaluatedSize reports whether the recommendation was computed for a pod like this one. In general, each request of the pod has to be
// the recommendation's current one, or already its target.
func (s *podSizer) hasEvaluatedSize(pod *replica) bool {
	// The server has evaluated the noted size, and this pod differs only because the webhook did not give it that size. Nobody has chosen
	// the pod's size, so it does not make the recommendation outdated.
	if s.missedNotedSize(pod) && s.note.Size().HasRequestsOf(s.current) {
		return true
	}
	if pod.Size.HasRequestsOf(s.current) {
		hasLimits := pod.Size[pods.CPU].Limit == s.current[pods.CPU].Limit && pod.Size[pods.Memory].Limit == s.current[pods.Memory].Limit
		if s.Recommendation.GetCurrentLimits() == nil {
			return true
		}
		return hasLimits || pod.IsLastResizeByAgent()
	}
	matches := func(r pods.Resource) bool {
		request := pod.Size[r].Request
		if request == s.current[r].Request || request == s.target[r].Request {
			return true
		}
		return request < s.current[r].Request && pod.IsLastResizeByAgent() // It is on the way to an earlier target.
	}
	if !matches(pods.Memory) {
		return false
	}
	if matches(pods.CPU) {
		return true
	}
	// If the server adjusts the CPU to the present load, the amount changes so often that any amount from the agent is accepted.
	hasNotedCPU := s.note.IsStored() && s.note.Size()[pods.CPU].Request == pod.Size[pods.CPU].Request
	hasOwnCPU := pod.IsLastResizeByAgent() || hasNotedCPU
	return s.followsLoad() && hasOwnCPU
}

// checkEvaluated returns an action that postpones the scale-down if a pod has changed since the recommendation was computed, or else nil.
func (s *podSizer) checkEvaluated() *Action {
	if pod := s.findPod(func(pod *replica) bool { return !s.hasEvaluatedSize(pod) }); pod != nil {
		return wait(BlockedInterval, "it is not scaled down, as the pod %s (%s) does not have the requests and limits that were evaluated", pod.Name, pod.Size)
	}
	return nil
}

// loweredTarget returns the target with only the resources that it lowers. The others are empty.
func (s *podSizer) loweredTarget() (lowered pods.Size) {
	for _, r := range pods.Resources {
		if s.lowers(r) {
			lowered[r] = s.target[r]
		}
	}
	return lowered
}

// checkScaleDown returns an action that postpones the change if the target lowers a resource but may be out of date: a pod was OOM-killed
// after the evaluation, or has another size than the one that was evaluated. Otherwise it returns nil.
func (s *podSizer) checkScaleDown() *Action {
	evaluated := s.Recommendation.GetEvaluateTime()
	killed := s.findPod(func(pod *replica) bool { return evaluated != nil && pod.KillTime().After(evaluated.AsTime()) })
	if killed != nil && s.lowers(pods.Memory) { // The pod may be ready again, but only because it has got its memory back.
		return wait(BlockedInterval, "it is not scaled down, as the pod %s was OOM-killed after it was evaluated", killed.Name)
	}
	if s.IsReported && s.findPod(func(pod *replica) bool { return pod.Size.IsAbove(s.loweredTarget()) }) != nil {
		return s.checkEvaluated()
	}
	return nil
}

// chooseCPU returns the lasting CPU that a pod should get now. A pod's CPU may have two parts. Extra CPU is there only for a while:
// temporary CPU for a surge of load, or a boost for the pod's start. Lasting CPU is the rest, and pod.CPU is both together. The argument
// want is what the pod would get if there were no extra CPU.
func (s *podSizer) chooseCPU(pod *replica, want pods.Amount) pods.Amount {
	switch {
	case !pod.HasExtraCPU && s.temporary.isWanted:
		// A scale-down stops at what the surge needs. A pod with 4 cores that should have 1 keeps 3 if the surge needs 3. If the surge
		// needs 6, the pod keeps its 4, because temporary CPU is not added here.
		keptForSurge := pod.CPU.AtMost(s.temporary.target)
		return want.AtLeast(keptForSurge)
	case !pod.HasExtraCPU:
	case want.Exceeds(pod.CPU) && !pod.IsBoostKept:
		// The lasting raise is above the extra CPU, and replaces it.
	case pod.Boost == nil: // The pod's temporary CPU covers the change, so it needs no resize and only has to be noted.
		pod.SetLastingCPU(want)
	case want != pod.Size[pods.CPU]:
		// Any resize of CPU would end the pod's boost, so the change waits.
		s.found.addUnapplied(s.awaitStart(pod))
		return pod.Size[pods.CPU]
	}
	return want
}

// awaitStart returns why a pod's CPU is not changed yet: the pod has to start first, or its node will not take back its startup boost.
func (s *podSizer) awaitStart(pod *replica) *Action {
	if pod.IsBoostKept {
		return refuseForConstraint("kubelet", "the node of the pod %s does not resize its CPU, so it keeps its startup boost until it is replaced", pod.Name)
	}
	return wait(s.pollSince(s.Recommendation.GetEvaluateTime().AsTime()), "the pod %s gets its CPU once it has started", pod.Name)
}
