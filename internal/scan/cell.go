package scan

import (
	"slices"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/report"
	"github.com/tidemark-project/tidemark/internal/report/savings"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// cell is a cell in the report's table: a request, a limit or a number of replicas, with the amount that it should become.
type cell struct {
	from, to      string // to is empty if the amount stays
	isProvisional bool   // to is only an estimate, as for a workload that is too new for a scale-down
	isWithheld    bool   // the change should not be made, because the policy forbids it or the data are in doubt
}

// String returns a text such as "4→2". A provisional amount has a tilde, and one that is withheld parentheses.
func (c cell) String() string {
	switch {
	case !c.changes():
		return c.from
	case c.isProvisional:
		return c.from + "→~" + c.to
	case c.isWithheld:
		return c.from + "→(" + c.to + ")"
	default:
		return c.from + "→" + c.to
	}
}

func (c cell) changes() bool { return c.to != "" }

// newCell returns the cell of a recommended change. One that is too small to show in the rounded amounts is left out.
func newCell(r *tidemarkv1.Recommendation, resource size.Resource, from, to string) cell {
	if to == from {
		return cell{from: from}
	}
	return cell{from: from, to: to, isWithheld: slices.Contains(r.GetWithheld(), model.ResourceKey(resource))}
}

// requestCell returns the cell of a request, or of the replicas.
func requestCell(r *tidemarkv1.Recommendation, resource size.Resource) cell {
	current, recommended := savings.Sizes(r)
	_, estimate := savings.Estimate(r)
	from := report.FormatAmount(resource, current.Get(resource))
	// A request of 0 is either missing or unknown. If the limits are known, the container's whole spec was seen, so the request is missing.
	if current.Get(resource) == 0 && r.GetCurrentLimits() != nil && resource != size.Replicas {
		from = "none"
	}
	switch {
	case estimate.Get(resource) != recommended.Get(resource):
		return cell{from: from, to: report.FormatAmount(resource, estimate.Get(resource)), isProvisional: true}
	case recommended.Get(resource) == 0:
		return cell{from: from}
	default:
		return newCell(r, resource, from, report.FormatAmount(resource, recommended.Get(resource)))
	}
}

func limitCell(r *tidemarkv1.Recommendation, resource size.Resource) cell {
	from := report.FormatLimit(resource, r.GetCurrentLimits())
	if r.GetRecommendedLimits() == nil {
		return cell{from: from}
	}
	return newCell(r, resource, from, report.FormatLimit(resource, r.GetRecommendedLimits()))
}
