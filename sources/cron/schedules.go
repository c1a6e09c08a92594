// Package cron requests evaluations on the schedules in a file, with the semantics of Jobs and CronJobs.
//
// This package is not part of Tidemark's stable API, and may change in any release.
package cron

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"
	"uuid"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/internal/input/yamlfile"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/sources/internal/poll"
)

// Schedules asks Tidemark's server to evaluate services, which computes their recommended sizes, when the schedules in a file are due. Each
// time at which a schedule is due is a slot, and the work for one slot is a run.
//
// Several processes, called sources, may follow the same file. Each of them reports every slot to the server. The server gives the slot to
// the first one, and records what became of it. If that process dies or is stopped, its run is lost, and another process takes it over.
//
// Once a second, advanceAll takes these steps:
//  1. reload reads the file if it has changed.
//  2. advance reports the slots that have come due since the newest run that the server has recorded. scheduled.next proposes whether each
//     is to run, was missed or is skipped. If the server gives a run to this process, start executes it.
//  3. takeOverLost looks for lost runs, and continues them.
//
// For example, an hourly schedule last ran at 9:00, and the process comes back at 12:10. Its first report says that the slots 10:00 and
// 11:00 were missed. Its second report starts the run for 12:00. With a starting deadline of five minutes, that slot is missed too.
type Schedules struct {
	Server  runServer
	File    string // read again when it changes
	Logger  *slog.Logger
	Monitor *monitor.Monitor // optional

	source    string // the name of this process
	content   []byte // what the file had when it was last read
	problem   string // the last error about the file, so that it is logged only once
	schedules map[string]*scheduled
	runs      sync.WaitGroup
	active    sync.Map // has the runKey of each run that this process works on
}

// scheduled is a schedule and what is known of its slots.
type scheduled struct {
	*Schedule

	begin   time.Time       // when this process first read the schedule with its present timing
	added   bool            // it was added to the file while this process was running
	newest  *tidemarkv1.Run // the newest run, as recorded by the server
	synced  time.Time       // when newest was read from the server; zero before that
	blocked time.Time       // the slot that could not start because an earlier run was still under way
	cancel  func()          // ends the latest run of this process

	watching atomic.Bool // another process may have a run under way, so takeOverLost has to check whether that run gets lost
	watched  time.Time   // when takeOverLost last checked
}

// Run works until the context ends.
func (s *Schedules) Run(ctx context.Context) {
	s.source = uuid.New().String()
	if host, err := os.Hostname(); err == nil {
		s.source = host + "/" + s.source[:8]
	}
	s.schedules = map[string]*scheduled{}
	poll.Repeat(ctx, time.Second, s.Logger, poll.Monitored(s.Monitor, "schedules", s.advanceAll))
	s.runs.Wait()
}

// advanceAll handles the slots of all schedules that are due. A schedule that fails does not delay the others.
func (s *Schedules) advanceAll(ctx context.Context) error {
	s.reload(ctx)
	var failures []error
	for _, schedule := range s.schedules {
		err := s.advance(ctx, schedule)
		if err == nil {
			err = s.takeOverLost(ctx, schedule)
		}
		if err != nil {
			failures = append(failures, fmt.Errorf("schedule %s: %w", schedule.Name, err))
		}
	}
	return errors.Join(failures...)
}

// reload reads the file if it has changed. A file with errors changes nothing. Runs in progress continue.
func (s *Schedules) reload(ctx context.Context) {
	content, err := yamlfile.ReadFile(s.File)
	if err == nil && s.content != nil && bytes.Equal(content, s.content) {
		return
	}
	s.content = content
	var read []*Schedule
	if err == nil {
		read, err = ReadSchedules(s.File, content)
	}
	if err != nil {
		if err.Error() != s.problem {
			s.Logger.ErrorContext(ctx, "cannot reload the schedules, keeping the previous ones", "error", err)
		}
		s.problem = err.Error()
		s.Monitor.SetProblem("file", fmt.Errorf("the schedules file is not in effect: %w", err))
		return
	}
	s.problem = ""
	s.Monitor.SetProblem("file", nil)
	schedules := make(map[string]*scheduled, len(read))
	for _, schedule := range read {
		known := s.schedules[schedule.Name]
		if known == nil {
			known = &scheduled{added: len(s.schedules) > 0}
		}
		if known.Schedule == nil || known.Timing.String() != schedule.Timing.String() {
			known.begin = time.Now()
		}
		known.Schedule = schedule
		schedules[schedule.Name] = known
		s.Logger.InfoContext(ctx, "schedule read", "schedule", schedule.Name, "next", schedule.Timing.Next(time.Now()), "suspend", schedule.Suspend)
	}
	s.schedules = schedules
}

