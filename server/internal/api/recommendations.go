// Package api implements the gRPC services of the server.
package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"buf.build/go/protovalidate"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/text/phrase"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server/internal/ingest"
	"github.com/tidemark-project/tidemark/server/internal/page"
	"github.com/tidemark-project/tidemark/server/internal/queue"
	"github.com/tidemark-project/tidemark/server/internal/scope"
	"github.com/tidemark-project/tidemark/server/internal/state"
	"github.com/tidemark-project/tidemark/server/internal/worker"
	"github.com/tidemark-project/tidemark/storage"
)

// This file serves the calls around the life of a recommendation:
//
//  1. A client asks for the evaluation of a service (Enqueue, BatchEnqueue, Evaluate). A worker then computes its recommendation.
//  2. Clients read the recommendation (GetRecommendation, ListRecommendations). It has the current size of the service and a target, which
//     is the size to apply now. Each change of a recommendation gets a higher revision.
//  3. An agent applies the target, and reports the outcome for that revision (ReportScaling).
//
// A caller's token may be limited to some tenants, such as the "shop" of "shop/web". Those are its scope, which every call checks.

const (
	maxPageSize        = 1000
	evaluateTimeout    = 30 * time.Second
	outageInterval     = 250 * time.Millisecond // how soon Evaluate notices an outage
	maxBatchErrorBytes = 1 << 20                // the error messages of a batch together
)

var triggers = map[tidemarkv1.Trigger]queue.Trigger{
	tidemarkv1.Trigger_TRIGGER_UNSPECIFIED: queue.Manual,
	tidemarkv1.Trigger_TRIGGER_PERIODIC:    queue.Periodic,
	tidemarkv1.Trigger_TRIGGER_SIGNAL:      queue.Signal,
	tidemarkv1.Trigger_TRIGGER_MANUAL:      queue.Manual,
}

// Recommendations implements RecommendationService: sources ask it for evaluations, and agents watch recommendations and report what they
// have applied. It embeds the gRPC interface without default methods, so that a new call without an implementation does not compile.
type Recommendations struct {
	tidemarkv1.UnsafeRecommendationServiceServer

	Queue     *queue.Queue
	State     *state.State
	Worker    *worker.Worker
	History   History
	SaveSizes func(context.Context, []storage.Service) error
	Log       *slog.Logger
	LastSweep atomic.Pointer[time.Time] // when somebody last asked for a regular evaluation, or nil

	// AddAgent is called, if set, when a watch begins. The function that it returns is called when the watch ends.
	AddAgent func(context.Context, *tidemarkv1.WatchRecommendationsRequest) (end func(), err error)
	// SaveReport, if set, stores the sizes that agents report in place of SaveSizes. An amount of 0 is unchanged.
	SaveReport func(context.Context, storage.Service, tidemarkv1.ScalingOutcome) error
	// SaveGroup does the same for a group, which is a further set of a service's replicas. The group may be new or gone.
	SaveGroup func(context.Context, storage.Service) error
	// ListOverrides, if set, adds to a preview what people have set: holds, which stop changes, and pins, which fix a size.
	ListOverrides ListOverrides
	// ListPools, if set, adds the node pools to the savings.
	ListPools func(context.Context, *tidemarkv1.ListPoolsRequest) (*tidemarkv1.ListPoolsResponse, error)

	watchers watchers
}

// Enqueue queues an evaluation. It returns NotFound for unknown services.
func (r *Recommendations) Enqueue(ctx context.Context, request *tidemarkv1.EnqueueRequest) (*tidemarkv1.EnqueueResponse, error) {
	if err := scope.FromContext(ctx).Check(request.GetService()); err != nil {
		return nil, err
	}
	if err := r.Worker.Find(ctx, request.GetService()); err != nil {
		return nil, err
	}
	outcome, err := r.enqueue(request)
	return &tidemarkv1.EnqueueResponse{Outcome: outcome}, err
}

