package worker

import (
	"context"
	"slices"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/storage"
)

// addWholes gives each node pool of a DaemonSet what it inherits from the service for all pods.
func (w *Worker) addWholes(ctx context.Context, histories map[string]*storage.History) error {
	var pools, names []string
	for service, h := range histories {
		if model.IsPool(h.Labels) && len(h.Changes) > 0 {
			pools, names = append(pools, service), append(names, model.WithoutPool(service))
		}
	}
	if len(pools) == 0 {
		return nil
	}
	// Those of the batch are read again, as its histories are changed and recycled while it is evaluated.
	slices.Sort(names)
	wholes, err := w.readNow(ctx, slices.Compact(names))
	if err != nil {
		return err
	}
	if err := w.addOlderUsage(ctx, wholes); err != nil {
		return err
	}
	for _, service := range pools {
		if whole := wholes[model.WithoutPool(service)]; whole != nil {
			histories[service].Inherit(whole)
		}
	}
	return nil
}

// holdSizedElsewhere leaves the pods of a split DaemonSet to one service each: to that of their pool, or to the whole if their agent can
// give them only one size. What the other recommends still counts for exports and reports.
func (w *Worker) holdSizedElsewhere(s subject, d *recommender.Decision) {
	isPool, isSplit := model.IsPool(s.labels), model.IsSplit(s.labels)
	if w.Agents == nil || (!isPool && !isSplit) {
		return
	}
	why := recommender.Reason{Code: reason.SizedElsewhere}
	switch byPool, asWhole := w.Agents.SizesPools(&tidemarkv1.Recommendation{Service: s.name, Workload: s.workload, Labels: s.labels}); {
	case isSplit && byPool:
		why.Message = "each node pool has a size of its own"
	case isPool && asWhole:
		why.Message = "its agent gives all node pools one size, that of " + model.WithoutPool(s.name)
	default:
		return
	}
	d.Hold(why)
	addReason(d, why)
}
