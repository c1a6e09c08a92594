package nodepool

import "slices"

// This file finds the monthly cost of each node. It uses the node's own price from OpenCost if that is plausible, and otherwise the other
// nodes of the pool, or the user's prices for a core and a GiB.

const (
	// mostHourlyCost is above the price of any machine, in any currency.
	mostHourlyCost = 1e9
	// mostPriceRatio is how far the price of a node may be from the usual one for its capacity. A spot node can cost a tenth.
	mostPriceRatio = 20
)

// Prices are those of a core and of a GiB for a month. The zero value stands for none.
type Prices struct{ Core, GiB float64 }

func (p Prices) cost(r Resources) float64 { return p.Core*r.cores() + p.GiB*r.gib() }

// weight returns a relative price by which types of node are compared. If both prices are given, that is the cost itself. Otherwise a core
// counts as much as 8 GiB, which is about what they cost.
func (p Prices) weight(r Resources) float64 {
	if p.Core <= 0 || p.GiB <= 0 {
		return Prices{Core: 8, GiB: 1}.cost(r)
	}
	return p.cost(r)
}

// acceptPrices sets hasPrice for the nodes whose own price is plausible, because one wrong price can outweigh the whole cluster.
//
// To make large and small nodes comparable, it divides the monthly price of each by its weight, which gives its rate. A rate is plausible
// if it is within a factor of mostPriceRatio of the usual rate. The usual rate follows from the user's prices if both are given, and is
// otherwise the median of all nodes.
func acceptPrices(nodes []*pricedNode, prices Prices) {
	rateOf := func(n *pricedNode) float64 { return n.HourlyCost * HoursPerMonth / n.nodeType.weight }
	var rates []float64
	for _, node := range nodes {
		if node.HourlyCost > 0 && node.HourlyCost < mostHourlyCost {
			rates = append(rates, rateOf(node))
		}
	}
	if len(rates) == 0 {
		return
	}
	slices.Sort(rates)
	usual := rates[(len(rates)-1)/2]
	if prices.Core > 0 && prices.GiB > 0 {
		usual = 1 // The weight of a node is then its cost at the user's prices.
	}
	for _, node := range nodes {
		node.hasPrice = rateOf(node) >= usual/mostPriceRatio && rateOf(node) <= usual*mostPriceRatio
	}
}

// setCosts prefers OpenCost's prices. A node that has none, as when it is new, costs as much for its capacity as the rest of its pool.
func (p *pricedPool) setCosts(prices Prices) {
	var knownCost, knownWeight float64
	for _, node := range p.nodes {
		if node.hasPrice {
			knownCost += node.HourlyCost * HoursPerMonth
			knownWeight += node.nodeType.weight
		}
	}
	for _, node := range p.nodes {
		switch {
		case node.hasPrice:
			node.cost = node.HourlyCost * HoursPerMonth
		case knownCost > 0:
			node.cost = knownCost * node.nodeType.weight / knownWeight
		default:
			node.cost = prices.cost(node.nodeType.capacity)
		}
	}
}
