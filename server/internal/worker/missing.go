package worker

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/server/internal/queue"
	"github.com/tidemark-project/tidemark/server/internal/state"
	"github.com/tidemark-project/tidemark/storage"
)

// A service is one container of a workload. If the ClickHouse tables no longer have a service, the server deletes its recommendation. But
// the tables may also have lost their rows, as on a ClickHouse replica that has never replicated. This file tells the two apart: if most of
// the fleet, which is all services, has vanished at once, the tables are at fault.

const (
	// fleetSample is how many services are read to tell whether most of the fleet is missing.
	fleetSample = 100
	// lossTime is how long the fleet counts as lost once that was found. The programs that report usage soon write some of the services
	// again. A new sample would then look healthy, and the services that are still missing would be deleted.
	lossTime = time.Hour
)

var rowsMissing = recommender.Reason{
	Code: reason.RowsMissing,
	Message: "ClickHouse has suddenly lost the sizes or the usage of most services, so none is deleted: " +
		"run `tidemark schema check` on each replica, restore a backup, or use `tidemark delete`",
}

// removeGone handles the services that an evaluation has found gone. There are three cases:
//
//   - The service has ended in an ordinary way, so hasVanished is false. It is deleted.
//   - Its rows have vanished, but most of the fleet is still there. It is deleted too.
//   - Its rows have vanished with those of most of the fleet (isFleetLost). It is kept, because the agents that resize pods would take a
//     deletion for the end of the service. Its pending change is withdrawn, and it gets the reason RowsMissing. That reason keeps it in
//     later evaluations too, for as long as its rows are missing.
//
// epoch is the state's logical clock from before the histories were read. It protects a service that has come back since. Services that
// cannot be deleted are added to failures.
func (w *Worker) removeGone(ctx context.Context, gone []string, histories map[string]*storage.History, epoch int64, failures map[string]error) error {
	var vanished []*tidemarkv1.Recommendation
	for _, service := range gone {
		if latest := w.published(service); latest != nil && hasVanished(latest, histories[service]) {
			vanished = append(vanished, latest)
		}
	}
	// A service that already has the reason RowsMissing stays. For any other, it depends on the rest of the fleet.
	isNew := func(r *tidemarkv1.Recommendation) bool { return !model.HasReason(r, reason.RowsMissing) }
	if slices.ContainsFunc(vanished, isNew) {
		isLost, err := w.isFleetLost(ctx)
		if err != nil {
			return err
		}
		if !isLost {
			vanished = slices.DeleteFunc(vanished, isNew)
		}
	}
	var kept []state.Answer
	for _, r := range vanished {
		withdraw(r, rowsMissing)
		kept = append(kept, state.Answer{Recommendation: r, Epoch: epoch})
		gone = slices.DeleteFunc(gone, func(service string) bool { return service == r.GetService() })
	}
	if len(kept) > 0 {
		if err := w.State.Put(ctx, kept); err != nil {
			return err
		}
	}
	return isolate(ctx, gone, failures, func(services []string) error { return w.State.DeleteAsOf(ctx, epoch, services...) })
}

// published returns the latest recommendation of a service, or nil if it has none yet.
func (w *Worker) published(service string) *tidemarkv1.Recommendation {
	latest, _ := w.State.Get(service) // nil if it is unknown
	if latest.GetState() == tidemarkv1.RecommendationState_RECOMMENDATION_STATE_PENDING {
		return nil
	}
	return latest
}

// hasVanished reports whether the rows of a service are missing without an explanation: it has no sizes at all, or it still exists but has
// suddenly no usage. A service that was deleted properly has a last size without replicas.
func hasVanished(latest *tidemarkv1.Recommendation, h *storage.History) bool {
	// A service that has had no usage for forgetAfter, a week, is simply forgotten. But if its last recommendation saw data within six
	// days, the tables should still have that usage.
	hadUsage := time.Since(latest.GetDataTime().AsTime()) < forgetAfter-24*time.Hour || model.HasReason(latest, reason.RowsMissing)
	// h.Changes has the sizes that the service has had.
	return h == nil || len(h.Changes) == 0 || (h.Exists() && len(h.Usage) == 0 && hadUsage)
}

// isFleetLost reports whether more than half of an evenly spaced sample of the fleet has vanished, now or within the last lossTime. When it
// finds such a loss, it enqueues all services, so that their pending changes are withdrawn soon.
func (w *Worker) isFleetLost(ctx context.Context) (bool, error) {
	if lost := w.lost.Load(); lost != nil && time.Since(*lost) < lossTime {
		return true, nil
	}
	sample, names := map[string]*tidemarkv1.Recommendation{}, w.State.Names()
	for i := 0; i < len(names); i += 1 + len(names)/fleetSample {
		if latest := w.published(names[i]); latest != nil {
			sample[names[i]] = latest
		}
	}
	failures := map[string]error{}
	histories, err := readEach(ctx, w.readNow, slices.Collect(maps.Keys(sample)), failures)
	vanished := 0
	for service, latest := range sample {
		if failures[service] == nil && hasVanished(latest, histories[service]) {
			vanished++
		}
	}
	if err != nil || 2*vanished <= len(sample)-len(failures) {
		return false, err
	}
	w.lost.Store(new(time.Now()))
	w.Enqueue(queue.Periodic, names...)
	return true, nil
}
