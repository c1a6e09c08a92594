package kubernetes

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/model"
)

// This file reads the nodes, the other pods on them and the volumes of a workload's pods. The package planner, which decides the agent's
// next action, needs them to tell whether a scale-up fits on a node, and to which nodes a pod could move. Nodes are not watched, but listed
// when needed and cached for a while. A step is one decision of the planner, and collects what is read in its Constraints. The neighbours
// are the pods of any workload that use capacity on a node.

// nodeListLifetime is how long a list of the nodes is reused. Listing thousands of nodes takes a while.
const nodeListLifetime = time.Minute

// For a new pod the list has to be fresh, because a drain may just have cordoned a node. The more nodes there are, the less one of them
// matters, and the more a list costs.
const (
	admissionNodeLifetime    = 500 * time.Millisecond
	admissionLifetimePerNode = 10 * time.Millisecond
)

// nodeCache keeps the last list of the nodes. The zero value is empty.
type nodeCache struct{ last atomic.Pointer[nodeList] }

// nodeList is the nodes at a time, with only what the planner reads.
type nodeList struct {
	items []corev1.Node  // nil until a list has succeeded
	index map[string]int // the position of each node in items, by name
	// hasCgroupFix holds the nodes whose kubelet also updates the cgroup of a pod that is down. See pods.HasCgroupFix.
	hasCgroupFix map[string]bool
	time         time.Time
}

// find returns nil for an unknown node.
func (l *nodeList) find(name string) *corev1.Node {
	if i, ok := l.index[name]; ok {
		return &l.items[i]
	}
	return nil
}

func (c *nodeCache) latest() *nodeList { return cmp.Or(c.last.Load(), &nodeList{}) }

func (c *nodeCache) lifetimeForNewPod() time.Duration {
	return max(admissionNodeLifetime, time.Duration(len(c.latest().items))*admissionLifetimePerNode)
}

// get returns the nodes from a list that is no older than lifetime. If the cached list lacks one of the named nodes, that node has probably
// just joined, so the list is reused only if it is a few seconds old. With an error, get returns the nodes of the last list.
func (c *nodeCache) get(ctx context.Context, client kubernetes.Interface, lifetime time.Duration, names []string) ([]corev1.Node, error) {
	last := c.latest()
	isUnknown := func(name string) bool { return name != "" && last.find(name) == nil }
	if slices.ContainsFunc(names, isUnknown) {
		lifetime = planner.PollInterval
	}
	if time.Since(last.time) < lifetime {
		return last.items, nil
	}
	list, err := client.CoreV1().Nodes().List(ctx, metav1.ListOptions{ResourceVersion: "0"})
	if err != nil {
		return last.items, err
	}
	fresh := &nodeList{items: []corev1.Node{}, index: map[string]int{}, hasCgroupFix: map[string]bool{}, time: time.Now()}
	for _, node := range list.Items {
		fresh.index[node.Name] = len(fresh.items)
		if pods.HasCgroupFix(&node) {
			fresh.hasCgroupFix[node.Name] = true
		}
		fresh.items = append(fresh.items, corev1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: node.Name, Labels: node.Labels, CreationTimestamp: node.CreationTimestamp},
			Spec:       corev1.NodeSpec{Taints: node.Spec.Taints, Unschedulable: node.Spec.Unschedulable},
			Status: corev1.NodeStatus{
				Allocatable: node.Status.Allocatable, DeclaredFeatures: node.Status.DeclaredFeatures,
				NodeInfo: corev1.NodeSystemInfo{KubeletVersion: node.Status.NodeInfo.KubeletVersion},
			},
		})
	}
	c.last.Store(fresh)
	return fresh.items, nil
}

// staleCgroups returns the pods whose cgroup may still have the memory limit from before a resize. Some kubelets do not update the cgroup
// of a pod that is down. Pods on nodes whose kubelet has the fix are left out.
func (k *Controller) staleCgroups(all []corev1.Pod) map[types.UID]pods.Cgroup {
	stale := k.cgroups.Stale(all, time.Now())
	if nodes := k.nodes.last.Load(); nodes != nil {
		for i := range all {
			if nodes.hasCgroupFix[all[i].Spec.NodeName] {
				delete(stale, all[i].UID)
			}
		}
	}
	return stale
}

