package plan

import (
	"cmp"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
)

// NoteOf returns the note of a container, or nil if there is none or somebody has changed the template's resources since. A template
// that only goes back to what it had before the agent raised it, as by a sync from Git, leaves the note in force.
func (w *Workload) NoteOf(container string) *kube.Note {
	switch note, declared := kube.ReadNote(w.Annotations, container), FindContainer(&w.Template.Spec, container); {
	case note == nil, declared == nil:
		return note
	case SizeOf(note.Template) == SizeOf(declared.Resources):
		return note
	case note.Origin != nil && SizeOf(*note.Origin) == SizeOf(declared.Resources):
		note.Template = *note.Origin
		return note
	default:
		return nil
	}
}

// NotedContainers returns the containers that have a note, void or not.
func (w *Workload) NotedContainers() (containers []string) {
	for annotation := range w.Annotations {
		if container, ok := strings.CutPrefix(annotation, kube.NotePrefix); ok {
			containers = append(containers, container)
		}
	}
	return containers
}

// Admit returns the resources that a container of a new pod gets from its note.
func (w *Workload) Admit(container *corev1.Container) corev1.ResourceRequirements {
	note, has := w.NoteOf(container.Name), SizeOf(container.Resources)
	gets := has
	switch {
	case note == nil:
	case note.FromTemplate(container.Resources):
		gets = has.overlaid(SizeOf(note.Size))
	case w.IsCustom() && w.rollingOut: // While a canary waits for promotion, the stable pods come from an earlier template.
		gets[Memory] = has.grownTo(has.overlaid(SizeOf(note.Size)))[Memory]
	}
	return gets.ApplyTo(container.Resources)
}

// AdmitPod gives a new pod the noted sizes, in its containers and in the init containers that follow the main one.
func (w *Workload) AdmitPod(pod *corev1.Pod) {
	for _, container := range kube.LongRunning(&pod.Spec) {
		gets := w.Admit(container)
		if note := w.NoteOf(container.Name); note != nil && note.Main {
			w.admitInit(pod, container, gets)
		}
		container.Resources = gets
	}
}

func (p *planner) setNote(note *kube.Note) Write {
	note.Time, note.Main, note.OwnInit = metav1.NewTime(p.now), p.isMain(), p.findOwnInit(note.Template)
	if p.note != nil {
		note.Temporary, note.TemporaryFailure, note.FixedCPU = p.note.Temporary, p.extraFailure(), p.fixedCPU()
	}
	return SetNote{note}
}

// draftNote returns a copy of the note, or a new one for a container that has had a size so far.
func (p *planner) draftNote(had Size) *kube.Note {
	if p.note != nil {
		return new(*p.note)
	}
	note := &kube.Note{Size: had.requirements(), Template: had.requirements()}
	if declared := p.templateContainer(); declared != nil {
		note.Template = cpuAndMemory(declared.Resources)
	}
	return note
}

// draftRaise is draftNote for a note whose size is about to rise.
func (p *planner) draftRaise(had Size) *kube.Note {
	note := p.draftNote(had)
	note.Failure = p.failure()
	if p.note == nil && p.hasOutdatedPods() { // A person may just have given the template more.
		note.Size = had.overlaid(SizeOf(note.Template)).requirements()
	}
	return note
}

// hasOutdatedPods reports whether some pods may be from an earlier template.
func (p *planner) hasOutdatedPods() bool {
	if !p.Workload.seen || p.Workload.rollingOut {
		return true
	}
	return int(p.Workload.updated) < len(p.pods)
}

// isRollingOutNote reports whether the agent has given the noted size to the template, and not all pods run with it yet.
func (p *planner) isRollingOutNote() bool { return p.note != nil && p.note.Rollback != nil }

