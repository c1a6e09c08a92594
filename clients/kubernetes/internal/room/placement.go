package room

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/version"
	"k8s.io/component-helpers/nodedeclaredfeatures"
	scheduling "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	"k8s.io/klog/v2"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
)

// Placer predicts where the scheduler could put a new pod. The agent asks before it evicts a pod, because the successor, the pod that the
// controller creates in its place, must find a node. The methods answer three kinds of question, and the sizes that they take are those of
// the whole pod:
//   - Is there room on any node? FindNode asks for one pod, and HasRoomForMore for several at once.
//   - Could the successor return to the pod's own node? FitsOwnNode checks only CPU and memory, and WhyNotOwnNode all that the
//     Placer evaluates.
//   - Would the successor preempt other pods (WouldPreempt)?
//
// Most answers rest on countOn, which says how many new pods fit on one node. It subtracts the pods that run there, and then the room that
// other pods may take first (subtractReserved). For example, a node has 8Gi, its pods request 3Gi, and a Pending pod of 2Gi could run
// there. One new pod of 2Gi then fits, and not two.
//
// The methods whose names end in BesidePod are for a successor that is created while the old pod is still on its node. The others assume
// that the old pod has left.
//
// A Placer is no copy of the scheduler. It evaluates requests, node affinity, taints, declared features, volumes and required
// anti-affinities, and UnknownConstraint names anything else that the pod asks for. Its ledger, which has the nodes and the pods of other
// workloads, must know the pods of all nodes.
type Placer struct {
	ledger *Ledger
	pod    *corev1.Pod
	self   *Neighbour // the summary of pod

	nodes    []*corev1.Node          // those that the pod's node affinity, tolerations and volumes allow now
	siblings map[string][]*Neighbour // by node: the workload's other pods, also those that are terminating
	// excludedDomains has the topology domains that an anti-affinity forbids for the pod, by node label and value.
	excludedDomains map[string]map[string]bool
	competitors     []competitor
	// spreads has the pod's required spread constraints, with how many other pods each domain has.
	spreads []spread
}

// spread is a topology spread constraint, with the number of other pods that it selects in each domain.
type spread struct {
	corev1.TopologySpreadConstraint

	counts map[string]int32
}

// competitor is a pod without a node, which may take free capacity before the new pod does.
type competitor struct {
	*Neighbour

	mayRunOn func(*corev1.Node) bool
	least    pods.Size // the smaller size that the agent gives it if it finds no node
}

// Placer returns the Placer for a pod. If the pod has a node, the answers are about its successor, at a time when the pod has left that
// node. reachesVolumes reports whether the pod could mount its volumes on a node.
func (l *Ledger) Placer(pod *corev1.Pod, reachesVolumes func(*corev1.Node) bool) *Placer {
	p := &Placer{ledger: l, pod: pod, self: NeighbourOf(pod), siblings: map[string][]*Neighbour{}, excludedDomains: map[string]map[string]bool{}}
	for _, sibling := range l.own.All {
		if other := NeighbourOf(sibling); other != nil && other.UID != pod.UID {
			p.siblings[other.Node] = append(p.siblings[other.Node], other)
		}
	}
	for _, other := range p.podsOn("") { // These pods have no node.
		if other.waiting != nil {
			p.competitors = append(p.competitors, competitor{other, schedulingFilter(other.waiting.placement), l.leastSizeOf(other)})
		}
	}
	// An operator may have changed a label of the pod, such as its role. The successor starts with the template's labels.
	relabelled := *p.self
	relabelled.labels = labels.Merge(p.self.labels, l.own.Workload.Template.Labels)
	takesPod, hasFeatures := schedulingFilter(pod), featureFilter(pod, l.inventory.Nodes)
	for i := range l.inventory.Nodes {
		node := &l.inventory.Nodes[i]
		for _, other := range p.podsOn(node.Name) {
			// The scheduler applies anti-affinity in both directions: the new pod's own, and that of the pods which run already.
			p.excludeDomains(node, antiAffinityKeys(p.self, other))
			p.excludeDomains(node, antiAffinityKeys(other, p.self))
			p.excludeDomains(node, antiAffinityKeys(other, &relabelled))
		}
		if takesPod(node) && hasFeatures(node) && reachesVolumes(node) {
			p.nodes = append(p.nodes, node)
		}
	}
	for _, c := range pod.Spec.TopologySpreadConstraints {
		if c.WhenUnsatisfiable == corev1.DoNotSchedule {
			p.spreads = append(p.spreads, spread{c, p.countByDomain(&corev1.PodAffinityTerm{LabelSelector: c.LabelSelector, TopologyKey: c.TopologyKey})})
		}
	}
	return p
}

