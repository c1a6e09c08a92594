package server_test

import (
	"log/slog"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/server/internal/api"
	"github.com/tidemark-project/tidemark/server/internal/state"
	"github.com/tidemark-project/tidemark/server/servertest"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

func TestFleetShowsWhatTheLatestEvaluationSaw(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := servertest.Start(t)
		fleet := tidemarkv1.NewFleetServiceClient(s.Conn)
		row := func() *tidemarkv1.ServiceSummary {
			response, err := fleet.SearchServices(t.Context(), &tidemarkv1.SearchServicesRequest{})
			require.NoError(t, err)
			return response.GetServices()[0]
		}
		s.AddService(t, "prod/db", nil)
		revision := row().GetRecommendation().GetRevision()
		s.SetUsage("prod/db", 1999, 4<<30)
		require.Equal(t, revision, s.Evaluate(t, "prod/db").GetRevision())
		savings, err := recommendations(s).GetSavings(t.Context(), &tidemarkv1.GetSavingsRequest{})
		require.NoError(t, err)
		require.Equal(t, savings.GetServices()[0].GetPeak().String(), row().GetPeak().String())

		s.Kill("prod/db")
		s.Evaluate(t, "prod/db")
		s.Fail(clickhouse.ErrUnavailable)
		require.Equal(t, tidemarkv1.Attention_ATTENTION_OUT_OF_MEMORY, row().GetAttention())
		require.WithinDuration(t, time.Now(), row().GetOutOfMemoryTime().AsTime(), time.Minute)
		tenants, err := fleet.ListTenants(t.Context(), &tidemarkv1.ListTenantsRequest{})
		require.NoError(t, err)
		require.InDelta(t, 2*1.999, tenants.GetFleet().GetUsed().GetCpuCores(), 1e-9)
		require.Empty(t, tenants.GetCurrency())
		s.Fail(nil)
	})
}

func TestPendingServiceSavesNothing(t *testing.T) {
	calls := &api.Recommendations{State: state.New(nil), History: servertest.NewTables()}
	calls.State.Add([]model.Service{{Name: "prod/db", Size: size.Size{CPUMillis: 2000, MemoryBytes: 1 << 30, Replicas: 3}}})
	response, err := calls.GetSavings(t.Context(), &tidemarkv1.GetSavingsRequest{})
	require.NoError(t, err)
	require.InDelta(t, 6, response.GetTotal().GetRecommended().GetCpuCores(), 1e-9)
	require.Zero(t, response.GetPastPeriod().AsDuration())
}

func TestInvalidPricesAreRefused(t *testing.T) {
	for want, config := range map[string]server.Config{
		"--cpu-price -1": {CPUPrice: -1}, "--cpu-price +Inf": {CPUPrice: math.Inf(1)},
		"--memory-price NaN": {MemoryPrice: math.NaN()}, `--currency "€"`: {Currency: "€"},
	} {
		config.Listen = "localhost:0"
		_, err := server.New(config, servertest.NewTables(), slog.New(slog.DiscardHandler))
		require.ErrorContains(t, err, want)
	}
}
