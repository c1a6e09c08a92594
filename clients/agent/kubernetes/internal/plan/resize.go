package plan

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
)

// grow gives the next pod its increases in place.
func (p *planner) grow() *Action {
	var rejected *Action
	for _, pod := range p.pods {
		size := p.sizeAtOnce(pod)
		if size == pod.Size {
			continue
		}
		if pod.Spec.NodeName == "" && pod.Size.IsBelow(size) {
			continue // With more it would fit on fewer nodes.
		}
		action := p.resizePod(pod, size, NextStepDelay)
		if p.unlessRejected(action) != nil {
			return action
		}
		rejected = cmp.Or(rejected, action)
		alone := p.resizePod(pod, pods.Size{pods.CPU: pod.Size[pods.CPU], pods.Memory: size[pods.Memory]}, NextStepDelay)
		if size[pods.Memory].Exceeds(pod.Size[pods.Memory]) && alone.Rejection(p.Rejections) == nil {
			return alone
		}
	}
	if rejected == nil {
		return nil
	}
	if !p.isResizingInPlace() { // Only a recommendation has pods replaced.
		p.revisitAfter(BlockedInterval)
		return nil
	}
	if action := p.applyTemporaryCPU(); action != nil { // It does not wait for what follows.
		return action
	}
	switch err := rejected.Rejection(p.Rejections); {
	case !isImpossibleInPlace(err):
		return rejected
	case p.checkQuiet() == nil:
		return p.rollOut(err.Error())
	default:
		return nil
	}
}

// sizeAtOnce returns the part of its change that a pod can get without waiting for the others.
func (p *planner) sizeAtOnce(pod *replica) pods.Size {
	size := pod.Wanted
	isDownUnderLimit := pod.IsDown() && pod.Size[pods.CPU].Limit > 0
	if isDownUnderLimit && p.Recommendation.GetWorkload() != nil {
		size[pods.CPU] = pod.Size[pods.CPU] // The pod's cgroup would keep its CPU limit, and a nudge repairs only memory.
	}
	if !p.mayShrinkAtOnce(pod) {
		size = pod.Size.GrownTo(size)
	}
	for _, r := range pods.Resources {
		if !pod.IsRunning() || !pods.RestartsFor(pod.Container, r) {
			continue
		}
		if p.mayRestartAtOnce(pod) {
			continue
		}
		size[r] = pod.Size[r]
	}
	return size
}

// mayShrinkAtOnce reports whether a pod also gets its decreases now. One that is not ready has nothing to lose by them.
func (p *planner) mayShrinkAtOnce(pod *replica) bool {
	if !p.isResizingInPlace() || pod.IsReady() || p.Recommendation.GetNeedsRestart() {
		return false
	}
	return p.checkQuiet() == nil && p.checkScaleDown() == nil
}

// mayRestartAtOnce reports whether a container that runs may be restarted without regard to the other replicas.
func (p *planner) mayRestartAtOnce(pod *replica) bool {
	if pod.IsReady() {
		return false
	}
	return p.checkRestart("") == nil && p.checkUnprotected("", pod) == nil
}

// shrink resizes the next pod that loses something or restarts, when all others are well.
func (p *planner) shrink() *Action {
	remaining := slices.DeleteFunc(slices.Clone(p.pods), func(pod *replica) bool { return pod.Size == pod.Wanted })
	if len(remaining) == 0 {
		return nil
	}
	pod := slices.MinFunc(remaining, p.shrinkOrder)
	if obstacle := cmp.Or(p.checkScaleDown(), p.checkSteady()); obstacle != nil {
		return obstacle
	}
	if p.Recommendation.GetNeedsRestart() && pod.Wanted[pods.Memory].Request < pod.Size[pods.Memory].Request {
		return p.rollOut("the recommendation lowers their memory only with a restart")
	}
	if why := pod.RestartReason(pod.Wanted); why != "" {
		if obstacle := cmp.Or(p.checkRestart(why), p.checkRescueOver(why), p.checkDisruptionBudgets(why, pod)); obstacle != nil {
			return obstacle
		}
	}
	action := p.resizePod(pod, pod.Wanted, PollInterval)
	if err := action.Rejection(p.Rejections); isImpossibleInPlace(err) {
		return p.rollOut(err.Error())
	}
	return action
}