// antiAffinityKeys returns the topology keys of those anti-affinity terms of a pod that match another pod.
func antiAffinityKeys(pod, other *Neighbour) (keys []string) {
	for i := range pod.antiAffinity {
		if term := &pod.antiAffinity[i]; pod.selects(term, other) {
			keys = append(keys, term.TopologyKey)
		}
	}
	return keys
}

// excludeDomains forbids all nodes that have the same value as this node for one of the topology keys.
func (p *Placer) excludeDomains(node *corev1.Node, keys []string) {
	for _, key := range keys {
		if value, ok := node.Labels[key]; ok {
			if p.excludedDomains[key] == nil {
				p.excludedDomains[key] = map[string]bool{}
			}
			p.excludedDomains[key][value] = true
		}
	}
}

// podsOn returns a new slice with all pods on a node, except for the Placer's own pod.
func (p *Placer) podsOn(node string) []*Neighbour {
	return slices.Concat(p.ledger.onNode[node], p.siblings[node])
}

// countOn returns how many new pods of a size fit on a node.
func (p *Placer) countOn(node *corev1.Node, size pods.Size) int64 {
	for key, values := range p.excludedDomains {
		if values[node.Labels[key]] {
			return 0
		}
	}
	others := p.podsOn(node.Name)
	count, free := p.self.countCopiesOn(node, others), freeBeside(node, others)
	if !free.IsBelow(size) {
		free = p.subtractReserved(node, others, free)
	}
	for _, r := range pods.Resources {
		if size[r].Request > 0 {
			count = min(count, max(0, free[r].Request)/size[r].Request)
		}
	}
	return count
}

// subtractReserved returns what is left of a node's free capacity after the room that is kept for the evicted pods of other workloads, and
// after the competitors. Nobody knows which node a competitor will get, so it counts on each node that could take it. The argument beside
// has the pods that are on the node.
func (p *Placer) subtractReserved(node *corev1.Node, beside []*Neighbour, free pods.Size) pods.Size {
	left := free
	for _, r := range pods.Resources {
		left[r].Request -= p.ledger.keptOn(node.Name, r, workloadOwner(p.ledger.own.Workload))
	}
	for _, other := range p.competitors {
		size := other.size
		if free.IsBelow(size) {
			size = other.least
		}
		if free.IsBelow(size) || !other.mayRunOn(node) || other.countCopiesOn(node, beside) == 0 {
			continue
		}
		for _, r := range pods.Resources {
			left[r].Request -= size[r].Request
		}
	}
	return left
}

// freeBeside returns a node's allocatable CPU and memory minus the requests of some pods.
func freeBeside(node *corev1.Node, others []*Neighbour) pods.Size {
	free := allocatable(node)
	for _, other := range others {
		for _, r := range pods.Resources {
			free[r].Request -= other.size[r].Request
		}
	}
	return free
}

// FindNode returns a node that has room for a size and that the caller accepts, or nil. The answer is reliable only if the agent sees all
// pods, because the capacity of pods that it does not see counts as free.
func (p *Placer) FindNode(size pods.Size, accepts func(*corev1.Node) bool) *corev1.Node {
	for _, node := range p.nodes {
		if !accepts(node) || p.countOn(node, size) == 0 {
			continue
		}
		if p.keepsSpreadOn(node) {
			return node
		}
	}
	return nil
}

