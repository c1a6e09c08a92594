package nodepool

import (
	"cmp"
	"maps"
	"slices"
)

// This file estimates how many nodes each pool would need, and what they would cost. It packs the pods of a pool four times:
//   - Packed: today's sizes, on the types of node that the pool has.
//   - PackedAnyType: today's sizes, on any usual type.
//   - SameTypes: the recommended sizes, on the types that the pool has.
//   - AnyType: the recommended sizes, on any usual type.
//
// For example, a pool costs 1,000 today, 800 as Packed, and 500 as SameTypes. Moving pods alone then saves 200, and the recommended sizes
// save a further 300.
//
// In a packing, a node is called a bin and a pod an item. Each packing has two steps. place puts the pods on their present nodes, with
// today's sizes if its arguments are nil. consolidate then removes nodes or replaces them with cheaper ones. A pinned node is one that no
// autoscaler can remove, such as for a pod with a local volume. A service is one container of a workload.

// mostCopies is how many further replicas are counted for each present one. Without that bound, a huge recommended number of replicas would
// make the packing take very long.
const mostCopies = 20

// Pool is a pool as it is, and as it could be.
type Pool struct {
	Usage
	// Packed and PackedAnyType have today's sizes. Their difference from the pool's cost could be saved without any resize.
	Packed, PackedAnyType Outcome
	// SameTypes and AnyType have the recommended sizes. Their difference from the two above is what those sizes save.
	SameTypes, AnyType Outcome
	Binds              Bound // what keeps SameTypes from having fewer nodes
	Pinned             int   // the number of pinned nodes
}

// Outcome is the nodes that a pool would need, and their cost for a month.
type Outcome struct {
	Nodes int
	Cost  float64
}

func (o Outcome) plus(other Outcome) Outcome {
	return Outcome{o.Nodes + other.Nodes, o.Cost + other.Cost}
}

func cheaper(a, b Outcome) Outcome {
	if cmp.Or(cmp.Compare(b.Cost, a.Cost), b.Nodes-a.Nodes) < 0 {
		return b
	}
	return a
}

func outcomeOf(bins []*bin) Outcome {
	outcome := Outcome{Nodes: len(bins)}
	for _, b := range bins {
		outcome.Cost += b.cost()
	}
	return outcome
}

// Bound is what keeps a pool from having fewer nodes. It is empty if the pool needs none.
type Bound string

// The bounds.
const (
	ByCPU      Bound = "CPU"
	ByMemory   Bound = "memory"
	ByPods     Bound = "pods"     // the limit of pods on a node
	ByOther    Bound = "other"    // volumes, ephemeral storage and the like
	ByReplicas Bound = "replicas" // replicas that may not share a node
	ByZones    Bound = "zones"
	ByPins     Bound = "pins"
)

// Estimate packs each pool with today's sizes and with the recommended ones. No pod leaves its pool. It does not change the nodes,
// and their order does not matter.
func Estimate(nodes []Node, sizes Sizes, prices Prices) Report {
	pools, copies := groupByPool(nodes, prices), countCopies(nodes, sizes)
	report := Report{LeftOut: countLeftOut(nodes), Pins: mostExpensivePins(pools, sizes), Caveats: findCaveats(pools, sizes, prices)}
	for _, pool := range pools {
		estimate, reserved := pool.estimate(sizes, copies, prices)
		report.Pools = append(report.Pools, estimate)
		report.Reserved = report.Reserved.plus(reserved)
	}
	slices.SortStableFunc(report.Pools, func(a, b Pool) int {
		return cmp.Or(cmp.Compare(b.Cost, a.Cost), cmp.Compare(prices.weight(b.Capacity), prices.weight(a.Capacity)))
	})
	return report
}

// estimate packs one pool. copies comes from countCopies.
//
// A pod reserves at least the requests of its largest init container. If that requests 2Gi, and the main container goes from 3Gi to 1Gi,
// only 1Gi is freed. reserved is the sum of what is not freed for that reason.
func (p *pricedPool) estimate(sizes Sizes, copies map[*Pod]int, prices Prices) (pool Pool, reserved Resources) {
	pool.Usage = p.usage()
	sameTypes, anyType := p.strategies(prices)

	// Today's pods may request more than their node has, as while a resize waits for room. Nobody pays for the further nodes that
	// they would need, so smaller sizes cannot save those.
	present := Outcome{pool.Nodes, pool.Cost}
	pool.Packed = cheaper(outcomeOf(sameTypes.consolidate(p.place(nil, nil))), present)
	pool.PackedAnyType = cheaper(outcomeOf(anyType.consolidate(p.place(nil, nil))), pool.Packed)

	bins := sameTypes.consolidate(p.place(sizes, copies))
	pool.SameTypes, pool.Binds = outcomeOf(bins), boundOf(bins)
	pool.AnyType = cheaper(outcomeOf(anyType.consolidate(p.place(sizes, copies))), pool.SameTypes)

	// Count the pinned nodes, add up reserved, and find out whether any pod gets larger or gets further replicas.
	grows := false
	for _, node := range p.nodes {
		if node.isPinned() {
			pool.Pinned++
		}
		for _, pod := range node.pods {
			before, forInitBefore := pod.requests(nil)
			after, forInitAfter := pod.requests(sizes)
			grows = grows || before.atLeast(after) != before || copies[pod] > 0
			reserved = reserved.plus(forInitAfter.minus(forInitBefore).bounded())
		}
	}
	if !grows { // Smaller pods may pack worse by chance, but they also fit wherever today's do.
		pool.SameTypes = cheaper(pool.SameTypes, pool.Packed)
		pool.AnyType = cheaper(pool.AnyType, pool.PackedAnyType)
	}
	return pool, reserved
}

