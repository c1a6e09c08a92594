package kube

import (
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// This file finds the facts that decide whether a memory request may follow the usage closely, and puts them into labels of the service:
// whether the pods are Guaranteed, whether a pod is large for its node, and whether a stateless pod shares its node with a stateful one.
//
// A service is Tidemark's record of one container of a workload. The parameter previous has what was last reported for that service.

const (
	// largeNodeShare says which pods are large: those that request more than 1/largeNodeShare of their node's memory.
	largeNodeShare = 5
	// nodeFactLifetime is how long a fact about the node of a pod counts for the pod's workload. The fact has to outlast the pod, because
	// the next pod may get another kind of node, and the one after it the first kind again.
	nodeFactLifetime = 8 * 24 * time.Hour
)

// isGuaranteed reports whether the resources are those that each container of a Guaranteed pod has.
func (r Resources) isGuaranteed() bool {
	return r.CPULimit > 0 && r.CPURequest == r.CPULimit && r.MemoryLimit > 0 && r.MemoryRequest == r.MemoryLimit
}

// burstableLabel returns "true" if a container's limits equal its requests, but its pods are not Guaranteed because of another container. A
// workload without pods keeps the previous value.
func (w *Workload) burstableLabel(container Resources, previous map[string]string) string {
	switch {
	case !container.isGuaranteed():
		return ""
	case !w.hasRealPods():
		return previous[labelname.Burstable]
	case slices.ContainsFunc(w.Pods, mayBeGuaranteed):
		return ""
	default:
		return "true"
	}
}

// mayBeGuaranteed reports whether a lower request might change a pod's QoS class. p.IsBurstable is false if the class is unknown, as it may
// be when pods are read from Prometheus. So the containers are checked too: one with a request below its limit, or without a limit, proves
// that the pod is Burstable.
func mayBeGuaranteed(p Pod) bool {
	if p.PodLevelResources {
		return true // Its class says nothing about its containers.
	}
	bursts := func(c Container) bool {
		return !c.NativeSidecar && c.CPURequest+c.MemoryRequest > 0 && !c.isGuaranteed()
	}
	return !p.IsBurstable && !slices.ContainsFunc(p.Containers, bursts)
}

// untilLabel returns the value of a label that has an expiry date. While holds is true for any pod, the date is kept in the future.
// Otherwise the previous date stays until it has passed, and then the result is "". Each change of a label stores a row and a new version
// of the recommendation, so the date is renewed only when half of nodeFactLifetime is over.
func (w *Workload) untilLabel(previous string, holds func(Pod) bool) string {
	until, _ := time.Parse(time.DateOnly, previous)
	switch left := time.Until(until); {
	case left < nodeFactLifetime/2 && slices.ContainsFunc(w.Pods, holds):
		return time.Now().Add(nodeFactLifetime).UTC().Format(time.DateOnly)
	case left > 0:
		return previous
	default:
		return ""
	}
}

func isLargeOnNode(p Pod) bool {
	return p.NodeMemory > 0 && p.memoryRequest() > p.NodeMemory/largeNodeShare
}

// isBesideData reports whether a stateless pod shares its node with a stateful one.
func isBesideData(p Pod) bool { return p.NodeHasData && !p.Stateful }

func (p *Pod) memoryRequest() (bytes int64) {
	for _, c := range p.Containers {
		bytes += c.MemoryRequest
	}
	return bytes
}
