package planner

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/room"
	"github.com/tidemark-project/tidemark/internal/kube"
)

const (
	// maxLimitError is how long the kubelet may fail to lower a memory limit before the agent gives up.
	maxLimitError = 5 * time.Minute
	// retryLimit is how long the agent then waits before it tries to lower that limit again.
	retryLimit = 24 * time.Hour
	// retryShortPod is how long a pod that was OOM-killed stays at the size that its node had room for, before it asks for the rest again.
	retryShortPod = 15 * time.Second
)

// withdrawer takes back resizes that the API server has accepted, but that a kubelet does not apply. Such a resize is called blocked. The
// pod's spec (pod.Size) then differs from what the kubelet has applied (pod.Granted).
//
// The kubelet applies all pending changes of a pod or none. For example, a pod asks for 4 cores instead of 1 and, after an OOM kill, for
// 2Gi instead of 1Gi. If the node lacks the cores, the pod gets no memory either. So the withdrawer makes it ask for 1 core and 2Gi.
//
// The kubelet gives one of three reasons (pod.ResizeObstacle), which are usually handled as follows:
//   - Deferred: the node has no room now. The pod asks for the part that fits. If none fits, the resize stays pending.
//   - Infeasible: the node will never apply it. The pod asks for the part that fits, or goes back to Granted. If a recommendation is being
//     applied (hasActiveChange), the resize may stay, so that the resizer sees it and replaces the pods.
//   - Error: the kubelet has failed, and tries again by itself. The agent gives up only on lowering a memory limit (keepLimit).
//
// withdrawResize has the exceptions. Refused sizes are recorded in the note, the agent's annotation on the workload, so that they are not
// asked for again at once. A pod is short of memory if it was recently OOM-killed.
type withdrawer struct {
	*facts

	fitter     *fitter
	podSizer   *podSizer
	noteKeeper *noteKeeper
}

func (w *withdrawer) withdrawBlockedResizes() *Action { return w.firstAction(w.withdrawResize) }

// withdrawResize replaces a pod's blocked resize by the part of it that the kubelet will apply. It returns nil if the pod has no blocked
// resize, or should go on waiting.
func (w *withdrawer) withdrawResize(pod *replica) *Action {
	if !pod.IsResizeBlocked() || (w.Recommendation == nil && !w.IsLeaving) {
		return nil
	}
	if action := w.withdrawExtraCPU(pod); action != nil {
		return action
	}
	if !pod.IsSpecObserved() {
		return nil // The kubelet has not seen the latest resize, so the obstacle is about an earlier one.
	}
	if w.cannotLowerLimit(pod) {
		return w.keepLimit(pod)
	}
	obstacle := pod.ResizeObstacle()
	why := fmt.Sprintf("the node of the pod %s had no room (%s)", pod.Name, obstacle.Message)
	if !pod.IsDeferred() {
		why = fmt.Sprintf("the node of the pod %s has refused the resize (%s)", pod.Name, obstacle.Message)
	}
	raisesBoth := pod.Size[pods.CPU].Exceeds(pod.Granted[pods.CPU]) && pod.Size[pods.Memory].Exceeds(pod.Granted[pods.Memory])
	lacksOnlyMemory := room.RefusesOnlyMemory(pod.Replica) || (pod.IsDeferred() && room.ShortageOf(pod.Replica).IsOf(pods.Memory))
	switch {
	case raisesBoth && !w.hasActiveChange && room.RefusesOnlyMemory(pod.Replica):
		// The kubelet resizes no memory, and no change is in progress that could replace the pod. Keep the raise of CPU.
		return w.reduceResize(pod, pod.Size.With(pods.Memory, pod.Granted[pods.Memory]), why, note.RetrySize)
	case raisesBoth && obstacle.Reason != corev1.PodReasonError && !lacksOnlyMemory:
		// The CPU may be what blocks the resize. Memory is more urgent, so ask for it alone.
		return w.reduceResize(pod, pods.Size{pods.CPU: pod.Granted[pods.CPU], pods.Memory: pod.Size[pods.Memory]}, why, note.RetrySize)
	// The workload's operator restarts a pod whose resize stays pending.
	case w.Workload.RestartsStuckResizes() && pod.Size != pod.Granted:
		return w.reduceResize(pod, pod.Granted, why+", and the operator restarts such a pod", note.RetrySize)
	case pod.IsDeferred() && pod.Granted.IsBelow(pod.Size) && w.mayPreemptInPlace(pod):
		// Another pod has taken the room first, and would be preempted if this resize stayed pending.
		return w.reduceResize(pod, w.fitter.fitKubelet(pod, pod.Granted, pod.Size), why, note.RetrySize)
	case obstacle.Reason == corev1.PodReasonError: // The kubelet tries again by itself.
		return nil
	case w.shouldStopAsking(pod):
		return write(TookBackResize, NextStepDelay, "took back a resize, as "+why, w.withdrawAllResizes()...)
	case !pod.IsDeferred() && !w.isShortOfMemory(pod) && w.hasActiveChange:
		// The change that is in progress may replace the pods instead (see resizer.awaitResizes).
		return nil
	}
	// Ask for the part that the kubelet's message says it has room for, if there is such a part.
	if free := w.fitter.fitKubelet(pod, pod.Granted, pod.Size); free != pod.Granted {
		return w.reduceResize(pod, free, why, note.RetrySize)
	}
	// No part fits. A deferred resize stays, as the kubelet applies it once there is room. An infeasible one stays only if the change in
	// progress may replace all pods through their template. A replica that is down cannot wait for that, and is evicted instead, provided
	// that the webhook can size the new pod.
	mayBeRolledOut := w.hasActiveChange && (pod.IsReady() || w.Agent.Webhook == NoWebhook)
	if !mayBeRolledOut && !pod.IsDeferred() {
		return w.reduceResize(pod, pod.Granted, why, note.RetrySize)
	}
	return nil
}

