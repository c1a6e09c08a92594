package kube

import (
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/labelname"
)

// This file has the facts that decide whether a memory request may follow the usage.

// A pod is large if it requests more than one part in largeNodeShare of its node's memory. Its workload then counts as large for
// largeTerm, because the next pod may get a larger node, and the one after it a smaller one again.
const (
	largeNodeShare = 5
	largeTerm      = 8 * 24 * time.Hour
)

// isGuaranteed reports whether the resources are those that each container of a Guaranteed pod has.
func (r Resources) isGuaranteed() bool {
	return r.CPULimit > 0 && r.CPURequest == r.CPULimit && r.MemoryLimit > 0 && r.MemoryRequest == r.MemoryLimit
}

// burstableLabel returns "true" for a container that looks Guaranteed in pods that are not. Without pods, that stays as it was.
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

// mayBeGuaranteed reports whether a lower request might change a pod's QoS class. Not every Prometheus has the class, but a container
// with a request below its limit, or without a limit, shows it too.
func mayBeGuaranteed(p Pod) bool {
	if p.PodLevelResources {
		return true // Its class says nothing about its containers.
	}
	bursts := func(c Container) bool {
		return !c.NativeSidecar && c.CPURequest+c.MemoryRequest > 0 && !c.isGuaranteed()
	}
	return !p.IsBurstable && !slices.ContainsFunc(p.Containers, bursts)
}

// largeUntilLabel returns the date until which the workload counts as large. Each new value is a row and a revision, so a term is
// renewed only when half of it is over.
func (w *Workload) largeUntilLabel(previous map[string]string) string {
	until, _ := time.Parse(time.DateOnly, previous[labelname.LargeOnNodeUntil])
	isLarge := func(p Pod) bool { return p.NodeMemory > 0 && p.memoryRequest() > p.NodeMemory/largeNodeShare }
	switch left := time.Until(until); {
	case left < largeTerm/2 && slices.ContainsFunc(w.Pods, isLarge):
		return time.Now().Add(largeTerm).UTC().Format(time.DateOnly)
	case left > 0:
		return previous[labelname.LargeOnNodeUntil]
	default:
		return ""
	}
}

func (p *Pod) memoryRequest() (bytes int64) {
	for _, c := range p.Containers {
		bytes += c.MemoryRequest
	}
	return bytes
}
