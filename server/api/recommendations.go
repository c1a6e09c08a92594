// Package api implements the gRPC services of the server.
package api

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/apiconv"
	"github.com/tidemark-project/tidemark/internal/clickhouse"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server/internal/ingest"
	"github.com/tidemark-project/tidemark/server/queue"
	"github.com/tidemark-project/tidemark/server/state"
	"github.com/tidemark-project/tidemark/server/worker"
)

const (
	maxPageSize     = 1000
	evaluateTimeout = 30 * time.Second
)

var triggers = map[tidemarkv1.Trigger]queue.Trigger{
	tidemarkv1.Trigger_TRIGGER_UNSPECIFIED: queue.Manual,
	tidemarkv1.Trigger_TRIGGER_PERIODIC:    queue.Periodic,
	tidemarkv1.Trigger_TRIGGER_SIGNAL:      queue.Signal,
	tidemarkv1.Trigger_TRIGGER_MANUAL:      queue.Manual,
}

// Recommendations implements RecommendationService. It embeds the interface without defaults, so that a new call without an
// implementation does not compile.
type Recommendations struct {
	tidemarkv1.UnsafeRecommendationServiceServer

	Queue     *queue.Queue
	State     *state.State
	Worker    *worker.Worker
	History   History
	SaveSizes func(context.Context, []clickhouse.Service) error
	Log       *slog.Logger
	LastSweep atomic.Int64 // when somebody last asked for a regular evaluation, in seconds since 1970

	// SaveReport, if set, stores the sizes that agents report in place of SaveSizes.
	SaveReport func(context.Context, clickhouse.Service, tidemarkv1.ScalingOutcome) error
}

// Enqueue implements the call.
func (r *Recommendations) Enqueue(ctx context.Context, request *tidemarkv1.EnqueueRequest) (*tidemarkv1.EnqueueResponse, error) {
	if err := r.Worker.Find(ctx, request.GetService()); err != nil {
		return nil, err
	}
	outcome, err := r.enqueue(request)
	return &tidemarkv1.EnqueueResponse{Outcome: outcome}, err
}

// BatchEnqueue implements the call.
func (r *Recommendations) BatchEnqueue(
	ctx context.Context, request *tidemarkv1.BatchEnqueueRequest,
) (*tidemarkv1.BatchEnqueueResponse, error) {
	services := make([]string, 0, len(request.GetRequests()))
	for _, one := range request.GetRequests() {
		services = append(services, one.GetService())
	}
	if err := r.Worker.Find(ctx, services...); err != nil && !errors.Is(err, state.ErrNotFound) {
		return nil, err
	}
	response := &tidemarkv1.BatchEnqueueResponse{}
	for _, one := range request.GetRequests() {
		result := &tidemarkv1.EnqueueResult{}
		outcome, err := r.enqueue(one)
		if err != nil {
			result.Result = &tidemarkv1.EnqueueResult_Error{Error: status.Convert(toStatus(ctx, err, r.Log)).Proto()}
		} else {
			result.Result = &tidemarkv1.EnqueueResult_Outcome{Outcome: outcome}
		}
		response.Results = append(response.Results, result)
	}
	return response, nil
}

// enqueue asks for the evaluation of a known service, unless the latest one has seen the signal.
func (r *Recommendations) enqueue(request *tidemarkv1.EnqueueRequest) (tidemarkv1.EnqueueOutcome, error) {
	if !r.State.Has(request.GetService()) {
		return 0, fmt.Errorf("%w: %q", state.ErrNotFound, request.GetService())
	}
	if request.GetSignalTime() != nil && r.State.HasSeen(request.GetService(), request.GetSignalTime().AsTime()) {
		return tidemarkv1.EnqueueOutcome_ENQUEUE_OUTCOME_UP_TO_DATE, nil
	}
	_, merged, err := r.request(request.GetService(), request.GetTrigger())
	if merged {
		return tidemarkv1.EnqueueOutcome_ENQUEUE_OUTCOME_MERGED, err
	}
	return tidemarkv1.EnqueueOutcome_ENQUEUE_OUTCOME_QUEUED, err
}

func (r *Recommendations) request(service string, trigger tidemarkv1.Trigger) (evaluation *queue.Evaluation, merged bool, err error) {
	if trigger == tidemarkv1.Trigger_TRIGGER_PERIODIC {
		r.LastSweep.Store(time.Now().Unix())
	}
	return r.Queue.Enqueue(service, triggers[trigger])
}

// Evaluate implements the call.
func (r *Recommendations) Evaluate(ctx context.Context, request *tidemarkv1.EvaluateRequest) (*tidemarkv1.EvaluateResponse, error) {
	service := request.GetService()
	if request.GetPreview() {
		recommendation, steps, err := r.Worker.Preview(ctx, service)
		if err != nil {
			return nil, err
		}
		r.showBrake(recommendation)
		return &tidemarkv1.EvaluateResponse{Recommendation: recommendation, Steps: steps}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, evaluateTimeout)
	defer cancel()
	if err := r.Worker.Find(ctx, service); err != nil {
		return nil, err
	}
	evaluation, _, err := r.request(service, request.GetTrigger())
	if err != nil {
		return nil, err
	}
	select {
	case <-evaluation.Done():
	case <-ctx.Done():
		if outage := r.Worker.Outage(); outage != nil {
			return nil, outage
		}
		return nil, ctx.Err()
	}
	if err := evaluation.Err(); errors.Is(err, queue.ErrShutDown) {
		return nil, err
	} else if err != nil {
		return nil, Error(codes.FailedPrecondition, tidemarkv1.ErrorReason_ERROR_REASON_EVALUATION_FAILED,
			"the evaluation of "+service+" failed and will be tried again: "+err.Error())
	}
	recommendation, err := r.State.Get(service)
	return &tidemarkv1.EvaluateResponse{Recommendation: recommendation}, err
}

