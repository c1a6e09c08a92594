package planner

import (
	"cmp"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/room"
)

// schedulerBackoff is how long the scheduler may take to try a pod again that has become smaller.
const schedulerBackoff = 10 * time.Second

// roomChecker checks whether a size fits on nodes, under ResourceQuotas and within LimitRanges. Each check returns nil if the size fits,
// and otherwise an Action that names the obstacle. Room is free capacity, and a budget is one node or one entry of a quota.
//
// b.account() computes what is free. The roomChecker decides which other replicas need a share of that. For example, a quota has 3Gi free,
// and a workload runs two of its three replicas, with 1Gi each. One pod could have all 3Gi more, but the third replica could then never
// start. So a raise has to leave room for two kinds of absent replica:
//   - Missing replicas have no pod yet. They need room under the quotas.
//   - Returning replicas (returningPods) are about to be scheduled. They need room on a node.
//
// A new pod can have three sizes, which are all in the note, the agent's annotation on the workload. The agent's webhook gives it nextSize.
// If the pod cannot start with that, the agent tries earlier sizes (note.Fallbacks), and last the template's size (note.Template).
type roomChecker struct {
	*facts

	placement *placement
}

// checkRoom stops a raise of a pod in place that does not fit, or that would take what another replica needs.
//
// Room is first set aside for the missing replicas that can start. A pod that is short of memory after an OOM kill shares the rest only
// with other such pods. Any other pod gets only as much as all replicas can have.
func (b *roomChecker) checkRoom(pod *replica, raise room.Raise) *Action {
	if raise.To.Request > raise.From.Request {
		if obstacle := b.checkCertainRoom(pod); obstacle != nil {
			return obstacle
		}
	}
	resize := room.Resize{
		Raise: raise, Pod: pod.Replica, Successor: b.successor(pod).Replica,
		Missing: room.AbsentReplicas{Count: b.set.CountMissing(), Size: b.nextSize(), Least: b.note.Template()}, Pending: b.returningPods(),
	}
	if b.Workload.RollingOut && b.set.LacksPod() { // The rollout may need one pod more than the workload has replicas.
		resize.Missing.Count = max(1, resize.Missing.Count)
		// The agent has just lowered this pod to free the quota for the rollout. Raising it again would undo that.
		if raise.Resource == pods.Memory && raise.To.Request > raise.From.Request && b.hasGivenRaiseBack(pod) {
			return wait(PollInterval, "the pod %s has given its raise back, so that its rollout can start a pod", pod.Name)
		}
	}
	hasRecovered := pod.IsReady() && !pod.WasKilledSinceResize() && !pod.IsResizing()
	if raise.Resource == pods.Memory && b.isShortOfMemory(pod) && !hasRecovered {
		resize.SharesWith = func(other *pods.Replica) bool {
			isOnFullNode := other.Spec.NodeName != pod.Spec.NodeName && b.account().HasLessThan(other, pods.Memory, b.unit(pods.Memory))
			isHeldBack := b.checkEarlierRelease(newReplica(other), pods.Memory, raise.To) != nil
			// A pod could not use its share if its node is full, or if it is from an earlier template that has not needed this much.
			return isShortOfMemory(other, b.now) && !isOnFullNode && !isHeldBack
		}
	} else if obstacle := b.checkRoomForAll(b.set.Replicas, raise); obstacle != nil {
		return obstacle
	}
	return refuseForBudget(b.account().FindFullBudget(resize))
}

// checkCertainRoom refuses a higher request for a pod whose resize may evict other pods, unless the agent sees all pods and so knows what
// is free.
func (b *roomChecker) checkCertainRoom(pod *replica) *Action {
	if b.mayPreemptInPlace(pod) && !b.requireConstraints().SeesAllPods {
		return refuseForFullNode(pod, "other pods would be evicted if its node had no room, and the agent cannot tell what is free")
	}
	return nil
}

