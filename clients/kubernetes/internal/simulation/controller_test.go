package simulation

import (
	"context"
	"errors"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// This file has what the controller adds to the planner's decisions: which services it looks after, and whom it tells.

func TestNewAgentEndsABoostWithoutTheServer(t *testing.T) {
	simulate(t, boostPolicy, func(w *world) {
		web := w.installWeb()
		w.run(time.Minute)
		require.Greater(w.t, sizeOf(&w.replacePod(web).Spec).CPURequest, half.CPURequest)

		refuse := func(context.Context, string) (net.Conn, error) { return nil, errors.New("the server is away") }
		away, err := tidemark.NewClient("passthrough:///away", grpc.WithContextDialer(refuse), grpc.WithTransportCredentials(insecure.NewCredentials()))
		require.NoError(w.t, err)
		defer away.Close()
		w.agent.server, w.agent.namespaceNames = away, []string{shop}
		w.restartAgent()
		require.NoError(w.t, w.expectWithin(time.Minute, "the boost ends", func() bool { return grantedTo(w.pods(web)[0]) == half }))
	})
}

func (w *world) hasEvent(reason string) bool {
	return slices.ContainsFunc(sim.List[*corev1.Event](w.Cluster, shop), func(event *corev1.Event) bool { return event.Reason == reason })
}

func TestMoveIsToldToTheServerAndTheTeam(t *testing.T) {
	simulate(t, defaultPolicy, func(w *world) {
		require.NoError(w.t, w.expectDeadReplicaToMove())
		require.True(w.t, w.hasEvent("Moved"))
		require.True(w.t, slices.ContainsFunc(w.tables.recommendationsFrom(0), func(r *tidemarkv1.Recommendation) bool {
			return r.GetScalingReport().GetMovedReplica() == "db-0"
		}))
	})
}

func TestReplicaWithALocalVolumeStaysOnItsFullNodeAndIsExplained(t *testing.T) {
	simulate(t, defaultPolicy, func(w *world) {
		db := w.installWithLocalVolume()
		neighbour := w.fill(w.Nodes()[0], 0)
		w.addNode(8 * gi)
		w.starve(db, hungry)
		w.run(2 * time.Minute)
		report := w.recommendation(db).GetScalingReport()
		require.Equal(w.t, "node node-0", report.GetConstraint())
		require.Contains(w.t, report.GetMessage(), "the pod db-0 is not moved, as its volume data is local to its node")
		require.True(w.t, w.hasEvent("NodeFull"))
		require.False(w.t, w.wasEvictedByAgent(db))

		w.Delete(kubectl.Manager, neighbour)
		require.NoError(w.t, w.expectWellSoon(db))
	})
}
