package ingest

import (
	"context"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/internal/text/nameglob"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server/internal/queue"
	"github.com/tidemark-project/tidemark/server/internal/scope"
	"github.com/tidemark-project/tidemark/server/internal/state"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// DiscardSignals makes evaluations ignore what was reported for some services in a period, for example false OOM kills from a faulty
// source. Usage is discarded only if the request asks for that. The services need not exist at the moment.
func (s *Service) DiscardSignals(ctx context.Context, request *tidemarkv1.DiscardSignalsRequest) (*tidemarkv1.DiscardSignalsResponse, error) {
	filter, err := state.NewFilter(&tidemarkv1.Filter{Services: request.GetServices(), AllContainers: true})
	if err != nil {
		return nil, err
	}
	tenants := scope.FromContext(ctx)
	// The caller's token may be limited to some tenants. To name another tenant's service is an error, whereas a pattern just matches fewer
	// services.
	for _, service := range request.GetServices() {
		if err := tenants.Check(service); err != nil && !strings.ContainsAny(service, nameglob.Wildcards) {
			return nil, err
		}
	}
	filter.Restrict(tenants.Contains)
	start, end := request.GetStartTime().AsTime(), time.Now() // Signals that are yet to come always count.
	if request.GetEndTime() != nil && request.GetEndTime().AsTime().Before(end) {
		end = request.GetEndTime().AsTime()
	}
	discard := clickhouse.Discard{Start: start, End: end, Extent: clickhouse.AllButUsage}
	if request.GetUsage() {
		discard.Extent = clickhouse.AllInput
	}
	// Discardable finds the services that have such input, and counts it. If an optional table is unusable, it narrows discard.Extent and
	// warns.
	services, response, err := s.tables.Discardable(ctx, &discard, filter.MatchesName)
	if err != nil {
		return nil, err
	}
	if response.GetWarning() != "" && tenants != nil { // The warning quotes ClickHouse, which may name other tenants' services.
		response.Warning = "not all input can be discarded: the details need a token for all tenants"
	}
	if request.GetDryRun() {
		return response, nil
	}
	if err := s.tables.SaveDiscard(ctx, services, discard); err != nil {
		return nil, err
	}
	// The raises that the false signals have caused must no longer count towards the alarm about too many urgent raises.
	s.worker.State.ForgetRescues(services)
	s.worker.Enqueue(queue.Manual, services...)
	return response, nil
}
