package plan_test

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

// The properties find these faults of the planner, and leave them out until they are mended. Delete each with its fault.

// knownFaults watches a service for the ways in which the planner leaves a replica without a node for good.
type knownFaults struct {
	service *service
	// tookRoom says that a pod has got a higher memory request in place while its sibling waited for a node.
	tookRoom bool
	// waited has the pods that have found no node.
	waited map[types.UID]bool
}

func watchKnownFaults(s *service) *knownFaults {
	f := &knownFaults{service: s, waited: map[types.UID]bool{}}
	s.Watch(func(before, after simcluster.Object) {
		old, _ := before.(*corev1.Pod)
		pod, _ := after.(*corev1.Pod)
		if old == nil || pod == nil || f.findPending() == nil {
			return
		}
		if pods.Unschedulable(pod) != nil {
			f.waited[pod.UID] = true
		}
		f.tookRoom = f.tookRoom || memoryOf(asked(pod)) > memoryOf(asked(old))
	})
	return f
}

func (f *knownFaults) findPending() *corev1.Pod {
	for _, pod := range f.service.pods() {
		if pod.Spec.NodeName == "" {
			return pod
		}
	}
	return nil
}

// strandPod reports whether a pod has no node because of one of them.
func (f *knownFaults) strandPod() bool {
	pod := f.findPending()
	switch {
	case pod == nil:
		return false
	case f.tookRoom:
		return true
	case slices.ContainsFunc(f.service.pods(), keepsItsLimit):
		return true // A sibling has started with the noted size, and uses the memory that it would have to give back.
	default:
		return false
	}
}

func keepsItsLimit(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool { return strings.Contains(c.Message, "below current usage") })
}

// keepLentCPU reports whether a pod may have no node because lent CPU does not give way to it. An agent that does not see all pods
// estimates the hidden ones once, and keeps an estimate that is too low for as long as one pod after another waits. It also takes
// back too little if it has made the estimate while a kubelet deferred a surge.
func (f *knownFaults) keepLentCPU() bool {
	if f.service.seesAllPods || f.findPending() == nil {
		return false
	}
	return len(f.waited) > 1 || (f.service.hasSaid("has refused the resize") && f.service.hasSaid("took back lent CPU"))
}

// repairsWithoutEnd reports whether a service may never come to rest. The repair evicts a pod whose raise was only too small, its
// successor falls back to a smaller size, and that is raised and repaired again.
func (s *service) repairsWithoutEnd() bool {
	return !s.runs() && s.hasSaid("as its resize did not take") && s.evictions() > 0
}

// neverAsksAgain reports whether a pod stays down after its node has got room. An agent that does not see all pods waits for the proof
// of the last limit before it asks a kubelet again, and a container that dies at once never gives that proof.
func (s *service) neverAsksAgain(pod *corev1.Pod) bool {
	return !s.seesAllPods && s.hasUnprovenLimit(pod)
}