// CountVolumesOn returns how many volumes a node has to attach at most, if it gets the pod. Their drivers are unknown, so all count.
func (p *Placer) CountVolumesOn(node string) int {
	count := p.self.volumes
	for _, other := range p.podsOn(node) {
		count += other.volumes
	}
	return count
}

// UnknownSpread is the result of UnknownConstraint if the pod's only such constraint is a required topology spread. FindNode considers the
// spread, but only roughly: the scheduler may count other nodes and pods.
const UnknownSpread = "its topology spread constraints"

// UnknownConstraint names something that the pod asks of its node and that the agent does not evaluate, or returns "".
func (p *Placer) UnknownConstraint() string {
	spec := &p.pod.Spec
	hasHostPort := func(c *corev1.Container) bool {
		return slices.ContainsFunc(c.Ports, func(port corev1.ContainerPort) bool { return port.HostPort != 0 })
	}
	switch own := p.ledger.own.Workload; {
	case cmp.Or(spec.SchedulerName, corev1.DefaultSchedulerName) != corev1.DefaultSchedulerName:
		return "its scheduler " + spec.SchedulerName
	case len(own.Template.Spec.SchedulingGates) > 0:
		return "its scheduling gates"
	case len(requiredAffinity(spec)) > 0:
		return "its affinity to other pods"
	case own.Kind != pods.DaemonSet && slices.ContainsFunc(kube.LongRunning(spec), hasHostPort):
		// The successor of a DaemonSet's pod gets the same node, where its ports are free.
		return "its host ports"
	case len(spec.ResourceClaims) > 0:
		return "its resource claims"
	case slices.ContainsFunc(spec.Volumes, func(v corev1.Volume) bool { return v.Ephemeral != nil }):
		return "the storage for its ephemeral volumes"
	case len(p.spreads) > 0:
		return UnknownSpread
	default:
		return ""
	}
}

// HasRoomForMore reports whether count new pods would all get a node at once if the agent raised them from smaller to size. If the pod has
// a constraint that the Placer does not evaluate, the scheduler may allow only some nodes. The larger size then also has to fit wherever
// the smaller one does.
func (p *Placer) HasRoomForMore(count int64, smaller, size pods.Size) bool {
	if p.UnknownConstraint() != "" && !p.FitsWhereverSmallerDoes(count, smaller, size) {
		return false
	}
	selfAntiAffinity := antiAffinityKeys(p.self, p.self)
	if len(selfAntiAffinity) > 0 {
		count += int64(len(p.siblings[""])) // Each replica that has no node yet needs a whole topology domain too.
	} else {
		// After a scale-out, many replicas wait for the scheduler. As competitors they would count on every node, although each takes only
		// one place. So they are counted as additional new pods instead.
		others := p.withoutCompetingSiblings(size)
		p, count = others, count+int64(len(p.competitors)-len(others.competitors))
	}
	// Count the new pods that fit. With an anti-affinity to its own replicas, each topology domain takes only one.
	domains := map[string]int64{}
	for _, node := range p.nodes {
		fitting := p.countOn(node, size)
		if len(selfAntiAffinity) == 0 {
			domains[node.Name] = fitting
		} else if fitting > 0 {
			domains[cmp.Or(node.Labels[selfAntiAffinity[0]], node.Name)] = 1
		}
	}
	for _, fitting := range domains {
		count -= min(count, fitting)
	}
	return count == 0
}

// withoutCompetingSiblings returns a copy of the Placer without those competitors that belong to the same workload, are no larger than
// size, and may run on one of the pod's nodes.
func (p *Placer) withoutCompetingSiblings(size pods.Size) *Placer {
	isSibling := map[*Neighbour]bool{}
	for _, sibling := range p.siblings[""] {
		isSibling[sibling] = true
	}
	others := *p
	others.competitors = slices.DeleteFunc(slices.Clone(p.competitors), func(other competitor) bool {
		return isSibling[other.Neighbour] && !size.IsBelow(other.size) && slices.ContainsFunc(p.nodes, other.mayRunOn)
	})
	return &others
}

