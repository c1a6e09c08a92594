package pods

import (
	"cmp"
	"maps"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
)

// Many charts give an init container the same resources as the main container. A pod reserves at least as much as its largest init
// container, so scaling down only the main container would free nothing. Such an init container therefore follows the main container: it
// gets the same size in new pods, in the template and in an operator's fields.
//
// Before Kubernetes 1.36, an init container cannot be resized in a pod that exists. Such a pod may reserve more than the pod that replaces
// it.

// Followers says, by the name of an init container and then by Resource, whether that container follows the main container.
type Followers map[string][2]bool

// FollowsIn reports in which resources an init container is declared with the size of the main container.
func FollowsIn(init, declared corev1.ResourceRequirements) [2]bool {
	return kube.FollowingInit(kube.ResourcesOf(&init), kube.ResourcesOf(&declared))
}

// DeclaredInit returns the init containers that run once, as they were declared. A workload of a custom kind has no real template: the
// agent builds one from the fields of the custom resource. The init containers that this lacks are taken from the pod.
func (w *Workload) DeclaredInit(pod *corev1.Pod) (containers []corev1.Container) {
	spec := &w.Template.Spec
	if w.IsCustom() {
		spec = &pod.Spec
	}
	for _, init := range spec.InitContainers {
		if FindContainer(spec, init.Name) == nil { // FindContainer finds sidecars, but no init container that runs once.
			containers = append(containers, *cmp.Or(FindContainer(&w.Template.Spec, init.Name), &init))
		}
	}
	return containers
}

// FollowersOf returns which init containers of a pod follow a container. An init container follows in a resource in either of two cases:
//   - It is declared with the same amount as the container has in the template (isDeclaredAlike). The container's size in the pod is of no
//     use, because it may have been resized since, even to exactly the size of an init container.
//   - An annotation of the pod says so (hasFollowed). This is for a custom kind, where the init container may be known only from the pod,
//     in which the agent's webhook has changed its size already.
func (w *Workload) FollowersOf(container string, pod *corev1.Pod) Followers {
	declared, found := FindContainer(&w.Template.Spec, container), Followers{}
	if declared == nil {
		return nil
	}
	// stored is the note, the agent's annotation on the workload. isNoted says for each resource whether the note still applies. It does
	// not once a person has changed that resource in the template.
	stored := cmp.Or(kube.ReadNote(w.Annotations, container), &kube.Note{})
	isNoted := stored.HoldsFor(declared.Resources)
	for _, init := range w.DeclaredInit(pod) {
		initSize, mainSize := SizeOf(init.Resources), SizeOf(declared.Resources)
		// For a custom kind, the init container may come from the pod, and so have a default limit from a LimitRange, which the main
		// container's declaration lacks. That difference must not hide that the two were declared alike.
		if actual := FindContainer(&pod.Spec, container); w.IsCustom() && actual != nil {
			for _, r := range Resources {
				if SizeOf(actual.Resources)[r].Limit > 0 {
					mainSize[r].Limit = cmp.Or(mainSize[r].Limit, initSize[r].Limit) // A LimitRange has given a limit to both.
				}
			}
		}
		follows := FollowsIn(init.Resources, mainSize.Requirements())
		for _, r := range Resources {
			// For a custom kind, the agent's webhook records on the pod in which resources it has made the init container follow.
			hasFollowed := w.IsCustom() && strings.Contains(pod.Annotations[kube.InitPrefix+init.Name], r.String())
			// The two sizes may be equal only by chance, after the agent has changed the container's. The note's OwnInit records that.
			hasOwnSize := isNoted[r] && stored.OwnInit[init.Name][r]
			isDeclaredAlike := follows[r] && !hasOwnSize
			follows[r] = hasFollowed || isDeclaredAlike
		}
		found[init.Name] = follows
	}
	return found
}

// Follow returns the resources of an init container. For each resource in which it follows the main container, they have the main
// container's request and limit.
func Follow(init, main corev1.ResourceRequirements, follows [2]bool) corev1.ResourceRequirements {
	with := func(own, other corev1.ResourceList) corev1.ResourceList {
		list := corev1.ResourceList{}
		maps.Copy(list, own)
		for _, r := range Resources {
			if amount, ok := other[r.Name()]; ok && follows[r] {
				list[r.Name()] = amount
			} else if follows[r] {
				delete(list, r.Name())
			}
		}
		return list
	}
	init.Requests, init.Limits = with(init.Requests, main.Requests), with(init.Limits, main.Limits)
	return init
}