// shouldStopAsking reports whether a pod should stop asking for a raise that its kubelet has refused.
func (w *withdrawer) shouldStopAsking(pod *replica) bool {
	if w.isUnwanted(pod) {
		return true
	}
	isOptionalRaise := func(r pods.Resource) bool { return pod.Size[r].Exceeds(pod.Granted[r]) && !w.isOff(r) }
	// Keep asking if the pod needs the memory, or if the resize has no raise that could be given up: it only lowers, or it returns to the
	// template's size because sizing is turned off. The planner would ask for such a resize again at once.
	if w.isShortOfMemory(pod) || !slices.ContainsFunc(pods.Resources, isOptionalRaise) {
		return false
	}
	// The scheduler counts a pending resize as made, and a replica that finds no node needs that room more.
	return w.findPod((*replica).FindsNoRoom) != nil
}

// isUnwanted reports whether a pod asks for a raise that nothing calls for any more. That is so if a request in its spec is above all of
// these:
//   - what the kubelet has granted;
//   - the size from which the server has computed its recommendation (current);
//   - the size that the server asks for (target), and the size that the agent has stored for all pods to reach (the goal). These two do not
//     count while the server holds back all changes.
func (w *withdrawer) isUnwanted(pod *replica) bool {
	wanted := w.note.Goal().Size
	if IsHeld(w.Recommendation) {
		wanted = pods.Size{}
	}
	// Two raises of memory are wanted in any case: a request that catches up with a limit which was raised alone for lack of room, and the
	// least memory for a pod that was OOM-killed.
	memory := &wanted[pods.Memory].Request
	if w.note.HasLimitAboveRequest() {
		*memory = max(*memory, pod.Granted[pods.Memory].Limit)
	}
	*memory = max(*memory, w.podSizer.minMemoryAfterKill(pod).Capacity())
	return slices.ContainsFunc(pods.Resources, func(r pods.Resource) bool {
		most := max(wanted[r].Request, w.current[r].Request, pod.Granted[r].Request)
		if !IsHeld(w.Recommendation) {
			most = max(most, w.target[r].Request)
		}
		return pod.Size[r].Request > most
	})
}

