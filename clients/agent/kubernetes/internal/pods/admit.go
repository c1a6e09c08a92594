package pods

import (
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
		gets = has.Overlaid(SizeOf(note.Size))
	case w.IsCustom() && w.RollingOut: // While a canary waits for promotion, the stable pods come from an earlier template.
		gets[Memory] = has.GrownTo(has.Overlaid(SizeOf(note.Size)))[Memory]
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

// admitInit gives the init containers of a new pod what its main container is about to get.
func (w *Workload) admitInit(pod *corev1.Pod, main *corev1.Container, gets corev1.ResourceRequirements) {
	declared := w.FollowersOf(main.Name, pod)
	for i := range pod.Spec.InitContainers {
		init := &pod.Spec.InitContainers[i]
		follows := FollowsIn(init.Resources, main.Resources) // Another webhook may have changed either.
		var changed []string
		for _, r := range []Resource{CPU, Memory} {
			isFollower := follows[r] && declared[init.Name][r]
			follows[r] = isFollower && SizeOf(gets)[r] != SizeOf(main.Resources)[r]
			if follows[r] {
				changed = append(changed, r.String())
			}
		}
		init.Resources = Follow(init.Resources, gets, follows)
		if len(changed) > 0 && w.IsCustom() {
			metav1.SetMetaDataAnnotation(&pod.ObjectMeta, kube.InitPrefix+init.Name, strings.Join(changed, ","))
		}
	}
}
