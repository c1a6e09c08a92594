// Package pools implements PoolService, which estimates how many nodes each node pool would need if all services had their recommended
// sizes. A service is one container of a workload.
//
// Nothing in it runs in the background. Sources, the programs that report a cluster to the server, send their nodes, which are stored in
// ClickHouse. An estimate is made when somebody asks for one.
package pools

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/report/nodepool"
	"github.com/tidemark-project/tidemark/internal/report/nodepool/poolapi"
	"github.com/tidemark-project/tidemark/internal/report/savings"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/server/internal/api"
	"github.com/tidemark-project/tidemark/server/internal/scope"
	"github.com/tidemark-project/tidemark/server/internal/state"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

const (
	// The web console asks for estimates again and again. If one has taken longer than slowEstimate to compute, it is cached for
	// reuseFactor times that duration, up to maxReuse. Open consoles thus cost about a hundredth of a core.
	slowEstimate = 500 * time.Millisecond
	reuseFactor  = 100
	maxReuse     = 5 * time.Minute

	whoReports = "A source reports nodes if it reads all namespaces, and has a token for all of them. " +
		"From Prometheus, it needs the series kube_node_status_*."
)

// Tables is what the service reads and writes. *clickhouse.DB implements it.
type Tables interface {
	SaveNodes(ctx context.Context, report *tidemarkv1.WriteNodesRequest, at time.Time) error
	NodeReports(ctx context.Context) ([]clickhouse.NodeReport, error)
	PoolHours(ctx context.Context, cluster, source string, since time.Time) ([][]clickhouse.PoolHour, error)
}

// Service implements PoolService.
type Service struct {
	tidemarkv1.UnsafePoolServiceServer

	tables   Tables
	state    *state.State
	prices   savings.Prices
	currency string

	estimating *semaphore.Weighted // guards latest
	latest     estimate
}

// estimate is an answer of ListPools. It is shared, and never changed.
type estimate struct {
	response  *tidemarkv1.ListPoolsResponse
	histories map[string]reporter // by cluster name: the source whose hourly records are shown
	expires   time.Time           // zero if the estimate is not to be reused
}

// New returns the service. The currency is also that of the prices which come with nodes.
func New(tables Tables, state *state.State, prices savings.Prices, currency string) *Service {
	return &Service{tables: tables, state: state, prices: prices, currency: currency, estimating: semaphore.NewWeighted(1)}
}

// WriteNodes stores the nodes of a cluster.
func (s *Service) WriteNodes(ctx context.Context, request *tidemarkv1.WriteNodesRequest) (*tidemarkv1.WriteNodesResponse, error) {
	// A report covers the pods of all namespaces, so the caller's token must too.
	if err := scope.FromContext(ctx).CheckWholeCluster(request.GetCluster()); err != nil {
		return nil, err
	}
	err := s.tables.SaveNodes(ctx, request, time.Now())
	if errors.Is(err, poolapi.ErrInvalid) {
		return nil, api.Error(codes.InvalidArgument, tidemarkv1.ErrorReason_ERROR_REASON_INVALID_ARGUMENT, err.Error())
	}
	return &tidemarkv1.WriteNodesResponse{}, err
}

// ListPools returns the pools with their estimates.
func (s *Service) ListPools(ctx context.Context, _ *tidemarkv1.ListPoolsRequest) (*tidemarkv1.ListPoolsResponse, error) {
	latest, err := s.latestEstimate(ctx)
	if errors.Is(err, clickhouse.ErrSetup) { // A table or a grant is missing, so asking again would not help.
		return &tidemarkv1.ListPoolsResponse{Notes: []string{"The node pools cannot be read: " + err.Error()}}, nil
	}
	return latest.response, err
}

// ListPoolHours returns the history of a cluster, or of one of its pools. The default period is 8 days.
func (s *Service) ListPoolHours(ctx context.Context, request *tidemarkv1.ListPoolHoursRequest) (*tidemarkv1.ListPoolHoursResponse, error) {
	latest, err := s.latestEstimate(ctx)
	if err != nil {
		return nil, err
	}
	from, ok := latest.histories[request.GetCluster()]
	if !ok {
		return nil, api.FieldError("cluster", fmt.Sprintf("no source has reported the nodes of %q: ListPools names the clusters", request.GetCluster()))
	}
	h, err := s.readHistory(ctx, from, cmp.Or(request.GetPeriod().AsDuration(), recommender.Window))
	if err != nil {
		return nil, err
	}
	return &tidemarkv1.ListPoolHoursResponse{Hours: h.toAPI(request.GetPool())}, nil
}

