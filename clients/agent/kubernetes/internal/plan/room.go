package plan

import (
	"cmp"
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/room"
)

// This file asks the package room whether a size fits, and turns the answers into constraints.

// ledger returns what is free on nodes and under quotas. Like constraints, it has Next called again if the snapshot is from the caches.
func (p *planner) ledger() *room.Ledger {
	known := p.constraints()
	if p.cachedLedger == nil {
		p.cachedLedger = room.NewLedger(room.Inventory{Nodes: known.Nodes, Quotas: known.Quotas, Neighbours: known.Neighbours, SeesAllPods: known.SeesAllPods}, p.set)
	}
	return p.cachedLedger
}

// account returns the part of the ledger that the service can draw on.
func (p *planner) account() *room.Account {
	if p.cachedAccount == nil {
		p.cachedAccount = p.ledger().Account(p.model().Replica, p.rank(), p.Shares)
	}
	return p.cachedAccount
}

// refuseForBudget returns the constraint that a node or a quota is full, or nil if the budget is nil.
func refuseForBudget(b *room.Budget) *Action {
	if b == nil {
		return nil
	}
	action := constrain(b.Name, "the %s has %s, which is not enough for all of its pods", b.Name, b.Capacity())
	action.budget, action.lacksRoom, action.fullNode = b, true, b.Node()
	return action
}

// checkRoom stops a raise of a pod in place that would take what another replica needs.
//
// A pod that is short of memory shares what is free with others that are, after the missing replicas that can start. Any other pod
// gets only what all pods can have.
func (p *planner) checkRoom(pod *replica, raise room.Raise) *Action {
	resize := room.Resize{
		Raise: raise, Pod: pod.Replica, Successor: p.successor(pod).Replica,
		Missing: room.Absent{Count: p.set.CountMissing(), Size: p.nextSize()}, Pending: p.returningPods(pod),
	}
	if raise.Resource == pods.Memory && p.isShort(pod) {
		resize.SharesWith = func(other *pods.Replica) bool {
			isOnFullNode := other.Spec.NodeName != pod.Spec.NodeName && p.account().HasLessThan(other, pods.Memory, p.unit(pods.Memory))
			return isShort(other, p.now) && !isOnFullNode // That one could not use its share of a quota.
		}
	} else if obstacle := p.checkRoomForAll(p.set.Replicas, raise); obstacle != nil {
		return obstacle
	}
	return refuseForBudget(p.account().FindFullBudget(resize))
}

// returningPods returns the replicas for which a pod leaves room on its node. A full size keeps them from that node, and they come back
// with the size from before if no other takes them.
func (p *planner) returningPods(beside *replica) room.Absent {
	fallbacks := p.note.Fallbacks()
	if len(fallbacks) == 0 {
		return room.Absent{}
	}
	if p.note.Moves().CountWithin(maxNodeStart) > 0 && !beside.IsReady() {
		return room.Absent{} // A replica that the agent has moved for lack of memory would only be killed again, so this one goes first.
	}
	returning := room.Absent{Size: fallbacks[0]}
	for _, pod := range p.pods {
		if pod.Spec.NodeName == "" && returning.Size.IsBelow(pod.Size) {
			returning.Count++
		}
	}
	return returning
}

// checkRoomForAll stops a raise unless the quotas allow it for some pods and the missing ones, and all replicas have found a node.
func (p *planner) checkRoomForAll(replicas []*pods.Replica, raise room.Raise) *Action {
	if !raise.To.Exceeds(raise.From) {
		return nil
	}
	if pod := p.findPod((*replica).FindsNoRoom); pod != nil {
		return wait(BlockedInterval, "%s", pod.DescribeNoRoom())
	}
	return p.checkQuotas(replicas, p.set.CountMissing(), raise)
}

// checkQuotas refuses unless some pods and a number of new ones can all have a raise.
func (p *planner) checkQuotas(replicas []*pods.Replica, newPods int64, raise room.Raise) *Action {
	return refuseForBudget(p.account().FindFullQuota(raise, replicas, newPods))
}

// checkNewPod refuses if the API server would not admit one more pod of a size.
func (p *planner) checkNewPod(size pods.Size) (obstacle *Action) {
	for _, r := range pods.Resources {
		obstacle = cmp.Or(obstacle, p.checkLimitRanges(p.model(), r, size[r]), p.checkQuotas(nil, 1, room.Raise{Resource: r, To: size[r]}))
	}
	return obstacle
}

// checkNodes stops a raise unless all pods can have it where they run. Without any pod, a node has to be large enough for the whole
// target: one that is cut to the size of a node would find no room beside that node's other pods.
func (p *planner) checkNodes(r pods.Resource, has, amount pods.Amount, want pods.Size) *Action {
	if amount.Request <= has.Request {
		return nil
	}
	if len(p.set.Nodes()) == 0 {
		return p.checkLargestNode(want, nil)
	}
	return refuseForBudget(p.account().FindFullNode(r, amount))
}

// checkSuccessorNodes stops a raise for which pods are replaced, unless there is another node for them or their own have room for all
// of it. It is never cut to fill a node: the agent may not know all pods there, and a successor that does not fit is a lost replica.
func (p *planner) checkSuccessorNodes(r pods.Resource, has, want pods.Size) *Action {
	if p.checkLargestNode(want, p.set.Nodes()) == nil {
		return nil
	}
	return p.checkNodes(r, has[r], want[r], want)
}

// checkLargestNode refuses unless there is a node that is large enough for a pod with a size, or an autoscaler can add one. Some nodes
// may be left out, such as those that the pods have to leave.
func (p *planner) checkLargestNode(size pods.Size, leftOut map[string]bool) *Action {
	pod := p.model()
	needs := pod.TotalSize(size)
	if p.constraints().Nodes == nil || !p.Agent.LargestNode.IsBelow(needs) {
		return nil
	}
	if pod.IsOnFargate() {
		return nil // Each pod gets a node of its size.
	}
	name, has := p.ledger().FindLargestNode(pod.Replica, needs, leftOut)
	if !has.IsBelow(needs) {
		return nil
	}
	description := "there is no node for it"
	if name != "" {
		description = fmt.Sprintf("no suitable node has that much: the largest, %s, has %s", name, has)
	}
	return constrain("largest node", "a pod would need %s, but %s; if an autoscaler adds larger nodes, pass --largest-node", needs, description)
}

// findNodeWithRoom returns a node that meets a condition, reaches the volumes of a pod and would take its successor with a size, or nil.
func (p *planner) findNodeWithRoom(pod *replica, size pods.Size, meets func(*corev1.Node) bool) *corev1.Node {
	p.needsAllPods = p.needsAllPods || !p.constraints().HasAllNodes
	return p.ledger().FindNodeWithRoom(pod.Replica, p.successor(pod).TotalSize(size), func(node *corev1.Node) bool {
		return meets(node) && p.reachesVolumes(pod, node)
	})
}

// hasRoomElsewhere reports whether another node is known to have room for a successor of a pod with a size.
func (p *planner) hasRoomElsewhere(pod *replica, size pods.Size) bool {
	if pod.IsOnFargate() {
		return true
	}
	isOther := func(node *corev1.Node) bool { return node.Name != pod.Spec.NodeName }
	return p.constraints().SeesAllPods && p.findNodeWithRoom(pod, size, isOther) != nil
}
