package note

import (
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
)

// This file applies a workload's notes to a new pod, which is the work of the agent's admission webhook. A note is an annotation on the
// workload, in which the agent has stored the size for one container. The agent resizes pods in place and leaves the template alone, so a
// new pod would otherwise start with the template's old size.

// Containers returns the names of the containers of a workload that have a note.
func Containers(w *pods.Workload) (containers []string) {
	for annotation := range w.Annotations {
		if container, ok := strings.CutPrefix(annotation, kube.NotePrefix); ok {
			containers = append(containers, container)
		}
	}
	return containers
}

// HasAny reports whether a workload has any note. A note for one node pool of a DaemonSet counts too.
func HasAny(w *pods.Workload) bool {
	for annotation := range w.Annotations {
		if _, ok := kube.CutNote(annotation); ok {
			return true
		}
	}
	return false
}

// Admit returns the resources of a new pod's container once its note is applied.
//
// Other webhooks may have changed the pod before. So whether the note still applies is decided by the workload's template, and not by the
// pod. A request or a limit that another webhook has removed stays removed.
//
// For CPU and for memory, it chooses from three amounts: incoming is what the pod arrives with, template is what the workload's template
// declares, and size is what the note says. Usually incoming equals template, say 1Gi, and the pod gets the noted 2Gi. That is the default
// case of the switch, and the other cases are the exceptions.
func Admit(w *pods.Workload, container *corev1.Container, now time.Time) corev1.ResourceRequirements {
	n, incoming := Read(w, container.Name, now), pods.SizeOf(container.Resources)
	size, template := n.Size(), n.Template()
	isInjected := pods.FindContainer(&w.Template.Spec, container.Name) == nil
	admitted := incoming
	for _, r := range pods.Resources {
		// The pod arrives with another amount than the workload's template has.
		isOfOtherTemplate := incoming[r].MovedTo(template[r]) != incoming[r]
		// In each case without a statement, the pod keeps the amount with which it arrives.
		switch least := n.LeastMemory(); {
		case incoming[r].Request == 0 && template[r].Request > 0: // Another webhook has removed the request.
		case r == pods.Memory && isOfOtherTemplate && incoming[r].Capacity() < least.Capacity():
			// The pod is from an earlier revision, or another webhook has lowered it, and it has less than the noted minimum.
			admitted[r] = incoming.Overlaid(pods.Size{pods.Memory: least})[r]
		case size[r] == template[r]: // The agent has not changed this resource.
		case w.Kind == pods.CronJob && template[r].Request > 0 && isOfOtherTemplate: // Somebody has written a size for this one Job.
		case isInjected && incoming[r].Request != template[r].Request:
			// For an injected container, the injector takes the place of the template. Somebody has changed the size there.
		case size[r].Request >= template[r].Request && incoming[r].Request > size[r].Request:
			// The note has a raise, which must not lower a pod that asks for even more.
		default:
			admitted[r] = incoming.Overlaid(size)[r]
		}
		if incoming[r].Limit == 0 {
			admitted[r].Limit = 0
		}
	}
	return admitted.ApplyTo(container.Resources)
}

// AdmitPod gives the noted sizes to the containers of a new pod. A container whose name is a key of the map instead gets the size from
// there. An init container that is declared with the main container's size follows it, that is, gets the same new size. Otherwise its
// request would keep the pod's total from falling.
func AdmitPod(w *pods.Workload, pod *corev1.Pod, instead map[string]pods.Size, now time.Time) {
	if kube.IsSizedByVPA(pod.Annotations) {
		return // A VerticalPodAutoscaler has taken over, and would evict a pod of another size.
	}
	for _, container := range kube.LongRunning(&pod.Spec) {
		admitted := Admit(w, container, now)
		if size, ok := instead[container.Name]; ok {
			admitted = size.ApplyTo(container.Resources)
		}
		if len(pod.Spec.InitContainers) > 0 && Read(w, container.Name, now).IsMain() {
			admitInit(w, pod, container, admitted)
		}
		container.Resources = admitted
	}
}

// admitInit copies the admitted resources of the main container to the init containers that follow it. A custom workload has no template
// that shows which ones follow, so its pod gets an annotation that says so.
func admitInit(w *pods.Workload, pod *corev1.Pod, main *corev1.Container, admitted corev1.ResourceRequirements) {
	declared := w.FollowersOf(main.Name, pod)
	for i := range pod.Spec.InitContainers {
		init := &pod.Spec.InitContainers[i]
		// An init container follows in a resource only if it has the main container's amount both as declared and in this pod, because
		// another webhook may have changed either container. Only the resources that the note changes are copied.
		follows := pods.FollowsIn(init.Resources, main.Resources)
		var changed []string
		for _, r := range []pods.Resource{pods.CPU, pods.Memory} {
			isFollower := follows[r] && declared[init.Name][r]
			follows[r] = isFollower && pods.SizeOf(admitted)[r] != pods.SizeOf(main.Resources)[r]
			if follows[r] {
				changed = append(changed, r.String())
			}
		}
		init.Resources = pods.Follow(init.Resources, admitted, follows)
		if len(changed) > 0 && w.IsCustom() {
			metav1.SetMetaDataAnnotation(&pod.ObjectMeta, kube.InitPrefix+init.Name, strings.Join(changed, ","))
		}
	}
}
