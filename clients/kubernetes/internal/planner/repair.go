package planner

import (
	"cmp"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
)

// This file is the planner's workaround for kubelets that do not update the cgroup of a pod whose container is down. It goes, with
// pods.Cgroups, when no supported version of Kubernetes lacks the fix. See pods.HasCgroupFix.

// nudgeRoom is the most that nudges add to a container.
const nudgeRoom = kube.MaxNudges * kube.NudgeBytes

// repairer helps a pod that is still killed with less memory than it was given.
type repairer struct {
	*facts

	gate      *gate
	explainer *explainer
}

// needsRepair reports whether a pod's memory limit may not be in force, and the container runs or dies for lack of memory.
func (r *repairer) needsRepair(pod *replica) bool {
	if _, isStale := r.staleCgroup(pod); !isStale {
		return false
	}
	if !pod.IsRunning() {
		return !pod.KillTime().IsZero()
	}
	wouldRestart := pod.IsReady() && pods.RestartsFor(pod.Container, pods.Memory)
	return !pod.IsResizing() && !wouldRestart
}

func (r *repairer) repairCgroup() *Action { return r.firstAction(r.repair) }

// repair takes the next step to bring a memory limit into force. In order of preference, it nudges the container while it runs,
// nudges a running container beside it, or replaces the pod.
func (r *repairer) repair(pod *replica) *Action {
	cgroup, _ := r.staleCgroup(pod)
	if !r.needsRepair(pod) {
		return nil
	}
	isUnderWay := pod.IsResizing() && pod.Obstacle() == nil
	if cgroup.Version != pod.ResourceVersion || isUnderWay {
		return nil // The next event of the pod tells more.
	}
	mayNudge := !pod.IsResizing() && cgroup.Nudges < kube.MaxNudges
	if running := pod.ContainerStatus.State.Running; running != nil {
		// Earlier runs may have used up the nudges by dying at once. One that lasts is the chance that they did not give.
		isNewChance := r.since(running.StartedAt.Time) >= PollInterval && cgroup.Nudged.Before(running.StartedAt.Time)
		hasSurvived := min(r.since(running.StartedAt.Time), r.since(cgroup.Nudged)) > BlockedInterval
		failure := r.note.ResizeFailure()
		isRefused := failure != nil && failure.IsOn(pod.Spec.NodeName) && pods.SizeOf(failure.Size)[pods.Memory].Request > 0
		if mayNudge || ((isNewChance || hasSurvived) && !isRefused) {
			return r.nudge(pod, pod.Container)
		}
		r.revisitAfter(PollInterval)
		return nil
	}
	if pods.CountRestarts(pod.Pod) <= cgroup.Restarts {
		// Its next run may show that the limit is in force, or can be nudged. The resize has started that run, unless it was made before
		// the agent watched. The kubelet keeps a backoff for each size, so a nudge then starts one.
		if cgroup.IsGuessed && cgroup.Nudges == 0 && mayNudge {
			return r.nudge(pod, pod.Container)
		}
		return nil
	}
	for _, other := range kube.LongRunning(&pod.Spec) {
		canBeNudged := kube.StatusOf(pod.Pod, other.Name).State.Running != nil && !pods.RestartsFor(other, pods.Memory)
		if !mayNudge || !canBeNudged {
			continue
		}
		if action := r.nudge(pod, other, pod.Container); action != nil { // The second ends its backoff.
			return action
		}
	}
	writes, why := r.replace(pod)
	if why == "" {
		return write(Replaced, PollInterval, "replaced the pod "+pod.Name+", which was down, as its resize did not take", writes...)
	}
	r.found.addObstacle("it is not replaced: " + why)
	r.revisitAfter(BlockedInterval)
	return nil
}

// nudge changes the memory limit of some containers by a few pages, or returns nil if there is no room for that or a policy refuses it.
func (r *repairer) nudge(pod *replica, containers ...*corev1.Container) *Action {
	action := write(Nudged, PollInterval, "changed the memory limit of the pod "+pod.Name+" by a few Ki, as its kubelet has not applied the last resize")
	for _, container := range containers {
		gets, limit := container.Resources.DeepCopy(), pods.Memory.In(container.Resources.Limits)
		gets.Limits[corev1.ResourceMemory] = *pods.Memory.Quantity(kube.Nudge(limit))
		if pods.Memory.In(gets.Requests) == limit { // The pod's QoS class may depend on that.
			if r.account().HasLessThan(pod.Replica, pods.Memory, nudgeRoom*int64(min(len(r.pods), kube.MaxNudges))) { // The ledger leaves out their nudges.
				r.revisitAfter(BlockedInterval)
				return nil
			}
			gets.Requests[corev1.ResourceMemory] = gets.Limits[corev1.ResourceMemory]
		}
		action.Writes = append(action.Writes, ResizePod{pod.Pod, container.Name, *gets})
	}
	if why := r.whyNudgeIsRefused(action); why != "" {
		r.found.addObstacle("no new pod would be admitted with a few Ki more (" + why + ")")
		return nil
	}
	return r.unlessRejected(action)
}

