package simcluster

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	podresource "k8s.io/component-helpers/resource"
)

// firstMeasurement is how long a container runs until the kubelet knows its usage. Before that, it lowers no memory limit.
const firstMeasurement = 15 * time.Second

// Kubelet is the configuration of the kubelets. The zero value is that of Kubernetes 1.34.
type Kubelet struct {
	// HasCgroupFix makes them those of Kubernetes 1.37, where the pod's cgroup also follows the resize of a container that is down
	// (kubernetes/kubernetes#140387). Nodes report the version that was set when they were added.
	HasCgroupFix bool
	// HasSwap makes resizes of the memory of Burstable pods infeasible.
	HasSwap bool
	// PinsCPUs is the static policy of the CPU manager, which makes resizes of the CPU of Guaranteed pods infeasible.
	PinsCPUs bool
	// Refuse may return the reason Deferred, Infeasible or Error for a resize that would be made otherwise. It may be nil.
	Refuse func(*corev1.Pod) string
}

func (k Kubelet) version() string {
	if k.HasCgroupFix {
		return "v1.37.2"
	}
	return "v1.34.3"
}

func (k Kubelet) refusal(pod *corev1.Pod) string {
	if k.Refuse == nil {
		return ""
	}
	return k.Refuse(pod)
}

// sandbox is a pod on its node. A resize passes through three stages: it is in the spec, the kubelet has allocated the room for it, and
// the running containers have it.
type sandbox struct {
	cluster    *Cluster
	pod        *corev1.Pod
	containers []*container // in the order of containersOf
	started    time.Time
	synced     time.Time

	generation int64 // of the spec that is allocated
	allocated  Size  // of the whole pod
	cgroup     Size  // the limits of the whole pod that are in force

	pending, failure obstacle // why the spec is not allocated, and why the containers have not got that
	isReady          bool
	hasNews          bool // the status has to be written
}

// obstacle is the reason and the message of a condition about a resize. It is zero if there is no such condition.
type obstacle struct{ reason, message string }

func (c *Cluster) syncKubelets() {
	for _, pod := range c.Pods() {
		switch {
		case pod.Spec.NodeName == "":
		case pod.DeletionTimestamp == nil:
			c.sandboxOf(pod).sync()
		case !c.now.Before(pod.DeletionTimestamp.Time):
			c.removePod(pod)
		}
	}
}

// sandboxOf returns the sandbox of a pod that has a node, and makes it if the pod is new there.
func (c *Cluster) sandboxOf(pod *corev1.Pod) *sandbox {
	s := c.sandboxes[pod.UID]
	if s != nil {
		s.hasNews = s.hasNews || pod.Generation != s.pod.Generation
		s.pod = pod
		return s
	}
	s = &sandbox{cluster: c, pod: pod, started: c.now, synced: c.now, hasNews: true}
	for _, spec := range containersOf(pod) {
		s.containers = append(s.containers, &container{program: c.ProgramOf(pod, spec.Name), runsOnce: runsOnce(pod, spec), backoffs: map[Size]backoff{}})
	}
	s.allocateSpec()
	s.cgroup = s.allocated
	c.sandboxes[pod.UID] = s
	return s
}

// sync is one pass of the kubelet over a pod. The kills come first, because they have happened since the last pass.
func (s *sandbox) sync() {
	now := s.cluster.now
	s.useCPU(now.Sub(s.synced))
	s.synced = now
	for _, c := range s.containers {
		s.hasNews = s.hasNews || (c.isFresh && !c.isDone)
		c.isFresh = false
		s.killIfShort(c)
	}
	if s.generation != s.pod.Generation {
		s.allocate()
	}
	s.resizeRunningContainers()
	s.startContainers()

	isReady := !slices.ContainsFunc(s.containers, func(c *container) bool { return !c.isReady(now) })
	if isReady && !s.isReady {
		s.cluster.record(Record{Kind: BecameReady, Pod: s.pod, Text: fmt.Sprintf("the pod %s is ready", s.pod.Name)})
	}
	if s.hasNews || isReady != s.isReady {
		s.isReady, s.hasNews = isReady, false
		s.pod = modify(s.cluster, s.pod, s.writeStatus)
	}
}

