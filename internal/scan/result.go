package scan

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/report/fleetcsv"
	"github.com/tidemark-project/tidemark/internal/report/savings"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// Query selects the services that a scan reports on, and says what their requests are worth. A service is one container of a workload, and
// selecting a main container selects its sidecars too. The zero value selects all.
type Query struct {
	Services         []string // names or patterns
	Selector         string   // of labels
	Namespaces       []string // that the input has been limited to
	MinChangePercent float64  // leaves out the services whose recommended change is smaller

	GroupBy  string // the label by which the report sums services, in place of their namespace
	Prices   savings.Prices
	Currency string // of those prices, or else of OpenCost's
}

func (q *Query) selectsAll() bool {
	return len(q.Services) == 0 && len(q.Namespaces) == 0 && q.Selector == "" && q.MinChangePercent == 0
}

// NamespacesOf returns the namespaces in which patterns such as "shop/*" can match, so that a scan need read only those. It returns nil if
// a pattern can match in any namespace, as "*/db" and "db" do.
func NamespacesOf(patterns []string) (namespaces []string) {
	for _, pattern := range patterns {
		namespace, _, ok := strings.Cut(pattern, "/")
		if !ok || len(validation.IsDNS1123Label(namespace)) > 0 {
			return nil
		}
		namespaces = append(namespaces, namespace)
	}
	return namespaces
}

// Result is the services that a query has selected.
type Result struct {
	Services  []*tidemarkv1.ServiceSummary // the most important first, and without CPU that is only for a surge of load
	Breakdown *tidemarkv1.Breakdown        // divides their requests into used, freed and idle ones
	Currency  string                       // empty without prices

	input *Input
	query Query
}

// Search returns the result of a query. client is connected to the scan's temporary server, and comes from Input.Run.
func (in *Input) Search(ctx context.Context, client tidemarkv1.FleetServiceClient, query Query) (*Result, error) {
	result := &Result{input: in, query: query}
	request := &tidemarkv1.SearchServicesRequest{Order: tidemarkv1.ServiceOrder_SERVICE_ORDER_PRIORITY, Filter: &tidemarkv1.Filter{
		Services: query.Services, LabelSelector: query.Selector, AllContainers: true, MinRecommendedChangePercent: query.MinChangePercent,
	}}
	request.WithBreakdown, request.GroupBy = true, query.GroupBy
	for page, err := range fleetcsv.Pages(ctx, client, request) {
		if err != nil {
			return nil, err
		}
		for _, service := range page.GetServices() {
			service.Recommendation = model.ForSavings(service.GetRecommendation())
			// A DaemonSet in several node pools has a service for each pool, and one for all its pods. Skip the latter, or its pods would
			// count twice.
			if !model.IsSplit(service.GetRecommendation().GetLabels()) {
				result.Services = append(result.Services, service)
			}
		}
		result.Currency, result.Breakdown = page.GetCurrency(), cmp.Or(result.Breakdown, page.GetBreakdown())
	}
	namesServices := len(query.Services) > 0 || query.Selector != ""
	if len(result.Services) == 0 && namesServices && query.MinChangePercent == 0 {
		return nil, errors.New("no services match: their names are NAMESPACE/WORKLOAD by default, and a scan without arguments lists them")
	}
	return result, nil
}
