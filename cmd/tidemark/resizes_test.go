package main

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/timestamppb"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

func TestHistorySaysWhoNeededTheCPUOrWhereToFindThat(t *testing.T) {
	const needs = "the pod db-0 needs the room"
	now := time.Now()
	for delay, want := range map[time.Duration]string{time.Second: needs, time.Hour: "Event GaveWay", -time.Minute: "Event GaveWay"} {
		events := resizeEvents(&tidemarkv1.GetHistoryResponse{
			Sizes: []*tidemarkv1.SizePoint{{Size: &tidemarkv1.Size{CpuMillis: 2000, Replicas: 1}}, {
				Size: &tidemarkv1.Size{CpuMillis: 1000, Replicas: 1}, ChangeTime: timestamppb.New(now), Sentence: "Lowered CPU.",
				Changes: []*tidemarkv1.ResourceChange{{Resource: "cpu", Cause: reason.CPUGivenBack}},
			}},
			Reports: []*tidemarkv1.ScalingReport{{Constraint: "node a", Message: needs, ReportTime: timestamppb.New(now.Add(delay))}},
		})
		require.Len(t, events, 1)
		require.Contains(t, events[0].what, want)
	}
}