// advance reports each slot that has not been recorded yet, oldest first, and starts a run if the server agrees. The server answers each
// report with the run that it has recorded, which may be that of another process.
func (s *Schedules) advance(ctx context.Context, schedule *scheduled) error {
	// The newest run may be dated in the future. If the clock has been set back, the server no longer counts that run, so the newest run
	// has to be read again. If only this process's clock is behind, the answer stays the same, so it is read only once per reportInterval.
	mayBeOutdated := model.IsAhead(schedule.newest.GetLastSlotTime().AsTime()) && time.Since(schedule.synced) >= reportInterval
	if model.IsAhead(schedule.begin) { // The clock has been set back.
		schedule.begin = time.Now()
	}
	if schedule.synced.IsZero() || mayBeOutdated {
		if err := s.sync(ctx, schedule); err != nil {
			return err
		}
	}
	for {
		report := schedule.next(time.Now())
		if report == nil {
			return s.reportSuspension(ctx, schedule)
		}
		report.Source = s.source
		calling, cancel := context.WithTimeout(ctx, poll.CallTimeout)
		response, err := s.Server.ReportRun(calling, &tidemarkv1.ReportRunRequest{
			Run: report, ConcurrencyPolicy: tidemarkv1.ConcurrencyPolicy(schedule.Concurrency), KeepLostRuns: true,
		})
		cancel()
		if err != nil {
			return err
		}
		recorded := response.GetRun()
		if recorded.GetSource() != s.source {
			schedule.watching.Store(true)
		}
		if !recorded.GetLastSlotTime().AsTime().After(schedule.newest.GetLastSlotTime().AsTime()) {
			schedule.blocked = report.GetSlotTime().AsTime() // The server has not recorded the slot, because a run is under way.
			schedule.watching.Store(true)
			return nil
		}
		schedule.newest = recorded
		switch {
		case recorded.GetSource() != s.source: // another process was first
		case isRunning(recorded):
			if schedule.Concurrency == concurrency(tidemarkv1.ConcurrencyPolicy_CONCURRENCY_POLICY_REPLACE) && schedule.cancel != nil {
				schedule.cancel()
			}
			s.start(ctx, schedule, &run{report: recorded})
		case schedule.Suspend: // Skipping is intended, and needs no warning.
		default:
			s.Logger.WarnContext(ctx, "run not started", "schedule", schedule.Name, "slot", report.GetSlotTime().AsTime(),
				"slots", report.GetSlots(), "reason", report.GetMessage())
		}
	}
}

// reportSuspension tells the server that a schedule has been suspended or resumed since its last slot. Otherwise the server would learn
// that only with the next slot, which may be a day away.
func (s *Schedules) reportSuspension(ctx context.Context, schedule *scheduled) error {
	// The server knows a schedule as suspended if its newest run names no next slot.
	seemsSuspended := schedule.newest.GetNextSlotTime() == nil
	if schedule.newest == nil || seemsSuspended == schedule.Suspend {
		return nil
	}
	report := proto.CloneOf(schedule.newest)
	report.Source, report.NextSlotTime = s.source, schedule.nextSlot(time.Now())
	ctx, cancel := context.WithTimeout(ctx, poll.CallTimeout)
	defer cancel()
	if _, err := s.Server.ReportRun(ctx, &tidemarkv1.ReportRunRequest{Run: report, NextSlotOnly: true}); err != nil {
		return err
	}
	schedule.newest = report
	return nil
}

func isRunning(run *tidemarkv1.Run) bool {
	return run.GetState() == tidemarkv1.RunState_RUN_STATE_RUNNING
}

// sync asks the server for the newest run of a schedule.
func (s *Schedules) sync(ctx context.Context, schedule *scheduled) error {
	ctx, cancel := context.WithTimeout(ctx, poll.CallTimeout)
	defer cancel()
	response, err := s.Server.ListRuns(ctx, &tidemarkv1.ListRunsRequest{Schedules: []string{schedule.Name}})
	if err != nil {
		return err
	}
	schedule.newest = nil
	for _, run := range response.GetRuns() {
		if run.GetSlotTime().AsTime().After(schedule.newest.GetSlotTime().AsTime()) {
			schedule.newest = run
		}
	}
	schedule.synced = time.Now()
	schedule.watching.Store(true)
	return nil
}

// takeOverLost resumes the runs whose source is gone. It asks the server only while another process has a run under way.
// A schedule that has been suspended since still finishes its run.
func (s *Schedules) takeOverLost(ctx context.Context, schedule *scheduled) error {
	if time.Since(schedule.watched) < reportInterval || !schedule.watching.Swap(false) {
		return nil
	}
	calling, cancel := context.WithTimeout(ctx, poll.CallTimeout)
	defer cancel()
	listed, err := s.Server.ListRuns(calling, &tidemarkv1.ListRunsRequest{Schedules: []string{schedule.Name}})
	if err != nil {
		schedule.watching.Store(true)
		return err
	}
	schedule.watched = time.Now()
	for _, other := range listed.GetRuns() {
		// Skip the runs of this process, and those that are over. A run is resumable if it is lost and may be taken over.
		if _, isOwn := s.active.Load(keyOf(other)); isOwn || (!isRunning(other) && !other.GetResumable()) {
			continue
		}
		schedule.watching.Store(true)
		if !other.GetResumable() {
			continue
		}
		other.Source, other.State = s.source, tidemarkv1.RunState_RUN_STATE_RUNNING
		response, err := s.Server.ReportRun(calling, &tidemarkv1.ReportRunRequest{Run: other, TakeOver: true})
		if err != nil {
			return err
		}
		if recorded := response.GetRun(); sameRun(recorded, other) && isRunning(recorded) {
			s.start(ctx, schedule, &run{report: recorded, resumed: true})
		}
	}
	return nil
}

