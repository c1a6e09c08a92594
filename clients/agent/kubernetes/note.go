package kubernetes

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
)

// noteManager writes notes. It differs from fieldManager, whose times say when templates and replicas were changed.
const noteManager = "tidemark-agent-notes"

// noteOf returns the note of a container, or nil if there is none or somebody has changed the template's resources since.
func (w *workload) noteOf(container string) *kube.Note {
	note := kube.ReadNote(w.Annotations, container)
	declared := findContainer(&w.template.Spec, container)
	if note != nil && declared != nil && !sameSize(note.Template, cpuAndMemory(declared.Resources)) {
		return nil
	}
	return note
}

func (w *workload) notedContainers() []string {
	var containers []string
	for annotation := range w.Annotations {
		if container, ok := strings.CutPrefix(annotation, kube.NotePrefix); ok {
			containers = append(containers, container)
		}
	}
	return containers
}

// writeNote replaces the note of the container. A nil note removes it.
func (c *change) writeNote(ctx context.Context, note *kube.Note) error {
	uid := c.workload.UID
	if c.workload.isCustom() {
		if !c.workload.resource().Kind.Annotate {
			return nil
		}
		uid = c.workload.resource().GetUID()
	}
	var value *string
	if note != nil {
		note.Time = metav1.Now()
		text, err := json.Marshal(note)
		if err != nil {
			return err
		}
		value = new(string(text))
	}
	err := c.patchWorkload(ctx, noteManager, map[string]any{
		"metadata": map[string]any{"uid": uid, "annotations": map[string]any{kube.NotePrefix + c.container: value}},
	})
	if err != nil {
		return fmt.Errorf("note the size on the workload: %w", err)
	}
	c.note = note
	if c.state != nil && note != nil {
		c.state.wasNoted = true // a person may remove it before the informer shows it
	}
	return nil
}

// draftNote returns a copy of the note, or a new one for a container that has had the resources so far.
func (c *change) draftNote(had corev1.ResourceRequirements) *kube.Note {
	if c.note != nil {
		return new(*c.note)
	}
	note := &kube.Note{Size: cpuAndMemory(had), Template: cpuAndMemory(had)}
	if declared := c.templateContainer(); declared != nil {
		note.Template = cpuAndMemory(declared.Resources)
	}
	return note
}

// hasOutdatedPods reports whether some pods may be from an earlier template.
func (c *change) hasOutdatedPods() bool {
	return !c.workload.seen || c.workload.rollingOut || int(c.workload.updated) < len(c.pods)
}

// noteResize notes the target after a pod has got it. A scale-up counts from the first pod, a scale-down from the last.
func (c *change) noteResize(ctx context.Context, pod *corev1.Pod, from corev1.ResourceRequirements) error {
	note := c.draftNote(from)
	before, has := note.Size, cpuAndMemory(c.resourcesOf(pod))
	target := c.recommendation.GetTarget()
	switch {
	case c.note == nil && c.hasOutdatedPods(): // a person may just have given the template more
		before = overlay(before, note.Template)
		note.Size = resized(before, growth(before, target), limitsOf(has))
	case c.findPod(func(pod *corev1.Pod) bool { return !hasSize(c.resourcesOf(pod), target) }) != nil:
		note.Size = resized(before, growth(before, target), c.recommendation.GetTargetLimits())
	default:
		note.Size = has
	}
	if c.hasFailed(note.Size) || sameSize(note.Size, before) {
		return nil
	}
	// A size that no node has granted yet has not run.
	if granted := c.statusOf(pod).Resources; granted == nil || note.Previous == nil || !hasSize(*granted, sizeOf(*note.Previous)) {
		note.Previous = &before
	}
	return c.writeNote(ctx, note)
}

// noteTarget writes the note if an earlier step resized the last pod and then failed.
func (c *change) noteTarget(ctx context.Context) error {
	r := c.recommendation
	lacksTarget := func(pod *corev1.Pod) bool { return !hasSize(c.resourcesOf(pod), r.GetTarget()) }
	pod := c.findPod(c.isOwnResize)
	if pod == nil || c.findPod(lacksTarget) != nil || c.hasOutdatedPods() || c.note != nil && hasSize(c.note.Size, r.GetTarget()) {
		return nil
	}
	return c.noteResize(ctx, pod, resized(c.resourcesOf(pod), r.GetCurrent(), r.GetCurrentLimits()))
}

// awaitsNote reports whether a pod was created without the noted size, and nobody has resized it since.
func (c *change) awaitsNote(pod *corev1.Pod) bool {
	own, others := lastResizes(pod, c.container)
	has := c.resourcesOf(pod)
	if c.note == nil || c.note.Rollback != nil || !own.IsZero() || !others.IsZero() || hasSize(has, sizeOf(c.note.Size)) {
		return false
	}
	return c.note.FromTemplate(has) || c.note.Previous != nil && sameSize(has, *c.note.Previous)
}

// unnotedPod returns a pod whose size the note should have, or nil: a person has resized all pods alike since the note, or an
// agent that wrote no note has resized this one.
func (c *change) unnotedPod() *corev1.Pod {
	if len(c.pods) == 0 || c.hasOutdatedPods() {
		return nil
	}
	if c.note == nil && c.workload.isCustom() { // such a pod has got the size of its field, and waits to be replaced
		return nil
	}
	if c.note == nil {
		return c.findPod(func(pod *corev1.Pod) bool {
			has, declared := c.resourcesOf(pod), c.templateContainer()
			// A scale-down that was withdrawn halfway must not reach the other pods through the note.
			hasMore := func(other *corev1.Pod) bool { return shrinks(c.resourcesOf(other), sizeOf(has)) }
			return c.findPod(hasMore) == nil && c.isOwnResize(pod) && !isResizing(pod) && hasSize(has, c.recommendation.GetCurrent()) &&
				declared != nil && !hasSize(declared.Resources, sizeOf(has))
		})
	}
	size := cpuAndMemory(c.resourcesOf(&c.pods[0]))
	differs := func(pod *corev1.Pod) bool {
		_, others := lastResizes(pod, c.container)
		granted := c.statusOf(pod).Resources
		return others.Before(c.note.Time.Time) || granted == nil || !sameSize(cpuAndMemory(*granted), size)
	}
	if sameSize(size, c.note.Size) || c.findPod(differs) != nil {
		return nil
	}
	return &c.pods[0]
}

// endRollout forgets how to take back a change of the template once all replicas run with it.
func (c *change) endRollout(ctx context.Context) error {
	if !c.hasRolledOut() {
		return nil
	}
	note := *c.note
	note.Rollback = nil
	return c.writeNote(ctx, &note)
}

func (c *change) hasRolledOut() bool {
	return c.note != nil && c.note.Rollback != nil && !c.hasOutdatedPods() && c.countReady() >= int(c.workload.replicas)
}
