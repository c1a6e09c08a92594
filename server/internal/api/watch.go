package api

import (
	"fmt"
	"slices"
	"strings"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/server/internal/scope"
)

// A watch streams recommendations to a client, usually an agent that applies their targets. It begins with a snapshot of all matching
// recommendations, and then sends each change. A client that reconnects can skip the snapshot with a resume token from its last watch.
//
// State.Watch produces these events. This file limits the number of watches, and adapts each recommendation to the client in two ways:
//
//   - safeFor removes the changes that this client would apply in a harmful way.
//   - withinScope hides a workload that the client must not resize.
//
// The client's scope is the set of tenants, such as the "shop" of "shop/web", to which its access token is limited. The ID of the scope is
// empty for a token without such a limit.

const (
	maxWatchers       = 10_000
	maxScopedWatchers = 1000 // so that one tenant cannot lock the others out
)

// WatchRecommendations streams the recommendations in the caller's scope. A resume token from another scope leads to a new
// snapshot, from which the client learns which services it has gained and lost.
func (r *Recommendations) WatchRecommendations(
	request *tidemarkv1.WatchRecommendationsRequest, stream grpc.ServerStreamingServer[tidemarkv1.WatchRecommendationsResponse],
) error {
	ctx := stream.Context()
	filter, err := newFilter(ctx, request.GetFilter())
	if err != nil {
		return err
	}
	if request.GetOnlyObserves() {
		filter.OnlyObserve()
	}
	if request.GetChangesOnly() {
		filter.OnlyChanges()
	}
	scopeID := scope.FromContext(ctx).ID()
	if err := r.watchers.add(scopeID); err != nil {
		return err
	}
	defer r.watchers.remove(scopeID)
	if r.AddAgent != nil {
		end, err := r.AddAgent(ctx, request)
		if err != nil {
			return err
		}
		defer end()
	}

	// A resume token has the form POSITION@SCOPE. The callback below appends the scope.
	token, issuedTo, _ := strings.Cut(request.GetResumeToken(), "@")
	if issuedTo != scopeID {
		// The prefix makes the position invalid, which leads to a new snapshot. Do not simply drop the token, because State.Watch still
		// reads its end. That part tells whether the client has seen changes that the previous server never saved.
		token = "foreign " + token
	}
	return r.State.Watch(ctx, filter, token, func(event *tidemarkv1.WatchRecommendationsResponse) error {
		if err := ctx.Err(); err != nil { // Once the context has ended, the filter matches nothing, so the event may be wrong.
			return err
		}
		if synced := event.GetSynced(); synced != nil && scopeID != "" {
			synced.ResumeToken += "@" + scopeID
		}
		if r := withinScope(scope.FromContext(ctx), safeFor(request, event.GetRecommendation())); r != event.GetRecommendation() {
			event = &tidemarkv1.WatchRecommendationsResponse{Event: &tidemarkv1.WatchRecommendationsResponse_Recommendation{Recommendation: r}}
		}
		return stream.Send(event)
	})
}

// withinScope returns a recommendation without its workload if the watcher must not resize that workload. A source, which reports the size
// of a service, also names its workload. If the source's token did not cover that namespace or cluster, the service has the label
// LabelOutOfScope. Its workload is then hidden, or one tenant could have an agent resize the workload of another.
//
// There is one exception. If only the cluster was not covered, a watcher whose token has just the service's tenant still sees the workload.
// Whoever gave that token to the agent has thereby said that the tenant runs in that cluster.
func withinScope(watcher *scope.Scope, r *tidemarkv1.Recommendation) *tidemarkv1.Recommendation {
	outOfScope := r.GetLabels()[model.LabelOutOfScope] // The server sets this label when it stores the source's report.
	if outOfScope == "" || (outOfScope == model.OtherCluster && len(watcher.Tenants()) == 1) {
		return r
	}
	return model.HideWorkload(r)
}

