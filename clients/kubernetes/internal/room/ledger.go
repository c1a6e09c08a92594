package room

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
)

// Inventory is what the agent has read of the cluster. From it, a Ledger computes the room (free capacity) on nodes and under quotas.
type Inventory struct {
	Nodes  []corev1.Node // nil if they are unknown
	Quotas []corev1.ResourceQuota
	// Neighbours are the pods that the agent knows of. Unless SeesAllPods is true, those are only the pods of its namespaces.
	Neighbours  []*Neighbour
	SeesAllPods bool
	// Kept is the room that stays free for the successors of the pods that the agent has evicted, that is, for the pods that replace them.
	Kept []KeptRoom
	// Departed are the pods in the quotas' namespace that have just been deleted, and that their controllers may be about to replace.
	Departed []*Neighbour
}

// Ledger adds up what pods take of nodes and quotas, and says what is free. It is usually for one service, which is one container of a
// workload. The pods of all other workloads are its neighbours. A Budget is the CPU or the memory of one node, or one entry of a quota.
//
// The main method is freeNow. It starts from the budget's total (hard), and subtracts:
//   - for a node: the requests of the neighbours (usedByNeighbours) and of the service's replicas (ownRequests), and the room for pods that
//     the agent has evicted and whose replacements may need this node (keptOn);
//   - for a quota: its usage (usedOfQuota), and two amounts that its status lacks. One is for deleted pods that are about to be replaced
//     (reservedForDeparted). The other is for resizes that kubelets have refused (refusedByKubelets).
//
// A resize counts as made even if the kubelet has deferred it, because the scheduler counts it too. The exported methods answer single
// questions about nodes, neighbours and quotas.
type Ledger struct {
	inventory Inventory // its Neighbours do not include the pods in own
	own       *pods.Set // the pods of the service that the ledger is for; nil if it is for none

	onNode map[string][]*Neighbour // the neighbours by node name; those without a node are under ""
}

// NewLedger returns the ledger for one service, whose pods are in own. The inventory has those pods too, but own is newer, so they are
// removed from the neighbours.
//
// The sizes in own usually leave out the CPU that a pod has only for a while, for a surge of load or for its start. That CPU then counts as
// free, because the agent takes it back if a raise of the ordinary size needs the room.
func NewLedger(inventory Inventory, own *pods.Set) *Ledger {
	// If the workload is one node pool of a DaemonSet, the pods in its other pools stay neighbours.
	isOwn := map[types.UID]bool{own.Workload.UID: own.Workload.Pool.Name == ""}
	for _, pod := range own.All {
		isOwn[pod.UID] = true
	}
	delete(isOwn, "") // An empty UID must not match the pods that have no controller.
	isOfWorkload := func(pod *Neighbour) bool {
		isOfDeployment := own.Workload.Kind == pods.Deployment && pod.deployment == own.Workload.Name && pod.Namespace == own.Workload.Namespace
		return isOwn[pod.UID] || isOwn[pod.controller] || isOfDeployment
	}
	inventory.Neighbours = slices.DeleteFunc(slices.Clone(inventory.Neighbours), isOfWorkload)
	inventory.Departed = slices.DeleteFunc(slices.Clone(inventory.Departed), isOfWorkload)
	return newLedger(inventory, own)
}

func newLedger(inventory Inventory, own *pods.Set) *Ledger {
	l := &Ledger{inventory: inventory, own: own, onNode: map[string][]*Neighbour{}}
	for _, pod := range inventory.Neighbours {
		l.onNode[pod.Node] = append(l.onNode[pod.Node], pod)
	}
	return l
}

// usedByNeighbours returns how much of a budget the pods of other workloads take.
func (l *Ledger) usedByNeighbours(b *Budget) (amount int64) {
	candidates := l.onNode[b.id.node]
	if b.isQuota() {
		candidates = l.inventory.Neighbours
	}
	for _, pod := range candidates {
		if !b.isQuota() || (pod.Namespace == b.id.namespace && isInScope(b.scope, pod.class)) {
			amount += b.countSize(pod.size)
		}
	}
	return amount
}

