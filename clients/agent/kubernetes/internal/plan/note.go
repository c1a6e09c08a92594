package plan

import (
	"cmp"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
)

func (p *planner) setNote(note *kube.Note) Write {
	note.Time, note.Main, note.OwnInit = metav1.NewTime(p.now), p.isMain(), p.findOwnInit(note.Template)
	if p.note != nil {
		note.Temporary, note.TemporaryFailure, note.FixedCPU = p.note.Temporary, p.extraFailure(), p.fixedCPU()
	}
	return SetNote{note}
}

// draftNote returns a copy of the note, or a new one for a container that has had a size so far.
func (p *planner) draftNote(had pods.Size) *kube.Note {
	if p.note != nil {
		return new(*p.note)
	}
	note := &kube.Note{Size: had.Requirements(), Template: had.Requirements()}
	if declared := p.set.Declared(); declared != nil {
		note.Template = pods.CPUAndMemory(declared.Resources)
	}
	return note
}

// draftRaise is draftNote for a note whose size is about to rise.
func (p *planner) draftRaise(had pods.Size) *kube.Note {
	note := p.draftNote(had)
	note.Failure = p.failure()
	if p.note == nil && p.set.HasOutdatedPods() { // A person may just have given the template more.
		note.Size = had.Overlaid(pods.SizeOf(note.Template)).Requirements()
	}
	return note
}

// isRollingOutNote reports whether the agent has given the noted size to the template, and not all pods run with it yet.
func (p *planner) isRollingOutNote() bool { return p.note != nil && p.note.Rollback != nil }

// noteRaise notes what rises in the target when the first pod gets more of it.
func (p *planner) noteRaise(pod *replica, gets pods.Size) []Write {
	target := p.target
	for _, r := range pods.Resources {
		if gets[r] == pod.Size[r] {
			target[r] = pods.Amount{}
		}
	}
	note := p.draftRaise(pod.Size)
	before, isMarked := pods.SizeOf(note.Size), markLimitAlone(note, pod.Size, gets)
	size, _ := p.fitNote(before, before.GrownTo(p.resized(before, target)))
	if size == before && !isMarked {
		return nil
	}
	isUntried := note.Previous != nil && pod.Granted.Has(pods.SizeOf(*note.Previous)) // A size that no node has granted has not run.
	hasRun := !isUntried && !note.Ahead
	if size != before && hasRun {
		note.Previous = new(before.Requirements())
	}
	note.Size = size.Requirements()
	return []Write{p.setNote(note)}
}

// noteTarget notes the size of the pods when the kubelets have granted it to all, so a scale-down counts from the last.
func (p *planner) noteTarget() *Action {
	pod := p.findPod((*replica).IsOwnResize)
	lacksTarget := func(pod *replica) bool { return !pod.Size.Has(p.target) && pod.constraint == nil }
	switch {
	case pod == nil, p.findPod(lacksTarget) != nil:
		return nil
	case p.note == nil && p.set.HasOutdatedPods(): // A person may just have given the template another size.
		return nil
	case p.note != nil && pods.SizeOf(p.note.Size).Has(p.target):
		return nil
	}
	note := p.draftNote(pod.Size.Resized(p.current))
	before, want := pods.SizeOf(note.Size), pod.Size
	for _, r := range pods.Resources {
		if note.Ahead && !p.lowers(r) { // New pods keep what this one's node has no room for.
			want[r] = want[r].AtLeast(before[r])
		}
	}
	size, _ := p.fitNote(before, want)
	if size == before {
		return nil
	}
	if note.Ahead { // The size before has not run.
		lowerNote(note, size)
	} else {
		note.Size, note.Previous = size.Requirements(), new(note.Size)
	}
	return write(Noted, NextStepDelay, "noted "+size.String()+" for new pods", p.setNote(note))
}

// awaitsNote reports whether a pod was created without the noted size, and nobody has resized it since.
func (p *planner) awaitsNote(pod *replica) bool {
	switch {
	case p.note == nil, p.isRollingOutNote(), pod.WasResized():
		return false
	case pod.Size.Has(pods.SizeOf(p.note.Size)):
		return false
	case p.note.Ahead && !pod.CreationTimestamp.After(p.note.Time.Time):
		return false // It is no new pod, and its change waits for room.
	case p.note.FromTemplate(pod.Size.ApplyTo(pod.Container.Resources)):
		return true
	default:
		return p.note.Previous != nil && pod.Size == pods.SizeOf(*p.note.Previous)
	}
}

