package plan

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/model"
)

// isMain reports whether the service is the main container. No init container follows a sidecar, though charts often give both the
// same default.
func (p *planner) isMain() bool {
	if p.Recommendation == nil {
		return p.note.IsMain()
	}
	_, isSidecar := model.MainService(p.Recommendation.GetService(), p.Recommendation.GetWorkload())
	return !isSidecar
}

// ownFollowers returns the init containers that follow the service.
func (p *planner) ownFollowers() pods.Followers {
	if !p.isMain() {
		return nil
	}
	return p.Workload.FollowersOf(p.Container, p.model().Pod)
}

// followersIn returns the init containers of a pod that follow its main container, which need not be the service.
func (p *planner) followersIn(pod *replica) pods.Followers {
	return p.Workload.FollowersOf(p.mainContainer(), pod.Pod)
}

// mainContainer returns the name of the workload's main container, or "" if it is unknown.
func (p *planner) mainContainer() string {
	if p.isMain() {
		return p.Container
	}
	return p.Main
}

// successor returns the pod as it would be made again.
func (p *planner) successor(pod *replica) *replica {
	if len(pod.Spec.InitContainers) == 0 {
		return pod
	}
	return &replica{Replica: pod.Successor(p.Workload, p.mainContainer())}
}

// findOwnInit returns the value of kube.Note.OwnInit for a template.
func (p *planner) findOwnInit(template corev1.ResourceRequirements) map[string][2]bool {
	own, following := map[string][2]bool{}, p.ownFollowers()
	for _, init := range p.Workload.DeclaredInit(p.model().Pod) {
		isEqual := pods.FollowsIn(init.Resources, template)
		for _, r := range pods.Resources {
			isEqual[r] = isEqual[r] && !following[init.Name][r]
		}
		if p.isMain() && isEqual != [2]bool{} {
			own[init.Name] = isEqual
		}
	}
	return own
}

// setFields returns the patch that gives a size to a field, and to the fields of the init containers that follow it.
func (p *planner) setFields(f *field, size pods.Size) []operator.Operation {
	patch, following := f.SetResources(size.Requirements()), p.ownFollowers()
	for _, init := range p.Workload.DeclaredInit(p.model().Pod) {
		other, gets := p.Workload.Operated.SizeFields[init.Name], pods.Follow(init.Resources, size.Requirements(), following[init.Name])
		hasOwnField := other != nil && !slices.Equal(other.Path, f.Path)
		if hasOwnField && !pods.SameResources(gets, init.Resources) {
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
		if !pod.IsReady() || !slices.Contains(p.ledger().NodeOf(pod.Replica).Status.DeclaredFeatures, resizesInitContainers) {
			return nil
		}
		following := p.followersIn(pod)
		for _, init := range pod.Spec.InitContainers {
			has := pods.SizeOf(init.Resources)
			gets := has
			for _, r := range pods.Resources {
				if following[init.Name][r] && pod.Size[r].Request < has[r].Request {
					gets[r] = has[r].AtMost(pod.Size[r])
				}
			}
			if gets != has {
				change := fmt.Sprintf("resized the init container %s of the pod %s in place: %s", init.Name, pod.Name, has.DescribeChange(gets))
				return write(ResizedPod, NextStepDelay, change, ResizePod{pod.Pod, init.Name, gets.ApplyTo(init.Resources)})
			}
		}
		return nil
	})
}

// replaceKilledInit evicts a pod that does not start because a follower is OOM-killed, once its successor would give that more. The pod
// has never served, so it has nothing to lose.
func (p *planner) replaceKilledInit() *Action {
	if !p.note.IsStored() || IsHeld(p.Recommendation) || !p.isSized(pods.Memory) {
		return nil
	}
	if p.note.IsAhead() && !p.allows(rolling) {
		return nil // Its successor would not fit where it is, so that would be a move.
	}
	return p.firstAction(func(pod *replica) *Action {
		eviction := p.evictionOf(pod)
		if eviction.NeedsWebhook && p.Agent.Webhook != WebhookRegistered {
			return nil
		}
		if pod.CreationTimestamp.After(p.note.Changed()) {
			return nil // It has not got the noted size, so its successor would not either.
		}
		init := p.findKilledFollower(pod)
		if init == nil || pods.SizeOf(init.Resources)[pods.Memory].Limit >= p.nextSize()[pods.Memory].Limit {
			return nil
		}
		return write(Replaced, PollInterval, "replaced the pod "+pod.Name+", whose init container "+init.Name+" was OOM-killed", eviction)
	})
}

// findKilledFollower returns an init container that keeps a pod from starting, as it is OOM-killed with the service's memory, or nil.
func (p *planner) findKilledFollower(pod *replica) *corev1.Container {
	if pod.HasStarted() {
		return nil
	}
	for _, init := range pod.Spec.InitContainers {
		if !pods.KillTime(kube.StatusOf(pod.Pod, init.Name)).IsZero() && p.ownFollowers()[init.Name][pods.Memory] {
			return &init
		}
	}
	return nil
}

// refuseForInit names the init container whose own request a pod reserves anyway.
func (p *planner) refuseForInit(pod *replica, r pods.Resource) *Action {
	name, largest, following := "", int64(0), p.followersIn(pod)
	for _, init := range pod.Spec.InitContainers {
		if following[init.Name][r] || pods.FindContainer(&pod.Spec, init.Name) != nil {
			continue
		}
		if request := pods.SizeOf(init.Resources)[r].Request; request > largest {
			name, largest = init.Name, request
		}
	}
	return constrain("init container", "its pods reserve %s for the init container %s, so less would free nothing: lower that request, "+
		"or declare it with the request and limit of the main container, which it then follows", r.Quantity(largest), name)
}
