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

	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/plan"
	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/model"
)

// nodeListLifetime is how long a list of the nodes counts. Listing thousands of nodes takes a while.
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
	items []corev1.Node // nil until a list has succeeded
	names map[string]bool
	// fixed has those whose kubelet also updates the cgroup of a pod that is down.
	fixed map[string]bool
	time  time.Time
}

// get returns the nodes from a list that is no older than a lifetime, or than a few seconds if it lacks one of some names. After an
// error they are those of the last list.
func (c *nodeCache) get(ctx context.Context, client kubernetes.Interface, lifetime time.Duration, names []string) ([]corev1.Node, error) {
	last := cmp.Or(c.last.Load(), &nodeList{})
	isUnknown := func(name string) bool { return name != "" && !last.names[name] }
	if slices.ContainsFunc(names, isUnknown) {
		lifetime = plan.PollInterval
	}
	if time.Since(last.time) < lifetime {
		return last.items, nil
	}
	list, err := client.CoreV1().Nodes().List(ctx, metav1.ListOptions{ResourceVersion: "0"})
	if err != nil {
		return last.items, err
	}
	fresh := &nodeList{items: []corev1.Node{}, names: map[string]bool{}, fixed: map[string]bool{}, time: time.Now()}
	for _, node := range list.Items {
		fresh.names[node.Name] = true
		if pods.HasCgroupFix(&node) {
			fresh.fixed[node.Name] = true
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

// staleCgroups returns the cgroups of those pods whose memory limit may not be in force.
func (k *Controller) staleCgroups(all []corev1.Pod) map[types.UID]pods.Cgroup {
	stale := k.cgroups.Stale(all, time.Now())
	if nodes := k.nodes.last.Load(); nodes != nil {
		for i := range all {
			if nodes.fixed[all[i].Spec.NodeName] {
				delete(stale, all[i].UID)
			}
		}
	}
	return stale
}

// readNodes reads the nodes, and the pods beside the workload's that the agent can see.
func (s *step) readNodes(ctx context.Context) (err error) {
	k := s.controller
	var own []string
	for i := range s.Pods {
		own = append(own, s.Pods[i].Spec.NodeName)
	}
	s.Constraints.Nodes, err = k.nodes.get(ctx, s.actuator.Client, s.nodeLifetime(), own)
	s.Constraints.SeesAllPods = k.sharer.neighbours.seesAll()
	s.readIncompleteWorkloads(ctx)
	s.Constraints.Departed = k.sharer.neighbours.departedFrom(s.Workload.Namespace)
	if s.Workload.Kind == pods.DaemonSet { // It also needs room on a node whose pod is being replaced.
		s.readAllPods()
		return err
	}
	for _, node := range slices.Compact(slices.Sorted(slices.Values(own))) {
		if node != "" {
			s.Constraints.Neighbours = append(s.Constraints.Neighbours, k.sharer.neighbours.on(node)...)
		}
	}
	s.readKeptRoom()
	return err
}

// nodeLifetime returns how old the list of nodes may be for this step.
func (s *step) nodeLifetime() time.Duration {
	switch {
	case s.isAdmitting:
		last := cmp.Or(s.controller.nodes.last.Load(), &nodeList{})
		return max(admissionNodeLifetime, time.Duration(len(last.items))*admissionLifetimePerNode)
	case s.HasKilledPod(), s.Recommendation.GetMovesWhenShort() && model.HasChange(s.Recommendation): // A pod may be about to move.
		return plan.DownInterval
	default:
		return nodeListLifetime
	}
}

// readAllPods replaces the neighbours with the pods on all nodes.
func (s *step) readAllPods() {
	s.Constraints.HasAllNodes = true
	s.Constraints.Neighbours = s.controller.sharer.neighbours.all()
	s.readKeptRoom()
}

// readVolumes adds the volumes of some claims to the constraints. One that cannot be read has an error.
func (s *step) readVolumes(ctx context.Context, claims []string) {
	ctx, cancel := context.WithTimeout(ctx, rescueConstraintsTimeout)
	defer cancel()
	if s.Constraints.Volumes == nil {
		s.Constraints.Volumes = map[string]plan.Volume{}
	}
	for _, claim := range claims {
		volume, err := s.readVolume(ctx, claim)
		if apierrors.IsForbidden(err) {
			err = errors.New("grant it get on persistentvolumeclaims and persistentvolumes, as the chart does")
		}
		volume.Err = err
		s.Constraints.Volumes[claim] = volume
	}
}

func (s *step) readVolume(ctx context.Context, name string) (plan.Volume, error) {
	core := s.actuator.Client.CoreV1()
	claim, err := core.PersistentVolumeClaims(s.Workload.Namespace).Get(ctx, name, metav1.GetOptions{})
	if err != nil || claim.Spec.VolumeName == "" { // One that is not bound yet is made where its pod goes.
		return plan.Volume{}, err
	}
	found, err := core.PersistentVolumes().Get(ctx, claim.Spec.VolumeName, metav1.GetOptions{})
	if err != nil {
		return plan.Volume{}, err
	}
	isOwnedByPod := slices.ContainsFunc(claim.OwnerReferences, func(owner metav1.OwnerReference) bool { return owner.Kind == "Pod" })
	volume := plan.Volume{
		Labels:       found.Labels,
		IsLocal:      found.Spec.Local != nil || found.Spec.HostPath != nil,
		AttachesOnce: slices.Equal(found.Spec.AccessModes, []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}),
		GoesWithPod:  claim.DeletionTimestamp != nil || isOwnedByPod,
	}
	if found.Spec.NodeAffinity != nil {
		volume.Affinity = found.Spec.NodeAffinity.Required
	}
	volume.Limits, volume.LimitsErr = s.controller.readVolumeLimits(ctx, found)
	return volume, nil
}
