package report

import (
	"cmp"
	"slices"

	"github.com/tidemark-project/tidemark/internal/report/nodepool"
	"github.com/tidemark-project/tidemark/internal/text/phrase"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// This file prints the estimate of what node pools would cost with the recommended sizes, which the package nodepool computes. A pin here
// is something that keeps a node from being removed, such as a pod with a local volume.

// PoolRow has the cells of a pool. Cost is the monthly cost of its nodes today. Packed is what they would cost if today's pods were packed
// into as few nodes as possible. SameTypes is the cost with the recommended sizes on the present types of node, and AnyType with a free
// choice of types. Pinned counts the nodes that cannot be removed.
type PoolRow struct {
	Name, Nodes, Pinned              string
	Binds                            string // what keeps the pool from having fewer nodes, such as memory; may be empty
	Cost, Packed, SameTypes, AnyType string
}

// PoolRows returns the cells of the pools, and marks each estimate with a tilde. If the pools are in several clusters, each name begins
// with the cluster.
func PoolRows(pools []*tidemarkv1.Pool) (rows []PoolRow) {
	hasClusters := slices.ContainsFunc(pools, func(pool *tidemarkv1.Pool) bool { return pool.GetCluster() != pools[0].GetCluster() })
	for _, pool := range pools {
		row := PoolRow{
			Name: pool.GetName(), Binds: pool.GetBinds(), Pinned: phrase.Number(pool.GetPinnedNodes()),
			Nodes: phrase.Number(pool.GetNodes()) + "→~" + phrase.Number(pool.GetSameTypes().GetNodes()),
			Cost:  "-", Packed: "-", SameTypes: "-", AnyType: "-",
		}
		if pool.GetMonthlyCost() != 0 {
			estimate := func(e *tidemarkv1.PoolEstimate) string { return "~" + nodepool.FormatCost(e.GetMonthlyCost()) }
			row.Cost = nodepool.FormatCost(pool.GetMonthlyCost())
			row.Packed, row.SameTypes, row.AnyType = estimate(pool.GetPacked()), estimate(pool.GetSameTypes()), estimate(pool.GetAnyType())
		}
		if hasClusters && pool.GetCluster() != "" {
			row.Name = pool.GetCluster() + "/" + pool.GetName()
		}
		rows = append(rows, row)
	}
	return rows
}

// FormatPools returns the table of pools, its summary and the pins.
func FormatPools(pools *tidemarkv1.ListPoolsResponse, columns int) string {
	paragraphs := FormatParagraphs(DescribePools(pools), columns)
	if len(pools.GetPools()) == 0 {
		return paragraphs
	}
	heading := PoolRow{
		Name: "POOL", Nodes: "NODES", Cost: "COST", Packed: "PACKED", SameTypes: "SAME-TYPES", AnyType: "ANY-TYPE", Binds: "BINDS", Pinned: "PINNED",
	}
	var table Table
	for _, row := range slices.Insert(PoolRows(pools.GetPools()), 0, heading) {
		if pools.GetCurrency() == "" {
			table.Add(row.Name, row.Nodes, cmp.Or(row.Binds, "-"), row.Pinned)
		} else {
			table.Add(row.Name, row.Nodes, row.Cost, row.Packed, row.SameTypes, row.AnyType, cmp.Or(row.Binds, "-"), row.Pinned)
		}
	}
	return table.String() + "\n" + paragraphs
}

// DescribePools returns the paragraphs of the summary, and then a paragraph for each pin. It leaves out the first paragraph if Lead has
// already put that at the top of the report.
func DescribePools(pools *tidemarkv1.ListPoolsResponse) []string {
	paragraphs := slices.Clone(pools.GetSummary())
	if Lead(nil, pools) != "" {
		paragraphs = paragraphs[1:]
	}
	for _, pin := range pools.GetPins() {
		paragraphs = append(paragraphs, pin.GetMessage())
	}
	return paragraphs
}
