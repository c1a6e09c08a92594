package plan

import (
	"cmp"
	"time"

	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/room"
)

// podSizer says what a running pod should have.
type podSizer struct {
	*facts

	guard  *guard
	fitter *fitter
}

// podSize answers what a running pod should have, apart from lent CPU, and before quotas, nodes and failures cut that.
func (s *podSizer) podSize(pod *replica) pods.Size {
	want := pod.Size
	if s.looksAfterPods() && !IsHeld(s.Recommendation) {
		want = s.withoutEarlyRestart(pod, s.notedSize(pod))
		want[pods.Memory] = s.withFullRequest(pod, want[pods.Memory])
	}
	if s.isResizingInPlace() {
		target := s.targetOf(pod)
		for r, amount := range s.resized(pod.Size, target) {
			if target[r].Request > 0 {
				want[r] = amount
			}
		}
	}
	if owed := s.owedMemory(pod); owed.Capacity() > want[pods.Memory].Capacity() {
		want[pods.Memory] = pod.raisedTo(pods.Memory, owed)
	}
	return want
}

// owedMemory returns the least memory for a pod that was OOM-killed. It needs no new recommendation and no hold stops it, because the
// service has run with it. The result is empty for any other pod.
func (s *podSizer) owedMemory(pod *replica) pods.Amount {
	killed := pod.KillTime()
	switch {
	case !s.looksAfterPods():
		return pods.Amount{}
	case !s.isShort(pod) && s.findKilledFollower(pod) == nil:
		return pods.Amount{}
	case pod.OtherResize.After(killed): // A person has answered the kill.
		return pods.Amount{}
	case s.lowers(pods.Memory) && !killed.After(s.Recommendation.GetEvaluateTime().AsTime()): // The scale-down knows of the kill.
		return pods.Amount{}
	case s.isSized(pods.Memory):
		return s.current[pods.Memory]
	}
	// Nothing is sized any more, but the agent answers for a size as long as a pod has it.
	hasOurSize := pod.IsOwnResize() || s.note.HasGiven(pods.Memory, pod.Size[pods.Memory])
	if hasOurSize && (pod.IsDown() || pod.WasKilledSinceResize()) {
		return s.note.Template()[pods.Memory]
	}
	return pods.Amount{}
}

// notedSize returns the size of a pod once it has caught up with the note. It lags if the webhook has missed it, if it was admitted only
// with another size, or if a change has not reached it.
func (s *podSizer) notedSize(pod *replica) pods.Size {
	want, noted := pod.Size, s.note.Size()
	for _, r := range pods.Resources {
		switch {
		case !s.followsNote(pod, r):
		case noted[r].Request >= want[r].Request:
			want[r] = pod.raisedTo(r, noted[r])
		case s.hasMissedScaleDown(pod, r):
			want[r] = want[r].Resized(noted[r])
		}
	}
	return want
}

// followsNote reports whether the note decides a resource of a running pod.
func (s *podSizer) followsNote(pod *replica, r pods.Resource) bool {
	n, has := s.note, pod.Size[r].Request
	switch {
	case !n.IsStored(), n.IsRollingOut(), n.IsEdited(r), s.isOff(r), s.IsJustTurnedOff: // The template decides, and its controller replaces the pod.
		return false
	case !pod.OtherResize.IsZero(): // A person has chosen its size.
		return false
	case s.set.Declared() == nil && has != n.Template()[r].Request && !n.HasGiven(r, pod.Size[r]): // Its injector has been changed.
		return false
	case has == 0: // No resize may add the first request.
		return false
	case n.IsAhead() && s.current[r].Request < n.Size()[r].Request && !pod.CreationTimestamp.After(n.Changed()):
		return false // Its node had no room, and its change asks again.
	case r == pods.CPU && s.temporary.isActive && pod.IsOwnResize(): // The recommendation says what it returns to after the surge.
		return false
	case !pod.IsOwnResize():
		return n.Size()[r] != n.Template()[r]
	case s.lowers(r), n.ScaleDown(r) > 0, !s.isSized(r): // The agent has put it where it is on purpose.
		return false
	case r == pods.Memory && !s.isShort(pod) && s.findPod(s.awaitsRescue) != nil:
		return false // It may have given way, and must not take that room again. The change raises it after the pod that is down.
	default: // It has got only the other resource, a part of a raise, or a scale-down that was withdrawn.
		return has == n.SizeAtStart()[r].Request || s.current[r].Request == n.Size()[r].Request
	}
}

