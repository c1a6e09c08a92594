package plan

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/room"
	"github.com/tidemark-project/tidemark/internal/kube"
)

const (
	// maxLimitError is how long the kubelet may fail to lower a memory limit until the agent gives up.
	maxLimitError = 5 * time.Minute
	// retryLimit is how long such a limit is not tried again.
	retryLimit = 24 * time.Hour
	// retryShortPod is how long a pod that was OOM-killed keeps to what its node had room for, until it asks for the rest again.
	retryShortPod = 15 * time.Second
)

func (p *planner) withdrawBlockedResizes() *Action { return p.firstAction(p.withdrawResize) }

// withdrawResize replaces a resize that the kubelet does not make by as much of it as it will. The kubelet accepts all of a pod's
// resizes or none, so until then the pod gets nothing, not even after an OOM kill.
func (p *planner) withdrawResize(pod *replica) *Action {
	if !pod.IsBlocked() || p.Recommendation == nil {
		return nil
	}
	if action := p.settleExtraCPU(pod); action != nil {
		return action
	}
	if p.cannotLowerLimit(pod) {
		return p.keepLimit(pod)
	}
	obstacle := pod.Obstacle()
	why := fmt.Sprintf("the node of the pod %s had no room (%s)", pod.Name, obstacle.Message)
	if !pod.IsDeferred() {
		why = fmt.Sprintf("the node of the pod %s has refused the resize (%s)", pod.Name, obstacle.Message)
	}
	raisesBoth := pod.Size[pods.CPU].Exceeds(pod.Granted[pods.CPU]) && pod.Size[pods.Memory].Exceeds(pod.Granted[pods.Memory])
	switch {
	case raisesBoth && obstacle.Reason != corev1.PodReasonError: // Memory cannot wait for CPU.
		return p.settleFor(pod, pods.Size{pods.CPU: pod.Granted[pods.CPU], pods.Memory: pod.Size[pods.Memory]}, why, note.RetrySize)
	case p.Workload.RestartsStuckResizes() && pod.Size != pod.Granted:
		return p.settleFor(pod, pod.Granted, why+", and the operator restarts such a pod", note.RetrySize)
	case obstacle.Reason == corev1.PodReasonError:
		return nil
	case p.shouldStopAsking(pod):
		return write(TookBackResize, NextStepDelay, "took back a resize, as "+why, p.withdrawAllResizes()...)
	case !pod.IsDeferred() && !p.isShort(pod) && p.Mode != Watching: // The change may replace the pods.
		return nil
	}
	if free := p.fitKubelet(pod, pod.Granted, pod.Size); free != pod.Granted {
		return p.settleFor(pod, free, why, note.RetrySize)
	}
	if p.Mode == Watching && !pod.IsDeferred() { // No change is under way that could replace the pod.
		return p.settleFor(pod, pod.Granted, why, note.RetrySize)
	}
	return nil
}

// shouldStopAsking reports whether a pod should stop asking for a raise that its kubelet has refused.
func (p *planner) shouldStopAsking(pod *replica) bool {
	if (p.Mode != Pending || IsHeld(p.Recommendation)) && p.isUnwanted(pod) {
		return true
	}
	if p.isShort(pod) {
		return false
	}
	return p.findPod((*replica).FindsNoRoom) != nil // The scheduler keeps the room for the resize, and another replica needs it more.
}

// isUnwanted reports whether a pod asks for more than it has, and more than anything calls for.
func (p *planner) isUnwanted(pod *replica) bool {
	wanted := p.current
	if !IsHeld(p.Recommendation) {
		wanted = p.target
	}
	memory := &wanted[pods.Memory].Request
	if !IsHeld(p.Recommendation) && p.isSized(pods.Memory) { // A cool-down may only delay it.
		*memory = max(*memory, p.Recommendation.GetRecommended().GetMemoryBytes())
	}
	if p.note.HasLimitAlone() {
		*memory = max(*memory, pod.Granted[pods.Memory].Limit)
	}
	*memory = max(*memory, p.owedMemory(pod).Capacity())
	return slices.ContainsFunc(pods.Resources, func(r pods.Resource) bool {
		most := max(wanted[r].Request, pod.Granted[r].Request)
		if p.note.IsStored() { // It may be catching up with the others.
			most = max(most, p.stillWanted(r).Request)
		}
		return p.target[r].Request > 0 && pod.Size[r].Request > most
	})
}

// settleFor has a pod ask for less of a change. The rest is not tried again on its node for a while.
func (p *planner) settleFor(pod *replica, size pods.Size, why string, retryAfter time.Duration) *Action {
	refusal := note.Refusal{Node: pod.Spec.NodeName, Reason: why, RetryAfter: retryAfter}
	for _, r := range pods.Resources {
		if size[r] != pod.Size[r] {
			refusal.Size[r] = pod.Size[r]
		}
	}
	resize := pod.resize(size)
	if size == pod.Granted { // with its nudges
		resize.Resources = *pod.ContainerStatus.Resources
	}
	n, _ := p.nextNote(pods.Size{})
	n = n.RecordResize(pod.Granted, size)
	if !pod.IsDeferred() {
		n = n.RecordRefusal(refusal)
		return write(TookBackResize, NextStepDelay, n.DescribeFailure(), resize, p.setNote(n))
	}
	refusal.Reason, refusal.RetryAfter = pod.describeDeferral(), p.retryRefusal(pod)
	if p.Workload.RestartsStuckResizes() {
		refusal.Reason += ", and the operator restarts such a pod"
	}
	return write(TookBackResize, NextStepDelay, fmt.Sprintf("settled for %s, as %s", size, why), resize, p.setNote(n.RecordNoRoom(refusal)))
}

// retryRefusal returns how long a pod does not ask again for what its kubelet had no room for. The next resize waits in the kubelet, which
// makes it as soon as there is room.
func (p *planner) retryRefusal(pod *replica) time.Duration {
	switch {
	case p.constraints().SeesAllPods: // The agent has only been late, and will not ask for more than is free.
		return retrySeenNode
	case p.Workload.RestartsStuckResizes(): // Each attempt may cost a restart.
		return note.RetrySize
	case p.isShort(pod):
		return retryShortPod
	default:
		return retryFullNode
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

// withdrawAllResizes is askForGranted with the note. That comes first, as afterwards no pod shows what the kubelets have refused.
func (p *planner) withdrawAllResizes() []Write {
	n, _ := p.nextNote(pods.Size{})
	return append(p.setNoteIfChanged(n), p.askForGranted()...)
}

// askForGranted makes pods ask for what they have, where their nodes have not granted more.
func (p *planner) askForGranted() (writes []Write) {
	for _, pod := range p.pods {
		if pod.AwaitsOwnResize() {
			writes = append(writes, ResizePod{pod.Pod, p.Container, *pod.ContainerStatus.Resources})
		}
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