// readNodes adds the nodes to the constraints, and the pods that the agent can see on the nodes of the workload's pods.
func (s *step) readNodes(ctx context.Context) (err error) {
	k := s.controller
	var own []string
	for i := range s.Pods {
		own = append(own, s.Pods[i].Spec.NodeName)
	}
	s.Constraints.Nodes, err = k.nodes.get(ctx, s.actuator.Client, s.nodeLifetime(), own)
	s.readPodsInTransit(ctx)
	if s.Workload.Kind == pods.DaemonSet { // It also needs free capacity on a node whose pod is being replaced.
		s.readAllPods()
		return err
	}
	for _, node := range slices.Compact(slices.Sorted(slices.Values(own))) {
		if node != "" {
			s.Constraints.Neighbours = append(s.Constraints.Neighbours, k.sharer.neighbours.on(node)...)
		}
	}
	s.readKeptRoom() // the capacity that is reserved for the replacements of pods that the agent has evicted
	return err
}

// readPodsInTransit adds what is known about pods that have just been deleted or are about to be scheduled. Their capacity is not free,
// because the replacement or the unscheduled pod will need it.
func (s *step) readPodsInTransit(ctx context.Context) {
	neighbours := s.controller.sharer.neighbours
	s.Constraints.SeesAllPods, s.Constraints.Departed = neighbours.seesAll(), neighbours.departedFrom(s.Workload.Namespace)
	s.readWorkloadsInTransit(ctx)
}

// nodeLifetime returns how old the list of nodes may be for this step. The list has to be fresher if the step may evict a pod so that it
// gets another node. That is possible after an OOM kill, and during a change if the policy allows moving a pod that is short of CPU or
// memory.
func (s *step) nodeLifetime() time.Duration {
	mayMove := s.HasKilledPod() || (s.Recommendation.GetMovesWhenShort() && model.HasChange(s.Recommendation))
	if mayMove {
		return planner.DownInterval
	}
	return nodeListLifetime
}

// readAllPods replaces the neighbours with the pods on all nodes.
func (s *step) readAllPods() {
	s.Constraints.HasAllNodes = true
	s.Constraints.Neighbours = s.controller.sharer.neighbours.all()
	s.readKeptRoom()
}

// readVolumes adds the volumes of some PersistentVolumeClaims to the constraints. A volume that cannot be read is added with its error. The
// timeout is short, because an urgent scale-up may be waiting.
func (s *step) readVolumes(ctx context.Context, claims []string) {
	ctx, cancel := context.WithTimeout(ctx, rescueConstraintsTimeout)
	defer cancel()
	if s.Constraints.Volumes == nil {
		s.Constraints.Volumes = map[string]planner.Volume{}
	}
	for _, claim := range claims {
		volume, bound, err := s.actuator.readVolume(ctx, s.Workload.Namespace, claim)
		if bound != nil {
			volume.Limits, volume.LimitsErr = s.controller.readVolumeLimits(ctx, bound)
		}
		if apierrors.IsForbidden(err) {
			err = errors.New("grant it get on persistentvolumeclaims and persistentvolumes, as the chart does")
		}
		volume.Err = err
		s.Constraints.Volumes[claim] = volume
	}
}

// readVolume describes the volume of a PersistentVolumeClaim for the planner. It also returns the PersistentVolume, if the claim is bound.
func (a *Actuator) readVolume(ctx context.Context, namespace, name string) (planner.Volume, *corev1.PersistentVolume, error) {
	core := a.Client.CoreV1()
	claim, err := core.PersistentVolumeClaims(namespace).Get(ctx, name, metav1.GetOptions{})
	if err != nil || claim.Spec.VolumeName == "" { // The volume of an unbound claim is created wherever its pod is scheduled.
		return planner.Volume{}, nil, err
	}
	found, err := core.PersistentVolumes().Get(ctx, claim.Spec.VolumeName, metav1.GetOptions{})
	if err != nil {
		return planner.Volume{}, nil, err
	}
	isOwnedByPod := slices.ContainsFunc(claim.OwnerReferences, func(owner metav1.OwnerReference) bool { return owner.Kind == "Pod" })
	volume := planner.Volume{
		Labels:       found.Labels,
		IsLocal:      found.Spec.Local != nil || found.Spec.HostPath != nil,
		AttachesOnce: slices.Equal(found.Spec.AccessModes, []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}),
		GoesWithPod:  claim.DeletionTimestamp != nil || isOwnedByPod,
	}
	if found.Spec.NodeAffinity != nil {
		volume.Affinity = found.Spec.NodeAffinity.Required
	}
	return volume, found, nil
}
