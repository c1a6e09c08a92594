package pods

import (
	"maps"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/version"

	"github.com/tidemark-project/tidemark/internal/kube"
)

// Cgroups tracks pods whose cgroup may have a lower memory limit than their spec. Such a cgroup is called stale. An informer calls Observe
// for every change of a pod, and the agent asks Stale for the result.
//
// Some kubelets update a pod's cgroup only when they resize a running container, and report success either way
// (kubernetes/kubernetes#138760). A container that was raised while it was down is then OOM-killed at the old limit again. The agent
// repairs that with a nudge: it adds a few KiB to the limit while a container runs.
//
// The agent cannot read the cgroup, so every raise counts as stale until there is proof. A status of "running" at the time of the patch is
// no proof, because the status lags the node by seconds. The proof is that the limit in the status changes within one run of a container.
// For example:
//  1. The spec goes from 1Gi to 2Gi while the container is down. The pod enters the map stale, with 1Gi as the limit in force.
//  2. The container starts, and its status says 2Gi. That proves nothing, so the entry stays.
//  3. The agent nudges it, and the status changes to 2Gi plus 4Ki in the same run. Now 2Gi is in force, and the entry is deleted.
type Cgroups struct {
	mu          sync.Mutex
	stale       map[types.UID]Cgroup
	generations map[types.UID]int64 // the metadata.generation of each pod when it was last observed
}

// Cgroup is what is known about a pod whose cgroup may be stale.
type Cgroup struct {
	Version string           // the pod's resourceVersion when it was last observed
	Limits  map[string]int64 // the memory limits that are known to be in force, by container
	Since   time.Time        // when the cgroup was found to be stale
	// Restarts is the sum of the restarts of all containers at the resize. Only the kill of a later run shows that the new limit is not in
	// force.
	Restarts int32
	// hasExtraRun says that Restarts has been raised to allow one more run, because a container died during the resize. That is done once.
	hasExtraRun bool
	Nudges      int       // how many nudges the agent has made for the present limit
	Nudged      time.Time // the time of the last nudge
	// IsGuessed says that the pod was resized before the agent watched it, so the limit may well be in force.
	IsGuessed bool
}

// NewCgroups returns an empty tracker.
func NewCgroups() *Cgroups {
	return &Cgroups{stale: map[types.UID]Cgroup{}, generations: map[types.UID]int64{}}
}

// Observe records a change of a pod. old is nil for a new pod, and pod is nil for one that is gone.
func (g *Cgroups) Observe(old, pod *corev1.Pod, now time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if pod != nil {
		g.generations[pod.UID] = pod.Generation
	}
	if old != nil && pod != nil && old.UID == pod.UID {
		g.updateLocked(old, pod, now)
		return
	}
	if old != nil {
		delete(g.stale, old.UID)
		delete(g.generations, old.UID)
	}
	if pod != nil {
		g.addLocked(pod, now)
	}
}

// addLocked guesses whether the cgroup of a pod is stale although its history is unknown, as after a restart of the agent. g.mu must be
// held.
//
// A container is suspect if the agent has resized it while the pod had a node, and its present run did not begin before that resize. Its
// limit in force is then recorded as 0, which stands for unknown.
func (g *Cgroups) addLocked(pod *corev1.Pod, now time.Time) {
	if !WasResizedByAgent(pod, Memory) || pod.Spec.NodeName == "" {
		return
	}
	limits, isStale := memoryLimits(pod), false
	for name := range limits {
		resized, _ := lastResizes(pod, name)
		if resized.IsZero() || wasPendingAt(pod, resized) {
			continue
		}
		if running := kube.StatusOf(pod, name).State.Running; running != nil && running.StartedAt.Add(time.Second).Before(resized) {
			// This container was running at the agent's last resize. The other containers still need their own check: a pod records
			// one time for all of the agent's resizes, and the last may have changed only one container.
			continue
		}
		limits[name], isStale = 0, true
	}
	if isStale {
		g.stale[pod.UID] = Cgroup{Version: pod.ResourceVersion, Limits: limits, Since: now, Restarts: CountRestarts(pod), IsGuessed: true}
	}
}

// wasPendingAt reports whether a pod was waiting for a node at a time. After a resize at such a time, its cgroup is created with the new
// size.
func wasPendingAt(pod *corev1.Pod, t time.Time) bool {
	start := pod.Status.StartTime
	return start != nil && t.After(pod.CreationTimestamp.Time) && !t.After(start.Time)
}