// reduceResize replaces a pod's blocked resize by one to the given size. It records the refusal in the note, the agent's annotation on the
// workload, so that the rest is not tried again on that node for a while.
func (w *withdrawer) reduceResize(pod *replica, size pods.Size, why string, retryAfter time.Duration) *Action {
	refusal := note.Refusal{Node: pod.Spec.NodeName, Reason: why, RetryAfter: retryAfter}
	for _, r := range pods.Resources {
		if r == pods.CPU && room.RefusesOnlyMemory(pod.Replica) {
			continue // The kubelet would grant the CPU alone, so do not record it as refused.
		}
		if size[r] != pod.Size[r] {
			refusal.Size[r] = pod.Size[r]
		}
	}
	resize := pod.resize(size)
	// Copy the granted resources exactly. A Size lacks the nudges, the few Ki that the agent may have added to repair a cgroup.
	if size == pod.Granted {
		resize.Resources = *pod.ContainerStatus.Resources
	}
	n, _ := w.noteKeeper.nextNote(pods.Size{})
	n = n.RecordResize(pod.Granted, size)
	if !pod.IsDeferred() {
		n = n.RecordRefusal(refusal)
		return write(TookBackResize, NextStepDelay, n.Describe(n.ResizeFailure()), resize, w.setNote(n))
	}
	refusal.Reason, refusal.RetryAfter = pod.describeDeferral(), w.noRoomRetryDelay(pod)
	if w.Workload.RestartsStuckResizes() {
		refusal.Reason += ", and the operator restarts such a pod"
	}
	return write(TookBackResize, NextStepDelay, fmt.Sprintf("reduced the resize to %s, as %s", size, why), resize, w.setNote(n.RecordNoRoom(refusal)))
}

// noRoomRetryDelay returns how long a pod waits before it asks again for a raise that its kubelet had no room for. The next resize then
// stays deferred, and the kubelet applies it as soon as there is room.
func (w *withdrawer) noRoomRetryDelay(pod *replica) time.Duration {
	switch {
	case w.requireConstraints().SeesAllPods: // The agent's data were only out of date. It will not ask for more than is free.
		return retrySeenNode
	case w.Workload.RestartsStuckResizes(): // Each attempt may cost a restart.
		return note.RetrySize
	case w.isShortOfMemory(pod):
		return retryShortPod
	default:
		return retryFullNode
	}
}

// withdrawAllResizes returns the writes of askForGranted, preceded by that of the note. The note comes first, because afterwards no pod
// shows what the kubelets have refused.
func (w *withdrawer) withdrawAllResizes() []Write {
	n, _ := w.noteKeeper.nextNote(pods.Size{})
	return append(w.setNoteIfChanged(n), w.askForGranted()...)
}

// askForGranted returns the writes that take back all of the agent's pending resizes, by setting each pod's spec to what its kubelet has
// granted.
func (w *withdrawer) askForGranted() (writes []Write) {
	for _, pod := range w.pods {
		if pod.AwaitsAgentResize() {
			writes = append(writes, ResizePod{pod.Pod, w.Container, *pod.ContainerStatus.Resources})
		}
	}
	return writes
}

// cannotLowerLimit reports whether to give up on lowering the memory limit of a blocked pod. The kubelet refuses a limit below the usage
// including the page cache, and that usage may never fall.
func (w *withdrawer) cannotLowerLimit(pod *replica) bool {
	if pod.ResizeObstacle().Reason != corev1.PodReasonError || pods.Memory.In(pod.Container.Resources.Limits) >= pods.GrantedLimit(pod.ContainerStatus) {
		return false
	}
	since := pod.ResizeObstacle().LastTransitionTime.Time
	if w.since(since) > maxLimitError {
		return true
	}
	// The error blocks all other resizes of the pod, so give up at once if any container needs more.
	needsMore := func(other *corev1.Container) bool {
		status := kube.StatusOf(pod.Pod, other.Name)
		awaitsRaise := status.Resources != nil && pods.Memory.In(other.Resources.Limits) > pods.GrantedLimit(status)
		return awaitsRaise || !pods.KillTime(status).Before(since)
	}
	return pod.AwaitsExtraCPU() || slices.ContainsFunc(kube.LongRunning(&pod.Spec), needsMore)
}

