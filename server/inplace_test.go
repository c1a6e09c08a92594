package server_test

import (
	"context"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/server/servertest"
	"github.com/tidemark-project/tidemark/storage"
)

// inPlaceLab has one Deployment whose memory request may follow its usage.
type inPlaceLab struct {
	t      *testing.T
	tables *servertest.Tables
	client tidemarkv1.RecommendationServiceClient
	stop   func()
}

func newInPlaceLab(t *testing.T) *inPlaceLab {
	l := &inPlaceLab{t: t, tables: servertest.NewTables()}
	require.NoError(t, l.tables.SaveSizes(t.Context(), []storage.Service{{
		Name: "prod/web", Size: size.Size{CPUMillis: 1000, MemoryBytes: 8 << 30, Replicas: 2}, Limits: size.Limits{Known: true, MemoryBytes: 8 << 30},
		Workload: &tidemarkv1.Workload{Namespace: "prod", Kind: "Deployment", Name: "web", Container: "app"},
	}}))
	l.start()
	t.Cleanup(func() { l.stop() })
	return l
}

func (l *inPlaceLab) start() {
	listener := bufconn.Listen(1 << 20)
	s, err := server.New(server.Config{Listen: "localhost:0", Listener: listener}, l.tables, slog.New(slog.DiscardHandler))
	require.NoError(l.t, err)
	ctx, cancel := context.WithCancel(l.t.Context())
	var running errgroup.Group
	running.Go(func() error { return s.Run(ctx) })
	dial := func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) }
	conn, err := grpc.NewClient("passthrough:///localhost", grpc.WithContextDialer(dial), grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(l.t, err)
	l.client = tidemarkv1.NewRecommendationServiceClient(conn)
	l.stop = func() {
		require.NoError(l.t, conn.Close())
		cancel()
		require.NoError(l.t, running.Wait())
	}
	l.after(time.Minute)
}

// watch returns the first recommendation of a watch, which goes on until end is called.
func (l *inPlaceLab) watch(request *tidemarkv1.WatchRecommendationsRequest) (first *tidemarkv1.Recommendation, end func()) {
	ctx, cancel := context.WithCancel(l.t.Context())
	stream, err := l.client.WatchRecommendations(ctx, request)
	require.NoError(l.t, err)
	for first == nil {
		event, err := stream.Recv()
		require.NoError(l.t, err)
		first = event.GetRecommendation()
	}
	return first, cancel
}

// after evaluates the service when some time has passed.
func (l *inPlaceLab) after(wait time.Duration) *tidemarkv1.Recommendation {
	time.Sleep(wait)
	l.tables.SetUsage("prod/web", 830, 2<<30)
	response, err := l.client.Evaluate(l.t.Context(), &tidemarkv1.EvaluateRequest{Service: "prod/web"})
	require.NoError(l.t, err)
	return response.GetRecommendation()
}

func (l *inPlaceLab) followsAfter(wait time.Duration) bool {
	return model.HasReason(l.after(wait), reason.FollowsUsage)
}

var inPlaceAgent = &tidemarkv1.WatchRecommendationsRequest{HeedsNeedsRestart: true, AppliesTemporaryCpu: true, ResizesInPlace: true}

func TestMemoryFollowsUsageUntilItsAgentIsGoneForGood(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newInPlaceLab(t)
		l.watch(&tidemarkv1.WatchRecommendationsRequest{HeedsNeedsRestart: true, AppliesTemporaryCpu: true})
		l.watch(&tidemarkv1.WatchRecommendationsRequest{ResizesInPlace: true, Coverage: &tidemarkv1.Coverage{}})
		require.False(t, l.followsAfter(time.Hour), "with an agent that does not resize in place, and a dry run")

		_, end := l.watch(inPlaceAgent)
		r := l.after(time.Second)
		require.True(t, model.HasReason(r, reason.FollowsUsage))
		require.Greater(t, r.GetManifestMemoryBytes(), r.GetTarget().GetMemoryBytes())
		forScript, _ := l.watch(&tidemarkv1.WatchRecommendationsRequest{})
		assert.Equal(t, r.GetManifestMemoryBytes(), forScript.GetTarget().GetMemoryBytes())

		end()
		assert.True(t, l.followsAfter(30*time.Minute), "in an outage of the agent")
		assert.False(t, l.followsAfter(time.Hour))

		l.watch(inPlaceAgent)
		require.True(t, l.followsAfter(time.Second))
		l.stop()
		l.start()
		assert.True(t, l.followsAfter(30*time.Minute), "under a new server")
		assert.False(t, l.followsAfter(time.Hour))
	})
}

func TestMemoryThatCannotBeChangedInPlaceIsRefusedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newInPlaceLab(t)
		l.watch(inPlaceAgent)
		report := func(outcome tidemarkv1.ScalingOutcome, constraint string) {
			_, err := l.client.ReportScaling(t.Context(), &tidemarkv1.ReportScalingRequest{
				Service: "prod/web", Revision: l.after(time.Second).GetRevision(), Agent: "agent", Outcome: outcome, Constraint: constraint,
			})
			require.NoError(t, err)
		}
		report(tidemarkv1.ScalingOutcome_SCALING_OUTCOME_REFUSED, "ResourceQuota team")
		require.True(t, l.followsAfter(time.Second))
		report(tidemarkv1.ScalingOutcome_SCALING_OUTCOME_REFUSED, model.NotInPlace)
		require.False(t, l.followsAfter(time.Second))

		report(tidemarkv1.ScalingOutcome_SCALING_OUTCOME_DEFERRED, "")
		l.stop()
		l.start()
		l.watch(inPlaceAgent)
		r := l.after(time.Hour)
		require.False(t, model.HasReason(r, reason.FollowsUsage))
		require.True(t, model.HasReason(r, reason.NotInPlace))

		l.stop()
		changes := datedAhead(t, l.tables, func(r *tidemarkv1.Recommendation) { r.InPlaceRefuseTime = timestamppb.New(time.Now().Add(ahead)) })
		require.NoError(t, l.tables.SaveRecommendations(t.Context(), changes))
		l.start()
		l.watch(inPlaceAgent)
		require.True(t, l.followsAfter(time.Minute), "a refusal that is dated in the future does not count")
	})
}
