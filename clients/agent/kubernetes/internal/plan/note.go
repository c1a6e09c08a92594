package plan

import (
	"cmp"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
)

// NoteOf returns the note of a container, or nil if there is none or somebody has changed the template's resources since. A template
// that only goes back to what it had before the agent raised it, as by a sync from Git, leaves the note in force.
func (w *Workload) NoteOf(container string) *kube.Note {
	switch note, declared := kube.ReadNote(w.Annotations, container), FindContainer(&w.Template.Spec, container); {
	case note == nil || declared == nil || SizeOf(note.Template) == SizeOf(declared.Resources):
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
		note.Temporary, note.TemporaryFailure = p.note.Temporary, p.extraFailure()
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

// hasOutdatedPods reports whether some pods may be from an earlier template.
func (p *planner) hasOutdatedPods() bool {
	return !p.Workload.seen || p.Workload.rollingOut || int(p.Workload.updated) < len(p.pods)
}

// noteRaise notes what rises in the target when the first pod gets more of it.
func (p *planner) noteRaise(pod *replica, gets Size) []Write {
	target := p.target
	for _, r := range resources {
		if gets[r] == pod.size[r] {
			target[r] = Amount{}
		}
	}
	note := p.draftNote(pod.size)
	before := SizeOf(note.Size)
	if p.note == nil && p.hasOutdatedPods() { // A person may just have given the template more.
		before = before.overlaid(SizeOf(note.Template))
	}
	size, _ := p.fitNote(before, before.grownTo(p.resized(before, target)))
	if size == before {
		return nil
	}
	if note.Previous == nil || !pod.granted.Has(SizeOf(*note.Previous)) { // A size that no node has granted yet has not run.
		note.Previous = new(before.requirements())
	}
	note.Size = size.requirements()
	return []Write{p.setNote(note)}
}

// noteTarget notes the size of the pods when the kubelets have granted it to all, so a scale-down counts from the last.
func (p *planner) noteTarget() *Action {
	pod := p.findPod((*replica).isOwnResize)
	lacksTarget := func(pod *replica) bool { return !pod.size.Has(p.target) && pod.constraint == nil }
	if pod == nil || p.findPod(lacksTarget) != nil || p.note == nil && p.hasOutdatedPods() || p.note != nil && SizeOf(p.note.Size).Has(p.target) {
		return nil
	}
	note := p.draftNote(pod.size.resized(p.current))
	before := SizeOf(note.Size)
	size, _ := p.fitNote(before, pod.size)
	if size == before {
		return nil
	}
	note.Size, note.Previous = size.requirements(), new(note.Size)
	return write(Noted, NextStepDelay, "noted "+size.String()+" for new pods", p.setNote(note))
}

// unnoteRefusedSize keeps new pods from a raise that a kubelet has not granted to a running one. They could find no node.
func (p *planner) unnoteRefusedSize() *Action {
	return p.firstAction(func(pod *replica) *Action {
		if p.note == nil || p.note.Rollback != nil || !pod.isBlocked() {
			return nil
		}
		note, size := *p.note, SizeOf(p.note.Size)
		for _, r := range resources {
			if pod.size[r].exceeds(pod.granted[r]) && size[r].exceeds(pod.granted[r]) {
				size[r] = pod.granted[r]
			}
		}
		if size == SizeOf(note.Size) {
			return nil
		}
		takeBackNote(&note, size)
		return write(Noted, NextStepDelay, fmt.Sprintf("noted %s for new pods, as the node of the pod %s has granted no more", size, pod.Name), p.setNote(&note))
	})
}

// awaitsNote reports whether a pod was created without the noted size, and nobody has resized it since.
func (p *planner) awaitsNote(pod *replica) bool {
	if p.note == nil || p.note.Rollback != nil || !pod.ownResize.IsZero() || !pod.otherResize.IsZero() || pod.size.Has(SizeOf(p.note.Size)) {
		return false
	}
	return p.note.FromTemplate(pod.size.ApplyTo(pod.container.Resources)) || p.note.Previous != nil && pod.size == SizeOf(*p.note.Previous)
}

// sizeNewPod gives a new pod the noted size. Before it has started, a resize would not reach its cgroup. Pods that shrink or restart
// go one at a time.
func (p *planner) sizeNewPod() *Action {
	return p.firstAction(func(pod *replica) *Action {
		if !p.awaitsNote(pod) || !pod.hasStarted() {
			return nil
		}
		size, obstacle := p.fitPod(pod, pod.size.overlaid(SizeOf(p.note.Size)))
		if pod.boost != nil && !size[CPU].exceeds(pod.cpu) {
			size[CPU] = pod.size[CPU]
		}
		if why := pod.restartReason(size); why != "" {
			if p.since(p.note.Time.Time) < rescueDelay || p.checkRestart(why) != nil || p.checkSteady() != nil {
				return nil
			}
			if blocked := p.checkDisruptionBudgets(why); blocked != nil {
				size, obstacle = pod.size, blocked
			}
		}
		p.history.obstacle = cmp.Or(obstacle.reason(), p.history.obstacle)
		if size == pod.size || !pod.size.isBelow(size) && p.checkSteady() != nil {
			return nil
		}
		return write(SizedNewPod, NextStepDelay, "gave the new pod "+pod.Name+" the noted size of "+size.String(), pod.resize(size))
	})
}

// adoptSize notes a size that the pods have got without the note. A note that somebody has removed is not written again, unlike one
// that the agent has had only in memory.
func (p *planner) adoptSize() *Action {
	pod, isInMemory := p.unnotedPod(), p.Workload.StrictOperator != "" && p.Workload.Resource() == nil
	if pod == nil || p.note == nil && p.history.wasNoted && !isInMemory {
		return nil
	}
	note := p.draftNote(pod.size)
	note.Size, note.Previous, note.Failure = pod.size.requirements(), new(note.Size), nil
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
			return pod.otherResize.Before(p.note.Time.Time) || pod.status.Resources == nil || pod.granted != size
		}
		if size == SizeOf(p.note.Size) || p.findPod(differs) != nil {
			return nil
		}
		return p.pods[0]
	case declared == nil || p.Workload.IsCustom(): // Such a pod has got the size of its field, and waits to be replaced.
		return nil
	}
	return p.findPod(func(pod *replica) bool {
		// A scale-down that was withdrawn halfway must not reach the other pods through the note.
		hasMore := func(other *replica) bool { return other.size.isAbove(pod.size) }
		return pod.isOwnResize() && !pod.isResizing() && pod.size.Has(p.current) && !SizeOf(declared.Resources).Has(pod.size) && p.findPod(hasMore) == nil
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
	case p.Agent.Webhook == WebhookRegistered || p.Agent.watches() && p.Agent.DryRun:
		return nil
	case p.Agent.Webhook == WebhookStarting && p.isStarting():
		return wait(PollInterval, "%s, and the admission webhook is not registered yet", state)
	default:
		return refuse("%s, and only the admission webhook (--admission-listen) can give its next pods a size: %s", state, outlook)
	}
}
