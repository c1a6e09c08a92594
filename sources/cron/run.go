package cron

import (
	"context"
	"fmt"
	"hash/fnv"
	"log/slog"
	"slices"
	"time"

	"github.com/cenkalti/backoff/v7"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/text/phrase"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/sources/internal/poll"
)

// A run is to a schedule what a Job is to a CronJob: it asks Tidemark's server to evaluate each of the schedule's services once. A service
// is one container of a workload, and an evaluation computes its recommended size. The slot of a run is the time at which it was due.
//
// The process that executes a run is called its source. It reports its progress to the server every few seconds. If the reports stop, the
// server considers the run lost, and another process that follows the same schedules takes it over.
//
// A run has three steps (execute):
//  1. findServices lists the services in run.waiting, each with the time at which it is due.
//  2. evaluateAll starts the evaluations that are due (startDue), and counts their outcomes (record). It goes on until enough have
//     succeeded or none is left (conclude), or until the run is ended early.
//  3. sendLastReport tells the server how the run has ended.
//
// Two fields are called Completions. r.Completions is the schedule's setting, where 0 means all services. r.report.Completions is how many
// successes this run needs.
//
// An evaluation can fail in two ways. What follows depends on the schedule's BackoffLimit, which is how many failures the run tolerates:
//   - The service fails. Without a limit, that counts as one failure, and the service is not tried again. With a limit, it is retried after
//     10s, 20s, 40s and so on, and each failure counts.
//   - The server is unavailable, which is an outage. The service is retried every two seconds. Without a limit, nothing is counted. With a
//     limit, the outage counts as one failure at once, another 10s later, another 20s after that, and so on (countOutage).

const (
	reportInterval = 5 * time.Second
	// maxReportGap is how long a run goes on starting evaluations without a successful report. The server considers a run lost after a
	// minute without a report, and the last evaluation that was started may take half of that minute.
	maxReportGap = time.Minute - poll.CallTimeout
	// firstRetry and lastRetry are the shortest and the longest of the doubling pauses between two failures that count.
	firstRetry, lastRetry = 10 * time.Second, 5 * time.Minute
	// outageRetryPause is the delay before retrying a service during an outage.
	outageRetryPause = 2 * time.Second
	// stopGrace is how long a source may take to report its runs when it is stopped.
	stopGrace = 500 * time.Millisecond
)

// run evaluates the services of a schedule once.
type run struct {
	*Schedule

	server   runServer
	logger   *slog.Logger
	report   *tidemarkv1.Run // the state and progress, as they are sent to the server
	reported time.Time       // when the last successful report was sent
	waiting  []item          // sorted by the time at which they are due
	running  int             // how many evaluations are under way
	done     chan item       // receives each item when its evaluation has ended
	resumed  bool            // another source began it
	stopped  bool            // this source leaves it unfinished

	outagePauses *backoff.ExponentialBackOff // the pauses between counts of an outage; reset to nil by a success
	outageCounts time.Time                   // the time from which an outage counts as another failure
}

type runServer interface {
	tidemarkv1.RecommendationServiceClient
	tidemarkv1.RunServiceClient
}

// item is a service of a run.
type item struct {
	service string
	due     time.Time
	pauses  *backoff.ExponentialBackOff // nil until the first failure
	err     error                       // of the latest evaluation
}

// execute works until the run is complete, the server ends it, or the context ends.
func (r *run) execute(ctx context.Context) {
	event := "run started"
	if r.resumed {
		event = "run taken over"
	}
	r.logger.InfoContext(ctx, event, "schedule", r.Name, "slot", r.report.GetSlotTime().AsTime())
	poll.Retry(ctx, r.logger, func(ctx context.Context) error {
		err := r.findServices(ctx)
		if err != nil && ctx.Err() == nil {
			r.countOutage(err)
		}
		_ = r.sendReport(ctx) // tells the server how many services there are
		if !isRunning(r.report) {
			return nil
		}
		return err
	})
	r.evaluateAll(ctx)
	r.sendLastReport(ctx)
}