// shrinkLaggingPod is shrink between two changes, for a pod that has started without the noted size.
func (p *planner) shrinkLaggingPod() *Action {
	return p.firstAction(func(pod *replica) *Action {
		if pod.Size == pod.Wanted || p.checkSteady() != nil {
			return nil
		}
		if why := pod.RestartReason(pod.Wanted); why != "" {
			if obstacle := cmp.Or(p.checkRestart(why), p.checkRescueOver(why), p.checkDisruptionBudgets(why, pod)); obstacle != nil {
				p.history.obstacle = obstacle.Reason
				return nil
			}
		}
		return p.resizePod(pod, pod.Wanted, NextStepDelay)
	})
}

// shrinkOrder puts the leader last. Of the others, a pod that asks not to be disrupted does not hold up the rest, and one on a node
// where a rescue lacks room goes first.
func (p *planner) shrinkOrder(a, b *replica) int {
	place := func(pod *replica) int {
		switch {
		case pod.protection(p.now) != "" && pod.RestartReason(pod.Wanted) != "":
			return 1
		case p.Shares.IsCrowded(pod.Spec.NodeName):
			return -1
		default:
			return 0
		}
	}
	return cmp.Or(pods.LeaderLast(a.Replica, b.Replica), cmp.Compare(place(a), place(b)))
}

// resizePod asks for another size of a pod in place. A raise is noted afterwards, so that nothing holds it up. A scale-down is recorded
// before, because a pod that is below the note for no known reason is raised again.
func (p *planner) resizePod(pod *replica, size pods.Size, delay time.Duration) *Action {
	var raised pods.Size
	for _, r := range pods.Resources {
		if size[r].Exceeds(pod.Size[r]) {
			raised[r] = size[r]
		}
	}
	after, _ := p.nextNote(raised)
	before := p.note
	for _, r := range pods.Resources {
		if p.isResizingInPlace() && p.lowers(r) && size[r].Request < pod.Size[r].Request {
			before, after = before.RecordScaleDown(r, size[r].Request), after.RecordScaleDown(r, size[r].Request)
		}
	}
	resize := pod.resize(size)
	isCutRescue := raised[pods.Memory].Request > 0 && size[pods.Memory] != pod.allowed[pods.Memory]
	if isCutRescue && pod.IsDown() && p.looksAfterPods() {
		// The resize may have to be repaired, and a kubelet lowers no limit of a container that has just started. So it leaves a page for that.
		resize = resize.nudgedBy(kube.NudgeDown)
	}
	writes := slices.Concat(p.probes(pod.Size, size), p.setNoteIfChanged(before), []Write{resize})
	if raised != (pods.Size{}) {
		writes = slices.Concat(p.probes(pod.Size, size), []Write{resize}, p.setNoteIfChanged(after.RecordResize(pod.Size, size)))
	}
	action := write(ResizedPod, delay, fmt.Sprintf("resized the pod %s in place: %s", pod.Name, pod.Size.DescribeChange(size)), writes...)
	if size == p.notedSize(pod) && !pod.CreationTimestamp.Time.Before(p.note.Changed()) {
		action.Event, action.Reason = SizedNewPod, "gave the new pod "+pod.Name+" the noted size of "+size.String()
	}
	action.isRescue = p.isShort(pod) && raised[pods.Memory].Request > 0
	return action
}

// isImpossibleInPlace reports whether the API server refuses a resize that a new pod could have.
func isImpossibleInPlace(err error) bool {
	isForTheNode := apierrors.HasStatusCause(err, "NodeCapacity") || apierrors.HasStatusCause(err, "UnsupportedPlatform")
	return apierrors.IsInvalid(err) || isForTheNode
}

// checkQuiet waits while somebody else is changing the workload.
func (p *planner) checkQuiet() *Action {
	switch w := p.Workload; {
	case checkOperatorIdle(w) != nil:
		return checkOperatorIdle(w)
	case w.Paused:
		return wait(BlockedInterval, "it is paused")
	case !w.Seen:
		return wait(PollInterval, "its controller has not seen its latest change")
	case w.RollingOut && !p.isOwnRollout():
		return wait(BlockedInterval, "another rollout is in progress")
	default:
		return nil
	}
}

