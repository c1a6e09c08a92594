package plan

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/model"
)

// An init container that was declared with the size of the main container follows it: in new pods, in the template and in an operator's
// fields. Before Kubernetes 1.36 it cannot be resized in a pod that exists, so such a pod may reserve more than its successor will.

// followers says in which resources each init container follows the main container.
type followers map[string][2]bool

func followsIn(init, declared corev1.ResourceRequirements) [2]bool {
	return kube.FollowingInit(kube.ResourcesOf(&init), kube.ResourcesOf(&declared))
}

// declaredInit returns the init containers that run once, as they were declared. Of a custom workload, only a pod shows all of them.
func (w *Workload) declaredInit(pod *corev1.Pod) (containers []corev1.Container) {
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

// followersOf compares the init containers with the declared size of a container. Its size in the pod says nothing: that may have been
// resized since, even to exactly the size of an init container.
func (w *Workload) followersOf(container string, pod *corev1.Pod) followers {
	declared, found := FindContainer(&w.Template.Spec, container), followers{}
	if declared == nil {
		return nil
	}
	note := cmp.Or(w.NoteOf(container), &kube.Note{})
	for _, init := range w.declaredInit(pod) {
		has, wanted := SizeOf(init.Resources), SizeOf(declared.Resources)
		if actual := FindContainer(&pod.Spec, container); w.IsCustom() && actual != nil {
			for _, r := range resources {
				if SizeOf(actual.Resources)[r].Limit > 0 {
					wanted[r].Limit = cmp.Or(wanted[r].Limit, has[r].Limit) // A LimitRange has given a limit to both.
				}
			}
		}
		follows := followsIn(init.Resources, wanted.requirements())
		for _, r := range resources {
			hasFollowed := strings.Contains(pod.Annotations[kube.InitPrefix+init.Name], r.String())
			isDeclaredAlike := follows[r] && !note.OwnInit[init.Name][r]
			follows[r] = hasFollowed || isDeclaredAlike
		}
		found[init.Name] = follows
	}
	return found
}

// follow returns the resources of an init container, with the requests and limits of the main container where it follows that.
func follow(init, main corev1.ResourceRequirements, follows [2]bool) corev1.ResourceRequirements {
	with := func(own, other corev1.ResourceList) corev1.ResourceList {
		list := corev1.ResourceList{}
		maps.Copy(list, own)
		for _, r := range resources {
			if amount, ok := other[r.name()]; ok && follows[r] {
				list[r.name()] = amount
			} else if follows[r] {
				delete(list, r.name())
			}
		}
		return list
	}
	init.Requests, init.Limits = with(init.Requests, main.Requests), with(init.Limits, main.Limits)
	return init
}

// admitInit gives the init containers of a new pod what its main container is about to get.
func (w *Workload) admitInit(pod *corev1.Pod, main *corev1.Container, gets corev1.ResourceRequirements) {
	declared := w.followersOf(main.Name, pod)
	for i := range pod.Spec.InitContainers {
		init := &pod.Spec.InitContainers[i]
		follows := followsIn(init.Resources, main.Resources) // Another webhook may have changed either.
		var changed []string
		for _, r := range []Resource{CPU, Memory} {
			isFollower := follows[r] && declared[init.Name][r]
			follows[r] = isFollower && SizeOf(gets)[r] != SizeOf(main.Resources)[r]
			if follows[r] {
				changed = append(changed, r.String())
			}
		}
		init.Resources = follow(init.Resources, gets, follows)
		if len(changed) > 0 && w.IsCustom() {
			metav1.SetMetaDataAnnotation(&pod.ObjectMeta, kube.InitPrefix+init.Name, strings.Join(changed, ","))
		}
	}
}

// isMain reports whether the service is the main container. No init container follows a sidecar, though charts often give both the
// same default.
func (p *planner) isMain() bool {
	if p.Recommendation == nil {
		return p.note != nil && p.note.Main
	}
	_, isSidecar := model.MainService(p.Recommendation.GetService(), p.Recommendation.GetWorkload())
	return !isSidecar
}

// ownFollowers returns the init containers that follow the service.
func (p *planner) ownFollowers() followers {
	if !p.isMain() {
		return nil
	}
	return p.Workload.followersOf(p.Container, p.model().Pod)
}

// followersIn returns the init containers of a pod that follow its main container, which need not be the service.
func (p *planner) followersIn(pod *replica) followers {
	if p.isMain() {
		return p.Workload.followersOf(p.Container, pod.Pod)
	}
	return p.Workload.followersOf(p.Main, pod.Pod)
}

// successor returns the pod as it would be made again. A follower then never requests more than the containers do together.
func (p *planner) successor(pod *replica) *replica {
	if len(pod.Spec.InitContainers) == 0 {
		return pod
	}
	if pod.nextTotals == nil {
		pod.nextTotals = pod.totalsWithout(p.followersIn(pod))
	}
	next := *pod
	next.totals = pod.nextTotals
	return &next
}

// findOwnInit returns the value of kube.Note.OwnInit for a template.
func (p *planner) findOwnInit(template corev1.ResourceRequirements) map[string][2]bool {
	own, following := map[string][2]bool{}, p.ownFollowers()
	for _, init := range p.Workload.declaredInit(p.model().Pod) {
		isEqual := followsIn(init.Resources, template)
		for _, r := range resources {
			isEqual[r] = isEqual[r] && !following[init.Name][r]
		}
		if p.isMain() && isEqual != [2]bool{} {
			own[init.Name] = isEqual
		}
	}
	return own
}

// setFields returns the patch that gives a size to a field, and to the fields of the init containers that follow it.
func (p *planner) setFields(f *field, size Size) []operator.Operation {
	patch, following := f.SetResources(size.requirements()), p.ownFollowers()
	for _, init := range p.Workload.declaredInit(p.model().Pod) {
		other, gets := p.Workload.Operated.sizes[init.Name], follow(init.Resources, size.requirements(), following[init.Name])
		hasOwnField := other != nil && !slices.Equal(other.Path, f.Path)
		if hasOwnField && !SameResources(gets, init.Resources) {
			patch = append(patch, other.SetResources(gets)[1:]...)
		}
	}
	return patch
}

// resizesInitContainers is the feature that a node declares from Kubernetes 1.36 on, if it resizes init containers in place.
const resizesInitContainers = "InPlacePodVerticalScalingInitContainers"

// shrinkFollowers lowers the followers of the next pod to the size of its main container, where its node can do that. Until then the
// pod reserves their requests, so its scale-down has freed nothing. If the API server refuses, they stay until the pod is replaced.
func (p *planner) shrinkFollowers() *Action {
	if !p.isMain() || p.Workload.IsCustom() { // Only their size in the pod tells which init containers of an operator follow.
		return nil
	}
	return p.firstAction(func(pod *replica) *Action {
		if !pod.isReady() || !slices.Contains(p.nodeOf(pod).Status.DeclaredFeatures, resizesInitContainers) {
			return nil
		}
		following := p.followersIn(pod)
		for _, init := range pod.Spec.InitContainers {
			has := SizeOf(init.Resources)
			gets := has
			for _, r := range resources {
				if following[init.Name][r] && pod.size[r].Request < has[r].Request {
					gets[r] = has[r].atMost(pod.size[r])
				}
			}
			if gets != has {
				change := fmt.Sprintf("resized the init container %s of the pod %s in place: %s", init.Name, pod.Name, has.describeChange(gets))
				return write(ResizedPod, NextStepDelay, change, ResizePod{pod.Pod, init.Name, gets.ApplyTo(init.Resources)})
			}
		}
		return nil
	})
}

// replaceKilledInit evicts a pod that does not start because a follower is OOM-killed, once its successor would give that more. The pod
// has never served, so it has nothing to lose.
func (p *planner) replaceKilledInit() *Action {
	if p.note == nil {
		return nil
	}
	if p.note.Ahead && !p.allows(rolling) {
		return nil // Its successor would not fit where it is, so that would be a move.
	}
	return p.firstAction(func(pod *replica) *Action {
		eviction := p.evictionOf(pod)
		if eviction.NeedsWebhook && p.Agent.Webhook != WebhookRegistered {
			return nil
		}
		if pod.hasStarted() || pod.CreationTimestamp.After(p.note.Time.Time) {
			return nil
		}
		for _, init := range pod.Spec.InitContainers {
			if killTime(kube.StatusOf(pod.Pod, init.Name)).IsZero() || !p.ownFollowers()[init.Name][Memory] {
				continue
			}
			if SizeOf(init.Resources)[Memory].Limit < SizeOf(p.note.Size)[Memory].Limit {
				return write(Replaced, PollInterval, "replaced the pod "+pod.Name+", whose init container "+init.Name+" was OOM-killed", eviction)
			}
		}
		return nil
	})
}

// refuseForInit names the init container whose own request a pod reserves anyway.
func (p *planner) refuseForInit(pod *replica, r Resource) *Action {
	name, largest, following := "", int64(0), p.followersIn(pod)
	for _, init := range pod.Spec.InitContainers {
		if following[init.Name][r] || FindContainer(&pod.Spec, init.Name) != nil {
			continue
		}
		if request := SizeOf(init.Resources)[r].Request; request > largest {
			name, largest = init.Name, request
		}
	}
	return constrain("init container", "its pods reserve %s for the init container %s, so less would free nothing: lower that request, "+
		"or declare it with the request and limit of the main container, which it then follows", r.quantity(largest), name)
}
