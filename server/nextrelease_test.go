package server_test

import (
	"context"
	"fmt"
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

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/server/servertest"
	"github.com/tidemark-project/tidemark/storage"
)

// jvmTables makes each service a JVM, whose heap follows its limit only at a start.
type jvmTables struct{ *servertest.Tables }

func (t jvmTables) Histories(ctx context.Context, services []string, now time.Time) (map[string]*storage.History, error) {
	histories, err := t.Tables.Histories(ctx, services, now)
	for _, h := range histories {
		h.Settings = []recommender.Setting{{
			Time: now.Add(-recommender.Window), LastSeen: now, Engine: "JVM", Name: "heap", Bytes: 4 << 30, LimitBytes: 8 << 30,
			Mode: recommender.SettingFollows, ReadAtStart: true,
		}}
	}
	return histories, err
}

func TestScaleDownThatMayNotRestartIsLeftToTheNextRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const services = 25 // The brake lets ten pass in an hour.
		tables := jvmTables{servertest.NewTables()}
		usedBytes := int64(3 << 30)
		renewUsage := func() {
			for i := range services {
				tables.SetUsage(fmt.Sprint("prod/", i), 900, usedBytes) // The request of CPU fits this usage.
			}
		}
		for i := range services {
			require.NoError(t, tables.SaveSizes(t.Context(), []storage.Service{{
				Name: fmt.Sprint("prod/", i), Size: size.Size{CPUMillis: 1000, MemoryBytes: 8 << 30, Replicas: 1},
				Limits:   size.Limits{Known: true, MemoryBytes: 8 << 30},
				Workload: &tidemarkv1.Workload{Namespace: "prod", Kind: "Deployment", Name: fmt.Sprint(i), Container: "app"},
			}}))
		}
		renewUsage()
		listener := bufconn.Listen(1 << 20)
		s, err := server.New(server.Config{Listen: "localhost:0", Listener: listener}, tables, slog.New(slog.DiscardHandler))
		require.NoError(t, err)
		var running errgroup.Group
		running.Go(func() error { return s.Run(t.Context()) })
		t.Cleanup(func() { require.NoError(t, running.Wait()) })
		dial := func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) }
		conn, err := grpc.NewClient("passthrough:///localhost", grpc.WithContextDialer(dial), grpc.WithTransportCredentials(insecure.NewCredentials()))
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, conn.Close()) })
		client := tidemarkv1.NewRecommendationServiceClient(conn)

		// watch leaves each scale-down that it is sent to the next release.
		watch := func(request *tidemarkv1.WatchRecommendationsRequest) {
			stream, err := client.WatchRecommendations(t.Context(), request)
			require.NoError(t, err)
			running.Go(func() error {
				for {
					event, err := stream.Recv()
					if err != nil {
						return nil //nolint:nilerr // The watch ends with the test.
					}
					if r := event.GetRecommendation(); r.GetNeedsRestart() && model.ScalesDown(r) {
						_, err := client.ReportScaling(t.Context(), &tidemarkv1.ReportScalingRequest{
							Service: r.GetService(), Revision: r.GetRevision(), Agent: "agent", Outcome: tidemarkv1.ScalingOutcome_SCALING_OUTCOME_REFUSED,
							Constraint: model.NextRelease, Message: "new pods get it",
						})
						assert.NoError(t, err)
					}
				}
			})
		}
		codesAfter := func(wait time.Duration) map[string]int {
			for range wait / time.Minute {
				renewUsage()
				time.Sleep(time.Minute)
			}
			response, err := client.ListRecommendations(t.Context(), &tidemarkv1.ListRecommendationsRequest{})
			require.NoError(t, err)
			codes := map[string]int{}
			for _, r := range response.GetRecommendations() {
				codes[r.GetSummary().GetState()+" "+r.GetSummary().GetCode()]++
			}
			return codes
		}

		time.Sleep(2 * time.Minute)
		watch(&tidemarkv1.WatchRecommendationsRequest{HeedsNeedsRestart: true})
		require.Equal(t, map[string]int{"Blocked NEEDS_RESTART": 25}, codesAfter(time.Minute), "that agent might restart the only replica")

		watch(&tidemarkv1.WatchRecommendationsRequest{HeedsNeedsRestart: true, AppliesTemporaryCpu: true})
		require.Equal(t, map[string]int{"Waiting NEXT_RELEASE": 10, "Waiting BRAKE": 15}, codesAfter(time.Minute))
		require.Equal(t, map[string]int{"Waiting NEXT_RELEASE": 10, "Waiting BRAKE": 15}, codesAfter(50*time.Minute))
		require.Equal(t, map[string]int{"Waiting NEXT_RELEASE": 20, "Waiting BRAKE": 5}, codesAfter(20*time.Minute))
		require.Equal(t, map[string]int{"Waiting NEXT_RELEASE": 25}, codesAfter(time.Hour))

		status, err := tidemarkv1.NewQueueServiceClient(conn).GetStatus(t.Context(), &tidemarkv1.GetStatusRequest{})
		require.NoError(t, err)
		require.NotContains(t, fmt.Sprint(status.GetProblems(), status.GetWarnings()), "prod/")
		alerts, err := tidemarkv1.NewAlertServiceClient(conn).ListAlerts(t.Context(), &tidemarkv1.ListAlertsRequest{})
		require.NoError(t, err)
		require.NotContains(t, alerts.String(), "prod/")
		r, err := client.GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{Service: "prod/0"})
		require.NoError(t, err)
		require.Contains(t, r.String(), "but that needs a restart, so new pods get it, as at its next release")

		require.Equal(t, map[string]int{"Waiting NEXT_RELEASE": 25}, codesAfter(time.Hour))
		usedBytes = 1 << 30
		renewUsage()
		for i := range services {
			_, err := client.Evaluate(t.Context(), &tidemarkv1.EvaluateRequest{Service: fmt.Sprint("prod/", i)})
			require.NoError(t, err)
		}
		require.Equal(t, map[string]int{"Waiting NEXT_RELEASE": 10, "Waiting BRAKE": 15}, codesAfter(time.Minute), "still less has to pass the brake again")
	})
}
