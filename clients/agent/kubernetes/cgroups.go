package kubernetes

import (
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tidemark-project/tidemark/internal/kube"
)

// cgroups tracks pods whose cgroup may have a lower memory limit than their spec.
//
// Some kubelets update a pod's cgroup only when they resize a running container, and report success either way
// (kubernetes/kubernetes#138760). A status of "running" at the time of the patch proves nothing, as it lags the node by seconds.
// The proof is that the memory limit in the status changes within one run of a container.
type cgroups struct {
	mu    sync.Mutex
	stale map[types.UID]*cgroup
}

type cgroup struct {
	version  string           // of the pod when it was last observed
	limits   map[string]int64 // in force, by container
	since    time.Time
	restarts int32 // of all containers; only the kill of a later run shows that the resize did not take
	extraRun bool  // restarts has been moved on by a run
	nudges   int
	nudged   time.Time
}

// add judges a pod whose history is unknown, as after a restart of the agent.
func (g *cgroups) add(pod *corev1.Pod) {
	if !hasOwnMemory(pod) {
		return
	}
	limits := memoryLimits(pod)
	isStale := false
	for name := range limits {
		own, _ := lastResizes(pod, name)
		if own.IsZero() {
			continue
		}
		if running := kube.StatusOf(pod, name).State.Running; running != nil && running.StartedAt.Add(time.Second).Before(own) {
			return
		}
		limits[name], isStale = 0, true
	}
	if isStale && pod.Spec.NodeName != "" {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.stale[pod.UID] = &cgroup{version: pod.ResourceVersion, limits: limits, since: time.Now(), restarts: -1}
	}
}

func (g *cgroups) update(old, pod *corev1.Pod) {
	if old.UID != pod.UID {
		g.remove(old)
		g.add(pod)
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	state := g.stale[pod.UID]
	if state == nil {
		if old.Spec.NodeName == "" {
			return
		}
		state = &cgroup{limits: memoryLimits(old), since: time.Now(), restarts: countRestarts(pod)}
	}
	state.version = pod.ResourceVersion
	if resizedWhileRunning(old, pod) {
		for name := range state.limits {
			state.limits[name] = kube.WithoutNudges(grantedLimit(kube.StatusOf(pod, name)))
		}
	}
	if !state.extraRun && diedDuringResize(old, pod) { // it may have taken, and one more run is cheaper than a new pod
		state.extraRun = countRestarts(pod) > state.restarts
		state.restarts = countRestarts(pod)
	}
	delete(g.stale, pod.UID)
	for name, limit := range memoryLimits(pod) {
		if inForce, ok := state.limits[name]; ok && limit > inForce {
			g.stale[pod.UID] = state
		}
	}
}

func (g *cgroups) remove(pod *corev1.Pod) {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.stale, pod.UID)
}

func (g *cgroups) countNudge(pod *corev1.Pod) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if state := g.stale[pod.UID]; state != nil {
		state.nudges++
		state.nudged = time.Now()
	}
}

// staleCgroup reports whether the agent has raised the container's memory limit in a pod, and that is not known to be in force.
func (c *change) staleCgroup(pod *corev1.Pod) (cgroup, bool) {
	if c.controller == nil || !c.isOwnResize(pod) {
		return cgroup{}, false
	}
	g := &c.controller.cgroups
	g.mu.Lock()
	defer g.mu.Unlock()
	state := g.stale[pod.UID]
	if state == nil {
		return cgroup{}, false
	}
	return *state, limitsOf(c.resourcesOf(pod)).GetMemoryBytes() > state.limits[c.container]
}

// memoryLimits returns the limit of each container, or nil if one has none: then the pod's cgroup has none either.
func memoryLimits(pod *corev1.Pod) map[string]int64 {
	limits := map[string]int64{}
	for _, container := range kube.LongRunning(&pod.Spec) {
		limit := limitsOf(container.Resources).GetMemoryBytes()
		if limit == 0 {
			return nil
		}
		limits[container.Name] = limit
	}
	return limits
}

func resizedWhileRunning(old, pod *corev1.Pod) bool {
	for _, container := range kube.LongRunning(&pod.Spec) {
		before, after := kube.StatusOf(old, container.Name), kube.StatusOf(pod, container.Name)
		if before.State.Running == nil || grantedLimit(before) == 0 || grantedLimit(before) == grantedLimit(after) {
			continue
		}
		isSameRun := after.State.Running != nil && after.RestartCount == before.RestartCount
		if isSameRun || restartsForMemory(container) && killTime(after).IsZero() {
			return true
		}
	}
	return false
}

// diedDuringResize reports whether one update of a pod shows both the end of a run and another limit.
func diedDuringResize(old, pod *corev1.Pod) bool {
	return slices.ContainsFunc(kube.LongRunning(&pod.Spec), func(container *corev1.Container) bool {
		before, after := kube.StatusOf(old, container.Name), kube.StatusOf(pod, container.Name)
		return before.State.Running != nil && after.State.Running == nil && after.RestartCount == before.RestartCount &&
			grantedLimit(before) != grantedLimit(after)
	})
}

func grantedLimit(status corev1.ContainerStatus) int64 {
	if status.Resources == nil {
		return 0
	}
	return status.Resources.Limits.Memory().Value()
}

func restartsForMemory(container *corev1.Container) bool {
	for _, policy := range container.ResizePolicy {
		if policy.ResourceName == corev1.ResourceMemory {
			return policy.RestartPolicy == corev1.RestartContainer
		}
	}
	return false
}

func countRestarts(pod *corev1.Pod) int32 {
	var restarts int32
	for _, container := range kube.LongRunning(&pod.Spec) {
		restarts += kube.StatusOf(pod, container.Name).RestartCount
	}
	return restarts
}
