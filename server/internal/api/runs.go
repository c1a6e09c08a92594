package api

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server/internal/page"
	"github.com/tidemark-project/tidemark/server/internal/scope"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// A source such as `tidemark source cron` asks for evaluations on a schedule, much like a CronJob. A slot is a time at which a schedule is
// due, and a run is the work for one slot. Several sources may run the same schedule, so the server decides which of them does each run. A
// source sends everything through ReportRun, and its report is one of these:
//
//   - A claim: the first report of a run. The first source to claim a slot owns its run. Later ones get the newest run as their answer,
//     which names another source (applyReport).
//   - Progress or the end of the source's own run (updateRun).
//   - A hand-over: the owner is stopping, and gives up its unfinished run (updateRun).
//   - A takeover of a lost run (takeOverLocked). A run is lost if it was handed over, or if its owner has been silent for lostAfter.
//   - A note that the source has left slots out (applyReport).
//   - A new time for the next slot, because the schedule was suspended or resumed (setNextSlot).
//
// For example, sources A and B both claim the slot of 12:00, and A is first. A last reports at 12:02, and crashes. From 12:03 on, the run
// is lost, and B may take it over. The table still has the run as RUNNING, so isLost works that out at each read. The state LOST is stored
// only when a newer run ends the lost one for good.
//
// A caller's token may be limited to some tenants. Schedules are stored under their name plus those tenants (Qualify), so that tenants
// cannot overwrite each other's runs. Reveal returns the caller's name for a stored one, and whether the caller may see it.

const (
	// lostAfter is how long the source of a run may be silent before the run is lost.
	lostAfter = time.Minute
	// takeoverGrace is how long no run is taken over after a start or an outage. Every live source can report in that time.
	takeoverGrace = 20 * time.Second
	// schedulesPerQuery keeps a query within ClickHouse's max_query_size, even with the longest names.
	schedulesPerQuery = 200
)

// Runs implements RunService. It keeps no runs in memory, and reads them from the table for each call.
type Runs struct {
	tidemarkv1.UnsafeRunServiceServer

	Table RunTable
	// LeaseHeld reports whether this server is sure to be the only leader. While it is not, no source can claim a slot.
	LeaseHeld func() bool

	mu        sync.Mutex // one report after the other, so that a slot has one owner
	available time.Time  // since when reports are recorded without an outage; zero during one, and before the first report
}

// RunTable is where runs are recorded.
type RunTable interface {
	// Runs returns up to limit runs of the named schedules, or of all: first those in progress, then the newest.
	Runs(ctx context.Context, schedules []string, limit int) ([]*tidemarkv1.Run, error)
	// SaveRuns stores all runs or none. Of several for one slot, that with the highest revision counts.
	SaveRuns(ctx context.Context, runs []*tidemarkv1.Run) error
}

// scheduleLister has the optional methods of a RunTable. Without them, the server reads the newest runs of all tenants and filters those,
// so a token that is limited to some tenants may not see its older runs.
type scheduleLister interface {
	Schedules(ctx context.Context) ([]string, error)
	LatestRuns(ctx context.Context, schedules []string, limit int) ([]*tidemarkv1.Run, error)
}

var _ scheduleLister = (*clickhouse.DB)(nil)

// ListRuns returns the runs in the caller's scope: those under way, then the newest.
func (r *Runs) ListRuns(ctx context.Context, request *tidemarkv1.ListRunsRequest) (*tidemarkv1.ListRunsResponse, error) {
	tenants := scope.FromContext(ctx)
	stored, err := r.read(ctx, tenants, request)
	if err != nil {
		return nil, err
	}
	var runs []*tidemarkv1.Run
	for _, run := range slices.DeleteFunc(stored, isDatedInFuture) {
		run.Resumable = isLost(run)
		if run.GetResumable() {
			run.State = tidemarkv1.RunState_RUN_STATE_LOST
		}
		if name, ok := tenants.Reveal(run.GetSchedule()); ok {
			run.Schedule = name
			runs = append(runs, run)
		}
	}
	slices.SortStableFunc(runs, func(a, b *tidemarkv1.Run) int { // Sort again, as the table takes lost runs for running.
		switch {
		case isRunning(a) && !isRunning(b):
			return -1
		case isRunning(b) && !isRunning(a):
			return 1
		default:
			return b.GetSlotTime().AsTime().Compare(a.GetSlotTime().AsTime())
		}
	})
	runs = runs[:min(len(runs), pageSize(request.GetPageSize()))]
	return &tidemarkv1.ListRunsResponse{Runs: page.Fit(runs, page.MaxBytes)}, nil
}