// mayPreemptInPlace reports whether a resize of a pod that does not fit evicts other pods from the node, instead of waiting. A kubelet does
// that for critical pods, and in some clusters the scheduler does it for pods with a high priority.
func (fs *facts) mayPreemptInPlace(pod *replica) bool {
	return pod.IsCritical() || (room.MayPreempt(pod.Pod) && fs.requireConstraints().ResizesPreempt)
}

// returningPods returns the replicas that may soon need a node, so that a raise has to leave room for them there. It counts missing
// replicas that are probably just being replaced, and Pending pods that still have a chance to be scheduled. A pod that cannot start with a
// size from the agent comes back with a smaller one. So the room is computed for the first fallback, if there is one.
func (b *roomChecker) returningPods() room.AbsentReplicas {
	returning := room.AbsentReplicas{Size: append(b.note.Fallbacks(), b.nextSize())[0], Least: b.note.Template()}
	// A pod with a high priority would preempt others instead of waiting for a smaller size, and the webhook may not know of a raise yet.
	// So it needs room for the full size.
	if room.MayPreempt(b.sampleNewPod().Pod) {
		returning.Size = b.nextSize()
	}
	// Missing replicas count in three cases:
	//   - A pod is terminating (set.Others), so its replacement is about to come.
	//   - The replica went missing only a moment ago (awaitedFor). That time is longer if new pods get a size from the agent, because the
	//     agent may have to try each fallback.
	//   - The agent has just switched new pods to a fallback.
	awaitedFor := schedulerBackoff
	if b.note.Size() != b.note.Template() {
		awaitedFor = maxFallbackTime
	}
	hasJustFallenBack := b.note.StartFailure() != nil && b.since(b.note.ChangeTime()) < maxMissing
	if b.set.Others > 0 || b.since(b.missingSince) < awaitedFor || hasJustFallenBack {
		returning.Count = min(b.set.CountMissing(), max(1, int64(b.set.Others)))
	}
	for _, pod := range b.pods {
		// A pod without a node counts if the scheduler may not have tried its present size yet, or if it may still get a smaller size.
		isUntried := min(b.since(pod.CreationTimestamp.Time), b.since(pod.AgentResizeTime)) < schedulerBackoff
		mayFallBack := returning.Least.IsBelow(pod.Size) || b.isPendingWithRaiseAbove(pod, returning.Size)
		if pod.Spec.NodeName == "" && (isUntried || mayFallBack) {
			returning.Count++
		}
	}
	if b.note.UnfinishedEviction() != nil { // Room is kept already for the pod that the agent has evicted, on its old node.
		returning.Count = max(0, returning.Count-1)
	}
	return returning
}

// checkRoomForAll stops a raise unless the quotas allow it for the given replicas and for the missing ones. It also waits while any replica
// finds no node with enough room.
func (b *roomChecker) checkRoomForAll(replicas []*pods.Replica, raise room.Raise) *Action {
	if !raise.To.Exceeds(raise.From) {
		return nil
	}
	// If sizing is turned off, the return to the template's size must not wait for a node.
	if pod := b.findPod((*replica).FindsNoRoom); pod != nil && !b.isOff(raise.Resource) {
		return wait(BlockedInterval, "%s", pod.DescribeNoRoom())
	}
	return b.checkQuotas(replicas, b.set.CountMissing()+b.countExtraRolloutPods(), raise)
}

// countExtraRolloutPods returns for how many pods beyond the replicas a raise has to leave quota, which is 0 or 1. A rollout that allows no
// unavailable pod (NeedsSurge) has to create an extra pod first, and would hang without quota for it.
//   - If the extra pod exists already, the result is 0.
//   - During a rollout, it is 1 whatever the quotas admit now. The pod that was removed last may still count against them.
//   - Otherwise it is 1 only if the quotas admit the extra pod now. If they do not, the raise makes nothing worse.
func (b *roomChecker) countExtraRolloutPods() int64 {
	if !b.Workload.NeedsSurge || len(b.pods) > int(b.Workload.Replicas) {
		return 0
	}
	if b.Workload.RollingOut && b.set.HasOutdatedPods() {
		return 1
	}
	for _, r := range pods.Resources {
		if b.checkQuotas(nil, b.set.CountMissing()+1, room.Raise{Resource: r, To: b.note.Template()[r]}) != nil {
			return 0
		}
	}
	return 1
}

