package nodepool

import (
	"cmp"
	"slices"
)

// This file packs the pods of a pool into as few nodes as it can. As usual in bin packing, a pod is an item and a node is a bin. A daemon
// is a pod that comes and goes with its node, such as that of a DaemonSet.
//
// Packing starts from where the pods are, and removes or replaces one node at a time, as node autoscalers do. A packing from scratch would
// be tighter, and would promise what no autoscaler reaches. The steps are:
//  1. place makes a bin for each present node, and adds bins for the pods that no longer fit on theirs.
//  2. consolidate divides the bins into groups, and calls consolidateOnce on each group until nothing changes, at most mostRounds times.
//  3. consolidateOnce calls drain on each bin that may be removed.
//  4. drain moves the items of one bin to the others. If all fit, the bin goes. If the rest fits on a cheaper type of node, the bin is
//     replaced. Otherwise the moves are undone.
//
// A load is an amount of CPU, memory, pods and volumes. The room of a type of node is the load that it can take, and its weight is its
// price in relation to other types.

const (
	// groupSize is how many nodes exchange pods. A larger pool is packed in groups, so that the time grows only in proportion to its
	// size. That leaves at most about one node too many in each group and zone.
	groupSize = 200
	// mostRounds is how often each node is tried. Few pools change after the second round.
	mostRounds = 5
	// cheaperShare is the most that a replacement may cost, so that a machine with a few MiB less does not count as another type.
	cheaperShare = 0.98
)

// item is a pod that is no daemon.
type item struct {
	load
	share float64 // the largest part that it takes of any resource of its present node
	apart int     // identifies its workload if the replicas may not share a node, and is otherwise 0
	zone  string  // that it has to stay in, if any
	class string  // the architecture, taints and the like of its present node; it moves only to nodes with the same
}

func largestFirst(a, b *item) int { return cmp.Compare(b.share, a.share) }

// bin is a node of an estimate.
type bin struct {
	free     load
	nodeType nodeType
	origin   *pricedNode // the real node that it stands for or is modelled on, with its zone, class and price
	isPinned bool        // no autoscaler can remove the node, such as for a pod with a local volume
	daemons  load
	items    []*item
	hasApart map[int]bool // the values of item.apart among its items
}

func newBin(origin *pricedNode, t nodeType, daemons load) *bin {
	return &bin{origin: origin, nodeType: t, daemons: daemons, free: t.room.minus(daemons), hasApart: map[int]bool{}}
}

// cost returns the monthly cost of the bin. A type has only a weight, which is its price in relation to other types. The cost of the real
// node is scaled by that weight, so that no saving comes from trading an on-demand node for a spot node.
func (b *bin) cost() float64 { return b.origin.cost * (b.nodeType.weight / b.origin.nodeType.weight) }

func (b *bin) used() load { return b.nodeType.room.minus(b.free) }

// fullness returns the used share of the bin's fullest resource. A pinned bin is sure to stay, so it counts as fuller than any other, and
// is the first to get the pods of other bins.
func (b *bin) fullness() float64 {
	if b.isPinned {
		return 2
	}
	return b.used().shareOf(b.nodeType.room)
}

func (b *bin) allows(it *item) bool {
	if it.class != b.origin.Class {
		return false
	}
	if it.zone != "" && it.zone != b.origin.Zone {
		return false
	}
	return it.apart == 0 || !b.hasApart[it.apart]
}

func (b *bin) add(it *item) {
	b.items, b.free = append(b.items, it), b.free.minus(it.load)
	if it.apart != 0 {
		b.hasApart[it.apart] = true
	}
}

func (b *bin) removeLast() {
	it := b.items[len(b.items)-1]
	b.items, b.free = b.items[:len(b.items)-1], b.free.plus(it.load)
	delete(b.hasApart, it.apart)
}

// firstFit returns the first bin that can take an item, or nil.
func firstFit(bins []*bin, it *item) *bin {
	for _, b := range bins {
		if it.fitsIn(b.free) && b.allows(it) {
			return b
		}
	}
	return nil
}

// place gives the pods of a pool their sizes and leaves them on their nodes. Those that no longer fit there get new nodes. copies says how
// many replicas to add for each pod, or -1 to remove the pod. To bound the time, only the last groupSize new nodes are searched for room.
func (p *pricedPool) place(sizes Sizes, copies map[*Pod]int) []*bin {
	var present, added []*bin
	apartIDs := map[workloadID]int{}
	for _, node := range p.nodes {
		daemons, items := node.loads(sizes, copies, apartIDs)
		home := newBin(node, node.nodeType.enlargedFor(daemons), daemons)
		home.isPinned = node.isPinned()
		present = append(present, home)
		for _, it := range items {
			target := firstFit([]*bin{home}, it)
			if target == nil {
				target = firstFit(added[max(0, len(added)-groupSize):], it)
			}
			if target == nil {
				target = newBin(node, node.nodeType.enlargedFor(daemons.plus(it.load)), daemons)
				added = append(added, target)
			}
			target.add(it)
		}
	}
	return append(present, added...)
}

