package ingest_test

import (
	"fmt"
	"testing"
	"time"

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
		require.True(t, model.IsRescue(r), r)
		require.NoError(t, <-stored)
		return
	}
	t.Fatal("no size has waited for others")
}
