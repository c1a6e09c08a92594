package plan

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
)

const (
	// Every nudge ends the kubelet's restart backoff. So after a burst of them, they slow down to its longest backoff.
	nudgeBurst    = 32
	nudgeInterval = 5 * time.Minute
)

// repairer helps a pod that is still killed with less memory than it was given.
type repairer struct {
	*facts

	placement *placement
	fitter    *fitter
	evictor   *evictor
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
	isDue := cgroup.Nudges < nudgeBurst || r.since(cgroup.Nudged) > nudgeInterval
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
		return nil // The resize makes the kubelet start it again at once.
	}
	for _, other := range kube.LongRunning(&pod.Spec) {
		canBeNudged := kube.StatusOf(pod.Pod, other.Name).State.Running != nil && !pods.RestartsFor(other, pods.Memory)
		if mayNudge && canBeNudged {
			return r.nudge(pod, other, pod.Container) // The second ends its backoff.
		}
	}
	why := r.whyNotReplaced(pod)
	if why == "" {
		return write(Replaced, PollInterval, "replaced the pod "+pod.Name+", which was down, as its resize did not take",
			r.evictor.evictionOf(pod), r.setNote(r.note.RecordMove("")))
	}
	r.history.obstacle = "it is not replaced: " + why
	if !mayNudge {
		return nil
	}
	// Nudges come in pairs: the first starts the container, and the second is waiting when the kubelet next looks at it. The kubelet
	// looks once a second, so it is important that the agent adds jitter to the delay between pairs.
	if pause := 2*PollInterval - r.since(cgroup.Nudged); cgroup.Nudges%2 == 0 && pause > 0 {
		r.revisitAfter(pause)
		return nil
	}
	return r.nudge(pod, pod.Container)
}

// nudge changes the memory of some containers by a page: upwards, or downwards if a quota or a LimitRange allows no more.
func (r *repairer) nudge(pod *replica, containers ...*corev1.Container) *Action {
	action := write(Nudged, PollInterval, "resized the pod "+pod.Name+" again to bring its memory limit into force")
	for _, container := range containers {
		same := ResizePod{pod.Pod, container.Name, container.Resources}
		resize := same.nudgedBy(kube.Nudge)
		if r.Rejections[resize.ID()] != nil || r.fillsNode(pod) {
			resize = same.nudgedBy(kube.NudgeDown)
		}
		action.Writes = append(action.Writes, resize)
	}
	return action
}

// nudgedBy returns the resize with a slightly different memory request and limit.
func (w ResizePod) nudgedBy(nudge func(int64) int64) ResizePod {
	w.Resources = *w.Resources.DeepCopy()
	for _, list := range []corev1.ResourceList{w.Resources.Requests, w.Resources.Limits} {
		if bytes := pods.Memory.In(list); bytes > 0 {
			list[corev1.ResourceMemory] = *pods.Memory.Quantity(nudge(bytes))
		}
	}
	return w
}

// fillsNode reports whether the kubelet would defer even a nudge of a pod.
func (r *repairer) fillsNode(pod *replica) bool {
	more := pod.Size[pods.Memory].Plus(pods.Amount{Request: kube.NudgeBytes})
	return r.fitter.checkNotRefused(pod, pods.Memory, more) != nil || r.account().HasLessThan(pod.Replica, pods.Memory, r.unit(pods.Memory))
}

// whyNotReplaced says what forbids evicting a pod that is down, or nothing if its successor will start with the new size.
func (r *repairer) whyNotReplaced(pod *replica) string {
	switch {
	case pod.Obstacle() != nil && pod.Obstacle().Reason == corev1.PodReasonDeferred:
		return "its resize only waits for room on its node"
	case r.evictor.whyNeverEvicted(pod) != "":
		return r.evictor.whyNeverEvicted(pod)
	case r.Main == "" || kube.StatusOf(pod.Pod, r.Main).State.Running != nil:
		return "its main container is not down"
	case r.nextSize()[pods.Memory].Capacity() < pod.Size[pods.Memory].Capacity():
		return "a new pod would not get its size"
	case r.isLargerThanItsRoom(pod):
		return "its successor would request more than its node has room for, and no other node is known to have that"
	case r.note.Moves().HaveReplacedAll(r.Workload.Replicas, r.note.Changed()):
		return "replacing its predecessor did not help"
	default:
		return r.evictor.whyNotEvictedNow(pod)
	}
}

// isLargerThanItsRoom reports whether the successor of a pod might find no node, although the pod has all that it needs where it is.
func (r *repairer) isLargerThanItsRoom(pod *replica) bool {
	noted := r.note.Size()
	if !r.note.IsAhead() || !pod.Size.IsBelow(noted) {
		return false
	}
	return !r.placement.hasRoomElsewhere(pod, noted)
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

// replaceKilledInit evicts a pod that does not start because a follower is OOM-killed, once its successor would give that more. The pod
// has never served, so it has nothing to lose.
func (r *repairer) replaceKilledInit() *Action {
	if !r.note.IsStored() || IsHeld(r.Recommendation) || !r.isSized(pods.Memory) {
		return nil
	}
	if r.note.IsAhead() && !r.allows(rolling) {
		return nil // Its successor would not fit where it is, so that would be a move.
	}
	return r.firstAction(func(pod *replica) *Action {
		eviction := r.evictor.evictionOf(pod)
		if eviction.NeedsWebhook && r.Agent.Webhook != WebhookRegistered {
			return nil
		}
		if pod.CreationTimestamp.After(r.note.Changed()) {
			return nil // It has not got the noted size, so its successor would not either.
		}
		init := r.findKilledFollower(pod)
		if init == nil || pods.SizeOf(init.Resources)[pods.Memory].Limit >= r.nextSize()[pods.Memory].Limit {
			return nil
		}
		return write(Replaced, PollInterval, "replaced the pod "+pod.Name+", whose init container "+init.Name+" was OOM-killed", eviction)
	})
}
