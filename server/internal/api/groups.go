package api

import (
	"context"
	"fmt"
	"slices"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/server/internal/ingest"
	"github.com/tidemark-project/tidemark/server/internal/queue"
	"github.com/tidemark-project/tidemark/storage"
)

// saveGroups stores the sizes of groups that an agent reports, and enqueues the service so that its next group change is decided. A group
// is a further set of a service's replicas, with a size from a template in the policy. It is stored as a service of its own.
func (r *Recommendations) saveGroups(ctx context.Context, request *tidemarkv1.ReportScalingRequest, latest *tidemarkv1.Recommendation) error {
	var rows []storage.Service
	for name, reported := range request.GetGroups() {
		i := slices.IndexFunc(latest.GetGroups(), func(g *tidemarkv1.Group) bool { return g.GetName() == name })
		// The group's template was removed from the policy, and a source has already reported that the group is gone.
		if i < 0 && reported.GetReplicas() == 0 {
			continue
		}
		if i < 0 {
			return FieldError("groups", fmt.Sprintf("%s has no group %.80q: write a name from its recommendation", latest.GetService(), name))
		}
		if err := ingest.CheckSize(reported, nil); err != nil {
			return FieldError("groups", name+": "+err.Error())
		}
		group := latest.GetGroups()[i]
		row := storage.Service{Name: group.GetService(), Labels: map[string]string{labelname.Group: name}}
		if reported.GetReplicas() > 0 {
			// An amount that the agent has left out is taken from the group's target, or else from its current size. Without replicas, the
			// size stays zero, which stores the group as deleted.
			expected := ingest.FillSize(model.SizeFromAPI(group.GetTarget()), model.SizeFromAPI(group.GetCurrent()))
			row.Size = ingest.FillSize(model.SizeFromAPI(reported), expected)
		}
		rows = append(rows, row)
	}
	if len(rows) == 0 {
		return nil
	}
	save := r.SaveGroup
	if save == nil {
		save = func(ctx context.Context, row storage.Service) error { return r.SaveSizes(ctx, []storage.Service{row}) }
	}
	for _, row := range rows {
		if err := save(ctx, row); err != nil {
			return err
		}
	}
	_, _, err := r.Queue.Enqueue(request.GetService(), queue.Periodic)
	return err
}