// runKey identifies a run, whoever owns it.
type runKey struct {
	schedule   string
	slotMillis int64
}

func keyOf(run *tidemarkv1.Run) runKey {
	return runKey{run.GetSchedule(), run.GetSlotTime().AsTime().UnixMilli()}
}

// sameRun reports whether two reports are of one run and one owner.
func sameRun(a, b *tidemarkv1.Run) bool {
	return a.GetSource() == b.GetSource() && keyOf(a) == keyOf(b)
}

// start executes a run in the background. The caller sets only r.report and r.resumed, and start fills in the rest.
func (s *Schedules) start(ctx context.Context, schedule *scheduled, r *run) {
	ctx, cancel := context.WithCancel(ctx)
	schedule.cancel = cancel
	r.Schedule, r.server, r.logger, r.report = schedule.Schedule, s.Server, s.Logger, proto.CloneOf(r.report)
	key := keyOf(r.report)
	s.active.Store(key, nil)
	s.runs.Go(func() {
		defer cancel()
		r.execute(ctx)
		s.active.Delete(key)
		if r.report.GetState() == tidemarkv1.RunState_RUN_STATE_LOST { // Another process has taken it over, and may die too.
			schedule.watching.Store(true)
		}
	})
}

// next returns the report for the oldest slots that the server has not recorded, or nil if there are none. Only the latest due slot may
// still be started. Earlier ones are reported as missed or skipped, and one report may stand for several of them. The caller calls next
// again for the remaining slots.
func (s *scheduled) next(now time.Time) *tidemarkv1.Run {
	// A recorded run stands for the slots from its SlotTime to its LastSlotTime. Those differ only for slots that were not run.
	since := s.newest.GetLastSlotTime().AsTime()
	if (s.added || s.newest.GetTiming() != s.Timing.String()) && since.Before(s.begin) {
		// The schedule is new, had another timing, or was not in the file for a while. Its slots from before begin were not missed.
		since = s.begin
	}
	first := s.Timing.Next(since)
	if first.After(now) {
		return nil
	}
	// Count the slots that are due, from first to last.
	slots, beforeLast, last := int32(1), first, first
	for slot := s.Timing.Next(last); !slot.After(now); slot = s.Timing.Next(last) {
		slots, beforeLast, last = slots+1, last, slot
	}

	report := &tidemarkv1.Run{Schedule: s.Name, Timing: s.Timing.String(), SlotTime: timestamppb.New(first)}
	late := s.StartingDeadline > 0 && now.Sub(last) > time.Duration(s.StartingDeadline)
	switch {
	case s.Suspend:
		report.State, report.Message = tidemarkv1.RunState_RUN_STATE_SKIPPED, "the schedule is suspended"
	// The first slot has waited for an earlier run to end. Now its starting deadline has passed, or the next slot is due.
	case s.blocked.Equal(first) && (late || slots > 1):
		report.State, report.Message = tidemarkv1.RunState_RUN_STATE_SKIPPED, "the previous run was still active"
		slots, last = 1, first
	case slots > 1: // All but the last slot are missed. The next call handles the last one.
		report.State, report.Message = tidemarkv1.RunState_RUN_STATE_MISSED, unavailableMessage
		slots, last = slots-1, beforeLast
	case late:
		report.State, report.Message = tidemarkv1.RunState_RUN_STATE_MISSED, unavailableMessage
	default:
		report.State, report.StartTime = tidemarkv1.RunState_RUN_STATE_RUNNING, timestamppb.New(now)
		if s.ActiveDeadline > 0 {
			report.DeadlineTime = timestamppb.New(now.Add(time.Duration(s.ActiveDeadline)))
		}
	}
	report.Slots, report.LastSlotTime, report.NextSlotTime = slots, timestamppb.New(last), s.nextSlot(last)
	return report
}

// nextSlot returns when the schedule is due after a time, or nil if it is suspended.
func (s *scheduled) nextSlot(after time.Time) *timestamppb.Timestamp {
	if s.Suspend {
		return nil
	}
	return timestamppb.New(s.Timing.Next(after))
}

const unavailableMessage = "the source or the server was unavailable"
