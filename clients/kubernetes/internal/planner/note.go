package planner

import (
	"cmp"
	"fmt"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// noteKeeper keeps the stored note equal to the answer of the newPodSizer.
type noteKeeper struct {
	*facts

	guard       *guard
	placement   *placement
	fitter      *fitter
	newPodSizer *newPodSizer
}

// nextNote returns the note as it should be, and why its size differs. The argument is that of newPodSize.
func (k *noteKeeper) nextNote(asked pods.Size) (note.Note, string) {
	size, why := k.newPodSizer.newPodSize(asked)
	n := k.note.RecordSize(k.note.Template().Overlaid(size), k.set.Replicas)
	if k.isOff(pods.Memory) {
		n = n.RecordLeastMemory(pods.Amount{})
	} else if k.findPod(k.isKilledBelowTemplate) != nil {
		n = n.RecordLeastMemory(n.Size()[pods.Memory])
	} else if asked[pods.Memory].Exceeds(n.LeastMemory()) && k.findPod(k.isShortOfEarlierTemplate) != nil {
		n = n.RecordLeastMemory(asked[pods.Memory])
	}
	lacksSize := func(pod *replica) bool { return pod.Granted.IsBelow(n.Size()) }
	full := k.findPod(func(pod *replica) bool { return pod.constraint.isOnFullNode() && lacksSize(pod) })
	stuck := k.findPod(func(pod *replica) bool { return k.needsNewPod(pod) && lacksSize(pod) })
	mayGoAhead := !n.IsAhead() && !n.IsRollingOut()
	switch {
	case mayGoAhead && stuck != nil:
		n, why = n.RecordAhead(), "the pod "+stuck.Name+" is out of memory, and cannot be resized in place"
	case mayGoAhead && full != nil && k.placement.mayRunElsewhere():
		n, why = n.RecordAhead(), "they may run elsewhere than on the node "+full.Spec.NodeName+", which has no room for that"
	case k.set.CountMissing() == 0 && k.allPods(func(pod *replica) bool { return pod.Spec.NodeName != "" && !lacksSize(pod) }):
		n = n.RecordCaughtUp()
	}
	return n, why
}

// isKilledBelowTemplate reports whether a pod is owed the memory of a template that it has not got when it was created.
func (k *noteKeeper) isKilledBelowTemplate(pod *replica) bool {
	has, declared := pod.Granted[pods.Memory], k.note.Template()[pods.Memory]
	if pod.WasResized() || k.note.HasGiven(pods.Memory, has) {
		return false
	}
	return has.Capacity() < declared.Capacity() && pod.Wanted[pods.Memory] == declared && k.isShort(pod)
}

// endFinishedStates records in a note what is over.
func (k *noteKeeper) endFinishedStates(n note.Note) note.Note {
	isRolledOut := !k.set.HasOutdatedPods() && k.guard.checkAllReady() == nil
	for _, r := range pods.Resources {
		awaitsEarlierPod := r == pods.Memory && n.LeastMemory().Request > 0 && !isRolledOut // The last one may just be on its way to another node.
		if !k.mayHaveEarlierPods(r) && !awaitsEarlierPod {
			n = n.RecordEditRolledOut(r)
		}
	}
	if isRolledOut {
		n = n.RecordRolledOut()
	}
	if k.findPod((*replica).IsResizing) != nil {
		return n
	}
	if n.HasLimitAlone() && len(k.pods) > 0 && k.allPods(func(pod *replica) bool { return pod.Granted[pods.Memory].IsGuaranteed() }) {
		n = n.RecordRequestsFollowed()
	}
	isSurgeOver := !k.temporary.isWanted && (k.temporary.current == k.temporary.target || !k.isSized(pods.CPU))
	if isSurgeOver && k.findPod(func(pod *replica) bool { return pod.HasExtraCPU }) == nil {
		n = n.RecordCPUReturned()
	}
	return n
}

// updateNote writes the note whenever it differs from what it should be, and removes one that has nothing left to say.
func (k *noteKeeper) updateNote() *Action {
	n, why := k.nextNote(pods.Size{})
	n = k.endFinishedStates(n)
	if n.Size() != k.note.Size() || (n.IsAhead() && !k.note.IsAhead()) {
		action := write(Noted, NextStepDelay, fmt.Sprintf("noted %s for new pods, as %s", n.Size(), cmp.Or(why, "its pods have that")), k.setNote(n))
		action.isQuiet = len(k.pods) > 0 && k.allPods(func(pod *replica) bool { return pod.Size.Has(n.Size()) })
		if warning := DescribeKilledTemplate(k.note, k.Recommendation); warning != "" && k.isOff(pods.Memory) {
			action.Event, action.Reason = TemplateTooSmall, warning
		}
		if k.isOpen && k.findPod(k.isShort) == nil {
			return action // The change fails if this is rejected, because its next pod would undo it.
		}
		return k.unlessRejected(action)
	}
	_, isAnnotated := k.Workload.Annotations[kube.NotePrefix+k.Container]
	hasTemplate := func(pod *replica) bool { return pod.Size.Has(n.Template()) && pod.HasStarted() }
	hasLoan := func(pod *replica) bool { return pod.HasExtraCPU && pod.Boost == nil }
	saysNothing := n.IsEmpty() && !n.IsAhead() && !n.IsEdited(pods.CPU) && !n.IsEdited(pods.Memory)
	switch {
	case k.Agent.DryRun: // It shows only the first write, which should be a change of a size.
		return nil
	case isAnnotated && saysNothing && k.allPods(hasTemplate):
		return k.unlessRejected(write(Noted, NextStepDelay, "removed the note of its size, as its pods have that of the template", SetNote{}))
	case !n.IsStored() && n.RecordGoal(note.Goal{}).IsEmpty() && k.findPod(hasLoan) == nil: // The goal is stored with the first change that it leads to.
		return nil
	case n.NeedsWrite():
		return k.unlessRejected(write(Recorded, NextStepDelay, "brought the note of its size up to date", k.setNote(n)))
	default:
		return nil
	}
}

// noteForNextRelease gives new pods a scale-down that takes a restart, which the agent may not cause.
func (k *noteKeeper) noteForNextRelease(lowered pods.Size) *Action {
	has := k.note.Size()
	if gets := has.Overlaid(lowered); gets != has {
		return write(Noted, NextStepDelay, "noted the size of its next pods", k.setNote(k.note.RecordSize(gets, k.set.Replicas))).resizing(has, gets)
	}
	return nil
}

// admittedPart cuts the resources of a size that are not empty to what new pods would be admitted with.
func (k *noteKeeper) admittedPart(size pods.Size) pods.Size {
	for _, r := range pods.Resources {
		if has := k.note.Size()[r]; size[r] != (pods.Amount{}) {
			size[r] = approach(has, size[r], k.unit(r), func(amount pods.Amount) bool { return k.checkNoteAdmitted(r, has, amount) == nil })
		}
	}
	return size
}

// DescribeKilledTemplate returns the warning for a service whose sizing is turned off, if its new pods lose a rescue by that. Otherwise it
// returns "".
func DescribeKilledTemplate(n note.Note, r *tidemarkv1.Recommendation) string {
	declared, killed := n.Template()[pods.Memory].Capacity(), r.GetKilledMemoryBytes()
	if declared == 0 || declared > killed || n.Size()[pods.Memory].Capacity() <= declared {
		return ""
	}
	return fmt.Sprintf("its sizing is turned off, so new pods get the %s of memory in its template, although it was OOM-killed at %s: set %s there",
		pods.Memory.Quantity(declared), pods.Memory.Quantity(kube.WithoutNudges(killed)), pods.Memory.Describe(n.Size()[pods.Memory]))
}

// noteNextPods notes the target for the next pods of a workload that has none. It changes neither the template nor the replicas.
func (k *noteKeeper) noteNextPods() *Action {
	if obstacle := cmp.Or(checkOperatorIdle(k.Workload), k.checkNoteReachesPods()); obstacle != nil { // Some operators restart a pod by scaling to zero.
		return obstacle
	}
	has := k.note.Size()
	want := has.Resized(k.target)
	if k.isRescue() { // The Job that was killed may be from a template with less CPU.
		want = has.GrownTo(want)
	}
	gets, constraint := k.fitter.fitNote(has, want, pods.Size{})
	switch {
	case gets == has:
		return constraint
	case has.IsAbove(gets) && !has.Has(k.current):
		return cmp.Or(constraint, refuse("it is not scaled down, as its next pods (%s) do not get the requests that were evaluated", has))
	}
	writes := append(k.fitter.probes(has, gets), k.setNote(k.note.RecordSize(gets, nil)))
	return write(Noted, NextStepDelay, "noted the size of its next pods", writes...).resizing(has, gets)
}

func (k *noteKeeper) checkNoteReachesPods() *Action {
	state, outlook := "it is scaled to zero", "it is resized once it has pods"
	if k.Workload.Kind == pods.CronJob {
		state, outlook = "it is a CronJob", "set the size in its jobTemplate"
	}
	switch {
	case k.Recommendation.GetCurrent().GetReplicas() > 0 && k.Workload.Kind != pods.CronJob:
		return refuse("it has been scaled to zero since it was evaluated")
	case k.Workload.IsCustom():
		return refuse("%s: %s", state, outlook)
	case k.set.Declared() == nil:
		return refuse("%s, and the container %s is not in its template: %s", state, k.Container, outlook)
	case k.Agent.Webhook == WebhookRegistered:
		return nil
	case k.Agent.watches() && k.Agent.DryRun: // A dry run serves no webhook, and shows what an agent with one would do.
		return nil
	case k.Agent.Webhook == WebhookStarting && k.isStarting():
		return wait(PollInterval, "%s, and the admission webhook is not registered yet", state)
	default:
		return refuse("%s, and only the admission webhook (--admission-listen) can give its next pods a size: %s", state, outlook)
	}
}
