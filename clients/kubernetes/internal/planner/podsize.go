package planner

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// podSizer says what a running pod should have.
type podSizer struct {
	*facts

	guard  *guard
	fitter *fitter
}

// podSize answers what a running pod should have, apart from lent CPU, and before quotas, nodes and failures cut that.
func (s *podSizer) podSize(pod *replica) pods.Size {
	want := s.goalOf(pod)
	for _, r := range pods.Resources {
		if !s.isUnderWay(r) && !s.mayCatchUp(pod, r) {
			want[r] = pod.Size[r]
		}
	}
	if s.looksAfterPods() && !IsHeld(s.Recommendation) {
		want[pods.Memory] = s.withFullRequest(pod, want[pods.Memory])
	}
	if owed := s.owedMemory(pod); owed.Capacity() > want[pods.Memory].Capacity() {
		want[pods.Memory] = pod.raisedTo(pods.Memory, owed)
	}
	return want
}

// owedMemory returns the least memory for a pod that was OOM-killed with what it has. It needs no new recommendation and no hold stops
// it, because the service has run with it. The result is empty for any other pod.
func (s *podSizer) owedMemory(pod *replica) pods.Amount {
	killed := pod.KillTime()
	switch {
	case !s.looksAfterPods():
		return pods.Amount{}
	case !s.isKilledAtItsLimit(pod) && s.findKilledFollower(pod) == nil:
		return pods.Amount{}
	case pod.OtherResize.After(killed): // A person has answered the kill.
		return pods.Amount{}
	case s.lowers(pods.Memory) && !killed.After(s.Recommendation.GetEvaluateTime().AsTime()): // The scale-down knows of the kill.
		return pods.Amount{}
	case s.isSized(pods.Memory):
		return s.confirmedCurrent(pods.Memory)
	case s.hasOurAmount(pod, pods.Memory): // Nothing is sized any more, but the agent answers for a size as long as a pod has it.
		return s.confirmedTemplate(pod, pods.Memory)
	default:
		return pods.Amount{}
	}
}

func (fs *facts) hasOurAmount(pod *replica, r pods.Resource) bool {
	// The webhook may give a new pod only a part of the noted raise (WithinRelease, or a policy's bound). But a person can start a Job
	// with any size.
	mayHavePart := pod.Spec.NodeName == "" && !fs.note.IsEdited(r) && fs.Workload.Kind != pods.CronJob
	hasPartOfRaise := mayHavePart && fs.note.HasGivenMoreThan(r, pod.Size[r])
	return pod.HasOwnAmount(r) || fs.note.HasGiven(r, pod.Size[r]) || hasPartOfRaise
}

// goalOf returns the size of a pod once it has reached the goal. Only a scale-down takes anything away.
func (s *podSizer) goalOf(pod *replica) pods.Size {
	want := pod.Size
	for _, r := range pods.Resources {
		switch goal := s.confirmedGoal(pod, r); {
		case goal.Request == 0, !s.followsGoal(pod, r):
		case goal.Request >= want[r].Request:
			want[r] = pod.raisedTo(r, goal)
		case goal != s.note.Goal().Size[r]: // The server confirms only a part of the goal.
		case s.isUnderWay(r) && !s.raises(r), s.hasMissedScaleDown(pod, r):
			want[r] = want[r].Resized(goal)
		}
	}
	return want
}

// isUnderWay reports whether the goal of a resource is the change that the server asks for.
func (s *podSizer) isUnderWay(r pods.Resource) bool {
	isAsked := s.raises(r) || s.lowers(r) || (s.isOpen && !s.IsReported)
	return isAsked && s.field == nil && s.target[r].Request > 0 && s.note.Goal().Size[r] == s.target[r]
}

// followsGoal reports whether the goal decides a resource of a running pod.
func (s *podSizer) followsGoal(pod *replica, r pods.Resource) bool {
	n, has := s.note, pod.Size[r]
	switch {
	case IsHeld(s.Recommendation) && !s.isOff(r): // Going back to the template is always allowed.
		return false
	case s.isUnderWay(r): // The server has decided that, unless it has yet to hear of a person's resize.
		return !s.wasResizedSinceEvaluation(pod) || s.hasEvaluatedSize(pod)
	case !s.looksAfterPods(), s.IsJustTurnedOff && !s.isOff(r):
		return false
	case !s.isOff(r) && (n.IsRollingOut() || n.IsEdited(r)): // The template decides, and its controller replaces the pod.
		return false
	case !pod.OtherResize.IsZero(): // A person has chosen its size.
		return false
	case has.Request == 0: // No resize may add the first request.
		return false
	case n.Goal().Size[r] == n.Template()[r]: // It only gets back what we have taken.
		return s.hasOurAmount(pod, r)
	case s.set.Declared() == nil: // Its injector may have been changed.
		return has.Request == n.Template()[r].Request || s.hasOurAmount(pod, r)
	default:
		return true
	}
}

