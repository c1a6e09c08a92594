package plan

import (
	"cmp"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
)

// newPodSize answers what a new pod should get, and says why if that differs from the note. Going back to a size is always allowed.
// Going on is cut to what any pod could be replaced with. The argument has what a pod asks for in this step, and is otherwise empty.
func (p *planner) newPodSize(asked pods.Size) (size pods.Size, why string) {
	kept := p.note.Size()
	from, want := kept, kept
	for _, r := range pods.Resources {
		amount, whyBack := p.keptAmount(r)
		kept[r], from[r] = amount, p.withDefaults(r, amount)
		amount, whyOn := p.nextAmount(r, from[r], asked[r])
		want[r], why = amount, cmp.Or(why, whyBack, whyOn)
	}
	if want == from || p.constraints().Vertical != nil {
		return kept, why
	}
	size, _ = p.fitNote(from, want, asked)
	for _, r := range pods.Resources {
		if size[r] == from[r] {
			size[r] = kept[r]
		}
	}
	return size, why
}

// keptAmount returns what is left of a noted amount.
func (p *planner) keptAmount(r pods.Resource) (pods.Amount, string) {
	noted, declared := p.note.Size()[r], p.note.Template()[r]
	switch {
	case !p.note.IsStored(), p.note.IsRollingOut(): // The template has the size.
		return noted, ""
	case p.isOff(r):
		return declared, "its sizing is turned off"
	case r == pods.Memory && !p.isSized(r) && p.wasKilledAt(noted) && declared.Capacity() > noted.Capacity():
		return declared, "it was OOM-killed with less memory than its template has"
	case p.wasResizedByHand():
		return p.pods[0].Size[r], "a person has given that to all of its pods"
	}
	if wanted := p.stillWanted(r); wanted != noted {
		return wanted, "no pod has had more, and that is no longer called for"
	}
	if pod := p.findUngranted(r, noted); pod != nil && !p.onlyLacksRoom(pod) {
		return pod.Granted[r], "the node of the pod " + pod.Name + " has granted no more"
	}
	return noted, ""
}

// wasResizedByHand reports whether a person has resized all pods alike since the size was noted.
func (p *planner) wasResizedByHand() bool {
	if len(p.pods) == 0 || p.set.HasOutdatedPods() || IsHeld(p.Recommendation) {
		return false
	}
	return p.allPods(func(pod *replica) bool {
		isPersons := !pod.IsOwnResize() && pod.WasResized() && !pod.OtherResize.Before(p.note.Changed())
		return isPersons && pod.IsGranted() && pod.Size == p.pods[0].Size
	})
}

// stillWanted cuts an amount that is ahead of the pods to what they have or are recommended, as after a pin. Under a hold only what they
// have counts, since a new pod might find no node with more.
func (p *planner) stillWanted(r pods.Resource) pods.Amount {
	noted, mayRise := p.note.Size()[r], p.isSized(r) && !IsHeld(p.Recommendation)
	if !p.note.IsAhead() || (mayRise && len(p.pods) == 0) {
		return noted
	}
	recommended := pods.SizeFromAPI(p.Recommendation.GetRecommended(), p.Recommendation.GetRecommendedLimits())
	var wanted pods.Amount
	for _, pod := range p.pods {
		if mayRise {
			wanted = wanted.AtLeast(p.resized(pod.Granted, p.target)[r]).AtLeast(pod.Granted[r].Resized(recommended[r]))
		}
		if mayRise || pod.Spec.NodeName != "" {
			wanted = wanted.AtLeast(pod.Granted[r])
		}
	}
	previous, _ := p.note.Previous()
	wanted = cmp.Or(wanted, previous[r], noted)
	if r == pods.Memory && mayRise && p.note.HasLimitAlone() { // The server knows nothing of a request that has yet to follow its limit.
		wanted.Request = wanted.Limit
	}
	if wanted.Request >= noted.Request {
		return noted
	}
	return wanted.AtMost(noted)
}

// onlyLacksRoom reports whether new pods may have a size that the kubelet of a pod has not granted.
func (p *planner) onlyLacksRoom(pod *replica) bool {
	return pod.IsDeferred() && (p.note.IsAhead() || p.mayRunElsewhere()) // The first saves reading the cluster while the resize waits.
}

// withDefaults completes an amount by what the pods have got from a LimitRange.
func (p *planner) withDefaults(r pods.Resource, amount pods.Amount) pods.Amount {
	if len(p.pods) == 0 || amount.Limit > 0 {
		return amount
	}
	return p.pods[0].Size[r].Resized(cmp.Or(amount, p.current[r]))
}

