package plan

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/room"
	"github.com/tidemark-project/tidemark/internal/kube"
)

const (
	// maxLimitError is how long the kubelet may fail to lower a memory limit until the agent gives up.
	maxLimitError = 5 * time.Minute
	// retryShortPod is how long a pod that was OOM-killed keeps to what its node had room for, until it asks for the rest again.
	retryShortPod = 15 * time.Second
)

func (p *planner) withdrawBlockedResizes() *Action { return p.firstAction(p.withdrawResize) }

// withdrawResize replaces a resize that the kubelet does not make by as much of it as it will. The kubelet accepts all of a pod's
// resizes or none, so until then the pod gets nothing, not even after an OOM kill.
func (p *planner) withdrawResize(pod *replica) *Action {
	if !pod.IsBlocked() {
		return nil
	}
	if action := p.settleExtraCPU(pod); action != nil {
		return action
	}
	if p.cannotLowerLimit(pod) {
		return p.keepLimit(pod)
	}
	obstacle := pod.Obstacle()
	noRoom := fmt.Sprintf("the node of the pod %s had no room (%s)", pod.Name, obstacle.Message)
	raisesBoth := pod.Size[pods.CPU].Exceeds(pod.Granted[pods.CPU]) && pod.Size[pods.Memory].Exceeds(pod.Granted[pods.Memory])
	switch {
	case raisesBoth && obstacle.Reason != corev1.PodReasonError: // Memory cannot wait for CPU.
		return p.settleFor(pod, pods.Size{pods.CPU: pod.Granted[pods.CPU], pods.Memory: pod.Size[pods.Memory]}, noRoom, retryNote)
	case p.Workload.RestartsStuckResizes() && pod.Size != pod.Granted:
		return p.settleFor(pod, pod.Granted, noRoom+", and the operator restarts such a pod", retryNote)
	case obstacle.Reason == corev1.PodReasonError:
		return nil
	case p.shouldStopAsking(pod):
		return write(TookBackResize, NextStepDelay, "took back a resize, as "+noRoom, p.withdrawAllResizes(p.note)...)
	case !pod.IsDeferred() && !p.isShort(pod): // The next change may replace the pods.
		return nil
	}
	if free := p.fitKubelet(pod, pod.Granted, pod.Size); free != pod.Granted {
		return p.settleFor(pod, free, noRoom, retryNote)
	}
	if p.Mode == Watching && !pod.IsDeferred() {
		return write(TookBackResize, NextStepDelay, "took back a resize, as "+noRoom, p.withdrawAllResizes(p.note)...)
	}
	return nil
}

// shouldStopAsking reports whether a pod should stop asking for a raise that its kubelet has refused.
func (p *planner) shouldStopAsking(pod *replica) bool {
	if p.Mode != Pending && p.isUnwanted(pod) {
		return true
	}
	if p.isShort(pod) {
		return false
	}
	if p.Mode == Watching && pod.Obstacle().Reason == corev1.PodReasonInfeasible {
		return true // No change is under way that could replace the pod.
	}
	return p.findPod((*replica).FindsNoRoom) != nil // The scheduler keeps the room for the resize, and another replica needs it more.
}

// isUnwanted reports whether a pod asks for more than both its target and what it has.
func (p *planner) isUnwanted(pod *replica) bool {
	wanted := p.target
	if recommended := p.Recommendation.GetRecommended().GetMemoryBytes(); wanted[pods.Memory].Request > 0 { // A cool-down may only delay it.
		wanted[pods.Memory].Request = max(wanted[pods.Memory].Request, recommended)
	}
	if p.note != nil && p.note.LimitAlone {
		wanted[pods.Memory].Request = max(wanted[pods.Memory].Request, pod.Granted[pods.Memory].Limit)
	}
	if p.note != nil && !p.note.Ahead { // A new pod may be getting the size that the others have.
		wanted[pods.Memory] = wanted[pods.Memory].AtLeast(pods.SizeOf(p.note.Size)[pods.Memory])
	}
	return slices.ContainsFunc(pods.Resources, func(r pods.Resource) bool {
		return p.target[r].Request > 0 && pod.Size[r].Request > max(wanted[r].Request, pod.Granted[r].Request)
	})
}

// settleFor has a pod ask for less of a change. The rest is not tried again on its node for a while.
func (p *planner) settleFor(pod *replica, size pods.Size, why string, retryAfter time.Duration) *Action {
	note := p.draftNote(pod.Granted)
	markLimitAlone(note, pod.Granted, size)
	noted, failed := pods.SizeOf(note.Size), pods.Size{}
	for _, r := range pods.Resources {
		if size[r] == pod.Size[r] {
			continue
		}
		failed[r] = pod.Size[r]
		if noted[r].Exceeds(size[r]) == pod.Size[r].Exceeds(size[r]) { // The note goes further than what is left.
			noted[r] = size[r]
		}
	}
	resize := pod.resize(size)
	if size == pod.Granted { // with its nudges
		resize.Resources = *pod.ContainerStatus.Resources
	}
	if !pod.IsDeferred() {
		lowerNoteToGranted(note, noted)
		note.Failure = p.joinFailure(p.failure(), pod, p.newFailure(failed, why, retryAfter))
		return write(TookBackResize, NextStepDelay, describeFailure(note.Size, note.Failure), resize, p.setNote(note))
	}
	if p.mayRunElsewhere() {
		note.Ahead = true
	} else {
		lowerNoteToGranted(note, noted)
	}
	refusal := p.newFailure(failed, pod.describeDeferral(), p.retryRefusal(pod))
	if p.Workload.RestartsStuckResizes() {
		refusal.Reason += ", and the operator restarts such a pod"
	}
	note.Refusal = p.joinFailure(p.recent(note.Refusal), pod, refusal)
	return write(TookBackResize, NextStepDelay, fmt.Sprintf("settled for %s, as %s", size, why), resize, p.setNote(note))
}

