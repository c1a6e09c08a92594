package server_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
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