// showBrake adds to a preview that the brake holds the latest answer back. A preview cannot ask the brake, which would count it.
func (r *Recommendations) showBrake(preview *tidemarkv1.Recommendation) {
	latest, err := r.State.Get(preview.GetService())
	if err != nil || preview.GetState() == tidemarkv1.RecommendationState_RECOMMENDATION_STATE_HELD {
		return
	}
	reasons := latest.GetReasons()
	if len(reasons) > 0 && reasons[0].GetCode() == "BRAKE" && proto.Equal(latest.GetRecommended(), preview.GetRecommended()) {
		preview.State, preview.Target, preview.TargetLimits = latest.GetState(), latest.GetTarget(), latest.GetTargetLimits()
		preview.Reasons = slices.Insert(preview.Reasons, 0, reasons[0])
	}
}

// GetRecommendation implements the call.
func (r *Recommendations) GetRecommendation(
	_ context.Context, request *tidemarkv1.GetRecommendationRequest,
) (*tidemarkv1.GetRecommendationResponse, error) {
	recommendation, err := r.State.Get(request.GetService())
	return &tidemarkv1.GetRecommendationResponse{Recommendation: recommendation}, err
}

// ListRecommendations implements the call. The token of a page is the last service on the page before.
func (r *Recommendations) ListRecommendations(
	_ context.Context, request *tidemarkv1.ListRecommendationsRequest,
) (*tidemarkv1.ListRecommendationsResponse, error) {
	filter, err := state.NewFilter(request.GetFilter())
	if err != nil {
		return nil, err
	}
	page, more := r.State.List(filter, request.GetPageToken(), pageSize(request.GetPageSize()))
	response := &tidemarkv1.ListRecommendationsResponse{Recommendations: page}
	if more {
		response.NextPageToken = page[len(page)-1].GetService()
	}
	return response, nil
}

func pageSize(asked int32) int {
	if asked == 0 {
		return maxPageSize
	}
	return int(min(asked, maxPageSize))
}

// WatchRecommendations implements the call.
func (r *Recommendations) WatchRecommendations(
	request *tidemarkv1.WatchRecommendationsRequest, stream grpc.ServerStreamingServer[tidemarkv1.WatchRecommendationsResponse],
) error {
	filter, err := state.NewFilter(request.GetFilter())
	if err != nil {
		return err
	}
	return r.State.Watch(stream.Context(), filter, request.GetResumeToken(), stream.Send)
}

// ReportScaling implements the call. A size that was applied is also a row of service_allocations, as if the platform had
// reported it.
func (r *Recommendations) ReportScaling(
	ctx context.Context, request *tidemarkv1.ReportScalingRequest,
) (*tidemarkv1.ReportScalingResponse, error) {
	if err := ingest.CheckSize(request.GetSize(), request.GetLimits()); err != nil {
		return nil, FieldError("size", err.Error())
	}
	recommendation, err := r.State.Get(request.GetService())
	if err != nil {
		return nil, err
	}
	if request.GetRevision() > recommendation.GetRevision() {
		return nil, Error(codes.FailedPrecondition, tidemarkv1.ErrorReason_ERROR_REASON_REVISION_UNKNOWN,
			"the service has no such revision: watch again without a resume token")
	}
	if request.GetOutcome() == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED || request.GetSize() != nil {
		if err := r.saveSize(ctx, request, recommendation); err != nil {
			return nil, err
		}
	}
	err = r.State.Report(ctx, request.GetService(), &tidemarkv1.ScalingReport{
		Revision: request.GetRevision(), Outcome: request.GetOutcome(), Message: request.GetMessage(), Agent: request.GetAgent(),
		ReportTime: timestamppb.Now(),
	})
	return &tidemarkv1.ReportScalingResponse{}, err
}

func (r *Recommendations) saveSize(
	ctx context.Context, request *tidemarkv1.ReportScalingRequest, recommendation *tidemarkv1.Recommendation,
) error {
	applied := worker.SizeFromAPI(request.GetSize())
	if request.GetSize() == nil && request.GetRevision() == recommendation.GetRevision() {
		applied = worker.SizeFromAPI(recommendation.GetTarget())
	}
	had := worker.SizeFromAPI(recommendation.GetCurrent())
	for _, resource := range size.Resources {
		if applied.Get(resource) == 0 { // the agent does not know it
			applied.Set(resource, had.Get(resource))
		}
	}
	if applied == had && (request.GetLimits() == nil || proto.Equal(request.GetLimits(), recommendation.GetCurrentLimits())) {
		return nil
	}
	reported := clickhouse.Service{
		Name: request.GetService(), Size: applied, Limits: apiconv.LimitsFromAPI(request.GetLimits()), Labels: recommendation.GetLabels(),
	}
	if r.SaveReport != nil {
		return r.SaveReport(ctx, reported, request.GetOutcome())
	}
	return r.SaveSizes(ctx, []clickhouse.Service{reported})
}

// DeleteService implements the call. The service is marked as gone in service_allocations, so that it stays away.
func (r *Recommendations) DeleteService(
	ctx context.Context, request *tidemarkv1.DeleteServiceRequest,
) (*tidemarkv1.DeleteServiceResponse, error) {
	service := request.GetService()
	recommendation, err := r.State.Get(service)
	if err != nil {
		return nil, err
	}
	if err := r.SaveSizes(ctx, []clickhouse.Service{{Name: service, Labels: recommendation.GetLabels()}}); err != nil {
		return nil, err
	}
	r.Queue.Forget(service)
	return &tidemarkv1.DeleteServiceResponse{}, r.State.Delete(ctx, service)
}
