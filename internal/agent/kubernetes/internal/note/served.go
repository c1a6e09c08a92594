package note

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
)

// recordServed says that the replicas still have the memory of the previous size. A pod does not show what it had before a resize, so
// this has to be noted when a raise begins. If a pod has more already, the earlier record stays, as that is still true.
func (n Note) recordServed(replicas []*pods.Replica) Note {
	previous, _ := n.Previous()
	memory := previous[pods.Memory].Capacity()
	hasMore := func(pod *pods.Replica) bool {
		return pod.KillTime().IsZero() && pod.Granted[pods.Memory].Capacity() > memory
	}
	if len(replicas) > 0 && !slices.ContainsFunc(replicas, hasMore) {
		n.data.Served = &kube.Served{MemoryBytes: memory, Time: metav1.NewTime(n.now)}
	}
	return n
}

// HasServedWith reports whether a pod has been ready without a break since it had an amount of memory, or less. It may be called only
// for a pod that was not OOM-killed.
func (n Note) HasServedWith(pod *pods.Replica, memory pods.Amount) bool {
	served, ready := n.data.Served, kube.Condition(pod.Pod, corev1.PodReady)
	if served == nil || ready == nil {
		return false
	}
	return served.MemoryBytes <= memory.Capacity() && ready.LastTransitionTime.Before(&served.Time)
}
