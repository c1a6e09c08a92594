package room

import (
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	podresource "k8s.io/component-helpers/resource"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
)

// Neighbour is any pod that takes room on a node or under a quota, or that waits for room. The agent keeps one for each pod of the
// cluster, so it holds little more than numbers. It never changes.
type Neighbour struct {
	UID                   types.UID
	Namespace, Name, Node string

	class

	size       pods.Size // of the whole pod; during a resize, the larger of the two sizes
	deferred   pods.Size // the part of that which its kubelet has no room for
	controller types.UID
	created    time.Time
	waiting    *waitingPod // nil unless the scheduler has found no node with enough room
}

// waitingPod is what it takes to find a node for a pod.
type waitingPod struct {
	since     time.Time
	lacksCPU  bool
	requests  corev1.ResourceList // of every kind, such as GPUs
	placement *corev1.Pod         // with only its node selector, affinity and tolerations
}

// isTooLargeFor reports whether the pod would not fit on a node even if that were empty.
func (w *waitingPod) isTooLargeFor(node *corev1.Node) bool {
	for name, request := range w.requests {
		if request.Cmp(node.Status.Allocatable[name]) > 0 {
			return true
		}
	}
	return false
}

// class is what decides the standing of a pod in a contest for room, and which quotas count it.
type class struct {
	priority      int32
	priorityClass string
	isJob         bool
	hasDeadline   bool
	hasAffinity   bool
}

func classOf(pod *corev1.Pod) class {
	c := class{priorityClass: pod.Spec.PriorityClassName, hasDeadline: pod.Spec.ActiveDeadlineSeconds != nil, hasAffinity: pod.Spec.Affinity != nil}
	if pod.Spec.Priority != nil {
		c.priority = *pod.Spec.Priority
	}
	if owner := metav1.GetControllerOfNoCopy(pod); owner != nil {
		c.isJob = owner.Kind == pods.Job
	}
	// Workflow engines and CI runners make pods that run once without a Job.
	c.isJob = c.isJob || pod.Spec.RestartPolicy == corev1.RestartPolicyNever
	return c
}

// NeighbourOf returns nil for a pod that has finished, as that takes no room.
func NeighbourOf(pod *corev1.Pod) *Neighbour {
	if kube.HasFinished(pod) {
		return nil
	}
	n := &Neighbour{
		UID: pod.UID, Namespace: pod.Namespace, Name: pod.Name, Node: pod.Spec.NodeName, class: classOf(pod),
		size: pods.TotalOf(pod, podresource.PodResourcesOptions{UseStatusResources: true}), created: pod.CreationTimestamp.Time,
	}
	if owner := metav1.GetControllerOfNoCopy(pod); owner != nil {
		n.controller = owner.UID
	}
	if podresource.IsPodResizeDeferred(pod) {
		n.deferred = deferredPart(pod)
	}
	if condition := pods.Unschedulable(pod); waitsForRoom(pod, condition) {
		spec := corev1.PodSpec{NodeSelector: pod.Spec.NodeSelector, Affinity: pod.Spec.Affinity, Tolerations: pod.Spec.Tolerations}
		n.waiting = &waitingPod{
			since: condition.LastTransitionTime.Time, lacksCPU: strings.Contains(condition.Message, "Insufficient cpu"), placement: &corev1.Pod{Spec: spec},
			requests: podresource.PodRequests(pod, podresource.PodResourcesOptions{}),
		}
	}
	return n
}

func (n *Neighbour) waitsForCPU() bool { return n.waiting != nil && n.waiting.lacksCPU }

// deferredPart returns how much more the containers of a pod ask for than the kubelet has given them.
func deferredPart(pod *corev1.Pod) (part pods.Size) {
	for _, container := range kube.LongRunning(&pod.Spec) {
		granted := kube.StatusOf(pod, container.Name).Resources
		if granted == nil {
			continue
		}
		for _, r := range pods.Resources {
			part[r] = part[r].Plus(pods.SizeOf(container.Resources)[r].Beyond(pods.SizeOf(*granted)[r]))
		}
	}
	return part
}

// waitsForRoom reports whether more free room could get a pod a node. Only the message of the scheduler's condition says so.
func waitsForRoom(pod *corev1.Pod, condition *corev1.PodCondition) bool {
	if condition == nil || pod.DeletionTimestamp != nil {
		return false
	}
	if pod.Status.NominatedNodeName != "" {
		return false // The scheduler is making room for it by preemption.
	}
	return strings.Contains(condition.Message, "Insufficient")
}
