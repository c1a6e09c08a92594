package pods

import (
	"cmp"
	"maps"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
)

// An init container that was declared with the size of the main container follows it: in new pods, in the template and in an operator's
// fields. Before Kubernetes 1.36 it cannot be resized in a pod that exists, so such a pod may reserve more than its successor will.

// Followers says in which resources each init container follows the main container.
type Followers map[string][2]bool

// FollowsIn reports in which resources an init container is declared with the size of the main container.
func FollowsIn(init, declared corev1.ResourceRequirements) [2]bool {
	return kube.FollowingInit(kube.ResourcesOf(&init), kube.ResourcesOf(&declared))
}

// DeclaredInit returns the init containers that run once, as they were declared. Of a custom workload, only a pod shows all of them.
func (w *Workload) DeclaredInit(pod *corev1.Pod) (containers []corev1.Container) {
	spec := &w.Template.Spec
	if w.IsCustom() {
		spec = &pod.Spec
	}
	for _, init := range spec.InitContainers {
		if FindContainer(spec, init.Name) == nil {
			containers = append(containers, *cmp.Or(FindContainer(&w.Template.Spec, init.Name), &init))
		}
	}
	return containers
}

// FollowersOf compares the init containers with the declared size of a container. Its size in the pod says nothing: that may have been
// resized since, even to exactly the size of an init container.
func (w *Workload) FollowersOf(container string, pod *corev1.Pod) Followers {
	declared, found := FindContainer(&w.Template.Spec, container), Followers{}
	if declared == nil {
		return nil
	}
	stored := cmp.Or(kube.ReadNote(w.Annotations, container), &kube.Note{})
	isNoted := stored.HoldsFor(declared.Resources)
	for _, init := range w.DeclaredInit(pod) {
		has, wanted := SizeOf(init.Resources), SizeOf(declared.Resources)
		if actual := FindContainer(&pod.Spec, container); w.IsCustom() && actual != nil {
			for _, r := range Resources {
				if SizeOf(actual.Resources)[r].Limit > 0 {
					wanted[r].Limit = cmp.Or(wanted[r].Limit, has[r].Limit) // A LimitRange has given a limit to both.
				}
			}
		}
		follows := FollowsIn(init.Resources, wanted.Requirements())
		for _, r := range Resources {
			hasFollowed := w.IsCustom() && strings.Contains(pod.Annotations[kube.InitPrefix+init.Name], r.String())
			hasOwnSize := isNoted[r] && stored.OwnInit[init.Name][r]
			isDeclaredAlike := follows[r] && !hasOwnSize
			follows[r] = hasFollowed || isDeclaredAlike
		}
		found[init.Name] = follows
	}
	return found
}

// Follow returns the resources of an init container, with the requests and limits of the main container where it follows that.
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