func (s *Service) readHistory(ctx context.Context, from reporter, period time.Duration) (history, error) {
	hours, err := s.tables.PoolHours(ctx, from.cluster, from.source, time.Now().Add(-period).Truncate(time.Hour))
	return history{hours: hours, prices: s.prices, currency: s.currency}, err
}

// latestEstimate returns the cached estimate, or computes a new one if that has expired.
func (s *Service) latestEstimate(ctx context.Context) (estimate, error) {
	if err := s.estimating.Acquire(ctx, 1); err != nil {
		return estimate{}, err
	}
	defer s.estimating.Release(1)
	begin := time.Now()
	if begin.Before(s.latest.expires) {
		return s.latest, nil
	}
	reports, err := s.tables.NodeReports(ctx)
	if err != nil {
		return estimate{}, err
	}
	// Measure only the computation. A slow ClickHouse is no reason to reuse an old estimate.
	begin = time.Now()
	clusters := findClusters(reports, begin) // Several sources may have reported the same cluster.
	next := estimate{response: s.estimatePools(clusters), histories: map[string]reporter{}}
	if took := time.Since(begin); took > slowEstimate {
		next.expires = time.Now().Add(min(reuseFactor*took, maxReuse))
	}
	for _, c := range clusters {
		h, err := s.readHistory(ctx, c.history, trendPeriod)
		if err != nil {
			return estimate{}, err
		}
		next.histories[c.name] = c.history
		next.response.Trends = append(next.response.Trends, c.prefix(h.trends())...)
	}
	s.latest = next
	return next, nil
}

func (s *Service) estimatePools(clusters []*cluster) *tidemarkv1.ListPoolsResponse {
	if len(clusters) == 0 {
		return &tidemarkv1.ListPoolsResponse{Notes: []string{"No source has reported nodes, so the effect on the bill is unknown. " + whoReports}}
	}
	var nodes []nodepool.Node
	for _, c := range clusters {
		nodes = append(nodes, c.presentNodes()...)
	}
	currency := ""
	if s.prices != (savings.Prices{}) || slices.ContainsFunc(clusters, func(c *cluster) bool { return len(c.hourlyCosts) > 0 }) {
		currency = s.currency
	}
	response := &tidemarkv1.ListPoolsResponse{Currency: currency}
	if len(nodes) > 0 {
		sizes, elsewhere := s.sizesOn(nodes)
		response = poolapi.EncodeReport(nodepool.Estimate(nodes, sizes, nodepool.Prices(s.prices)), currency)
		// Warn only if many services are missing. There are always a few whose pods are newer than the report, or wait for a node.
		if 10*elsewhere > len(sizes) {
			response.Notes = append(response.Notes, fmt.Sprintf("The estimate covers %d of %d services, as the others had no pod on the reported nodes. %s",
				len(sizes), len(sizes)+elsewhere, whoReports))
		}
	}
	for _, c := range clusters {
		response.Clusters = append(response.Clusters, &tidemarkv1.PoolCluster{Name: c.name, ReportTime: timestamppb.New(c.report.Time)})
		response.Notes = append(response.Notes, c.prefix(c.notes())...)
	}
	return response
}

// sizesOn returns the recommended sizes of the services that have a pod on one of the nodes. elsewhere counts the services that have
// replicas, but none on these nodes.
func (s *Service) sizesOn(nodes []nodepool.Node) (sizes nodepool.Sizes, elsewhere int) {
	isPlaced := map[string]bool{}
	for _, node := range nodes {
		for _, pod := range node.Pods {
			for _, container := range pod.Containers {
				isPlaced[container.Service] = true
			}
		}
	}
	sizes = nodepool.Sizes{}
	for _, one := range s.state.Summaries() {
		if !isPlaced[one.Service] {
			if one.Current.Replicas > 0 {
				elsewhere++
			}
			continue
		}
		if r, err := one.Recommendation(); err == nil { // Without one, the estimate uses the pods' present requests.
			sizes[one.Service] = savings.ForNodes(r)
		}
	}
	return sizes, elsewhere
}
