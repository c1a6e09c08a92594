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

// saveGroups stores the sizes of groups in a report, and has the next step planned.
func (r *Recommendations) saveGroups(ctx context.Context, request *tidemarkv1.ReportScalingRequest, latest *tidemarkv1.Recommendation) error {
	var rows []storage.Service
	for name, has := range request.GetGroups() {
		i := slices.IndexFunc(latest.GetGroups(), func(g *tidemarkv1.Group) bool { return g.GetName() == name })
		if i < 0 && has.GetReplicas() == 0 { // its template has left the policy, and a source has seen it go
			continue
		}
		if i < 0 {
			return FieldError("groups", fmt.Sprintf("%s has no group %.80q: write a name from its recommendation", latest.GetService(), name))
		}
		if err := ingest.CheckSize(has, nil); err != nil {
			return FieldError("groups", name+": "+err.Error())
		}
		group := latest.GetGroups()[i]
		row := storage.Service{Name: group.GetService(), Labels: map[string]string{labelname.Group: name}}
		if has.GetReplicas() > 0 {
			row.Size = ingest.FillSize(model.SizeFromAPI(has), ingest.FillSize(model.SizeFromAPI(group.GetTarget()), model.SizeFromAPI(group.GetCurrent())))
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
