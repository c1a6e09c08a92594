package ingest_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/sources/ingest"
)

func TestMain(m *testing.M) { clickhousetest.Main(m) }

func TestLargeWritesArriveWholeAndRejectionsNameTheirItem(t *testing.T) {
	stack := stacktest.Start(t, server.Config{})
	client := ingest.Client{Server: stack.Client}
	var sizes []*tidemarkv1.Allocation
	for i := range 1200 {
		sizes = append(sizes, &tidemarkv1.Allocation{Service: fmt.Sprint("prod/db-", i), Size: &tidemarkv1.Size{MemoryBytes: 1 << 30, Replicas: 1}})
		if i < 100 { // together more than a call may carry
			sizes[i].Labels = map[string]string{"note": strings.Repeat("x", 60_000)}
		}
	}
	sizes[1100].Size.MemoryBytes = 512
	rejections, err := client.WriteSizes(t.Context(), sizes)
	require.NoError(t, err)
	require.Len(t, rejections, 1)
	require.Equal(t, 1100, rejections[0].Index)
	require.ErrorContains(t, rejections.Warning("sizes"), `the server rejects sizes of "prod/db-1100": size.memory_bytes is 512`)
	listed := 0
	require.NoError(t, client.ListSizes(t.Context(), time.Time{}, func(page []*tidemarkv1.Allocation) { listed += len(page) }))
	require.Equal(t, 1199, listed)

	samples := slices.Repeat([]model.Sample{{Service: "prod/db-0", Metric: model.MetricCPU, Time: time.Now(), Value: 1}}, ingest.SamplesPerCall+2)
	samples[len(samples)-1].Value = -1
	rejections, err = client.WriteSamples(t.Context(), samples)
	require.NoError(t, err)
	require.Len(t, rejections, 1)
	require.Equal(t, len(samples)-1, rejections[0].Index)
	var stored uint64
	require.NoError(t, stack.ClickHouse.Open(t).QueryRow(t.Context(), "SELECT count() FROM prometheus_metrics").Scan(&stored))
	require.EqualValues(t, len(samples)-1, stored)
}

// A JVM with a limit of 2 cores uses 300m, and is throttled only while it starts, once a day.
func TestThrottlingAtTheStartRaisesNoCPU(t *testing.T) {
	stack := stacktest.Start(t, server.Config{})
	client, now := ingest.Client{Server: stack.Client}, time.Now().Truncate(recommender.SlotLength)
	var slots []recommender.Slot
	for age := recommender.Window; age > 0; age -= recommender.SlotLength {
		slot := recommender.Slot{
			Start: now.Add(-age).Unix(), CPUMillis: 300, CPUTotalMillis: 300, CPUReplicas: 1, MemoryBytes: 1 << 30, MemoryReplicas: 1, ThrottlingKnown: true,
		}
		if age%(24*time.Hour) == time.Hour {
			slot.Starting, slot.ThrottledSeconds, slot.CPUPeakMillis = true, 120, 2000
		}
		slots = append(slots, slot)
	}
	_, err := client.WriteUsage(t.Context(), map[string][]recommender.Slot{"prod/through-server": slots})
	require.NoError(t, err)
	require.NoError(t, stack.DB.SaveUsage(t.Context(), map[string][]recommender.Slot{"prod/direct": slots}))

	targets := map[string]int32{}
	for _, service := range []string{"prod/through-server", "prod/direct"} {
		require.NoError(t, stack.DB.SaveSizes(t.Context(), []model.Service{{
			Name: service, Time: now.Add(-2 * recommender.Window),
			Size: size.Size{CPUMillis: 2000, MemoryBytes: 2 << 30, Replicas: 1}, Limits: size.Limits{Known: true, CPUMillis: 2000, MemoryBytes: 2 << 30},
		}}))
		response, err := stack.Client.Evaluate(t.Context(), &tidemarkv1.EvaluateRequest{Service: service})
		require.NoError(t, err)
		targets[service] = response.GetRecommendation().GetTarget().GetCpuMillis()
	}
	require.Equal(t, map[string]int32{"prod/through-server": 1000, "prod/direct": 1000}, targets)
}