// BatchEnqueue queues many evaluations. An item that is invalid, unknown or outside the caller's scope fails alone.
func (r *Recommendations) BatchEnqueue(
	ctx context.Context, request *tidemarkv1.BatchEnqueueRequest,
) (*tidemarkv1.BatchEnqueueResponse, error) {
	refusals := make([]error, len(request.GetRequests()))
	var services []string
	for i, one := range request.GetRequests() {
		refusals[i] = cmp.Or(protovalidate.Validate(one), scope.FromContext(ctx).Check(one.GetService()))
		if refusals[i] == nil {
			services = append(services, one.GetService())
		}
	}
	if err := r.Worker.Find(ctx, services...); err != nil && !errors.Is(err, state.ErrNotFound) {
		return nil, err
	}
	response := &tidemarkv1.BatchEnqueueResponse{}
	for i, one := range request.GetRequests() {
		var outcome tidemarkv1.EnqueueOutcome
		err := refusals[i]
		if err == nil {
			outcome, err = r.enqueue(one)
		}
		result := &tidemarkv1.EnqueueResult{Result: &tidemarkv1.EnqueueResult_Outcome{Outcome: outcome}}
		if err != nil {
			failure := status.Convert(toStatus(ctx, err, r.Log)).Proto()
			failure.Message = phrase.Shorten(failure.GetMessage(), maxBatchErrorBytes/len(refusals))
			result.Result = &tidemarkv1.EnqueueResult_Error{Error: failure}
		}
		response.Results = append(response.Results, result)
	}
	return response, nil
}

// enqueue asks for the evaluation of a known service. If the request is about a signal, such as an OOM kill, which the latest evaluation
// has already taken into account, nothing is queued.
func (r *Recommendations) enqueue(request *tidemarkv1.EnqueueRequest) (tidemarkv1.EnqueueOutcome, error) {
	if !r.State.Has(request.GetService()) {
		return 0, fmt.Errorf("%w: %q", state.ErrNotFound, request.GetService())
	}
	if request.GetSignalTime() != nil && r.State.HasSeen(request.GetService(), request.GetSignalTime().AsTime()) {
		return tidemarkv1.EnqueueOutcome_ENQUEUE_OUTCOME_UP_TO_DATE, nil
	}
	trigger := triggers[request.GetTrigger()]
	if trigger == queue.Signal && request.GetSurge() { // a shortage of CPU, which waits behind other signals
		trigger = queue.Surge
	}
	_, merged, err := r.request(request.GetService(), trigger)
	if merged {
		return tidemarkv1.EnqueueOutcome_ENQUEUE_OUTCOME_MERGED, err
	}
	return tidemarkv1.EnqueueOutcome_ENQUEUE_OUTCOME_QUEUED, err
}

// request enqueues a service. It notes the time of periodic requests, so that the status can tell when they have stopped.
func (r *Recommendations) request(service string, trigger queue.Trigger) (evaluation *queue.Evaluation, merged bool, err error) {
	if trigger == queue.Periodic {
		r.LastSweep.Store(new(time.Now()))
	}
	return r.Queue.Enqueue(service, trigger)
}

// Evaluate queues an evaluation and waits for it. With preview set, it instead computes and explains a recommendation without publishing
// it.
func (r *Recommendations) Evaluate(ctx context.Context, request *tidemarkv1.EvaluateRequest) (*tidemarkv1.EvaluateResponse, error) {
	service := request.GetService()
	if err := scope.FromContext(ctx).Check(service); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, evaluateTimeout)
	defer cancel()
	if request.GetPreview() {
		response, err := r.Worker.Explain(ctx, service)
		if err != nil {
			return nil, err
		}
		response.TeamSettings = teamSettings(r.Worker.Policies(), response.GetRecommendation())
		published, _ := r.State.Get(service) // nil if there is none yet
		// What an agent has said about the published target matters only if the preview arrives at the same target.
		if step := agentStep(published); step != nil && proto.Equal(published.GetTarget(), response.GetRecommendation().GetTarget()) {
			response.Steps = append(response.Steps, step)
		}
		if r.ListOverrides != nil {
			listed, _ := r.ListOverrides(ctx, &tidemarkv1.ListOverridesRequest{Services: service}) // It fails only for a service that is unknown.
			response.Overrides = listed.GetOverrides()
		}
		return response, nil
	}
	if err := r.Worker.Find(ctx, service); err != nil {
		return nil, err
	}
	evaluation, _, err := r.request(service, triggers[request.GetTrigger()])
	if err != nil {
		return nil, err
	}
	if err := r.await(ctx, evaluation); err != nil {
		return nil, err
	}
	if err := evaluation.Err(); errors.Is(err, queue.ErrShutDown) {
		return nil, err
	} else if err != nil {
		return nil, Error(codes.FailedPrecondition, tidemarkv1.ErrorReason_ERROR_REASON_EVALUATION_FAILED,
			"the evaluation of "+service+" failed and will be retried: "+HideDatabaseError(ctx, err).Error())
	}
	recommendation, err := r.State.Get(service)
	return &tidemarkv1.EvaluateResponse{Recommendation: recommendation}, err
}