// retryRefusal returns how long a pod does not ask again for what its kubelet had no room for. The next resize waits in the kubelet, which
// makes it as soon as there is room.
func (p *planner) retryRefusal(pod *replica) time.Duration {
	switch {
	case p.constraints().SeesAllPods: // The agent has only been late, and will not ask for more than is free.
		return retrySeenNode
	case p.Workload.RestartsStuckResizes(): // Each attempt may cost a restart.
		return retryNote
	case p.isShort(pod):
		return retryShortPod
	default:
		return retryFullNode
	}
}

// joinFailure gives a failure the node of a pod, and what other nodes have refused before. Otherwise two failures would take turns.
func (p *planner) joinFailure(earlier *kube.Failure, pod *replica, failure *kube.Failure) *kube.Failure {
	failure.Nodes = []string{pod.Spec.NodeName}
	if earlier == nil || len(earlier.Nodes) == 0 {
		return failure
	}
	failure.Size = pods.SizeOf(earlier.Size).Overlaid(pods.SizeOf(failure.Size)).Requirements()
	failure.Nodes = slices.Compact(slices.Sorted(slices.Values(append(failure.Nodes, earlier.Nodes...))))
	return failure
}

// lowerNoteToGranted gives a note a size that the kubelets have granted.
func lowerNoteToGranted(note *kube.Note, size pods.Size) {
	lowerNote(note, size)
	note.Ahead = false
}

// lowerNote keeps the last size that ran, so that pods can shrink to that for a sibling.
func lowerNote(note *kube.Note, size pods.Size) {
	note.Size = size.Requirements()
	if note.Previous != nil && size.IsBelow(pods.SizeOf(*note.Previous)) {
		note.Previous = new(note.Size)
	}
}

// fitKubelet cuts a blocked resize to the requests that the kubelet says it has room for. If it names no amount, only limits are sure
// to be granted. If that cuts nothing, the result is the size before.
func (p *planner) fitKubelet(pod *replica, has, asked pods.Size) pods.Size {
	shortage := room.ShortageOf(pod.Replica)
	size, _ := p.fit(pod, has, asked, func(r pods.Resource, amount pods.Amount) *Action {
		if amount.Request <= has[r].Request {
			return nil
		}
		if shortage.Allows(r, amount) {
			return nil
		}
		return lackRoom(pod, "the node has no room")
	})
	if size == asked {
		return has
	}
	return size
}

// withdrawAllResizes makes pods ask for what they have, where their nodes have not granted more, and takes that size out of a note.
func (p *planner) withdrawAllResizes(note *kube.Note) (writes []Write) {
	for _, pod := range p.pods {
		if !pod.AwaitsOwnResize() {
			continue
		}
		isInPlace := note != nil && note.Rollback == nil
		if isInPlace && pod.Size.Has(pods.SizeOf(note.Size)) {
			note = new(*note)
			lowerNoteToGranted(note, pod.Granted)
			writes = append(writes, p.setNote(note))
		}
		writes = append(writes, ResizePod{pod.Pod, p.Container, *pod.ContainerStatus.Resources})
	}
	return writes
}

// cannotLowerLimit reports whether to give up on a lower memory limit of a blocked pod. The kubelet refuses one below the usage
// including page cache, which may never fall.
func (p *planner) cannotLowerLimit(pod *replica) bool {
	if pod.Obstacle().Reason != corev1.PodReasonError || pods.Memory.In(pod.Container.Resources.Limits) >= pods.GrantedLimit(pod.ContainerStatus) {
		return false
	}
	since := pod.Obstacle().LastTransitionTime.Time
	if p.since(since) > maxLimitError {
		return true
	}
	// The error holds up all other resizes of the pod.
	needsMore := func(other *corev1.Container) bool {
		status := kube.StatusOf(pod.Pod, other.Name)
		awaitsRaise := status.Resources != nil && pods.Memory.In(other.Resources.Limits) > pods.GrantedLimit(status)
		return awaitsRaise || !pods.KillTime(status).Before(since)
	}
	return pod.AwaitsExtraCPU() || slices.ContainsFunc(kube.LongRunning(&pod.Spec), needsMore)
}

// keepLimit withdraws a lower memory limit. The request stays lower unless it has to equal the limit.
func (p *planner) keepLimit(pod *replica) *Action {
	why := fmt.Sprintf("the node of the pod %s could not lower the memory limit (%s)", pod.Name, pod.Obstacle().Message)
	size := pod.Size
	size[pods.Memory].Limit = pod.Granted[pods.Memory].Limit
	if pod.Size[pods.Memory].Request == pod.Size[pods.Memory].Limit && size != pod.Size {
		size[pods.Memory] = pod.Granted[pods.Memory]
		return p.settleFor(pod, size, why, retryLimit)
	}
	resize := ResizePod{pod.Pod, p.Container, *pod.Container.Resources.DeepCopy()}
	resize.Resources.Limits[corev1.ResourceMemory] = *pod.ContainerStatus.Resources.Limits.Memory()
	if size == pod.Size { // It was a nudge.
		resize.Resources = *pod.ContainerStatus.Resources
	}
	return write(TookBackResize, PollInterval, "kept the limit, as "+why, resize)
}
