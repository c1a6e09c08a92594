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
	// maxLimitError is how long the kubelet may fail to lower a memory limit until the agent gives up.
	maxLimitError = 5 * time.Minute
	// retryLimit is how long such a limit is not tried again.
	retryLimit = 24 * time.Hour
	// retryShortPod is how long a pod that was OOM-killed keeps to what its node had room for, until it asks for the rest again.
	retryShortPod = 15 * time.Second
)

// withdrawer takes back the resizes that a kubelet does not make.
type withdrawer struct {
	*facts

	fitter     *fitter
	podSizer   *podSizer
	noteKeeper *noteKeeper
}

func (w *withdrawer) withdrawBlockedResizes() *Action { return w.firstAction(w.withdrawResize) }

// withdrawResize replaces a resize that the kubelet does not make by as much of it as it will. The kubelet accepts all of a pod's
// resizes or none, so until then the pod gets nothing, not even after an OOM kill.
func (w *withdrawer) withdrawResize(pod *replica) *Action {
	if !pod.IsBlocked() || (w.Recommendation == nil && !w.IsLeaving) {
		return nil
	}
	if action := w.settleExtraCPU(pod); action != nil {
		return action
	}
	if !pod.IsSeen() {
		return nil // The obstacle is that of an earlier resize.
	}
	if w.cannotLowerLimit(pod) {
		return w.keepLimit(pod)
	}
	obstacle := pod.Obstacle()
	why := fmt.Sprintf("the node of the pod %s had no room (%s)", pod.Name, obstacle.Message)
	if !pod.IsDeferred() {
		why = fmt.Sprintf("the node of the pod %s has refused the resize (%s)", pod.Name, obstacle.Message)
	}
	raisesBoth := pod.Size[pods.CPU].Exceeds(pod.Granted[pods.CPU]) && pod.Size[pods.Memory].Exceeds(pod.Granted[pods.Memory])
	lacksOnlyMemory := room.RefusesOnlyMemory(pod.Replica) || (pod.IsDeferred() && room.ShortageOf(pod.Replica).IsOf(pods.Memory))
	switch {
	case raisesBoth && !w.isOpen && room.RefusesOnlyMemory(pod.Replica):
		return w.settleFor(pod, pod.Size.With(pods.Memory, pod.Granted[pods.Memory]), why, note.RetrySize)
	case raisesBoth && obstacle.Reason != corev1.PodReasonError && !lacksOnlyMemory: // Memory cannot wait for CPU.
		return w.settleFor(pod, pods.Size{pods.CPU: pod.Granted[pods.CPU], pods.Memory: pod.Size[pods.Memory]}, why, note.RetrySize)
	case w.Workload.RestartsStuckResizes() && pod.Size != pod.Granted:
		return w.settleFor(pod, pod.Granted, why+", and the operator restarts such a pod", note.RetrySize)
	case pod.IsDeferred() && pod.Granted.IsBelow(pod.Size) && w.mayPreemptInPlace(pod):
		// Another pod has taken the room first, and would be preempted while this one waits.
		return w.settleFor(pod, w.fitter.fitKubelet(pod, pod.Granted, pod.Size), why, note.RetrySize)
	case obstacle.Reason == corev1.PodReasonError:
		return nil
	case w.shouldStopAsking(pod):
		return write(TookBackResize, NextStepDelay, "took back a resize, as "+why, w.withdrawAllResizes()...)
	case !pod.IsDeferred() && !w.isShort(pod) && w.isOpen: // The change may replace the pods.
		return nil
	}
	if free := w.fitter.fitKubelet(pod, pod.Granted, pod.Size); free != pod.Granted {
		return w.settleFor(pod, free, why, note.RetrySize)
	}
	// A change may replace all pods through their template. A replica that is down cannot wait for that, and is evicted instead.
	mayBeRolledOut := w.isOpen && (pod.IsReady() || w.Agent.Webhook == NoWebhook)
	if !mayBeRolledOut && !pod.IsDeferred() {
		return w.settleFor(pod, pod.Granted, why, note.RetrySize)
	}
	return nil
}

