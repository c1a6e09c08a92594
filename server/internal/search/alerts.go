package search

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server/internal/scope"
)

const maxAlerts = 1000

// ListAlerts returns the caller's services that need a person's attention, such as for a crash loop, the most serious first. A service is
// one container of a workload. It is named tenant/name, where the tenant is usually a namespace.
//
// If there are more than maxAlerts, it chooses the most serious alert of each tenant, then the second of each, and so on. One tenant thus
// cannot crowd the others out.
func (s *Service) ListAlerts(ctx context.Context, _ *tidemarkv1.ListAlertsRequest) (*tidemarkv1.ListAlertsResponse, error) {
	tenants, now := scope.FromContext(ctx), time.Now()
	var alerts []*tidemarkv1.Alert
	for _, one := range s.State.Summaries() {
		// OpenAttention ignores a recent OOM kill if the service has since been given the memory that it lacked.
		if attention := one.OpenAttention(now); attention != tidemarkv1.Attention_ATTENTION_UNSPECIFIED && tenants.Contains(one.Service) {
			alerts = append(alerts, &tidemarkv1.Alert{Service: one.Service, Attention: attention, Reason: one.Alert.GetCode()})
		}
	}
	// Lower values of Attention are more serious.
	byWeight := func(a, b *tidemarkv1.Alert) int {
		return cmp.Or(cmp.Compare(a.GetAttention(), b.GetAttention()), cmp.Compare(a.GetService(), b.GetService()))
	}
	slices.SortFunc(alerts, byWeight)
	// An alert's turn is its position among the alerts of its tenant.
	turns, counts := make(map[*tidemarkv1.Alert]int, len(alerts)), map[string]int{}
	for _, alert := range alerts {
		tenant := model.Tenant(alert.GetService())
		turns[alert] = counts[tenant]
		counts[tenant]++
	}
	slices.SortStableFunc(alerts, func(a, b *tidemarkv1.Alert) int { return cmp.Compare(turns[a], turns[b]) })
	listed := alerts[:min(len(alerts), maxAlerts)]
	slices.SortFunc(listed, byWeight)
	return &tidemarkv1.ListAlertsResponse{Alerts: listed, Omitted: int32(len(alerts) - len(listed))}, nil
}
