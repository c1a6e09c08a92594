package planner

import (
	"cmp"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
)

// newPodSizer computes the noted size: the size that the agent stores in the note, its annotation on the workload, and that the webhook
// gives to new pods. The noted size follows the goal (the size that all pods should have), but cautiously, because a wrong size can keep a
// new pod from starting. It rises as soon as the first pod is raised, and falls only after all pods run with the lower size.
//
// newPodSize works in three stages:
//
//  1. keptAmount takes back a noted amount that is no longer wanted, or that a kubelet has refused.
//  2. nextAmount moves from there to the goal, once a raise has begun (hasBegunRaise) or a scale-down has finished (loweredAmount).
//  3. fitter.fitNote cuts that move to what quotas, nodes and admission policies allow.
//
// The goal comes from the recommendations of Tidemark's server. A pod's Size is that of its spec, Granted is what its kubelet has applied,
// and Wanted is what the agent is about to give it.
type newPodSizer struct {
	*facts

	placement *placement
	fitter    *fitter
	podSizer  *podSizer
}

// newPodSize returns the size that a new pod should get, and the reason if that differs from the note. It first takes back what is no
// longer wanted, which is always allowed. It then moves towards the goal, as far as any pod could be replaced by one of that size.
//
// The argument has the raise that a running pod asks for in this step, and is otherwise empty.
func (s *newPodSizer) newPodSize(asked pods.Size) (size pods.Size, why string) {
	// kept is the noted size without what has to be taken back. from is the same with the defaults of a LimitRange filled in, and want is
	// the size to move to from there.
	kept := s.note.Size()
	from, want := kept, kept
	for _, r := range pods.Resources {
		amount, whyTakenBack := s.keptAmount(r)
		kept[r], from[r] = amount, s.withDefaults(r, amount)
		amount, whyAdvanced := s.nextAmount(r, from[r], asked[r])
		want[r], why = amount, cmp.Or(why, whyTakenBack, whyAdvanced)
	}
	// Nothing advances while a VerticalPodAutoscaler sizes the pods.
	if want == from || s.requireConstraints().Vertical != nil {
		return kept, why
	}
	size, _ = s.fitter.fitNote(from, want, asked)
	for _, r := range pods.Resources {
		if size[r] == from[r] {
			// This resource has not moved, so the defaults stay out of the note.
			size[r] = kept[r]
		}
	}
	return size, why
}

// keptAmount returns the noted amount of a resource. If that amount has to be taken back, it returns the amount to go back to, and why.
func (s *newPodSizer) keptAmount(r pods.Resource) (pods.Amount, string) {
	noted, declared := s.note.Size()[r], s.note.Template()[r]
	switch {
	case !s.note.IsStored(), s.note.IsRollingOut(): // The template has the size.
		return noted, ""
	case s.isOff(r):
		return declared, "its sizing is turned off"
	// The policy no longer lets the agent raise this resource, and an OOM kill has sent the goal back to the larger template.
	case !s.isSized(r) && s.note.Goal().Size[r] == declared && declared.Exceeds(noted):
		return declared, "it was OOM-killed with less memory than its template has"
	}
	if wanted := s.stillWanted(r); wanted != noted {
		return wanted, "no pod has had more, and that is no longer called for"
	}
	if noted.Request <= s.current[r].Request && s.findPod(func(pod *replica) bool { return !noted.Exceeds(pod.Granted[r]) }) != nil {
		return noted, "" // Some pod runs with the noted amount, so one pod that cannot get it must not cost all new pods their size.
	}
	if pod := s.fitter.findUngranted(r, noted); pod != nil && !s.onlyLacksRoom(pod) {
		return pod.Granted[r].AtLeast(s.amountBeforeRaise(r)), "the node of the pod " + pod.Name + " has granted no more"
	}
	return noted, ""
}

// amountBeforeRaise returns the lowest amount to which new pods go back when a raise is withdrawn. The pod that cannot get the raise may be
// from an earlier template, and new pods must not lose what the workload's owner has added to the template since.
func (s *newPodSizer) amountBeforeRaise(r pods.Resource) pods.Amount {
	least := s.note.Size().AtMost(s.note.Template())
	if previous, ok := s.note.Previous(); ok {
		least = least.AtMost(previous)
	}
	return least[r]
}