// agentStep returns a step for the explanation of a recommendation, which says why an agent has not applied it, or only a part of it. It
// returns nil unless an agent has refused, failed or deferred the change.
func agentStep(r *tidemarkv1.Recommendation) *tidemarkv1.Step {
	// The server may have overruled a report of success. The recommendation's reasons explain that, so use the agent's own report.
	report := model.AsReported(r.GetScalingReport())
	switch {
	case model.LacksReplicas(r):
		return &tidemarkv1.Step{Name: "agent", Text: "not all replicas run at this size: " + model.Refusal(r).GetMessage()}
	case report.GetRevision() != r.GetRevision():
		return nil // The report is about an earlier recommendation.
	case model.AwaitsRelease(r): // Only new pods get the scale-down.
		return &tidemarkv1.Step{Name: "agent", Text: report.GetMessage()}
	case model.Constraint(r) != "": // Something such as a ResourceQuota is in the way.
		return &tidemarkv1.Step{Name: "constraint", Text: report.GetMessage()}
	case model.Refusal(r) != nil:
		return &tidemarkv1.Step{Name: "agent", Text: "the agent refuses this change: " + model.Refusal(r).GetMessage()}
	case model.IsRejection(report.GetOutcome()):
		return &tidemarkv1.Step{Name: "agent", Text: "the agent could not make this change: " + report.GetMessage()}
	case report.GetOutcome() == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_DEFERRED:
		return &tidemarkv1.Step{Name: "agent", Text: "the agent has not finished this change: " + cmp.Or(report.GetMessage(), "it gave no reason")}
	default:
		return nil
	}
}

// await waits for an evaluation to end. If ClickHouse is unavailable, it returns that error instead, and the evaluation stays queued.
func (r *Recommendations) await(ctx context.Context, evaluation *queue.Evaluation) error {
	ticker := time.NewTicker(outageInterval)
	defer ticker.Stop()
	for {
		select {
		case <-evaluation.Done():
			return nil
		case <-ctx.Done():
			return cmp.Or(r.Worker.Outage(), ctx.Err())
		case <-ticker.C:
			if outage := r.Worker.Outage(); outage != nil {
				return outage
			}
		}
	}
}

// GetRecommendation returns the latest recommendation of a service.
func (r *Recommendations) GetRecommendation(
	ctx context.Context, request *tidemarkv1.GetRecommendationRequest,
) (*tidemarkv1.GetRecommendationResponse, error) {
	if err := scope.FromContext(ctx).Check(request.GetService()); err != nil {
		return nil, err
	}
	recommendation, err := r.State.Get(request.GetService())
	if err != nil {
		return nil, err
	}
	// A manifest keeps its size for weeks, so that size leaves out what is only temporary.
	requests, limits := model.ManifestSize(recommendation)
	return &tidemarkv1.GetRecommendationResponse{
		Recommendation: recommendation, Manifest: model.SizeToAPI(requests), ManifestLimits: model.LimitsToAPI(limits),
	}, nil
}

// ListRecommendations returns a page of recommendations. The token of a page is the last service on the page before.
func (r *Recommendations) ListRecommendations(
	ctx context.Context, request *tidemarkv1.ListRecommendationsRequest,
) (*tidemarkv1.ListRecommendationsResponse, error) {
	filter, err := newFilter(ctx, request.GetFilter())
	if err != nil {
		return nil, err
	}
	// Read in small steps, because with many labels a page reaches its limit of bytes long before its page size.
	const step = 100
	response := &tidemarkv1.ListRecommendationsResponse{NextPageToken: request.GetPageToken()}
	itemsLeft, bytesLeft := pageSize(request.GetPageSize()), page.MaxBytes
	for ; itemsLeft > 0; itemsLeft -= step {
		listed, more := r.State.List(filter, response.GetNextPageToken(), min(itemsLeft, step))
		for _, recommendation := range listed {
			bytesLeft -= proto.Size(recommendation)
			if bytesLeft < 0 && len(response.GetRecommendations()) > 0 {
				return response, ctx.Err()
			}
			response.Recommendations = append(response.Recommendations, recommendation)
			response.NextPageToken = recommendation.GetService()
		}
		if !more {
			response.NextPageToken = ""
			break
		}
	}
	return response, ctx.Err()
}