// checkSteady waits until all replicas are ready and no container of theirs is being resized.
func (p *planner) checkSteady() *Action {
	if obstacle := p.checkAllReady(); obstacle != nil {
		return wait(obstacle.Delay, "%s: pods are not resized until all are", obstacle.Reason)
	}
	if pod := p.findPod((*replica).IsResizing); pod != nil {
		return wait(PollInterval, "the pod %s is being resized", pod.Name)
	}
	return nil
}

func (p *planner) checkAllReady() *Action {
	if ready := p.set.CountReady(); ready < p.Workload.Replicas {
		return wait(PollInterval, "only %d of its %d replicas are ready", ready, p.Workload.Replicas)
	}
	return nil
}

// awaitResizes waits until the kubelets have given all pods what they ask for, and the agent's own rollout is over.
func (p *planner) awaitResizes() *Action {
	if p.Workload.RollingOut && p.isOwnRollout() {
		return p.rollOut("its template was changed before")
	}
	for _, pod := range p.pods {
		switch obstacle := pod.Obstacle(); {
		case pod.Unschedulable() != nil:
			return p.checkScheduled()
		case obstacle == nil:
			if !pod.IsGranted() || kube.Condition(pod.Pod, corev1.PodResizeInProgress) != nil {
				return wait(PollInterval, "the pod %s is being resized", pod.Name)
			}
		case obstacle.Reason == corev1.PodReasonError: // such as memory that is in use
			return wait(BlockedInterval, "the node of the pod %s could not resize it yet: %s", pod.Name, obstacle.Message)
		case obstacle.Reason == corev1.PodReasonInfeasible:
			return p.replaceOrWithdraw("the node of the pod " + pod.Name + " cannot do it: " + obstacle.Message)
		case pod.IsDeferred() && pod.constraint != nil: // The kubelet makes the resize when there is room.
			return p.explainRemainder()
		default: // It is the resize of another container.
			return wait(BlockedInterval, "the node of the pod %s has no room at the moment: %s", pod.Name, obstacle.Message)
		}
	}
	return nil
}

// checkScheduled waits while no node takes a pod.
func (p *planner) checkScheduled() *Action {
	if pod := p.findPod(func(pod *replica) bool { return pod.Unschedulable() != nil }); pod != nil {
		return wait(BlockedInterval, "there is no node for the pod %s: %s", pod.Name, pod.Unschedulable().Message)
	}
	return nil
}

// replaceOrWithdraw has the pods replaced, since a node cannot resize one. If that is refused, no pod asks any longer for what it has
// not got.
func (p *planner) replaceOrWithdraw(why string) *Action {
	action := p.rollOut(why)
	if err := action.Rejection(p.Rejections); err != nil {
		action = &Action{Outcome: Refuse, Reason: err.Error(), Cause: err}
	}
	if action.isRefusal() {
		action.Event, action.Writes = TookBackResize, p.withdrawAllResizes()
	}
	return action
}

// moveToLargerNodes has the pods replaced if one has outgrown its node, and there is or can be a larger one.
func (p *planner) moveToLargerNodes() *Action {
	pod := p.findPod(func(pod *replica) bool {
		if pod.constraint == nil || pod.constraint.budget == nil {
			return false
		}
		b, want := pod.constraint.budget, pod.Size.Resized(p.target)
		hasOutgrown := b.Node() != "" && b.IsTooSmallFor(pod.Replica, want[b.Resource])
		return hasOutgrown && p.checkLargestNode(want, p.set.Nodes()) == nil
	})
	if pod == nil {
		return nil
	}
	if why := p.whyBound(pod); why != "" {
		pod.constraint.cut.cause += "; no larger node helps, as " + why
		return nil
	}
	action := p.rollOut("the pod " + pod.Name + " has outgrown its node")
	if action.isRefusal() {
		pod.constraint.cut.cause += "; " + action.Reason
		return nil
	}
	return action
}