// stillWanted returns the noted amount, or less if a raise that running pods could not get in place is no longer needed. For example, the
// note has 8Gi, full nodes have granted at most 4Gi, and the goal has fallen to 3Gi since. The result is 4Gi: the goal, or the most that a
// pod has if that is more.
//
// While the server holds back all changes (IsHeld), the goal is ignored, because a new pod might find no node with more than the pods have.
func (s *newPodSizer) stillWanted(r pods.Resource) pods.Amount {
	noted := s.note.Size()[r]
	// The note is ahead of the pods if it has a size that a running pod could not get in place.
	if !s.note.IsAheadOfPods() || noted == s.note.Template()[r] {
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

// awaitsSuccessor reports whether the agent has evicted a pod, and its replacement has not been created yet. The noted size must not fall
// in that time. The server forgets the OOM kills of a template's revision while that revision has no pod, and then recommends less. If the
// note followed, the eviction would have been for nothing.
func (s *newPodSizer) awaitsSuccessor() bool {
	return s.note.UnfinishedEviction() != nil && s.set.CountMissing() > 0
}

// isSizeOfSuccessorFixed reports whether the noted size must stay because no pod has been created since an eviction. The eviction check has
// found room for the noted size, and for no more. If no pod is missing, as during a rollout, the size stays only briefly, because a
// ReplicaSet creates the replacement at once.
func (s *newPodSizer) isSizeOfSuccessorFixed() bool {
	evicted, maxWait := s.note.Moves().Last(), PollInterval
	if s.awaitsSuccessor() {
		maxWait = maxAwaitedSuccessor
	}
	return s.since(evicted).Abs() < maxWait && !s.hasPodSince(evicted)
}

// onlyLacksRoom reports whether a pod's resize only waits for room on its node, and new pods may get the size all the same because they can
// run elsewhere.
func (s *newPodSizer) onlyLacksRoom(pod *replica) bool {
	// The note is asked first, which saves reading the cluster in each step while the resize waits.
	return pod.IsDeferred() && (s.note.IsAheadOfPods() || s.placement.mayRunElsewhere())
}

// withDefaults completes an amount that has no limit with the defaults that the pods have got from a LimitRange.
func (s *newPodSizer) withDefaults(r pods.Resource, amount pods.Amount) pods.Amount {
	if len(s.pods) == 0 || amount.Limit > 0 {
		return amount
	}
	return s.pods[0].Size[r].Resized(cmp.Or(amount, s.current[r]))
}

// nextAmount returns the amount that replaces a noted one, and why. That is the goal once new pods may have it, or the memory that is owed
// to an OOM-killed pod. Otherwise the noted amount stays.
func (s *newPodSizer) nextAmount(r pods.Resource, noted, asked pods.Amount) (pods.Amount, string) {
	if s.isOff(r) || s.isSizeOfSuccessorFixed() {
		return noted, ""
	}
	goal := s.note.Goal().Size[r]
	if goal.Request >= noted.Request && goal.Exceeds(noted) && s.hasBegunRaise(r, noted, asked) {
		return noted.MovedTo(goal), "that is recommended"
	}
	for _, pod := range s.pods {
		// An OOM-killed pod is owed the memory that the service as a whole has run with. Only a pod that was killed with less than that
		// counts. A pod that was killed with that much says nothing about a smaller size in a new template.
		owed := s.podSizer.minMemoryAfterKill(pod)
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

// hasBegunRaise reports whether new pods may get a raise: a running pod has the raise or asks for it in this step, or only a new pod can
// get it.
func (s *newPodSizer) hasBegunRaise(r pods.Resource, noted, asked pods.Amount) bool {
	if IsHeld(s.Recommendation) {
		return false
	}
	// While the server still asks for the raise (isUnderWay), any part of it that the agent has given to a pod counts. Afterwards, a pod
	// has to run with the whole goal.
	hasRaise := func(pod *replica) bool {
		if s.podSizer.isUnderWay(r) {
			return pod.IsLastResizeByAgent() && pod.Size[r].Exceeds(noted)
		}
		return !s.note.IsEdited(r) && pod.IsGranted() && !s.note.Goal().Size[r].Exceeds(pod.Size[r])
	}
	if asked.Request > 0 || s.findPod(hasRaise) != nil {
		return true
	}
	// No running pod has the raise. New pods still get it if a pod has to be replaced to get its memory, or if a node is full and new pods
	// may run elsewhere. Both need a raise that the server still asks for, and no rollout by the agent.
	if !s.isSized(r) || !s.podSizer.isUnderWay(r) || s.note.IsRollingOut() {
		return false
	}
	if r == pods.Memory && s.findPod(s.needsNewPod) != nil {
		return true
	}
	isOnFullNode := func(pod *replica) bool { return pod.constraint.isOnFullNode() }
	return s.findPod(isOnFullNode) != nil && s.placement.mayRunElsewhere()
}

// loweredAmount returns the amount of a scale-down once all pods run with it, and false before that. A size that turns out too small must
// harm only the first pod that gets it, so new pods get it last.
func (s *newPodSizer) loweredAmount(r pods.Resource) (largest pods.Amount, ok bool) {
	goal, noted := s.note.Goal().Size[r].Request, s.note.Size()[r].Request
	// The pods are from before an edit of the template, and noting their amount would undo that edit.
	if s.note.IsEdited(r) && s.set.HasOutdatedPods() {
		return pods.Amount{}, false
	}
	for _, pod := range s.pods {
		request := pod.Size[r].Request
		isCut := request < noted && pod.Wanted[r] == pod.Size[r] && pod.constraint != nil // A constraint keeps this pod above the goal.
		if (request > goal && !isCut) || !pod.IsGranted() {
			return pods.Amount{}, false
		}
		largest = largest.AtLeast(pod.Size[r])
	}
	return largest, len(s.pods) > 0
}