// nextAmount returns the amount that takes the place of a noted one.
func (p *planner) nextAmount(r pods.Resource, noted, asked pods.Amount) (pods.Amount, string) {
	if p.isOff(r) {
		return noted, ""
	}
	if p.hasBegunRaise(r, noted, asked) && p.target[r].Request >= noted.Request {
		return p.resized(pods.Size{}.With(r, noted), p.target)[r], "that is recommended"
	}
	for _, pod := range p.pods {
		// Only a pod that was killed below that memory counts. One that has it says nothing about a smaller size in a new template.
		owed := p.owedMemory(pod)
		if r == pods.Memory && owed.Capacity() > max(noted.Capacity(), pod.Granted[r].Capacity()) {
			return pod.raisedTo(r, owed), "the pod " + pod.Name + " was OOM-killed with less"
		}
	}
	if lowered, ok := p.loweredAmount(r); ok {
		return lowered, "all of its pods have that"
	}
	if pod := p.findPod(func(pod *replica) bool { return p.hasUnnotedAmount(pod, r, noted) }); pod != nil {
		return pod.Size[r], "the pod " + pod.Name + " has that"
	}
	if lasting := noted.MovedTo(p.temporary.lasting); r == pods.CPU && p.hasBecomeLasting(noted, lasting) {
		return lasting, "that CPU is no longer temporary"
	}
	return noted, ""
}

// hasBegunRaise reports whether the first pod has a raise or asks for it, or only its node is in the way.
func (p *planner) hasBegunRaise(r pods.Resource, noted, asked pods.Amount) bool {
	if !p.isResizingInPlace() || !p.raises(r) {
		return false
	}
	if asked.Request > 0 || p.findPod(func(pod *replica) bool { return pod.IsOwnResize() && pod.Size[r].Exceeds(noted) }) != nil {
		return true
	}
	isOnFullNode := func(pod *replica) bool { return pod.constraint.isOnFullNode() }
	return !p.note.IsRollingOut() && p.findPod(isOnFullNode) != nil && p.mayRunElsewhere()
}

// loweredAmount returns the amount of a scale-down once all pods run with it. A size that is too small has to stop at the first pod, so
// new pods get it last.
func (p *planner) loweredAmount(r pods.Resource) (largest pods.Amount, ok bool) {
	goal := p.note.ScaleDown(r)
	if p.isResizingInPlace() && p.lowers(r) && p.findPod((*replica).IsOwnResize) != nil {
		goal = max(goal, p.target[r].Request) // Lent CPU may have covered it without a resize.
	}
	if goal == 0 || (p.note.IsEdited(r) && p.set.HasOutdatedPods()) {
		return pods.Amount{}, false
	}
	for _, pod := range p.pods {
		if pod.Size[r].Request > goal || !pod.IsGranted() {
			return pods.Amount{}, false
		}
		largest = largest.AtLeast(pod.Size[r])
	}
	return largest, len(p.pods) > 0
}

// hasUnnotedAmount reports whether a pod runs with the service's amount, and the note has lost that or never got it. A rollback or a
// person may have removed the note, or the agent may have stopped between a resize and the note.
func (p *planner) hasUnnotedAmount(pod *replica, r pods.Resource, noted pods.Amount) bool {
	has := pod.Size[r]
	switch {
	case !p.looksAfterPods(), !p.isSized(r), p.lowers(r), p.note.IsRollingOut():
		return false
	case has.Request != p.current[r].Request, !pod.IsGranted():
		return false
	case has.Request < noted.Request: // Whoever removes the note of a scale-down wants the template, but nobody has removed one from memory.
		wasInMemory := !p.note.IsStored() && p.Workload.StrictOperator != "" && p.Workload.Resource() == nil
		isComplete := p.allPods(func(other *replica) bool { return other.Size[r] == has })
		return wasInMemory && isComplete && pod.IsOwnResize() && !p.note.IsEdited(r)
	case r == pods.Memory && p.wasKilledAt(noted) && has.Capacity() > noted.Capacity():
		// It is a rescue. Without a note, only a resize of the agent tells a rollback from a commit that lowers the template.
		return !p.note.IsEdited(r) || (!p.note.IsStored() && pod.IsOwnResize())
	case has.Request == noted.Request, has.Request == p.note.Template()[r].Request:
		return false
	default:
		return pod.IsOwnResize() && !p.note.IsEdited(r)
	}
}

// hasBecomeLasting reports whether the lasting CPU of all pods has changed under a surge, which takes no resize.
func (p *planner) hasBecomeLasting(noted, lasting pods.Amount) bool {
	t := &p.temporary
	switch {
	case !t.isActive, lasting == noted, len(p.pods) == 0, IsHeld(p.Recommendation):
		return false
	case !p.note.IsStored(), p.note.IsRollingOut(), p.note.IsEdited(pods.CPU):
		return false
	case p.raises(pods.CPU), p.lowers(pods.CPU): // That change is noted when the pods get it.
		return false
	case noted.Exceeds(lasting) && (t.current != t.target || p.note.IsAhead()):
		return false
	}
	return p.allPods(func(pod *replica) bool {
		return pod.Size[pods.CPU] == pod.Size[pods.CPU].MovedTo(t.lasting) && !pod.IsResizing()
	})
}
