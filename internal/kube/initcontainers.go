package kube

import "github.com/tidemark-project/tidemark/recommender/size"

// A pod reserves the request of its largest init container, even after that has ended. Many charts and operators give an init container the
// resources of the main container, so a smaller main container would free nothing unless the init container follows it, which means that it
// is given the same new size.

// FollowingInit reports, for CPU and for memory, whether an init container that runs once has the same request and limit as the main
// container is declared with, and so follows it. The result is indexed by size.CPU and size.Memory, and is false for a resource without a
// request.
//
// Memory is compared without nudges, which are the few pages that Tidemark adds to make the kubelet repeat a resize.
func FollowingInit(init, declared Resources) [2]bool {
	return [2]bool{
		size.CPU: init.CPURequest > 0 && init.CPURequest == declared.CPURequest && init.CPULimit == declared.CPULimit,
		size.Memory: init.MemoryRequest > 0 && WithoutNudges(init.MemoryRequest) == WithoutNudges(declared.MemoryRequest) &&
			WithoutNudges(init.MemoryLimit) == WithoutNudges(declared.MemoryLimit),
	}
}