// read returns at least the newest runs of the named schedules, or of all that the caller may see.
func (r *Runs) read(ctx context.Context, tenants *scope.Scope, request *tidemarkv1.ListRunsRequest) (runs []*tidemarkv1.Run, err error) {
	requested, query := request.GetSchedules(), r.Table.Runs
	lister, ok := r.Table.(scheduleLister)
	if request.GetLatestOnly() {
		if !ok {
			return nil, FieldError("latest_only", "is not supported by this server's tables")
		}
		query = lister.LatestRuns
	}
	// A requested name may be a stored name already, or the caller's own name for a schedule. Look for both.
	names := slices.Clone(requested)
	for _, name := range requested {
		names = append(names, tenants.Qualify(name))
	}
	if len(requested) == 0 {
		if tenants == nil || !ok {
			return query(ctx, nil, maxPageSize)
		}
		if names, err = lister.Schedules(ctx); err != nil {
			return nil, err
		}
	}
	names = slices.DeleteFunc(names, func(name string) bool {
		_, visible := tenants.Reveal(name)
		return !visible
	})
	slices.Sort(names)
	for chunk := range slices.Chunk(slices.Compact(names), schedulesPerQuery) {
		found, err := query(ctx, chunk, maxPageSize)
		if err != nil {
			return nil, err
		}
		runs = append(runs, found...)
	}
	return runs, nil
}

func isRunning(run *tidemarkv1.Run) bool {
	return run.GetState() == tidemarkv1.RunState_RUN_STATE_RUNNING
}

// isLost reports whether a run is stored as under way, but its source has handed it over or is silent. A report that is dated in the
// future is no sign of life.
func isLost(run *tidemarkv1.Run) bool {
	return isRunning(run) && (run.GetSource() == "" || time.Since(run.GetReportTime().AsTime()).Abs() > lostAfter)
}

// isDatedInFuture reports whether a run has to be ignored, because it was recorded while a clock was ahead. Otherwise nobody could claim a
// slot until the run's time has come. A run that is still under way for a past slot is not ignored, as its next report corrects the time.
func isDatedInFuture(run *tidemarkv1.Run) bool {
	isUnderWay := isRunning(run) && !model.IsAhead(run.GetSlotTime().AsTime())
	return model.IsAhead(run.GetReportTime().AsTime()) && !isUnderWay
}

// lastReportTimeout is how long the server tries to store the report of a failed run, even after its caller has gone.
const lastReportTimeout = 10 * time.Second

// ReportRun claims a slot, records the progress of its run, or passes the run to another source.
func (r *Runs) ReportRun(ctx context.Context, request *tidemarkv1.ReportRunRequest) (*tidemarkv1.ReportRunResponse, error) {
	report := request.GetRun()
	tenants, name := scope.FromContext(ctx), report.GetSchedule()
	err := cmp.Or(
		checkSlotTime("run.slot_time", report.GetSlotTime()), checkSlotTime("run.last_slot_time", report.GetLastSlotTime()), tenants.CheckName(name),
	)
	if err != nil {
		return nil, err
	}
	report.Schedule = tenants.Qualify(name)
	if report.GetState() == tidemarkv1.RunState_RUN_STATE_FAILED {
		// A source that is being stopped waits only a moment. If its report ended with its call, a busy server would keep the run
		// from the next source for a minute.
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), lastReportTimeout)
		defer cancel()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	answer, err := r.recordLocked(ctx, request)
	switch {
	case clickhouse.IsOutage(err):
		r.available = time.Time{}
	case err == nil && r.available.IsZero():
		r.available = time.Now()
	}
	if answer != nil {
		answer = proto.CloneOf(answer) // the table may keep it
		answer.Schedule = name
	}
	return &tidemarkv1.ReportRunResponse{Run: answer}, err
}

