package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/reason"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

func TestServiceWhoseReplicasAreDownIsNotShownAsOK(t *testing.T) {
	const refused = tidemarkv1.ScalingOutcome_SCALING_OUTCOME_REFUSED
	for name, test := range map[string]struct {
		code   string
		target int64
		report *tidemarkv1.ScalingReport
		want   string
	}{
		"rescued":              {reason.KilledForMemory, 2, nil, "OK"},
		"a refused scale-down": {reason.NeedsLessMemory, 1, &tidemarkv1.ScalingReport{Outcome: refused}, "OK"},
		"a refused rescue":     {reason.KilledForMemory, 3, &tidemarkv1.ScalingReport{Outcome: refused}, "DEGRADED"},
		"a crash loop":         {reason.CrashLoop, 3, nil, "DEGRADED"},
		"a missing pod":        {"", 2, &tidemarkv1.ScalingReport{Outcome: refused, FollowUp: true}, "DEGRADED"},
		"a job that is killed": {reason.KilledForMemory, 3, &tidemarkv1.ScalingReport{Overruled: true}, "DEGRADED"},
	} {
		require.Equal(t, test.want, formatState(&tidemarkv1.Recommendation{
			State: tidemarkv1.RecommendationState_RECOMMENDATION_STATE_OK, Reasons: []*tidemarkv1.Reason{{Code: test.code}}, ScalingReport: test.report,
			Current: &tidemarkv1.Size{MemoryBytes: 2 << 30}, Target: &tidemarkv1.Size{MemoryBytes: test.target << 30},
			Adjustments: []*tidemarkv1.Adjustment{{Resource: "memory", Cause: test.code, Urgent: reason.IsOutOfMemory(test.code)}},
		}), name)
	}
}
