package server_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/server/servertest"
)

func TestObservedKillChangesNoTargetUntilItIsEnforced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		config := server.Config{Policy: filepath.Join(t.TempDir(), "policy.yaml")}
		require.NoError(t, os.WriteFile(config.Policy, []byte("defaults: {mode: up-only, signals: {kill: observe-only}}"), 0o600))
		s := servertest.StartOn(t, servertest.NewTables(), config)
		s.AddService(t, "prod/orders", nil)
		s.Kill("prod/orders")
		latest := func() *tidemarkv1.Recommendation {
			time.Sleep(time.Minute)
			response, err := recommendations(s).GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{Service: "prod/orders"})
			require.NoError(t, err)
			return response.GetRecommendation()
		}
		requireObserved := func() {
			r := latest()
			require.EqualValues(t, 8<<30, r.GetTarget().GetMemoryBytes())
			last := r.GetReasons()[len(r.GetReasons())-1]
			require.Equal(t, "SIGNAL_OBSERVED", last.GetCode())
			require.Equal(t, "the policy only observes OOM kills; otherwise the target would be 4 CPU, 9856Mi, 2 replicas", last.GetMessage())
		}
		for _, trigger := range []tidemarkv1.Trigger{tidemarkv1.Trigger_TRIGGER_SIGNAL, tidemarkv1.Trigger_TRIGGER_PERIODIC} {
			_, err := recommendations(s).Enqueue(t.Context(), &tidemarkv1.EnqueueRequest{Service: "prod/orders", Trigger: trigger})
			require.NoError(t, err)
			requireObserved()
		}
		s.Stop(t)
		s = servertest.StartOn(t, s.Tables, config) // sweeps
		requireObserved()

		require.NoError(t, os.WriteFile(config.Policy, []byte("defaults: {mode: up-only}"), 0o600))
		require.EqualValues(t, 9856<<20, latest().GetTarget().GetMemoryBytes())
	})
}
