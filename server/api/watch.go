package api

import (
	"fmt"
	"strings"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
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
	scopeID := scope.FromContext(ctx).ID()
	if err := r.watchers.add(scopeID); err != nil {
		return err
	}
	defer r.watchers.remove(scopeID)

	token, issuedTo, _ := strings.Cut(request.GetResumeToken(), "@")
	if issuedTo != scopeID {
		token = "foreign " + token // no position to resume from, but the state still reads its other marks
	}
	watch := r.State.Watch
	if request.GetChangesOnly() {
		watch = r.State.WatchChanges
	}
	return watch(ctx, filter, token, func(event *tidemarkv1.WatchRecommendationsResponse) error {
		if err := ctx.Err(); err != nil { // the filter may have skipped services
			return err
		}
		if synced := event.GetSynced(); synced != nil && scopeID != "" {
			synced.ResumeToken += "@" + scopeID
		}
		return stream.Send(event)
	})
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
