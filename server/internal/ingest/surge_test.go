package ingest_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server"
)

func TestSurgeIsAnsweredAndGivenBackAfterARestart(t *testing.T) {
	config := server.Config{Policy: filepath.Join(t.TempDir(), "policy.yaml"), Brake: 0.05}
	setWindow := func(window string) {
		policy := "defaults: {mode: {memory: off}, min: {cpu: 2}, startup_boost: {factor: 3}, surge_window: " + window + "}"
		require.NoError(t, os.WriteFile(config.Policy, []byte(policy), 0o600))
	}
	setWindow("1h")
	s := stack{stacktest.Start(t, config), t}
	await := func(current, target int32) (r *tidemarkv1.Recommendation) {
		t.Helper()
		require.EventuallyWithT(t, func(c *assert.CollectT) {
			response, err := s.Client.GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{Service: "prod/db"})
			require.NoError(c, err)
			r = response.GetRecommendation()
			require.Equal(c, []int32{current, target}, []int32{r.GetCurrent().GetCpuMillis(), r.GetTarget().GetCpuMillis()}, r)
		}, patience, tick)
		require.EqualValues(t, 2000, model.Lasting(r).GetTarget().GetCpuMillis())
		require.InDelta(t, 3, r.GetStartupBoost().GetFactor(), 0)
		return r
	}
	resize := func(millis int32, age time.Duration) {
		s.write(&tidemarkv1.Allocation{
			Service: "prod/db", ChangeTime: ago(age),
			Size: &tidemarkv1.Size{CpuMillis: millis, MemoryBytes: 4096 * mib, Replicas: 1}, Limits: &tidemarkv1.Limits{CpuMillis: millis, MemoryBytes: 4096 * mib},
		})
	}
	s.addIdle("prod/db")
	s.evaluate("prod/db")
	// The source's clock is three minutes slow, and the node has room for only a part.
	require.Empty(t, s.send(&tidemarkv1.Sample{Service: "prod/db", Metric: model.MetricCPUThrottled, Value: 2, SampleTime: ago(3 * time.Minute)}))
	require.True(t, model.IsSurge(await(2000, 4000)))
	resize(3300, 3*time.Minute)
	before := await(3300, 4000)
	s.Restart(t)
	require.True(t, proto.Equal(before.GetLastingCpu(), s.evaluate("prod/db").GetLastingCpu()))

	setWindow("1m")
	s.Restart(t)
	require.True(t, model.HasReason(await(3300, 2000), "CPU_GIVEN_BACK"))
	resize(2000, 0)
	after := await(2000, 2000)
	require.Nil(t, after.GetLastingCpu())
	require.Nil(t, after.GetBrakeEndTime())
	lowered, err := s.DB.LoweredSince(t.Context(), time.Now().Add(-time.Hour))
	require.NoError(t, err)
	require.Empty(t, lowered)

	history, err := tidemarkv1.NewHistoryServiceClient(s.Dial(t)).GetHistory(t.Context(), &tidemarkv1.GetHistoryRequest{Service: "prod/db"})
	require.NoError(t, err)
	require.EqualValues(t, 2000, history.GetSignals()[0].GetCpuMillis())
	require.EqualValues(t, 2000, history.GetSizes()[1].GetLastingCpu().GetRequestMillis())
	require.Nil(t, history.GetSizes()[2].GetLastingCpu())
}

func TestTemporaryCPUOfPodsReachesOnlyWatchersThatResizeInPlace(t *testing.T) {
	s := start(t)
	for service, workload := range map[string]*tidemarkv1.Workload{"prod/pods": {Namespace: "prod", Kind: "Deployment", Name: "pods"}, "prod/vm": nil} {
		s.write(&tidemarkv1.Allocation{
			Service: service, Workload: workload, ChangeTime: ago(time.Hour),
			Size: &tidemarkv1.Size{CpuMillis: 1000, MemoryBytes: 1024 * mib, Replicas: 1}, Limits: &tidemarkv1.Limits{CpuMillis: 1000},
		})
		require.Empty(t, s.send(&tidemarkv1.Sample{Service: service, Metric: model.MetricCPUThrottled, Value: 1}))
		require.True(t, model.IsSurge(s.evaluate(service)))
	}
	for request, podsGet := range map[*tidemarkv1.WatchRecommendationsRequest]int32{
		{}: 1000, {AppliesTemporaryCpu: true}: 2000, {HeedsNeedsRestart: true}: 2000,
	} {
		targets := map[string]int32{}
		for event, err := range s.Client.WatchWith(t.Context(), request) {
			require.NoError(t, err)
			if event.Synced {
				break
			}
			targets[event.Recommendation.GetService()] = event.Recommendation.GetTargetLimits().GetCpuMillis()
		}
		require.Equal(t, map[string]int32{"prod/pods": podsGet, "prod/vm": 2000}, targets, request)
	}
}
