package room

import (
	"math"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	podresource "k8s.io/component-helpers/resource"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
)

// Neighbour is a summary of a pod that takes capacity of a node or a quota, or that waits for a node. The agent adds up neighbours to find
// out what is free. It keeps one for each pod of the cluster, so a Neighbour holds little more than numbers and labels. It is immutable.
type Neighbour struct {
	UID                   types.UID
	Namespace, Name, Node string

	class

	size       pods.Size   // of the whole pod; during a resize, the larger of the two sizes
	controller types.UID   // empty if the pod has none
	deployment string      // the name of the Deployment behind that controller, if any
	waiting    *waitingPod // nil unless the pod has no node, and would take capacity that is or becomes free

	volumes          int  // how many volumes may have to be attached to its node
	hasData          bool // it has a persistent volume, or belongs to a StatefulSet
	isTerminating    bool
	awaitsCPUInPlace bool // its kubelet has no room for a raise of its CPU

	otherRequests []otherRequest
	labels        labels.Set
	antiAffinity  []corev1.PodAffinityTerm // only what is required
}

// otherRequest is what a pod requests of a resource that the agent does not size, such as GPUs or ephemeral storage.
type otherRequest struct {
	name   corev1.ResourceName
	amount int64
}

// countCopiesOn returns how many pods like this one fit on a node beside the other pods. It considers the node's limit on pods and
// resources such as GPUs, but not CPU and memory.
func (n *Neighbour) countCopiesOn(node *corev1.Node, others []*Neighbour) int64 {
	copies := int64(math.MaxInt32) // No limit is known yet.
	if most, ok := node.Status.Allocatable[corev1.ResourcePods]; ok {
		copies = most.Value() - int64(len(others))
	}
	for _, request := range n.otherRequests {
		whole := node.Status.Allocatable[request.name]
		free := whole.Value()
		for _, other := range others {
			if i := slices.IndexFunc(other.otherRequests, func(r otherRequest) bool { return r.name == request.name }); i >= 0 {
				free -= other.otherRequests[i].amount
			}
		}
		copies = min(copies, free/request.amount)
	}
	return max(0, copies)
}

// selects reports whether a term of the pod's affinity or anti-affinity matches another pod. A namespace selector is assumed to match, and
// so is a label selector that cannot be parsed.
func (n *Neighbour) selects(term *corev1.PodAffinityTerm, other *Neighbour) bool {
	namespaces := term.Namespaces
	if len(namespaces) == 0 {
		namespaces = []string{n.Namespace}
	}
	if term.NamespaceSelector == nil && !slices.Contains(namespaces, other.Namespace) {
		return false
	}
	selector, err := metav1.LabelSelectorAsSelector(term.LabelSelector)
	return err != nil || selector.Matches(other.labels)
}

// RequiredAntiAffinity returns the terms of a pod's required anti-affinity to other pods.
func RequiredAntiAffinity(spec *corev1.PodSpec) []corev1.PodAffinityTerm {
	if spec.Affinity == nil || spec.Affinity.PodAntiAffinity == nil {
		return nil
	}
	return spec.Affinity.PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution
}

// waitingPod has what is needed to tell which nodes could take a Pending pod.
type waitingPod struct {
	since     time.Time   // when the pod was found unschedulable; zero if it is only queued
	lacksCPU  bool        // the scheduler says "Insufficient cpu"
	placement *corev1.Pod // with only its node selector, affinity and tolerations
}

// class has the properties of a pod that decide which quotas count it, whether it may preempt others, and whether it is replaced when it
// ends.
type class struct {
	priority      int32
	priorityClass string
	isJob         bool // it runs once, and is not replaced
	hasDeadline   bool // for the quota scopes Terminating and NotTerminating
	hasAffinity   bool // it has any affinity, so the quota scope CrossNamespacePodAffinity may apply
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

// NeighbourOf returns the summary of a pod. It returns nil for a pod that has finished, as that takes no capacity.
func NeighbourOf(pod *corev1.Pod) *Neighbour {
	if kube.HasFinished(pod) {
		return nil
	}
	n := &Neighbour{
		UID: pod.UID, Namespace: pod.Namespace, Name: pod.Name, Node: pod.Spec.NodeName, class: classOf(pod),
		size:   pods.TotalOf(pod, podresource.PodResourcesOptions{UseStatusResources: true}),
		labels: pod.Labels, antiAffinity: RequiredAntiAffinity(&pod.Spec), isTerminating: pod.DeletionTimestamp != nil,
	}
	for _, v := range pod.Spec.Volumes {
		if v.PersistentVolumeClaim != nil || v.Ephemeral != nil || v.AWSElasticBlockStore != nil || v.GCEPersistentDisk != nil || v.AzureDisk != nil {
			n.volumes++
		}
	}
	for name, request := range podresource.PodRequests(pod, podresource.PodResourcesOptions{}) {
		if name != corev1.ResourceCPU && name != corev1.ResourceMemory && request.Value() > 0 {
			n.otherRequests = append(n.otherRequests, otherRequest{name, request.Value()})
		}
	}
	if owner := metav1.GetControllerOfNoCopy(pod); owner != nil {
		n.controller = owner.UID
	}
	kind, name := pods.OwnerOf(pod)
	if kind == pods.Deployment {
		n.deployment = name
	}
	n.hasData = n.volumes > 0 || kind == pods.StatefulSet
	n.awaitsCPUInPlace = podresource.IsPodResizeDeferred(pod) && asksForMoreCPU(pod)
	condition := pods.Unschedulable(pod)
	// The scheduler has not tried the pod yet, or is preempting other pods for it.
	isQueued := n.Node == "" && (condition == nil || pod.Status.NominatedNodeName != "")
	if isQueued || waitsForRoom(pod, condition) {
		spec := corev1.PodSpec{NodeSelector: pod.Spec.NodeSelector, Affinity: pod.Spec.Affinity, Tolerations: pod.Spec.Tolerations}
		n.waiting = &waitingPod{placement: &corev1.Pod{Spec: spec}}
	}
	if waitsForRoom(pod, condition) {
		n.waiting.since, n.waiting.lacksCPU = condition.LastTransitionTime.Time, strings.Contains(condition.Message, "Insufficient cpu")
	}
	return n
}

// MayGetSuccessor reports whether a controller may replace the pod once it is gone, and so need its capacity again.
func (n *Neighbour) MayGetSuccessor() bool { return n.Node != "" && n.controller != "" && !n.isJob }

// asksForMoreCPU reports whether a container of a pod requests more CPU than the kubelet has given it.
func asksForMoreCPU(pod *corev1.Pod) bool {
	return slices.ContainsFunc(kube.LongRunning(&pod.Spec), func(container *corev1.Container) bool {
		granted := kube.StatusOf(pod, container.Name).Resources
		return granted != nil && pods.CPU.In(container.Resources.Requests) > pods.CPU.In(granted.Requests)
	})
}

// waitsForRoom reports whether a pod is unschedulable for lack of free capacity. Only the message of the scheduler's condition says so.
func waitsForRoom(pod *corev1.Pod, condition *corev1.PodCondition) bool {
	if condition == nil || pod.DeletionTimestamp != nil {
		return false
	}
	if pod.Status.NominatedNodeName != "" {
		return false // The scheduler is making room for it by preemption.
	}
	return strings.Contains(condition.Message, "Insufficient")
}
