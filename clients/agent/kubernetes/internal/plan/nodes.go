package plan

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/room"
)

func allocatable(node *corev1.Node) pods.Size {
	return pods.SizeOf(corev1.ResourceRequirements{Requests: node.Status.Allocatable})
}

// nodeBudgets returns the budgets of the nodes that the workload's pods run on or, for a DaemonSet, are about to.
func (p *planner) nodeBudgets(r pods.Resource) (budgets []*room.Budget) {
	isOwn, taken, nodes := p.ownNodes(), p.takenByNode(r), p.constraints().Nodes
	awaitsPod := func(*corev1.Node) bool { return false }
	if p.Workload.Kind == pods.DaemonSet && len(isOwn) < int(p.Workload.Replicas) {
		awaitsPod = room.NodeFilter(&corev1.Pod{Spec: p.Workload.Template.Spec}) // A pod of a DaemonSet has an affinity to its own node.
	}
	for i := range nodes {
		node := &nodes[i]
		if !isOwn[node.Name] && !awaitsPod(node) {
			continue
		}
		b := room.BudgetOfNode(node, r)
		if pod := p.findPod(func(pod *replica) bool { return pod.Spec.NodeName == node.Name }); pod != nil && pod.IsOnFargate() {
			b.Hard, b.ID.Key = pod.Provisioned()[r].Request, "provisioned "+r.String()
		}
		b.Free, b.IsVacant = b.Hard-taken[node.Name], !isOwn[node.Name]
		if b.Hard > 0 {
			budgets = append(budgets, b)
		}
	}
	return budgets
}

// takenByNode returns what the pods that the agent knows of request on each node.
func (p *planner) takenByNode(r pods.Resource) map[string]int64 {
	taken := map[string]int64{}
	for _, pod := range p.pods {
		taken[pod.Spec.NodeName] += pod.Total(r, pod.Size[r]).Request
	}
	for _, pod := range p.otherNeighbours() {
		taken[pod.Node] += pod.Size[r].Request
	}
	return taken
}

// otherNeighbours returns the neighbours that are not the workload's. Of its own pods, the snapshot has a newer state.
func (p *planner) otherNeighbours() (others []*room.Neighbour) {
	isOwn := map[types.UID]bool{p.Workload.UID: true}
	for i := range p.Pods {
		if p.Workload.Owns(&p.Pods[i]) {
			isOwn[p.Pods[i].UID] = true
		}
	}
	delete(isOwn, "")
	for _, pod := range p.constraints().Neighbours {
		if !isOwn[pod.UID] && !isOwn[pod.Controller] {
			others = append(others, pod)
		}
	}
	return others
}

// ownNodes returns the names of the nodes that have a pod of the workload.
func (p *planner) ownNodes() map[string]bool {
	nodes := map[string]bool{}
	for _, pod := range p.pods {
		if pod.Spec.NodeName != "" {
			nodes[pod.Spec.NodeName] = true
		}
	}
	return nodes
}

// nodeOf returns the node of a pod. It has only a name if the agent may not list nodes.
func (p *planner) nodeOf(pod *replica) *corev1.Node {
	nodes := p.constraints().Nodes
	for i := range nodes {
		if nodes[i].Name == pod.Spec.NodeName {
			return &nodes[i]
		}
	}
	unknown := &corev1.Node{}
	unknown.Name = pod.Spec.NodeName
	return unknown
}

// checkNodes stops a raise unless all pods can have it where they run. Without any pod, a node has to be large enough for the whole
// target: one that is cut to the size of a node would find no room beside that node's other pods.
func (p *planner) checkNodes(r pods.Resource, has, amount pods.Amount, want pods.Size) *Action {
	if amount.Request <= has.Request {
		return nil
	}
	if len(p.ownNodes()) == 0 {
		return p.checkLargestNode(want)
	}
	for _, b := range p.budgetsOf(r) {
		if b.IsQuota() {
			continue
		}
		more := growth(b, p.pods, amount, anyPod)
		if b.IsVacant {
			more = b.Usage(p.model().Replica, amount)
		}
		if more > max(0, b.Free) {
			return refuseForBudget(b)
		}
	}
	return nil
}

// checkSuccessorNodes stops a raise for which pods are replaced, unless there is another node for them or their own have room for all
// of it. It is never cut to fill a node: the agent may not know all pods there, and a successor that does not fit is a lost replica.
func (p *planner) checkSuccessorNodes(r pods.Resource, has, want pods.Size) *Action {
	if p.checkLargestNode(want) == nil {
		return nil
	}
	return p.checkNodes(r, has[r], want[r], want)
}

// checkLargestNode refuses unless the workload's pods could move to another node that is large enough for a size, or to a new such one.
func (p *planner) checkLargestNode(size pods.Size) *Action {
	return p.checkLargestNodeBut(p.ownNodes(), size)
}

// checkLargestNodeBut is checkLargestNode for all nodes but some.
func (p *planner) checkLargestNodeBut(leftOut map[string]bool, size pods.Size) *Action {
	pod, nodes := p.model(), p.constraints().Nodes
	needs := pod.TotalSize(size)
	if nodes == nil || !p.Agent.LargestNode.IsBelow(needs) {
		return nil
	}
	if pod.IsOnFargate() {
		return nil // Each pod gets a node of its size.
	}
	mayRunOn := room.NodeFilter(pod.Pod)
	largest, description := pods.Size{}, "there is no node for it"
	for i := range nodes {
		node := &nodes[i]
		if leftOut[node.Name] || !mayRunOn(node) {
			continue
		}
		has := allocatable(node)
		if !has.IsBelow(needs) {
			return nil
		}
		if has[pods.Memory].Request > largest[pods.Memory].Request {
			largest, description = has, fmt.Sprintf("no suitable node has that much: the largest, %s, has %s", node.Name, has)
		}
	}
	return constrain("largest node", "a pod would need %s, but %s; if an autoscaler adds larger nodes, pass --largest-node", needs, description)
}

// findNodeWithRoom returns a node that meets a condition and would take a successor of a pod with a size, or nil. Only an agent that
// sees all pods can tell, so any other takes a node for empty.
func (p *planner) findNodeWithRoom(pod *replica, size pods.Size, meets func(*corev1.Node) bool) *corev1.Node {
	p.needsAllPods = p.needsAllPods || !p.constraints().HasAllNodes
	taken := [2]map[string]int64{pods.CPU: p.takenByNode(pods.CPU), pods.Memory: p.takenByNode(pods.Memory)}
	needs, nodes := p.successor(pod).TotalSize(size), p.constraints().Nodes
	takesPod := room.SchedulingFilter(pod.Pod)
	for i := range nodes {
		node := &nodes[i]
		free := allocatable(node)
		for _, r := range pods.Resources {
			free[r].Request -= taken[r][node.Name]
			if node.Name == pod.Spec.NodeName {
				free[r].Request += pod.Total(r, pod.Size[r]).Request
			}
		}
		if free.IsBelow(needs) || !meets(node) {
			continue
		}
		if takesPod(node) && p.reachesVolumes(pod, node) {
			return node
		}
	}
	return nil
}

// hasRoomElsewhere reports whether another node is known to have room for a successor of a pod with a size.
func (p *planner) hasRoomElsewhere(pod *replica, size pods.Size) bool {
	if pod.IsOnFargate() {
		return true
	}
	isOther := func(node *corev1.Node) bool { return node.Name != pod.Spec.NodeName }
	return p.constraints().SeesAllPods && p.findNodeWithRoom(pod, size, isOther) != nil
}
