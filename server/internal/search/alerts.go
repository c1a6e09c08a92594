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

// ListAlerts returns the caller's services that need attention. If there are too many, the tenants take turns, so that one cannot crowd
// the others out.
func (s *Service) ListAlerts(ctx context.Context, _ *tidemarkv1.ListAlertsRequest) (*tidemarkv1.ListAlertsResponse, error) {
	tenants, now := scope.FromContext(ctx), time.Now()
	var alerts []*tidemarkv1.Alert
	for _, one := range s.State.Summaries() {
		if attention := one.OpenAttention(now); attention != tidemarkv1.Attention_ATTENTION_UNSPECIFIED && tenants.Contains(one.Service) {
			alerts = append(alerts, &tidemarkv1.Alert{Service: one.Service, Attention: attention, Reason: one.Alert.GetCode()})
		}
	}
	byWeight := func(a, b *tidemarkv1.Alert) int {
		return cmp.Or(cmp.Compare(a.GetAttention(), b.GetAttention()), cmp.Compare(a.GetService(), b.GetService()))
	}
	slices.SortFunc(alerts, byWeight)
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
