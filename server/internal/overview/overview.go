// Package overview implements OverviewService: the hourly totals of the fleet, the list of policies, and the comparison of policy files.
package overview

import (
	"cmp"
	"context"
	"time"

	"golang.org/x/sync/semaphore"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/report/savings"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/server/internal/scope"
	"github.com/tidemark-project/tidemark/server/internal/state"
	"github.com/tidemark-project/tidemark/server/whatif"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// Tables is what the service reads and writes. *clickhouse.DB implements it.
type Tables interface {
	whatif.Histories
	SaveTotals(ctx context.Context, hours map[time.Time]map[string]clickhouse.Totals) error
	Totals(ctx context.Context, tenants []string, since time.Time) ([]clickhouse.HourTotals, error)
}

// Service implements OverviewService.
type Service struct {
	tidemarkv1.UnsafeOverviewServiceServer

	// AddAgentFacts, if set, adds to a history what the service's agent can do.
	AddAgentFacts func(service string, h *model.History)

	tables    Tables
	state     *state.State
	policies  func() *policy.Set
	comparing *semaphore.Weighted // One page is compared at a time, so that evaluations keep their connections.
}

// New returns the service.
func New(tables Tables, state *state.State, policies func() *policy.Set) *Service {
	return &Service{tables: tables, state: state, policies: policies, comparing: semaphore.NewWeighted(1)}
}

// SaveTotals stores the sums of each tenant as those of the present hour. It stores nothing while more than a tenth of the services have
// not been evaluated, as after a start, since their usage would be missing.
func (s *Service) SaveTotals(ctx context.Context) error {
	summaries, tenants, unseen := s.state.Summaries(), map[string]clickhouse.Totals{}, 0
	for _, one := range summaries {
		tenant := savings.Tenant(one.Service)
		tenants[tenant] = tenants[tenant].Plus(clickhouse.Totals{
			Requested: savings.Total(one.Current), Used: one.LastHour, Recommended: savings.Total(one.Recommended),
		})
		if !one.IsEvaluated() {
			unseen++
		}
	}
	if len(summaries) == 0 || 10*unseen > len(summaries) {
		return nil
	}
	return s.tables.SaveTotals(ctx, map[time.Time]map[string]clickhouse.Totals{time.Now(): tenants})
}

// ListTotals returns the stored sums of the caller's tenants.
func (s *Service) ListTotals(ctx context.Context, request *tidemarkv1.ListTotalsRequest) (*tidemarkv1.ListTotalsResponse, error) {
	since := time.Now().Add(-cmp.Or(request.GetPeriod().AsDuration(), recommender.Window)).Truncate(time.Hour)
	hours, err := s.tables.Totals(ctx, scope.FromContext(ctx).Tenants(), since)
	if err != nil {
		return nil, err
	}
	response := &tidemarkv1.ListTotalsResponse{}
	for _, h := range hours {
		response.Hours = append(response.Hours, &tidemarkv1.HourTotals{
			StartTime: timestamppb.New(h.Hour), OomKills: int32(h.Kills),
			Requested: h.Requested.ToAPI(), Used: h.Used.ToAPI(), Recommended: h.Recommended.ToAPI(),
		})
	}
	return response, nil
}
