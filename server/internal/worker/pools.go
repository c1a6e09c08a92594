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

// The pods of a DaemonSet may need different sizes in different node pools. Such a DaemonSet is split: it has one service for each node
// pool, named "service@pool", and one service for all its pods, the whole.

// addWholes adds to the history of each node pool what it inherits from the history of the whole.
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
	// Read a whole again even if it is in this batch, because the batch's histories are changed and recycled while it is evaluated.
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

// holdSizedElsewhere makes sure that only one service sizes each pod of a split DaemonSet. That is the service of the pod's pool, or the
// whole if the agent can give all pods only one size. The other service is held, but its recommendation still counts for exports and
// reports.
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
