package main

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

func secondOfHistory(seconds int64) *timestamppb.Timestamp {
	return timestamppb.New(time.Unix(1e9+seconds, 0))
}

func TestMoveIsOneEntryAndSoIsARepeatedRefusal(t *testing.T) {
	report := func(outcome tidemarkv1.ScalingOutcome, message, moved string) *tidemarkv1.ScalingReport {
		return &tidemarkv1.ScalingReport{ReportTime: secondOfHistory(0), Outcome: outcome, Message: message, MovedReplica: moved}
	}
	full := report(tidemarkv1.ScalingOutcome_SCALING_OUTCOME_REFUSED, "the node is full", "")
	var lines []string
	for _, event := range reportEvents(&tidemarkv1.GetHistoryResponse{Reports: []*tidemarkv1.ScalingReport{
		full, full, report(tidemarkv1.ScalingOutcome_SCALING_OUTCOME_DEFERRED, "evicted the pod db-0", "db-0"), full,
		report(tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED, "", ""), full,
	}}) {
		lines = append(lines, event.what)
	}
	require.Equal(t, []string{"refused: the node is full", "evicted the pod db-0", "refused: the node is full"}, lines)
}

func TestRaiseOfOneReleaseIsAResizeAndNoRefusal(t *testing.T) {
	history := &tidemarkv1.GetHistoryResponse{
		ReleaseRaises: []*tidemarkv1.ReleaseRaise{{ChangeTime: secondOfHistory(0), Author: tidemarkv1.Author_AUTHOR_TIDEMARK, Sentence: "Raised it."}},
		Reports:       []*tidemarkv1.ScalingReport{{Outcome: tidemarkv1.ScalingOutcome_SCALING_OUTCOME_REFUSED, Constraint: model.EarlierRelease}},
	}
	require.Equal(t, []event{{secondOfHistory(0).AsTime(), "resize", "Tidemark", "Raised it."}}, resizeEvents(history))
	require.Empty(t, reportEvents(history))
}
