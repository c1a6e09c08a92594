package plan

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	scheduling "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	"k8s.io/klog/v2"
)

// budgetOfNode returns the budget of a node that has no pods.
func budgetOfNode(node *corev1.Node, r Resource) *budget {
	hard := r.in(node.Status.Allocatable)
	return &budget{id: budgetID{node: node.Name, key: "allocatable " + r.String()}, name: "node " + node.Name, resource: r, hard: hard, free: hard}
}

func allocatable(node *corev1.Node) Size {
	return SizeOf(corev1.ResourceRequirements{Requests: node.Status.Allocatable})
}

// nodeBudgets returns the budgets of the nodes that the workload's pods run on or, for a DaemonSet, are about to.
func (p *planner) nodeBudgets(r Resource) (budgets []*budget) {
	isOwn, taken, nodes := p.ownNodes(), p.takenByNode(r), p.constraints().Nodes
	awaitsPod := func(*corev1.Node) bool { return false }
	if p.Workload.Kind == DaemonSet && len(isOwn) < int(p.Workload.replicas) {
		awaitsPod = nodeFilter(&corev1.Pod{Spec: p.Workload.Template.Spec}) // A pod of a DaemonSet has an affinity to its own node.
	}
	for i := range nodes {
		node := &nodes[i]
		if !isOwn[node.Name] && !awaitsPod(node) {
			continue
		}
		b := budgetOfNode(node, r)
		if pod := p.findPod(func(pod *replica) bool { return pod.Spec.NodeName == node.Name }); pod != nil && pod.isOnFargate() {
			b.hard, b.id.key = pod.provisioned()[r].Request, "provisioned "+r.String()
		}
		b.free, b.isVacant = b.hard-taken[node.Name], !isOwn[node.Name]
		if b.hard > 0 {
			budgets = append(budgets, b)
		}
	}
	return budgets
}

// takenByNode returns what the pods that the agent knows of request on each node.
func (p *planner) takenByNode(r Resource) map[string]int64 {
	taken := map[string]int64{}
	for _, pod := range p.pods {
		taken[pod.Spec.NodeName] += pod.total(r, pod.size[r]).Request
	}
	for _, pod := range p.otherNeighbours() {
		taken[pod.Node] += pod.size[r].Request
	}
	return taken
}

