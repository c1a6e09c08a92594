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

// Inventory is what the agent has read of the cluster.
type Inventory struct {
	Nodes  []corev1.Node // nil if they are unknown
	Quotas []corev1.ResourceQuota
	// Neighbours are the pods that the agent knows of. Unless SeesAllPods is true, those are only the pods of its namespaces.
	Neighbours  []*Neighbour
	SeesAllPods bool
	// Kept is the room of the replicas that the agent has evicted.
	Kept []KeptRoom
	// Departed are the pods of the quotas' namespace that have just gone, and may be about to get a successor.
	Departed []*Neighbour
}

// Ledger adds up what pods take of nodes and quotas, and says what is free. It counts a resize as made even if the kubelet has
// deferred it, because the scheduler does.
type Ledger struct {
	inventory Inventory // its neighbours lack the pods of own
	own       *pods.Set // the pods of the service that asks, if one does

	onNode map[string][]*Neighbour // those without a node are under ""
}

// NewLedger returns the ledger as the planner of one service sees it. The service's own pods count as they are in the set, which is
// newer than the neighbours. Their extra CPU counts as free unless the set shows it, because a lasting raise may take its place.
func NewLedger(inventory Inventory, own *pods.Set) *Ledger {
	isOwn := map[types.UID]bool{own.Workload.UID: own.Workload.Pool.Name == ""} // The pods in other pools are neighbours.
	for _, pod := range own.All {
		isOwn[pod.UID] = true
	}
	delete(isOwn, "")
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

// booked returns how much of a budget the neighbours take.
func (l *Ledger) booked(b *Budget) (amount int64) {
	candidates := l.onNode[b.id.node]
	if b.isQuota() {
		candidates = l.inventory.Neighbours
	}
	for _, pod := range candidates {
		if !b.isQuota() || (pod.Namespace == b.id.namespace && isInScope(b.scope, pod.class)) {
			amount += b.of(pod.size)
		}
	}
	return amount
}

// ownRequests returns what the service's replicas request on each node. It is not kept, because the planner may still find out
// that some of their CPU is only lent.
func (l *Ledger) ownRequests() map[string]pods.Size {
	byNode := map[string]pods.Size{}
	for _, pod := range l.own.Replicas {
		sum := byNode[pod.Spec.NodeName]
		for _, r := range pods.Resources {
			sum[r].Request += pod.Total(r, pod.Size[r]).Request
		}
		request := pods.Memory.In(pod.Container.Resources.Requests)
		sum[pods.Memory].Request += request - kube.WithoutNudges(request) // A size leaves them out, but the kubelet does not.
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
			amount += b.of(terminating.size)
		}
	}
	return amount
}

// freeNow returns what the API server or the scheduler would still give out of each budget. It is negative for one that is exceeded.
func (l *Ledger) freeNow(budgets []*Budget) []int64 {
	free, own := make([]int64, len(budgets)), l.ownRequests()
	for i, b := range budgets {
		if b.isQuota() {
			free[i] = b.hard - l.usedOfQuota(b) - l.leftByDeparted(b) - l.refusedByKubelets(b)
		} else {
			free[i] = b.hard - l.booked(b) - b.of(own[b.id.node]) - l.keptOn(b.id.node, b.Resource, "")
		}
	}
	return free
}

// usedOfQuota returns the usage in the status of a quota, unless that is less than the service's replicas take alone. Then the status is
// behind, as that of a new quota is, and the API server would admit a raise with which a successor is refused later.
//
// Neighbours cannot prove the status wrong, because they come from a cache, and a quota stops counting a pod that is stuck in deletion.
func (l *Ledger) usedOfQuota(b *Budget) int64 {
	var own int64
	for _, replica := range l.own.Replicas {
		if pod := NeighbourOf(replica.Pod); pod != nil && isInScope(b.scope, pod.class) {
			own += b.of(pod.size)
		}
	}
	if b.counted >= own {
		return b.counted
	}
	return own + l.booked(b)
}

// refusedByKubelets returns what the service's replicas ask of a quota in resizes that are infeasible. The quota does not count those, so
// the same room would be given out again and again.
func (l *Ledger) refusedByKubelets(b *Budget) (amount int64) {
	for _, pod := range l.own.Replicas {
		if obstacle := pod.Obstacle(); obstacle != nil && obstacle.Reason == corev1.PodReasonInfeasible {
			amount += max(0, b.usage(pod, pod.Size[b.Resource])-b.usage(pod, pod.Granted[b.Resource]))
		}
	}
	return amount
}

// leftByDeparted returns the part of a quota that the successors of other workloads' pods are about to take again.
func (l *Ledger) leftByDeparted(b *Budget) (amount int64) {
	for _, pod := range l.inventory.Departed {
		if isInScope(b.scope, pod.class) {
			amount += b.of(pod.size)
		}
	}
	return amount
}