// updateLocked decides after an update of a pod whether its cgroup has become stale, or has been repaired. g.mu must be held.
//
// It keeps the limits that are known to be in force, which at first are those from before the update. They advance only when the kubelet
// has resized a running container. The cgroup is stale as long as a limit in the spec is above them.
func (g *Cgroups) updateLocked(old, pod *corev1.Pod, now time.Time) {
	state, ok := g.stale[pod.UID]
	if !ok && old.Spec.NodeName == "" {
		return
	}
	if !ok {
		state = Cgroup{Limits: memoryLimits(old), Since: now, Restarts: CountRestarts(pod)}
	}
	state.Version = pod.ResourceVersion
	// Nudges must not count as a new limit. SizeOf recognizes and removes them only if the limit was a whole number of mebibytes or
	// megabytes, so allow for them here.
	isSameLimit := func(a, b int64) bool { return max(a-b, b-a) <= kube.MaxNudges*kube.NudgeBytes }
	if !maps.EqualFunc(memoryLimits(old), memoryLimits(pod), isSameLimit) {
		state.Nudges = 0 // The new limit may be the one that helps, so it must not wait because an earlier one has used up the nudges.
	}
	if resizedWhileRunning(old, pod) {
		state.Limits = maps.Clone(state.Limits) // Earlier results of Stale share the map.
		for name := range state.Limits {
			state.Limits[name] = kube.WithoutNudges(GrantedLimit(kube.StatusOf(pod, name)))
		}
	}
	// The container ended while it was being resized, so the new limit may be in force. Allow one more run to find out, which is cheaper
	// than replacing the pod.
	if !state.hasExtraRun && diedDuringResize(old, pod) {
		state.hasExtraRun = CountRestarts(pod) > state.Restarts
		state.Restarts = CountRestarts(pod)
	}
	delete(g.stale, pod.UID)
	for name, limit := range memoryLimits(pod) {
		if inForce, ok := state.Limits[name]; ok && limit > inForce {
			g.stale[pod.UID] = state
		}
	}
}

// CountNudge records that the agent has nudged a container of a pod.
func (g *Cgroups) CountNudge(pod *corev1.Pod, now time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if state, ok := g.stale[pod.UID]; ok {
		state.Nudges++
		state.Nudged = now
		g.stale[pod.UID] = state
	}
}

// Stale returns the cgroups of those pods whose limit may not be in force.
//
// A pod that was read from the API server may have a resize that the informer has not seen yet. If that pod is not ready, it counts as
// stale until the informer has caught up. Otherwise its raise would be reported as applied only because the watch lags.
func (g *Cgroups) Stale(pods []corev1.Pod, now time.Time) map[types.UID]Cgroup {
	g.mu.Lock()
	defer g.mu.Unlock()
	found := map[types.UID]Cgroup{}
	for i := range pods {
		pod := &pods[i]
		observed, isWatched := g.generations[pod.UID]
		if state, ok := g.stale[pod.UID]; ok {
			found[pod.UID] = state
		} else if isWatched && observed < pod.Generation && kube.Condition(pod, corev1.PodReady) == nil {
			found[pod.UID] = Cgroup{Since: now}
		}
	}
	return found
}

// memoryLimits returns the limit of each container, or nil if one has none: then the pod's cgroup has none either.
func memoryLimits(pod *corev1.Pod) map[string]int64 {
	limits := map[string]int64{}
	for _, container := range kube.LongRunning(&pod.Spec) {
		limit := SizeOf(container.Resources)[Memory].Limit
		if limit == 0 {
			return nil
		}
		limits[container.Name] = limit
	}
	return limits
}

// resizedWhileRunning reports whether an update of a pod shows that the kubelet has changed the memory limit of a running container, which
// also updates the pod's cgroup. The container either still runs, or its resize policy has restarted it without an OOM kill.
func resizedWhileRunning(old, pod *corev1.Pod) bool {
	for _, container := range kube.LongRunning(&pod.Spec) {
		before, after := kube.StatusOf(old, container.Name), kube.StatusOf(pod, container.Name)
		if before.State.Running == nil || GrantedLimit(before) == 0 || GrantedLimit(before) == GrantedLimit(after) {
			continue
		}
		isSameRun := after.State.Running != nil && after.RestartCount == before.RestartCount
		if isSameRun || (RestartsFor(container, Memory) && KillTime(after).IsZero()) {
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
			GrantedLimit(before) != GrantedLimit(after)
	})
}

// HasCgroupFix reports whether the kubelet of a node also updates the cgroup of a pod that is down (kubernetes/kubernetes#140387).
// The two patch releases are the earliest whose source is known to have the backport.
func HasCgroupFix(node *corev1.Node) bool {
	kubelet, err := version.ParseGeneric(node.Status.NodeInfo.KubeletVersion)
	if err != nil {
		return false
	}
	switch kubelet.Minor() {
	case 35:
		return kubelet.Patch() >= 11
	case 36:
		return kubelet.Patch() >= 7
	default:
		return kubelet.AtLeast(version.MajorMinor(1, 37))
	}
}