// noteRaise notes what rises in the target when the first pod gets more of it.
func (p *planner) noteRaise(pod *replica, gets Size) []Write {
	target := p.target
	for _, r := range resources {
		if gets[r] == pod.size[r] {
			target[r] = Amount{}
		}
	}
	note := p.draftRaise(pod.size)
	before, isMarked := SizeOf(note.Size), markLimitAlone(note, pod.size, gets)
	size, _ := p.fitNote(before, before.grownTo(p.resized(before, target)))
	if size == before && !isMarked {
		return nil
	}
	isUntried := note.Previous != nil && pod.granted.Has(SizeOf(*note.Previous)) // A size that no node has granted has not run.
	hasRun := !isUntried && !note.Ahead
	if size != before && hasRun {
		note.Previous = new(before.requirements())
	}
	note.Size = size.requirements()
	return []Write{p.setNote(note)}
}

// noteTarget notes the size of the pods when the kubelets have granted it to all, so a scale-down counts from the last.
func (p *planner) noteTarget() *Action {
	pod := p.findPod((*replica).isOwnResize)
	lacksTarget := func(pod *replica) bool { return !pod.size.Has(p.target) && pod.constraint == nil }
	switch {
	case pod == nil, p.findPod(lacksTarget) != nil:
		return nil
	case p.note == nil && p.hasOutdatedPods(): // A person may just have given the template another size.
		return nil
	case p.note != nil && SizeOf(p.note.Size).Has(p.target):
		return nil
	}
	note := p.draftNote(pod.size.resized(p.current))
	before, want := SizeOf(note.Size), pod.size
	for _, r := range resources {
		if note.Ahead && !p.lowers(r) { // New pods keep what this one's node has no room for.
			want[r] = want[r].atLeast(before[r])
		}
	}
	size, _ := p.fitNote(before, want)
	if size == before {
		return nil
	}
	if note.Ahead { // The size before has not run.
		lowerNote(note, size)
	} else {
		note.Size, note.Previous = size.requirements(), new(note.Size)
	}
	return write(Noted, NextStepDelay, "noted "+size.String()+" for new pods", p.setNote(note))
}

// awaitsNote reports whether a pod was created without the noted size, and nobody has resized it since.
func (p *planner) awaitsNote(pod *replica) bool {
	switch {
	case p.note == nil, p.isRollingOutNote(), pod.wasResized():
		return false
	case pod.size.Has(SizeOf(p.note.Size)):
		return false
	case p.note.Ahead && !pod.CreationTimestamp.After(p.note.Time.Time):
		return false // It is no new pod, and its change waits for room.
	case p.note.FromTemplate(pod.size.ApplyTo(pod.container.Resources)):
		return true
	default:
		return p.note.Previous != nil && pod.size == SizeOf(*p.note.Previous)
	}
}