// loads returns what the daemons of a node take together, and its other pods, the largest first. It adds new workloads to apartIDs.
func (n *pricedNode) loads(sizes Sizes, copies map[*Pod]int, apartIDs map[workloadID]int) (daemons load, items []*item) {
	for _, pod := range n.pods {
		it := &item{load: pod.load(sizes), class: n.Class}
		if pod.IsDaemon {
			daemons = daemons.plus(it.load)
			continue
		}
		it.share = it.shareOf(n.nodeType.room)
		if pod.StaysInZone {
			it.zone = n.Zone
		}
		if pod.StaysApart {
			id := workloadID{n.Cluster, pod.Namespace, pod.Workload}
			it.apart = cmp.Or(apartIDs[id], len(apartIDs)+1)
			apartIDs[id] = it.apart
		}
		for range 1 + copies[pod] {
			items = append(items, it)
		}
	}
	slices.SortStableFunc(items, largestFirst)
	return daemons, items
}

// strategy is how an autoscaler goes about a pool.
type strategy struct {
	types []nodeType          // that may replace a node, the cheapest first
	order func(a, b *bin) int // in which the nodes are tried
	// removesFirst tries to remove every node before any is replaced, since smaller replacements take away the room that removals need.
	removesFirst bool
}

// emptiestFirst is the order of the Cluster Autoscaler.
func emptiestFirst(a, b *bin) int { return cmp.Compare(a.fullness(), b.fullness()) }

// mostExpensivePerPodFirst is the order of Karpenter. It replaces a large node that is half empty while the small ones can still take a part
// of its pods. If the small ones went first, they would fill the large one, which then stays.
func mostExpensivePerPodFirst(a, b *bin) int {
	perPod := func(b *bin) float64 { return b.nodeType.weight / float64(1+len(b.items)) }
	return cmp.Compare(perPod(b), perPod(a))
}

// consolidate returns the bins that remain if each may be removed or replaced. It changes the bins that it is given.
func (s strategy) consolidate(bins []*bin) (remaining []*bin) {
	groups := make([][]*bin, (len(bins)+groupSize-1)/groupSize)
	for i, b := range bins {
		groups[i%len(groups)] = append(groups[i%len(groups)], b)
	}
	for _, group := range groups {
		if s.removesFirst {
			// A strategy without types can only remove nodes.
			group, _ = strategy{order: s.order}.consolidateOnce(group)
		}
		for range mostRounds {
			var hasChanged bool
			group, hasChanged = s.consolidateOnce(group)
			if !hasChanged {
				break
			}
		}
		remaining = append(remaining, group...)
	}
	return remaining
}

// consolidateOnce tries to drain each bin. Pods go to the bins that are most likely to stay.
func (s strategy) consolidateOnce(bins []*bin) (remaining []*bin, hasChanged bool) {
	// Put the fullest bins first, so that firstFit fills those.
	slices.SortStableFunc(bins, func(a, b *bin) int { return emptiestFirst(b, a) })
	candidates := slices.DeleteFunc(slices.Clone(bins), func(b *bin) bool { return b.isPinned })
	slices.Reverse(candidates) // Of equal bins, the one that gets pods last is drained first.
	slices.SortStableFunc(candidates, s.order)
	for _, candidate := range candidates {
		i := slices.Index(bins, candidate)
		bins = slices.Delete(bins, i, i+1)
		successor := candidate.drain(bins, s.types)
		if successor != nil {
			bins = slices.Insert(bins, i, successor)
		}
		hasChanged = hasChanged || successor != candidate
	}
	return bins, hasChanged
}

// drain moves the items of a bin to others. It returns nil if all fit there, or else a cheaper bin with the rest. If no cheaper type
// holds the rest, it moves nothing and returns the bin itself.
func (b *bin) drain(others []*bin, types []nodeType) *bin {
	var (
		targets []*bin
		rest    []*item
	)
	need := b.daemons
	slices.SortStableFunc(b.items, largestFirst)
	for _, it := range b.items {
		if target := firstFit(others, it); target != nil {
			target.add(it)
			targets = append(targets, target)
			continue
		}
		rest, need = append(rest, it), need.plus(it.load)
		// Skip the types that are too small for the rest. types[0] is then the cheapest that holds it.
		for len(types) > 0 && !need.fitsIn(types[0].room) {
			types = types[1:]
		}
		if len(types) == 0 || types[0].weight > cheaperShare*b.nodeType.weight {
			for _, target := range targets { // Undo the moves.
				target.removeLast()
			}
			return b
		}
	}
	if len(rest) == 0 {
		return nil
	}
	replacement := newBin(b.origin, types[0], b.daemons)
	for _, it := range rest {
		replacement.add(it)
	}
	return replacement
}
