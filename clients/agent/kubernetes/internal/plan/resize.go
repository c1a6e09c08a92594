package plan

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/tidemark-project/tidemark/internal/kube"
)

// maxDeferral is how long the kubelet may fail to resize a pod until the agent gives up.
const maxDeferral = 5 * time.Minute

// grow gives the next pod its increases in place. A pod that is not ready has nothing to lose, so it gets its decreases too.
func (p *planner) grow() *Action {
	isQuiet := p.checkQuiet() == nil
	mayShrink := isQuiet && p.checkScaleDown() == nil && !p.Recommendation.GetNeedsRestart()
	var impossible error
	for _, pod := range p.pods {
		size := pod.wanted
		if pod.isDown() && pod.size[CPU].Limit > 0 && p.Recommendation.GetWorkload() != nil {
			size[CPU] = pod.size[CPU] // The pod's cgroup would keep its CPU limit, and a nudge repairs only memory.
		}
		if pod.isReady() || !mayShrink {
			size = pod.size.grownTo(size)
		}
		fitsFewerNodes := pod.Spec.NodeName == "" && pod.size.isBelow(size)
		if size == pod.size || fitsFewerNodes || pod.restartReason(size) != "" && (pod.isReady() || p.checkRestart("") != nil) {
			continue
		}
		action := p.resizePod(pod, size, NextStepDelay)
		err := action.Rejection(p.Rejections)
		if !isImpossibleInPlace(err) {
			return action
		}
		impossible = err
	}
	if impossible != nil && isQuiet {
		return p.rollOut(impossible.Error())
	}
	return nil
}

// shrink resizes the next pod that loses something or restarts, when all others are well.
func (p *planner) shrink() *Action {
	pod := p.findPod(func(pod *replica) bool { return pod.size != pod.wanted })
	if pod == nil {
		return nil
	}
	if obstacle := cmp.Or(p.checkScaleDown(), p.checkSteady()); obstacle != nil {
		return obstacle
	}
	if p.Recommendation.GetNeedsRestart() && pod.wanted[Memory].Request < pod.size[Memory].Request {
		return p.rollOut("the recommendation lowers their memory only with a restart")
	}
	if why := pod.restartReason(pod.wanted); why != "" {
		if obstacle := cmp.Or(p.checkRestart(why), p.checkDisruptionBudgets(why)); obstacle != nil {
			return obstacle
		}
	}
	action := p.resizePod(pod, pod.wanted, PollInterval)
	if err := action.Rejection(p.Rejections); isImpossibleInPlace(err) {
		return p.rollOut(err.Error())
	}
	return action
}

// resizePod asks for another size of a pod in place, and notes it for new pods.
func (p *planner) resizePod(pod *replica, size Size, delay time.Duration) *Action {
	writes := append([]Write{pod.resize(size)}, p.noteResize(pod, pod.size, size)...)
	return write(ResizedPod, delay, fmt.Sprintf("resized the pod %s in place: %s", pod.Name, pod.size.describeChange(size)), writes...)
}

// isImpossibleInPlace reports whether the API server refuses a resize that a new pod could have.
func isImpossibleInPlace(err error) bool {
	return apierrors.IsInvalid(err) || apierrors.HasStatusCause(err, "NodeCapacity") || apierrors.HasStatusCause(err, "UnsupportedPlatform")
}

// checkQuiet waits while somebody else is changing the workload.
func (p *planner) checkQuiet() *Action {
	switch w := p.Workload; {
	case w.checkOperatorIdle() != nil:
		return w.checkOperatorIdle()
	case w.paused:
		return wait(BlockedInterval, "it is paused")
	case !w.seen:
		return wait(PollInterval, "its controller has not seen its latest change")
	case w.rollingOut && !p.isOwnRollout():
		return wait(BlockedInterval, "another rollout is in progress")
	default:
		return nil
	}
}

// checkSteady waits until all replicas are ready and no container of theirs is being resized.
func (p *planner) checkSteady() *Action {
	if ready := p.countReady(); ready < p.Workload.replicas {
		return wait(PollInterval, "only %d of its %d replicas are ready: pods are not resized until all are", ready, p.Workload.replicas)
	}
	if pod := p.findPod((*replica).isResizing); pod != nil {
		return wait(PollInterval, "the pod %s is being resized", pod.Name)
	}
	return nil
}

func (p *planner) countReady() (ready int32) {
	for _, pod := range p.pods {
		if pod.isReady() {
			ready++
		}
	}
	return ready
}

