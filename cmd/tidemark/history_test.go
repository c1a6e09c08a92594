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

func withCPU(millis int32) *tidemarkv1.Size {
	return &tidemarkv1.Size{CpuMillis: millis, MemoryBytes: 1 << 30, Replicas: 1}
}

func TestResizeHasTheCauseThatWasStoredWithIt(t *testing.T) {
	asks := func(revision int64, message string) *tidemarkv1.PastRecommendation {
		return &tidemarkv1.PastRecommendation{Revision: revision, Reasons: []*tidemarkv1.Reason{
			{Code: "PAGE_CACHE", Message: "about memory"}, {Code: "EVICTED", Message: "a hold"}, {Code: "NEEDS_LESS_CPU", Message: message},
		}}
	}
	lowered := &tidemarkv1.SizePoint{
		ChangeTime: secondOfHistory(100), Size: withCPU(1000), Revision: 1,
		Changes: []*tidemarkv1.ResourceChange{{Resource: "cpu", Author: tidemarkv1.Author_AUTHOR_TIDEMARK, Cause: "NEEDS_LESS_CPU"}},
	}
	history := &tidemarkv1.GetHistoryResponse{
		Sizes:           []*tidemarkv1.SizePoint{{ChangeTime: secondOfHistory(0), Size: withCPU(4000)}, lowered},
		Recommendations: []*tidemarkv1.PastRecommendation{asks(1, "it is idle"), asks(2, "a later one")},
	}
	require.Equal(t, "CPU from 4 cores to 1 core: it is idle", resizeEvents(history)[0].what)

	history.Recommendations = history.GetRecommendations()[1:]
	require.Equal(t, "CPU from 4 cores to 1 core: NEEDS_LESS_CPU", resizeEvents(history)[0].what, "its recommendation is no longer stored")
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