// sizeNewPod gives a new pod the noted size. Before it has started, a resize would not reach its cgroup. Pods that shrink or restart
// go one at a time.
func (p *planner) sizeNewPod() *Action {
	return p.firstAction(func(pod *replica) *Action {
		if !p.awaitsNote(pod) || !pod.hasStarted() {
			return nil
		}
		want := pod.size.overlaid(SizeOf(p.note.Size))
		size, obstacle := p.fitPod(pod, want)
		if pod.boost != nil && !size[CPU].exceeds(pod.cpu) {
			size[CPU] = pod.size[CPU]
		}
		if why := pod.restartReason(size); why != "" {
			if p.since(p.note.Time.Time) < rescueDelay || cmp.Or(p.checkRestart(why), p.checkSteady()) != nil {
				return nil
			}
			if blocked := p.checkDisruptionBudgets(why, pod); blocked != nil {
				size, obstacle = pod.size, blocked
			}
		}
		p.history.obstacle = cmp.Or(obstacle.reason(), p.history.obstacle)
		if size == pod.size {
			return nil
		}
		if !pod.size.isBelow(size) && p.checkSteady() != nil {
			return nil
		}
		writes := []Write{pod.resize(size)}
		if note := new(*p.note); want[Memory].isGuaranteed() && markLimitAlone(note, pod.size, size) {
			writes = append(writes, SetNote{note})
		}
		if pod.CreationTimestamp.Before(&p.note.Time) { // It is another replica of a change that is under way.
			return write(ResizedPod, NextStepDelay, "resized the pod "+pod.Name+" in place: "+pod.size.describeChange(size), writes...)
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
	note := p.draftNote(pod.size)
	if !note.Ahead {
		note.Previous = new(note.Size)
	}
	note.Size, note.Failure, note.Ahead, note.LimitAlone = pod.size.requirements(), nil, false, false
	return p.unlessRejected(write(Noted, NextStepDelay, "noted "+pod.size.String()+" for new pods, as the pod "+pod.Name+" has that", p.setNote(note)))
}

// unnotedPod returns a pod whose size the note should have, or nil: a person has resized all pods alike since the note, or an
// agent that wrote no note has resized this one.
func (p *planner) unnotedPod() *replica {
	declared := p.templateContainer()
	switch {
	case len(p.pods) == 0 || p.hasOutdatedPods():
		return nil
	case p.note != nil:
		size := p.pods[0].size
		differs := func(pod *replica) bool {
			if pod.otherResize.Before(p.note.Time.Time) {
				return true
			}
			return pod.status.Resources == nil || pod.granted != size
		}
		if size == SizeOf(p.note.Size) || p.findPod(differs) != nil {
			return nil
		}
		return p.pods[0]
	case declared == nil || p.Workload.IsCustom(): // Such a pod has got the size of its field, and waits to be replaced.
		return nil
	}
	return p.findPod(func(pod *replica) bool {
		if !pod.isOwnResize() || pod.isResizing() {
			return false
		}
		if !pod.size.Has(p.current) || SizeOf(declared.Resources).Has(pod.size) {
			return false
		}
		// A scale-down that was withdrawn halfway must not reach the other pods through the note.
		return p.findPod(func(other *replica) bool { return other.size.isAbove(pod.size) }) == nil
	})
}

func (p *planner) removeVoidNote() *Action {
	if _, ok := p.Workload.Annotations[kube.NotePrefix+p.Container]; !ok || p.note != nil {
		return nil
	}
	return p.unlessRejected(write(Noted, NextStepDelay, "removed the note of its size, as its template has changed", SetNote{}))
}

// nextSize returns what the container gets in a new pod.
func (p *planner) nextSize() (size Size) {
	if declared := p.templateContainer(); declared != nil {
		size = SizeOf(declared.Resources)
	}
	if p.note == nil {
		return size
	}
	return size.overlaid(SizeOf(p.note.Size))
}

// noteNextPods notes the target for the next pods of a workload that has none. It changes neither the template nor the replicas.
func (p *planner) noteNextPods() *Action {
	if obstacle := cmp.Or(p.Workload.checkOperatorIdle(), p.checkNoteReachesPods()); obstacle != nil { // Some operators restart a pod by scaling to zero.
		return obstacle
	}
	has := p.nextSize()
	gets, constraint := p.fitNote(has, has.resized(p.target))
	switch {
	case gets == has:
		return constraint
	case has.isAbove(gets) && !has.Has(p.current):
		return cmp.Or(constraint, refuse("it is not scaled down, as its next pods (%s) do not get the requests that were evaluated", has))
	}
	note := p.draftNote(has)
	note.Size = gets.requirements()
	if note.Rollback == nil {
		note.Previous = new(has.requirements())
	}
	return write(Noted, NextStepDelay, "noted the size of its next pods: "+has.describeChange(gets), append(p.probes(has, gets), p.setNote(note))...)
}

func (p *planner) checkNoteReachesPods() *Action {
	state, outlook := "it is scaled to zero", "it is resized once it has pods"
	if p.Workload.Kind == CronJob {
		state, outlook = "it is a CronJob", "set the size in its jobTemplate"
	}
	switch {
	case p.Recommendation.GetCurrent().GetReplicas() > 0 && p.Workload.Kind != CronJob:
		return refuse("it has been scaled to zero since it was evaluated")
	case p.Workload.IsCustom():
		return refuse("%s: %s", state, outlook)
	case p.templateContainer() == nil:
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
