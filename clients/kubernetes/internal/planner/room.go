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

// budgets asks the package room whether a size fits, and turns the answers into constraints.
type budgets struct {
	*facts

	placement *placement
}

// checkRoom stops a raise of a pod in place that would take what another replica needs.
//
// A pod that is short of memory shares what is free with others that are, after the missing replicas that can start. Any other pod
// gets only what all pods can have.
func (b *budgets) checkRoom(pod *replica, raise room.Raise) *Action {
	if raise.To.Request > raise.From.Request {
		if obstacle := b.checkCertainRoom(pod); obstacle != nil {
			return obstacle
		}
	}
	resize := room.Resize{
		Raise: raise, Pod: pod.Replica, Successor: b.successor(pod).Replica,
		Missing: room.Absent{Count: b.set.CountMissing(), Size: b.nextSize(), Least: b.note.Template()}, Pending: b.returningPods(),
	}
	if b.Workload.RollingOut && b.set.LacksPod() { // It may be one more than the replicas.
		resize.Missing.Count = max(1, resize.Missing.Count)
		if raise.Resource == pods.Memory && raise.To.Request > raise.From.Request && b.hasGivenRaiseBack(pod) {
			return wait(PollInterval, "the pod %s has given its raise back, so that its rollout can start a pod", pod.Name)
		}
	}
	hasRecovered := pod.IsReady() && !pod.WasKilledSinceResize() && !pod.IsResizing()
	if raise.Resource == pods.Memory && b.isShort(pod) && !hasRecovered {
		resize.SharesWith = func(other *pods.Replica) bool {
			isOnFullNode := other.Spec.NodeName != pod.Spec.NodeName && b.account().HasLessThan(other, pods.Memory, b.unit(pods.Memory))
			isHeldBack := b.checkRelease(newReplica(other), pods.Memory, raise.To) != nil
			return isShort(other, b.now) && !isOnFullNode && !isHeldBack // Those two could not use their shares.
		}
	} else if obstacle := b.checkRoomForAll(b.set.Replicas, raise); obstacle != nil {
		return obstacle
	}
	return refuseForBudget(b.account().FindFullBudget(resize))
}

// checkCertainRoom keeps a pod that may preempt from a higher request, unless the agent knows all pods on its node.
func (b *budgets) checkCertainRoom(pod *replica) *Action {
	if b.mayPreemptInPlace(pod) && !b.requireConstraints().SeesAllPods {
		return lackRoom(pod, "other pods would be evicted if its node had no room, and the agent cannot tell what is free")
	}
	return nil
}

// mayPreemptInPlace reports whether a raise of a pod that does not fit makes others leave its node, instead of waiting. A kubelet does that
// for critical pods.
func (fs *facts) mayPreemptInPlace(pod *replica) bool {
	return pod.IsCritical() || (room.MayPreempt(pod.Pod) && fs.requireConstraints().ResizesPreempt)
}

// returningPods returns the replicas for which a pod leaves room on its node. Some are just being replaced. Others are refused or kept
// from that node by a size from the agent, and come back with an earlier size, in the end with the template's.
func (b *budgets) returningPods() room.Absent {
	returning := room.Absent{Size: append(b.note.Fallbacks(), b.nextSize())[0], Least: b.note.Template()}
	if room.MayPreempt(b.model().Pod) { // The webhook may not know of a raise yet, and such a pod would not wait to fall back.
		returning.Size = b.nextSize()
	}
	awaitedFor := schedulerBackoff
	if b.note.Size() != b.note.Template() {
		awaitedFor = maxFallbacks
	}
	hasJustFallenBack := b.note.StartFailure() != nil && b.since(b.note.Changed()) < maxMissing
	if b.set.Others > 0 || b.since(b.missingSince) < awaitedFor || hasJustFallenBack {
		returning.Count = min(b.set.CountMissing(), max(1, int64(b.set.Others)))
	}
	for _, pod := range b.pods {
		isUntried := min(b.since(pod.CreationTimestamp.Time), b.since(pod.OwnResize)) < schedulerBackoff
		mayFallBack := returning.Least.IsBelow(pod.Size) || b.hasGivenMoreThan(pod, returning.Size)
		if pod.Spec.NodeName == "" && (isUntried || mayFallBack) {
			returning.Count++
		}
	}
	if b.note.Leaving() != nil { // The ledger keeps the room of that one, on the node where it was.
		returning.Count = max(0, returning.Count-1)
	}
	return returning
}

