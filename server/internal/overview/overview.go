// Package overview implements OverviewService: the hourly totals of the fleet, the list of policies, and the comparison of policy files.
//
// The fleet is all services. A service is one container of a workload. It is named tenant/name, where the tenant is usually a namespace. A
// policy says how the services that it selects are sized.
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

	// AddAgentFacts, if set, records in a service's history how its agent can resize pods, for example in place. The recommended size
	// depends on that, so a comparison of policies needs it too.
	AddAgentFacts func(service string, h *model.History)

	tables    Tables
	state     *state.State
	policies  func() *policy.Set
	comparing *semaphore.Weighted // allows one DiffPolicy at a time, which leaves ClickHouse connections for evaluations
}

// New returns the service.
func New(tables Tables, state *state.State, policies func() *policy.Set) *Service {
	return &Service{tables: tables, state: state, policies: policies, comparing: semaphore.NewWeighted(1)}
}

// SaveTotals stores the requested, used and recommended resources of each tenant for the present hour.
//
// The server knows the usage of a service only after it has evaluated that service. While more than a tenth have not been evaluated, as
// after a start, the sum would be too low, so nothing is stored.
func (s *Service) SaveTotals(ctx context.Context) error {
	summaries, tenants, unseen := s.state.Summaries(), map[string]clickhouse.Totals{}, 0 // unseen counts the unevaluated services.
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

// ListTotals returns the stored hourly sums of the tenants that the caller's token may see. The default period is 8 days.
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
