package plan

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
)

const (
	// Every nudge ends the kubelet's restart backoff. So after a burst of them, they slow down to its longest backoff.
	nudgeBurst    = 32
	nudgeInterval = 5 * time.Minute
	// maxRepair is how long a resize may fail to take effect until it is a problem.
	maxRepair = 30 * time.Second
)

// staleCgroup reports whether the agent has raised the container's memory limit in a pod, and that is not known to be in force.
func (p *planner) staleCgroup(pod *replica) (Cgroup, bool) {
	cgroup, ok := p.Cgroups[pod.UID]
	return cgroup, ok && pod.isOwnResize() && pod.size[Memory].Limit > cgroup.limits[p.Container]
}

// needsRepair reports whether a pod's memory limit may not be in force, and the container runs or dies for lack of memory.
func (p *planner) needsRepair(pod *replica) bool {
	_, isStale := p.staleCgroup(pod)
	if pod.isRunning() {
		return isStale && !pod.isResizing() && (!pod.isReady() || !restartsFor(pod.container, Memory))
	}
	return isStale && !pod.killTime().IsZero()
}

func (p *planner) repairCgroup() *Action { return p.firstAction(p.repair) }

// repair takes the next step to bring a memory limit into force. In order of preference, it nudges the container while it runs,
// nudges a running container beside it, replaces the pod, or nudges the container as it starts.
func (p *planner) repair(pod *replica) *Action {
	cgroup, _ := p.staleCgroup(pod)
	if !p.needsRepair(pod) || cgroup.version != pod.ResourceVersion || pod.isResizing() && pod.obstacle() == nil {
		return nil // The next event of the pod tells more.
	}
	mayNudge := !pod.isResizing() && (cgroup.nudges < nudgeBurst || p.since(cgroup.nudged) > nudgeInterval)
	if running := pod.status.State.Running; running != nil {
		if hasSurvived := min(p.since(running.StartedAt.Time), p.since(cgroup.nudged)) > BlockedInterval; mayNudge || hasSurvived {
			return p.nudge(pod, pod.container)
		}
		return nil
	}
	if countRestarts(pod.Pod) <= cgroup.restarts {
		return nil // The resize makes the kubelet start it again at once.
	}
	for _, other := range kube.LongRunning(&pod.Spec) {
		if mayNudge && kube.StatusOf(pod.Pod, other.Name).State.Running != nil && !restartsFor(other, Memory) {
			return p.nudge(pod, other, pod.container) // The second ends its backoff.
		}
	}
	eviction := EvictPod{Pod: pod.Pod, NeedsWebhook: p.note != nil && SizeOf(p.note.Template) != SizeOf(p.note.Size)}
	why := p.whyNotReplaced(pod, eviction)
	if why == "" {
		return write(Replaced, PollInterval, "replaced the pod "+pod.Name+", which was down, as its resize did not take", eviction)
	}
	p.history.obstacle = "it is not replaced: " + why
	if !mayNudge {
		return nil
	}
	// Nudges come in pairs: the first starts the container, and the second is waiting when the kubelet next looks at it. The kubelet
	// looks once a second, so it is important that the agent adds jitter to the delay between pairs.
	if pause := 2*PollInterval - p.since(cgroup.nudged); cgroup.nudges%2 == 0 && pause > 0 {
		p.revisitAfter(pause)
		return nil
	}
	return p.nudge(pod, pod.container)
}

// nudge changes the memory of some containers by a page: upwards, or downwards if a quota or a LimitRange allows no more.
func (p *planner) nudge(pod *replica, containers ...*corev1.Container) *Action {
	action := write(Nudged, PollInterval, "resized the pod "+pod.Name+" again to bring its memory limit into force")
	for _, container := range containers {
		by := func(nudge func(int64) int64) ResizePod {
			gets := *container.Resources.DeepCopy()
			for _, list := range []corev1.ResourceList{gets.Requests, gets.Limits} {
				if bytes := Memory.in(list); bytes > 0 {
					list[corev1.ResourceMemory] = *Memory.quantity(nudge(bytes))
				}
			}
			return ResizePod{pod.Pod, container.Name, gets}
		}
		resize := by(kube.Nudge)
		if p.Rejections[resize.ID()] != nil || p.fillsNode(pod) {
			resize = by(kube.NudgeDown)
		}
		action.Writes = append(action.Writes, resize)
	}
	return action
}

