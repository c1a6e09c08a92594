package main

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/timestamppb"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

func secondOfHistory(seconds int64) *timestamppb.Timestamp {
	return timestamppb.New(time.Unix(1e9+seconds, 0))
}

func withMemory(mebibytes int64) *tidemarkv1.Size {
	return &tidemarkv1.Size{CpuMillis: 100, MemoryBytes: mebibytes << 20, Replicas: 1}
}

func TestResizeGetsNoCauseFromItsFuture(t *testing.T) {
	asks := func(second, from, to int64, message string) *tidemarkv1.PastRecommendation {
		return &tidemarkv1.PastRecommendation{
			ChangeTime: secondOfHistory(second), Current: withMemory(from), Target: withMemory(to),
			Reasons: []*tidemarkv1.Reason{{Code: "PINNED", Message: message}},
		}
	}
	history := &tidemarkv1.GetHistoryResponse{
		StartTime:       secondOfHistory(0),
		Sizes:           []*tidemarkv1.SizePoint{{ChangeTime: secondOfHistory(0), Size: withMemory(512)}, {ChangeTime: secondOfHistory(100), Size: withMemory(160)}},
		Recommendations: []*tidemarkv1.PastRecommendation{asks(95, 512, 160, "the cause"), asks(190, 512, 192, "a later one")},
	}
	events := resizeEvents(history)
	require.Contains(t, events[len(events)-1].what, "the cause")

	history.Recommendations = []*tidemarkv1.PastRecommendation{asks(130, 512, 160, "the cause")}
	events = resizeEvents(history)
	require.Contains(t, events[len(events)-1].what, "the cause", "the clock of the source is slow")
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