// shouldStopAsking reports whether a pod should stop asking for a raise that its kubelet has refused.
func (w *withdrawer) shouldStopAsking(pod *replica) bool {
	if w.isUnwanted(pod) {
		return true
	}
	isOptionalRaise := func(r pods.Resource) bool { return pod.Size[r].Exceeds(pod.Granted[r]) && !w.isOff(r) }
	if w.isShort(pod) || !slices.ContainsFunc(pods.Resources, isOptionalRaise) { // Any other resize would be asked for again at once.
		return false
	}
	return w.findPod((*replica).FindsNoRoom) != nil // The scheduler keeps the room for the resize, and another replica needs it more.
}

// isUnwanted reports whether a pod asks for more than it has, and more than its goal. Under a hold, it may ask only for what has run.
func (w *withdrawer) isUnwanted(pod *replica) bool {
	wanted := w.note.Goal().Size
	if IsHeld(w.Recommendation) {
		wanted = pods.Size{}
	}
	memory := &wanted[pods.Memory].Request
	if w.note.HasLimitAlone() {
		*memory = max(*memory, pod.Granted[pods.Memory].Limit)
	}
	*memory = max(*memory, w.podSizer.owedMemory(pod).Capacity())
	return slices.ContainsFunc(pods.Resources, func(r pods.Resource) bool {
		most := max(wanted[r].Request, w.current[r].Request, pod.Granted[r].Request)
		if !IsHeld(w.Recommendation) {
			most = max(most, w.target[r].Request)
		}
		return pod.Size[r].Request > most
	})
}

// settleFor has a pod ask for less of a change. The rest is not tried again on its node for a while.
func (w *withdrawer) settleFor(pod *replica, size pods.Size, why string, retryAfter time.Duration) *Action {
	refusal := note.Refusal{Node: pod.Spec.NodeName, Reason: why, RetryAfter: retryAfter}
	for _, r := range pods.Resources {
		if r == pods.CPU && room.RefusesOnlyMemory(pod.Replica) {
			continue // Its kubelet would grant that alone.
		}
		if size[r] != pod.Size[r] {
			refusal.Size[r] = pod.Size[r]
		}
	}
	resize := pod.resize(size)
	if size == pod.Granted { // with its nudges
		resize.Resources = *pod.ContainerStatus.Resources
	}
	n, _ := w.noteKeeper.nextNote(pods.Size{})
	n = n.RecordResize(pod.Granted, size)
	if !pod.IsDeferred() {
		n = n.RecordRefusal(refusal)
		return write(TookBackResize, NextStepDelay, n.Describe(n.ResizeFailure()), resize, w.setNote(n))
	}
	refusal.Reason, refusal.RetryAfter = pod.describeDeferral(), w.retryRefusal(pod)
	if w.Workload.RestartsStuckResizes() {
		refusal.Reason += ", and the operator restarts such a pod"
	}
	return write(TookBackResize, NextStepDelay, fmt.Sprintf("settled for %s, as %s", size, why), resize, w.setNote(n.RecordNoRoom(refusal)))
}

// retryRefusal returns how long a pod does not ask again for what its kubelet had no room for. The next resize waits in the kubelet, which
// makes it as soon as there is room.
func (w *withdrawer) retryRefusal(pod *replica) time.Duration {
	switch {
	case w.requireConstraints().SeesAllPods: // The agent has only been late, and will not ask for more than is free.
		return retrySeenNode
	case w.Workload.RestartsStuckResizes(): // Each attempt may cost a restart.
		return note.RetrySize
	case w.isShort(pod):
		return retryShortPod
	default:
		return retryFullNode
	}
}

// withdrawAllResizes is askForGranted with the note. That comes first, as afterwards no pod shows what the kubelets have refused.
func (w *withdrawer) withdrawAllResizes() []Write {
	n, _ := w.noteKeeper.nextNote(pods.Size{})
	return append(w.setNoteIfChanged(n), w.askForGranted()...)
}

// askForGranted makes pods ask for what they have, where their nodes have not granted more.
func (w *withdrawer) askForGranted() (writes []Write) {
	for _, pod := range w.pods {
		if pod.AwaitsOwnResize() {
			writes = append(writes, ResizePod{pod.Pod, w.Container, *pod.ContainerStatus.Resources})
		}
	}
	return writes
}

