package plan

import (
	"cmp"
	"time"

	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
)

// newPodSizer says what a new pod should get.
type newPodSizer struct {
	*facts

	placement *placement
	fitter    *fitter
	podSizer  *podSizer
}

// newPodSize answers what a new pod should get, and says why if that differs from the note. Going back to a size is always allowed.
// Going on is cut to what any pod could be replaced with. The argument has what a pod asks for in this step, and is otherwise empty.
func (s *newPodSizer) newPodSize(asked pods.Size) (size pods.Size, why string) {
	kept := s.note.Size()
	from, want := kept, kept
	for _, r := range pods.Resources {
		amount, whyBack := s.keptAmount(r)
		kept[r], from[r] = amount, s.withDefaults(r, amount)
		amount, whyOn := s.nextAmount(r, from[r], asked[r])
		want[r], why = amount, cmp.Or(why, whyBack, whyOn)
	}
	if want == from || s.requireConstraints().Vertical != nil {
		return kept, why
	}
	size, _ = s.fitter.fitNote(from, want, asked)
	for _, r := range pods.Resources {
		if size[r] == from[r] {
			size[r] = kept[r]
		}
	}
	return size, why
}

// keptAmount returns what is left of a noted amount.
func (s *newPodSizer) keptAmount(r pods.Resource) (pods.Amount, string) {
	noted, declared := s.note.Size()[r], s.note.Template()[r]
	isOnlyObserved := r == pods.Memory && !s.isSized(r)
	switch {
	case !s.note.IsStored(), s.note.IsRollingOut(): // The template has the size.
		return noted, ""
	case s.isOff(r):
		return declared, "its sizing is turned off"
	case isOnlyObserved && s.wasKilledAt(noted) && declared.Capacity() > noted.Capacity():
		return declared, "it was OOM-killed with less memory than its template has"
	case s.wasResizedByHand():
		return s.pods[0].Size[r], "a person has given that to all of its pods"
	}
	if wanted := s.stillWanted(r); wanted != noted {
		return wanted, "no pod has had more, and that is no longer called for"
	}
	if noted.Request <= s.current[r].Request && s.findPod(func(pod *replica) bool { return !noted.Exceeds(pod.Granted[r]) }) != nil {
		return noted, "" // The service runs with it, so one pod that cannot catch up must not cost all others their size.
	}
	if pod := s.fitter.findUngranted(r, noted); pod != nil && !s.onlyLacksRoom(pod) {
		return pod.Granted[r].AtLeast(s.amountBeforeRaise(r)), "the node of the pod " + pod.Name + " has granted no more"
	}
	return noted, ""
}

// amountBeforeRaise returns the least that is left of a raise which is withdrawn. The pod that cannot get it may be from an earlier
// template, and new pods must not lose what their owner has added since.
func (s *newPodSizer) amountBeforeRaise(r pods.Resource) pods.Amount {
	least := s.note.Size().AtMost(s.note.Template())
	if previous, ok := s.note.Previous(); ok {
		least = least.AtMost(previous)
	}
	return least[r]
}

// wasResizedByHand reports whether a person has resized all pods alike since the size was noted.
func (s *newPodSizer) wasResizedByHand() bool {
	if len(s.pods) == 0 || s.set.HasOutdatedPods() || IsHeld(s.Recommendation) {
		return false
	}
	return s.allPods(func(pod *replica) bool {
		isPersons := !pod.IsOwnResize() && pod.WasResized() && !pod.OtherResize.Before(s.note.Changed())
		return isPersons && pod.IsGranted() && pod.Size == s.pods[0].Size
	})
}