// strategies returns how a node group with its present types would be consolidated, and how Karpenter would do it with a free choice of
// types.
func (p *pricedPool) strategies(prices Prices) (sameTypes, anyType strategy) {
	present := p.presentTypes()
	return strategy{types: present, order: emptiestFirst, removesFirst: true}, strategy{types: withUsualTypes(present, prices), order: mostExpensivePerPodFirst}
}

// countCopies spreads a recommended number of replicas over the present pods. It returns for each pod how many copies of it are added, or
// -1 if it is removed. For example, 2 pods that should be 5 get 2 and 1 copies.
func countCopies(nodes []Node, sizes Sizes) map[*Pod]int {
	type serviceID struct{ cluster, name string }
	replicas := map[serviceID][]*Pod{}
	for _, node := range slices.SortedFunc(slices.Values(nodes), func(a, b Node) int { return cmp.Compare(a.Name, b.Name) }) {
		for i, pod := range node.Pods {
			scaled := slices.IndexFunc(pod.Containers, func(c Container) bool { return sizes[c.Service].Replicas > 0 })
			if scaled >= 0 && !pod.IsDaemon {
				id := serviceID{node.Cluster, pod.Containers[scaled].Service}
				replicas[id] = append(replicas[id], &node.Pods[i])
			}
		}
	}
	copies := map[*Pod]int{}
	for id, pods := range replicas {
		slices.SortStableFunc(pods, comparePods)
		wanted := int(min(sizes[id.name].Replicas, int64(len(pods))*(1+mostCopies)))
		for i, pod := range pods {
			copies[pod] = wanted/len(pods) - 1
			if i < wanted%len(pods) {
				copies[pod]++
			}
		}
	}
	return copies
}

func countLeftOut(nodes []Node) (leftOut []LeftOut) {
	counts := map[Exclusion]int{}
	for i := range nodes {
		if why := nodes[i].exclusion(); why != "" {
			counts[why]++
		}
	}
	for _, why := range slices.Sorted(maps.Keys(counts)) {
		leftOut = append(leftOut, LeftOut{Why: why, Nodes: counts[why]})
	}
	return leftOut
}

// boundOf returns what keeps a packing from having fewer nodes. The first of these applies:
//   - All nodes are pinned.
//   - Even the fullest resource has a whole node to spare, but the zones or the replicas that may not share a node need all the nodes.
//   - Otherwise it is the fullest resource, as it usually is.
func boundOf(bins []*bin) Bound {
	if len(bins) == 0 {
		return ""
	}
	var used, room load
	for _, b := range bins {
		used, room = used.plus(b.used()), room.plus(b.nodeType.room)
	}
	share := used.shareOf(room)
	hasSpareNode := (1-share)*float64(len(bins)) >= 1
	if constraint := constraintOf(bins); constraint == ByPins || (hasSpareNode && constraint != "") {
		return constraint
	}
	// share is the largest of these ratios, so it equals one of them exactly.
	switch share {
	case used.gib() / room.gib():
		return ByMemory
	case used.cores() / room.cores():
		return ByCPU
	case float64(used.pods) / float64(room.pods):
		return ByPods
	default:
		return ByOther
	}
}

// constraintOf returns what would need all the bins even if the pods requested nothing, or "". Each pinned node needs a bin, and so does
// each zone that a pod may not leave, and each replica of a workload whose replicas may not share a node. Such replicas have the same
// item.apart.
func constraintOf(bins []*bin) Bound {
	replicas, zones := map[int]int{}, map[string]bool{}
	var pinned, mostApart int
	for _, b := range bins {
		if b.isPinned {
			pinned++
		}
		for _, it := range b.items {
			if it.apart != 0 {
				replicas[it.apart]++
				mostApart = max(mostApart, replicas[it.apart])
			}
			if it.zone != "" {
				zones[it.zone] = true
			}
		}
	}
	switch len(bins) {
	case pinned:
		return ByPins
	case mostApart:
		return ByReplicas
	case len(zones):
		return ByZones
	default:
		return ""
	}
}
