package planner

import (
	"cmp"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
)

// This file works around a bug of some kubelets. If a container is down while its memory limit is raised, they report success but do not
// update the pod's cgroup. The cgroup is then called stale. For example, a container is OOM-killed at 1Gi, is raised to 2Gi during its
// backoff, and is killed at 1Gi again.
//
// Any further resize of memory repairs the cgroup, provided that some container of the pod runs at that moment. The agent therefore adds
// 4Ki to the limit, which is called a nudge. The parts work together as follows:
//  1. Before a raise, withNudges makes sure that there is room for later nudges.
//  2. After the raise, staleCgroup says whether the new limit may not be in force. It relies on pods.Cgroups, which watches the pods.
//  3. repair nudges the pod. If that is not possible, it replaces the pod.
//  4. awaitCgroups keeps the change from counting as applied until no cgroup is stale.
//
// The workaround can be deleted, together with pods.Cgroups, when all supported versions of Kubernetes have the fix. pods.HasCgroupFix
// lists the versions that have it.

// nudgeRoom is the most memory that all nudges together add to a container.
const nudgeRoom = kube.MaxNudges * kube.NudgeBytes

// repairer helps a pod that is still OOM-killed at its old limit, although the agent has raised the service's memory.
type repairer struct {
	*facts

	evictionChecker *evictionChecker
	explainer       *explainer
}

// needsRepair reports whether a pod's memory limit may not be in force, and a repair can help. That is so if the container is down after an
// OOM kill, or if it runs and can be nudged now without restarting a ready pod.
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