// ownRequests returns what the service's replicas request on each node. The result is not cached, because the planner may still find out
// that some of their CPU is only temporary.
func (l *Ledger) ownRequests() map[string]pods.Size {
	byNode := map[string]pods.Size{}
	for _, pod := range l.own.Replicas {
		sum := byNode[pod.Spec.NodeName]
		for _, r := range pods.Resources {
			sum[r].Request += pod.Total(r, pod.Size[r]).Request
		}
		request := pods.Memory.In(pod.Container.Resources.Requests)
		// Add the nudges, the few Ki by which the agent has raised the memory to repair a cgroup. A Size leaves them out, but the kubelet
		// counts them.
		sum[pods.Memory].Request += request - kube.WithoutNudges(request)
		byNode[pod.Spec.NodeName] = sum
	}
	return byNode
}

// heldByTerminating returns what the service's terminating pods take of a budget.
func (l *Ledger) heldByTerminating(b *Budget) (amount int64) {
	for _, pod := range l.own.All {
		isCovered := b.isQuota() || pod.Spec.NodeName == b.id.node
		if pod.DeletionTimestamp == nil || !isCovered {
			continue
		}
		if terminating := NeighbourOf(pod); terminating != nil {
			amount += b.countSize(terminating.size)
		}
	}
	return amount
}

// freeNow returns what the API server or the scheduler would still give out of each budget. It is negative for one that is exceeded.
func (l *Ledger) freeNow(budgets []*Budget) []int64 {
	free, own := make([]int64, len(budgets)), l.ownRequests()
	for i, b := range budgets {
		if b.isQuota() {
			free[i] = b.hard - l.usedOfQuota(b) - l.reservedForDeparted(b) - l.refusedByKubelets(b)
		} else {
			free[i] = b.hard - l.usedByNeighbours(b) - b.countSize(own[b.id.node]) - l.keptOn(b.id.node, b.Resource, "")
		}
	}
	return free
}

// usedOfQuota returns how much of a quota is in use. Normally that is the usage in the quota's status. If the status shows less than the
// service's replicas take alone, it is out of date, as that of a new quota is, and the pods are added up instead. The API server would
// otherwise admit a raise now, and refuse the next new pod later.
//
// The neighbours are not used to prove the status wrong, because they come from a cache, and because a quota stops counting a pod that is
// stuck in deletion.
func (l *Ledger) usedOfQuota(b *Budget) int64 {
	var own int64
	for _, replica := range l.own.Replicas {
		if pod := NeighbourOf(replica.Pod); pod != nil && isInScope(b.scope, pod.class) {
			own += b.countSize(pod.size)
		}
	}
	if b.reportedUsage >= own {
		return b.reportedUsage
	}
	return own + l.usedByNeighbours(b)
}

// refusedByKubelets returns how much more of a quota the service's replicas ask for in resizes that their kubelets call infeasible. The
// quota's status does not count those, so the agent would give out the same room again and again.
func (l *Ledger) refusedByKubelets(b *Budget) (amount int64) {
	for _, pod := range l.own.Replicas {
		if obstacle := pod.ResizeObstacle(); obstacle != nil && obstacle.Reason == corev1.PodReasonInfeasible {
			amount += max(0, b.usage(pod, pod.Size[b.Resource])-b.usage(pod, pod.Granted[b.Resource]))
		}
	}
	return amount
}

// reservedForDeparted returns the part of a quota that just deleted pods of other workloads have freed. Their successors are about to take
// it again.
func (l *Ledger) reservedForDeparted(b *Budget) (amount int64) {
	for _, pod := range l.inventory.Departed {
		if isInScope(b.scope, pod.class) {
			amount += b.countSize(pod.size)
		}
	}
	return amount
}

// keptOn returns how much of a node is kept for the successors of evicted pods. It leaves out the room of the workload exceptOwner.
func (l *Ledger) keptOn(node string, r pods.Resource, exceptOwner string) (amount int64) {
	for _, kept := range l.inventory.Kept {
		if kept.node != node || kept.owner == exceptOwner {
			continue
		}
		// Room is not kept on a node that the successor cannot use, or that lacks even the least memory with which it could start.
		if kept.mayRunOn != nil && !kept.mayRunOn(l.nodeNamed(node)) {
			continue
		}
		if kept.leastMemory > 0 && l.lacksMemory(node, kept.leastMemory) {
			continue
		}
		// As long as the evicted pod is on the node, its room is counted as that of a neighbour.
		isStillThere := slices.ContainsFunc(l.onNode[node], func(pod *Neighbour) bool { return pod.UID == kept.pod })
		if !isStillThere {
			amount += kept.size[r].Request
		}
	}
	return amount
}

