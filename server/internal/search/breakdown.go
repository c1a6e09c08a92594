package search

import (
	"github.com/tidemark-project/tidemark/internal/report/savings"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server/internal/summary"
)

// breakDown divides the CPU and memory that some services request into what is used, what could be freed, and what has to stay. A service
// is one container of a workload. The result has the sums of all services, and those for each value of the label. Without a label, the
// services are grouped by namespace.
func (s *Service) breakDown(services []*summary.Summary, label string) *tidemarkv1.Breakdown {
	breakdown, groupOf := savings.NewBreakdown(s.Prices, s.Currency), savings.Grouping(label)
	for _, one := range services {
		// A split DaemonSet has one service for all its pods, which is this one, and one for each node pool. Count its pods only in the
		// latter.
		if one.IsSplit {
			continue
		}
		// Mean is the average usage of all replicas. Kept lists the reasons for which unused resources stay, such as a past OOM kill.
		breakdown.Add(&savings.Account{
			Service: one.Service, Group: groupOf(one.Namespace(), one.Label), Totals: one.Totals(), Used: one.Mean, HasUsage: one.HasUsage, Kept: one.Kept,
		})
	}
	return breakdown.ToAPI()
}
