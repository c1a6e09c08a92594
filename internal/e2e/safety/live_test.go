package safety

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func TestLiveCPURequestsPassTheBrakeAndTakeNoPlace(t *testing.T) {
	e := startEngine(t)
	busyCPU := size.Size{CPUMillis: 8000, MemoryBytes: gib * 5 / 4, Replicas: 1}
	e.add(busyCPU, 400, nil, names(40)...)
	s := newSite(t, e.DB)
	s.setPolicy("defaults: {rule: live}")
	s.startServer()
	require.Len(t, s.scalingDown(), 40)

	s.startAgent(0, func(*tidemarkv1.Recommendation) error { return nil })
	s.await("the agent", func() bool { return len(s.scalingDown()) == 0 })
	s.stopAgent()
	for _, r := range s.list() {
		require.Nil(t, r.GetBrakeEndTime(), "%v", r)
	}

	// These have a limit that would fall with the request. They get all places, also after a restart.
	s.stopServer()
	limited := names(60)[40:]
	e.add(busyCPU, 400, nil, limited...)
	for _, service := range limited {
		row := model.Service{Name: service, Size: busyCPU, Limits: size.Limits{Known: true, CPUMillis: 8000}, Time: time.Now().Add(-time.Hour)}
		require.NoError(t, e.SaveSizes(t.Context(), []model.Service{row}))
	}
	s.startServer()
	require.Len(t, s.scalingDown(), places)

	e.add(large, 400, nil, "prod/late")
	r := s.evaluate("prod/late")
	require.Equal(t, []any{"BRAKE", large.MemoryBytes}, []any{codes(r)[0], target(r).MemoryBytes})
	require.Less(t, target(r).CPUMillis, int64(1000))

	s.setPolicy("{hold: true, defaults: {rule: live}}")
	s.await("the hold", func() bool { return len(s.scalingDown()) == 0 })
}
