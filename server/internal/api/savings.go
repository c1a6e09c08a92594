package api

import (
	"context"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/report/savings"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server/internal/scope"
	"github.com/tidemark-project/tidemark/storage"
)

// This file implements GetSavings, which says how much CPU and memory the recommendations would free, and how much past changes have freed.

// History is what ClickHouse knows of the past of services.
type History interface {
	// Peaks returns the highest usage of a replica of each service since the given time. With no names, it covers all services.
	Peaks(ctx context.Context, services []string, since time.Time) (map[string]size.Size, error)
	// PastRecommendations returns the recommendations since the given time, and the last one before it, oldest first. With no names, it
	// returns those of all services.
	PastRecommendations(ctx context.Context, services []string, since time.Time) (map[string][]storage.Past, error)
}

// GetSavings compares current sizes with peak usage and recommendations.
func (r *Recommendations) GetSavings(
	ctx context.Context, request *tidemarkv1.GetSavingsRequest,
) (*tidemarkv1.GetSavingsResponse, error) {
	filter, err := newFilter(ctx, request.GetFilter())
	if err != nil {
		return nil, err
	}
	period := recommender.Window // the 8 days that recommendations look back
	if request.GetPeriod() != nil {
		period = request.GetPeriod().AsDuration()
	}
	// A DaemonSet may be split into one service for each node pool. Count those services, and drop the one for the whole DaemonSet, or its
	// pods would count twice.
	filter.AddNodePools()
	recommendations, _ := r.State.List(filter, "", math.MaxInt)
	recommendations = slices.DeleteFunc(recommendations, func(r *tidemarkv1.Recommendation) bool { return model.IsSplit(r.GetLabels()) })
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	response := &tidemarkv1.GetSavingsResponse{Total: newTotal(len(recommendations))}
	if request.GetWithPools() {
		response.Pools = r.poolsOfCaller(ctx)
	}
	if len(recommendations) == 0 {
		return response, nil
	}
	services, covered, err := savings.Read(ctx, r.History, recommendations, r.State.RolledBack(), period)
	if err != nil {
		return nil, err
	}
	for _, service := range services {
		addTo(response.GetTotal(), service)
	}
	response.Total.Provisional, response.Total.Reserved = provisionalTotal(services), reservedTotal(recommendations)
	response.Services, response.PastPeriod = savings.Largest(services, pageSize(request.GetPageSize())), durationpb.New(covered)
	return response, nil
}

// poolsOfCaller returns the node pools, or nil if the caller may not see them. A failure becomes a note in the response, because the
// savings of the services are useful without the pools. Pools are shared by all tenants, so a token that is limited to some tenants (a
// scope) may not see them.
func (r *Recommendations) poolsOfCaller(ctx context.Context) *tidemarkv1.ListPoolsResponse {
	if r.ListPools == nil || scope.FromContext(ctx) != nil {
		return nil
	}
	pools, err := r.ListPools(ctx, &tidemarkv1.ListPoolsRequest{})
	if err != nil {
		return &tidemarkv1.ListPoolsResponse{Notes: []string{"The node pools cannot be read: " + err.Error()}}
	}
	return pools
}

func newTotal(services int) *tidemarkv1.TotalSavings {
	return &tidemarkv1.TotalSavings{
		Services: int32(services), Current: &tidemarkv1.Resources{}, Peak: &tidemarkv1.Resources{}, Recommended: &tidemarkv1.Resources{},
		Past: &tidemarkv1.PastSavings{Saved: &tidemarkv1.Resources{}, Added: &tidemarkv1.Resources{}},
	}
}

func addTo(total *tidemarkv1.TotalSavings, s *tidemarkv1.ServiceSavings) {
	totals, peak := savings.TotalsOf(s), model.SizeFromAPI(s.GetPeak())
	peak.Replicas = int64(s.GetCurrent().GetReplicas())
	add(total.GetCurrent(), totals.Current.ToAPI())
	// NewTotals multiplies a current and a recommended size by the replicas. Only one size is needed here, so the peak stands for both.
	add(total.GetPeak(), savings.NewTotals(peak, peak, s.GetMeanReplicas()).Current.ToAPI())
	add(total.GetRecommended(), totals.Recommended.ToAPI())
	add(total.GetPast().GetSaved(), s.GetPast().GetSaved())
	add(total.GetPast().GetAdded(), s.GetPast().GetAdded())
	total.Past.Changes += s.GetPast().GetChanges()
	total.Past.Delay = addDurations(total.GetPast().GetDelay(), s.GetPast().GetDelay())
}

// provisionalTotal sums the recommended sizes, but takes the provisional size where a service has one. That is an estimate for a service
// that cannot be scaled down yet, such as a new one. It returns nil if no service has one.
func provisionalTotal(services []*tidemarkv1.ServiceSavings) *tidemarkv1.Resources {
	if !slices.ContainsFunc(services, func(s *tidemarkv1.ServiceSavings) bool { return s.GetProvisional() != nil }) {
		return nil
	}
	var sum savings.Amount
	for _, service := range services {
		sum = sum.Plus(savings.EstimatedTotals(service).Recommended)
	}
	return sum.ToAPI()
}

// reservedTotal sums what stays reserved for init containers. It returns nil if nothing does.
func reservedTotal(recommendations []*tidemarkv1.Recommendation) *tidemarkv1.Resources {
	var sum savings.Amount
	for _, r := range recommendations {
		sum = sum.Plus(savings.TotalsOf(r).Reserved)
	}
	if sum == (savings.Amount{}) {
		return nil
	}
	return sum.ToAPI()
}

// addDurations adds without time.Duration, which overflows at 292 years. 100,000 services with a delay of 26 hours each would reach that.
func addDurations(a, b *durationpb.Duration) *durationpb.Duration {
	const maxSeconds = 315_576_000_000 // of a valid Duration: 10,000 years
	nanos := a.GetNanos() + b.GetNanos()
	return &durationpb.Duration{Seconds: min(a.GetSeconds()+b.GetSeconds()+int64(nanos/1e9), maxSeconds), Nanos: nanos % 1e9}
}

func add(to, amount *tidemarkv1.Resources) {
	to.CpuCores += amount.GetCpuCores()
	to.MemoryGib += amount.GetMemoryGib()
}
