package nodepool

import (
	"cmp"
	"maps"
	"slices"
)

// This file estimates how many nodes each pool would need, and what they would cost. It packs the pods four times: with today's sizes and
// with the recommended ones, and each on the pool's present types of node and on any usual type. A bin is a node in such a packing, see
// packing.go. A pinned node is one that no autoscaler can remove, see pin.go.

// mostCopies is how many further replicas are counted for each present one. It keeps the time in proportion to the input.
const mostCopies = 20

// Pool is a pool as it is, and as it could be.
type Pool struct {
	Usage
	// Packed and PackedAnyType have today's sizes. Their difference from the pool's cost could be saved without any resize.
	Packed, PackedAnyType Outcome
	// SameTypes and AnyType have the recommended sizes. Their difference from the two above is what those sizes save.
	SameTypes, AnyType Outcome
	Binds              Bound // in SameTypes
	Pinned             int   // nodes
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
	ByReplicas Bound = "replicas" // that stay apart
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

// estimate packs one pool. reserved is the part of the freed requests that the pods would go on reserving for their init containers.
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

// countCopies returns how many further pods like each one the recommended replicas add, or -1 for a pod that they remove.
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

// boundOf returns what keeps a packing from having fewer nodes. That is usually the fullest resource. It is the result of constraintOf if
// all nodes are pinned, or if the fullest resource alone would need a whole node less.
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

// constraintOf returns what would need all the bins even if the pods requested nothing, or "".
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