// leastSizeOf returns the size to which the agent lowers a Pending pod of another workload if it finds no node. For most pods, that is the
// size that they have.
func (l *Ledger) leastSizeOf(pod *Neighbour) pods.Size {
	for _, kept := range l.inventory.Kept {
		// The entry for AnyNode is that of a Pending pod which fits nowhere yet.
		if kept.node == AnyNode && kept.pod == pod.UID && kept.owner != workloadOwner(l.own.Workload) {
			return kept.size
		}
	}
	return pod.size
}

// lacksMemory reports whether a node is known to have less memory free than an amount, even when its terminating pods are gone.
func (l *Ledger) lacksMemory(node string, amount int64) bool {
	b := budgetOfNode(l.nodeNamed(node), pods.Memory)
	free := b.hard
	if l.own != nil {
		free -= b.countSize(l.ownRequests()[node])
	}
	for _, pod := range l.onNode[node] {
		if !pod.isTerminating {
			free -= b.countSize(pod.size)
		}
	}
	return b.hard > 0 && free < amount
}

func allocatable(node *corev1.Node) pods.Size {
	return pods.SizeOf(corev1.ResourceRequirements{Requests: node.Status.Allocatable})
}

// NodeOf returns the node of a pod. If the agent could not read the node, the result has only its name.
func (l *Ledger) NodeOf(pod *pods.Replica) *corev1.Node { return l.nodeNamed(pod.Spec.NodeName) }

func (l *Ledger) nodeNamed(name string) *corev1.Node {
	for i := range l.inventory.Nodes {
		if node := &l.inventory.Nodes[i]; node.Name == name {
			return node
		}
	}
	unknown := &corev1.Node{}
	unknown.Name = name
	return unknown
}

// FindLargestNode returns the name and the allocatable size of a node that a pod may run on, and that would be large enough for needs if it
// were empty. If no node is that large, it returns the one with the most memory. If the pod may run on none, the name is empty. The nodes
// in leftOut are ignored.
func (l *Ledger) FindLargestNode(pod *pods.Replica, needs pods.Size, leftOut map[string]bool) (name string, largest pods.Size) {
	mayRunOn := nodeFilter(pod.Pod)
	for i := range l.inventory.Nodes {
		node := &l.inventory.Nodes[i]
		if leftOut[node.Name] || !mayRunOn(node) {
			continue
		}
		size := allocatable(node)
		if !size.IsBelow(needs) {
			return node.Name, size
		}
		if size[pods.Memory].Request > largest[pods.Memory].Request {
			name, largest = node.Name, size
		}
	}
	return name, largest
}

// MayRunOnAny reports whether the affinity and the tolerations of a pod allow one of the nodes whose name matches.
func (l *Ledger) MayRunOnAny(pod *pods.Replica, matches func(node string) bool) bool {
	mayRunOn := nodeFilter(pod.Pod)
	return slices.ContainsFunc(l.inventory.Nodes, func(node corev1.Node) bool { return matches(node.Name) && mayRunOn(&node) })
}

// IsUnderKarpenter reports whether Karpenter has created the node of a pod. For a pod without a node, it reports whether the pod may run on
// any node of Karpenter.
func (l *Ledger) IsUnderKarpenter(pod *pods.Replica) bool {
	if pod.Spec.NodeName != "" {
		return l.NodeOf(pod).Labels[kube.NodePoolLabel] != ""
	}
	if pod.Spec.NodeSelector[kube.NodePoolLabel] != "" {
		return true // The pool may have no node left.
	}
	mayRunOn := nodeFilter(pod.Pod)
	return slices.ContainsFunc(l.inventory.Nodes, func(node corev1.Node) bool { return node.Labels[kube.NodePoolLabel] != "" && mayRunOn(&node) })
}