func (fs *facts) wasResizedSinceEvaluation(pod *replica) bool {
	evaluated := fs.Recommendation.GetEvaluateTime()
	return evaluated != nil && pod.OtherResize.After(evaluated.AsTime().Add(-time.Second))
}

// hasMissedScaleDown reports whether a pod has more than the goal only because it started without that.
func (s *podSizer) hasMissedScaleDown(pod *replica, r pods.Resource) bool {
	has, goal := pod.Size[r].Request, s.note.Goal()
	// If no other pod has the goal, the server takes this one's size for that of the service. It still recommends the goal then.
	recommended := s.recommended()[r].Request
	coversGoal := recommended > 0 && recommended <= goal.Size[r].Request
	isStillRecommended := coversGoal && !pod.WasResized() && s.mayLower(r)
	switch previous, _ := s.note.Previous(); {
	case s.isOff(r), s.raises(r):
		return false
	case goal.Size[r].Request != s.current[r].Request && !isStillRecommended:
		return false
	case r == pods.Memory && (s.isShort(pod) || goal.NeedsRestart):
		return false
	case r == pods.Memory && HasReason(s.Recommendation, reason.RolledBack) && s.note.HasGiven(r, pod.Size[r]):
		return true // It was created with a raise for the abandoned release, which never became the size of the service.
	case s.note.Failure() != nil:
		return false
	case goal.Size[r].Request != s.note.Size()[r].Request: // New pods get a scale-down last, so none would if this one waited for that.
		return has == s.note.Size()[r].Request && coversGoal && s.isTakenForDone(r)
	case has == previous[r].Request && !pod.WasResized(): // It was created just before the last of the others was lowered.
		return true
	default:
		return has == s.note.Template()[r].Request
	}
}

// isTakenForDone reports whether a source has shown the server a pod that runs with the goal, so that no target asks for that any more.
func (s *podSizer) isTakenForDone(r pods.Resource) bool {
	goal := s.note.Goal().Size[r].Request
	if !s.IsReported || !s.mayLower(r) || goal != s.current[r].Request {
		return false
	}
	return s.findPod(func(pod *replica) bool { return pod.IsReady() && pod.Granted[r].Request == goal }) != nil
}

// mayCatchUp reports whether a pod that lags behind its service can get a resource now without harm.
func (s *podSizer) mayCatchUp(pod *replica, r pods.Resource) bool {
	if !pod.HasStarted() {
		return false // A resize would not reach its cgroup.
	}
	if !pod.IsRunning() || !pods.RestartsFor(pod.Container, r) {
		return true
	}
	return s.since(s.note.Changed()) >= rescueDelay && s.guard.checkRestart("") == nil
}

// withFullRequest has the memory request of a pod follow a limit that rose alone.
func (s *podSizer) withFullRequest(pod *replica, want pods.Amount) pods.Amount {
	if !s.note.HasLimitAlone() || !s.isSized(pods.Memory) || pods.RestartsFor(pod.Container, pods.Memory) {
		return want
	}
	if pod.OtherResize.After(pod.OwnResize) {
		return want // A person has chosen that limit.
	}
	if _, isStale := s.staleCgroup(pod); isStale || !pod.IsRunning() || pod.IsResizing() {
		return want // Its limit has to come into force first.
	}
	want.Request = want.Capacity()
	return want
}

// choosePodSizes gives each replica its Wanted size: as much of podSize as it can have.
func (s *podSizer) choosePodSizes() {
	for _, pod := range s.pods {
		want := s.podSize(pod)
		want[pods.CPU] = s.chooseCPU(pod, want[pods.CPU])
		if want != pod.Size && s.requireConstraints().Vertical != nil {
			continue // The autoscaler would replace the pod.
		}
		pod.Wanted, pod.constraint = s.fitter.fitPod(pod, want)
		pod.allowed = pod.Wanted
		if pod.constraint != nil {
			pod.allowed = s.fitter.fitAllowed(pod, want)
			s.found.addObstacle(pod.constraint.Reason)
			s.revisitAfter(s.retryDelay(pod))
		}
		pod.constraint = cmp.Or(pod.constraint, deferral(pod))
	}
}

// retryDelay returns when to look again whether a pod can have more. No event of its workload says that there is room.
func (s *podSizer) retryDelay(pod *replica) time.Duration {
	switch {
	case !pod.constraint.lacksRoom && !s.isShort(pod):
		return RefusedInterval
	case s.isDown(pod):
		return DownInterval
	default:
		return BlockedInterval
	}
}

