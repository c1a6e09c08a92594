package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server/servertest"
)

func TestAlertCausesAnEvaluation(t *testing.T) {
	tidemark := servertest.Listen(t)
	tidemark.AddService(t, "prod/orders", nil)
	tidemark.Kill("prod/orders") // which the server learns from the next evaluation
	alerts := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `[{"labels": {"alertname": "Watchdog"}}, {"labels": {"namespace": "prod", "service": "orders"}}]`)
	}))
	t.Cleanup(alerts.Close)
	os.Args = []string{"source", "--alertmanager", alerts.URL, "--server", tidemark.Target}
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		main()
	}()

	require.Eventually(t, func() bool {
		response, err := tidemarkv1.NewRecommendationServiceClient(tidemark.Conn).GetRecommendation(t.Context(),
			&tidemarkv1.GetRecommendationRequest{Service: "prod/orders"})
		require.NoError(t, err)
		return response.GetRecommendation().GetTarget().GetMemoryBytes() > response.GetRecommendation().GetCurrent().GetMemoryBytes()
	}, time.Minute, 10*time.Millisecond)
	require.NoError(t, syscall.Kill(os.Getpid(), syscall.SIGINT))
	select {
	case <-stopped:
	case <-time.After(time.Minute):
		t.Fatal("it does not stop")
	}
}
