package simulation

import (
	"errors"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/internal/kube"
	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// pauseBefore has a person pause the agent in the middle of a step, just before its first request with a method and a path. The function
// that it returns waits for that, and then for a minute.
func (w *world) pauseBefore(method, path string) (await func()) {
	var isPaused atomic.Bool
	w.agent.beforeRequest.Store(new(func(request *http.Request) error {
		if request.Method == method && strings.HasSuffix(request.URL.Path, path) && !isPaused.Swap(true) {
			w.agent.latest.process.TogglePause()
		}
		return nil
	}))
	return func() {
		w.await("the agent is paused", isPaused.Load)
		w.run(time.Minute)
	}
}

// requirePausedAttempt makes an attempt that stands for one which has begun before the pause, and has waited for another step of its workload.
func (w *world) requirePausedAttempt(workload sim.Object) {
	r := w.recommendation(workload)
	var err error
	w.api.Serve(func() { _, err = w.agent.latest.controller.Apply(w.ctx, r) })
	require.ErrorContains(w.t, err, "the agent is paused")
	details, ok := errors.AsType[*agent.Error](err)
	require.True(w.t, ok && details.Outcome == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_DEFERRED, "a pause is no obstacle: %v", err)
}

func TestAttemptThatOutlastsAPauseChangesNothing(t *testing.T) {
	for name, size := range map[string]*tidemarkv1.Size{"raise": {MemoryBytes: 2 * gi}, "scale-down": {CpuMillis: 250}, "replicas": {Replicas: 2}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			simulate(t, "defaults: {max: {replicas: 5}}", func(w *world) {
				w.agent.forceConflicts = true
				web := w.installWeb()
				writes := w.agent.writes.Load()
				w.agent.latest.process.TogglePause()
				w.pin(web, size)
				w.run(10 * time.Second)
				w.requirePausedAttempt(web)
				require.Equal(w.t, writes, w.agent.writes.Load())

				w.agent.latest.process.TogglePause()
				w.await("the change is made", func() bool { return w.agent.writes.Load() > writes && w.isReportedApplied(web) })
			})
		})
	}
}

// The webhook of a paused agent leaves a successor at the size of the template, so the eviction would gain nothing.
func TestPauseDuringTheDryRunsOfAnEvictionPostponesIt(t *testing.T) {
	simulate(t, defaultPolicy, func(w *world) {
		db := database(1, half)
		w.installOnFullNode(db)
		w.addNode(8 * gi)
		awaitPause := w.pauseBefore(http.MethodPost, "/eviction")
		w.starve(db, hungry)
		awaitPause()
		w.requirePausedAttempt(db)
		require.False(w.t, w.wasEvictedByAgent(db))

		w.agent.latest.process.TogglePause()
		require.NoError(w.t, w.expectWithin(time.Minute, "it serves on the other node", func() bool { return w.wasEvictedByAgent(db) && w.isWell(db) }))
	})
}

// A rescue writes its note after the resize.
func TestChangeThatAPauseOvertakesStillGetsItsNote(t *testing.T) {
	simulate(t, defaultPolicy, func(w *world) {
		db := database(1, half)
		w.installWithRoom(db)
		awaitPause := w.pauseBefore(http.MethodPatch, "/resize")
		w.starve(db, hungry)
		awaitPause()
		note := kube.ReadNote(sim.Latest(w.Cluster, db).Annotations, mainContainer)
		require.NotNil(w.t, note)
		require.Greater(w.t, note.Size.Limits.Memory().Value(), hungry.Memory)
	})
}