// FitsWhereverSmallerDoes reports whether each node takes as many of count new pods with size as with smaller. The larger size then does no
// harm, whichever nodes the scheduler allows.
func (p *Placer) FitsWhereverSmallerDoes(count int64, smaller, size pods.Size) bool {
	return !slices.ContainsFunc(p.nodes, func(node *corev1.Node) bool { return p.countOn(node, size) < min(count, p.countOn(node, smaller)) })
}

// MayPreempt reports whether the priority of a pod lets the scheduler remove other pods for it. Removing pods with a negative priority does
// not count, as those exist to be preempted.
func MayPreempt(pod *corev1.Pod) bool {
	policy := cmp.Or(pod.Spec.PreemptionPolicy, new(corev1.PreemptLowerPriority))
	return *policy != corev1.PreemptNever && classOf(pod).priority > 0
}

// WouldPreempt reports whether the scheduler might remove other pods for a new pod of a size, if no node had room otherwise. The scheduler
// does so even against their PodDisruptionBudgets. While the new pod waits, a node may be uncordoned, and pods that its anti-affinity
// avoids may leave, so neither rules out a node here.
func (p *Placer) WouldPreempt(size pods.Size) bool {
	return p.wouldPreemptOn(size, nodeFilter(p.pod))
}

// SuccessorFitsBesidePod reports whether the pod's node is certain to take the successor while the pod is still there. The successor then
// does not depend on the room that the pod frees, which another waiting pod could take first.
func (p *Placer) SuccessorFitsBesidePod(size pods.Size) bool {
	mayShareNode := len(antiAffinityKeys(p.self, p.self)) == 0 && len(p.spreads) == 0 && len(p.self.otherRequests) == 0
	if !mayShareNode || p.ownNode() == nil || !p.ledger.inventory.SeesAllPods {
		return false
	}
	both := *p
	both.siblings = maps.Clone(p.siblings)
	both.siblings[p.self.Node] = append(slices.Clone(p.siblings[p.self.Node]), p.self)
	return both.WhyNotOwnNode(size) == ""
}

// WouldPreemptBesidePod is WouldPreempt for the moment in which the successor exists while the pod still has its node. No other pod has
// left by then. So a node is ruled out if it has a pod that the successor's anti-affinity avoids, and whose priority is too high to be
// preempted.
func (p *Placer) WouldPreemptBesidePod(size pods.Size) bool {
	if p.SuccessorFitsBesidePod(size) {
		return false // The successor gets a node at once.
	}
	mayRunOn := nodeFilter(p.pod)
	return p.wouldPreemptOn(size, func(node *corev1.Node) bool {
		repels := func(peer *Neighbour) bool {
			isOfNode := func(key string) bool { return node.Labels[key] != "" }
			return peer.priority >= p.self.priority && slices.ContainsFunc(antiAffinityKeys(p.self, peer), isOfNode)
		}
		if node.Name == p.self.Node && repels(p.self) {
			return false
		}
		return mayRunOn(node) && !slices.ContainsFunc(p.podsOn(node.Name), repels)
	})
}

// wouldPreemptOn is WouldPreempt for the nodes that mayRunOn selects. If the agent does not see all pods and nodes, it assumes the worst.
func (p *Placer) wouldPreemptOn(size pods.Size, mayRunOn func(*corev1.Node) bool) bool {
	if !MayPreempt(p.pod) {
		return false
	}
	if !p.ledger.inventory.SeesAllPods || p.ledger.inventory.Nodes == nil {
		return true
	}
	// The scheduler may preempt on a node that has a pod of lower priority, if the new pod fits beside the pods of higher priority.
	isVictim := func(other *Neighbour) bool { return other.priority >= 0 && other.priority < p.self.priority }
	return slices.ContainsFunc(p.ledger.inventory.Nodes, func(node corev1.Node) bool {
		if !slices.ContainsFunc(p.podsOn(node.Name), isVictim) || !mayRunOn(&node) {
			return false
		}
		higher := slices.DeleteFunc(p.podsOn(node.Name), func(other *Neighbour) bool { return other.priority <= p.self.priority })
		return !freeBeside(&node, higher).IsBelow(size)
	})
}