// stillWanted cuts an amount that is ahead of the pods to what they have or are recommended, as after a pin. Under a hold only what they
// have counts, since a new pod might find no node with more.
func (s *newPodSizer) stillWanted(r pods.Resource) pods.Amount {
	noted, mayRise := s.note.Size()[r], s.isSized(r) && !IsHeld(s.Recommendation)
	if !s.note.IsAhead() || (mayRise && len(s.pods) == 0) {
		return noted
	}
	if noted == s.note.Template()[r] {
		return noted // The amount is its owner's.
	}
	recommended := pods.SizeFromAPI(s.Recommendation.GetRecommended(), s.Recommendation.GetRecommendedLimits())
	var wanted pods.Amount
	for _, pod := range s.pods {
		if mayRise {
			wanted = wanted.AtLeast(s.resized(pod.Granted, s.target)[r]).AtLeast(pod.Granted[r].Resized(recommended[r]))
		}
		if mayRise || pod.Spec.NodeName != "" {
			wanted = wanted.AtLeast(pod.Granted[r])
		}
	}
	previous, _ := s.note.Previous()
	wanted = cmp.Or(wanted, previous[r], noted)
	if r == pods.Memory && mayRise && s.note.HasLimitAlone() { // The server knows nothing of a request that has yet to follow its limit.
		wanted.Request = wanted.Limit
	}
	if wanted.Request >= noted.Request {
		return noted
	}
	return wanted.AtMost(noted)
}

// onlyLacksRoom reports whether new pods may have a size that the kubelet of a pod has not granted.
func (s *newPodSizer) onlyLacksRoom(pod *replica) bool {
	return pod.IsDeferred() && (s.note.IsAhead() || s.placement.mayRunElsewhere()) // The first saves reading the cluster while the resize waits.
}

// withDefaults completes an amount by what the pods have got from a LimitRange.
func (s *newPodSizer) withDefaults(r pods.Resource, amount pods.Amount) pods.Amount {
	if len(s.pods) == 0 || amount.Limit > 0 {
		return amount
	}
	return s.pods[0].Size[r].Resized(cmp.Or(amount, s.current[r]))
}

// nextAmount returns the amount that takes the place of a noted one.
func (s *newPodSizer) nextAmount(r pods.Resource, noted, asked pods.Amount) (pods.Amount, string) {
	if s.isOff(r) {
		return noted, ""
	}
	if s.hasBegunRaise(r, noted, asked) && s.target[r].Request >= noted.Request {
		return s.resized(pods.Size{}.With(r, noted), s.target)[r], "that is recommended"
	}
	for _, pod := range s.pods {
		// Only a pod that was killed below that memory counts. One that has it says nothing about a smaller size in a new template.
		owed := s.podSizer.owedMemory(pod)
		if r == pods.Memory && owed.Capacity() > max(noted.Capacity(), pod.Granted[r].Capacity()) {
			return pod.raisedTo(r, owed), "the pod " + pod.Name + " was OOM-killed with less"
		}
	}
	if lowered, ok := s.loweredAmount(r); ok {
		return lowered, "all of its pods have that"
	}
	if pod := s.findPod(func(pod *replica) bool { return s.hasUnnotedAmount(pod, r, noted) }); pod != nil {
		return pod.Size[r], "the pod " + pod.Name + " has that"
	}
	if lasting := noted.MovedTo(s.temporary.lasting); r == pods.CPU && s.hasBecomeLasting(noted, lasting) {
		return lasting, "that CPU is no longer temporary"
	}
	return noted, ""
}

// hasBegunRaise reports whether the first pod has a raise or asks for it, or only a new pod can get it.
func (s *newPodSizer) hasBegunRaise(r pods.Resource, noted, asked pods.Amount) bool {
	if !s.isResizingInPlace() || !s.raises(r) {
		return false
	}
	if asked.Request > 0 || s.findPod(func(pod *replica) bool { return pod.IsOwnResize() && pod.Size[r].Exceeds(noted) }) != nil {
		return true
	}
	if !s.isSized(r) {
		return false
	}
	if r == pods.Memory && s.findPod(s.needsNewPod) != nil {
		return !s.note.IsRollingOut()
	}
	isOnFullNode := func(pod *replica) bool { return pod.constraint.isOnFullNode() }
	return !s.note.IsRollingOut() && s.findPod(isOnFullNode) != nil && s.placement.mayRunElsewhere()
}

