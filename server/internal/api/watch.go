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

	token, issuedTo, _ := strings.Cut(request.GetResumeToken(), "@")
	if issuedTo != scopeID {
		// The prefix makes the token's position invalid. The state can still see from its end whether the last server had unsaved changes.
		token = "foreign " + token
	}
	return r.State.Watch(ctx, filter, token, func(event *tidemarkv1.WatchRecommendationsResponse) error {
		if err := ctx.Err(); err != nil { // the filter may have skipped services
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

// withinScope hides the workload of a recommendation from a watcher if the source that reported it had no token for that namespace or
// cluster. Otherwise one tenant could have an agent resize the workload of another.
//
// If only the cluster is in question, a watcher whose token has just the service's tenant still sees the workload. Whoever gave that token
// to the agent has thereby said that the tenant runs in that cluster.
func withinScope(watcher *scope.Scope, r *tidemarkv1.Recommendation) *tidemarkv1.Recommendation {
	if where := r.GetLabels()[model.LabelOutOfScope]; where == "" || where == model.OtherCluster && len(watcher.Tenants()) == 1 {
		return r
	}
	return model.HideWorkload(r)
}

// safeFor returns a recommendation, which may be nil, without the changes that a client would apply in a harmful way. A script
// that writes each target into a pod template, for example, would roll its pods for every step of a surge.
func safeFor(client *tidemarkv1.WatchRecommendationsRequest, r *tidemarkv1.Recommendation) *tidemarkv1.Recommendation {
	if client.GetHeedsNeedsRestart() || client.GetOnlyObserves() {
		return r
	}
	if r.GetWorkload() != nil && !client.GetAppliesTemporaryCpu() {
		r = model.Lasting(r)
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
	// The policy may couple CPU with memory, so a scale-down of CPU is dropped together with that of memory. The coupling does not apply
	// while the service has temporary CPU.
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