// fillsNode reports whether the kubelet would defer even a nudge of a pod.
func (p *planner) fillsNode(pod *replica) bool {
	failure := p.failure()
	return failure != nil && failure.IsOn(pod.Spec.NodeName) ||
		slices.ContainsFunc(p.budgetsOf(Memory), func(b *budget) bool { return b.node == pod.Spec.NodeName && b.free < p.unit(Memory) })
}

// whyNotReplaced says what forbids evicting a pod that is down, or nothing if its successor will start with the new size.
func (p *planner) whyNotReplaced(pod *replica, eviction EvictPod) string {
	switch w := p.Workload; {
	case pod.obstacle() != nil && pod.obstacle().Reason == corev1.PodReasonDeferred:
		return "its resize only waits for room on its node"
	case !p.allows(rolling):
		return "its policy says `disruption: none`"
	case p.Main == "" || kube.StatusOf(pod.Pod, p.Main).State.Running != nil:
		return "its main container is not down"
	case pod.mountsEmptyDir() && !p.allows(restart):
		return "it would lose the data in its emptyDir, which takes `disruption: restart`"
	case p.note == nil || SizeOf(p.note.Size)[Memory].Request < pod.size[Memory].Request:
		return "a new pod would not get its size"
	case eviction.NeedsWebhook && p.Agent.Webhook != WebhookRegistered:
		return "without the admission webhook (--admission-listen), a new pod would have the template's size"
	case p.history.replacedFor.Equal(p.note.Time.Time) && p.history.replaced >= w.replicas:
		return "replacing its predecessor did not help"
	case w.onDelete && p.hasOutdatedPods():
		return "a new pod would also get changes of the template that the update strategy OnDelete holds back"
	case w.ordered && p.firstUnready() != pod:
		return "its StatefulSet creates no successor until the pods before it are ready"
	case p.otherPods > 0 || p.findPod(func(other *replica) bool { return !other.hasStarted() }) != nil || !w.ordered && len(p.pods) < int(w.replicas):
		return "another pod is being replaced"
	case p.Rejections[eviction.ID()] != nil:
		return p.Rejections[eviction.ID()].Error()
	}
	size := SizeOf(p.note.Size)
	var obstacle *Action
	for _, r := range resources {
		obstacle = cmp.Or(obstacle, p.checkLimitRanges(pod, r, size[r]), p.checkQuotas([]*replica{pod}, 0, r, pod.size[r], size[r]))
	}
	return obstacle.reason()
}

// awaitCgroups waits until the memory limits of all pods are in force.
func (p *planner) awaitCgroups() *Action {
	for _, pod := range p.pods {
		if cgroup, isStale := p.staleCgroup(pod); isStale {
			return wait(p.pollSince(cgroup.since), "the pod %s was resized while it was down, and the new memory limit is not in force yet", pod.Name)
		}
	}
	return nil
}

// diagnose returns what people should know. Too little for a container is a problem; a scale-down that fails is a warning.
func (p *planner) diagnose() (problem, warning string) {
	report := func(has, lacks Size, text string) {
		if has.isBelow(lacks) {
			problem = text
		} else {
			warning = text
		}
	}
	isSettled := true
	isOverdue := func(since time.Time) bool {
		isSettled = false
		p.revisitAfter(5 * PollInterval)
		return p.since(since) > maxRepair
	}
	cause := strings.TrimSuffix(": "+p.history.obstacle, ": ")
	for _, pod := range p.pods {
		switch cgroup, isStale := p.staleCgroup(pod); {
		case pod.isBlocked():
			if isOverdue(pod.obstacle().LastTransitionTime.Time) {
				report(pod.granted, pod.size, fmt.Sprintf("the resize of the pod %s did not take: %s", pod.Name, pod.obstacle().Message))
			}
		case isStale && !pod.killTime().IsZero():
			if isOverdue(cgroup.since) {
				problem = fmt.Sprintf("the resize of the pod %s did not take, so it still has its earlier memory limit%s", pod.Name, cause)
			}
		case p.awaitsNote(pod) && pod.hasStarted():
			if isOverdue(pod.CreationTimestamp.Time) {
				warning = fmt.Sprintf("the pod %s does not have the noted size of %s yet%s", pod.Name, SizeOf(p.note.Size), cause)
			}
		}
	}
	if why, _ := p.restoreReason(); why != "" && IsHeld(p.Recommendation) {
		problem = why + ", but a hold prevents restoring the last size that ran"
	}
	if isSettled {
		p.history.obstacle = ""
	}
	if failure := p.failure(); failure != nil {
		p.revisitAfter(failure.Until.Sub(p.now))
		report(SizeOf(p.note.Size), SizeOf(failure.Size), describeFailure(p.note.Size, failure))
	}
	return problem, warning
}