// safeFor returns a recommendation, which may be nil, without the changes that a client would apply in a harmful way. The client's request
// says what it can do. A client that heeds needs_restart, or applies nothing, gets everything. For the others, up to three things change:
//
//   - Temporary CPU is removed. It is added in steps while load surges, and is taken back soon after. A script that writes each target into
//     a pod template would roll its pods for every step.
//   - A scale-down of memory that needs a restart is removed.
//   - Memory that covers only the last day's peak is raised to cover many days. The lower amount relies on an agent that resizes in place.
func safeFor(client *tidemarkv1.WatchRecommendationsRequest, r *tidemarkv1.Recommendation) *tidemarkv1.Recommendation {
	if client.GetHeedsNeedsRestart() || client.GetOnlyObserves() {
		return r // The client knows which changes need a restart, or applies none.
	}
	if r.GetWorkload() != nil && !client.GetAppliesTemporaryCpu() {
		r = model.Lasting(r) // This removes the temporary CPU.
	}
	if r.GetNeedsRestart() {
		r = withoutRestart(r)
	}
	if !client.GetResizesInPlace() {
		r = model.ForWholeWindow(r)
	}
	return r
}

// withoutRestart returns a recommendation without its scale-down, for a client that would apply it to running replicas. A JVM, for
// example, would keep its heap under the lower limit, and be OOM-killed.
func withoutRestart(r *tidemarkv1.Recommendation) *tidemarkv1.Recommendation {
	current := r.GetCurrent()
	if r.GetTarget().GetMemoryBytes() >= current.GetMemoryBytes() {
		return r
	}
	r = proto.CloneOf(r)
	// keepsCPU says that the CPU stays at its current amount too. The policy may couple CPU with memory, so a scale-down of CPU is dropped
	// together with that of memory. The CPU target is left alone if it is a raise, if it moves the CPU limit, or if the service has
	// temporary CPU, to which the coupling does not apply. LastingCpu is set only in that last case.
	keepsCPU := r.GetTarget().GetCpuMillis() <= current.GetCpuMillis() && r.GetLastingCpu() == nil && model.CPULimitChange(r) == 0
	if keepsCPU {
		r.Target.CpuMillis, r.TargetLimits = current.GetCpuMillis(), proto.CloneOf(r.GetCurrentLimits())
	}
	r.Target.MemoryBytes, r.NeedsRestart, r.State = current.GetMemoryBytes(), false, tidemarkv1.RecommendationState_RECOMMENDATION_STATE_HELD
	if r.TargetLimits != nil {
		r.TargetLimits.MemoryBytes = r.GetCurrentLimits().GetMemoryBytes()
	}
	r.Adjustments = slices.DeleteFunc(r.Adjustments, func(a *tidemarkv1.Adjustment) bool {
		return a.GetResource() == "memory" || a.GetResource() == "cpu" && keepsCPU
	})
	if r.GetLastingCpu() != nil && model.HasChange(r) && !model.HasChange(model.Lasting(r)) { // Only temporary CPU is left.
		r.Disruption = tidemarkv1.Disruption_DISRUPTION_NONE
	}
	r.Reasons = slices.Insert(r.Reasons, 0, &tidemarkv1.Reason{
		Code: reason.NeedsRestart, Message: "no scale-down for this client: it needs a restart, and the watch does not have heeds_needs_restart",
	})
	return r
}

// watchers counts open watches.
type watchers struct {
	mu      sync.Mutex
	total   int
	byScope map[string]int
}

func (w *watchers) add(scopeID string) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.total >= maxWatchers || scopeID != "" && w.byScope[scopeID] >= maxScopedWatchers {
		return Error(codes.ResourceExhausted, tidemarkv1.ErrorReason_ERROR_REASON_LIMIT_EXCEEDED, fmt.Sprintf(
			"too many watchers: the limit is %d, and %d for tokens with the same tenants; one watch can select many services",
			maxWatchers, maxScopedWatchers))
	}
	if w.byScope == nil {
		w.byScope = map[string]int{}
	}
	w.total++
	w.byScope[scopeID]++
	return nil
}

func (w *watchers) remove(scopeID string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.total--
	w.byScope[scopeID]--
}
