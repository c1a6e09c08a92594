// Package search implements FleetService and AlertService, which search, sort and sum all services. A service is one container of a
// workload. It is named tenant/name, where the tenant is usually a namespace.
//
// It works on snapshots of the server's in-memory summaries, so it does not delay the workers that compute recommendations.
package search

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/report/savings"
	"github.com/tidemark-project/tidemark/internal/text/nameglob"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/server/internal/api"
	"github.com/tidemark-project/tidemark/server/internal/page"
	"github.com/tidemark-project/tidemark/server/internal/scope"
	"github.com/tidemark-project/tidemark/server/internal/state"
	"github.com/tidemark-project/tidemark/server/internal/summary"
)

const (
	defaultPageSize = 50
	maxPageSize     = 1000
	// maxNested is how many sidecars are shown within the row of their main container. It keeps a row within gRPC's limit of 4 MiB, even if
	// each container has as many labels as it may.
	maxNested = 15
	// timeout ends a search with thousands of patterns, or with a period that ClickHouse is slow to read.
	timeout = 30 * time.Second
)

// Service implements FleetService and AlertService.
type Service struct {
	tidemarkv1.UnsafeFleetServiceServer
	tidemarkv1.UnsafeAlertServiceServer

	State    *state.State
	History  savings.History // reads past usage and recommendations from ClickHouse
	Prices   savings.Prices
	Currency string // empty without prices
}

// SearchServices returns a sorted page of the services that meet all conditions.
func (s *Service) SearchServices(ctx context.Context, request *tidemarkv1.SearchServicesRequest) (*tidemarkv1.SearchServicesResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if request.GetPeriod() != nil && request.GetNestSidecars() {
		return nil, api.FieldError("period", "cannot be combined with nest_sidecars")
	}
	now := time.Now()
	found, err := s.find(ctx, request, now)
	if err != nil {
		return nil, err
	}
	response := &tidemarkv1.SearchServicesResponse{Currency: s.Currency}
	if request.GetWithBreakdown() && request.GetPageToken() == "" {
		response.Breakdown = s.breakDown(found, request.GetGroupBy())
	}
	var sidecars map[string][]*summary.Summary
	if request.GetNestSidecars() {
		found, sidecars = nest(found)
	}
	order := order{by: cmp.Or(request.GetOrder(), byName), reverse: request.GetReverse(), prices: s.Prices, now: now}
	rows, err := order.rowsAfter(request.GetPageToken(), found, sidecars)
	if err != nil {
		return nil, err
	}
	maxRows, freeBytes := pageSize(request.GetPageSize()), page.MaxBytes-proto.Size(response)
	// One more row than the page holds shows whether there is a next page.
	rows = page.Sorted(rows, int(request.GetSkip()), maxRows+1, order.compare)

	response.Total = int32(len(found))
	for i, row := range rows {
		service, err := s.toAPI(row.Summary, sidecars[row.Service], now)
		if err != nil {
			return nil, err
		}
		freeBytes -= proto.Size(service)
		isTooLarge := i > 0 && freeBytes < 0 // The first row is always sent, so that paging makes progress.
		if i == maxRows || isTooLarge {
			response.NextPageToken = order.token(rows[i-1])
			break
		}
		response.Services = append(response.Services, service)
	}
	if request.GetPeriod() != nil && len(rows) > 0 {
		err = s.addPast(ctx, response, request.GetPeriod().AsDuration())
	}
	return response, err
}

func pageSize(asked int32) int { return int(min(cmp.Or(asked, defaultPageSize), maxPageSize)) }

// find returns the services that meet all conditions, among those that the caller's token may see.
func (s *Service) find(ctx context.Context, request *tidemarkv1.SearchServicesRequest, now time.Time) ([]*summary.Summary, error) {
	filter, err := state.NewFilter(request.GetFilter())
	if err != nil {
		return nil, err
	}
	filter.Restrict(scope.FromContext(ctx).Contains)
	words := strings.Fields(strings.ToLower(request.GetQuery()))
	// The attention of a service says why a person should look at it. A service is rescued if it has run out of memory, but has been given
	// enough since. OpenAttention does not count that as a cause.
	attention := (*summary.Summary).Attention
	if request.GetDiscountRescued() {
		attention = (*summary.Summary).OpenAttention
	}
	matches := func(one *summary.Summary) bool {
		return (request.Tenant == nil || savings.Tenant(one.Service) == request.GetTenant()) &&
			(len(request.GetAttention()) == 0 || slices.Contains(request.GetAttention(), attention(one, now))) &&
			(request.GetPolicy() == "" || one.Policy() == request.GetPolicy()) &&
			(request.GetDirection() == tidemarkv1.Direction_DIRECTION_UNSPECIFIED || one.Direction() == request.GetDirection()) &&
			(request.GetReason() == "" || one.HasReason(request.GetReason())) &&
			(len(words) == 0 || containsAll(strings.ToLower(one.Service), words)) &&
			filter.Matches(one)
	}
	found := slices.DeleteFunc(s.State.Summaries(), func(one *summary.Summary) bool { return ctx.Err() != nil || !matches(one) })
	return found, ctx.Err()
}