// awaitsNote reports whether a pod was created without the noted size, and nobody has resized it since.
func (s *podSizer) awaitsNote(pod *replica) bool {
	if !s.note.IsStored() || pod.WasResized() {
		return false
	}
	noted, declared := s.note.Size(), s.note.Template()
	return slices.ContainsFunc(pods.Resources, func(r pods.Resource) bool {
		has := pod.Size[r].Request
		if noted[r] == declared[r] || has == noted[r].Request || s.note.IsEdited(r) {
			return false
		}
		return has < noted[r].Request || has == declared[r].Request || s.note.HasGiven(r, pod.Size[r])
	})
}

// hasEvaluatedSize reports whether each request of a pod is the recommendation's current one, or already its target.
func (s *podSizer) hasEvaluatedSize(pod *replica) bool {
	if s.awaitsNote(pod) && s.note.Size().Has(s.current) {
		return true
	}
	if pod.Size.Has(s.current) {
		hasLimits := pod.Size[pods.CPU].Limit == s.current[pods.CPU].Limit && pod.Size[pods.Memory].Limit == s.current[pods.Memory].Limit
		if s.Recommendation.GetCurrentLimits() == nil {
			return true
		}
		return hasLimits || pod.IsOwnResize()
	}
	matches := func(r pods.Resource) bool {
		has := pod.Size[r].Request
		if has == s.current[r].Request || has == s.target[r].Request {
			return true
		}
		return has < s.current[r].Request && pod.IsOwnResize() // It is on the way to an earlier target.
	}
	if !matches(pods.Memory) {
		return false
	}
	if matches(pods.CPU) {
		return true
	}
	hasNotedCPU := s.note.IsStored() && s.note.Size()[pods.CPU].Request == pod.Size[pods.CPU].Request
	hasOwnCPU := pod.IsOwnResize() || hasNotedCPU
	return s.followsLoad() && hasOwnCPU
}

// checkEvaluated waits while a pod has changed since the recommendation was computed.
func (s *podSizer) checkEvaluated() *Action {
	if pod := s.findPod(func(pod *replica) bool { return !s.hasEvaluatedSize(pod) }); pod != nil {
		return wait(BlockedInterval, "it is not scaled down, as the pod %s (%s) does not have the requests and limits that were evaluated", pod.Name, pod.Size)
	}
	return nil
}

// loweredTarget returns the resources of the target that fall.
func (s *podSizer) loweredTarget() (lowered pods.Size) {
	for _, r := range pods.Resources {
		if s.lowers(r) {
			lowered[r] = s.target[r]
		}
	}
	return lowered
}

// checkScaleDown waits if the target takes something away, and was computed for another size.
func (s *podSizer) checkScaleDown() *Action {
	evaluated := s.Recommendation.GetEvaluateTime()
	killed := s.findPod(func(pod *replica) bool { return evaluated != nil && pod.KillTime().After(evaluated.AsTime()) })
	if killed != nil && s.lowers(pods.Memory) { // It may be ready again, but only because it has got its memory back.
		return wait(BlockedInterval, "it is not scaled down, as the pod %s was OOM-killed after it was evaluated", killed.Name)
	}
	if s.IsReported && s.findPod(func(pod *replica) bool { return pod.Size.IsAbove(s.loweredTarget()) }) != nil {
		return s.checkEvaluated()
	}
	return nil
}

// chooseCPU returns the lasting CPU that a pod should get now, given what it would get without any extra CPU.
func (s *podSizer) chooseCPU(pod *replica, want pods.Amount) pods.Amount {
	switch {
	case !pod.HasExtraCPU && s.temporary.isWanted: // A scale-down stops at what the surge needs.
		return want.AtLeast(pod.CPU.AtMost(s.temporary.target))
	case !pod.HasExtraCPU:
	case want.Exceeds(pod.CPU) && !pod.IsBoostKept:
	case pod.Boost == nil: // The change is covered by what the pod has, and only has to be noted.
		pod.SetLastingCPU(want)
	case want != pod.Size[pods.CPU]:
		s.found.addRemainder(s.awaitStart(pod))
		return pod.Size[pods.CPU]
	}
	return want
}

func (s *podSizer) awaitStart(pod *replica) *Action {
	if pod.IsBoostKept {
		return constrain("kubelet", "the node of the pod %s does not resize its CPU, so it keeps its startup boost until it is replaced", pod.Name)
	}
	return wait(s.pollSince(s.Recommendation.GetEvaluateTime().AsTime()), "the pod %s gets its CPU once it has started", pod.Name)
}
