package api_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server/internal/api"
	"github.com/tidemark-project/tidemark/server/servertest"
)

// TestWrongClockOfASourceHarmsNoSchedule has a source whose clock is wrong claim a slot after another source did.
func TestWrongClockOfASourceHarmsNoSchedule(t *testing.T) {
	for _, ahead := range []time.Duration{-24 * time.Hour, -time.Hour, 30 * time.Second, time.Hour, 24 * time.Hour} {
		t.Run(ahead.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				client := tidemarkv1.NewRunServiceClient(servertest.Start(t).Conn)
				report := func(source string, now time.Time) (*tidemarkv1.Run, error) {
					slot := timestamppb.New(now.Truncate(10 * time.Minute))
					response, err := client.ReportRun(t.Context(), &tidemarkv1.ReportRunRequest{Run: &tidemarkv1.Run{
						Schedule: "test", Source: source, State: tidemarkv1.RunState_RUN_STATE_RUNNING, Slots: 1, SlotTime: slot, LastSlotTime: slot,
						StartTime: timestamppb.New(now), DeadlineTime: timestamppb.New(now.Add(5 * time.Minute)),
					}})
					return response.GetRun(), err
				}
				begin := time.Now()
				if run, err := report("wrong", begin.Add(ahead)); err != nil {
					require.ErrorContains(t, err, "clock")
				} else {
					require.Equal(t, begin, run.GetStartTime().AsTime().Local())
					time.Sleep(4 * time.Minute)
					run, err = report("wrong", begin.Add(ahead))
					require.NoError(t, err)
					require.Equal(t, tidemarkv1.RunState_RUN_STATE_RUNNING, run.GetState(), run.GetMessage())
				}
				time.Sleep(10 * time.Minute)
				run, err := report("right", time.Now())
				require.NoError(t, err)
				require.Equal(t, "right", run.GetSource(), "the slot belongs to the source with the right clock")
			})
		})
	}
}

func TestSlotIsClaimedOnlyUnderTheLeaseAndOnTime(t *testing.T) {
	isHeld := true
	runs := &api.Runs{Table: servertest.NewTables(), LeaseHeld: func() bool { return isHeld }}
	newRun := func(slot time.Time) *tidemarkv1.Run {
		at := timestamppb.New(slot.Truncate(time.Second))
		return &tidemarkv1.Run{Schedule: "sweep", Source: "ours", State: tidemarkv1.RunState_RUN_STATE_RUNNING, Slots: 1, SlotTime: at, LastSlotTime: at}
	}
	report := func(run *tidemarkv1.Run) error {
		_, err := runs.ReportRun(t.Context(), &tidemarkv1.ReportRunRequest{Run: run})
		return err
	}
	first, second := newRun(time.Now().Add(-time.Hour)), newRun(time.Now())
	require.NoError(t, report(first))
	isHeld = false
	require.NoError(t, report(first), "a run under way goes on")
	err := report(second)
	require.Equal(t, codes.Unavailable, status.Code(err))
	require.ErrorContains(t, err, "Lease")
	second.LastSlotTime = timestamppb.New(time.Now().Add(time.Hour))
	err = report(second)
	require.Equal(t, codes.InvalidArgument, status.Code(err))
	require.ErrorContains(t, err, "last_slot_time")
}