func (s *sandbox) useCPU(elapsed time.Duration) {
	for _, c := range s.containers {
		if c.run == nil {
			continue
		}
		used := min(c.program.CPU, orUnlimited(c.run.size.CPULimit), orUnlimited(s.cgroup.CPULimit))
		c.run.cpuSeconds += float64(used) / 1000 * elapsed.Seconds()
		if used < c.program.CPU {
			c.run.throttledSeconds += elapsed.Seconds()
		}
	}
}

func orUnlimited(limit int64) int64 { return cmp.Or(limit, math.MaxInt64) }

// memoryFor returns the most that a running container can use: its own limit, or what the others leave of the pod's. One that does
// not fit into the pod's by itself does not count, since the kernel kills that first.
func (s *sandbox) memoryFor(c *container) int64 {
	left := orUnlimited(s.cgroup.MemoryLimit)
	for _, other := range s.containers {
		if other != c && other.memoryInUse() < orUnlimited(s.cgroup.MemoryLimit) {
			left -= other.memoryInUse()
		}
	}
	return min(left, orUnlimited(c.run.size.MemoryLimit))
}

func (s *sandbox) killIfShort(c *container) {
	if c.run == nil || s.cluster.now.Sub(c.run.started) < c.program.Lasts {
		return
	}
	limit := s.memoryFor(c)
	if c.program.Memory <= limit {
		return
	}
	text := fmt.Sprintf("the container %s of the pod %s is OOM-killed at %dMi", c.spec.Name, s.pod.Name, limit/Mi)
	if limit < c.run.size.MemoryLimit {
		text += ", as the pod's cgroup has not followed its resize"
	}
	s.cluster.record(Record{Kind: Killed, Pod: s.pod, Container: c.spec.Name, Limit: limit, Text: text})
	c.stop("OOMKilled", 137, s.cluster.now)
	s.hasNews = true
}

// allocate accepts all of a pod's resizes or none.
func (s *sandbox) allocate() {
	pending := s.findObstacle()
	s.hasNews = s.hasNews || pending != s.pending
	s.pending = pending
	if pending != (obstacle{}) {
		return
	}
	s.allocateSpec()
	s.hasNews = true
}

func (s *sandbox) allocateSpec() {
	for i, spec := range containersOf(s.pod) {
		s.containers[i].allocate(spec)
	}
	s.generation, s.allocated = s.pod.Generation, wholeSizeOf(s.pod)
}

// wholeSizeOf returns the size in the spec of a pod. It has a limit only if all containers have one.
func wholeSizeOf(pod *corev1.Pod) Size {
	var options podresource.PodResourcesOptions
	whole := SizeOf(corev1.ResourceRequirements{Requests: podresource.PodRequests(pod, options), Limits: podresource.PodLimits(pod, options)})
	for _, container := range containersOf(pod) {
		size := SizeOf(container.Resources)
		if size.CPULimit == 0 {
			whole.CPULimit = 0
		}
		if size.MemoryLimit == 0 {
			whole.MemoryLimit = 0
		}
	}
	return whole
}