// containsAll reports whether each word is part of the name, or is a glob that matches it.
func containsAll(name string, words []string) bool {
	return !slices.ContainsFunc(words, func(word string) bool {
		matchesPattern := strings.ContainsAny(word, nameglob.Wildcards) && nameglob.Match(word, name)
		return !matchesPattern && !strings.Contains(name, word)
	})
}

// nest puts sidecars under the row of their main container. It returns the rows, and the nested sidecars by the name of their row. A
// sidecar keeps a row of its own if its main container is not among the services, or already has maxNested. nest overwrites its argument.
func nest(services []*summary.Summary) (rows []*summary.Summary, nested map[string][]*summary.Summary) {
	rows = services[:0]
	sidecars := map[string][]*summary.Summary{}
	for _, one := range services {
		if main, isSidecar := one.Main(); isSidecar {
			sidecars[main] = append(sidecars[main], one)
		} else {
			rows = append(rows, one)
		}
	}
	nested = make(map[string][]*summary.Summary, len(sidecars))
	for _, main := range rows {
		if own := sidecars[main.Service]; own != nil {
			slices.SortFunc(own, func(a, b *summary.Summary) int { return strings.Compare(a.Service, b.Service) })
			count := min(len(own), maxNested)
			nested[main.Service], sidecars[main.Service] = own[:count], own[count:]
		}
	}
	for _, rest := range sidecars {
		rows = append(rows, rest...)
	}
	return rows, nested
}

func (s *Service) toAPI(one *summary.Summary, sidecars []*summary.Summary, now time.Time) (*tidemarkv1.ServiceSummary, error) {
	recommendation, err := one.Recommendation()
	if err != nil {
		return nil, err
	}
	service := &tidemarkv1.ServiceSummary{
		Recommendation: recommendation, Attention: one.Attention(now), MonthlySavings: s.Prices.Cost(one.Totals().Freed()),
		Rescued: one.IsRescued(now), AboveRequest: one.IsAboveRequest,
	}
	for _, advice := range recommendation.GetAdvice() {
		advice.MonthlySavings = s.Prices.Cost(savings.FreedBy(advice))
	}
	if one.HasUsage {
		service.Peak = &tidemarkv1.Size{CpuMillis: one.PeakCPUMillis, MemoryBytes: one.PeakMemoryBytes}
		service.Used = model.SizeToAPI(one.MeanOfReplica())
	}
	// Show the latest OOM kill only if it lies within the 8 days of recommender.Window.
	if at := time.UnixMilli(one.OutOfMemory); now.Sub(at) < recommender.Window {
		service.OutOfMemoryTime = timestamppb.New(at)
	}
	for _, sidecar := range sidecars {
		nested, err := s.toAPI(sidecar, nil, now)
		if err != nil {
			return nil, err
		}
		service.Sidecars = append(service.Sidecars, nested)
	}
	return service, nil
}

// addPast adds to each service of a page its peak usage and its savings within a past period.
func (s *Service) addPast(ctx context.Context, response *tidemarkv1.SearchServicesResponse, period time.Duration) error {
	var recommendations []*tidemarkv1.Recommendation
	for _, service := range response.GetServices() {
		recommendations = append(recommendations, service.GetRecommendation())
	}
	read, covered, err := savings.Read(ctx, s.History, recommendations, s.State.RolledBack(), period)
	if err != nil {
		return err
	}
	for i, service := range response.GetServices() {
		service.Peak, service.Past = read[i].GetPeak(), read[i].GetPast()
	}
	response.PastPeriod = durationpb.New(covered)
	return nil
}
