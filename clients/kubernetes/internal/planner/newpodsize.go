package planner

import (
	"cmp"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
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
	switch {
	case !s.note.IsStored(), s.note.IsRollingOut(): // The template has the size.
		return noted, ""
	case s.isOff(r):
		return declared, "its sizing is turned off"
	case !s.isSized(r) && s.note.Goal().Size[r] == declared && declared.Exceeds(noted):
		return declared, "it was OOM-killed with less memory than its template has"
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

// stillWanted cuts an amount that is ahead of the pods to the goal, or to what they have. Under a hold only what they have counts, since a
// new pod might find no node with more.
func (s *newPodSizer) stillWanted(r pods.Resource) pods.Amount {
	noted := s.note.Size()[r]
	if !s.note.IsAhead() || noted == s.note.Template()[r] {
		return noted
	}
	var wanted pods.Amount
	if s.isSized(r) && !IsHeld(s.Recommendation) {
		if s.awaitsSuccessor() {
			return noted
		}
		wanted = noted.MovedTo(s.note.Goal().Size[r])
	}
	for _, pod := range s.pods {
		if pod.Spec.NodeName != "" {
			wanted = wanted.AtLeast(pod.Granted[r])
		}
	}
	previous, _ := s.note.Previous()
	if wanted = cmp.Or(wanted, previous[r], noted); wanted.Request >= noted.Request {
		return noted
	}
	return wanted.AtMost(noted)
}

// awaitsSuccessor reports whether an evicted pod has no successor yet. The server forgets the kills of a release while that has no pod, and
// the eviction would be for nothing if the note followed it.
func (s *newPodSizer) awaitsSuccessor() bool {
	return s.note.Leaving() != nil && s.set.CountMissing() > 0
}

// isSizeOfSuccessorFixed reports whether no pod has been created since an eviction. The gate has found room for the noted size, and for
// no more. During a rollout, the note does not wait for that pod, which a ReplicaSet creates at once.
func (s *newPodSizer) isSizeOfSuccessorFixed() bool {
	evicted, patience := s.note.Moves().Last(), PollInterval
	if s.awaitsSuccessor() {
		patience = maxAwaitedSuccessor
	}
	return s.since(evicted).Abs() < patience && !s.hasPodSince(evicted)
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

// nextAmount returns the amount that takes the place of a noted one: the goal, once new pods may have it.
func (s *newPodSizer) nextAmount(r pods.Resource, noted, asked pods.Amount) (pods.Amount, string) {
	if s.isOff(r) || s.isSizeOfSuccessorFixed() {
		return noted, ""
	}
	goal := s.note.Goal().Size[r]
	if goal.Request >= noted.Request && goal.Exceeds(noted) && s.hasBegunRaise(r, noted, asked) {
		return noted.MovedTo(goal), "that is recommended"
	}
	for _, pod := range s.pods {
		// Only a pod that was killed below that memory counts. One that has it says nothing about a smaller size in a new template.
		owed := s.podSizer.owedMemory(pod)
		if r == pods.Memory && owed.Capacity() > max(noted.Capacity(), pod.Granted[r].Capacity()) {
			return pod.raisedTo(r, owed), "the pod " + pod.Name + " was OOM-killed with less"
		}
	}
	if goal.Request > 0 && goal.Request < noted.Request && !s.awaitsSuccessor() {
		if lowered, ok := s.loweredAmount(r); ok {
			return lowered, "its pods have been lowered"
		}
	}
	return noted, ""
}

// hasBegunRaise reports whether the first pod has a raise or asks for it, or only a new pod can get it.
func (s *newPodSizer) hasBegunRaise(r pods.Resource, noted, asked pods.Amount) bool {
	if IsHeld(s.Recommendation) {
		return false
	}
	hasRaise := func(pod *replica) bool {
		if s.podSizer.isUnderWay(r) {
			return pod.IsOwnResize() && pod.Size[r].Exceeds(noted)
		}
		return !s.note.IsEdited(r) && pod.IsGranted() && !s.note.Goal().Size[r].Exceeds(pod.Size[r])
	}
	if asked.Request > 0 || s.findPod(hasRaise) != nil {
		return true
	}
	if !s.isSized(r) || !s.podSizer.isUnderWay(r) || s.note.IsRollingOut() {
		return false
	}
	if r == pods.Memory && s.findPod(s.needsNewPod) != nil {
		return true
	}
	isOnFullNode := func(pod *replica) bool { return pod.constraint.isOnFullNode() }
	return s.findPod(isOnFullNode) != nil && s.placement.mayRunElsewhere()
}

// loweredAmount returns the amount of a scale-down once all pods run with it. A size that is too small has to stop at the first pod, so
// new pods get it last.
func (s *newPodSizer) loweredAmount(r pods.Resource) (largest pods.Amount, ok bool) {
	goal, noted := s.note.Goal().Size[r].Request, s.note.Size()[r].Request
	if s.note.IsEdited(r) && s.set.HasOutdatedPods() {
		return pods.Amount{}, false
	}
	for _, pod := range s.pods {
		has := pod.Size[r].Request
		isCut := has < noted && pod.Wanted[r] == pod.Size[r] && pod.constraint != nil // It gets no further.
		if (has > goal && !isCut) || !pod.IsGranted() {
			return pods.Amount{}, false
		}
		largest = largest.AtLeast(pod.Size[r])
	}
	return largest, len(s.pods) > 0
}