func (s *sandbox) findObstacle() obstacle {
	kubelet := s.cluster.Kubelet
	for i, spec := range containersOf(s.pod) {
		has, wants := s.containers[i].size, SizeOf(spec.Resources)
		if kubelet.HasSwap && s.pod.Status.QOSClass == corev1.PodQOSBurstable && !wants.hasMemoryOf(has) {
			return obstacle{corev1.PodReasonInfeasible, "In-place resize of containers with swap is not supported"}
		}
		if kubelet.PinsCPUs && s.pod.Status.QOSClass == corev1.PodQOSGuaranteed && !wants.hasCPUOf(has) {
			return obstacle{corev1.PodReasonInfeasible, `Resize is infeasible for Guaranteed Pods alongside CPU Manager policy "static"`}
		}
	}
	if lack := s.findLackOfRoom(wholeSizeOf(s.pod)); lack != (obstacle{}) {
		return lack
	}
	isResize := wholeSizeOf(s.pod) != s.allocated
	if reason := kubelet.refusal(s.pod); isResize && reason != "" && reason != corev1.PodReasonError {
		return obstacle{reason, "the kubelet refuses it"}
	}
	return obstacle{}
}

func (s *sandbox) findLackOfRoom(wants Size) obstacle {
	var used Size
	for _, other := range s.cluster.sandboxes {
		if other != s && other.pod.Spec.NodeName == s.pod.Spec.NodeName {
			used.CPURequest += other.allocated.CPURequest
			used.MemoryRequest += other.allocated.MemoryRequest
		}
	}
	node := Get[*corev1.Node](s.cluster, "", s.pod.Spec.NodeName).Status.Allocatable
	check := func(name corev1.ResourceName, has, requested, used, capacity int64) obstacle {
		switch {
		case requested <= has || requested+used <= capacity:
			return obstacle{}
		case requested > capacity:
			return obstacle{corev1.PodReasonInfeasible, fmt.Sprintf("Node didn't have enough capacity: %s, requested: %d, capacity: %d", name, requested, capacity)}
		default:
			return obstacle{
				corev1.PodReasonDeferred,
				fmt.Sprintf("Node didn't have enough resource: %s, requested: %d, used: %d, capacity: %d", name, requested, used, capacity),
			}
		}
	}
	return cmp.Or(
		check(corev1.ResourceMemory, s.allocated.MemoryRequest, wants.MemoryRequest, used.MemoryRequest, node.Memory().Value()),
		check(corev1.ResourceCPU, s.allocated.CPURequest, wants.CPURequest, used.CPURequest, node.Cpu().MilliValue()))
}

// resizeRunningContainers gives them what is allocated. Only this brings the pod's cgroup up to date on a kubelet without the fix, and
// only in the resource that is resized (kubernetes/kubernetes#138760).
func (s *sandbox) resizeRunningContainers() {
	failure := s.findFailure()
	s.hasNews = s.hasNews || failure != s.failure
	s.failure = failure
	if failure != (obstacle{}) {
		return
	}
	if s.cluster.Kubelet.HasCgroupFix {
		s.cgroup = s.allocated
	}
	for _, c := range s.containers {
		if !c.isResizing() {
			continue
		}
		s.hasNews = true
		if !c.run.size.hasMemoryOf(c.size) {
			s.cgroup.MemoryLimit = s.allocated.MemoryLimit
		}
		if !c.run.size.hasCPUOf(c.size) {
			s.cgroup.CPULimit = s.allocated.CPULimit
		}
		if !c.restartsToResize() {
			c.run.resources, c.run.size = c.spec.Resources, c.size
			continue
		}
		text := fmt.Sprintf("the container %s of the pod %s restarts for its resize", c.spec.Name, s.pod.Name)
		s.cluster.record(Record{Kind: Restarted, Pod: s.pod, Container: c.spec.Name, Text: text})
		c.stop("Completed", 0, s.cluster.now)
		c.start("run"+s.cluster.store.next(), s.cluster.now)
	}
}