// replace asks the gate to evict a pod that is down, if a new pod is what it takes.
func (r *repairer) replace(pod *replica) (writes []Write, whyNot string) {
	switch {
	case pod.Obstacle() != nil && pod.Obstacle().Reason == corev1.PodReasonDeferred:
		return nil, "its resize only waits for room on its node"
	case r.Main == "" || kube.StatusOf(pod.Pod, r.Main).State.Running != nil:
		return nil, "its main container is not down"
	case r.nextSize()[pods.Memory].Capacity() < pod.Size[pods.Memory].Capacity() && !IsHeld(r.Recommendation):
		return nil, "a new pod would not get its size"
	default:
		return r.gate.evict(eviction{pod: pod})
	}
}

// awaitCgroups waits until the memory limits of all pods are in force.
func (r *repairer) awaitCgroups() *Action {
	for _, pod := range r.pods {
		cgroup, isStale := r.staleCgroup(pod)
		if !isStale {
			continue
		}
		action := wait(r.pollSince(cgroup.Since), "the pod %s was resized while it was down, and the new memory limit is not in force yet", pod.Name)
		// A container that dies at once with a part of its target may never prove that limit. What it needs then is the rest.
		if pod.constraint != nil {
			action.Reason += "; " + r.explainer.explain(pod, pod.constraint).Reason
			action.Delay = min(action.Delay, DownInterval)
		}
		return action
	}
	return nil
}

// replaceKilledInit evicts a pod that does not start because a follower is OOM-killed, once its successor would give that more.
func (r *repairer) replaceKilledInit() *Action {
	if !r.note.IsStored() {
		return nil
	}
	return r.firstAction(func(pod *replica) *Action {
		init := r.findKilledFollower(pod)
		if init == nil || pods.SizeOf(init.Resources)[pods.Memory].Limit >= r.nextSize()[pods.Memory].Limit {
			return nil
		}
		writes, whyNot := r.gate.evict(eviction{pod: pod})
		if whyNot != "" {
			r.found.addObstacle("it is not replaced: " + whyNot)
			r.revisitAfter(DownInterval)
			return nil
		}
		return write(Replaced, PollInterval, "replaced the pod "+pod.Name+", whose init container "+init.Name+" was OOM-killed", writes...)
	})
}

// staleCgroup reports whether the agent has raised the container's memory limit in a pod, and that is not known to be in force.
func (fs *facts) staleCgroup(pod *replica) (pods.Cgroup, bool) {
	cgroup, ok := fs.Cgroups[pod.UID]
	if !ok || !pod.IsOwnResize() {
		return cgroup, false
	}
	latest := cmp.Or(fs.PodRecommendations[fs.Container], fs.Recommendation) // A change goes on with the one that began it.
	if kube.WithoutNudges(latest.GetConfirmedKillMemoryBytes()) == pod.Size[pods.Memory].Limit {
		return cgroup, false // The source has read the cgroup: the raise has taken, and was too small.
	}
	if running := pod.ContainerStatus.State.Running; running != nil && pod.IsReady() && pods.RestartsFor(pod.Container, pods.Memory) {
		// Only a restart could prove its limit. So that counts as in force for as long as the container keeps running.
		if fs.since(running.StartedAt.Time) > 5*PollInterval {
			return cgroup, false
		}
	}
	return cgroup, pod.Size[pods.Memory].Limit > cgroup.Limits[fs.Container]
}

// withNudges returns what a raise comes to if it has to be repaired, so that the raise keeps the room for its own repair. The other
// replicas leave that room too, also one that has given way and whose kubelet cannot lower its limit.
func (ft *fitter) withNudges(pod *replica, r pods.Resource, amount pods.Amount) pods.Amount {
	if r != pods.Memory || amount.Limit <= min(pod.Granted[r].Limit, pod.Size[r].Limit) || ft.findPod(ft.mayNeedRepair) == nil {
		return amount
	}
	if amount.IsGuaranteed() {
		amount.Request += nudgeRoom
	}
	amount.Limit += nudgeRoom
	return amount
}

// mayNeedRepair reports whether a resize may find the container down, and not reach the pod's cgroup.
func (ft *fitter) mayNeedRepair(pod *replica) bool {
	if !ft.looksAfterPods() || !ft.isShort(pod) || pods.HasCgroupFix(ft.ledger().NodeOf(pod.Replica)) {
		return false
	}
	_, isStale := ft.staleCgroup(pod)
	running := pod.ContainerStatus.State.Running
	return isStale || running == nil || ft.since(running.StartedAt.Time) < restartTime
}
