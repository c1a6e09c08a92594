package planner

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
)

// isMain reports whether the service is the main container. No init container follows a sidecar, though charts often give both the
// same default.
func (fs *facts) isMain() bool {
	if fs.Recommendation == nil {
		return fs.note.IsMain()
	}
	_, isSidecar := model.MainService(fs.Recommendation.GetService(), fs.Recommendation.GetWorkload())
	return !isSidecar
}

// ownFollowers returns the init containers that follow the service.
func (fs *facts) ownFollowers() pods.Followers {
	if !fs.isMain() {
		return nil
	}
	return fs.Workload.FollowersOf(fs.Container, fs.model().Pod)
}

// followersIn returns the init containers of a pod that follow its main container, which need not be the service.
func (fs *facts) followersIn(pod *replica) pods.Followers {
	return fs.Workload.FollowersOf(fs.mainContainer(), pod.Pod)
}

// mainContainer returns the name of the workload's main container, or "" if it is unknown.
func (fs *facts) mainContainer() string {
	if fs.isMain() {
		return fs.Container
	}
	return fs.Main
}

// successor returns the pod as it would be made again.
func (fs *facts) successor(pod *replica) *replica {
	if len(pod.Spec.InitContainers) == 0 {
		return pod
	}
	return &replica{Replica: pod.Successor(fs.Workload, fs.mainContainer())}
}

// findOwnInit returns the value of kube.Note.OwnInit for a template.
func (fs *facts) findOwnInit(template corev1.ResourceRequirements) map[string][2]bool {
	own, following := map[string][2]bool{}, fs.ownFollowers()
	for _, init := range fs.Workload.DeclaredInit(fs.model().Pod) {
		isEqual := pods.FollowsIn(init.Resources, template)
		for _, r := range pods.Resources {
			isEqual[r] = isEqual[r] && !following[init.Name][r]
		}
		if fs.isMain() && isEqual != [2]bool{} {
			own[init.Name] = isEqual
		}
	}
	return own
}

// findKilledFollower returns an init container that keeps a pod from starting, as it is OOM-killed with the service's memory, or nil.
func (fs *facts) findKilledFollower(pod *replica) *corev1.Container {
	if pod.HasStarted() {
		return nil
	}
	for _, init := range pod.Spec.InitContainers {
		if !pods.KillTime(kube.StatusOf(pod.Pod, init.Name)).IsZero() && fs.ownFollowers()[init.Name][pods.Memory] {
			return &init
		}
	}
	return nil
}

// followerNames returns the init containers whose size changes with that of the container.
func (fs *facts) followerNames() []string {
	following := fs.ownFollowers()
	maps.DeleteFunc(following, func(_ string, follows [2]bool) bool { return follows == [2]bool{} })
	return slices.Sorted(maps.Keys(following))
}