// HasDataBeside reports whether a pod shares its node with a pod of another workload that has a persistent volume or belongs to a
// StatefulSet.
func (l *Ledger) HasDataBeside(pod *pods.Replica) bool {
	return slices.ContainsFunc(l.onNode[pod.Spec.NodeName], func(other *Neighbour) bool { return other.hasData })
}

// Occupant is a pod of another workload, and what it requests of a resource of its node.
type Occupant struct {
	Namespace, Name string
	Request         int64
}

// OccupantsBeside returns the pods of other workloads that request a resource on the node of a pod, the largest first. It also returns
// foreign, which is what those of other namespaces request together.
func (l *Ledger) OccupantsBeside(pod *pods.Replica, r pods.Resource) (occupants []Occupant, foreign int64) {
	for _, other := range l.inventory.Neighbours {
		request := other.size[r].Request
		if other.Node != pod.Spec.NodeName || request == 0 {
			continue
		}
		occupants = append(occupants, Occupant{other.Namespace, other.Name, request})
		if other.Namespace != pod.Namespace {
			foreign += request
		}
	}
	slices.SortFunc(occupants, func(a, b Occupant) int {
		return cmp.Or(cmp.Compare(b.Request, a.Request), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
	return occupants, foreign
}

// podQuotaKeys are the entries of a quota that a new pod is checked against.
var podQuotaKeys = []corev1.ResourceName{"pods", "count/pods", "cpu", "memory", "requests.cpu", "requests.memory", "limits.cpu", "limits.memory"}

// FindExceededQuota returns the name of a quota that applies to a pod and has been lowered below its usage, or "". Such a quota would
// refuse the successor if the pod were evicted.
func (l *Ledger) FindExceededQuota(pod *pods.Replica) string {
	for _, quota := range l.inventory.Quotas {
		isExceeded := slices.ContainsFunc(podQuotaKeys, func(key corev1.ResourceName) bool {
			hard, ok := quota.Spec.Hard[key]
			return ok && hard.Cmp(quota.Status.Used[key]) < 0
		})
		if isExceeded && isInScope(&quota.Spec, classOf(pod.Pod)) {
			return quota.Name
		}
	}
	return ""
}

// shortageMessage matches what the kubelet says of a resize that does not fit.
var shortageMessage = regexp.MustCompile(`(cpu|memory), requested: \d+, used: (\d+), capacity: (\d+)`)

// Shortage is what a kubelet says about its node's free capacity when it refuses a resize. It needs no Ledger. For an agent that sees only
// some namespaces, it is the only way to learn how much of a node is free.
type Shortage struct {
	pod      *pods.Replica
	resource string // empty if the kubelet names no amounts
	most     int64  // what the whole pod can request
}

// ShortageOf parses the kubelet's message for a pod whose resize is blocked.
func ShortageOf(pod *pods.Replica) Shortage {
	match := shortageMessage.FindStringSubmatch(pod.ResizeObstacle().Message)
	if match == nil {
		return Shortage{}
	}
	used, _ := strconv.ParseInt(match[2], 10, 64) // A number with too many digits becomes the largest possible.
	capacity, _ := strconv.ParseInt(match[3], 10, 64)
	return Shortage{pod: pod, resource: match[1], most: capacity - used}
}

// IsOf reports whether the kubelet names this resource as the one that it lacks.
func (s Shortage) IsOf(r pods.Resource) bool { return s.resource == r.String() }

// Allows reports whether the container can have an amount, according to the kubelet's numbers.
func (s Shortage) Allows(r pods.Resource, amount pods.Amount) bool {
	if r == pods.CPU && s.IsOf(pods.Memory) {
		return true // The kubelet checks CPU first, and names the first resource that it lacks.
	}
	return s.IsOf(r) && s.pod.Total(r, amount).Request <= s.most
}

// fixedMemoryMessage matches what a kubelet says if it resizes no memory: with swap, or with the static policy of its memory manager.
var fixedMemoryMessage = regexp.MustCompile(`\bswap\b|Memory Manager`)

// RefusesOnlyMemory reports whether the kubelet of a pod has refused a resize, but would still resize its CPU.
func RefusesOnlyMemory(pod *pods.Replica) bool {
	obstacle := pod.ResizeObstacle()
	return obstacle != nil && fixedMemoryMessage.MatchString(obstacle.Message)
}