// newFilter returns a filter within the caller's scope. Once the context has ended it matches nothing, which cuts a search
// short: check ctx.Err before returning the result.
func newFilter(ctx context.Context, requested *tidemarkv1.Filter) (*state.Filter, error) {
	filter, err := state.NewFilter(requested)
	if err != nil {
		return nil, err
	}
	tenants := scope.FromContext(ctx)
	filter.Restrict(func(service string) bool { return ctx.Err() == nil && tenants.Contains(service) })
	return filter, nil
}

func pageSize(asked int32) int { return int(min(cmp.Or(asked, maxPageSize), maxPageSize)) }

// ReportScaling records what an agent did with a recommendation. After checking the request, it takes these steps:
//
//  1. saveGroups stores the reported sizes of groups, which are further sets of the service's replicas.
//  2. If the agent has applied the target or names a size, saveSize stores the new size as if the platform had reported it.
//  3. State.Report attaches the report to the recommendation, where people can see it.
//  4. If an urgent raise has failed together with a scale-down, the service is evaluated again.
func (r *Recommendations) ReportScaling(
	ctx context.Context, request *tidemarkv1.ReportScalingRequest,
) (*tidemarkv1.ReportScalingResponse, error) {
	if err := scope.FromContext(ctx).Check(request.GetService()); err != nil {
		return nil, err
	}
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
	if err := r.saveGroups(ctx, request, recommendation); err != nil {
		return nil, err
	}
	followsUp := isFollowUp(request, recommendation)
	hasApplied := request.GetOutcome() == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED && !followsUp
	if hasApplied || request.GetSize() != nil {
		if err := r.saveSize(ctx, request, recommendation); err != nil {
			return nil, err
		}
	}
	err = r.State.Report(ctx, request.GetService(), &tidemarkv1.ScalingReport{
		Revision: request.GetRevision(), Outcome: request.GetOutcome(), Message: request.GetMessage(), Agent: request.GetAgent(),
		NotStarted: request.GetNotStarted(), Constraint: request.GetConstraint(), MovedReplica: request.GetMovedReplica(), ReportTime: timestamppb.Now(),
		FollowUp: followsUp,
	})
	if err != nil {
		return nil, err
	}
	// An urgent raise may share its target with the scale-down of another resource. If the agent could not apply that target, evaluate the
	// service again, so that the raise is published without the scale-down.
	addsMemory := recommendation.GetTarget().GetMemoryBytes() > recommendation.GetCurrent().GetMemoryBytes()
	isUrgent := addsMemory || model.IsSurge(recommendation) // IsSurge: the target adds CPU that cannot wait
	failedWithScaleDown := model.ScalesDown(recommendation) && model.IsRejection(request.GetOutcome())
	if isUrgent && failedWithScaleDown {
		trigger := queue.Surge
		if addsMemory {
			trigger = queue.Manual // A lack of memory goes ahead of a surge, which is a shortage of CPU.
		}
		_, _, err = r.Queue.Enqueue(request.GetService(), trigger)
	}
	return &tidemarkv1.ReportScalingResponse{}, err
}

