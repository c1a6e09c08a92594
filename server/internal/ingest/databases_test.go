package ingest_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
)

// writeWeek gives prod/db three replicas with 8 GiB, and a week in which they had so much resident memory and page cache.
func (s stack) writeWeek(residentMiB, cacheMiB int64) {
	begin := time.Now().Truncate(recommender.SlotLength).Add(-8 * 24 * time.Hour)
	allocation := database("eu", 8192, 8192)
	allocation.Size.Replicas, allocation.ChangeTime = 3, timestamppb.New(begin)
	s.write(allocation)
	request := &tidemarkv1.WriteUsageRequest{}
	for at := begin; time.Since(at) > recommender.SlotLength; at = at.Add(recommender.SlotLength) {
		request.Slots = append(request.Slots, &tidemarkv1.UsageSlot{
			Service: "prod/db", StartTime: timestamppb.New(at), CpuMillis: 80, CpuTotalMillis: 240, CpuReplicas: 3,
			MemoryBytes: residentMiB * mib, MemoryReplicas: 3, PageCacheBytes: new(cacheMiB * mib),
		})
	}
	response, err := s.Client.WriteUsage(s.t.Context(), request)
	require.NoError(s.t, err)
	require.Empty(s.t, response.GetRejections())
}

func (s stack) writeSamples(request *tidemarkv1.WriteSamplesRequest) *tidemarkv1.WriteSamplesResponse {
	response, err := s.Client.WriteSamples(s.t.Context(), request)
	require.NoError(s.t, err)
	require.Empty(s.t, response.GetRejections())
	return response
}

func TestCacheIsKeptAndThrashingRaisesIt(t *testing.T) {
	s := start(t)
	s.writeWeek(512, 7600)
	require.EqualValues(t, 8192*mib, s.evaluate("prod/db").GetRecommended().GetMemoryBytes())

	s.writeSamples(&tidemarkv1.WriteSamplesRequest{Samples: []*tidemarkv1.Sample{
		{Service: "prod/db", Replica: "db-0", Metric: model.MetricMemoryPressure, Value: 8192 * mib},
	}})
	require.Eventually(t, func() bool {
		response, err := s.Client.GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{Service: "prod/db"})
		return err == nil && response.GetRecommendation().GetTarget().GetMemoryBytes() == 12288*mib
	}, patience, tick)

	history, err := tidemarkv1.NewHistoryServiceClient(s.Dial(t)).GetHistory(t.Context(),
		&tidemarkv1.GetHistoryRequest{Service: "prod/db", Period: durationpb.New(24 * time.Hour)})
	require.NoError(t, err)
	require.EqualValues(t, 7600*mib, history.GetUsage()[1].GetPageCacheBytes())
	require.EqualValues(t, 512*mib, history.GetUsage()[1].GetMemoryBytes())
	require.Equal(t, model.MetricMemoryPressure, history.GetSignals()[0].GetMetric())
}

func TestRefusalWithinAFixedSettingIsNamedAndBadSettingsAreRejected(t *testing.T) {
	s := start(t)
	s.write(database("eu", 512, 512))
	response := s.writeSamples(&tidemarkv1.WriteSamplesRequest{
		Settings: []*tidemarkv1.MemorySetting{
			{Service: "prod/db", Engine: "Redis", Bytes: 100 * mib},
			{Service: "prod/db", Engine: "Redis", Name: "maxmemory", Bytes: 100 * mib, Mode: tidemarkv1.SettingMode_SETTING_MODE_FIXED},
			{Service: "prod/db", Engine: "Redis", Name: "maxmemory", Bytes: 100},
			{Service: "prod/db", Engine: "Redis", Name: "maxmemory", FloorBytes: -1},
		},
		Samples: []*tidemarkv1.Sample{{Service: "prod/db", Replica: "db-0", Metric: model.MetricMemoryRefusal, Value: 512 * mib}},
	})
	var rejected []string
	for _, rejection := range response.GetSettingRejections() {
		rejected = append(rejected, strings.Fields(rejection.GetMessage())[0])
	}
	require.Equal(t, []string{"engine", "bytes", "floor_bytes"}, rejected)
	require.EqualValues(t, 512*mib, s.evaluate("prod/db").GetTarget().GetMemoryBytes())
	require.Contains(t, s.problems(), "`maxmemory` is 100 MiB, so more memory would not help; raise it")

	history, err := tidemarkv1.NewHistoryServiceClient(s.Dial(t)).GetHistory(t.Context(), &tidemarkv1.GetHistoryRequest{Service: "prod/db"})
	require.NoError(t, err)
	require.Len(t, history.GetSettings(), 1)
	require.EqualValues(t, 100*mib, history.GetSettings()[0].GetBytes())
}

func TestSmallerHeapReachesOnlyWatchersThatRestart(t *testing.T) {
	s := start(t)
	s.writeWeek(512, 0)
	s.writeSamples(&tidemarkv1.WriteSamplesRequest{Settings: []*tidemarkv1.MemorySetting{{
		Service: "prod/db", Engine: "JVM", Name: "heap", Bytes: 4096 * mib, Mode: tidemarkv1.SettingMode_SETTING_MODE_FOLLOWS_LIMIT, ReadAtStart: true,
	}}})
	r := s.evaluate("prod/db")
	require.True(t, r.GetNeedsRestart(), r)
	require.Less(t, r.GetTarget().GetMemoryBytes(), int64(8192*mib))
	for heeds, want := range map[bool]int64{true: r.GetTarget().GetMemoryBytes(), false: 8192 * mib} {
		stream, err := s.Client.WatchRecommendations(t.Context(), &tidemarkv1.WatchRecommendationsRequest{HeedsNeedsRestart: heeds})
		require.NoError(t, err)
		var seen *tidemarkv1.Recommendation
		for seen == nil {
			event, err := stream.Recv()
			require.NoError(t, err)
			seen = event.GetRecommendation()
		}
		require.Equal(t, want, seen.GetTarget().GetMemoryBytes())
		require.Equal(t, want, seen.GetTargetLimits().GetMemoryBytes())
	}
}