// keepLimit takes back a lower memory limit that the kubelet cannot apply. The request stays lowered, unless it has to equal the limit.
func (w *withdrawer) keepLimit(pod *replica) *Action {
	why := fmt.Sprintf("the node of the pod %s could not lower the memory limit (%s)", pod.Name, pod.ResizeObstacle().Message)
	size := pod.Size
	size[pods.Memory].Limit = pod.Granted[pods.Memory].Limit
	if pod.Size[pods.Memory].Request == pod.Size[pods.Memory].Limit && size != pod.Size {
		size[pods.Memory] = pod.Granted[pods.Memory]
		return w.reduceResize(pod, size, why, retryLimit)
	}
	resize := ResizePod{pod.Pod, w.Container, *pod.Container.Resources.DeepCopy()}
	resize.Resources.Limits[corev1.ResourceMemory] = *pod.ContainerStatus.Resources.Limits.Memory()
	if size == pod.Size { // The limits differ only by a nudge, the few Ki that repair a cgroup (repair.go).
		resize.Resources = *pod.ContainerStatus.Resources
	}
	return write(TookBackResize, PollInterval, "kept the limit, as "+why, resize)
}

// keepsBoost reports whether the kubelet of a blocked pod has refused for good to take back the extra CPU that the pod got for its start.
func (w *withdrawer) keepsBoost(pod *replica) bool {
	if pod.ResizeObstacle().Reason != corev1.PodReasonInfeasible || pod.GrantedCPU() == pod.CPU {
		return false
	}
	return kube.ReadBoost(pod.Annotations, w.Container).IsIn(kube.ResourcesOf(pod.ContainerStatus.Resources))
}

// withdrawExtraCPU is withdrawResize for a blocked resize that adds temporary CPU for a surge of load, or that takes back a startup boost.
// pod.CPU is the CPU in the spec including such extra CPU, which Size and Granted leave out. Unless a case below decides otherwise, the pod
// goes back to the CPU that it was granted. The result is nil for any other resize.
func (w *withdrawer) withdrawExtraCPU(pod *replica) *Action {
	obstacle, granted, keepsBoost := pod.ResizeObstacle(), pod.GrantedCPU(), w.keepsBoost(pod)
	if !keepsBoost && !pod.AwaitsExtraCPU() {
		return nil
	}
	if obstacle.Reason == corev1.PodReasonError {
		return nil
	}
	why := fmt.Sprintf("the node of the pod %s has refused the resize (%s)", pod.Name, obstacle.Message)
	refusal := note.Refusal{Node: pod.Spec.NodeName, Size: pods.Size{pods.CPU: pod.CPU}, Reason: why, RetryAfter: retryFullNode}
	n, reduced := w.note, granted
	switch {
	case !pod.IsSpecObserved(): // The condition is about an earlier resize.
		return wait(PollInterval, "the pod %s is being resized", pod.Name)
	case room.ShortageOf(pod.Replica).IsOf(pods.CPU): // The kubelet says how much CPU is free, so ask for that much.
		reduced = newPlanner(w.withExtraCPU()).fitter.fitKubelet(pod, pods.Size{pods.CPU: granted}, pods.Size{pods.CPU: pod.CPU})[pods.CPU]
		if w.requireConstraints().SeesAllPods {
			refusal.RetryAfter = retrySeenNode
		}
	case pod.Size[pods.Memory].Exceeds(pod.Granted[pods.Memory]) && !w.isShortOfMemory(pod):
		// A raise of memory that is not urgent blocks the resize, so that raise is taken back.
		return w.reduceResize(pod, pod.Granted, why, note.RetrySize)
	case keepsBoost: // Remember that this node does not take boosts back.
		refusal.RetryAfter = retryLimit
		n = n.RecordKeptBoost(refusal)
	case obstacle.Reason == corev1.PodReasonInfeasible:
		refusal.RetryAfter = note.RetrySize
	}
	return write(TookBackResize, NextStepDelay, fmt.Sprintf("reduced the resize to %s of cpu, as %s", pods.CPU.Describe(reduced), why), pod.resizeCPU(reduced), w.setNote(n.RecordExtraCPURefusal(refusal)))
}