// isFollowUp reports whether an agent's report is a follow-up. An ordinary report says how a change went. A follow-up is about a size that
// the service already had: it says that some replicas lack that size, or that they have it again. The request has no field for this, so it
// is inferred from the recommendation and from the previous report (last).
//
// For example, an agent reports revision 7 as APPLIED, which is an ordinary report. Later a new pod cannot get that size, and the agent
// reports revision 7 as DEFERRED. When the pod has the size, the agent reports APPLIED again. The last two reports are follow-ups.
func isFollowUp(request *tidemarkv1.ReportScalingRequest, r *tidemarkv1.Recommendation) bool {
	const applied = tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED
	last := model.AsReported(r.GetScalingReport())
	switch {
	case model.Differs(r.GetCurrent(), request.GetSize()), len(request.GetGroups()) > 0, request.GetMovedReplica() != "":
		return false // Something has changed.
	case request.GetConstraint() != "":
		return false // While they wait between changes, agents repeat what cut the last one short, such as a ResourceQuota.
	case request.GetOutcome() == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_FAILED:
		return false // The status names failed attempts in its own way.
	case request.GetOutcome() == applied && !last.GetFollowUp():
		return false // No earlier follow-up has said that replicas lack the size.
	case request.GetRevision() == r.GetRevision() && !model.HasChange(r) && !model.ChangesGroups(r):
		return true // The recommendation asks for no change.
	case request.GetRevision() != last.GetRevision(), request.GetAgent() != last.GetAgent():
		return false // This is the agent's first report on a change.
	default: // The same agent reports on the same revision again. That is a follow-up if the change was already finished.
		return last.GetOutcome() == applied || last.GetFollowUp()
	}
}

// saveSize stores the size and limits that a service has after an agent's report, unless they equal the current ones. It stores only the
// amounts that have changed. The others come from the stored row, which may be newer than the recommendation.
func (r *Recommendations) saveSize(
	ctx context.Context, request *tidemarkv1.ReportScalingRequest, recommendation *tidemarkv1.Recommendation,
) error {
	current, applied := model.SizeFromAPI(recommendation.GetCurrent()), model.SizeFromAPI(request.GetSize())
	limits := request.GetLimits()
	// A report without a size means that the agent has applied the target. Take only the amounts that the target changes, and leave the
	// others 0, which means unchanged.
	if request.GetSize() == nil && request.GetRevision() == recommendation.GetRevision() {
		// The target moves only the CPU limit, so the limits are all that there is to store.
		if model.CPULimitChange(recommendation) != 0 && !model.Differs(recommendation.GetCurrent(), recommendation.GetTarget()) {
			limits = cmp.Or(limits, recommendation.GetTargetLimits())
		}
		target := model.SizeFromAPI(recommendation.GetTarget())
		for _, resource := range size.Resources {
			if target.Get(resource) != current.Get(resource) {
				applied.Set(resource, target.Get(resource))
			}
		}
	}
	keepsLimits := limits == nil || proto.Equal(limits, recommendation.GetCurrentLimits())
	if keepsLimits && ingest.FillSize(applied, current) == current {
		return nil
	}
	reported := storage.Service{Name: request.GetService(), Size: applied, Limits: model.LimitsFromAPI(limits)}
	if r.SaveReport != nil {
		return r.SaveReport(ctx, reported, request.GetOutcome())
	}
	// Without SaveReport, merge the changed amounts into the stored row here.
	histories, err := r.Worker.Read(ctx, []string{reported.Name}, time.Now())
	if err != nil {
		return err
	}
	stored := histories[reported.Name]
	if stored == nil || stored.Current.Replicas == 0 {
		return nil // The service has gone, and a late report must not bring it back.
	}
	reported.Size, reported.Labels = ingest.FillSize(applied, stored.Current), stored.Labels
	// A row that has any detail, such as limits, inherits no other details from the row before it.
	if reported.HasDetails() {
		reported.Workload, reported.Conflict = stored.Workload, stored.Conflict
	}
	return r.SaveSizes(ctx, []storage.Service{reported})
}

// DeleteService removes a service. It is marked as gone in service_allocations, so that it stays away.
func (r *Recommendations) DeleteService(
	ctx context.Context, request *tidemarkv1.DeleteServiceRequest,
) (*tidemarkv1.DeleteServiceResponse, error) {
	service := request.GetService()
	if err := scope.FromContext(ctx).Check(service); err != nil {
		return nil, err
	}
	if _, err := r.State.Get(service); err != nil {
		return nil, err
	}
	deleted := storage.Service{Name: service}
	// A service whose data cannot be read can still be deleted.
	if histories, _ := r.Worker.Read(ctx, []string{service}, time.Now()); histories[service] != nil {
		deleted.Labels = histories[service].Labels
	}
	if err := r.SaveSizes(ctx, []storage.Service{deleted}); err != nil {
		return nil, err
	}
	r.Queue.Forget(service)
	return &tidemarkv1.DeleteServiceResponse{}, r.State.Delete(ctx, service)
}