// findServices fills the list of waiting services. If the schedule has a period (`every`) and no `completions`, the services are spread
// evenly over that period. Otherwise all are due at once, those with the oldest evaluation first.
func (r *run) findServices(ctx context.Context) error {
	var services []poll.Service
	current := map[string]bool{} // evaluated successfully since the run began
	err := poll.List(ctx, r.server, &tidemarkv1.Filter{Services: r.Services}, func(s *tidemarkv1.Recommendation) {
		if !r.matches(s.GetLabels()) {
			return
		}
		evaluated := poll.EvaluateTime(s)
		services = append(services, poll.Service{Name: s.GetService(), Evaluated: evaluated})
		if r.resumed && !evaluated.Before(r.report.GetStartTime().AsTime()) && s.GetState() != tidemarkv1.RecommendationState_RECOMMENDATION_STATE_FAILED {
			current[s.GetService()] = true
		}
	})
	if err != nil {
		return err
	}
	slices.SortStableFunc(services, func(a, b poll.Service) int { return a.Evaluated.Compare(b.Evaluated) })
	r.report.Completions = int32(len(services))
	if r.Completions > 0 {
		r.report.Completions = min(r.report.Completions, int32(r.Completions))
	}
	if r.resumed {
		services = r.skipDone(services, current)
	}
	slot := r.report.GetSlotTime().AsTime()
	for _, service := range services {
		due := slot
		if r.Every > 0 && r.Completions == 0 {
			due = slot.Add(offset(service.Name, time.Duration(r.Every)/10*9)) // Use 90% of it, to finish before the next slot.
		}
		r.waiting = append(r.waiting, item{service: service.Name, due: due})
	}
	slices.SortStableFunc(r.waiting, byDue)
	return nil
}

// skipDone returns the services that a run still has to evaluate after it was taken over, and counts the others as succeeded. Nobody stores
// which services a run has done. So a service counts as done if it is in current, which has those that anybody has evaluated successfully
// since the run began.
//
// With `completions`, no more services count as done than the run has reported. Otherwise evaluations that others have requested would soon
// reach that number, and the services that have waited longest would be left out.
func (r *run) skipDone(services []poll.Service, current map[string]bool) []poll.Service {
	done := int32(len(current))
	if r.Completions > 0 {
		done = min(done, r.report.GetSucceeded(), r.report.GetCompletions())
	}
	r.report.Succeeded = done
	// Without a backoff limit, Failed is a number of services, and the resumed run tries those services again.
	if r.BackoffLimit == nil {
		r.report.Failed = 0
	}
	// The services are sorted by their last evaluation, so going backwards skips the most recently evaluated ones.
	var left []poll.Service
	for _, service := range slices.Backward(services) {
		if done > 0 && current[service.Name] {
			done--
		} else {
			left = append(left, service)
		}
	}
	slices.Reverse(left)
	return left
}

func byDue(a, b item) int { return a.due.Compare(b.due) }

// offset returns the time within a period at which a service is due. It is a hash of the name, so that the service is evaluated at even
// intervals from run to run.
func offset(service string, period time.Duration) time.Duration {
	hash := fnv.New64a()
	hash.Write([]byte(service))
	return time.Duration(hash.Sum64() % uint64(period))
}