// FitsOwnNode reports whether the pod's node has the CPU and memory for a size. It returns true if the node is unknown.
func (p *Placer) FitsOwnNode(size pods.Size) bool {
	node := p.ownNode()
	return node == nil || !freeBeside(node, p.podsOn(node.Name)).IsBelow(size)
}

func (p *Placer) ownNode() *corev1.Node {
	nodes := p.ledger.inventory.Nodes
	if i := slices.IndexFunc(nodes, func(node corev1.Node) bool { return node.Name == p.self.Node }); i >= 0 {
		return &nodes[i]
	}
	return nil
}

// WhyNotOwnNode says why a successor of a size might not be scheduled on the pod's node. It returns "" if nothing is known against that.
func (p *Placer) WhyNotOwnNode(size pods.Size) string {
	node := p.ownNode()
	if node == nil {
		return "" // The agent may lack the permission to read nodes.
	}
	switch {
	case !slices.Contains(p.nodes, node): // It has been cordoned or tainted since.
		return "its own node takes no new pods"
	// If not even an empty pod fits, the cause is not CPU or memory, but an anti-affinity, for example.
	case p.countOn(node, pods.Size{}) == 0, !p.keepsAffinityOn(node), !p.keepsSpreadOn(node):
		return "its affinity or spread would keep a new pod off its own node"
	case p.countOn(node, size) == 0:
		return "another pod waits for the room that it would leave"
	default:
		return ""
	}
}

// MakesRoomFor reports whether a waiting pod would fit on this pod's node once this pod has left, even if all other waiting pods came
// first.
func (p *Placer) MakesRoomFor(waiting types.UID) bool {
	node, i := p.ownNode(), slices.IndexFunc(p.competitors, func(other competitor) bool { return other.UID == waiting })
	if i < 0 || !slices.Contains(p.nodes, node) {
		return false
	}
	if p.countOn(node, pods.Size{}) == 0 || !p.keepsSpreadOn(node) {
		return false // The workload's anti-affinity or topology spread rules out the node.
	}
	others := p.podsOn(node.Name)
	free := freeBeside(node, others)
	left := p.subtractReserved(node, others, free)
	// The waiting pod is one of the competitors, so left has its size subtracted already. It fits if left is not negative.
	return p.competitors[i].mayRunOn(node) && !free.IsBelow(p.competitors[i].size) && min(left[pods.CPU].Request, left[pods.Memory].Request) >= 0
}

// keepsAffinityOn reports whether a new pod on a node would satisfy its required affinity to other pods. The running pod proves nothing:
// the scheduler checks the affinity only once, and those pods may have left since.
func (p *Placer) keepsAffinityOn(node *corev1.Node) bool {
	for _, term := range requiredAffinity(&p.pod.Spec) {
		counts := p.countByDomain(&term)
		// The scheduler lets the first pod of a group with an affinity to itself go anywhere.
		isFirst := p.self.selects(&term, p.self) && !slices.ContainsFunc(slices.Collect(maps.Values(counts)), func(n int32) bool { return n > 0 })
		if counts[node.Labels[term.TopologyKey]] == 0 && !isFirst {
			return false
		}
	}
	return true
}

// keepsSpreadOn reports whether a new pod on a node would satisfy its required topology spread, even if the domains of all nodes count.
func (p *Placer) keepsSpreadOn(node *corev1.Node) bool {
	for _, s := range p.spreads {
		// As in the scheduler, the emptiest domain counts as 0 while there are fewer domains than minDomains.
		var fewest int32
		if len(s.counts) >= int(*cmp.Or(s.MinDomains, new(int32(1)))) {
			fewest = slices.Min(slices.Collect(maps.Values(s.counts)))
		}
		domain, hasLabel := node.Labels[s.TopologyKey]
		if !hasLabel || s.counts[domain]+1-fewest > s.MaxSkew {
			return false
		}
	}
	return true
}