// recordLocked stores what a report changes, and returns the answer to it. r.mu must be held.
func (r *Runs) recordLocked(ctx context.Context, request *tidemarkv1.ReportRunRequest) (*tidemarkv1.Run, error) {
	report := request.GetRun()
	stored, err := r.Table.Runs(ctx, []string{report.GetSchedule()}, maxPageSize)
	if err != nil {
		return nil, err
	}
	for _, run := range stored {
		if isDatedInFuture(run) && sameSlot(run, report) {
			report.Revision = run.GetRevision() // The report gets the next revision, and so replaces that run.
		}
	}
	known := slices.DeleteFunc(stored, isDatedInFuture)
	if request.GetNextSlotOnly() { // The schedule was suspended or resumed.
		return r.setNextSlot(ctx, known, report)
	}
	isClaim := !slices.ContainsFunc(known, func(run *tidemarkv1.Run) bool { return sameRun(run, report) })
	if isClaim && !r.LeaseHeld() {
		return nil, Error(codes.Unavailable, tidemarkv1.ErrorReason_ERROR_REASON_NOT_READY,
			"no run can start until the leader has renewed its Lease; try again")
	}
	var answer *tidemarkv1.Run
	var changed []*tidemarkv1.Run
	if request.GetTakeOver() {
		answer, changed = r.takeOverLocked(known, report)
	} else {
		answer, changed = applyReport(known, request)
	}
	for _, run := range changed {
		run.Revision++
		if run.GetState() != tidemarkv1.RunState_RUN_STATE_LOST { // A lost run keeps the time at which its source last reported.
			run.ReportTime = timestamppb.Now()
		}
	}
	if len(changed) > 0 {
		err = r.Table.SaveRuns(ctx, changed)
	}
	return answer, err
}

// setNextSlot stores when the schedule of a run is due again. The time of the report stays, as that is when the run has ended.
func (r *Runs) setNextSlot(ctx context.Context, known []*tidemarkv1.Run, report *tidemarkv1.Run) (*tidemarkv1.Run, error) {
	i := slices.IndexFunc(known, func(run *tidemarkv1.Run) bool { return sameSlot(run, report) })
	if i < 0 {
		return report, nil // The table no longer has the run.
	}
	known[i].NextSlotTime = report.GetNextSlotTime()
	known[i].Revision++
	return known[i], r.Table.SaveRuns(ctx, known[i:i+1])
}

// takeOverLocked gives a lost run to the source of the report. While the server or its table was unavailable, no source could report, so
// all runs look lost. Their sources therefore get takeoverGrace to report first. r.mu must be held.
func (r *Runs) takeOverLocked(known []*tidemarkv1.Run, report *tidemarkv1.Run) (answer *tidemarkv1.Run, changed []*tidemarkv1.Run) {
	i := slices.IndexFunc(known, func(run *tidemarkv1.Run) bool { return sameSlot(run, report) })
	if i < 0 {
		return nil, nil
	}
	run := known[i]
	switch {
	case sameRun(run, report): // the call is repeated, or the source never heard that the run is its own
	case !isLost(run):
		return nil, nil
	case run.GetSource() == "": // The source has handed the run over.
		run.Message = "resumed after its source was stopped"
	case r.available.IsZero() || time.Since(r.available) < takeoverGrace:
		return nil, nil
	default:
		run.Message = "taken over from " + run.GetSource()
	}
	if !isRunning(run) {
		return run, nil
	}
	run.Source = report.GetSource()
	applyDeadline(run)
	return run, []*tidemarkv1.Run{run}
}

func sameRun(a, b *tidemarkv1.Run) bool {
	return a.GetSource() == b.GetSource() && sameSlot(a, b)
}

func sameSlot(a, b *tidemarkv1.Run) bool {
	return a.GetSlotTime().AsTime().Equal(b.GetSlotTime().AsTime())
}

// checkSlotTime refuses a slot in the future, after which nobody could claim earlier ones.
func checkSlotTime(field string, slot *timestamppb.Timestamp) error {
	if early := time.Until(slot.AsTime()); early > model.MaxClockError {
		return FieldError(field, fmt.Sprintf("is %s in the future: correct the clock of the source", early.Round(time.Second)))
	}
	return nil
}