// repair takes the next step to bring a memory limit into force. It returns nil if it has to wait. There are four cases:
//  1. The container runs: nudge it.
//  2. It is down, and has not run since the resize: wait for its next run.
//  3. It has been killed again, and another container of the pod runs: nudge both.
//  4. Otherwise replace the pod.
//
// cgroup is what the agent has observed of the pod. Its Restarts is the pod's number of restarts at the resize, Nudges counts the nudges
// since then, and Nudged is the time of the last one.
func (r *repairer) repair(pod *replica) *Action {
	cgroup, _ := r.staleCgroup(pod)
	if !r.needsRepair(pod) {
		return nil
	}
	isUnderWay := pod.IsResizing() && pod.ResizeObstacle() == nil
	if cgroup.Version != pod.ResourceVersion || isUnderWay {
		return nil // The state of the cgroup is out of date or about to change. Wait for the next update of the pod.
	}
	mayNudge := !pod.IsResizing() && cgroup.Nudges < kube.MaxNudges
	if running := pod.ContainerStatus.State.Running; running != nil {
		// Normally a pod gets at most MaxNudges. They may all have been spent on runs that died at once, so there are two exceptions:
		//   - isNewChance: the present run has lasted a moment, and has had no nudge yet.
		//   - hasSurvived: the container has kept running for long since the last nudge.
		// Neither applies if this node has recently refused a resize of memory. The note, the agent's annotation on the workload, records
		// that.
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
		// The container has not run since the resize. Its next run may show that the limit is in force, or can be nudged. A resize normally
		// starts that run, because the kubelet keeps a separate backoff for each size. If the resize was made before the agent watched the
		// pod, a nudge starts the run instead.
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
		// Nudging the running container repairs the cgroup. Nudging the one that is down ends its backoff.
		if action := r.nudge(pod, other, pod.Container); action != nil {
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

// nudge returns the action that raises the memory limit of some containers by a few Ki. It returns nil if there is no room for that, or if
// an admission policy refuses it.
func (r *repairer) nudge(pod *replica, containers ...*corev1.Container) *Action {
	action := write(Nudged, PollInterval, "changed the memory limit of the pod "+pod.Name+" by a few Ki, as its kubelet has not applied the last resize")
	for _, container := range containers {
		nudged, limit := container.Resources.DeepCopy(), pods.Memory.In(container.Resources.Limits)
		nudged.Limits[corev1.ResourceMemory] = *pods.Memory.Quantity(kube.Nudge(limit))
		if pods.Memory.In(nudged.Requests) == limit { // The request has to stay equal to the limit, as the QoS class may depend on that.
			// Leave room for the nudges of the other replicas too, which may still count as free.
			if r.account().HasLessThan(pod.Replica, pods.Memory, nudgeRoom*int64(min(len(r.pods), kube.MaxNudges))) {
				r.revisitAfter(BlockedInterval)
				return nil
			}
			nudged.Requests[corev1.ResourceMemory] = nudged.Limits[corev1.ResourceMemory]
		}
		action.Writes = append(action.Writes, ResizePod{pod.Pod, container.Name, *nudged})
	}
	if why := r.whyNudgeIsRefused(action); why != "" {
		r.found.addObstacle("no new pod would be admitted with a few Ki more (" + why + ")")
		return nil
	}
	return r.unlessRejected(action)
}

// replace returns the writes that evict a pod which is down, if a new pod would help and the eviction check allows it. Otherwise it says
// why not.
func (r *repairer) replace(pod *replica) (writes []Write, whyNot string) {
	switch {
	case pod.ResizeObstacle() != nil && pod.ResizeObstacle().Reason == corev1.PodReasonDeferred:
		return nil, "its resize only waits for room on its node"
	case r.Main == "" || kube.StatusOf(pod.Pod, r.Main).State.Running != nil:
		return nil, "its main container is not down"
	// nextSize is the size that the agent's webhook gives to new pods.
	case r.nextSize()[pods.Memory].Capacity() < pod.Size[pods.Memory].Capacity() && !IsHeld(r.Recommendation):
		return nil, "a new pod would not get its size"
	default:
		return r.evictionChecker.evict(eviction{pod: pod})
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
		// The pod has got only a part of its raise. If it still dies at once, it may never run long enough to show that the limit is in
		// force. What it needs then is the rest of the raise, so the message says what prevents that.
		if pod.constraint != nil {
			action.Reason += "; " + r.explainer.explain(pod, pod.constraint).Reason
			action.Delay = min(action.Delay, DownInterval)
		}
		return action
	}
	return nil
}

// replaceKilledInit evicts a pod that does not start because an init container is OOM-killed. It applies only to an init container that
// gets the size of the main container, and only once a new pod would have more memory.
func (r *repairer) replaceKilledInit() *Action {
	// Without the agent's annotation on the workload, a new pod would get the same size.
	if !r.note.IsStored() {
		return nil
	}
	return r.firstAction(func(pod *replica) *Action {
		init := r.findKilledFollower(pod)
		if init == nil || pods.SizeOf(init.Resources)[pods.Memory].Limit >= r.nextSize()[pods.Memory].Limit {
			return nil
		}
		writes, whyNot := r.evictionChecker.evict(eviction{pod: pod})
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
	if !ok || !pod.IsLastResizeByAgent() {
		return cgroup, false
	}
	// During a change, fs.Recommendation may be the older recommendation that began the change.
	latest := cmp.Or(fs.PodRecommendations[fs.Container], fs.Recommendation)
	if kube.WithoutNudges(latest.GetConfirmedKillMemoryBytes()) == pod.Size[pods.Memory].Limit {
		return cgroup, false // A source of metrics has seen the new limit in the cgroup, so the raise is in force and was too small.
	}
	if running := pod.ContainerStatus.State.Running; running != nil && pod.IsReady() && pods.RestartsFor(pod.Container, pods.Memory) {
		// A nudge would restart this container. So its limit counts as in force for as long as it keeps running.
		if fs.since(running.StartedAt.Time) > 5*PollInterval {
			return cgroup, false
		}
	}
	return cgroup, pod.Size[pods.Memory].Limit > cgroup.Limits[fs.Container]
}

// withNudges returns the amount for which a raise of memory has to find room. If any replica may need a repair, that is the raise plus
// nudgeRoom. The addition applies to all replicas. A limit also counts as raised if it is only above the pod's spec: the agent may have
// lowered that spec for another pod, while the kubelet could not lower the limit.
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
	// A repair takes an agent that watches the pods, a recent OOM kill, and a kubelet with the bug.
	if !ft.maintainsPods() || !ft.isShortOfMemory(pod) || pods.HasCgroupFix(ft.ledger().NodeOf(pod.Replica)) {
		return false
	}
	_, isStale := ft.staleCgroup(pod)
	running := pod.ContainerStatus.State.Running
	// A container that has only just restarted may be down again by the time of the resize.
	return isStale || running == nil || ft.since(running.StartedAt.Time) < restartTime
}
