package server_test

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/server/servertest"
	"github.com/tidemark-project/tidemark/storage"
)

// ahead is how far a clock was wrong.
const ahead = 48 * time.Hour

// datedAhead returns the stored recommendations with an edit, and with the revisions that a clock that was ahead would have given them.
func datedAhead(t *testing.T, tables *servertest.Tables, edit func(*tidemarkv1.Recommendation)) (changes []storage.Change) {
	require.NoError(t, tables.Recommendations(t.Context(), func(stored storage.Record) {
		r := new(tidemarkv1.Recommendation)
		require.NoError(t, proto.Unmarshal(stored.Encoded, r))
		r.Revision += ahead.Microseconds()
		edit(r)
		encoded, err := proto.Marshal(r)
		require.NoError(t, err)
		changes = append(changes, storage.Change{Recommendation: r, Encoded: encoded})
	}))
	return changes
}

func TestScaleDownFromAClockThatWasAheadKeepsItsPlaceInTheBrakeNoLonger(t *testing.T) {
	for _, fate := range []string{"applied", "never applied", "only in the history"} {
		t.Run(fate, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				fleet, config := newSharedFleet(), server.Config{WithoutAgents: true}
				fleet.addIdle("prod/first", 10)
				s := servertest.StartOn(t, fleet.Tables, config)
				time.Sleep(time.Minute)
				s.Stop(t)
				changes := datedAhead(t, fleet.Tables, func(r *tidemarkv1.Recommendation) {
					require.True(t, model.ScalesDown(r))
					if fate == "applied" {
						r.BrakeEndTime = timestamppb.New(time.Now().Add(ahead + time.Hour))
					}
				})
				if fate == "only in the history" {
					changes = append(changes, datedAhead(t, fleet.Tables, func(r *tidemarkv1.Recommendation) {
						r.Revision, r.Target = r.GetRevision()+100, r.GetCurrent()
					})...)
				}
				fleet = newSharedFleet() // Its history has no other revisions.
				fleet.addIdle("prod/first", 10)
				require.NoError(t, fleet.SaveRecommendations(t.Context(), changes))
				if fate != "never applied" {
					held := map[string]string{"tidemark.dev/hold-until": "2999-01-01"}
					for i := range 10 {
						fleet.SetSize(fmt.Sprint("prod/first", i), size.Size{CPUMillis: 3000, MemoryBytes: 6 << 30, Replicas: 2}, held)
					}
				}

				s = servertest.StartOn(t, fleet.Tables, config)
				time.Sleep(time.Second)
				fleet.addIdle("prod/next", 1)
				scalesDownAfter := func(minutes int) bool {
					for range minutes / 10 {
						time.Sleep(10 * time.Minute)
						for i := range 10 {
							fleet.SetUsage(fmt.Sprint("prod/first", i), 2000, 4<<30)
						}
						fleet.SetUsage("prod/next0", 2000, 4<<30)
					}
					return model.ScalesDown(s.Evaluate(t, "prod/next0"))
				}
				require.False(t, scalesDownAfter(50), "they count as if they had just been made")
				require.True(t, scalesDownAfter(20))
			})
		})
	}
}

func TestRunFromAClockThatWasAheadHidesNoMissingSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := servertest.Start(t)
		s.AddService(t, "prod/orders", nil)
		at := timestamppb.New(time.Now().Add(ahead))
		require.NoError(t, s.SaveRuns(t.Context(), []*tidemarkv1.Run{{Schedule: "test", SlotTime: at, NextSlotTime: at, ReportTime: at}}))
		time.Sleep(time.Hour + time.Minute)
		status, err := tidemarkv1.NewQueueServiceClient(s.Conn).GetStatus(t.Context(), &tidemarkv1.GetStatusRequest{})
		require.NoError(t, err)
		require.Contains(t, fmt.Sprint(status.GetProblems()), "no source has asked for regular evaluations")
	})
}

// tablesAhead date the first sizes that are read, and the newest signal of each service, as a ClickHouse whose clock was ahead.
type tablesAhead struct {
	*servertest.Tables
	isCorrected atomic.Bool
}

func (a *tablesAhead) Services(ctx context.Context, since time.Time) ([]storage.Service, error) {
	services, err := a.Tables.Services(ctx, since)
	if !a.isCorrected.Swap(true) {
		for i := range services {
			services[i].Time = services[i].Time.Add(ahead)
		}
	}
	return services, err
}

func (a *tablesAhead) Histories(ctx context.Context, services []string, now time.Time) (map[string]*storage.History, error) {
	histories, err := a.Tables.Histories(ctx, services, now)
	for _, h := range histories {
		h.SignalArrival = now.Add(ahead)
	}
	return histories, err
}

func TestRowsFromAClockThatWasAheadHideNoLaterOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := newSharedFleet()
		fleet.addIdle("prod/a", 1)
		made, err := server.New(server.Config{Listen: "localhost:0", Listener: bufconn.Listen(1 << 20), WithoutAgents: true},
			&tablesAhead{Tables: fleet.Tables}, slog.New(slog.DiscardHandler))
		require.NoError(t, err)
		conn, err := made.DialLocal()
		require.NoError(t, err)
		defer conn.Close()
		go func() { _ = made.Run(t.Context()) }()
		client := tidemarkv1.NewRecommendationServiceClient(conn)
		time.Sleep(time.Second)

		fleet.addIdle("prod/b", 1)
		time.Sleep(10 * time.Second)
		_, err = client.GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{Service: "prod/b0"})
		require.NoError(t, err, "a new size is noticed")

		signal := &tidemarkv1.EnqueueRequest{Service: "prod/a0", Trigger: tidemarkv1.Trigger_TRIGGER_SIGNAL, SignalTime: timestamppb.Now()}
		for _, want := range []tidemarkv1.EnqueueOutcome{tidemarkv1.EnqueueOutcome_ENQUEUE_OUTCOME_QUEUED, tidemarkv1.EnqueueOutcome_ENQUEUE_OUTCOME_UP_TO_DATE} {
			time.Sleep(10 * time.Second)
			response, err := client.Enqueue(t.Context(), signal)
			require.NoError(t, err)
			require.Equal(t, want, response.GetOutcome())
		}
	})
}