// checkRoomForAll stops a raise unless the quotas allow it for some pods and the missing ones, and all replicas have found a node.
func (b *budgets) checkRoomForAll(replicas []*pods.Replica, raise room.Raise) *Action {
	if !raise.To.Exceeds(raise.From) {
		return nil
	}
	if pod := b.findPod((*replica).FindsNoRoom); pod != nil && !b.isOff(raise.Resource) { // Leaving cannot wait for a node.
		return wait(BlockedInterval, "%s", pod.DescribeNoRoom())
	}
	return b.checkQuotas(replicas, b.set.CountMissing()+b.countSurge(), raise)
}

// countSurge returns how many additional pods the workload's next rollout cannot do without. It is 0 if the quotas admit no such pod
// even now, or if the rollout has made it already. A rollout that is under way needs one in any case, as the pod that it has removed last
// may still fill the quota.
func (b *budgets) countSurge() int64 {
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

// checkQuotas refuses unless some pods and a number of new ones can all have a raise.
func (b *budgets) checkQuotas(replicas []*pods.Replica, newPods int64, raise room.Raise) *Action {
	return refuseForBudget(b.account().FindFullQuota(raise, replicas, newPods))
}

// checkNewPod refuses if the API server would not admit one more pod of a size.
func (b *budgets) checkNewPod(size pods.Size) (obstacle *Action) {
	for _, r := range pods.Resources {
		obstacle = cmp.Or(obstacle, b.checkLimitRanges(b.model(), r, size[r]), b.checkQuotas(nil, 1, room.Raise{Resource: r, To: size[r]}))
	}
	return obstacle
}

// checkNodes stops a raise unless all pods can have it where they run. Without any pod, a node has to be large enough for the whole
// target: one that is cut to the size of a node would find no room beside that node's other pods.
func (b *budgets) checkNodes(r pods.Resource, has, amount pods.Amount, want pods.Size) *Action {
	if amount.Request <= has.Request {
		return nil
	}
	if len(b.set.Nodes()) == 0 {
		return b.placement.checkLargestNode(want, nil)
	}
	return refuseForBudget(b.account().FindFullNode(r, amount))
}

// checkSuccessorNodes stops a raise for which pods are replaced, unless there is another node for them or their own have room for all
// of it. It is never cut to fill a node: the agent may not know all pods there, and a successor that does not fit is a lost replica.
func (b *budgets) checkSuccessorNodes(r pods.Resource, has, want pods.Size) *Action {
	if b.placement.checkLargestNode(want, b.set.Nodes()) == nil && !b.placement.wouldPreempt(b.model(), int64(len(b.pods)), has, want) {
		return nil
	}
	return b.checkNodes(r, has[r], want[r], want)
}

func (b *budgets) checkLimitRanges(pod *replica, r pods.Resource, amount pods.Amount) *Action {
	for _, limitRange := range b.requireConstraints().LimitRanges {
		for _, item := range limitRange.Spec.Limits {
			gets := pods.Amount{Request: cmp.Or(amount.Request, r.In(item.DefaultRequest)), Limit: cmp.Or(amount.Limit, r.In(item.Default))}
			if item.Type == corev1.LimitTypePod {
				gets = pod.Total(r, amount)
			}
			var violation string
			exceedsLimit := gets.Limit > 0 && gets.Request > gets.Limit
			switch least, most, ratio := r.In(item.Min), r.In(item.Max), item.MaxLimitRequestRatio[r.Name()]; {
			case gets.Request < least:
				violation = "has a minimum of " + r.Quantity(least).String()
			case most > 0 && max(gets.Request, gets.Limit) > most:
				violation = "has a maximum of " + r.Quantity(most).String()
			case item.Type == corev1.LimitTypeContainer && exceedsLimit:
				violation = "has a default limit of " + r.Quantity(gets.Limit).String()
			case !ratio.IsZero() && float64(gets.Limit) > float64(gets.Request)*ratio.AsApproximateFloat64():
				violation = "allows a limit of at most " + ratio.String() + " times the request"
			default:
				continue
			}
			return constrain("LimitRange "+limitRange.Name, "the LimitRange %s %s for each %s", limitRange.Name, violation, item.Type)
		}
	}
	return nil
}
