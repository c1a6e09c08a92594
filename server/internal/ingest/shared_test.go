package ingest_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

func TestKillJustAfterAScaleDownIsAnsweredWithTheSizeThatWaits(t *testing.T) {
	testenv.Slow(t)
	s := start(t)
	var applied []*tidemarkv1.Allocation
	for i := range 8 {
		service := fmt.Sprint("prod/db-", i)
		s.addIdle(service)
		r := s.evaluate(service)
		require.True(t, model.ScalesDown(r), r)
		s.write(&tidemarkv1.Allocation{Service: service, Source: "source eu", Size: r.GetCurrent(), Limits: r.GetCurrentLimits()})
		applied = append(applied, &tidemarkv1.Allocation{Service: service, Source: "source eu", Size: r.GetTarget(), Limits: r.GetTargetLimits()})
	}
	for _, a := range applied {
		stored := make(chan error, 1)
		go func() {
			_, err := s.Client.WriteSizes(t.Context(), &tidemarkv1.WriteSizesRequest{Allocations: []*tidemarkv1.Allocation{a}})
			stored <- err
		}()
		select {
		case err := <-stored: // The first few do not wait.
			require.NoError(t, err)
			continue
		case <-time.After(2 * time.Second):
		}
		limit := a.GetLimits().GetMemoryBytes()
		require.Empty(t, s.send(&tidemarkv1.Sample{Service: a.GetService(), Metric: model.MetricMemoryKill, Value: float64(limit)}))
		r := s.evaluate(a.GetService())
		require.Equal(t, limit, r.GetCurrentLimits().GetMemoryBytes())
		require.Equal(t, int64(4096*mib), r.GetTargetLimits().GetMemoryBytes(), "the scale-down is undone: %v", r)
		require.NoError(t, <-stored)
		return
	}
	t.Fatal("no size has waited for others")
}

func TestRaiseByHandWithdrawsAScaleDownWithoutWaitingForABatch(t *testing.T) {
	s := start(t)
	s.addIdle("prod/db")
	require.True(t, model.ScalesDown(s.evaluate("prod/db")))
	s.write(&tidemarkv1.Allocation{Service: "prod/db", Size: &tidemarkv1.Size{CpuMillis: 2000, MemoryBytes: 9216 * mib, Replicas: 1}})
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		response, err := s.Client.GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{Service: "prod/db"})
		require.NoError(c, err)
		require.Equal(c, int64(9216*mib), response.GetRecommendation().GetTarget().GetMemoryBytes())
		require.Contains(c, response.GetRecommendation().GetTriggers(), tidemarkv1.Trigger_TRIGGER_MANUAL)
	}, patience, tick)
}
