package report

import (
	"cmp"
	"io"
	"slices"

	"github.com/tidemark-project/tidemark/internal/nodepool"
	"github.com/tidemark-project/tidemark/internal/phrase"
)

// PoolRow has the cells of a pool.
type PoolRow struct {
	Name, Nodes, Pinned              string
	Binds                            string // empty if no resource limits the pool
	Cost, Packed, SameTypes, AnyType string
}

// PoolRows returns the cells of the pools, and marks each estimate with a tilde. A pool has the name of its cluster if there are several.
func PoolRows(pools []nodepool.Pool) (rows []PoolRow) {
	hasClusters := slices.ContainsFunc(pools, func(pool nodepool.Pool) bool { return pool.Cluster != pools[0].Cluster })
	for _, pool := range pools {
		cost := func(mark string, amount float64) string {
			if pool.Cost == 0 {
				return "-"
			}
			return mark + nodepool.FormatCost(amount)
		}
		row := PoolRow{
			Name: pool.Name, Nodes: phrase.Number(pool.Nodes) + "→~" + phrase.Number(pool.SameTypes.Nodes), Binds: string(pool.Binds), Pinned: phrase.Number(pool.Pinned),
			Cost: cost("", pool.Cost), Packed: cost("~", pool.Packed.Cost), SameTypes: cost("~", pool.SameTypes.Cost), AnyType: cost("~", pool.AnyType.Cost),
		}
		if hasClusters && pool.Cluster != "" {
			row.Name = pool.Cluster + "/" + pool.Name
		}
		rows = append(rows, row)
	}
	return rows
}

// PrintPools prints the table of pools, its summary and the pins. The currency is empty without prices.
func PrintPools(out io.Writer, report nodepool.Report, currency string, columns int) error {
	if len(report.Pools) > 0 {
		heading := PoolRow{
			Name: "POOL", Nodes: "NODES", Cost: "COST", Packed: "PACKED", SameTypes: "SAME-TYPES", AnyType: "ANY-TYPE", Binds: "BINDS", Pinned: "PINNED",
		}
		var rows [][]string
		for _, row := range slices.Insert(PoolRows(report.Pools), 0, heading) {
			if currency == "" {
				rows = append(rows, []string{row.Name, row.Nodes, cmp.Or(row.Binds, "-"), row.Pinned})
			} else {
				rows = append(rows, []string{row.Name, row.Nodes, row.Cost, row.Packed, row.SameTypes, row.AnyType, cmp.Or(row.Binds, "-"), row.Pinned})
			}
		}
		if err := PrintTable(out, rows); err != nil {
			return err
		}
	}
	return PrintParagraphs(out, DescribePools(report, currency), columns)
}

// DescribePools returns the summary, and then a paragraph for each pin.
func DescribePools(report nodepool.Report, currency string) []string {
	paragraphs := report.Summary(currency)
	for _, pin := range report.Pins {
		paragraphs = append(paragraphs, pin.Sentence(currency))
	}
	return paragraphs
}
