package clickhouse

import (
	"context"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// This file stores the runs of schedules, which work like a CronJob: at fixed times, a run evaluates a set of services. Here a slot is a
// time at which a schedule was due. Several slots in a row that were skipped or missed are stored as one run, from slot to last_slot.

// runStatePrefix begins the names of the states in the API. They are stored without it.
const runStatePrefix = "RUN_STATE_"

// Runs returns at most limit runs of the named schedules, or of all if none is named: first the running ones, then the newest. It leaves
// out runs that are dated in the future. Only a clock that was ahead can have recorded them, and they would crowd out the present ones.
func (db *DB) Runs(ctx context.Context, schedules []string, limit int) ([]*tidemarkv1.Run, error) {
	return db.readRuns(ctx, dueRunsOf(schedules), limit)
}

// LatestRuns is like Runs, with only the newest run of each schedule.
func (db *DB) LatestRuns(ctx context.Context, schedules []string, limit int) ([]*tidemarkv1.Run, error) {
	return db.readRuns(ctx, fmt.Sprintf("(schedule, slot) IN (SELECT schedule, max(slot) FROM %s WHERE %s GROUP BY schedule)",
		db.table("service_runs"), dueRunsOf(schedules)), limit)
}

// dueRunsOf returns the SQL condition that a run belongs to one of the schedules, if any is named, and is not dated in the future.
func dueRunsOf(schedules []string) string {
	isDue := "slot <= " + timeSQL(time.Now().Add(model.MaxClockError))
	if len(schedules) == 0 {
		return isDue
	}
	return isDue + " AND schedule IN (" + quoteTexts(schedules) + ")"
}

const runColumns = "schedule, state, message, timing, source, slot, last_slot, next_slot, started_at, deadline, reported_at, " +
	"slots, completions, succeeded, failed, revision"

func (db *DB) readRuns(ctx context.Context, condition string, limit int) ([]*tidemarkv1.Run, error) {
	var (
		runs                                                  []*tidemarkv1.Run
		schedule, state, message, timing, source              string
		slot, lastSlot, nextSlot, started, deadline, reported time.Time
		slots, completions, succeeded, failed, revision       uint32
	)
	sql := fmt.Sprintf("SELECT %s FROM %s FINAL WHERE %s ORDER BY state = 'RUNNING' DESC, slot DESC, schedule LIMIT %d",
		runColumns, db.table("service_runs"), condition, limit)
	err := db.scan(ctx, sql, func() {
		runs = append(runs, &tidemarkv1.Run{
			Schedule: schedule, State: tidemarkv1.RunState(tidemarkv1.RunState_value[runStatePrefix+state]), Message: message, Timing: timing, Source: source,
			SlotTime: timestamp(slot), LastSlotTime: timestamp(lastSlot), NextSlotTime: timestamp(nextSlot),
			StartTime: timestamp(started), DeadlineTime: timestamp(deadline), ReportTime: timestamp(reported),
			Slots: int32(slots), Completions: int32(completions), Succeeded: int32(succeeded), Failed: int32(failed), Revision: int32(revision),
		})
	}, &schedule, &state, &message, &timing, &source, &slot, &lastSlot, &nextSlot, &started, &deadline, &reported,
		&slots, &completions, &succeeded, &failed, &revision)
	return runs, err
}

// Schedules returns the names of all schedules that have a run.
func (db *DB) Schedules(ctx context.Context) ([]string, error) {
	var names []string
	var name string
	err := db.scan(ctx, "SELECT DISTINCT schedule FROM "+db.table("service_runs"), func() { names = append(names, name) }, &name)
	return names, err
}

// SaveRuns stores runs. A run is stored again, with a higher revision, whenever it is reported. The table keeps the highest revision for
// each schedule and slot.
func (db *DB) SaveRuns(ctx context.Context, runs []*tidemarkv1.Run) error {
	rows := make([][]any, len(runs))
	for i, run := range runs {
		rows[i] = []any{
			run.GetSchedule(), strings.TrimPrefix(run.GetState().String(), runStatePrefix), run.GetMessage(), run.GetTiming(), run.GetSource(),
			run.GetSlotTime().AsTime(), run.GetLastSlotTime().AsTime(), run.GetNextSlotTime().AsTime(), // an unset time becomes Unix time 0
			run.GetStartTime().AsTime(), run.GetDeadlineTime().AsTime(), run.GetReportTime().AsTime(),
			uint32(run.GetSlots()), uint32(run.GetCompletions()), uint32(run.GetSucceeded()), uint32(run.GetFailed()), uint32(run.GetRevision()),
		}
	}
	return db.insertRows(ctx, "service_runs", runColumns, rows)
}

// timestamp converts a stored time. The Unix time 0 stands for a time that is not set.
func timestamp(t time.Time) *timestamppb.Timestamp {
	if t.Unix() == 0 {
		return nil
	}
	return timestamppb.New(t)
}
