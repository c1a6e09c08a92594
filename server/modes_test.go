package server_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/server/servertest"
)

func TestRecommendationHasItsModesAndTheKilledMemory(t *testing.T) {
	const (
		service  = "prod/orders"
		enforce  = tidemarkv1.Mode_MODE_ENFORCE
		upOnly   = tidemarkv1.Mode_MODE_UP_ONLY
		observes = tidemarkv1.Mode_MODE_OBSERVE_ONLY
		off      = tidemarkv1.Mode_MODE_OFF
	)
	for policy, want := range map[string]struct {
		cpu, memory tidemarkv1.Mode
		killed      int64
	}{
		`defaults: {mode: enforce}`:                       {enforce, enforce, 8 << 30},
		`defaults: {mode: up-only}`:                       {upOnly, upOnly, 8 << 30},
		`defaults: {mode: {cpu: enforce, memory: "off"}}`: {enforce, off, 8 << 30},
		`{hold: true, defaults: {mode: observe-only}}`:    {observes, observes, 8 << 30},
		`defaults: {signals: observe-only}`:               {enforce, enforce, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := startWithPolicy(t, policy)
			s.AddService(t, service, nil)
			before := s.Evaluate(t, service)
			require.Equal(t, want.cpu, before.GetModes().GetCpu(), policy)
			require.Equal(t, want.memory, before.GetModes().GetMemory(), policy)
			require.Zero(t, before.GetKilledMemoryBytes(), policy)

			s.Kill(service)
			require.Equal(t, want.killed, s.Evaluate(t, service).GetKilledMemoryBytes(), policy)
		})
	}
}

func TestRecommendationHasTheConfirmedKill(t *testing.T) {
	for label, want := range map[string]int64{"1073741824": 1 << 30, "-1": 0, "much": 0, "99999999999999999999": 0} {
		synctest.Test(t, func(t *testing.T) {
			s := startWithPolicy(t, `defaults: {mode: enforce}`)
			s.AddService(t, "prod/orders", map[string]string{labelname.ConfirmedKill: label})
			require.Equal(t, want, s.Evaluate(t, "prod/orders").GetConfirmedKillMemoryBytes(), label)
		})
	}
}

func TestStatusNamesServicesThatOnlyAnAutoscalerMayEvict(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startWithPolicy(t, `
policies:
  - {name: databases, services: db/*, disruption: none}
  - {name: observed, services: observed/*, disruption: none, mode: observe-only}`)
		evictors := map[string]string{"db/fixed": "", "db/other": labelname.ClusterAutoscaler, "web/a": labelname.Karpenter, "observed/a": labelname.Karpenter}
		for i := range 5 {
			evictors[fmt.Sprint("db/", i)] = labelname.Karpenter
		}
		for service, evictor := range evictors {
			s.AddService(t, service, map[string]string{labelname.EvictableBy: evictor})
			s.Evaluate(t, service)
		}
		status, err := tidemarkv1.NewQueueServiceClient(s.Conn).GetStatus(t.Context(), &tidemarkv1.GetStatusRequest{})
		require.NoError(t, err)
		warnings := strings.Join(status.GetWarnings(), "\n")
		require.Contains(t, warnings, "Karpenter may evict db/0, db/1, db/2 and 2 more despite")
		require.Contains(t, warnings, "the Cluster Autoscaler may evict db/other despite")
		require.NotContains(t, strings.Join(status.GetProblems(), "\n"), "may evict")
	})
}

func TestDefaultModeHoldsWithoutAPolicyAndThroughAReload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "policy.yaml")
		require.NoError(t, os.WriteFile(file, []byte("defaults: {mode: enforce}"), 0o600))
		for _, policy := range []string{"", file} {
			s := servertest.StartOn(t, servertest.NewTables(), server.Config{Policy: policy, DefaultMode: recommender.ModeObserveOnly})
			if policy != "" {
				require.NoError(t, os.WriteFile(file, []byte("policies: [{name: db, services: prod/db, mode: enforce}]"), 0o600))
				time.Sleep(5 * time.Second)
			}
			s.AddService(t, "prod/web", nil)
			s.Kill("prod/web")
			r := s.Evaluate(t, "prod/web")
			require.Greater(t, r.GetRecommended().GetMemoryBytes(), r.GetCurrent().GetMemoryBytes())
			require.Equal(t, r.GetCurrent().String(), r.GetTarget().String())
		}
	})
}

func TestHoldFileStopsAllChangesWhateverThePolicyFileSays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		config := server.Config{Policy: filepath.Join(t.TempDir(), "policy.yaml"), HoldFile: filepath.Join(t.TempDir(), "hold"), WithoutAgents: true}
		require.NoError(t, os.WriteFile(config.Policy, []byte("hold: false"), 0o600))
		require.NoError(t, os.WriteFile(config.HoldFile, nil, 0o600))
		s := servertest.StartOn(t, servertest.NewTables(), config)
		s.AddService(t, "prod/db", nil)
		s.Kill("prod/db")
		s.Evaluate(t, "prod/db")
		isRaised := func() bool {
			time.Sleep(time.Minute)
			response, err := recommendations(s).GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{Service: "prod/db"})
			require.NoError(t, err)
			return response.GetRecommendation().GetTarget().GetMemoryBytes() > response.GetRecommendation().GetCurrent().GetMemoryBytes()
		}
		require.False(t, isRaised(), "the file was there at the start")
		status, err := tidemarkv1.NewQueueServiceClient(s.Conn).GetStatus(t.Context(), &tidemarkv1.GetStatusRequest{})
		require.NoError(t, err)
		require.Contains(t, strings.Join(status.GetWarnings(), "\n"), config.HoldFile)

		require.NoError(t, os.WriteFile(config.Policy, []byte("defaults: {mode: enforce}"), 0o600))
		require.False(t, isRaised(), "a new policy does not end the hold")
		require.NoError(t, os.Remove(config.HoldFile))
		require.True(t, isRaised())

		require.NoError(t, os.WriteFile(config.Policy, []byte("defaults: {mode: "), 0o600))
		require.NoError(t, os.WriteFile(config.HoldFile, nil, 0o600))
		require.False(t, isRaised(), "an invalid policy does not prevent the hold")
	})
}