// evaluateAll evaluates services until the run is over. Only this goroutine changes the run; others make the calls.
func (r *run) evaluateAll(ctx context.Context) {
	evaluating, cancel := context.WithCancel(ctx)
	reports := time.NewTicker(reportInterval)
	defer reports.Stop()
	var deadline <-chan time.Time
	if r.report.GetDeadlineTime() != nil {
		deadline = time.After(time.Until(r.report.GetDeadlineTime().AsTime()))
	}
	r.done = make(chan item, min(int(r.Parallelism), len(r.waiting)))
	for isRunning(r.report) {
		if ctx.Err() != nil {
			r.stopped = true
			// The run ends only in this process. The server keeps it, so that another process can take it over.
			r.end(tidemarkv1.RunState_RUN_STATE_FAILED, "the source was stopped")
			break
		}
		if r.isAhead() {
			r.end(tidemarkv1.RunState_RUN_STATE_FAILED, "the clock was set back to before its slot")
			break
		}
		nextDue := r.startDue(evaluating)
		if r.running == 0 && nextDue == nil {
			r.conclude()
			break
		}
		select {
		case item := <-r.done:
			r.running--
			if ctx.Err() == nil { // otherwise it may have been cancelled
				r.record(item)
			}
		case <-nextDue:
		case <-reports.C:
			err := r.sendReport(ctx) // If it fails, the next report has the same information.
			if err != nil && ctx.Err() == nil && r.isReportOverdue() {
				r.countOutage(err)
			}
		case <-deadline:
			_ = r.sendReport(ctx) // The server answers that the run has exceeded its deadline, which ends the loop.
		case <-ctx.Done():
		}
	}
	cancel()
	for range r.running {
		<-r.done
	}
}

// startDue starts the evaluations that are due, within the parallelism, and no more than the run still needs to succeed. It returns a
// channel that fires when startDue should be called again. The channel is nil if nothing waits, or if a running evaluation has to end
// first.
func (r *run) startDue(ctx context.Context) <-chan time.Time {
	needed := int(r.report.GetCompletions() - r.report.GetSucceeded())
	for len(r.waiting) > 0 && r.running < min(needed, int(r.Parallelism)) {
		if r.isReportOverdue() {
			return time.After(reportInterval)
		}
		next := r.waiting[0]
		if next.due.After(time.Now()) {
			return time.After(time.Until(next.due))
		}
		r.waiting = r.waiting[1:]
		r.running++
		go func() { r.done <- r.evaluate(ctx, next) }()
	}
	return nil
}

// isAhead reports whether the run's slot is in the future, which means that the clock has been set back since the run began. The run has to
// end then: its services would wait for the slot, and the server accepts no report of such a run.
func (r *run) isAhead() bool { return model.IsAhead(r.report.GetSlotTime().AsTime()) }

// isReportOverdue reports whether the last successful report is so old that another source or another run may soon take over.
func (r *run) isReportOverdue() bool { return time.Since(r.reported) > maxReportGap }

func (r *run) evaluate(ctx context.Context, i item) item {
	ctx, cancel := context.WithTimeout(ctx, poll.CallTimeout)
	defer cancel()
	_, i.err = r.server.Evaluate(ctx, &tidemarkv1.EvaluateRequest{Service: i.service, Trigger: tidemarkv1.Trigger_TRIGGER_PERIODIC})
	return i
}

// record counts the outcome of an evaluation, and schedules a retry if necessary.
func (r *run) record(i item) {
	switch code := status.Code(i.err); {
	case code == codes.OK:
		r.report.Succeeded++
		r.outagePauses = nil
	case code == codes.NotFound: // the service is gone
		if r.Completions == 0 { // The run needs all of its services to succeed, and those are now one fewer.
			r.report.Completions--
		}
	// These errors say nothing about the service, so it is tried again soon. With a backoff limit, a timeout is a failure of the service
	// instead, and falls to the default case.
	case code == codes.Unavailable, code == codes.Canceled, code == codes.DeadlineExceeded && r.BackoffLimit == nil:
		r.countOutage(i.err)
		r.retry(i, outageRetryPause)
	default:
		r.countFailure(i.service + ": " + status.Convert(i.err).Message())
		if r.BackoffLimit == nil {
			return
		}
		if i.pauses == nil {
			i.pauses = newPauses()
		}
		r.retry(i, i.pauses.NextBackOff())
	}
}

