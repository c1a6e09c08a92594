package main

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// runsCmd is `tidemark runs`. A schedule makes the server compute new recommendations at certain times, much like a CronJob. The API calls
// each of those times a slot. A Run is normally one slot, but consecutive slots that were skipped or missed share one Run, whose field
// Slots counts them.
type runsCmd struct {
	Schedules []string `arg:"" optional:"" name:"schedule" help:"Names of schedules. By default all schedules."`
	Limit     int32    `default:"50" help:"Maximum number of runs to show."`
	outputFlags
	clientFlags
}

// Run prints a row for each run: first those in progress, then the newest.
func (c *runsCmd) Run(ctx context.Context, stdout io.Writer) error {
	return c.withClient(ctx, func(client *tidemark.Client) error {
		response, err := client.ListRuns(ctx, &tidemarkv1.ListRunsRequest{Schedules: c.Schedules, PageSize: c.Limit})
		if err != nil {
			return err
		}
		rows := newPrinter(stdout, c.outputFlags, runColumns, wideRunColumns)
		if err := rows.printAll(response.GetRuns()); err != nil || rows.isEncoded() {
			return err
		}
		started, skipped, missed := int32(0), int32(0), int32(0)
		for _, run := range response.GetRuns() {
			switch run.GetState() {
			case tidemarkv1.RunState_RUN_STATE_SKIPPED:
				skipped += run.GetSlots()
			case tidemarkv1.RunState_RUN_STATE_MISSED:
				missed += run.GetSlots()
			default:
				started += run.GetSlots()
			}
		}
		older := ""
		if len(response.GetRuns()) == int(c.Limit) {
			older = ", without older ones: see --limit"
		}
		_, err = fmt.Fprintf(stdout, "%d scheduled: %d started, %d skipped, %d missed%s\n", started+skipped+missed, started, skipped, missed, older)
		return err
	})
}

var runColumns = []column[*tidemarkv1.Run]{
	{"SCHEDULE", (*tidemarkv1.Run).GetSchedule},
	{"DUE (UTC)", func(r *tidemarkv1.Run) string { return r.GetSlotTime().AsTime().Format(time.DateTime) }},
	{"STATE", func(r *tidemarkv1.Run) string { return enumName(r.GetState(), "RUN_STATE_") }},
	{"SERVICES", runProgress},
	{"TOOK", func(r *tidemarkv1.Run) string {
		if r.GetStartTime() == nil {
			return "-"
		}
		return runTime(r).Round(time.Second).String()
	}},
	{"NOTE", runNote},
}

var wideRunColumns = []column[*tidemarkv1.Run]{
	{"TIMING", (*tidemarkv1.Run).GetTiming},
	{"SOURCE", (*tidemarkv1.Run).GetSource},
}

// runProgress shows how many of the run's services (Completions) have been evaluated, with a bar while the run is in progress.
func runProgress(r *tidemarkv1.Run) string {
	if r.GetStartTime() == nil {
		return "-"
	}
	text := fmt.Sprintf("%d/%d", r.GetSucceeded(), r.GetCompletions())
	if r.GetState() == tidemarkv1.RunState_RUN_STATE_RUNNING {
		const width = 20
		// The counts come from the process that runs the schedule, and may be wrong. A negative length would make Repeat panic.
		done := min(width, max(0, width*int(r.GetSucceeded())/max(int(r.GetCompletions()), 1)))
		text = strings.Repeat("█", done) + strings.Repeat("░", width-done) + " " + text
	}
	if r.GetFailed() > 0 {
		text += fmt.Sprintf(", %d failed", r.GetFailed())
	}
	return text
}

// runTime returns how long a run took, or has taken until now.
func runTime(r *tidemarkv1.Run) time.Duration {
	end := r.GetReportTime().AsTime() // The last report about a finished run marks its end.
	if r.GetState() == tidemarkv1.RunState_RUN_STATE_RUNNING {
		end = time.Now()
	}
	return end.Sub(r.GetStartTime().AsTime())
}

func runNote(r *tidemarkv1.Run) string {
	var notes []string
	period := r.GetNextSlotTime().AsTime().Sub(r.GetLastSlotTime().AsTime())
	if r.GetStartTime() != nil && r.GetNextSlotTime() != nil && runTime(r) > period {
		notes = append(notes, "takes longer than its period of "+period.String())
	}
	if r.GetSlots() > 1 {
		notes = append(notes, fmt.Sprintf("%d times, until %s", r.GetSlots(), r.GetLastSlotTime().AsTime().Format(time.DateTime)))
	}
	if r.GetMessage() != "" {
		notes = append(notes, r.GetMessage())
	}
	return orDash(strings.Join(notes, "; "))
}