// keptOn returns how much of a node is kept for evicted replicas, apart from those of one workload.
func (l *Ledger) keptOn(node string, r pods.Resource, exceptOwner string) (amount int64) {
	for _, kept := range l.inventory.Kept {
		if kept.node != node || kept.owner == exceptOwner {
			continue
		}
		if kept.mayRunOn != nil && !kept.mayRunOn(l.nodeNamed(node)) {
			continue
		}
		if kept.leastMemory > 0 && l.lacksMemory(node, kept.leastMemory) {
			continue
		}
		isStillThere := slices.ContainsFunc(l.onNode[node], func(pod *Neighbour) bool { return pod.UID == kept.pod })
		if !isStillThere {
			amount += kept.size[r].Request
		}
	}
	return amount
}

// leastSizeOf returns the size to which a waiting pod of another workload falls back if no node comes. For most pods, that is their own.
func (l *Ledger) leastSizeOf(pod *Neighbour) pods.Size {
	for _, kept := range l.inventory.Kept {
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
		free -= b.of(l.ownRequests()[node])
	}
	for _, pod := range l.onNode[node] {
		if !pod.isTerminating {
			free -= b.of(pod.size)
		}
	}
	return b.hard > 0 && free < amount
}

func allocatable(node *corev1.Node) pods.Size {
	return pods.SizeOf(corev1.ResourceRequirements{Requests: node.Status.Allocatable})
}

// NodeOf returns the node of a pod. It has only a name if the agent has not been able to read it.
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

// FindLargestNode returns the name and the size of a node that a pod may run on, and that would hold a total if it were empty. If none
// would, it returns the one with the most memory, and if there is none at all an empty name. It passes over some nodes.
func (l *Ledger) FindLargestNode(pod *pods.Replica, needs pods.Size, leftOut map[string]bool) (name string, has pods.Size) {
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
		if size[pods.Memory].Request > has[pods.Memory].Request {
			name, has = node.Name, size
		}
	}
	return name, has
}

// MayRunOnAny reports whether the affinity and the tolerations of a pod allow one of the nodes whose name matches.
func (l *Ledger) MayRunOnAny(pod *pods.Replica, matches func(node string) bool) bool {
	mayRunOn := nodeFilter(pod.Pod)
	return slices.ContainsFunc(l.inventory.Nodes, func(node corev1.Node) bool { return matches(node.Name) && mayRunOn(&node) })
}

// IsUnderKarpenter reports whether Karpenter has made the node of a pod. For a pod without a node, any that it may run on counts.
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

// HasDataBeside reports whether a pod of another workload on the node of a pod has data.
func (l *Ledger) HasDataBeside(pod *pods.Replica) bool {
	return slices.ContainsFunc(l.onNode[pod.Spec.NodeName], func(other *Neighbour) bool { return other.hasData })
}

// Occupant is a pod of another workload, and what it requests of a resource of its node.
type Occupant struct {
	Namespace, Name string
	Request         int64
}

// OccupantsBeside returns the pods of other workloads that request a resource on the node of a pod, the largest first. It also returns
// what those of other namespaces request together.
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

// FindExceededQuota returns the name of a quota of a pod that has been lowered below what is in use, or "". It would admit no successor.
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

// Shortage is a kubelet's own account of its node, from its refusal of a resize. It needs no Ledger, and is all that tells an agent
// which sees only some namespaces how much of a node is free.
type Shortage struct {
	pod      *pods.Replica
	resource string // empty if the kubelet names no amounts
	most     int64  // what the whole pod can request
}

// ShortageOf reads the message of a pod whose resize is blocked.
func ShortageOf(pod *pods.Replica) Shortage {
	match := shortageMessage.FindStringSubmatch(pod.Obstacle().Message)
	if match == nil {
		return Shortage{}
	}
	used, _ := strconv.ParseInt(match[2], 10, 64) // A number with too many digits becomes the largest possible.
	capacity, _ := strconv.ParseInt(match[3], 10, 64)
	return Shortage{pod: pod, resource: match[1], most: capacity - used}
}

// IsOf reports whether the kubelet says how much it has of a resource.
func (s Shortage) IsOf(r pods.Resource) bool { return s.resource == r.String() }

// Allows reports whether the kubelet has room for an amount of the container, by its own account.
func (s Shortage) Allows(r pods.Resource, amount pods.Amount) bool {
	if r == pods.CPU && s.IsOf(pods.Memory) {
		return true // It checks CPU first, and names the first resource that it lacks.
	}
	return s.IsOf(r) && s.pod.Total(r, amount).Request <= s.most
}

// fixedMemoryMessage matches what a kubelet says if it resizes no memory: with swap, or with the static policy of its memory manager.
var fixedMemoryMessage = regexp.MustCompile(`\bswap\b|Memory Manager`)

// RefusesOnlyMemory reports whether the kubelet of a pod has refused a resize, but would still resize its CPU.
func RefusesOnlyMemory(pod *pods.Replica) bool {
	obstacle := pod.Obstacle()
	return obstacle != nil && fixedMemoryMessage.MatchString(obstacle.Message)
}
