package clickhouse_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

func TestRunsAreWhatWasReportedLast(t *testing.T) {
	db := newTables(t)
	begin := time.Now().Truncate(time.Hour).Add(-24 * time.Hour)
	at := func(hours int) *timestamppb.Timestamp {
		return timestamppb.New(begin.Add(time.Duration(hours) * time.Hour))
	}
	run := func(schedule string, hour int, state tidemarkv1.RunState, revision int32) *tidemarkv1.Run {
		return &tidemarkv1.Run{
			Schedule: schedule, SlotTime: at(hour), LastSlotTime: at(hour), NextSlotTime: at(hour + 1), Slots: 1, State: state,
			Message: "it's", Timing: "every 1h0m0s", Source: "host/1", StartTime: at(hour), DeadlineTime: at(hour + 2),
			Completions: 10, Succeeded: revision, Failed: 1, ReportTime: at(hour), Revision: revision,
		}
	}
	const running, complete = tidemarkv1.RunState_RUN_STATE_RUNNING, tidemarkv1.RunState_RUN_STATE_COMPLETE
	first, second, other := run("a", 1, running, 2), run("a", 2, complete, 7), run("b'", 3, complete, 1)
	skipped := &tidemarkv1.Run{Schedule: "a", SlotTime: at(3), LastSlotTime: at(9), Slots: 7, State: tidemarkv1.RunState_RUN_STATE_SKIPPED}
	for _, runs := range [][]*tidemarkv1.Run{{first, second, other, skipped}, {run("a", 2, running, 6)}} {
		require.NoError(t, db.SaveRuns(t.Context(), runs))
	}

	for _, test := range []struct {
		schedules []string
		limit     int
		want      []*tidemarkv1.Run
	}{
		{nil, 10, []*tidemarkv1.Run{first, skipped, other, second}},
		{[]string{"a"}, 2, []*tidemarkv1.Run{first, skipped}},
		{[]string{"b'", "c"}, 2, []*tidemarkv1.Run{other}},
	} {
		runs, err := db.Runs(t.Context(), test.schedules, test.limit)
		require.NoError(t, err)
		require.Len(t, runs, len(test.want))
		for i := range runs {
			require.True(t, proto.Equal(test.want[i], runs[i]), "%s\n%s", test.want[i], runs[i])
		}
	}
}
