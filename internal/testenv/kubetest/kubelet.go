package kubetest

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"

	"github.com/tidemark-project/tidemark/internal/kube"
)

// Kubelet runs the pods of a namespace: they start at once, are ready, and get what their specs ask for.
type Kubelet struct {
	tb        testing.TB
	client    kubernetes.Interface
	namespace string
	node      string

	mu      sync.Mutex
	refusal string              // the reason for which pods are not resized; empty if they are
	unready map[string]bool     // by name
	room    int64               // the most memory that a new pod may ask for, in bytes; 0 for any
	needs   map[string]need     // by container
	cgroups map[types.UID]int64 // the memory limits of pods
	isOld   bool
	hasIDs  bool

	restartsKilled bool
}

// addresses counts the addresses of loopback that pods have got.
var addresses atomic.Uint32

// RunPods starts a kubelet that runs until the test ends.
func (c *Cluster) RunPods(tb testing.TB, namespace string) *Kubelet {
	tb.Helper()
	return c.runPodsOn(tb, namespace, sharedNode)
}

// RunPodsAlone is like RunPods, on a node with the name of the namespace. An agent that sees all pods would find the shared node full.
func (c *Cluster) RunPodsAlone(tb testing.TB, namespace string) *Kubelet {
	tb.Helper()
	c.AddNode(tb, namespace, nil)
	return c.runPodsOn(tb, namespace, namespace)
}

func (c *Cluster) runPodsOn(tb testing.TB, namespace, node string) *Kubelet {
	tb.Helper()
	k := &Kubelet{
		tb: tb, client: c.Client, namespace: namespace, node: node,
		unready: map[string]bool{}, needs: map[string]need{}, cgroups: map[types.UID]int64{},
	}
	ctx, cancel := context.WithCancel(context.Background())
	// Every pod is looked at each second, as the test may change its mind.
	factory := informers.NewSharedInformerFactoryWithOptions(c.Client, time.Second, informers.WithNamespace(namespace))
	pods := factory.Core().V1().Pods().Informer()
	run := func(pod any) { // on a busy machine, events pile up; each outdated one would cost a call that fails
		if newest, exists, _ := pods.GetStore().Get(pod); exists {
			k.run(ctx, newest.(*corev1.Pod).DeepCopy())
		}
	}
	_, err := pods.AddEventHandler(cache.ResourceEventHandlerFuncs{AddFunc: run, UpdateFunc: func(_, pod any) { run(pod) }})
	if err != nil {
		tb.Fatal(err)
	}
	factory.Start(ctx.Done())
	tb.Cleanup(func() {
		cancel()
		factory.Shutdown()
	})
	return k
}

// RefuseResizes makes resizes pending for a reason, corev1.PodReasonDeferred or corev1.PodReasonInfeasible, or fail for
// corev1.PodReasonError. Without a reason, they are done from now on. A failure seems to have lasted for an hour.
func (k *Kubelet) RefuseResizes(reason string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.refusal = reason
}

// SetRoom says how much memory a container may ask for in a new pod. Others stay Pending, and seem to be so for an hour.
func (k *Kubelet) SetRoom(bytes int64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.room = bytes
}

// SetReady says whether a pod is ready.
func (k *Kubelet) SetReady(pod string, ready bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.unready[pod] = !ready
}

// OmitObservedGeneration makes the kubelet one of Kubernetes 1.33.
func (k *Kubelet) OmitObservedGeneration() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.isOld = true
}

// ReportContainerIDs gives each run of a container an ID, by which a source finds its usage.
func (k *Kubelet) ReportContainerIDs() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.hasIDs = true
}

// Sync handles all pods now, instead of at their next event.
func (k *Kubelet) Sync() {
	pods, err := k.client.CoreV1().Pods(k.namespace).List(k.tb.Context(), metav1.ListOptions{})
	require.NoError(k.tb, err)
	for i := range pods.Items {
		k.run(k.tb.Context(), &pods.Items[i])
	}
}

// run does what there is to do for a pod.
func (k *Kubelet) run(ctx context.Context, pod *corev1.Pod) {
	pods := k.client.CoreV1().Pods(pod.Namespace)
	var err error
	switch {
	case pod.DeletionTimestamp != nil:
		err = pods.Delete(ctx, pod.Name, metav1.DeleteOptions{GracePeriodSeconds: new(int64), Preconditions: &metav1.Preconditions{UID: &pod.UID}})
	case pod.Spec.NodeName == "" && !k.hasRoom(pod):
		pod.Status.Conditions = []corev1.PodCondition{{
			Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Reason: corev1.PodReasonUnschedulable, Message: "Insufficient memory",
			LastTransitionTime: metav1.NewTime(pod.CreationTimestamp.Add(-time.Hour)),
		}}
		_, err = pods.UpdateStatus(ctx, pod, metav1.UpdateOptions{})
	case pod.Spec.NodeName == "":
		err = pods.Bind(ctx, &corev1.Binding{ObjectMeta: metav1.ObjectMeta{Name: pod.Name}, Target: corev1.ObjectReference{Kind: "Node", Name: k.nodeFor(pod)}}, metav1.CreateOptions{})
	default:
		before := pod.DeepCopy()
		k.setStatus(pod)
		if !equality.Semantic.DeepEqual(before, pod) {
			_, err = pods.UpdateStatus(ctx, pod, metav1.UpdateOptions{})
		}
	}
	if err == nil || ctx.Err() != nil {
		return
	}
	if !apierrors.IsConflict(err) && !apierrors.IsNotFound(err) { // Otherwise another event follows.
		k.tb.Errorf("play the kubelet of the pod %s: %v", pod.Name, err)
	}
}

