package plan

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
)

// A container that dies at once can only be nudged as it starts, with a pair of nudges. The kubelet keeps a restart backoff for each
// size that a container has had. So the first nudge starts the container with the limit that has been unused for the longest. The
// second is waiting when the kubelet next looks at the container, and brings the limit into force if the container still runs. It
// always sets the same limit, so that it uses up none of those that can give a start.
const (
	// startLimits is how many limits the first nudges take in turn, which makes a round. They are one page apart.
	startLimits = 13
	// restingPages is what the second nudge adds to the size. That is above all start limits, and leaves room to nudge a run that lasts.
	restingPages   = startLimits + 1
	nudgesPerRound = 2 * startLimits
	// longestNudgePause is the kubelet's longest backoff.
	longestNudgePause = 5 * time.Minute
	// nudgeRoom is the most that nudges add to a container.
	nudgeRoom = kube.MaxNudges * kube.NudgeBytes
)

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
// nudges a running container beside it, replaces the pod, or nudges the container as it starts.
func (r *repairer) repair(pod *replica) *Action {
	cgroup, _ := r.staleCgroup(pod)
	if !r.needsRepair(pod) {
		return nil
	}
	isUnderWay := pod.IsResizing() && pod.Obstacle() == nil
	if cgroup.Version != pod.ResourceVersion || isUnderWay {
		return nil // The next event of the pod tells more.
	}
	isDue := cgroup.Nudges < nudgesPerRound || r.restOfPause(pod) <= 0
	mayNudge := !pod.IsResizing() && isDue
	if running := pod.ContainerStatus.State.Running; running != nil {
		// Earlier runs may have used up the nudges by dying at once. One that lasts is the chance that they did not give.
		isNewChance := r.since(running.StartedAt.Time) >= PollInterval && cgroup.Nudged.Before(running.StartedAt.Time)
		hasSurvived := min(r.since(running.StartedAt.Time), r.since(cgroup.Nudged)) > BlockedInterval
		if mayNudge || isNewChance || hasSurvived {
			return r.nudge(pod, pod.Container)
		}
		r.revisitAfter(PollInterval)
		return nil
	}
	if pods.CountRestarts(pod.Pod) <= cgroup.Restarts {
		// Its next run may show that the limit is in force. A new limit starts that run at once, but the resting limit is in backoff.
		if limit := pods.Memory.In(pod.Container.Resources.Limits); limit-kube.WithoutNudges(limit) == restingPages*kube.NudgeBytes {
			return r.nudgeAsItStarts(pod)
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
	r.history.obstacle = "it is not replaced: " + why
	return r.nudgeAsItStarts(pod)
}

// nudgeAsItStarts makes the next nudge of a pair, if that is due.
func (r *repairer) nudgeAsItStarts(pod *replica) *Action {
	if pod.IsResizing() {
		return nil
	}
	// The kubelet looks at a container once a second. The agent adds jitter to this pause, so each pair meets another part of that second.
	pause := r.restOfPause(pod)
	if _, beginsPair := r.nudgedLimit(pod, pod.Container); beginsPair && pause > 0 {
		r.revisitAfter(pause)
		return nil
	}
	return r.nudge(pod, pod.Container)
}

// restOfPause returns how long the next pair of nudges has yet to wait. The backoff of each start limit is ten seconds after one round,
// and doubles with every further round. The pause stays ahead of that, as a pair that comes too early starts nothing.
func (r *repairer) restOfPause(pod *replica) time.Duration {
	cgroup, _ := r.staleCgroup(pod)
	pause := 2 * PollInterval
	for round := 0; round < cgroup.Nudges/nudgesPerRound && pause < longestNudgePause; round++ {
		pause *= 3
	}
	return min(pause, longestNudgePause) - r.since(cgroup.Nudged)
}

// nudgedLimit returns the next memory limit of a container, and whether that begins a pair of nudges. A container that runs, or that
// a nudge has just started, gets more than it has, because a kubelet lowers no limit so soon after a start.
func (r *repairer) nudgedLimit(pod *replica, container *corev1.Container) (nudged int64, beginsPair bool) {
	cgroup, _ := r.staleCgroup(pod)
	limit := pods.Memory.In(container.Resources.Limits)
	size := kube.WithoutNudges(limit)
	resting := size + restingPages*kube.NudgeBytes
	switch {
	case kube.StatusOf(pod.Pod, container.Name).State.Running != nil:
		return kube.Nudge(limit), false
	case kube.WithoutNudges(resting) != size:
		// With an uneven size, nudges pass for a part of it and add up. So they have to be as small as possible.
		return kube.Nudge(limit), cgroup.Nudges%2 == 0
	case size < limit && limit < resting:
		return resting, false
	default:
		pages := 1 + (cgroup.Nudges/2)%startLimits
		return size + int64(pages)*kube.NudgeBytes, true
	}
}

// nudge changes the memory limit of some containers by a few pages, or returns nil if there is no room for that.
func (r *repairer) nudge(pod *replica, containers ...*corev1.Container) *Action {
	action := write(Nudged, PollInterval, "resized the pod "+pod.Name+" again to bring its memory limit into force")
	for _, container := range containers {
		gets, limit := container.Resources.DeepCopy(), pods.Memory.In(container.Resources.Limits)
		nudged, _ := r.nudgedLimit(pod, container)
		gets.Limits[corev1.ResourceMemory] = *pods.Memory.Quantity(nudged)
		if pods.Memory.In(gets.Requests) == limit { // The pod's QoS class may depend on that.
			if r.account().HasLessThan(pod.Replica, pods.Memory, nudgeRoom*int64(min(len(r.pods), kube.MaxNudges))) { // The ledger leaves out their nudges.
				r.revisitAfter(BlockedInterval)
				return nil
			}
			gets.Requests[corev1.ResourceMemory] = gets.Limits[corev1.ResourceMemory]
		}
		action.Writes = append(action.Writes, ResizePod{pod.Pod, container.Name, *gets})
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
	case r.nextSize()[pods.Memory].Capacity() < pod.Size[pods.Memory].Capacity():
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
			r.history.obstacle = "it is not replaced: " + whyNot
			r.revisitAfter(DownInterval)
			return nil
		}
		return write(Replaced, PollInterval, "replaced the pod "+pod.Name+", whose init container "+init.Name+" was OOM-killed", writes...)
	})
}