func newPauses() *backoff.ExponentialBackOff {
	return &backoff.ExponentialBackOff{InitialInterval: firstRetry, Multiplier: 2, MaxInterval: lastRetry}
}

// countFailure counts a failure, and ends the run if that exceeds its backoff limit.
func (r *run) countFailure(message string) {
	r.report.Failed++
	r.setMessage(message)
	if r.BackoffLimit != nil && r.report.GetFailed() > int32(*r.BackoffLimit) {
		r.end(tidemarkv1.RunState_RUN_STATE_FAILED, fmt.Sprintf("backoff limit of %d exceeded; last failure: %s", *r.BackoffLimit, message))
	}
}

// countOutage counts an unavailable server against the backoff limit, but only as often as one failing service would count. During an
// outage every call fails at once. If each of them counted, a mere restart of the server would use up any limit.
func (r *run) countOutage(err error) {
	if r.BackoffLimit == nil || time.Now().Before(r.outageCounts) {
		return
	}
	if r.outagePauses == nil {
		r.outagePauses = newPauses()
	}
	r.outageCounts = time.Now().Add(r.outagePauses.NextBackOff())
	r.countFailure("the server is unavailable: " + status.Convert(err).Message())
}

// retry evaluates a service again after a pause.
func (r *run) retry(i item, pause time.Duration) {
	i.due = time.Now().Add(pause)
	place, _ := slices.BinarySearchFunc(r.waiting, i, byDue)
	r.waiting = slices.Insert(r.waiting, place, i)
}

// conclude ends a run when all evaluations are done.
func (r *run) conclude() {
	missing := r.report.GetCompletions() - r.report.GetSucceeded()
	switch {
	case missing > 0 && r.report.GetFailed() > 0:
		r.end(tidemarkv1.RunState_RUN_STATE_FAILED, fmt.Sprintf("%d services failed; last failure: %s", missing, r.report.GetMessage()))
	case r.report.GetSucceeded() == 0:
		r.end(tidemarkv1.RunState_RUN_STATE_COMPLETE, "no service matches")
	default:
		r.end(tidemarkv1.RunState_RUN_STATE_COMPLETE, r.report.GetMessage())
	}
}

func (r *run) end(state tidemarkv1.RunState, message string) {
	r.report.State = state
	r.setMessage(message)
}

// setMessage cuts a message to what the server accepts in a report.
func (r *run) setMessage(message string) {
	const longest = 1000
	r.report.Message = phrase.Shorten(message, longest)
}

// sendReport sends the run's progress to the server. The server may answer that the run is over, or belongs to another source.
func (r *run) sendReport(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, poll.CallTimeout)
	defer cancel()
	sent := time.Now()
	response, err := r.server.ReportRun(ctx, &tidemarkv1.ReportRunRequest{Run: r.report, HandOver: r.stopped})
	if err != nil {
		return err
	}
	r.reported = sent
	recorded := response.GetRun()
	if !sameRun(recorded, r.report) {
		r.end(tidemarkv1.RunState_RUN_STATE_LOST, "the run is left to another source")
		return nil
	}
	r.report = recorded // If the server has ended the run, isRunning is false from here on.
	return nil
}

// sendLastReport reports the end of the run, and retries until that succeeds. If the source is being stopped, it makes one short attempt.
func (r *run) sendLastReport(ctx context.Context) {
	poll.Retry(ctx, r.logger, func(ctx context.Context) error {
		if r.isAhead() {
			return nil
		}
		return r.sendReport(ctx)
	})
	if ctx.Err() != nil {
		stopping, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopGrace)
		defer cancel()
		_ = r.sendReport(stopping) // if that fails, the run is taken over when it is lost
	}
	r.logger.InfoContext(ctx, "run finished", "schedule", r.Name, "slot", r.report.GetSlotTime().AsTime(), "state", r.report.GetState(),
		"succeeded", r.report.GetSucceeded(), "failed", r.report.GetFailed(), "message", r.report.GetMessage())
}
