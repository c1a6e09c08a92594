package scan

import (
	"context"
	"fmt"
	"io"

	"github.com/tidemark-project/tidemark/internal/report"
	"github.com/tidemark-project/tidemark/internal/report/nodepool"
	"github.com/tidemark-project/tidemark/internal/report/nodepool/poolapi"
	"github.com/tidemark-project/tidemark/internal/report/savings"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// Pools is the estimate of what the node pools would cost with the sizes that a scan recommends, in the message with which a server would
// answer. Its currency is empty if neither the flags nor OpenCost give prices, and its notes say what the estimate lacks, or why there is
// none.
type Pools struct{ *tidemarkv1.ListPoolsResponse }

// Pools estimates the bill for the nodes. The containers that the user has selected count with their recommended sizes, and all others as
// they are.
func (r *Result) Pools(ctx context.Context) (Pools, error) {
	if r.input.readNodes == nil { // Recorded files have no nodes.
		return Pools{&tidemarkv1.ListPoolsResponse{}}, nil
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
		// The two totals differ if the service has a provisional size: an estimate for one that cannot be scaled down yet.
		hasProvisional = hasProvisional || savings.EstimatedTotals(sized) != savings.TotalsOf(sized)
	}
	estimate := nodepool.Estimate(nodes, sizes, nodepool.Prices(r.query.Prices))
	currency := ""
	if estimate.Total().Cost > 0 {
		currency = r.query.Currency
	}
	pools := Pools{poolapi.EncodeReport(estimate, currency)}
	pools.Notes = append(pools.Notes, notes...)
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

// Print prints the estimate as a report of its own.
func (p Pools) Print(out io.Writer, l Layout) error {
	text := p.format(l)
	if lead := report.Lead(nil, p.ListPoolsResponse); lead != "" {
		text = report.FormatParagraphs([]string{lead}, l.columns) + "\n" + text
	}
	_, err := io.WriteString(out, text)
	return err
}

// format returns the table of the pools, its summary and the notes.
func (p Pools) format(l Layout) string {
	text := report.FormatPools(p.ListPoolsResponse, l.columns)
	if len(p.Pools) > 0 {
		text += "\n"
	}
	return text + report.FormatParagraphs(p.Notes, l.columns)
}

// Rows returns the cells of the table.
func (p Pools) Rows() []report.PoolRow { return report.PoolRows(p.Pools) }

// Paragraphs returns the summary, and a paragraph for each of a few nodes that no autoscaler can remove.
func (p Pools) Paragraphs() []string { return report.DescribePools(p.ListPoolsResponse) }