// cannotLowerLimit reports whether to give up on a lower memory limit of a blocked pod. The kubelet refuses one below the usage
// including page cache, which may never fall.
func (w *withdrawer) cannotLowerLimit(pod *replica) bool {
	if pod.Obstacle().Reason != corev1.PodReasonError || pods.Memory.In(pod.Container.Resources.Limits) >= pods.GrantedLimit(pod.ContainerStatus) {
		return false
	}
	since := pod.Obstacle().LastTransitionTime.Time
	if w.since(since) > maxLimitError {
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
func (w *withdrawer) keepLimit(pod *replica) *Action {
	why := fmt.Sprintf("the node of the pod %s could not lower the memory limit (%s)", pod.Name, pod.Obstacle().Message)
	size := pod.Size
	size[pods.Memory].Limit = pod.Granted[pods.Memory].Limit
	if pod.Size[pods.Memory].Request == pod.Size[pods.Memory].Limit && size != pod.Size {
		size[pods.Memory] = pod.Granted[pods.Memory]
		return w.settleFor(pod, size, why, retryLimit)
	}
	resize := ResizePod{pod.Pod, w.Container, *pod.Container.Resources.DeepCopy()}
	resize.Resources.Limits[corev1.ResourceMemory] = *pod.ContainerStatus.Resources.Limits.Memory()
	if size == pod.Size { // It was a nudge.
		resize.Resources = *pod.ContainerStatus.Resources
	}
	return write(TookBackResize, PollInterval, "kept the limit, as "+why, resize)
}

// keepsBoost reports whether the kubelet of a blocked pod has refused for good to take back its boost.
func (w *withdrawer) keepsBoost(pod *replica) bool {
	if pod.Obstacle().Reason != corev1.PodReasonInfeasible || pod.GrantedCPU() == pod.CPU {
		return false
	}
	return kube.ReadBoost(pod.Annotations, w.Container).IsIn(kube.ResourcesOf(pod.ContainerStatus.Resources))
}

// settleExtraCPU is withdrawResize for a blocked pod that asks for extra CPU, or to lose its boost.
func (w *withdrawer) settleExtraCPU(pod *replica) *Action {
	obstacle, has, keepsBoost := pod.Obstacle(), pod.GrantedCPU(), w.keepsBoost(pod)
	if !keepsBoost && !pod.AwaitsExtraCPU() {
		return nil
	}
	if obstacle.Reason == corev1.PodReasonError {
		return nil
	}
	why := fmt.Sprintf("the node of the pod %s has refused the resize (%s)", pod.Name, obstacle.Message)
	refusal := note.Refusal{Node: pod.Spec.NodeName, Size: pods.Size{pods.CPU: pod.CPU}, Reason: why, RetryAfter: retryFullNode}
	n, gets := w.note, has
	switch {
	case !pod.IsSeen(): // The condition is about an earlier resize.
		return wait(PollInterval, "the pod %s is being resized", pod.Name)
	case room.ShortageOf(pod.Replica).IsOf(pods.CPU):
		gets = newPlanner(w.withExtraCPU()).fitter.fitKubelet(pod, pods.Size{pods.CPU: has}, pods.Size{pods.CPU: pod.CPU})[pods.CPU]
		if w.requireConstraints().SeesAllPods {
			refusal.RetryAfter = retrySeenNode
		}
	case pod.Size[pods.Memory].Exceeds(pod.Granted[pods.Memory]) && !w.isShort(pod): // Memory that can wait is in the way.
		return w.settleFor(pod, pod.Granted, why, note.RetrySize)
	case keepsBoost:
		refusal.RetryAfter = retryLimit
		n = n.RecordKeptBoost(refusal)
	case obstacle.Reason == corev1.PodReasonInfeasible:
		refusal.RetryAfter = note.RetrySize
	}
	return write(TookBackResize, NextStepDelay, fmt.Sprintf("settled for %s of cpu, as %s", pods.CPU.Describe(gets), why), pod.resizeCPU(gets), w.setNote(n.RecordExtraCPURefusal(refusal)))
}
