package note

import (
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
)

// Containers returns the containers of a workload that have the annotation.
func Containers(w *pods.Workload) (containers []string) {
	for annotation := range w.Annotations {
		if container, ok := strings.CutPrefix(annotation, kube.NotePrefix); ok {
			containers = append(containers, container)
		}
	}
	return containers
}

// HasAny reports whether a workload has a note, also for a node pool.
func HasAny(w *pods.Workload) bool {
	for annotation := range w.Annotations {
		if _, ok := kube.CutNote(annotation); ok {
			return true
		}
	}
	return false
}

// Admit returns the resources that a container of a new pod gets from its note. Other webhooks may have changed the pod, so only the
// template says whether the note applies. What they have removed stays removed.
func Admit(w *pods.Workload, container *corev1.Container, now time.Time) corev1.ResourceRequirements {
	n, has := Read(w, container.Name, now), pods.SizeOf(container.Resources)
	size, template := n.Size(), n.Template()
	isInjected := pods.FindContainer(&w.Template.Spec, container.Name) == nil
	gets := has
	for _, r := range pods.Resources {
		isOfOtherTemplate := has[r].MovedTo(template[r]) != has[r]
		switch least := n.LeastMemory(); {
		case has[r].Request == 0 && template[r].Request > 0: // Another webhook has removed the request.
		case r == pods.Memory && isOfOtherTemplate && has[r].Capacity() < least.Capacity():
			gets[r] = has.Overlaid(pods.Size{pods.Memory: least})[r]
		case size[r] == template[r]: // The resource is its owner's.
		case w.Kind == pods.CronJob && template[r].Request > 0 && isOfOtherTemplate: // Somebody has written a size for this one Job.
		case isInjected && has[r].Request != template[r].Request: // Its injector stands for the template, and has been changed.
		case size[r].Request >= template[r].Request && has[r].Request > size[r].Request: // A raise takes nothing from a pod that has more.
		default:
			gets[r] = has.Overlaid(size)[r]
		}
		if has[r].Limit == 0 {
			gets[r].Limit = 0
		}
	}
	return gets.ApplyTo(container.Resources)
}

// AdmitPod gives a new pod the noted sizes, in its containers and in the init containers that follow the main one. Some containers get
// another size instead, by their name.
func AdmitPod(w *pods.Workload, pod *corev1.Pod, instead map[string]pods.Size, now time.Time) {
	if kube.IsSizedByVPA(pod.Annotations) {
		return // A VerticalPodAutoscaler has taken over, and would evict a pod of another size.
	}
	for _, container := range kube.LongRunning(&pod.Spec) {
		gets := Admit(w, container, now)
		if size, ok := instead[container.Name]; ok {
			gets = size.ApplyTo(container.Resources)
		}
		if len(pod.Spec.InitContainers) > 0 && Read(w, container.Name, now).IsMain() {
			admitInit(w, pod, container, gets)
		}
		container.Resources = gets
	}
}

// admitInit gives the init containers of a new pod what its main container is about to get.
func admitInit(w *pods.Workload, pod *corev1.Pod, main *corev1.Container, gets corev1.ResourceRequirements) {
	declared := w.FollowersOf(main.Name, pod)
	for i := range pod.Spec.InitContainers {
		init := &pod.Spec.InitContainers[i]
		follows := pods.FollowsIn(init.Resources, main.Resources) // Another webhook may have changed either.
		var changed []string
		for _, r := range []pods.Resource{pods.CPU, pods.Memory} {
			isFollower := follows[r] && declared[init.Name][r]
			follows[r] = isFollower && pods.SizeOf(gets)[r] != pods.SizeOf(main.Resources)[r]
			if follows[r] {
				changed = append(changed, r.String())
			}
		}
		init.Resources = pods.Follow(init.Resources, gets, follows)
		if len(changed) > 0 && w.IsCustom() {
			metav1.SetMetaDataAnnotation(&pod.ObjectMeta, kube.InitPrefix+init.Name, strings.Join(changed, ","))
		}
	}
}
