package search

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/internal/report/savings"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server/internal/page"
	"github.com/tidemark-project/tidemark/server/internal/scope"
	"github.com/tidemark-project/tidemark/server/internal/summary"
)

// ListTenants sums the requests, usage and savings of the services that the caller may see, for each tenant and for all together (the
// fleet). A service is one container of a workload. It is named tenant/name, where the tenant is usually a namespace. The tenants with the
// most expensive requests come first.
func (s *Service) ListTenants(ctx context.Context, request *tidemarkv1.ListTenantsRequest) (*tidemarkv1.ListTenantsResponse, error) {
	allowed, now := scope.FromContext(ctx), time.Now()
	var fleet sums
	tenants := map[string]*sums{}
	for _, one := range s.State.Summaries() {
		if !allowed.Contains(one.Service) {
			continue
		}
		name := savings.Tenant(one.Service)
		tenant := tenants[name]
		if tenant == nil {
			tenant = &sums{tenant: name}
			tenants[name] = tenant
		}
		tenant.add(one, now)
		fleet.add(one, now)
	}
	largestFirst := func(a, b *sums) int {
		return cmp.Or(cmp.Compare(s.Prices.Weight(b.totals.Current), s.Prices.Weight(a.totals.Current)), strings.Compare(a.tenant, b.tenant))
	}
	response := &tidemarkv1.ListTenantsResponse{Total: int32(len(tenants)), Fleet: fleet.toAPI(s.Prices), Currency: s.Currency}
	for _, tenant := range page.Sorted(slices.Collect(maps.Values(tenants)), int(request.GetSkip()), pageSize(request.GetPageSize()), largestFirst) {
		response.Tenants = append(response.Tenants, tenant.toAPI(s.Prices))
	}
	return response, nil
}

// sums collects the numbers of a TenantSummary. Unlike that message it needs only one allocation, which matters because there may be as
// many tenants as services.
type sums struct {
	tenant string
	// These count services. A rescued one has recently run out of memory, and has been given enough since.
	services, usageUnknown, rescued int32
	totals                          savings.Totals // the current and the recommended requests
	// saved is what past scale-downs have freed. stillReserved is what they have not freed, because init containers still request it.
	used, saved, stillReserved savings.Amount
	// These count services by whether they should grow or shrink, and by why a person should look at them, such as for a crash loop.
	directions [tidemarkv1.Direction_DIRECTION_UNCHANGED + 1]int32
	attention  [lastAttention + 1]int32
}

func (s *sums) add(one *summary.Summary, now time.Time) {
	s.services++
	s.totals = s.totals.Plus(one.Totals())
	s.used = s.used.Plus(one.Mean)
	s.saved = s.saved.Plus(one.Saved)
	s.stillReserved = s.stillReserved.Plus(one.StillReserved)
	if one.IsRescued(now) {
		s.rescued++
	}
	if !one.HasUsage {
		s.usageUnknown++
	}
	s.directions[one.Direction()]++
	s.attention[one.Attention(now)]++
}

func (s *sums) toAPI(prices savings.Prices) *tidemarkv1.TenantSummary {
	cost := prices.Cost(s.totals.Current)
	tenant := &tidemarkv1.TenantSummary{
		Tenant: s.tenant, Services: s.services, UsageUnknown: s.usageUnknown,
		Requested: s.totals.Current.ToAPI(), Used: s.used.ToAPI(), Recommended: s.totals.Recommended.ToAPI(),
		RequestedMonthlyCost: cost, RecommendedMonthlyCost: cost - prices.Cost(s.totals.Freed()),
		Rescued: s.rescued, Saved: s.saved.ToAPI(), SavedMonthlyCost: prices.Cost(s.saved),
		ScaleUps: s.directions[tidemarkv1.Direction_DIRECTION_UP], ScaleDowns: s.directions[tidemarkv1.Direction_DIRECTION_DOWN],
	}
	if s.stillReserved != (savings.Amount{}) {
		tenant.StillReserved = s.stillReserved.ToAPI()
	}
	for attention, count := range s.attention {
		if attention > 0 && count > 0 { // Index 0 counts the services that need no attention.
			tenant.Attention = append(tenant.Attention, &tidemarkv1.AttentionCount{Attention: tidemarkv1.Attention(attention), Services: count})
		}
	}
	return tenant
}