// findFailure returns why the running containers cannot get what is allocated.
func (s *sandbox) findFailure() obstacle {
	for _, c := range s.containers {
		if !c.isResizing() {
			continue
		}
		lowersLimit := c.size.MemoryLimit < c.run.size.MemoryLimit && !c.restartsToResize()
		switch {
		case s.cluster.Kubelet.refusal(s.pod) == corev1.PodReasonError:
			return obstacle{corev1.PodReasonError, "the container runtime has failed"}
		case lowersLimit && s.cluster.now.Sub(c.run.started) < firstMeasurement:
			return obstacle{corev1.PodReasonError, fmt.Sprintf("cannot decrease memory limits: missing container %q memory usage", c.spec.Name)}
		case lowersLimit && c.size.MemoryLimit <= c.memoryInUse():
			return obstacle{corev1.PodReasonError, fmt.Sprintf("cannot decrease memory limits: attempting to set container %q memory limit (%d) below current usage (%d)",
				c.spec.Name, c.size.MemoryLimit, c.memoryInUse())}
		}
	}
	return obstacle{}
}

// startContainers starts those that are due. An init container ends at once, unless it lacks memory.
func (s *sandbox) startContainers() {
	now := s.cluster.now
	for _, c := range s.containers {
		if c.isDone {
			continue
		}
		if c.run == nil && !c.isFresh && c.leaveBackoff(now) {
			c.start("run"+s.cluster.store.next(), now)
			s.killIfShort(c)
			s.hasNews = true
		}
		if !c.runsOnce {
			continue
		}
		if c.run == nil || c.program.Memory > s.memoryFor(c) {
			return
		}
		c.stop("Completed", 0, now)
		c.isDone, s.hasNews = true, true
	}
}

func (s *sandbox) writeStatus(pod *corev1.Pod) {
	status := &pod.Status
	status.Phase, status.ObservedGeneration, status.StartTime = corev1.PodRunning, pod.Generation, new(metav1.NewTime(s.started))
	status.InitContainerStatuses, status.ContainerStatuses = nil, nil
	for i, c := range s.containers {
		if c.runsOnce && !c.isDone {
			status.Phase = corev1.PodPending
		}
		if i < len(pod.Spec.InitContainers) {
			status.InitContainerStatuses = append(status.InitContainerStatuses, c.status(s.cluster.now))
		} else {
			status.ContainerStatuses = append(status.ContainerStatuses, c.status(s.cluster.now))
		}
	}
	ready := corev1.PodCondition{Type: corev1.PodReady, Status: corev1.ConditionFalse}
	if s.isReady {
		ready.Status = corev1.ConditionTrue
	}
	s.cluster.setCondition(pod, ready)
	s.writeObstacle(pod, corev1.PodResizePending, s.pending)
	s.writeObstacle(pod, corev1.PodResizeInProgress, s.failure)
}

func (s *sandbox) writeObstacle(pod *corev1.Pod, kind corev1.PodConditionType, why obstacle) {
	if why == (obstacle{}) {
		pod.Status.Conditions = slices.DeleteFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool { return c.Type == kind })
		return
	}
	if old := conditionOf(pod, kind); old == nil || old.Reason != why.reason {
		s.cluster.Narrate("the kubelet does not resize the pod %s (%s): %s", pod.Name, why.reason, why.message)
	}
	s.cluster.setCondition(pod, corev1.PodCondition{Type: kind, Status: corev1.ConditionTrue, Reason: why.reason, Message: why.message, ObservedGeneration: pod.Generation})
}

// CanResize reports whether the kubelet would allocate the spec of a pod at once. The pod is a stored one with other resources.
func (c *Cluster) CanResize(resized *corev1.Pod) bool {
	s := c.sandboxes[resized.UID]
	if s == nil {
		return false
	}
	stored := s.pod
	s.pod = resized
	defer func() { s.pod = stored }()
	return s.findObstacle() == obstacle{}
}

// CgroupOf returns the limits that are in force for a whole pod. They are 0 for a pod that has not started.
func (c *Cluster) CgroupOf(pod *corev1.Pod) (cpuLimit, memoryLimit int64) {
	if s := c.sandboxes[pod.UID]; s != nil {
		return s.cgroup.CPULimit, s.cgroup.MemoryLimit
	}
	return 0, 0
}
