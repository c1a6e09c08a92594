package kube

import "github.com/tidemark-project/tidemark/recommender/size"

// A pod reserves the request of its largest init container, even after that has ended. Many charts and operators give an init
// container the resources of the main container, so a smaller main container would free nothing unless the init container follows.

// FollowingInit reports, for CPU and for memory, whether an init container that runs once was declared with the size of a container,
// and so follows it. The result is indexed by size.CPU and size.Memory, and is false for a resource without a request.
func FollowingInit(init, declared Resources) [2]bool {
	return [2]bool{
		size.CPU: init.CPURequest > 0 && init.CPURequest == declared.CPURequest && init.CPULimit == declared.CPULimit,
		size.Memory: init.MemoryRequest > 0 && WithoutNudges(init.MemoryRequest) == WithoutNudges(declared.MemoryRequest) &&
			WithoutNudges(init.MemoryLimit) == WithoutNudges(declared.MemoryLimit),
	}
}