// otherNeighbours returns the neighbours that are not the workload's. Of its own pods, the snapshot has a newer state.
func (p *planner) otherNeighbours() (others []*Neighbour) {
	isOwn := map[types.UID]bool{p.Workload.UID: true}
	for i := range p.Pods {
		if p.Workload.Owns(&p.Pods[i]) {
			isOwn[p.Pods[i].UID] = true
		}
	}
	delete(isOwn, "")
	for _, pod := range p.constraints().Neighbours {
		if !isOwn[pod.UID] && !isOwn[pod.controller] {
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
func (p *planner) checkNodes(r Resource, has, amount Amount, want Size) *Action {
	if amount.Request <= has.Request {
		return nil
	}
	if len(p.ownNodes()) == 0 {
		return p.checkLargestNode(want)
	}
	for _, b := range p.budgetsOf(r) {
		if b.isQuota() {
			continue
		}
		more := b.growth(p.pods, amount, anyPod)
		if b.isVacant {
			more = b.usage(p.model(), amount)
		}
		if more > max(0, b.free) {
			return b.refuse()
		}
	}
	return nil
}

// checkSuccessorNodes stops a raise for which pods are replaced, unless there is another node for them or their own have room for all
// of it. It is never cut to fill a node: the agent may not know all pods there, and a successor that does not fit is a lost replica.
func (p *planner) checkSuccessorNodes(r Resource, has, want Size) *Action {
	if p.checkLargestNode(want) == nil {
		return nil
	}
	return p.checkNodes(r, has[r], want[r], want)
}

// checkLargestNode refuses unless the workload's pods could move to another node that is large enough for a size, or to a new such one.
func (p *planner) checkLargestNode(size Size) *Action {
	return p.checkLargestNodeBut(p.ownNodes(), size)
}

// checkLargestNodeBut is checkLargestNode for all nodes but some.
func (p *planner) checkLargestNodeBut(leftOut map[string]bool, size Size) *Action {
	pod, nodes := p.model(), p.constraints().Nodes
	needs := pod.totalSize(size)
	if nodes == nil || !p.Agent.LargestNode.isBelow(needs) {
		return nil
	}
	if pod.isOnFargate() {
		return nil // Each pod gets a node of its size.
	}
	mayRunOn := nodeFilter(pod.Pod)
	largest, description := Size{}, "there is no node for it"
	for i := range nodes {
		node := &nodes[i]
		if leftOut[node.Name] || !mayRunOn(node) {
			continue
		}
		has := allocatable(node)
		if !has.isBelow(needs) {
			return nil
		}
		if has[Memory].Request > largest[Memory].Request {
			largest, description = has, fmt.Sprintf("no suitable node has that much: the largest, %s, has %s", node.Name, has)
		}
	}
	return constrain("largest node", "a pod would need %s, but %s; if an autoscaler adds larger nodes, pass --largest-node", needs, description)
}

// findNodeWithRoom returns a node that meets a condition and would take a successor of a pod with a size, or nil. Only an agent that
// sees all pods can tell, so any other takes a node for empty.
func (p *planner) findNodeWithRoom(pod *replica, size Size, meets func(*corev1.Node) bool) *corev1.Node {
	p.needsAllPods = p.needsAllPods || !p.constraints().HasAllNodes
	taken := [2]map[string]int64{CPU: p.takenByNode(CPU), Memory: p.takenByNode(Memory)}
	needs, nodes := p.successor(pod).totalSize(size), p.constraints().Nodes
	takesPod := schedulingFilter(pod.Pod)
	for i := range nodes {
		node := &nodes[i]
		free := allocatable(node)
		for _, r := range resources {
			free[r].Request -= taken[r][node.Name]
			if node.Name == pod.Spec.NodeName {
				free[r].Request += pod.total(r, pod.size[r]).Request
			}
		}
		if free.isBelow(needs) || !meets(node) {
			continue
		}
		if takesPod(node) && p.reachesVolumes(pod, node) {
			return node
		}
	}
	return nil
}

// hasRoomElsewhere reports whether another node is known to have room for a successor of a pod with a size.
func (p *planner) hasRoomElsewhere(pod *replica, size Size) bool {
	if pod.isOnFargate() {
		return true
	}
	isOther := func(node *corev1.Node) bool { return node.Name != pod.Spec.NodeName }
	return p.constraints().SeesAllPods && p.findNodeWithRoom(pod, size, isOther) != nil
}

// nodeFilter returns a function that reports whether the affinity and the tolerations of a pod allow a node, now or once it is ready
// and no longer cordoned.
func nodeFilter(pod *corev1.Pod) func(*corev1.Node) bool {
	return filterNodes(pod, func(taint *corev1.Taint) bool { return !strings.HasPrefix(taint.Key, "node.kubernetes.io/") })
}

// schedulingFilter is like nodeFilter, for the nodes that would take the pod now.
func schedulingFilter(pod *corev1.Pod) func(*corev1.Node) bool {
	allows := filterNodes(pod, func(*corev1.Taint) bool { return true })
	return func(node *corev1.Node) bool { return !node.Spec.Unschedulable && allows(node) }
}

func filterNodes(pod *corev1.Pod, counts func(*corev1.Taint) bool) func(*corev1.Node) bool {
	affinity := nodeaffinity.GetRequiredNodeAffinity(pod)
	repels := func(taint *corev1.Taint) bool {
		return taint.Effect != corev1.TaintEffectPreferNoSchedule && counts(taint)
	}
	return func(node *corev1.Node) bool {
		if _, isTainted := scheduling.FindMatchingUntoleratedTaint(klog.Background(), node.Spec.Taints, pod.Spec.Tolerations, repels, true); isTainted {
			return false
		}
		isWanted, err := affinity.Match(node)
		return isWanted || err != nil
	}
}

// On AWS Fargate, a pod gets a machine for its requests. That machine is what is enforced and billed, although the node often claims
// to be larger, and no resize in place changes it.

// fargateCapacity matches the annotation CapacityProvisioned of such a pod.
var fargateCapacity = regexp.MustCompile(`^(\d{1,3}(?:\.\d{1,3})?)vCPU (\d{1,4}(?:\.\d{1,3})?)GB$`)

// fargateOverhead is the memory that Fargate keeps for the kubelet and the container runtime.
const fargateOverhead = 256 << 20

func (r *replica) isOnFargate() bool { return r.provisioned() != Size{} }

// provisioned returns the most that a pod on Fargate can request. It is empty for any other pod.
func (r *replica) provisioned() Size {
	match := fargateCapacity.FindStringSubmatch(r.Annotations["CapacityProvisioned"])
	if match == nil {
		return Size{}
	}
	cores, _ := strconv.ParseFloat(match[1], 64) // The pattern admits only numbers.
	gibibytes, _ := strconv.ParseFloat(match[2], 64)
	return Size{CPU: {Request: int64(cores * core)}, Memory: {Request: int64(gibibytes*(1<<30)) - fargateOverhead}}
}