// awaitsRescue reports whether a pod is down for lack of memory, and more is recommended.
func (s *podSizer) awaitsRescue(pod *replica) bool {
	return !pod.IsReady() && s.isShort(pod) && s.raises(pods.Memory)
}

// hasMissedScaleDown reports whether a pod has more than the noted amount only because it started without that.
func (s *podSizer) hasMissedScaleDown(pod *replica, r pods.Resource) bool {
	has := pod.Size[r].Request
	switch previous, _ := s.note.Previous(); {
	case s.note.Size()[r].Request == 0, s.raises(r), s.note.Failure() != nil:
		return false
	case r == pods.Memory && s.isShort(pod):
		return false
	case has == previous[r].Request && !pod.WasResized(): // It was created just before the last of the others was lowered.
		return true
	default:
		return has == s.note.Template()[r].Request || has == s.note.SizeAtStart()[r].Request
	}
}

// withoutEarlyRestart leaves out of a pod's noted size what it cannot get yet without harm.
func (s *podSizer) withoutEarlyRestart(pod *replica, want pods.Size) pods.Size {
	if !pod.HasStarted() {
		return pod.Size // A resize would not reach its cgroup.
	}
	if s.since(s.note.Changed()) >= rescueDelay && s.guard.checkRestart("") == nil {
		return want
	}
	for _, r := range pods.Resources {
		if pod.IsRunning() && pods.RestartsFor(pod.Container, r) {
			want[r] = pod.Size[r]
		}
	}
	return want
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
			pod.allowed, s.history.obstacle = s.fitter.fitAllowed(pod, want), pod.constraint.Reason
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
	case s.rankOf(pod) == room.RankDown:
		return DownInterval
	default:
		return BlockedInterval
	}
}

// awaitsNote reports whether a pod was created without the noted size, and nobody has resized it since.
func (s *podSizer) awaitsNote(pod *replica) bool {
	return !pod.WasResized() && s.notedSize(pod) != pod.Size
}

// targetOf returns the target without the resources that a pod keeps.
func (s *podSizer) targetOf(pod *replica) pods.Size {
	evaluated := s.Recommendation.GetEvaluateTime()
	isNewer := evaluated != nil && pod.OtherResize.After(evaluated.AsTime().Add(-time.Second))
	if isNewer && !s.hasEvaluatedSize(pod) {
		return pods.Size{} // A person's resize is newer than the recommendation.
	}
	target := s.target
	for _, r := range pods.Resources {
		// A change of one resource says nothing about the other, which a person or a new template may have set.
		isPersons := target[r].Request == s.current[r].Request && (!pod.OtherResize.IsZero() || s.note.IsEdited(r))
		mayKeepMore := s.IsReported && !s.lowers(r) // Only a scale-down takes anything away.
		keepsMore := mayKeepMore && pod.Size[r].Request > target[r].Request
		if isPersons || keepsMore {
			target[r] = pods.Amount{}
		}
	}
	return target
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

// checkScaleDown waits if the target takes something away, and was computed for another size.
func (s *podSizer) checkScaleDown() *Action {
	evaluated := s.Recommendation.GetEvaluateTime()
	killed := s.findPod(func(pod *replica) bool { return evaluated != nil && pod.KillTime().After(evaluated.AsTime()) })
	if killed != nil && s.lowers(pods.Memory) { // It may be ready again, but only because it has got its memory back.
		return wait(BlockedInterval, "it is not scaled down, as the pod %s was OOM-killed after it was evaluated", killed.Name)
	}
	if s.IsReported && s.findPod(func(pod *replica) bool { return pod.Size.IsAbove(s.targetOf(pod)) }) != nil {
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
		s.remainder = cmp.Or(s.remainder, s.awaitStart(pod))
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
