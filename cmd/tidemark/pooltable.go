package main

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/internal/nodepool"
	"github.com/tidemark-project/tidemark/internal/phrase"
	"github.com/tidemark-project/tidemark/internal/printable"
)

// poolRow has the cells of a pool. Its fields are exported for the template.
type poolRow struct {
	Name, Nodes, Binds, Pinned       string
	Cost, Packed, SameTypes, AnyType string
}

// newPoolRows marks each estimate with a tilde. A pool has the name of its cluster if there are several.
func newPoolRows(pools []nodepool.Pool) (rows []poolRow) {
	hasClusters := slices.ContainsFunc(pools, func(pool nodepool.Pool) bool { return pool.Cluster != pools[0].Cluster })
	for _, pool := range pools {
		cost := func(mark string, amount float64) string {
			if pool.Cost == 0 {
				return "-"
			}
			return mark + nodepool.FormatCost(amount)
		}
		row := poolRow{
			Name: pool.Name, Nodes: phrase.Number(pool.Nodes) + "→~" + phrase.Number(pool.SameTypes.Nodes), Binds: orDash(string(pool.Binds)), Pinned: phrase.Number(pool.Pinned),
			Cost: cost("", pool.Cost), Packed: cost("~", pool.Packed.Cost), SameTypes: cost("~", pool.SameTypes.Cost), AnyType: cost("~", pool.AnyType.Cost),
		}
		if hasClusters && pool.Cluster != "" {
			row.Name = pool.Cluster + "/" + pool.Name
		}
		rows = append(rows, row)
	}
	return rows
}

// printPools prints the table of pools, its summary and the pins. The currency is empty without prices.
func printPools(out io.Writer, report nodepool.Report, currency string, columns int) error {
	if len(report.Pools) > 0 {
		heading := poolRow{
			Name: "POOL", Nodes: "NODES", Cost: "COST", Packed: "PACKED", SameTypes: "SAME-TYPES", AnyType: "ANY-TYPE", Binds: "BINDS", Pinned: "PINNED",
		}
		var rows table
		for _, row := range slices.Insert(newPoolRows(report.Pools), 0, heading) {
			if currency == "" {
				rows.add(row.Name, row.Nodes, row.Binds, row.Pinned)
			} else {
				rows.add(row.Name, row.Nodes, row.Cost, row.Packed, row.SameTypes, row.AnyType, row.Binds, row.Pinned)
			}
		}
		rows.add()
		if err := rows.flush(out); err != nil {
			return err
		}
	}
	return printParagraphs(out, describePools(report, currency), columns)
}

// describePools returns the summary, and then a paragraph for each pin.
func describePools(report nodepool.Report, currency string) []string {
	paragraphs := report.Summary(currency)
	for _, pin := range report.Pins {
		paragraphs = append(paragraphs, pin.Sentence(currency))
	}
	return paragraphs
}

// printParagraphs escapes and wraps each paragraph, and indents its further lines.
func printParagraphs(out io.Writer, paragraphs []string, columns int) error {
	for _, paragraph := range paragraphs {
		lines := wrap(strings.Fields(printable.Text(paragraph)), " ", columns-2)
		if _, err := fmt.Fprintln(out, strings.Join(lines, "\n  ")); err != nil {
			return err
		}
	}
	return nil
}
