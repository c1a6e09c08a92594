package monitor_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"buf.build/go/protovalidate"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

func TestChangesAreReportedAtOnceAndTheEndToo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, reports := monitor.New("source test"), make(chan *tidemarkv1.Component)
		ctx, cancel := context.WithCancel(t.Context())
		go m.Run(ctx, func(_ context.Context, c *tidemarkv1.Component) error {
			reports <- c
			return nil
		}, slog.New(slog.DiscardHandler))
		begin := time.Now()
		require.Empty(t, (<-reports).GetProblems())

		m.SetProblem("pods", errors.New("pods are forbidden"))
		require.Equal(t, []string{"pods are forbidden"}, (<-reports).GetProblems())
		require.Equal(t, time.Second, time.Since(begin))
		<-reports
		require.Equal(t, 31*time.Second, time.Since(begin), "the heartbeat")

		cancel()
		require.True(t, (<-reports).GetStopped())
	})
}

func TestAnyProblemsFitIntoAReport(t *testing.T) {
	m := monitor.New(strings.Repeat("ä", 300))
	for i := range 100 {
		m.SetProblem(fmt.Sprint(i), fmt.Errorf("%d \xff%s", i, strings.Repeat("ä", 2000)))
	}
	require.NoError(t, protovalidate.Validate(m.State()))
	require.Contains(t, m.State().GetProblems(), "and 81 more")
}

func TestProbesAndMetrics(t *testing.T) {
	m := monitor.New("source test")
	serve := m.Handler().ServeHTTP
	m.SetProblem("pods", errors.New("pods are forbidden"))
	require.HTTPSuccess(t, serve, http.MethodGet, "/healthz", nil)
	require.HTTPError(t, serve, http.MethodGet, "/readyz", nil)
	require.HTTPBodyContains(t, serve, http.MethodGet, "/metrics", nil, "tidemark_component_problems 1")
	m.SetReady()
	require.HTTPSuccess(t, serve, http.MethodGet, "/readyz", nil)
}
