package plan

import (
	"cmp"
	"fmt"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// readNote returns the note of the service, completed by what only its pods tell.
func (p *planner) readNote() note.Note {
	n := p.note
	if n.IsStored() {
		return n
	}
	if p.set.Declared() == nil && len(p.pods) > 0 {
		return n.AssumeTemplate(p.pods[0].Size.Resized(p.current).Requirements())
	}
	for _, r := range pods.Resources {
		if p.mayHaveEarlierPods(r) {
			n = n.RecordEdit(r)
		}
	}
	return n
}

// mayHaveEarlierPods reports whether a pod may have a resource from an earlier template. Not every operator says which are outdated.
func (p *planner) mayHaveEarlierPods(r pods.Resource) bool {
	if !p.set.HasOutdatedPods() && !p.Workload.IsCustom() {
		return false
	}
	declared := p.note.Template()[r]
	return p.findPod(func(pod *replica) bool { return pod.Size[r].MovedTo(declared) != pod.Size[r] }) != nil
}

// setNote returns the write that stores a note.
func (p *planner) setNote(n note.Note) Write {
	return SetNote{n.ToStore(note.Followers{IsMain: p.isMain(), Own: p.findOwnInit(n.Template().Requirements())})}
}

// setNoteIfChanged returns no write for a note that is stored already, or that the API server does not take. The pods do without it then.
func (p *planner) setNoteIfChanged(n note.Note) []Write {
	if !n.NeedsWrite() || p.Rejections[SetNote{}.ID()] != nil {
		return nil
	}
	return []Write{p.setNote(n)}
}

// nextSize returns what the container gets in a new pod at the moment.
func (p *planner) nextSize() pods.Size { return p.note.SizeAtStart() }

// nextNote returns the note as it should be, and why its size differs. The argument is that of newPodSize.
func (p *planner) nextNote(asked pods.Size) (note.Note, string) {
	size, why := p.newPodSize(asked)
	n := p.note.RecordSize(p.note.Template().Overlaid(size), p.set.Replicas)
	if n.Size() != p.note.Size() && p.wasResizedByHand() {
		n = n.RecordFailureOver()
	}
	lacksSize := func(pod *replica) bool { return pod.Granted.IsBelow(n.Size()) }
	full := p.findPod(func(pod *replica) bool { return pod.constraint.isOnFullNode() && lacksSize(pod) })
	switch {
	case full != nil && !n.IsAhead() && !n.IsRollingOut() && p.mayRunElsewhere():
		n, why = n.RecordAhead(), "they may run elsewhere than on the node "+full.Spec.NodeName+", which has no room for that"
	case p.set.CountMissing() == 0 && p.allPods(func(pod *replica) bool { return pod.Spec.NodeName != "" && !lacksSize(pod) }):
		n = n.RecordCaughtUp()
	}
	return n, why
}

// endFinishedStates records in a note what is over.
func (p *planner) endFinishedStates(n note.Note) note.Note {
	for _, r := range pods.Resources {
		if !p.mayHaveEarlierPods(r) {
			n = n.RecordEditRolledOut(r)
		}
		isWithdrawn := !p.lowers(r) && p.target[r].Request > n.ScaleDown(r)
		if _, isDone := p.loweredAmount(r); isDone || isWithdrawn {
			n = n.RecordScaleDown(r, 0)
		}
	}
	if p.Mode != Pending && !p.set.HasOutdatedPods() && p.checkAllReady() == nil {
		n = n.RecordRolledOut()
	}
	if !p.set.LacksPod() {
		n = n.RecordAdmitted()
	}
	if p.findPod((*replica).IsResizing) != nil {
		return n
	}
	if n.HasLimitAlone() && len(p.pods) > 0 && p.allPods(func(pod *replica) bool { return pod.Granted[pods.Memory].IsGuaranteed() }) {
		n = n.RecordRequestsFollowed()
	}
	isSurgeOver := !p.temporary.isWanted && p.temporary.current == p.temporary.target
	if isSurgeOver && p.findPod(func(pod *replica) bool { return pod.HasExtraCPU }) == nil {
		n = n.RecordCPUReturned()
	}
	return n
}

// updateNote writes the note whenever it differs from what it should be, and removes one that has nothing left to say.
func (p *planner) updateNote() *Action {
	n, why := p.nextNote(pods.Size{})
	n = p.endFinishedStates(n)
	if n.Size() != p.note.Size() || (n.IsAhead() && !p.note.IsAhead()) {
		action := write(Noted, NextStepDelay, fmt.Sprintf("noted %s for new pods, as %s", n.Size(), why), p.setNote(n))
		if warning := DescribeKilledTemplate(p.note, p.Recommendation); warning != "" && p.isOff(pods.Memory) {
			action.Event, action.Reason = TemplateTooSmall, warning
		}
		if p.Mode == Applying && p.findPod(p.isShort) == nil {
			return action // The change fails if this is rejected, because its next pod would undo it.
		}
		return p.unlessRejected(action)
	}
	_, isAnnotated := p.Workload.Annotations[kube.NotePrefix+p.Container]
	hasTemplate := func(pod *replica) bool { return pod.Size.Has(n.Template()) && pod.HasStarted() }
	isEdited := n.IsEdited(pods.CPU) || n.IsEdited(pods.Memory)
	switch {
	case p.Agent.DryRun: // It shows only the first write, which should be a change of a size.
		return nil
	case isAnnotated && n.IsEmpty() && !isEdited && p.allPods(hasTemplate):
		return p.unlessRejected(write(Noted, NextStepDelay, "removed the note of its size, as its pods have that of the template", SetNote{}))
	case n.NeedsWrite():
		return p.unlessRejected(write(Recorded, NextStepDelay, "brought the note of its size up to date", p.setNote(n)))
	default:
		return nil
	}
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
func (p *planner) noteNextPods() *Action {
	if obstacle := cmp.Or(checkOperatorIdle(p.Workload), p.checkNoteReachesPods()); obstacle != nil { // Some operators restart a pod by scaling to zero.
		return obstacle
	}
	has := p.note.Size()
	gets, constraint := p.fitNote(has, has.Resized(p.target), pods.Size{})
	switch {
	case gets == has:
		return constraint
	case has.IsAbove(gets) && !has.Has(p.current):
		return cmp.Or(constraint, refuse("it is not scaled down, as its next pods (%s) do not get the requests that were evaluated", has))
	}
	return write(Noted, NextStepDelay, "noted the size of its next pods: "+has.DescribeChange(gets), append(p.probes(has, gets), p.setNote(p.note.RecordSize(gets, nil)))...)
}

func (p *planner) checkNoteReachesPods() *Action {
	state, outlook := "it is scaled to zero", "it is resized once it has pods"
	if p.Workload.Kind == pods.CronJob {
		state, outlook = "it is a CronJob", "set the size in its jobTemplate"
	}
	switch {
	case p.Recommendation.GetCurrent().GetReplicas() > 0 && p.Workload.Kind != pods.CronJob:
		return refuse("it has been scaled to zero since it was evaluated")
	case p.Workload.IsCustom():
		return refuse("%s: %s", state, outlook)
	case p.set.Declared() == nil:
		return refuse("%s, and the container %s is not in its template: %s", state, p.Container, outlook)
	case p.Agent.Webhook == WebhookRegistered:
		return nil
	case p.Agent.watches() && p.Agent.DryRun: // A dry run serves no webhook, and shows what an agent with one would do.
		return nil
	case p.Agent.Webhook == WebhookStarting && p.isStarting():
		return wait(PollInterval, "%s, and the admission webhook is not registered yet", state)
	default:
		return refuse("%s, and only the admission webhook (--admission-listen) can give its next pods a size: %s", state, outlook)
	}
}
