package simcluster

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/types"
)

// StepKubelets takes the place of Step in a cluster that plays only the kubelets of a real control plane. It replaces all objects by
// these nodes and pods, each of which has to be on one of the nodes. It returns copies of the pods whose status has to be written, and
// returns them again until that is done. Removing a pod that has terminated is left to the caller.
func (c *Cluster) StepKubelets(now time.Time, nodes []*corev1.Node, pods []*corev1.Pod) (changed []*corev1.Pod) {
	c.now = now.Truncate(time.Second)
	c.stepTime = c.now
	clear(c.store.objects)
	// The store sets the version of what it is given, so it gets shallow copies.
	for _, node := range nodes {
		c.store.put(new(*node))
	}
	remaining := map[types.UID]*sandbox{}
	for _, pod := range pods {
		c.store.put(new(*pod))
		remaining[pod.UID] = c.sandboxOf(pod)
	}
	c.sandboxes = remaining

	for _, pod := range pods {
		if pod.DeletionTimestamp != nil {
			continue
		}
		s, reported := c.sandboxes[pod.UID], pod.DeepCopy()
		s.sync()
		s.writeStatus(reported)
		if !equality.Semantic.DeepEqual(reported.Status, pod.Status) {
			changed = append(changed, reported)
		}
	}
	return changed
}
