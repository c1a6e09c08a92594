package planner

import (
	"cmp"
	"fmt"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// noteKeeper keeps the note up to date. The note is the agent's annotation on the workload. It stores the size that the webhook gives to
// new pods, which the newPodSizer computes, and the states that have to outlast a restart of the agent, such as an unfinished rollout.
//
// updateNote is the usual entry point. It has nextNote compute the size and endFinishedStates clear what is over, and writes the result if
// that differs from the stored note. noteNextPods takes its place when a recommendation is applied to a workload without pods. A Note is a
// value: its Record methods return a changed copy, and only the write from setNote stores it.
//
// A pod's Size is that of its spec, Granted is what its kubelet has applied, and Wanted is what the agent is about to give it. The target
// is the size that Tidemark's server asks for, and the goal is the size that the note stores for all pods to reach.
type noteKeeper struct {
	*facts

	guard       *guard
	placement   *placement
	fitter      *fitter
	newPodSizer *newPodSizer
}

// nextNote returns the note as it should be, and the reason if its size changes. The argument has the raise that a running pod asks for in
// this step, and is otherwise empty.
func (k *noteKeeper) nextNote(asked pods.Size) (note.Note, string) {
	size, why := k.newPodSizer.newPodSize(asked)
	n := k.note.RecordSize(k.note.Template().Overlaid(size), k.set.Replicas)
	// The least memory is a lower bound for new pods that do not arrive with the template's memory, because they come from an earlier
	// revision or another webhook has lowered them. It is set once such a pod has been OOM-killed.
	if k.isOff(pods.Memory) {
		n = n.RecordLeastMemory(pods.Amount{})
	} else if k.findPod(k.isKilledBelowTemplate) != nil {
		n = n.RecordLeastMemory(n.Size()[pods.Memory])
	} else if asked[pods.Memory].Exceeds(n.LeastMemory()) && k.findPod(k.successorWouldLoseRescue) != nil {
		n = n.RecordLeastMemory(asked[pods.Memory])
	}
	// If a running pod cannot get the size in place, but a new pod could start with it, the note records that it is ahead of the pods. That
	// state ends when all pods have the size.
	lacksSize := func(pod *replica) bool { return pod.Granted.IsBelow(n.Size()) }
	// full is a pod whose node has no room for the size. stuck is a pod that is short of memory, and whose resize in place is refused.
	full := k.findPod(func(pod *replica) bool { return pod.constraint.isOnFullNode() && lacksSize(pod) })
	stuck := k.findPod(func(pod *replica) bool { return k.needsNewPod(pod) && lacksSize(pod) })
	mayGoAhead := !n.IsAheadOfPods() && !n.IsRollingOut()
	switch {
	case mayGoAhead && stuck != nil:
		n, why = n.RecordAheadOfPods(), "the pod "+stuck.Name+" is out of memory, and cannot be resized in place"
	case mayGoAhead && full != nil && k.placement.mayRunElsewhere():
		n, why = n.RecordAheadOfPods(), "they may run elsewhere than on the node "+full.Spec.NodeName+", which has no room for that"
	case k.set.CountMissing() == 0 && k.allPods(func(pod *replica) bool { return pod.Spec.NodeName != "" && !lacksSize(pod) }):
		n = n.RecordCaughtUp()
	}
	return n, why
}

// isKilledBelowTemplate reports whether a pod was OOM-killed with less memory than the template has, and is to get the template's memory.
// The pod must have been created with the lower amount, and not by way of the note.
func (k *noteKeeper) isKilledBelowTemplate(pod *replica) bool {
	granted, declared := pod.Granted[pods.Memory], k.note.Template()[pods.Memory]
	if pod.WasResized() || k.note.HasGiven(pods.Memory, granted) {
		return false
	}
	return granted.Capacity() < declared.Capacity() && pod.Wanted[pods.Memory] == declared && k.isShortOfMemory(pod)
}

// endFinishedStates clears the states of a note that are over: an edit of the template or a rollout that has reached all pods, a memory
// limit whose request has caught up, and temporary CPU that all pods have returned.
func (k *noteKeeper) endFinishedStates(n note.Note) note.Note {
	isRolledOut := !k.set.HasOutdatedPods() && k.guard.checkAllReady() == nil
	for _, r := range pods.Resources {
		// The last pod of the earlier template may be missing only because it is on its way to another node.
		awaitsEarlierPod := r == pods.Memory && n.LeastMemory().Request > 0 && !isRolledOut
		if !k.mayHaveEarlierPods(r) && !awaitsEarlierPod {
			n = n.RecordEditRolledOut(r)
		}
	}
	if isRolledOut {
		n = n.RecordRolledOut()
	}
	// The remaining states depend on the sizes of the pods, which are not final during a resize.
	if k.findPod((*replica).IsResizing) != nil {
		return n
	}
	if n.HasLimitAboveRequest() && len(k.pods) > 0 && k.allPods(func(pod *replica) bool { return pod.Granted[pods.Memory].IsGuaranteed() }) {
		n = n.RecordRequestsEqualLimits()
	}
	isSurgeOver := !k.temporary.isWanted && (k.temporary.current == k.temporary.target || !k.isSized(pods.CPU))
	if isSurgeOver && k.findPod(func(pod *replica) bool { return pod.HasExtraCPU }) == nil {
		n = n.RecordCPUReturned()
	}
	return n
}

// updateNote writes the note whenever it differs from what it should be, and removes a note that is no longer needed.
//
// It first handles a change of what new pods get, which people should hear of. If there is none, the switch does the bookkeeping: it
// removes a note that has no effect, or stores the other fields.
func (k *noteKeeper) updateNote() *Action {
	n, why := k.nextNote(pods.Size{})
	n = k.endFinishedStates(n)
	if n.Size() != k.note.Size() || (n.IsAheadOfPods() && !k.note.IsAheadOfPods()) {
		action := write(Noted, NextStepDelay, fmt.Sprintf("noted %s for new pods, as %s", n.Size(), cmp.Or(why, "its pods have that")), k.setNote(n))
		// If all pods have the size already, the write gets no Event.
		action.isQuiet = len(k.pods) > 0 && k.allPods(func(pod *replica) bool { return pod.Size.HasRequestsOf(n.Size()) })
		if warning := DescribeKilledTemplate(k.note, k.Recommendation); warning != "" && k.isOff(pods.Memory) {
			action.Event, action.Reason = TemplateTooSmall, warning
		}
		if k.hasActiveChange && k.findPod(k.isShortOfMemory) == nil {
			// If the API server rejects the note, the change has to fail, because the next new pod would have the old size again.
			return action
		}
		return k.unlessRejected(action)
	}
	_, isAnnotated := k.Workload.Annotations[kube.NotePrefix+k.Container]
	hasTemplate := func(pod *replica) bool { return pod.Size.HasRequestsOf(n.Template()) && pod.HasStarted() }
	// A loan is temporary CPU for a surge of load. The note has to record it, or the agent would never take it back.
	hasLoan := func(pod *replica) bool { return pod.HasExtraCPU && pod.Boost == nil }
	saysNothing := n.IsEmpty() && !n.IsAheadOfPods() && !n.IsEdited(pods.CPU) && !n.IsEdited(pods.Memory)
	switch {
	case k.Agent.DryRun: // A dry run shows only the first write, which should be a change of a size.
		return nil
	case isAnnotated && saysNothing && k.allPods(hasTemplate):
		return k.unlessRejected(write(Noted, NextStepDelay, "removed the note of its size, as its pods have that of the template", SetNote{}))
	case !n.IsStored() && n.RecordGoal(note.Goal{}).IsEmpty() && k.findPod(hasLoan) == nil:
		// A new note would have nothing but the goal, which is stored together with the first change that it leads to.
		return nil
	case n.NeedsWrite():
		return k.unlessRejected(write(Recorded, NextStepDelay, "brought the note of its size up to date", k.setNote(n)))
	default:
		return nil
	}
}

// noteForNextRelease gives new pods a scale-down that running pods could get only by a restart, which the agent may not cause. It returns
// nil if the note has that size already.
func (k *noteKeeper) noteForNextRelease(lowered pods.Size) *Action {
	present := k.note.Size()
	if size := present.Overlaid(lowered); size != present {
		return write(Noted, NextStepDelay, "noted the size of its next pods", k.setNote(k.note.RecordSize(size, k.set.Replicas))).withResize(present, size)
	}
	return nil
}

// admittedPart cuts a size to what the API server would admit for new pods. Resources that are empty in the size stay empty.
func (k *noteKeeper) admittedPart(size pods.Size) pods.Size {
	for _, r := range pods.Resources {
		if noted := k.note.Size()[r]; size[r] != (pods.Amount{}) {
			size[r] = furthestFitting(noted, size[r], k.unit(r), func(amount pods.Amount) bool { return k.checkNoteAdmitted(r, noted, amount) == nil })
		}
	}
	return size
}

// DescribeKilledTemplate returns a warning for a service whose sizing is turned off, if its new pods thereby go back to a template with
// memory at which the container was OOM-killed. Otherwise it returns "".
func DescribeKilledTemplate(n note.Note, r *tidemarkv1.Recommendation) string {
	declared, killed := n.Template()[pods.Memory].Capacity(), r.GetKilledMemoryBytes()
	if declared == 0 || declared > killed || n.Size()[pods.Memory].Capacity() <= declared {
		return ""
	}
	return fmt.Sprintf("its sizing is turned off, so new pods get the %s of memory in its template, although it was OOM-killed at %s: set %s there",
		pods.Memory.Quantity(declared), pods.Memory.Quantity(kube.WithoutNudges(killed)), pods.Memory.Describe(n.Size()[pods.Memory]))
}

// noteNextPods writes the target into the note of a workload that has no pods, so that its next pods get that size. It changes neither the
// template nor the replicas.
func (k *noteKeeper) noteNextPods() *Action {
	// Some operators restart a pod by scaling its workload to zero, so the operator has to be idle.
	if obstacle := cmp.Or(checkOperatorIdle(k.Workload), k.checkNoteReachesPods()); obstacle != nil {
		return obstacle
	}
	present := k.note.Size()
	want := present.Resized(k.target)
	if k.isRescue() {
		// An urgent raise must lower nothing. The Job that was OOM-killed may be from a template with less CPU, and the target has that
		// CPU.
		want = present.GrownTo(want)
	}
	fitted, constraint := k.fitter.fitNote(present, want, pods.Size{})
	switch {
	case fitted == present:
		return constraint
	// The server has computed the scale-down for pods with other requests than the next pods would get.
	case present.IsAbove(fitted) && !present.HasRequestsOf(k.current):
		return cmp.Or(constraint, refuse("it is not scaled down, as its next pods (%s) do not get the requests that were evaluated", present))
	}
	writes := append(k.fitter.operatorDryRuns(present, fitted), k.setNote(k.note.RecordSize(fitted, nil)))
	return write(Noted, NextStepDelay, "noted the size of its next pods", writes...).withResize(present, fitted)
}

// checkNoteReachesPods returns an obstacle unless the webhook will give the noted size to the next pods of a workload that has none.
func (k *noteKeeper) checkNoteReachesPods() *Action {
	state, advice := "it is scaled to zero", "it is resized once it has pods"
	if k.Workload.Kind == pods.CronJob {
		state, advice = "it is a CronJob", "set the size in its jobTemplate"
	}
	switch {
	case k.Recommendation.GetCurrent().GetReplicas() > 0 && k.Workload.Kind != pods.CronJob:
		return refuse("it has been scaled to zero since it was evaluated")
	case k.Workload.IsCustom():
		return refuse("%s: %s", state, advice)
	case k.set.Declared() == nil:
		return refuse("%s, and the container %s is not in its template: %s", state, k.Container, advice)
	case k.Agent.Webhook == WebhookRegistered:
		return nil
	case k.Agent.watches() && k.Agent.DryRun: // A dry run serves no webhook, and shows what an agent with one would do.
		return nil
	case k.Agent.Webhook == WebhookStarting && k.isStarting():
		return wait(PollInterval, "%s, and the admission webhook is not registered yet", state)
	default:
		return refuse("%s, and only the admission webhook (--admission-listen) can give its next pods a size: %s", state, advice)
	}
}
