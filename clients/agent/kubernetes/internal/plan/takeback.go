package plan

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
)

// maxLimitError is how long the kubelet may fail to lower a memory limit until the agent gives up.
const maxLimitError = 5 * time.Minute

// takeBackResize replaces a resize that the kubelet does not make by as much of it as it will. The kubelet accepts all of a pod's
// resizes or none, so until then the pod gets nothing, not even after an OOM kill.
func (p *planner) takeBackResize() *Action {
	return p.firstAction(func(pod *replica) *Action {
		if !pod.isBlocked() {
			return nil
		}
		if action := p.settleExtraCPU(pod); action != nil {
			return action
		}
		obstacle, targetCPU, resource := pod.obstacle(), p.target[CPU].Request, p.Workload.Resource()
		noRoom := fmt.Sprintf("the node of the pod %s had no room (%s)", pod.Name, obstacle.Message)
		isUnwanted := targetCPU > 0 && pod.size[CPU].Request > max(targetCPU, pod.granted[CPU].Request)
		isInfeasible := p.Mode == Watching && obstacle.Reason == corev1.PodReasonInfeasible // The next change may replace the pods.
		takesOthersRoom := !p.isShort(pod) && p.findPod((*replica).findsNoRoom) != nil
		switch {
		case p.cannotLowerLimit(pod):
			return p.keepLimit(pod)
		case pod.size[CPU].exceeds(pod.granted[CPU]) && pod.size[Memory].exceeds(pod.granted[Memory]) && obstacle.Reason != corev1.PodReasonError:
			return p.settleFor(pod, Size{CPU: pod.granted[CPU], Memory: pod.size[Memory]}, noRoom, retryNote)
		case resource != nil && resource.Kind.RestartsStuckResizes && pod.size != pod.granted:
			return p.settleFor(pod, pod.granted, noRoom+", and the operator restarts such a pod", retryNote)
		case obstacle.Reason == corev1.PodReasonError:
			return nil
		case p.isShort(pod) && p.fitFreeMemory(pod) != pod.granted:
			return p.settleFor(pod, p.fitFreeMemory(pod), noRoom, retryNote)
		case isUnwanted && p.Mode != Pending, isInfeasible, takesOthersRoom:
			return write(TookBackResize, NextStepDelay, "took back a resize, as "+noRoom, p.revertResizes(p.note)...)
		default:
			return nil
		}
	})
}

// settleFor has a pod ask for less of a change. The rest is not tried again on its node for a while.
func (p *planner) settleFor(pod *replica, size Size, why string, retryAfter time.Duration) *Action {
	var failed Size
	var nodes []string
	if earlier := p.failure(); earlier != nil && len(earlier.Nodes) > 0 { // Otherwise two failures would take turns.
		failed, nodes = SizeOf(earlier.Size), slices.DeleteFunc(slices.Clone(earlier.Nodes), func(node string) bool { return node == pod.Spec.NodeName })
	}
	note := p.draftNote(pod.granted)
	noted := SizeOf(note.Size)
	for _, r := range resources {
		if size[r] == pod.size[r] {
			continue
		}
		failed[r] = pod.size[r]
		if noted[r].exceeds(size[r]) == pod.size[r].exceeds(size[r]) { // The note goes further than what is left.
			noted[r] = size[r]
		}
	}
	takeBackNote(note, noted)
	note.Failure = p.newFailure(failed, why, retryAfter)
	note.Failure.Nodes = append(nodes, pod.Spec.NodeName)
	resize := pod.resize(size)
	if size == pod.granted { // with its nudges
		resize.Resources = *pod.status.Resources
	}
	return write(TookBackResize, NextStepDelay, describeFailure(note.Size, note.Failure), resize, p.setNote(note))
}

// takeBackNote gives a note a size that the kubelets have granted. It keeps the last size that ran, so that pods can give back what
// they got beyond that.
func takeBackNote(note *kube.Note, size Size) {
	note.Size = size.requirements()
	if note.Previous != nil && size.isBelow(SizeOf(*note.Previous)) {
		note.Previous = new(note.Size)
	}
}

// shortageMessage matches what the kubelet says of a resize that does not fit. Nothing else tells an agent that sees only some
// namespaces how much of a node is free.
var shortageMessage = regexp.MustCompile(`(cpu|memory), requested: (\d+), used: (\d+), capacity: (\d+)`)

// shortage returns how much of a resource the node of a blocked pod lacks, if the kubelet says so.
func (r *replica) shortage(resource Resource) (missing int64, ok bool) {
	match := shortageMessage.FindStringSubmatch(r.obstacle().Message)
	if match == nil || match[1] != resource.String() {
		return 0, false
	}
	number := func(i int) int64 {
		n, _ := strconv.ParseInt(match[i], 10, 64) // It is the largest possible if there are too many digits.
		return n
	}
	return max(1, number(2)+number(3)-number(4)), true
}

// fitFreeMemory returns as much of a blocked resize as the kubelet says is free, or else what the pod has.
func (p *planner) fitFreeMemory(pod *replica) Size {
	if missing, ok := pod.shortage(Memory); ok {
		return p.fitBelow(pod.granted, pod.size, Memory, missing)
	}
	return pod.granted
}

// fitBelow cuts a resize by what is missing of a resource. If that cuts nothing, it returns the size before.
func (p *planner) fitBelow(has, asked Size, lacking Resource, missing int64) Size {
	size, _ := p.fit(has, asked, func(r Resource, amount Amount) *Action {
		if r == lacking && amount.Request > max(asked[r].Request-missing, has[r].Request) {
			return refuse("the node has no room")
		}
		return nil
	})
	if size == asked {
		return has
	}
	return size
}

// revertResizes makes pods ask for what they have, where their nodes have not granted more, and takes that size out of a note.
func (p *planner) revertResizes(note *kube.Note) (writes []Write) {
	for _, pod := range p.pods {
		if !pod.awaitsOwnResize() {
			continue
		}
		if note != nil && note.Rollback == nil && pod.size.Has(SizeOf(note.Size)) {
			note = new(*note)
			takeBackNote(note, pod.granted)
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
		(p.since(since) > maxLimitError || pod.awaitsExtraCPU() || slices.ContainsFunc(kube.LongRunning(&pod.Spec), needsMore))
}

// keepLimit takes back a lower memory limit. The request stays lower unless it has to equal the limit.
func (p *planner) keepLimit(pod *replica) *Action {
	why := fmt.Sprintf("the node of the pod %s could not lower the memory limit (%s)", pod.Name, pod.obstacle().Message)
	size := pod.size
	size[Memory].Limit = pod.granted[Memory].Limit
	if pod.size[Memory].Request == pod.size[Memory].Limit && size != pod.size {
		size[Memory] = pod.granted[Memory]
		return p.settleFor(pod, size, why, retryLimit)
	}
	resize := ResizePod{pod.Pod, p.Container, *pod.container.Resources.DeepCopy()}
	resize.Resources.Limits[corev1.ResourceMemory] = *pod.status.Resources.Limits.Memory()
	if size == pod.size { // It was a nudge.
		resize.Resources = *pod.status.Resources
	}
	return write(TookBackResize, PollInterval, "kept the limit, as "+why, resize)
}
