package cron_test

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/sources/cron"
)

// runAhead returns a run of the schedule "every: 10m" whose slots and report are that long after the last slot.
func runAhead(state tidemarkv1.RunState, slot, lastSlot time.Duration) *tidemarkv1.Run {
	at := func(offset time.Duration) *timestamppb.Timestamp {
		return timestamppb.New(time.Now().Truncate(10 * time.Minute).Add(offset))
	}
	return &tidemarkv1.Run{
		Schedule: "test", Source: "earlier", State: state, Revision: 1000, Slots: 1,
		SlotTime: at(slot), LastSlotTime: at(lastSlot), NextSlotTime: at(lastSlot + 10*time.Minute), ReportTime: at(max(lastSlot, 48*time.Hour)),
	}
}

func TestRunsFromAClockThatWasAheadDelayNoSlot(t *testing.T) {
	const ahead = 48 * time.Hour
	for name, test := range map[string]struct {
		state          tidemarkv1.RunState
		slot, lastSlot time.Duration
		want           string
	}{
		"a complete run":                 {tidemarkv1.RunState_RUN_STATE_COMPLETE, ahead, ahead, "COMPLETE 2/2, COMPLETE 2/2"},
		"a run under way":                {tidemarkv1.RunState_RUN_STATE_RUNNING, ahead, ahead, "COMPLETE 2/2, COMPLETE 2/2"},
		"the slots that the jump missed": {tidemarkv1.RunState_RUN_STATE_MISSED, 10 * time.Minute, ahead, "COMPLETE 2/2, COMPLETE 2/2"},
		"a run whose source died then":   {tidemarkv1.RunState_RUN_STATE_RUNNING, 0, 0, "COMPLETE 2/2, COMPLETE 2/2, COMPLETE 2/2"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFleet(t, 2, "every: 10m, concurrency_policy: forbid")
				require.NoError(t, f.SaveRuns(t.Context(), []*tidemarkv1.Run{runAhead(test.state, test.slot, test.lastSlot)}))
				f.start(t)
				wait(29*time.Minute + 30*time.Second)
				require.Equal(t, test.want, f.states(t))
			})
		})
	}
}

// setBack is a server that answers once as it did before the clock was set back.
type setBack struct {
	clients
	listsOnce, startsOnce atomic.Bool
}

func (s *setBack) ListRuns(ctx context.Context, request *tidemarkv1.ListRunsRequest, _ ...grpc.CallOption) (*tidemarkv1.ListRunsResponse, error) {
	if s.listsOnce.Swap(false) {
		return &tidemarkv1.ListRunsResponse{Runs: []*tidemarkv1.Run{runAhead(tidemarkv1.RunState_RUN_STATE_COMPLETE, 48*time.Hour, 48*time.Hour)}}, nil
	}
	return s.clients.ListRuns(ctx, request)
}

func (s *setBack) ReportRun(ctx context.Context, request *tidemarkv1.ReportRunRequest, _ ...grpc.CallOption) (*tidemarkv1.ReportRunResponse, error) {
	if s.startsOnce.Swap(false) {
		run := runAhead(tidemarkv1.RunState_RUN_STATE_RUNNING, 48*time.Hour, 48*time.Hour)
		run.Source = request.GetRun().GetSource()
		return &tidemarkv1.ReportRunResponse{Run: run}, nil
	}
	return s.clients.ReportRun(ctx, request)
}

// ListRecommendations dates the last evaluation of one service in the future.
func (s *setBack) ListRecommendations(
	ctx context.Context, request *tidemarkv1.ListRecommendationsRequest, _ ...grpc.CallOption,
) (*tidemarkv1.ListRecommendationsResponse, error) {
	response, err := s.clients.ListRecommendations(ctx, request)
	for _, r := range response.GetRecommendations() {
		if r.GetService() == "prod/db-1" {
			r.EvaluateTime = timestamppb.New(time.Now().Add(48 * time.Hour))
		}
	}
	return response, err
}

func TestSourceForgetsWhatItHeardWhileTheClockWasAhead(t *testing.T) {
	for name, isUnderWay := range map[string]bool{"the last run": false, "its own run": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFleet(t, 2, "every: 10m, completions: 1")
				server, log := &setBack{clients: newClients(&process{fleet: f})}, &runCounter{Handler: slog.DiscardHandler}
				server.listsOnce.Store(!isUnderWay)
				server.startsOnce.Store(isUnderWay)
				go (&cron.Schedules{Server: server, File: f.file, Logger: slog.New(log)}).Run(t.Context())
				wait(25 * time.Minute)
				require.Equal(t, "COMPLETE 1/1, COMPLETE 1/1", f.states(t))
				require.Equal(t, map[string]int{"prod/db-1": 2}, f.evaluated, "it counts as the one that has waited longest")
				require.Zero(t, log.underWay.Load(), "no run waits for its slot")
			})
		})
	}
}

// runCounter counts the runs that have started and not finished.
type runCounter struct {
	slog.Handler
	underWay atomic.Int32
}

func (*runCounter) Enabled(context.Context, slog.Level) bool { return true }

func (f *runCounter) Handle(_ context.Context, record slog.Record) error {
	f.underWay.Add(map[string]int32{"run started": 1, "run finished": -1}[record.Message])
	return nil
}