// awaitResizes waits until the kubelets have given all pods what they ask for, and the agent's own rollout is over.
func (p *planner) awaitResizes() *Action {
	if p.Workload.rollingOut {
		return p.rollOut("its template was changed before")
	}
	for _, pod := range p.pods {
		switch obstacle := pod.obstacle(); {
		case pod.unschedulable() != nil:
			return p.checkScheduled()
		case obstacle == nil:
			if !pod.isGranted() || kube.Condition(pod.Pod, corev1.PodResizeInProgress) != nil {
				return wait(PollInterval, "the pod %s is being resized", pod.Name)
			}
		case obstacle.Reason == corev1.PodReasonError: // such as memory that is in use
			return wait(BlockedInterval, "the node of the pod %s could not resize it yet: %s", pod.Name, obstacle.Message)
		case obstacle.Reason == corev1.PodReasonInfeasible, p.since(obstacle.LastTransitionTime.Time) > maxDeferral && p.checkRestart("") == nil:
			return p.replaceOrRevert("the node of the pod " + pod.Name + " cannot do it: " + obstacle.Message)
		default:
			return wait(BlockedInterval, "the node of the pod %s has no room at the moment: %s", pod.Name, obstacle.Message)
		}
	}
	return nil
}

// checkScheduled waits while no node takes a pod.
func (p *planner) checkScheduled() *Action {
	if pod := p.findPod(func(pod *replica) bool { return pod.unschedulable() != nil }); pod != nil {
		return wait(BlockedInterval, "there is no node for the pod %s: %s", pod.Name, pod.unschedulable().Message)
	}
	return nil
}

// replaceOrRevert has the pods replaced, since a node cannot resize one. If that is refused, no pod asks any longer for what it has
// not got.
func (p *planner) replaceOrRevert(why string) *Action {
	action := p.rollOut(why)
	if err := action.Rejection(p.Rejections); err != nil {
		action = &Action{Outcome: Refuse, Reason: err.Error(), Cause: err}
	}
	if action.isRefusal() {
		action.Event, action.Writes = TookBackResize, p.revertResizes(p.note)
	}
	return action
}

// takeBackResize ends a resize that the kubelet does not make, and that is not worth waiting for. Until then, the kubelet makes no
// other resize of the pod, not even after an OOM kill.
func (p *planner) takeBackResize() *Action {
	return p.firstAction(func(pod *replica) *Action {
		if !pod.isBlocked() {
			return nil
		}
		obstacle, targetCPU := pod.obstacle(), p.target[CPU].Request
		isUnwanted := targetCPU > 0 && pod.size[CPU].Request > max(targetCPU, pod.granted[CPU].Request)
		switch {
		case p.cannotLowerLimit(pod):
			return p.keepLimit(pod)
		case p.Mode == Pending || obstacle.Reason == corev1.PodReasonError:
			return nil
		case isUnwanted, p.Mode == Watching && obstacle.Reason == corev1.PodReasonInfeasible: // The next change may replace the pods.
			return write(TookBackResize, NextStepDelay, "took back a resize that the node of the pod "+pod.Name+" had no room for", p.revertResizes(p.note)...)
		default:
			return nil
		}
	})
}

// revertResizes makes pods ask for what they have, where their nodes have not granted more, and takes that size out of a note.
func (p *planner) revertResizes(note *kube.Note) (writes []Write) {
	for _, pod := range p.pods {
		if !pod.awaitsOwnResize() {
			continue
		}
		if note != nil && note.Rollback == nil && pod.size.Has(SizeOf(note.Size)) {
			note = new(*note)
			note.Size, note.Previous = pod.granted.requirements(), nil
			writes = append(writes, p.setNote(note))
		}
		writes = append(writes, ResizePod{pod.Pod, p.Container, *pod.status.Resources})
	}
	return writes
}

// cannotLowerLimit reports whether to give up on a lower memory limit of a blocked pod. The kubelet refuses one below the usage
// including page cache, which may never fall.
func (p *planner) cannotLowerLimit(pod *replica) bool {
	since := pod.obstacle().LastTransitionTime.Time
	needsMore := func(other *corev1.Container) bool {
		status := kube.StatusOf(pod.Pod, other.Name)
		return status.Resources != nil && Memory.in(other.Resources.Limits) > grantedLimit(status) || !killTime(status).Before(since)
	}
	return pod.obstacle().Reason == corev1.PodReasonError && Memory.in(pod.container.Resources.Limits) < grantedLimit(pod.status) &&
		(p.since(since) > maxDeferral || slices.ContainsFunc(kube.LongRunning(&pod.Spec), needsMore))
}

// keepLimit takes back a lower memory limit. The request stays lower unless it has to equal the limit.
func (p *planner) keepLimit(pod *replica) *Action {
	why := fmt.Sprintf("the node of the pod %s could not lower the memory limit (%s)", pod.Name, pod.obstacle().Message)
	resize := ResizePod{pod.Pod, p.Container, *pod.container.Resources.DeepCopy()}
	resize.Resources.Limits[corev1.ResourceMemory] = *pod.status.Resources.Limits.Memory()
	if pod.size[Memory].Request != pod.size[Memory].Limit {
		return write(TookBackResize, PollInterval, "kept the limit, as "+why, resize)
	}
	resize.Resources.Requests[corev1.ResourceMemory] = *pod.status.Resources.Limits.Memory()
	note := p.draftNote(pod.granted)
	note.Size, note.Previous, note.Failure = cpuAndMemory(resize.Resources), nil, p.newFailure(pod.size, why, retryLimit)
	return write(TookBackResize, PollInterval, describeFailure(note.Size, note.Failure), p.setNote(note), resize)
}
