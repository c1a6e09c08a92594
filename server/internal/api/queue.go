package api

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/text/phrase"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server/internal/page"
	"github.com/tidemark-project/tidemark/server/internal/queue"
	"github.com/tidemark-project/tidemark/server/internal/scope"
	"github.com/tidemark-project/tidemark/server/internal/state"
	"github.com/tidemark-project/tidemark/server/internal/worker"
)

const (
	// statusListBytes bounds each of the three long lists of a status.
	statusListBytes = page.MaxBytes / 3
	// statusOverrides is how many overrides a status lists. An override is a hold, which stops the changes of a service, or a pin,
	// which sets its size.
	statusOverrides = 20
)

var itemStates = map[queue.State]tidemarkv1.ItemState{
	queue.Waiting:    tidemarkv1.ItemState_ITEM_STATE_WAITING,
	queue.Running:    tidemarkv1.ItemState_ITEM_STATE_RUNNING,
	queue.BackingOff: tidemarkv1.ItemState_ITEM_STATE_BACKING_OFF,
	queue.Failed:     tidemarkv1.ItemState_ITEM_STATE_FAILED,
}

// Queue implements QueueService, which serves the server's status and lists the services that wait for an evaluation.
type Queue struct {
	tidemarkv1.UnsafeQueueServiceServer

	Queue  *queue.Queue
	State  *state.State
	Status func() Status
	// ScopedStatus returns the status for a token that is limited to some tenants, given those tenants' part of the state and the queue.
	ScopedStatus func(context.Context, *state.State, queue.Stats) Status
	// ListOverrides, if set, adds holds and pins to the status.
	ListOverrides ListOverrides
}

// ListOverrides is the signature of OverrideService.ListOverrides, which lists the holds and pins that people have set.
type ListOverrides func(context.Context, *tidemarkv1.ListOverridesRequest) (*tidemarkv1.ListOverridesResponse, error)

// Status is what GetStatus returns besides the numbers of the queue and the state.
type Status struct {
	Problems  []string
	Version   string
	Leader    string
	Start     time.Time
	UsageTime time.Time // zero if it is not known
	Rate      float64   // evaluations per second

	Warnings   []string
	Components []*tidemarkv1.Component
}

// GetStatus returns the problems of the server, and counts the services in the caller's scope.
func (q *Queue) GetStatus(ctx context.Context, _ *tidemarkv1.GetStatusRequest) (*tidemarkv1.GetStatusResponse, error) {
	response := &tidemarkv1.GetStatusResponse{}
	var status Status
	var stats queue.Stats
	// The scope is the set of tenants (the "shop" of "shop/web") to which the caller's token is limited. nil means all tenants.
	if tenants := scope.FromContext(ctx); tenants == nil {
		status, stats = q.Status(), q.Queue.Stats()
		response.Services, response.Watchers, response.Held = int32(q.State.Len()), int32(q.State.Watchers()), q.State.Held()
	} else {
		subset := q.State.Subset(tenants.Contains)
		stats = q.Queue.StatsOf(tenants.Contains)
		status = q.ScopedStatus(ctx, subset, stats)
		response.Services, response.Held = int32(subset.Len()), subset.Held()
	}
	response.Problems, response.Warnings = page.FitLines(status.Problems, statusListBytes), page.FitLines(status.Warnings, statusListBytes)
	response.Components = fitComponents(status.Components)
	response.Version, response.Leader, response.StartTime = status.Version, status.Leader, timestamppb.New(status.Start)
	response.Urgent, response.Routine, response.EvaluationsPerSecond = laneToAPI(stats.Urgent), laneToAPI(stats.Routine), status.Rate
	response.Running, response.BackingOff, response.Failed = int32(stats.Running), int32(stats.BackingOff), int32(stats.Failed)
	response.UsageTime = model.TimeToAPI(status.UsageTime)
	if q.ListOverrides != nil {
		listed, err := q.ListOverrides(ctx, &tidemarkv1.ListOverridesRequest{PageSize: statusOverrides})
		if err != nil {
			return nil, err
		}
		response.Overrides, response.TotalOverrides = listed.GetOverrides(), listed.GetTotal()
	}
	return response, nil
}

// fitComponents shortens the list of sources and agents so that it fits into a status. It first drops their texts, and only then whole
// entries, because sources read this list to find out which other sources are alive.
func fitComponents(components []*tidemarkv1.Component) []*tidemarkv1.Component {
	if len(page.Fit(components, statusListBytes)) == len(components) {
		return components
	}
	brief := make([]*tidemarkv1.Component, len(components))
	for i, c := range components {
		brief[i] = &tidemarkv1.Component{Name: c.GetName(), Stopped: c.GetStopped(), ReportTime: c.GetReportTime()}
	}
	return page.Fit(brief, statusListBytes)
}

func laneToAPI(lane queue.Lane) *tidemarkv1.QueueLane {
	return &tidemarkv1.QueueLane{Waiting: int32(lane.Waiting), OldestTime: model.TimeToAPI(lane.Oldest)}
}

// ListQueueItems returns the oldest items that match, and counts all of them.
func (q *Queue) ListQueueItems(
	ctx context.Context, request *tidemarkv1.ListQueueItemsRequest,
) (*tidemarkv1.ListQueueItemsResponse, error) {
	filter, err := newFilter(ctx, &tidemarkv1.Filter{Services: request.GetServices()})
	if err != nil {
		return nil, err
	}
	response := &tidemarkv1.ListQueueItemsResponse{}
	for _, item := range q.Queue.Items() {
		itemState := itemStates[item.State]
		isWantedState := len(request.GetStates()) == 0 || slices.Contains(request.GetStates(), itemState)
		if !isWantedState || !filter.MatchesName(item.Service) {
			continue
		}
		response.Total++
		if len(response.GetItems()) < pageSize(request.GetPageSize()) {
			response.Items = append(response.Items, itemToAPI(ctx, item))
		}
	}
	response.Items = page.Fit(response.GetItems(), page.MaxBytes)
	return response, ctx.Err() // The filter matches nothing once the context has ended, so the list may be incomplete.
}

func itemToAPI(ctx context.Context, item queue.Item) *tidemarkv1.QueueItem {
	converted := &tidemarkv1.QueueItem{
		Service: item.Service, State: itemStates[item.State], Triggers: worker.TriggersToAPI(item.Triggers), Attempts: int32(item.Attempts),
		EnqueueTime: model.TimeToAPI(item.Since),
	}
	if item.LastError != nil {
		converted.LastError = phrase.Shorten(HideDatabaseError(ctx, item.LastError).Error(), maxErrorBytes)
	}
	return converted
}