// nodeFor returns the kubelet's node, unless a DaemonSet has made the pod for another.
func (k *Kubelet) nodeFor(pod *corev1.Pod) string {
	if owner := metav1.GetControllerOf(pod); owner == nil || owner.Kind != "DaemonSet" || pod.Spec.Affinity == nil {
		return k.node
	}
	return pod.Spec.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms[0].MatchFields[0].Values[0]
}

func (k *Kubelet) hasRoom(pod *corev1.Pod) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.room == 0 || !slices.ContainsFunc(pod.Spec.Containers, func(container corev1.Container) bool {
		return container.Resources.Requests.Memory().Value() > k.room
	})
}

// setStatus reports that a pod runs, and how far its resize is.
func (k *Kubelet) setStatus(pod *corev1.Pod) {
	k.mu.Lock()
	defer k.mu.Unlock()
	refusal, isReady := k.refusal, !k.unready[pod.Name]

	pod.Status.Phase = corev1.PodRunning
	pod.Status.StartTime = cmp.Or(pod.Status.StartTime, new(metav1.Now())) // An autoscaler ignores a pod without one.
	if pod.Status.PodIP == "" {                                            // Operators ask each pod for its state.
		n := addresses.Add(1)
		pod.Status.PodIP = netip.AddrFrom4([4]byte{127, byte(n>>16) + 1, byte(n >> 8), byte(n)}).String()
	}
	if !k.isOld {
		pod.Status.ObservedGeneration = pod.Generation
	}
	// The real kubelet resizes the running containers of a pod, and with them its cgroup, before it starts those that are down.
	resizesCgroup := refusal == "" && resizesRunning(pod)
	if len(pod.Status.ContainerStatuses) == 0 || resizesCgroup {
		k.cgroups[pod.UID] = podLimit(pod)
	}
	isPending := false
	for statuses, containers := range map[*[]corev1.ContainerStatus][]corev1.Container{
		&pod.Status.ContainerStatuses: pod.Spec.Containers, &pod.Status.InitContainerStatuses: pod.Spec.InitContainers,
	} {
		for i, container := range containers {
			if i == len(*statuses) {
				*statuses = append(*statuses, corev1.ContainerStatus{
					Name: container.Name, Image: container.Image, ImageID: container.Image, Started: new(true),
					State: justStarted(), Resources: container.Resources.DeepCopy(),
				})
			}
			status := &(*statuses)[i]
			switch {
			case sameResources(&container.Resources, status.Resources):
			case refusal != "":
				isPending = true
			default:
				resize(&container, status)
			}
			k.restartIfDueLocked(status)
			if k.hasIDs {
				status.ContainerID = fmt.Sprintf("containerd://%x", sha256.Sum256(fmt.Append(nil, pod.UID, status.Name, status.RestartCount)))
			}
			k.killIfShortLocked(pod, status)
			status.Ready = !k.unready[pod.Name] && status.State.Running != nil
			isReady = isReady && status.Ready
		}
	}
	setCondition(pod, corev1.PodReady, isReady, "")
	setCondition(pod, corev1.ContainersReady, isReady, "")
	hasFailed := refusal == corev1.PodReasonError
	setCondition(pod, corev1.PodResizePending, isPending && !hasFailed, refusal)
	setCondition(pod, corev1.PodResizeInProgress, isPending && hasFailed, refusal)
}

func justStarted() corev1.ContainerState {
	return corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: metav1.Now()}}
}

// resizesRunning reports whether the spec of a pod has other resources for a container that runs.
func resizesRunning(pod *corev1.Pod) bool {
	return slices.ContainsFunc(slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers), func(container corev1.Container) bool {
		status := kube.StatusOf(pod, container.Name)
		return status.State.Running != nil && !sameResources(&container.Resources, status.Resources)
	})
}

// resize gives a container the resources of its spec.
func resize(container *corev1.Container, status *corev1.ContainerStatus) {
	if status.State.Running == nil {
		status.LastTerminationState, status.State = status.State, justStarted()
		status.RestartCount++
	} else if restarts(container, status.Resources) {
		status.State = justStarted()
		status.RestartCount++
	}
	status.Resources = container.Resources.DeepCopy()
}

func sameResources(a, b *corev1.ResourceRequirements) bool {
	return equality.Semantic.DeepEqual(a.Requests, b.Requests) && equality.Semantic.DeepEqual(a.Limits, b.Limits)
}

// restarts reports whether a container restarts to get from the resources that it has to those of its spec.
func restarts(container *corev1.Container, has *corev1.ResourceRequirements) bool {
	return slices.ContainsFunc(container.ResizePolicy, func(policy corev1.ContainerResizePolicy) bool {
		before, after := has.Requests[policy.ResourceName], container.Resources.Requests[policy.ResourceName]
		return policy.RestartPolicy == corev1.RestartContainer && before.Cmp(after) != 0
	})
}

// setCondition sets a condition that is true, and removes one that is not.
func setCondition(pod *corev1.Pod, kind corev1.PodConditionType, isTrue bool, reason string) {
	i := slices.IndexFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool { return c.Type == kind })
	hasIt := i >= 0 && pod.Status.Conditions[i].Reason == reason
	if isTrue && hasIt {
		return
	}
	if i >= 0 {
		pod.Status.Conditions = slices.Delete(pod.Status.Conditions, i, i+1)
	}
	since := metav1.Now()
	if reason == corev1.PodReasonError {
		since.Time = since.Add(-time.Hour)
	}
	if isTrue {
		pod.Status.Conditions = append(pod.Status.Conditions, corev1.PodCondition{
			Type: kind, Status: corev1.ConditionTrue, Reason: reason, ObservedGeneration: pod.Generation, LastTransitionTime: since,
		})
	}
}
