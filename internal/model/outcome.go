package model

import tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"

// IsRejection reports whether a change was refused or has failed.
func IsRejection(outcome tidemarkv1.ScalingOutcome) bool {
	return outcome == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_REFUSED || outcome == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_FAILED
}
