package worker

import (
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/apiconv"
	"github.com/tidemark-project/tidemark/internal/clickhouse"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server/queue"
)

var (
	states = map[recommender.State]tidemarkv1.RecommendationState{
		recommender.StateOK:      tidemarkv1.RecommendationState_RECOMMENDATION_STATE_OK,
		recommender.StateHeld:    tidemarkv1.RecommendationState_RECOMMENDATION_STATE_HELD,
		recommender.StateNoData:  tidemarkv1.RecommendationState_RECOMMENDATION_STATE_NO_DATA,
		recommender.StateLimited: tidemarkv1.RecommendationState_RECOMMENDATION_STATE_LIMITED,
	}
	disruptions = map[recommender.Disruption]tidemarkv1.Disruption{
		"":                            tidemarkv1.Disruption_DISRUPTION_ROLLING,
		recommender.DisruptionNone:    tidemarkv1.Disruption_DISRUPTION_NONE,
		recommender.DisruptionRolling: tidemarkv1.Disruption_DISRUPTION_ROLLING,
		recommender.DisruptionRestart: tidemarkv1.Disruption_DISRUPTION_RESTART,
	}
	apiTriggers = map[queue.Trigger]tidemarkv1.Trigger{
		queue.Periodic: tidemarkv1.Trigger_TRIGGER_PERIODIC,
		queue.Manual:   tidemarkv1.Trigger_TRIGGER_MANUAL,
		queue.Signal:   tidemarkv1.Trigger_TRIGGER_SIGNAL,
	}
)

func toAPI(service string, h *clickhouse.History, p *recommender.Policy, d *recommender.Decision) *tidemarkv1.Recommendation {
	r := &tidemarkv1.Recommendation{
		Service: service, Labels: h.Labels, Policy: p.Name, Disruption: disruptions[d.Disruption], State: states[d.State],
		Current: apiconv.SizeToAPI(d.Current), Need: apiconv.SizeToAPI(d.Need),
		Recommended: apiconv.SizeToAPI(d.Recommended), Target: apiconv.SizeToAPI(d.Target),
		Workload: h.Workload, CurrentLimits: apiconv.LimitsToAPI(d.CurrentLimits), TargetLimits: apiconv.LimitsToAPI(d.TargetLimits),
		EvaluateTime: timestamppb.New(h.Now),
	}
	if !d.DataTime.IsZero() {
		r.DataTime = timestamppb.New(d.DataTime)
	}
	for _, reason := range d.Reasons {
		r.Reasons = append(r.Reasons, &tidemarkv1.Reason{Code: reason.Code, Message: reason.Message})
	}
	return r
}

func stepsToAPI(steps []recommender.Step) []*tidemarkv1.Step {
	converted := make([]*tidemarkv1.Step, 0, len(steps))
	for _, step := range steps {
		values := make([]*tidemarkv1.Value, 0, len(step.Values))
		for _, value := range step.Values {
			values = append(values, &tidemarkv1.Value{Name: value.Name, Value: value.Value})
		}
		converted = append(converted, &tidemarkv1.Step{Name: step.Name, Text: step.Text, Values: values})
	}
	return converted
}

// SizeFromAPI returns the size of a message of the API.
func SizeFromAPI(s *tidemarkv1.Size) size.Size {
	return apiconv.SizeFromAPI(s)
}

// TriggersToAPI returns the triggers as the API has them.
func TriggersToAPI(triggers []queue.Trigger) []tidemarkv1.Trigger {
	converted := make([]tidemarkv1.Trigger, 0, len(triggers))
	for _, trigger := range triggers {
		converted = append(converted, apiTriggers[trigger])
	}
	return converted
}