// checkQuotas refuses unless the quotas allow a raise for the given replicas and for a number of new pods.
func (b *roomChecker) checkQuotas(replicas []*pods.Replica, newPods int64, raise room.Raise) *Action {
	return refuseForBudget(b.account().FindFullQuota(raise, replicas, newPods))
}

// checkNewPod refuses if the API server would not admit one more pod of a size.
func (b *roomChecker) checkNewPod(size pods.Size) (obstacle *Action) {
	for _, r := range pods.Resources {
		obstacle = cmp.Or(obstacle, b.checkLimitRanges(b.sampleNewPod(), r, size[r]), b.checkQuotas(nil, 1, room.Raise{Resource: r, To: size[r]}))
	}
	return obstacle
}

// checkNodes stops a raise unless all pods can have it on their present nodes. If no pod has a node, some node has to be large enough for
// the whole wanted size. A size that was cut down to exactly that of a node would find no room beside that node's other pods.
func (b *roomChecker) checkNodes(r pods.Resource, current, amount pods.Amount, want pods.Size) *Action {
	if amount.Request <= current.Request {
		return nil
	}
	if len(b.set.Nodes()) == 0 {
		return b.placement.checkLargestNode(want, nil)
	}
	return refuseForBudget(b.account().FindFullNode(r, amount))
}

// checkSuccessorNodes stops a raise for which pods are replaced, unless another node is large enough for the new pods, or their present
// nodes have room for the whole raise. It never allows just the part that would fill a node: the agent may not know all pods there, and a
// new pod that does not fit is a lost replica.
func (b *roomChecker) checkSuccessorNodes(r pods.Resource, current, want pods.Size) *Action {
	if b.placement.checkLargestNode(want, b.set.Nodes()) == nil && !b.placement.wouldPreempt(b.sampleNewPod(), int64(len(b.pods)), current, want) {
		return nil
	}
	return b.checkNodes(r, current[r], want[r], want)
}

// checkLimitRanges refuses if a LimitRange would not admit a pod whose container has an amount.
func (b *roomChecker) checkLimitRanges(pod *replica, r pods.Resource, amount pods.Amount) *Action {
	for _, limitRange := range b.requireConstraints().LimitRanges {
		for _, item := range limitRange.Spec.Limits {
			// Check what the LimitRange would see: the container with the defaults filled in, or the whole pod.
			effective := pods.Amount{Request: cmp.Or(amount.Request, r.In(item.DefaultRequest)), Limit: cmp.Or(amount.Limit, r.In(item.Default))}
			if item.Type == corev1.LimitTypePod {
				effective = pod.Total(r, amount)
			}
			var violation string
			exceedsLimit := effective.Limit > 0 && effective.Request > effective.Limit
			switch least, most, ratio := r.In(item.Min), r.In(item.Max), item.MaxLimitRequestRatio[r.Name()]; {
			case effective.Request < least:
				violation = "has a minimum of " + r.Quantity(least).String()
			case most > 0 && max(effective.Request, effective.Limit) > most:
				violation = "has a maximum of " + r.Quantity(most).String()
			case item.Type == corev1.LimitTypeContainer && exceedsLimit:
				violation = "has a default limit of " + r.Quantity(effective.Limit).String()
			case !ratio.IsZero() && float64(effective.Limit) > float64(effective.Request)*ratio.AsApproximateFloat64():
				violation = "allows a limit of at most " + ratio.String() + " times the request"
			default:
				continue
			}
			return refuseForConstraint("LimitRange "+limitRange.Name, "the LimitRange %s %s for each %s", limitRange.Name, violation, item.Type)
		}
	}
	return nil
}