// loweredAmount returns the amount of a scale-down once all pods run with it. A size that is too small has to stop at the first pod, so
// new pods get it last.
func (s *newPodSizer) loweredAmount(r pods.Resource) (largest pods.Amount, ok bool) {
	goal := s.note.ScaleDown(r)
	if s.isResizingInPlace() && s.lowers(r) && s.findPod((*replica).IsOwnResize) != nil {
		goal = max(goal, s.target[r].Request) // Lent CPU may have covered it without a resize.
	}
	if goal == 0 || (s.note.IsEdited(r) && s.set.HasOutdatedPods()) {
		return pods.Amount{}, false
	}
	for _, pod := range s.pods {
		if pod.Size[r].Request > goal || !pod.IsGranted() {
			return pods.Amount{}, false
		}
		largest = largest.AtLeast(pod.Size[r])
	}
	return largest, len(s.pods) > 0
}

// hasUnnotedAmount reports whether a pod runs with the service's amount, and the note has lost that or never got it. A rollback or a
// person may have removed the note, or the agent may have stopped between a resize and the note.
func (s *newPodSizer) hasUnnotedAmount(pod *replica, r pods.Resource, noted pods.Amount) bool {
	has := pod.Size[r]
	switch {
	case !s.looksAfterPods(), !s.isSized(r), s.lowers(r), s.note.IsRollingOut():
		return false
	case has.Request != s.current[r].Request, !pod.IsGranted():
		return false
	case has.Request < noted.Request:
		isComplete := s.allPods(func(other *replica) bool { return other.Size[r] == has })
		isOurs := pod.HasOwnAmount(r) && !s.note.IsEdited(r)
		return isComplete && isOurs && s.wasNoteLostInARestart(pod)
	case r == pods.Memory && s.wasKilledAt(noted) && has.Capacity() > noted.Capacity():
		// It is a rescue. Without a note, only a resize of the agent tells a rollback from a commit that lowers the template.
		return !s.note.IsEdited(r) || (!s.note.IsStored() && pod.HasOwnAmount(r))
	case has.Request == noted.Request, has.Request == s.note.Template()[r].Request:
		return false
	default:
		return pod.HasOwnAmount(r) && !s.note.IsEdited(r)
	}
}

// wasNoteLostInARestart reports whether the scale-down of a pod lacks its note because the last agent has stopped. Otherwise somebody has
// removed the note, and wants the template.
func (s *newPodSizer) wasNoteLostInARestart(pod *replica) bool {
	if s.note.IsStored() {
		return false
	}
	if s.Workload.StrictOperator != "" && s.Workload.Resource() == nil {
		return true // The note was only in memory.
	}
	// A cluster may have the pods of a half-done scale-down whose note was to be written only after the last pod.
	if !s.isStarting() || s.since(pod.OwnResize) >= time.Minute {
		return false
	}
	// This agent may have nudged the pod before the server knew of the lower size. That overwrites the time of the scale-down.
	limit := pods.Memory.In(pod.Container.Resources.Limits)
	return pod.OwnResize.Before(s.Agent.Started) || limit != kube.WithoutNudges(limit)
}

// hasBecomeLasting reports whether the lasting CPU of all pods has changed under a surge, which takes no resize.
func (s *newPodSizer) hasBecomeLasting(noted, lasting pods.Amount) bool {
	t := &s.temporary
	switch {
	case !t.isActive, lasting == noted, len(s.pods) == 0, IsHeld(s.Recommendation):
		return false
	case !s.note.IsStored(), s.note.IsRollingOut(), s.note.IsEdited(pods.CPU):
		return false
	case s.raises(pods.CPU), s.lowers(pods.CPU): // That change is noted when the pods get it.
		return false
	case noted.Exceeds(lasting) && (t.current != t.target || s.note.IsAhead()):
		return false
	}
	return s.allPods(func(pod *replica) bool {
		return pod.Size[pods.CPU] == pod.Size[pods.CPU].MovedTo(t.lasting) && !pod.IsResizing()
	})
}