// applyReport returns the run with which to answer a report, and the runs to store. known has the stored runs of the schedule. The cases
// are, in order:
//
//   - The source already owns the run of this slot: update it.
//   - The slot is not later than the newest stored one: store nothing.
//   - The report claims the slot: start its run, if the concurrency policy allows that.
//   - The report is about slots that were left out: store them. One row can stand for several such slots, up to its LastSlotTime.
func applyReport(known []*tidemarkv1.Run, request *tidemarkv1.ReportRunRequest) (answer *tidemarkv1.Run, changed []*tidemarkv1.Run) {
	report := request.GetRun()
	// newest stays nil if the schedule has no run yet. Its getters then return zero values.
	var newest *tidemarkv1.Run
	for _, run := range known {
		if sameRun(run, report) {
			return updateRun(run, request)
		}
		if newest == nil || run.GetSlotTime().AsTime().After(newest.GetSlotTime().AsTime()) {
			newest = run
		}
	}
	if !report.GetSlotTime().AsTime().After(newest.GetLastSlotTime().AsTime()) {
		return newest, nil // another source was first
	}
	if isRunning(report) {
		allowed, ended := applyConcurrencyPolicy(known, request)
		if !allowed {
			return newest, nil
		}
		useOwnClock(report)
		return report, append(ended, report)
	}
	if newest.GetState() == report.GetState() && newest.GetMessage() == report.GetMessage() && newest.GetTiming() == report.GetTiming() {
		newest.Slots += report.GetSlots() // Consecutive slots that were left out for the same reason share one row.
		newest.LastSlotTime, newest.NextSlotTime = report.GetLastSlotTime(), report.GetNextSlotTime()
		return newest, []*tidemarkv1.Run{newest}
	}
	return report, []*tidemarkv1.Run{report}
}

// useOwnClock sets the start of a run to the server's present time, as the clock of its source may be wrong. The deadline moves by the same
// amount.
func useOwnClock(run *tidemarkv1.Run) {
	if run.GetStartTime() == nil {
		return
	}
	difference := time.Since(run.GetStartTime().AsTime())
	run.StartTime = timestamppb.Now()
	if run.GetDeadlineTime() != nil {
		run.DeadlineTime = timestamppb.New(run.GetDeadlineTime().AsTime().Add(difference))
	}
}

// updateRun records the progress of a run. A run that has ended stays as it is.
func updateRun(run *tidemarkv1.Run, request *tidemarkv1.ReportRunRequest) (answer *tidemarkv1.Run, changed []*tidemarkv1.Run) {
	if !isRunning(run) {
		return run, nil
	}
	report := request.GetRun()
	run.State, run.Message = report.GetState(), report.GetMessage()
	run.Completions, run.Succeeded, run.Failed = report.GetCompletions(), report.GetSucceeded(), report.GetFailed()
	if request.GetHandOver() { // The source is stopping. A running run without a source can be taken over at once.
		run.State, run.Source = tidemarkv1.RunState_RUN_STATE_RUNNING, ""
	}
	applyDeadline(run)
	return run, []*tidemarkv1.Run{run}
}

// applyDeadline fails a run that is under way for too long.
func applyDeadline(run *tidemarkv1.Run) {
	if deadline := run.GetDeadlineTime(); isRunning(run) && deadline != nil && !time.Now().Before(deadline.AsTime()) {
		run.State, run.Message = tidemarkv1.RunState_RUN_STATE_FAILED, "past its deadline"
	}
}

// applyConcurrencyPolicy reports whether a new run may start, and ends those that must not go on beside it. The policies are those of a
// CronJob. A lost run ends too, unless the source says that it takes over lost runs, in which case the run counts as under way.
func applyConcurrencyPolicy(known []*tidemarkv1.Run, request *tidemarkv1.ReportRunRequest) (allowed bool, ended []*tidemarkv1.Run) {
	policy := request.GetConcurrencyPolicy()
	keepLost := request.GetKeepLostRuns() && policy != tidemarkv1.ConcurrencyPolicy_CONCURRENCY_POLICY_REPLACE
	for _, run := range known {
		switch {
		case isLost(run) && !keepLost:
			run.State = tidemarkv1.RunState_RUN_STATE_LOST
		case isRunning(run) && policy == tidemarkv1.ConcurrencyPolicy_CONCURRENCY_POLICY_FORBID:
			return false, nil
		case isRunning(run) && policy == tidemarkv1.ConcurrencyPolicy_CONCURRENCY_POLICY_REPLACE:
			run.State = tidemarkv1.RunState_RUN_STATE_REPLACED
		default:
			continue
		}
		ended = append(ended, run)
	}
	return true, ended
}
