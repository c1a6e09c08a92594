package nodepool

import (
	"cmp"
	"maps"
	"slices"
)

// This file groups the nodes into pools, gives each node its cost, and adds up what a pool has today.

// Usage is what a pool has now.
type Usage struct {
	Cluster, Name                   string
	Nodes, Pods                     int
	Capacity, Allocatable, Requests Resources
	Cost                            float64 // of a month; 0 without prices
}

func (u *Usage) add(other Usage) {
	u.Nodes += other.Nodes
	u.Pods += other.Pods
	u.Capacity = u.Capacity.plus(other.Capacity)
	u.Allocatable = u.Allocatable.plus(other.Allocatable)
	u.Requests = u.Requests.plus(other.Requests)
	u.Cost += other.Cost
}

// Measure adds up each pool, in the order of clusters and names. It leaves out the same nodes as Estimate.
func Measure(nodes []Node, prices Prices) []Usage {
	var usages []Usage
	for _, pool := range groupByPool(nodes, prices) {
		usages = append(usages, pool.usage())
	}
	return usages
}

// pricedPool has its nodes and their pods sorted by name, so that the order of the input changes nothing.
type pricedPool struct {
	cluster, name string
	nodes         []*pricedNode
}

// pricedNode is a node with what the estimate derives from it.
type pricedNode struct {
	*Node
	nodeType nodeType // its capacity and its room for pods
	cost     float64  // of a month
	pods     []*Pod
	hasPrice bool // its HourlyCost from OpenCost is known and plausible
}

func nodesOf(pools []*pricedPool) (nodes []*pricedNode) {
	for _, pool := range pools {
		nodes = append(nodes, pool.nodes...)
	}
	return nodes
}

// exclusion returns why the node is left out of the estimate, or "". Beside the nodes that are marked, such as those with a GPU, it leaves
// out those whose amounts are missing or contradict each other.
func (n *Node) exclusion() Exclusion {
	if min(n.Capacity.CPUMillis, n.Capacity.MemoryBytes, n.Allocatable.CPUMillis, n.Allocatable.MemoryBytes) <= 0 {
		return cmp.Or(n.LeftOut, Unknown)
	}
	if n.Allocatable.atMost(n.Capacity) != n.Allocatable {
		// More is allocatable than the node has. One of the two amounts is wrong, and room that does not exist would look idle.
		return cmp.Or(n.LeftOut, Unknown)
	}
	return n.LeftOut
}

func groupByPool(nodes []Node, prices Prices) []*pricedPool {
	type poolID struct{ cluster, name string }
	pools := map[poolID]*pricedPool{}
	for i := range nodes {
		if nodes[i].exclusion() != "" {
			continue
		}
		node := &pricedNode{Node: &nodes[i], nodeType: typeOf(&nodes[i], prices)}
		for j := range node.Pods {
			node.pods = append(node.pods, &node.Pods[j])
		}
		slices.SortFunc(node.pods, comparePods)
		id := poolID{node.Cluster, node.Pool}
		if pools[id] == nil {
			pools[id] = &pricedPool{cluster: id.cluster, name: id.name}
		}
		pools[id].nodes = append(pools[id].nodes, node)
	}
	sorted := slices.SortedFunc(maps.Values(pools), func(a, b *pricedPool) int {
		return cmp.Or(cmp.Compare(a.cluster, b.cluster), cmp.Compare(a.name, b.name))
	})
	// A price is plausible in comparison with the nodes of all pools, so this comes before the costs of any pool.
	acceptPrices(nodesOf(sorted), prices)
	for _, pool := range sorted {
		slices.SortFunc(pool.nodes, func(a, b *pricedNode) int { return cmp.Compare(a.Name, b.Name) })
		pool.setCosts(prices)
	}
	return sorted
}

func (p *pricedPool) usage() Usage {
	usage := Usage{Cluster: p.cluster, Name: p.name}
	for _, node := range p.nodes {
		usage.add(Usage{Nodes: 1, Pods: len(node.pods), Capacity: node.nodeType.capacity, Allocatable: node.nodeType.room.Resources, Cost: node.cost})
		for _, pod := range node.pods {
			reserved, _ := pod.requests(nil)
			usage.Requests = usage.Requests.plus(reserved)
		}
	}
	return usage
}
