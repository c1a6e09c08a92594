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

// A service is one container of a workload, and has one size. But the pods of a DaemonSet may need different sizes in different node pools.
// Such a DaemonSet is split: it has one service for each node pool, such as "shop/logs@batch", and one service for all its pods,
// "shop/logs", which is called the whole.

// addWholes completes the history of each node pool with that of its whole: the sizes, the usage and the OOM kills from before the pool had
// its own. A new pool thus starts with a size that is safe for all pods.
func (w *Worker) addWholes(ctx context.Context, histories map[string]*storage.History) error {
	var pools, names []string
	for service, h := range histories {
		if model.IsPool(h.Labels) && len(h.Changes) > 0 { // Inherit needs a history with at least one size.
			pools, names = append(pools, service), append(names, model.WithoutPool(service))
		}
	}
	if len(pools) == 0 {
		return nil
	}
	// The worker evaluates services in batches, and histories has those of one batch. A whole may be among them, but is read again. Its own
	// evaluation edits its history, and the memory of that history is reused afterwards, so the pools must not share it.
	slices.Sort(names)
	wholes, err := w.readNow(ctx, slices.Compact(names))
	if err != nil {
		return err
	}
	// A policy may look at memory peaks from further back than the usual 8 days.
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

// holdSizedElsewhere makes sure that only one service sizes each pod of a split DaemonSet. Each such pod belongs to two services: that of
// its pool, and the whole. Which one counts depends on the agent, the program that resizes the pods. If the agent can size each pool, the
// pools count. If it can only give all pods the same size, the whole counts.
//
// The changes of the other service are held back, but its recommended size still counts for exports and reports.
func (w *Worker) holdSizedElsewhere(s subject, d *recommender.Decision) {
	isPool, isWhole := model.IsPool(s.labels), model.IsSplit(s.labels)
	if w.Agents == nil || (!isPool && !isWhole) {
		return
	}
	why := recommender.Reason{Code: reason.SizedElsewhere}
	switch byPool, asWhole := w.Agents.SizesPools(&tidemarkv1.Recommendation{Service: s.name, Workload: s.workload, Labels: s.labels}); {
	case isWhole && byPool:
		why.Message = "each node pool has a size of its own"
	case isPool && asWhole:
		why.Message = "its agent gives all node pools one size, that of " + model.WithoutPool(s.name)
	default: // This is the service that counts. Or no agent covers the DaemonSet, so that byPool and asWhole are both false.
		return
	}
	d.Hold(why)
	addReason(d, why)
}
