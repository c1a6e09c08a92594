package planner

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
)

// A pod reserves the request of its largest init container if that is more than its other containers request together. Charts often give an
// init container the same resources as the main container, so lowering only the main container would free nothing. An init container that
// is declared with the main container's amount of a resource therefore follows it: in new pods, it gets whatever amount the main container
// gets. Such an init container is called a follower. A [2]bool here has one flag for CPU and one for memory.

// isMain reports whether the container that is being sized is the workload's main container. Only that one has followers. No init container
// follows a sidecar, although charts often give both the same default.
func (fs *facts) isMain() bool {
	if fs.Recommendation == nil {
		// Only a recommendation says which container is the main one. The note, the agent's annotation on the workload, remembers it.
		return fs.note.IsMain()
	}
	_, isSidecar := model.MainService(fs.Recommendation.GetService(), fs.Recommendation.GetWorkload())
	return !isSidecar
}

// ownFollowers returns the init containers that follow the container that is being sized.
func (fs *facts) ownFollowers() pods.Followers {
	if !fs.isMain() {
		return nil
	}
	return fs.Workload.FollowersOf(fs.Container, fs.sampleNewPod().Pod)
}

// followersIn returns the init containers of a pod that follow its main container, even if a sidecar is being sized.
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

// successor returns the pod as its controller would create it again, with followers that have the size of the main container.
func (fs *facts) successor(pod *replica) *replica {
	if len(pod.Spec.InitContainers) == 0 {
		return pod
	}
	return &replica{Replica: pod.Successor(fs.Workload, fs.mainContainer())}
}

// findIndependentInit returns the init containers that would look like followers if the main container were declared with the given
// resources, but have a size of their own. For example, an init container is declared with 1Gi and the main container with 2Gi. If the
// agent writes 1Gi into the template for the main container, the init container must not become a follower. The result is indexed by name
// and resource, and is stored in the agent's annotation on the workload (kube.Note.OwnInit).
func (fs *facts) findIndependentInit(template corev1.ResourceRequirements) map[string][2]bool {
	independent, following := map[string][2]bool{}, fs.ownFollowers()
	for _, init := range fs.Workload.DeclaredInit(fs.sampleNewPod().Pod) {
		isEqual := pods.FollowsIn(init.Resources, template)
		for _, r := range pods.Resources {
			isEqual[r] = isEqual[r] && !following[init.Name][r]
		}
		if fs.isMain() && isEqual != [2]bool{} {
			independent[init.Name] = isEqual
		}
	}
	return independent
}

// findKilledFollower returns an init container that follows the main container's memory, and keeps a pod from starting because it is
// OOM-killed. It returns nil if there is none.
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
