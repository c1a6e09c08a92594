package search

import (
	"github.com/tidemark-project/tidemark/internal/report/savings"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server/internal/summary"
)

// breakDown says how the CPU and memory that some services request divide into what is used, what could be freed, and what has to stay. It
// does that for all of them together, and for each value of a label. Without a label it groups them by namespace.
func (s *Service) breakDown(services []*summary.Summary, label string) *tidemarkv1.Breakdown {
	breakdown, groupOf := savings.NewBreakdown(s.Prices, s.Currency), savings.Grouping(label)
	for _, one := range services {
		// This DaemonSet also has a service for each node pool, and its pods are counted there.
		if one.IsSplit {
			continue
		}
		breakdown.Add(&savings.Account{
			Service: one.Service, Group: groupOf(one.Namespace(), one.Label), Totals: one.Totals(), Used: one.Mean, HasUsage: one.HasUsage, Kept: one.Kept,
		})
	}
	return breakdown.ToAPI()
}
