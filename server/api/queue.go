package api

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server/queue"
	"github.com/tidemark-project/tidemark/server/state"
	"github.com/tidemark-project/tidemark/server/worker"
)

var itemStates = map[queue.State]tidemarkv1.ItemState{
	queue.Waiting:    tidemarkv1.ItemState_ITEM_STATE_WAITING,
	queue.Running:    tidemarkv1.ItemState_ITEM_STATE_RUNNING,
	queue.BackingOff: tidemarkv1.ItemState_ITEM_STATE_BACKING_OFF,
	queue.Failed:     tidemarkv1.ItemState_ITEM_STATE_FAILED,
}

// Queue implements QueueService.
type Queue struct {
	tidemarkv1.UnsafeQueueServiceServer

	Queue  *queue.Queue
	State  *state.State
	Status func() Status
}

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

// GetStatus implements the call.
func (q *Queue) GetStatus(context.Context, *tidemarkv1.GetStatusRequest) (*tidemarkv1.GetStatusResponse, error) {
	status, stats := q.Status(), q.Queue.Stats()
	response := &tidemarkv1.GetStatusResponse{
		Problems: status.Problems, Version: status.Version, Leader: status.Leader, StartTime: timestamppb.New(status.Start),
		Services: int32(len(q.State.Names())), Watchers: int32(q.State.Watchers()), EvaluationsPerSecond: status.Rate,
		Urgent: laneToAPI(stats.Urgent), Routine: laneToAPI(stats.Routine), Held: q.State.Held(),
		Running: int32(stats.Running), BackingOff: int32(stats.BackingOff), Failed: int32(stats.Failed),
		Warnings: status.Warnings, Components: status.Components,
	}
	if !status.UsageTime.IsZero() {
		response.UsageTime = timestamppb.New(status.UsageTime)
	}
	return response, nil
}

func laneToAPI(lane queue.Lane) *tidemarkv1.QueueLane {
	converted := &tidemarkv1.QueueLane{Waiting: int32(lane.Waiting)}
	if !lane.Oldest.IsZero() {
		converted.OldestTime = timestamppb.New(lane.Oldest)
	}
	return converted
}

// ListQueueItems implements the call.
func (q *Queue) ListQueueItems(
	_ context.Context, request *tidemarkv1.ListQueueItemsRequest,
) (*tidemarkv1.ListQueueItemsResponse, error) {
	filter, err := state.NewFilter(&tidemarkv1.Filter{Services: request.GetServices()})
	if err != nil {
		return nil, err
	}
	response := &tidemarkv1.ListQueueItemsResponse{}
	for _, item := range q.Queue.Items() {
		itemState := itemStates[item.State]
		if len(request.GetStates()) > 0 && !slices.Contains(request.GetStates(), itemState) || !filter.MatchesName(item.Service) {
			continue
		}
		response.Total++
		if len(response.GetItems()) < pageSize(request.GetPageSize()) {
			response.Items = append(response.Items, itemToAPI(item))
		}
	}
	return response, nil
}

func itemToAPI(item queue.Item) *tidemarkv1.QueueItem {
	converted := &tidemarkv1.QueueItem{
		Service: item.Service, State: itemStates[item.State], Triggers: worker.TriggersToAPI(item.Triggers), Attempts: int32(item.Attempts),
	}
	if !item.Since.IsZero() {
		converted.EnqueueTime = timestamppb.New(item.Since)
	}
	if item.LastError != nil {
		converted.LastError = item.LastError.Error()
	}
	return converted
}
