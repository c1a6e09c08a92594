package clickhouse

import (
	"maps"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
)

var origins = map[tidemarkv1.SizeOrigin]recommender.Origin{
	tidemarkv1.SizeOrigin_SIZE_ORIGIN_OWNER:    recommender.OriginOwner,
	tidemarkv1.SizeOrigin_SIZE_ORIGIN_TEMPLATE: recommender.OriginTemplate,
}

// ServiceFromAPI returns the row for an allocation. Texts are cut as a read cuts them, so that it can be compared with a stored row.
func ServiceFromAPI(a *tidemarkv1.Allocation) Service {
	service := Service{
		Name: a.GetService(), Size: model.SizeFromAPI(a.GetSize()), Limits: model.LimitsFromAPI(a.GetLimits()),
		Labels: UsableLabels(maps.Clone(a.GetLabels())), Workload: a.GetWorkload(), Origin: origins[a.GetOrigin()], Source: a.GetSource(),
		Conflict: validText(a.GetConflict(), maxProblemLength), Asleep: a.GetAsleep(),
	}
	if a.GetChangeTime() != nil {
		service.Time = a.GetChangeTime().AsTime()
	}
	return service
}

// ServiceToAPI returns the allocation for a row.
func ServiceToAPI(s Service) *tidemarkv1.Allocation {
	allocation := &tidemarkv1.Allocation{
		Service: s.Name, Size: model.SizeToAPI(s.Size), Limits: model.LimitsToAPI(s.Limits),
		Labels: s.Labels, Workload: s.Workload, Source: s.Source, Conflict: s.Conflict, Asleep: s.Asleep,
	}
	if !s.Time.IsZero() {
		allocation.ChangeTime = timestamppb.New(s.Time)
	}
	for converted, origin := range origins {
		if origin == s.Origin {
			allocation.Origin = converted
		}
	}
	return allocation
}
