package sentence

import (
	"strings"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// ShownStates are the words that ShownState returns.
var ShownStates = []string{
	"PENDING", "OK", "HELD", "NO_DATA", "LIMITED", "FAILED",
	"DEGRADED", "LEARNING", "OBSERVING", "OFF", "UPONLY", "WAITING", "BLOCKED", "RESIZING", "SIZED",
}

// ShownState returns the state of a recommendation as tables print it. In the API, OK only says that the target is right, but people read
// it as "all is well". HELD is also a cool-down or a mode there, but people read it as a hold.
func ShownState(r *tidemarkv1.Recommendation) string {
	switch state := r.GetState(); {
	case state == tidemarkv1.RecommendationState_RECOMMENDATION_STATE_OK && model.IsDegraded(r):
		return "DEGRADED"
	case state == tidemarkv1.RecommendationState_RECOMMENDATION_STATE_HELD && r.GetSummary() != nil:
		return strings.ToUpper(r.GetSummary().GetState())
	default:
		return strings.TrimPrefix(state.String(), "RECOMMENDATION_STATE_")
	}
}