// IsSpreadAway reports whether the pod's topology spread would send its successor to another node, for example after a node has been added.
func (p *Placer) IsSpreadAway() bool {
	node := p.ownNode()
	return node != nil && !p.keepsSpreadOn(node)
}

// countByDomain returns how many other pods a term selects in each topology domain, that is for each value of the term's topology key.
func (p *Placer) countByDomain(term *corev1.PodAffinityTerm) map[string]int32 {
	counts := map[string]int32{}
	for i := range p.ledger.inventory.Nodes {
		node := &p.ledger.inventory.Nodes[i]
		if domain, ok := node.Labels[term.TopologyKey]; ok {
			selected := slices.DeleteFunc(p.podsOn(node.Name), func(other *Neighbour) bool { return !p.self.selects(term, other) })
			counts[domain] += int32(len(selected))
		}
	}
	return counts
}

func requiredAffinity(spec *corev1.PodSpec) []corev1.PodAffinityTerm {
	if spec.Affinity == nil || spec.Affinity.PodAffinity == nil {
		return nil
	}
	return spec.Affinity.PodAffinity.RequiredDuringSchedulingIgnoredDuringExecution
}

// nodeFilter returns a function that reports whether the affinity and the tolerations of a pod allow a node, now or once it is ready
// and no longer cordoned.
func nodeFilter(pod *corev1.Pod) func(*corev1.Node) bool {
	// Taints with this prefix stand for passing conditions of the node, so they are ignored.
	return filterNodes(pod, func(taint *corev1.Taint) bool { return !strings.HasPrefix(taint.Key, "node.kubernetes.io/") })
}

// schedulingFilter is like nodeFilter, for the nodes that would take the pod now.
func schedulingFilter(pod *corev1.Pod) func(*corev1.Node) bool {
	allows := filterNodes(pod, func(*corev1.Taint) bool { return true })
	cordon := &corev1.Taint{Key: corev1.TaintNodeUnschedulable, Effect: corev1.TaintEffectNoSchedule}
	ignoresCordon := scheduling.TolerationsTolerateTaint(klog.Background(), pod.Spec.Tolerations, cordon, true) // as those of a DaemonSet do
	return func(node *corev1.Node) bool { return (!node.Spec.Unschedulable || ignoresCordon) && allows(node) }
}

// featureFilter returns a function that reports whether a node declares the features that a pod uses. They differ while nodes are
// being upgraded. If no node declares them, the cluster is older than this filter of the scheduler, or has it turned off.
func featureFilter(pod *corev1.Pod, nodes []corev1.Node) func(*corev1.Node) bool {
	framework := nodedeclaredfeatures.DefaultFramework
	used, _ := framework.InferForPodScheduling(&nodedeclaredfeatures.PodInfo{Spec: &pod.Spec}, version.MajorMinor(1, 0)) // It fails only without a version.
	declares := func(node *corev1.Node) bool {
		result, err := framework.MatchNode(used, node)
		return err == nil && result.IsMatch
	}
	if used.IsEmpty() || !slices.ContainsFunc(nodes, func(node corev1.Node) bool { return declares(&node) }) {
		return func(*corev1.Node) bool { return true }
	}
	return declares
}

// filterNodes returns a function that reports whether a pod's node affinity and tolerations allow a node. A taint has to be tolerated only
// if mustTolerate returns true for it.
func filterNodes(pod *corev1.Pod, mustTolerate func(*corev1.Taint) bool) func(*corev1.Node) bool {
	affinity := nodeaffinity.GetRequiredNodeAffinity(pod)
	repels := func(taint *corev1.Taint) bool {
		return taint.Effect != corev1.TaintEffectPreferNoSchedule && mustTolerate(taint)
	}
	return func(node *corev1.Node) bool {
		if _, isTainted := scheduling.FindMatchingUntoleratedTaint(klog.Background(), node.Spec.Taints, pod.Spec.Tolerations, repels, true); isTainted {
			return false
		}
		isWanted, err := affinity.Match(node)
		return isWanted || err != nil
	}
}
