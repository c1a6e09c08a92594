package clickhouse

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/ClickHouse/ch-go/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

const runStatePrefix = "RUN_STATE_"

// Runs returns up to so many runs of the named schedules, or of all: first those under way, then the newest.
func (db *DB) Runs(ctx context.Context, schedules []string, limit int) ([]*tidemarkv1.Run, error) {
	return db.readRuns(ctx, ofSchedules(schedules), limit)
}

// LatestRuns is like Runs, with only the newest run of each schedule.
func (db *DB) LatestRuns(ctx context.Context, schedules []string, limit int) ([]*tidemarkv1.Run, error) {
	return db.readRuns(ctx, fmt.Sprintf("(schedule, slot) IN (SELECT schedule, max(slot) FROM %s WHERE %s GROUP BY schedule)",
		db.table("service_runs"), ofSchedules(schedules)), limit)
}

func ofSchedules(schedules []string) string {
	if len(schedules) == 0 {
		return "true"
	}
	return "schedule IN (" + quoteTexts(schedules) + ")"
}

func (db *DB) readRuns(ctx context.Context, condition string, limit int) ([]*tidemarkv1.Run, error) {
	rows := newRunRows()
	names := make([]string, len(rows.columns()))
	columns := make([]proto.ColResult, len(names))
	for i, column := range rows.columns() {
		names[i], columns[i] = column.name, column.data
	}
	var runs []*tidemarkv1.Run
	sql := fmt.Sprintf("SELECT %s FROM %s FINAL WHERE %s ORDER BY state = 'RUNNING' DESC, slot DESC, schedule LIMIT %d",
		strings.Join(names, ", "), db.table("service_runs"), condition, limit)
	err := db.query(ctx, sql, func(i int) {
		runs = append(runs, rows.run(i))
	}, columns...)
	return runs, err
}

// Schedules returns the names of the schedules that have runs.
func (db *DB) Schedules(ctx context.Context) ([]string, error) {
	var names []string
	var name proto.ColStr
	err := db.query(ctx, "SELECT DISTINCT schedule FROM "+db.table("service_runs"), func(i int) {
		names = append(names, name.Row(i))
	}, &name)
	return names, err
}

// SaveRuns stores runs, all or none. Of several rows for one slot that with the highest revision counts.
func (db *DB) SaveRuns(ctx context.Context, runs []*tidemarkv1.Run) error {
	rows := newRunRows()
	for _, run := range runs {
		rows.append(run)
	}
	var input proto.Input
	for _, column := range rows.columns() {
		input = append(input, proto.InputColumn{Name: column.name, Data: column.data})
	}
	return db.insert(ctx, "service_runs", input)
}

// runRows holds rows of service_runs.
type runRows struct {
	schedule, state, message, timing, source              proto.ColStr
	slot, lastSlot, nextSlot, started, deadline, reported *proto.ColDateTime64
	slots, completions, succeeded, failed, revision       proto.ColUInt32
}

func newRunRows() *runRows {
	r := &runRows{}
	for _, column := range []**proto.ColDateTime64{&r.slot, &r.lastSlot, &r.nextSlot, &r.started, &r.deadline, &r.reported} {
		*column = new(proto.ColDateTime64).WithPrecision(proto.PrecisionMilli)
	}
	return r
}

type namedColumn struct {
	name string
	data proto.Column
}

func (r *runRows) columns() []namedColumn {
	return []namedColumn{
		{"schedule", &r.schedule},
		{"slot", r.slot},
		{"state", &r.state},
		{"message", &r.message},
		{"timing", &r.timing},
		{"source", &r.source},
		{"slots", &r.slots},
		{"last_slot", r.lastSlot},
		{"next_slot", r.nextSlot},
		{"started_at", r.started},
		{"deadline", r.deadline},
		{"completions", &r.completions},
		{"succeeded", &r.succeeded},
		{"failed", &r.failed},
		{"reported_at", r.reported},
		{"revision", &r.revision},
	}
}

func (r *runRows) append(run *tidemarkv1.Run) {
	r.schedule.Append(run.GetSchedule())
	r.slot.Append(run.GetSlotTime().AsTime())
	r.state.Append(strings.TrimPrefix(run.GetState().String(), runStatePrefix))
	r.message.Append(run.GetMessage())
	r.timing.Append(run.GetTiming())
	r.source.Append(run.GetSource())
	r.slots.Append(uint32(run.GetSlots()))
	r.lastSlot.Append(run.GetLastSlotTime().AsTime())
	r.nextSlot.Append(run.GetNextSlotTime().AsTime()) // one that is not set is 1970
	r.started.Append(run.GetStartTime().AsTime())
	r.deadline.Append(run.GetDeadlineTime().AsTime())
	r.completions.Append(uint32(run.GetCompletions()))
	r.succeeded.Append(uint32(run.GetSucceeded()))
	r.failed.Append(uint32(run.GetFailed()))
	r.reported.Append(run.GetReportTime().AsTime())
	r.revision.Append(uint32(run.GetRevision()))
}

func (r *runRows) run(i int) *tidemarkv1.Run {
	return &tidemarkv1.Run{
		Schedule: r.schedule.Row(i), SlotTime: timestamp(r.slot.Row(i)),
		State:   tidemarkv1.RunState(tidemarkv1.RunState_value[runStatePrefix+r.state.Row(i)]),
		Message: r.message.Row(i), Timing: r.timing.Row(i), Source: r.source.Row(i), Slots: int32(r.slots[i]),
		LastSlotTime: timestamp(r.lastSlot.Row(i)), NextSlotTime: timestamp(r.nextSlot.Row(i)),
		StartTime: timestamp(r.started.Row(i)), DeadlineTime: timestamp(r.deadline.Row(i)),
		Completions: int32(r.completions[i]), Succeeded: int32(r.succeeded[i]), Failed: int32(r.failed[i]),
		ReportTime: timestamp(r.reported.Row(i)), Revision: int32(r.revision[i]),
	}
}

func timestamp(t time.Time) *timestamppb.Timestamp {
	if t.Unix() == 0 {
		return nil
	}
	return timestamppb.New(t)
}
