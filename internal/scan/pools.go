package scan

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/tidemark-project/tidemark/internal/nodepool"
	"github.com/tidemark-project/tidemark/internal/nodepool/poolapi"
	"github.com/tidemark-project/tidemark/internal/report"
	"github.com/tidemark-project/tidemark/internal/report/savings"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// Pools is what the sizes of a scan would do to the bill.
type Pools struct {
	nodepool.Report
	Currency string   // empty if neither the flags nor OpenCost give prices
	Notes    []string // what the estimate lacks, or why there is none
}

// Pools estimates the bill. It gives the selected services their sizes, and leaves all other pods as they are.
func (r *Result) Pools(ctx context.Context) (Pools, error) {
	if r.input.readNodes == nil {
		return Pools{}, nil
	}
	clusters, notes, err := r.input.readNodes(ctx)
	if err != nil {
		return Pools{}, fmt.Errorf("read the nodes: %w", err)
	}
	var nodes []nodepool.Node
	for _, cluster := range clusters {
		nodes = append(nodes, poolapi.DecodeNodes(cluster)...)
	}
	sizes, hasProvisional := nodepool.Sizes{}, false
	for _, service := range r.Services {
		sized := service.GetRecommendation()
		sizes[sized.GetService()] = savings.ForNodes(sized)
		hasProvisional = hasProvisional || savings.EstimatedTotals(sized) != savings.TotalsOf(sized)
	}
	estimate := nodepool.Estimate(nodes, sizes, nodepool.Prices(r.query.Prices))
	pools := Pools{Report: estimate, Notes: slices.Concat(estimate.Caveats, notes)}
	if pools.Total().Cost > 0 {
		pools.Currency = r.query.Currency
	}
	if len(pools.Pools) == 0 {
		return pools, nil
	}
	pools.Notes = append(pools.Notes, "Prometheus does not show anti-affinity, so only replicas of StatefulSets and operators are kept apart.")
	if !r.query.selectsAll() {
		pools.Notes = append(pools.Notes, "The estimate resizes only the selected services. All other pods count with their present requests.")
	}
	if hasProvisional {
		pools.Notes = append(pools.Notes, "The estimate leaves provisional sizes out.")
	}
	return pools, nil
}

// ToAPI returns the estimate as a server would.
func (p Pools) ToAPI() *tidemarkv1.ListPoolsResponse {
	response := poolapi.EncodeReport(p.Report, p.Currency)
	response.Notes = p.Notes
	return response
}

// Print prints the table of the pools, its summary and the notes.
func (p Pools) Print(out io.Writer, l Layout) error {
	if err := report.PrintPools(out, p.Report, p.Currency, l.columns); err != nil {
		return err
	}
	if len(p.Pools) > 0 {
		fmt.Fprintln(out)
	}
	return report.PrintParagraphs(out, p.Notes, l.columns)
}

// Rows returns the cells of the table.
func (p Pools) Rows() []report.PoolRow { return report.PoolRows(p.Pools) }

// Paragraphs returns the summary and the pins.
func (p Pools) Paragraphs() []string { return report.DescribePools(p.Report, p.Currency) }

// Saving returns what the sizes would save in a month on the same types of node, without what is idle already.
func (p Pools) Saving() string {
	total := p.Total()
	return nodepool.FormatCost(total.Packed.Cost - total.SameTypes.Cost)
}