// sizeNewPod gives a new pod the noted size. Before it has started, a resize would not reach its cgroup. Pods that shrink or restart
// go one at a time.
func (p *planner) sizeNewPod() *Action {
	return p.firstAction(func(pod *replica) *Action {
		if !p.awaitsNote(pod) || !pod.HasStarted() {
			return nil
		}
		want := pod.Size.Overlaid(pods.SizeOf(p.note.Size))
		size, obstacle := p.fitPod(pod, want)
		if pod.IsBoostKept || (pod.Boost != nil && !size[pods.CPU].Exceeds(pod.CPU)) {
			size[pods.CPU] = pod.Size[pods.CPU]
		}
		if why := pod.RestartReason(size); why != "" {
			if p.since(p.note.Time.Time) < rescueDelay || cmp.Or(p.checkRestart(why), p.checkSteady()) != nil {
				return nil
			}
			if blocked := p.checkDisruptionBudgets(why, pod); blocked != nil {
				size, obstacle = pod.Size, blocked
			}
		}
		p.history.obstacle = cmp.Or(obstacle.reason(), p.history.obstacle)
		if size == pod.Size {
			return nil
		}
		if !pod.Size.IsBelow(size) && p.checkSteady() != nil {
			return nil
		}
		writes := []Write{pod.resize(size)}
		if note := new(*p.note); want[pods.Memory].IsGuaranteed() && markLimitAlone(note, pod.Size, size) {
			writes = append(writes, SetNote{note})
		}
		if pod.CreationTimestamp.Before(&p.note.Time) { // It is another replica of a change that is under way.
			return write(ResizedPod, NextStepDelay, "resized the pod "+pod.Name+" in place: "+pod.Size.DescribeChange(size), writes...)
		}
		return write(SizedNewPod, NextStepDelay, "gave the new pod "+pod.Name+" the noted size of "+size.String(), writes...)
	})
}

// adoptSize notes a size that the pods have got without the note.
func (p *planner) adoptSize() *Action {
	pod := p.unnotedPod()
	if pod == nil {
		return nil
	}
	wasRemoved := p.note == nil && p.history.wasNoted
	wasInMemory := p.Workload.StrictOperator != "" && p.Workload.Resource() == nil
	if wasRemoved && !wasInMemory {
		return nil // Somebody wants new pods to have the size of the template.
	}
	note := p.draftNote(pod.Size)
	if !note.Ahead {
		note.Previous = new(note.Size)
	}
	note.Size, note.Failure, note.Ahead, note.LimitAlone = pod.Size.Requirements(), nil, false, false
	return p.unlessRejected(write(Noted, NextStepDelay, "noted "+pod.Size.String()+" for new pods, as the pod "+pod.Name+" has that", p.setNote(note)))
}

// unnotedPod returns a pod whose size the note should have, or nil: a person has resized all pods alike since the note, or an
// agent that wrote no note has resized this one.
func (p *planner) unnotedPod() *replica {
	declared := p.set.Declared()
	switch {
	case len(p.pods) == 0 || p.set.HasOutdatedPods():
		return nil
	case p.note != nil:
		size := p.pods[0].Size
		differs := func(pod *replica) bool {
			if pod.OtherResize.Before(p.note.Time.Time) {
				return true
			}
			return pod.ContainerStatus.Resources == nil || pod.Granted != size
		}
		if size == pods.SizeOf(p.note.Size) || p.findPod(differs) != nil {
			return nil
		}
		return p.pods[0]
	case declared == nil || p.Workload.IsCustom(): // Such a pod has got the size of its field, and waits to be replaced.
		return nil
	}
	return p.findPod(func(pod *replica) bool {
		if !pod.IsOwnResize() || pod.IsResizing() {
			return false
		}
		if !pod.Size.Has(p.current) || pods.SizeOf(declared.Resources).Has(pod.Size) {
			return false
		}
		// A scale-down that was withdrawn halfway must not reach the other pods through the note.
		return p.findPod(func(other *replica) bool { return other.Size.IsAbove(pod.Size) }) == nil
	})
}

func (p *planner) removeVoidNote() *Action {
	if _, ok := p.Workload.Annotations[kube.NotePrefix+p.Container]; !ok || p.note != nil {
		return nil
	}
	return p.unlessRejected(write(Noted, NextStepDelay, "removed the note of its size, as its template has changed", SetNote{}))
}

// nextSize returns what the container gets in a new pod.
func (p *planner) nextSize() (size pods.Size) {
	if declared := p.set.Declared(); declared != nil {
		size = pods.SizeOf(declared.Resources)
	}
	if p.note == nil {
		return size
	}
	return size.Overlaid(pods.SizeOf(p.note.Size))
}

// noteNextPods notes the target for the next pods of a workload that has none. It changes neither the template nor the replicas.
func (p *planner) noteNextPods() *Action {
	if obstacle := cmp.Or(checkOperatorIdle(p.Workload), p.checkNoteReachesPods()); obstacle != nil { // Some operators restart a pod by scaling to zero.
		return obstacle
	}
	has := p.nextSize()
	gets, constraint := p.fitNote(has, has.Resized(p.target))
	switch {
	case gets == has:
		return constraint
	case has.IsAbove(gets) && !has.Has(p.current):
		return cmp.Or(constraint, refuse("it is not scaled down, as its next pods (%s) do not get the requests that were evaluated", has))
	}
	note := p.draftNote(has)
	note.Size = gets.Requirements()
	if note.Rollback == nil {
		note.Previous = new(has.Requirements())
	}
	return write(Noted, NextStepDelay, "noted the size of its next pods: "+has.DescribeChange(gets), append(p.probes(has, gets), p.setNote(note))...)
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
