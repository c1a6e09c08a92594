package plan

import (
	"cmp"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/room"
)

// growth returns how much more of the budget some pods take if they have what they want, and some of them at least an amount.
func growth(b *room.Budget, replicas []*replica, amount pods.Amount, gets func(*replica) bool) (more int64) {
	for _, pod := range replicas {
		if !b.Covers(pod.Replica) {
			continue
		}
		planned := b.Usage(pod.Replica, pod.Wanted[b.Resource])
		if gets(pod) {
			planned = max(planned, b.Usage(pod.Replica, amount))
		}
		more += max(0, planned-b.Usage(pod.Replica, pod.Size[b.Resource]))
	}
	return more
}

func anyPod(*replica) bool { return true }

func refuseForBudget(b *room.Budget) *Action {
	action := constrain(b.Name, "the %s has %s of %s, which is not enough for all of its pods", b.Name, b.Resource.Quantity(b.Hard), b.ID.Key)
	action.budget, action.lacksRoom, action.fullNode = b, true, b.ID.Node
	return action
}

// budgetsOf returns the quotas of a resource that apply to the workload's pods, and then the nodes that those run on or, for a
// DaemonSet, are about to. Room that is kept for a claim of a better rank does not count as free.
func (p *planner) budgetsOf(r pods.Resource) []*room.Budget {
	if p.budgets[r] != nil {
		return p.budgets[r]
	}
	budgets, quotas := []*room.Budget{}, p.constraints().Quotas
	for i := range quotas {
		if room.IsInScope(&quotas[i].Spec, room.ClassOf(p.model().Pod)) {
			budgets = append(budgets, room.BudgetsOfQuota(&quotas[i], r)...)
		}
	}
	budgets = append(budgets, p.nodeBudgets(r)...)
	for _, b := range budgets {
		b.Free -= min(max(0, b.Free), p.Shares.ReservedBefore(b.ID, p.rank(), p.serviceID(), p.workloadID()))
	}
	p.budgets[r] = budgets
	return budgets
}

// countMissing returns how many pods the workload's controller has yet to create. One that is asleep needs one to wake.
func (p *planner) countMissing() int64 {
	return int64(max(0, max(1, int(p.Workload.Replicas))-len(p.pods)))
}

// checkRoom stops a raise of a pod in place that would take what another replica needs.
//
// A pod that is short of memory shares what is free with others that are, after the missing replicas that can start. Any other pod
// gets only what all pods can have.
func (p *planner) checkRoom(pod *replica, r pods.Resource, has, amount pods.Amount) *Action {
	gets := anyPod
	if r == pods.Memory && p.isShort(pod) {
		gets = p.isShort
	} else if obstacle := p.checkRoomForAll(p.pods, r, has, amount); obstacle != nil {
		return obstacle
	}
	for _, b := range p.budgetsOf(r) {
		if b.Usage(pod.Replica, amount) <= b.Usage(pod.Replica, has) {
			continue
		}
		if p.Workload.Kind == pods.DaemonSet && b.Usage(pod.Replica, amount) > b.Hard {
			return refuseForBudget(b) // Every node gets a pod of this size.
		}
		if b.Covers(pod.Replica) && growth(b, p.pods, amount, gets) > p.freeAfterAbsentPods(b, pod) {
			return refuseForBudget(b)
		}
	}
	return nil
}

// freeAfterAbsentPods returns what is left of a budget once those replicas have started that can. Under a quota, these are the missing
// ones. On a node, they are those that a full size keeps from it, and that will come back with the size from before if no other node
// takes them. A replica that the agent has moved for lack of memory would only be killed again, so a pod that is down goes before it.
func (p *planner) freeAfterAbsentPods(b *room.Budget, beside *replica) int64 {
	size, count := p.nextSize(), p.countMissing()
	if !b.IsQuota() {
		fallback, ok := p.fallback()
		goesFirst := len(p.movesWithin(maxNodeStart)) > 0 && !beside.IsReady()
		if !ok || goesFirst {
			return b.Free
		}
		size, count = fallback, 0
		for _, pod := range p.pods {
			if pod.Spec.NodeName == "" && fallback.IsBelow(pod.Size) {
				count++
			}
		}
	}
	one := b.Usage(p.successor(beside).Replica, size[b.Resource])
	if one == 0 {
		return b.Free
	}
	return b.Free - one*max(0, min(count, b.Free/one))
}

// checkRoomForAll stops a raise unless the quotas allow it for some pods and the missing ones, and all replicas have found a node.
func (p *planner) checkRoomForAll(replicas []*replica, r pods.Resource, has, amount pods.Amount) *Action {
	if !amount.Exceeds(has) {
		return nil
	}
	if pod := p.findPod((*replica).FindsNoRoom); pod != nil {
		return wait(BlockedInterval, "%s", pod.DescribeNoRoom())
	}
	return p.checkQuotas(replicas, p.countMissing(), r, has, amount)
}

// checkQuotas refuses unless some pods and a number of new ones can all have an amount.
func (p *planner) checkQuotas(replicas []*replica, newPods int64, r pods.Resource, has, amount pods.Amount) *Action {
	for _, b := range p.budgetsOf(r) {
		one := b.Usage(p.model().Replica, amount)
		if !b.IsQuota() || one == 0 {
			continue
		}
		if has != (pods.Amount{}) && one <= b.Usage(p.model().Replica, has) {
			continue // The amount takes no more of this quota than the pods had.
		}
		if growth(b, replicas, amount, anyPod)+newPods*one > b.Free {
			return refuseForBudget(b)
		}
	}
	return nil
}

// checkNewPod refuses if the API server would not admit one more pod of a size.
func (p *planner) checkNewPod(size pods.Size) (obstacle *Action) {
	for _, r := range pods.Resources {
		obstacle = cmp.Or(obstacle, p.checkLimitRanges(p.model(), r, size[r]), p.checkQuotas(nil, 1, r, pods.Amount{}, size[r]))
	}
	return obstacle
}
