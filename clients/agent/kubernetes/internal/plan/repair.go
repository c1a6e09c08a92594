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

// staleCgroup reports whether the agent has raised the container's memory limit in a pod, and that is not known to be in force.
func (p *planner) staleCgroup(pod *replica) (pods.Cgroup, bool) {
	cgroup, ok := p.Cgroups[pod.UID]
	if !ok || !pod.IsOwnResize() {
		return cgroup, false
	}
	return cgroup, pod.Size[pods.Memory].Limit > cgroup.Limits[p.Container]
}

// needsRepair reports whether a pod's memory limit may not be in force, and the container runs or dies for lack of memory.
func (p *planner) needsRepair(pod *replica) bool {
	if _, isStale := p.staleCgroup(pod); !isStale {
		return false
	}
	if !pod.IsRunning() {
		return !pod.KillTime().IsZero()
	}
	wouldRestart := pod.IsReady() && pods.RestartsFor(pod.Container, pods.Memory)
	return !pod.IsResizing() && !wouldRestart
}

func (p *planner) repairCgroup() *Action { return p.firstAction(p.repair) }

// repair takes the next step to bring a memory limit into force. In order of preference, it nudges the container while it runs,
// nudges a running container beside it, replaces the pod, or nudges the container as it starts.
func (p *planner) repair(pod *replica) *Action {
	cgroup, _ := p.staleCgroup(pod)
	if !p.needsRepair(pod) {
		return nil
	}
	isUnderWay := pod.IsResizing() && pod.Obstacle() == nil
	if cgroup.Version != pod.ResourceVersion || isUnderWay {
		return nil // The next event of the pod tells more.
	}
	isDue := cgroup.Nudges < nudgeBurst || p.since(cgroup.Nudged) > nudgeInterval
	mayNudge := !pod.IsResizing() && isDue
	if running := pod.ContainerStatus.State.Running; running != nil {
		// Earlier runs may have used up the nudges by dying at once. One that lasts is the chance that they did not give.
		isNewChance := p.since(running.StartedAt.Time) >= PollInterval && cgroup.Nudged.Before(running.StartedAt.Time)
		hasSurvived := min(p.since(running.StartedAt.Time), p.since(cgroup.Nudged)) > BlockedInterval
		if mayNudge || isNewChance || hasSurvived {
			return p.nudge(pod, pod.Container)
		}
		p.revisitAfter(PollInterval)
		return nil
	}
	if pods.CountRestarts(pod.Pod) <= cgroup.Restarts {
		return nil // The resize makes the kubelet start it again at once.
	}
	for _, other := range kube.LongRunning(&pod.Spec) {
		canBeNudged := kube.StatusOf(pod.Pod, other.Name).State.Running != nil && !pods.RestartsFor(other, pods.Memory)
		if mayNudge && canBeNudged {
			return p.nudge(pod, other, pod.Container) // The second ends its backoff.
		}
	}
	why := p.whyNotReplaced(pod)
	if why == "" {
		return write(Replaced, PollInterval, "replaced the pod "+pod.Name+", which was down, as its resize did not take",
			p.evictionOf(pod), p.setNote(p.note.RecordMove("")))
	}
	p.history.obstacle = "it is not replaced: " + why
	if !mayNudge {
		return nil
	}
	// Nudges come in pairs: the first starts the container, and the second is waiting when the kubelet next looks at it. The kubelet
	// looks once a second, so it is important that the agent adds jitter to the delay between pairs.
	if pause := 2*PollInterval - p.since(cgroup.Nudged); cgroup.Nudges%2 == 0 && pause > 0 {
		p.revisitAfter(pause)
		return nil
	}
	return p.nudge(pod, pod.Container)
}

// nudge changes the memory of some containers by a page: upwards, or downwards if a quota or a LimitRange allows no more.
func (p *planner) nudge(pod *replica, containers ...*corev1.Container) *Action {
	action := write(Nudged, PollInterval, "resized the pod "+pod.Name+" again to bring its memory limit into force")
	for _, container := range containers {
		same := ResizePod{pod.Pod, container.Name, container.Resources}
		resize := same.nudgedBy(kube.Nudge)
		if p.Rejections[resize.ID()] != nil || p.fillsNode(pod) {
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
func (p *planner) fillsNode(pod *replica) bool {
	more := pod.Size[pods.Memory].Plus(pods.Amount{Request: kube.NudgeBytes})
	return p.checkNotRefused(pod, pods.Memory, more) != nil || p.account().HasLessThan(pod.Replica, pods.Memory, p.unit(pods.Memory))
}

// whyNotReplaced says what forbids evicting a pod that is down, or nothing if its successor will start with the new size.
func (p *planner) whyNotReplaced(pod *replica) string {
	switch {
	case pod.Obstacle() != nil && pod.Obstacle().Reason == corev1.PodReasonDeferred:
		return "its resize only waits for room on its node"
	case p.whyNeverEvicted(pod) != "":
		return p.whyNeverEvicted(pod)
	case p.Main == "" || kube.StatusOf(pod.Pod, p.Main).State.Running != nil:
		return "its main container is not down"
	case p.nextSize()[pods.Memory].Capacity() < pod.Size[pods.Memory].Capacity():
		return "a new pod would not get its size"
	case p.isLargerThanItsRoom(pod):
		return "its successor would request more than its node has room for, and no other node is known to have that"
	case p.note.Moves().HaveReplacedAll(p.Workload.Replicas, p.note.Changed()):
		return "replacing its predecessor did not help"
	default:
		return p.whyNotEvictedNow(pod)
	}
}

// isLargerThanItsRoom reports whether the successor of a pod might find no node, although the pod has all that it needs where it is.
func (p *planner) isLargerThanItsRoom(pod *replica) bool {
	noted := p.note.Size()
	if !p.note.IsAhead() || !pod.Size.IsBelow(noted) {
		return false
	}
	return !p.hasRoomElsewhere(pod, noted)
}

// awaitCgroups waits until the memory limits of all pods are in force.
func (p *planner) awaitCgroups() *Action {
	for _, pod := range p.pods {
		cgroup, isStale := p.staleCgroup(pod)
		if !isStale {
			continue
		}
		action := wait(p.pollSince(cgroup.Since), "the pod %s was resized while it was down, and the new memory limit is not in force yet", pod.Name)
		// A container that dies at once with a part of its target may never prove that limit. What it needs then is the rest.
		if pod.constraint != nil {
			action.Reason += "; " + p.explain(pod, pod.constraint).Reason
			action.Delay = min(action.Delay, DownInterval)
		}
		return action
	}
	return nil
}
