// Package agent applies recommendations. An Agent watches them and passes each one that changes a size to an Actuator: a
// webhook, a program, or Kubernetes.
//
// It applies only the target of a recommendation, which is the size that the service should have now. If a policy only observes, the target
// is the current size, so the agent does nothing. Once a target is applied, later revisions of the recommendation with the same target
// count as applied too, until the server has seen the service with another size.
//
// A "rescue" is an urgent raise, such as after an OOM kill. A "surge" is load that needs more CPU at once. That CPU is "temporary": it is
// taken back afterwards, and the rest of the size is "lasting". Rescues and surges have rate limits of their own, so that ordinary changes
// never delay them.
package agent

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	"k8s.io/client-go/util/workqueue"

	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

const (
	// workers is how many attempts are made at once from each queue.
	workers = 8
	// A failed attempt is repeated after a second, then two, and so on up to a minute.
	minRetry = time.Second
	maxRetry = time.Minute
	// recheckDelay is how long a service waits if its recommendation may be out of date. Other services go ahead meanwhile.
	recheckDelay = time.Second
	// maxOutageForRescues is how long rescues continue while the server is unreachable. After that, recommendations are out of date.
	// Somebody may also have stopped the server on purpose, to stop all changes.
	maxOutageForRescues = time.Minute
	// repeatDeferred is how often a change that is still deferred is reported again. The server limits the scale-downs per hour, and the
	// repeated report keeps a stalled one counting against that limit.
	repeatDeferred = 20 * time.Minute
	// lastReports is how long an agent that stops may send its last reports.
	lastReports = 5 * time.Second
)

// NoLimit is the value of Config.MaxChangesPerMinute that lets any number of services change at once.
const NoLimit = -1

const defaultChangesPerMinute = 60

// Config says what an agent does.
type Config struct {
	Client   *tidemark.Client
	Actuator Actuator
	// Filter selects services; all when nil.
	Filter *tidemarkv1.Filter
	// Name is the name of the agent in its reports.
	Name string
	// MaxChangesPerMinute is the maximum number of services that begin to change within a minute: 60 by default, or NoLimit. Services that
	// are running out of memory are counted separately, so that no other change delays them. An attempt that fails or is refused does not
	// count, and is repeated only when no first attempt is waiting. Surges of CPU have a separate limit that is 50 times as high, and so do
	// the changes that take this CPU away again.
	MaxChangesPerMinute int
	// StopFile is the path of a file that pauses the agent while it exists.
	StopFile string
	// Groups says that the actuator also resizes groups, which are further sets of replicas that a policy defines beside a service.
	// Otherwise a recommendation that changes only groups is ignored.
	Groups bool
	// DryRun is true if the actuator changes nothing. Then nothing is reported to the server.
	DryRun bool
	Logger *slog.Logger
	// CheckRole makes Run fail before any change if the client's token may not report changes. A dry run does not check.
	CheckRole bool
	// Monitor gets the agent's metrics and readiness. It may be nil.
	Monitor *monitor.Monitor
}

// Agent follows recommendations and applies them. A change goes through these steps:
//
//  1. follow receives a recommendation from the server. If it asks for a change, updateLocked stores it in services, and queues the
//     service.
//  2. work takes the service from its queue when the rate limit allows. begin marks the service as busy, so it has one attempt at a time.
//  3. apply calls the actuator, and reports the outcome to the server: applied, deferred (not complete yet), refused or failed.
//  4. finish drops the service if the change is applied or refused for good. Otherwise it chooses the queue for the next attempt.
//
// For example, an actuator may resize three pods with one attempt each. The first attempt waits for the rate limit, and ends as "deferred".
// The other two are further steps, which have no rate limit. The last one ends as "applied".
//
// A newer recommendation may arrive at any time. It replaces the stored one, but does not interrupt an attempt. If it arrives during a
// successful attempt for the same target, it counts as applied too (recordApplied). Otherwise it is tried next.
type Agent struct {
	Config

	// Each kind of change has its own rate limit, and three queues. "first" is for first attempts, "retries" is for attempts after a
	// failure or a refusal, and "steps" is for the further steps of a change that has begun.
	changes          limitedQueues // for ordinary changes
	rescues          limitedQueues // for services that are running out of memory
	surges           limitedQueues // for adding temporary CPU that is needed at once
	temporaryChanges limitedQueues // for other changes of only temporary CPU
	backoff          workqueue.TypedRateLimiter[string]
	controller       Controller // nil if the actuator is not one
	relay            Relay      // likewise; a Relay passes targets on to another autoscaler
	replica          Replica    // likewise; a Replica may stand by while another process acts
	updating         sync.Mutex // held while a recommendation is taken in, and while an attempt ends
	attempts         *prometheus.CounterVec
	reports          *reports
	applied          *appliedTargets           // the targets that are applied, but that the server may still ask for
	constraints      *constraintReporter       // repeats why a change was cut short, such as by a quota; nil in a dry run
	sizes            *sizes                    // detects services that somebody else has resized
	paused           atomic.Bool               // by TogglePause
	unreachableSince atomic.Pointer[time.Time] // when the server was lost; nil while it is there
	wasPaused        atomic.Bool               // what isPaused returned last

	mu       sync.Mutex
	services map[string]*service // those that have to change, by name
}

// service is a service that has to change.
type service struct {
	recommendation *tidemarkv1.Recommendation       // the newest; nil when there is nothing left to do
	surge          *tidemarkv1.Recommendation       // the part of the recommendation that adds temporary CPU, and is applied first
	appliedSurge   *tidemarkv1.Recommendation       // that part, once it is applied
	queue          queue                            // where the service waits; its entries in other queues are stale
	busy           bool                             // an attempt is under way, perhaps with an older recommendation
	tried          bool                             // an attempt has begun with the newest recommendation
	failing        bool                             // its last attempt failed or was refused
	isHurried      bool                             // since its last attempt began, the actuator has asked for the next one at once
	isConfirmed    bool                             // the server has seen it with its target; see confirmsChange
	reported       *tidemarkv1.ReportScalingRequest // the last report about the newest recommendation, or nil
	reportTime     time.Time
}

// New returns an agent.
func New(config Config) *Agent {
	config.MaxChangesPerMinute = cmp.Or(config.MaxChangesPerMinute, defaultChangesPerMinute)
	a := &Agent{
		Config:   config,
		backoff:  workqueue.NewTypedItemExponentialFailureRateLimiter[string](minRetry, maxRetry),
		reports:  newReports(config.Client, config.Logger),
		applied:  &appliedTargets{services: map[string]appliedTarget{}},
		services: make(map[string]*service),
	}
	// The second argument is the burst. Ordinary changes have a burst of 1, which spaces them evenly, so that a scale-up never waits for
	// the next minute. Rescues and surges may use half of their limit at once, because OOM kills and load hit many services together.
	a.changes = a.newLimitedQueues(config.MaxChangesPerMinute, 1)
	a.rescues = a.newLimitedQueues(config.MaxChangesPerMinute, max(1, config.MaxChangesPerMinute/2))
	a.surges = a.newLimitedQueues(temporaryRate*config.MaxChangesPerMinute, temporaryRate*config.MaxChangesPerMinute/2)
	a.temporaryChanges = a.newLimitedQueues(temporaryRate*config.MaxChangesPerMinute, 1)
	a.controller, _ = config.Actuator.(Controller)
	a.replica, _ = config.Actuator.(Replica)
	a.relay, _ = config.Actuator.(Relay)
	if a.relay != nil {
		a.relay.Connect(func(service string) { a.Recheck(service, a.relay.Latest) })
	}
	if mediator, ok := config.Actuator.(Mediator); ok {
		mediator.Attach(a)
	}
	a.registerMetrics()
	sizer, _ := config.Actuator.(Sizer)
	if config.DryRun {
		sizer = nil
	} else {
		a.constraints = &constraintReporter{reports: a.reports, agent: config.Name, isActing: a.isActing, services: map[string]*constraintState{}}
	}
	a.sizes = newSizes(sizer, config.Name, a.reports, a.applied, config.Logger)
	return a
}

// Run follows recommendations and applies them until ctx ends or the server refuses the agent, and returns why. It must be
// called once.
func (a *Agent) Run(ctx context.Context) error {
	// Reports are sent for a few seconds after ctx has ended, so that the server learns the outcome of the last attempts.
	reporting, stopReporting := context.WithCancel(context.WithoutCancel(ctx))
	defer stopReporting()
	reported := make(chan struct{})
	go func() {
		defer close(reported)
		a.reports.run(reporting)
	}()

	group, ctx := errgroup.WithContext(ctx)
	if a.controller != nil {
		group.Go(func() error { return a.controller.Run(ctx, a.pauseReason) })
	}
	for _, w := range []limitedQueues{a.changes, a.rescues, a.surges, a.temporaryChanges} {
		group.Go(func() error { return a.work(ctx, w.first, w.limiter, 0) })
		group.Go(func() error { return a.work(ctx, w.retries, w.limiter, w.limiter.pause) })
		group.Go(func() error { return a.work(ctx, w.steps, newLimiter(0, 0), 0) }) // Further steps have no rate limit.
		for _, q := range []queue{w.first, w.retries, w.steps} {
			context.AfterFunc(ctx, q.ShutDown)
		}
	}
	context.AfterFunc(ctx, a.sizes.queue.ShutDown)
	group.Go(func() error { return a.sizes.run(ctx) })
	group.Go(func() error { return a.follow(ctx) })
	err := group.Wait()

	a.reports.queue.ShutDown()
	timer := time.AfterFunc(lastReports, stopReporting)
	defer timer.Stop()
	<-reported
	return err
}

// follow keeps the newest recommendation of each service that has to change.
func (a *Agent) follow(ctx context.Context) error {
	if a.CheckRole && !a.DryRun {
		if err := a.checkRole(ctx); err != nil {
			return err
		}
	}
	_, isRestarter := a.Actuator.(Restarter)
	request := &tidemarkv1.WatchRecommendationsRequest{Filter: a.Filter, HeedsNeedsRestart: isRestarter, AppliesTemporaryCpu: a.appliesTemporaryCPU()}
	request.ResizesInPlace = a.controller != nil && a.appliesTemporaryCPU()
	for event, err := range a.Client.WatchCovering(ctx, request, a.coverage) {
		switch {
		case err != nil:
			return err
		case event.Recommendation != nil:
			// viewOf removes temporary CPU if the actuator cannot apply it.
			a.update(event.Recommendation.GetService(), a.viewOf(event.Recommendation))
		case event.Removed != "":
			a.update(event.Removed, nil)
		case event.Synced:
			a.unreachableSince.Store(nil)
			if a.relay != nil {
				a.relay.Synced()
			}
			if a.replica != nil {
				a.replica.Synced()
			} else {
				a.Monitor.SetReady()
			}
			a.Logger.InfoContext(ctx, "following the recommendations")
		case event.Interrupted != nil:
			a.setUnreachable(ctx, event.Interrupted)
		}
	}
	return nil
}

// coverage tells the server where the agent applies targets. An empty Coverage means nowhere, and nil means wherever the filter matches.
func (a *Agent) coverage() *tidemarkv1.Coverage {
	const maxNamespaces = 10_000 // the limit of the API
	if a.DryRun {
		return &tidemarkv1.Coverage{}
	}
	limited, ok := a.Actuator.(interface{ Coverage() *tidemarkv1.Coverage })
	if !ok {
		return nil
	}
	coverage := limited.Coverage()
	if len(coverage.GetNamespaces()) > maxNamespaces {
		return nil
	}
	return coverage
}

// setUnreachable records that the server cannot be reached.
func (a *Agent) setUnreachable(ctx context.Context, err error) {
	if a.unreachableSince.CompareAndSwap(nil, new(time.Now())) {
		a.Logger.WarnContext(ctx, "the server cannot be reached; trying again", "error", err)
	}
}

// update replaces the recommendation of a service; nil when the service is gone.
func (a *Agent) update(name string, r *tidemarkv1.Recommendation) {
	a.updating.Lock()
	defer a.updating.Unlock()
	a.updateLocked(name, r)
}

// updateLocked does the work of update. a.updating must be held.
//
// There are three cases. If the recommendation asks for a change that is not applied yet, the service is queued. If it only shows that the
// change in progress has reached the server, that change goes on. Otherwise any pending change is dropped.
func (a *Agent) updateLocked(name string, r *tidemarkv1.Recommendation) {
	if a.controller != nil && !a.controller.Observe(name, r) {
		r = nil
	}
	// The target may have been applied for an earlier revision. Then it is not applied again, but only reported for this revision.
	report, isApplied := a.applied.observe(name, r)
	if report != nil && !a.DryRun && a.isActing() {
		a.reports.add(report)
	}
	if !isApplied && a.wantsChange(r) {
		a.sizes.watch(name, nil) // The size is about to change, so a difference is not somebody else's resize.
		a.constraints.observe(name, r)
	} else {
		a.sizes.watch(name, r)
		if a.confirmsChange(r) {
			a.setConfirmed(name)
			return
		}
		a.constraints.observe(name, r)
		r = nil
	}
	a.mu.Lock()
	s := a.services[name]
	if s == nil {
		s = &service{}
		a.services[name] = s
	}
	// surgeOf splits off the temporary CPU, if there is any, so that it can be applied before the rest of the target.
	s.recommendation, s.surge, s.tried, s.isConfirmed, s.reported = r, surgeOf(r), false, false, nil
	if sameChange(s.appliedSurge, s.surge) {
		s.surge = nil // The temporary CPU is applied already.
	} else {
		s.appliedSurge = nil
	}
	s.queue = a.firstQueue(s)
	queue := s.queue
	if r == nil && !s.busy {
		delete(a.services, name)
	}
	a.mu.Unlock()

	a.backoff.Forget(name)
	if r != nil {
		queue.Add(name)
	}
}

// confirmsChange reports whether a new recommendation only shows that a change in progress has reached the server: its current size is the
// target that a Controller is still applying. The change may not have taken effect yet, so the agent keeps the earlier recommendation until
// the Controller returns an outcome.
func (a *Agent) confirmsChange(r *tidemarkv1.Recommendation) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	s := a.services[r.GetService()]
	if a.controller == nil || s == nil {
		return false
	}
	// A change that has not been tried has not begun, so the new size cannot be its result. A Relay is the exception: the autoscaler to
	// which it has passed the target goes on resizing while a new revision of the recommendation waits for the rate limit.
	if !s.tried && a.relay == nil {
		return false
	}
	begun := s.recommendation
	if model.CPULimitChange(begun) != 0 && r.GetCurrentLimits().GetCpuMillis() != begun.GetTargetLimits().GetCpuMillis() {
		return false // The change also moves the CPU limit, and the server has not seen the new limit.
	}
	return !model.Differs(r.GetCurrent(), begun.GetTarget()) && model.SameGroupTargets(r, begun)
}

// setConfirmed records that the server has seen a service with its target size, while the change is still in progress. a.updating must be
// held, so that the attempt cannot end meanwhile.
func (a *Agent) setConfirmed(name string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.services[name].isConfirmed = true
}

// wantsChange reports whether a recommendation asks for a change that no agent has reported as applied.
func (a *Agent) wantsChange(r *tidemarkv1.Recommendation) bool {
	report := r.GetScalingReport()
	if report.GetRevision() == r.GetRevision() && report.GetOutcome() == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED {
		return false
	}
	return model.HasChange(r) || a.changesGroups(r)
}

// changesGroups reports whether a recommendation has a change of groups that the actuator makes.
func (a *Agent) changesGroups(r *tidemarkv1.Recommendation) bool {
	return a.Groups && model.ChangesGroups(r)
}

// pending returns the recommendation that a service has yet to get, or nil.
func (a *Agent) pending(name string) *tidemarkv1.Recommendation {
	a.mu.Lock()
	defer a.mu.Unlock()
	if s := a.services[name]; s != nil {
		return s.recommendation
	}
	return nil
}

// grows reports whether a service's target has more CPU, memory or replicas than its current size.
func (a *Agent) grows(name string) bool {
	r := a.pending(name)
	if model.SizeFromAPI(r.GetTarget()).Exceeds(model.SizeFromAPI(r.GetCurrent())) || model.CPULimitChange(r) > 0 {
		return true
	}
	return model.ChangesGroups(r) && !model.ScalesDown(r)
}

// work starts the attempts of a queue within a rate limit. It dequeues a service only when an attempt can start, so that it picks the most
// urgent one.
//
// Each attempt needs a token of the limiter, and work takes one only after it has been available for freeFor. That delay is above 0 for the
// queue of retries, so that first attempts get the tokens first.
func (a *Agent) work(ctx context.Context, queue queue, limiter *limiter, freeFor time.Duration) error {
	var attempts sync.WaitGroup
	defer attempts.Wait()
	busy := make(chan struct{}, workers)
	for {
		busy <- struct{}{}
		name, token, err := a.next(ctx, queue, limiter, freeFor)
		if err != nil {
			return err
		}
		r, part := a.begin(name, queue)
		queue.Done(name)
		if r == nil {
			limiter.returnToken(token)
			<-busy
			continue
		}
		attempts.Go(func() {
			if outcome := a.apply(ctx, r, part, queue); model.IsRejection(outcome) {
				limiter.fail(token)
			}
			<-busy
		})
	}
}

// next dequeues a service that may be changed now, and takes a rate-limit token for it.
func (a *Agent) next(ctx context.Context, queue queue, limiter *limiter, freeFor time.Duration) (name string, token time.Time, err error) {
	for {
		limiter.await(ctx, freeFor)
		if err := a.waitWhilePaused(ctx); err != nil {
			return "", time.Time{}, err
		}
		name, isShutDown := queue.Get()
		if isShutDown {
			return "", time.Time{}, ctx.Err()
		}
		token, hasToken := limiter.take(freeFor)
		switch {
		case !hasToken:
			queue.Add(name)
		// Go ahead only if the recommendation is still valid, and the agent is neither paused nor standing by for another process.
		case a.IsUpToDate(ctx, a.pending(name)) && a.mayChange(ctx):
			return name, token, ctx.Err()
		default:
			limiter.returnToken(token)
			queue.AddAfter(name, recheckDelay)
		}
		queue.Done(name)
	}
}

// begin marks a service as busy, and returns its recommendation and the part of it to apply now. It returns nil if another worker is
// changing the service, or if the service has moved to another queue.
func (a *Agent) begin(name string, queue queue) (r, part *tidemarkv1.Recommendation) {
	a.mu.Lock()
	defer a.mu.Unlock()
	s := a.services[name]
	if s == nil {
		return nil, nil
	}
	if s.busy || s.queue != queue {
		return nil, nil
	}
	s.busy, s.tried, s.isHurried = true, true, false
	return s.recommendation, cmp.Or(s.surge, s.recommendation)
}

// apply makes one attempt, reports its outcome, and queues the next attempt if one is needed. part is what the actuator is given: either r
// itself, or only the temporary CPU of r. from is the queue in which the service has waited.
func (a *Agent) apply(ctx context.Context, r, part *tidemarkv1.Recommendation, from queue) tidemarkv1.ScalingOutcome {
	size, limits, err := a.callActuator(ctx, part)
	if err != nil && ctx.Err() != nil {
		return tidemarkv1.ScalingOutcome_SCALING_OUTCOME_UNSPECIFIED // the next agent tries again
	}
	// Work out what to report as the new size. An actuator that returns no size has reached the target.
	var groups map[string]*tidemarkv1.Size
	if err == nil && a.changesGroups(part) {
		groups = model.GroupTargets(r)
	} else if err == nil && size == nil {
		size = part.GetTarget()
	}
	isTemporary := r.GetLastingCpu() != nil || model.CPULimitChange(r) != 0
	needsLimits := a.controller == nil && isTemporary
	if err == nil && needsLimits {
		// A plain Actuator returns no limits. The server would then assume that they have kept their ratio to the requests, which need not
		// be true of temporary CPU.
		limits = part.GetTargetLimits()
	}
	if part != r {
		err = a.afterSurge(r, part, err) // Only the temporary CPU was tried, so the whole target is not applied yet.
	}
	report, retryAfter := explain(err)
	report.Service, report.Revision, report.Agent = r.GetService(), r.GetRevision(), a.Name
	report.Size, report.Limits, report.Groups = size, limits, groups
	outcome := report.GetOutcome()
	a.attempts.WithLabelValues(outcomeLabel(outcome)).Inc()
	isRefusedForGood := outcome == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_REFUSED && retryAfter == 0
	final := outcome == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED || isRefusedForGood

	// No recommendation may arrive between the end of the attempt and its report. It would either be applied again, or have its own
	// report replaced by this one.
	a.updating.Lock()
	if outcome == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED {
		r, report = a.recordApplied(r, report)
	}
	next, needsReport, isCurrent := a.finish(r, from, report, final)
	if needsReport {
		a.log(ctx, r, report)
		if !a.DryRun && !isDelegated(err) {
			a.reports.add(report)
		}
	}
	a.updating.Unlock()
	// The last refusal is kept to be repeated during the cool-down after a change. Temporary CPU starts no cool-down.
	if !isOnlyTemporary(r) {
		a.constraints.record(r.GetService(), err)
	}
	// A newer recommendation, or one that the actuator has hurried, is tried at once. Any other waits for the delay that the actuator has
	// asked for, or else for the backoff.
	switch {
	case next == nil:
		a.backoff.Forget(r.GetService())
	case !isCurrent, a.isHurried(r.GetService()):
		a.backoff.Forget(r.GetService())
		next.Add(r.GetService())
	case retryAfter > 0:
		a.backoff.Forget(r.GetService())
		next.AddAfter(r.GetService(), retryAfter)
	default:
		next.AddAfter(r.GetService(), a.backoff.When(r.GetService()))
	}
	return outcome
}

func (a *Agent) callActuator(ctx context.Context, r *tidemarkv1.Recommendation) (*tidemarkv1.Size, *tidemarkv1.Limits, error) {
	if a.controller != nil {
		return a.controller.ApplyWithLimits(ctx, r)
	}
	size, err := a.Actuator.Apply(ctx, r)
	return size, nil, err
}

// recordApplied is called after a successful attempt. A newer recommendation with the same target may have arrived meanwhile, and then
// counts as applied too. recordApplied returns the newest recommendation that counts, and the report for it.
//
// It also remembers the target in a.applied, so that later revisions do not repeat the change. That is not needed if the server has already
// seen the new size (isConfirmed). a.updating must be held.
func (a *Agent) recordApplied(
	r *tidemarkv1.Recommendation, report *tidemarkv1.ReportScalingRequest,
) (*tidemarkv1.Recommendation, *tidemarkv1.ReportScalingRequest) {
	a.mu.Lock()
	s := a.services[r.GetService()]
	newest, isConfirmed := s.recommendation, s.isConfirmed
	a.mu.Unlock()
	if !countsFor(newest, r, report) {
		return r, report
	}
	report = reportFor(newest, report)
	if !isConfirmed {
		a.applied.record(newest, report)
	}
	return newest, report
}

// finish ends an attempt with r. final says that r needs no further attempt. The results are:
//
//   - next: the queue for the service's next attempt, or nil if there is nothing left to do.
//   - needsReport: false if the server has been told the same outcome already.
//   - isCurrent: false if r was replaced or withdrawn during the attempt.
func (a *Agent) finish(
	r *tidemarkv1.Recommendation, from queue, report *tidemarkv1.ReportScalingRequest, final bool,
) (next queue, needsReport, isCurrent bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	s := a.services[r.GetService()]
	newest := s.recommendation
	isCurrent = newest == r
	needsReport = !isCurrent || s.needsReport(report)
	s.busy, s.failing = false, model.IsRejection(report.GetOutcome())
	if isCurrent && needsReport {
		s.reported, s.reportTime = report, time.Now()
	}
	switch {
	case newest == nil, isCurrent && final:
		delete(a.services, r.GetService())
		return nil, needsReport, isCurrent
	case s.isHurried && model.IsRescue(newest):
		s.queue = a.rescues.steps // The actuator has seen the OOM kill itself, so the rescue skips the rate limit.
	case isCurrent:
		s.queue = a.nextQueue(s, from)
	default:
		s.queue = a.firstQueue(s)
	}
	return s.queue, needsReport, isCurrent
}

// needsReport reports whether the server should get a report about the service's newest recommendation.
func (s *service) needsReport(report *tidemarkv1.ReportScalingRequest) bool {
	if s.reported.GetOutcome() != report.GetOutcome() || s.reported.GetMessage() != report.GetMessage() {
		return true
	}
	return report.GetOutcome() == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_DEFERRED && time.Since(s.reportTime) > repeatDeferred
}

func (a *Agent) log(ctx context.Context, r *tidemarkv1.Recommendation, report *tidemarkv1.ReportScalingRequest) {
	level, text := slog.LevelInfo, "changed a service"
	switch report.GetOutcome() {
	case tidemarkv1.ScalingOutcome_SCALING_OUTCOME_REFUSED:
		level, text = slog.LevelWarn, "a change was refused"
		if report.GetConstraint() == model.NextRelease {
			level, text = slog.LevelInfo, "new pods get a change"
		}
	case tidemarkv1.ScalingOutcome_SCALING_OUTCOME_FAILED:
		level, text = slog.LevelWarn, "a change failed and will be tried again"
	case tidemarkv1.ScalingOutcome_SCALING_OUTCOME_DEFERRED:
		text = "a change is deferred"
	}
	if a.DryRun {
		text = "dry run: " + text
	}
	from, to := describe(r.GetCurrent()), describe(r.GetTarget())
	if model.CPULimitChange(r) != 0 {
		to += fmt.Sprintf(", a CPU limit of %dm", r.GetTargetLimits().GetCpuMillis())
	}
	if len(r.GetGroups()) > 0 {
		from, to = groupReplicas(r, (*tidemarkv1.Group).GetCurrent), groupReplicas(r, (*tidemarkv1.Group).GetTarget)
	}
	why := cmp.Or(report.GetMessage(), describeCause(r))
	a.Logger.Log(ctx, level, text, "service", r.GetService(), "revision", r.GetRevision(), "from", from, "to", to, "reason", why)
}

// describeCause returns the reason that asks for a change. The first reason of a recommendation may be about what does not change.
func describeCause(r *tidemarkv1.Recommendation) string {
	reasons := r.GetReasons()
	if len(reasons) == 0 {
		return ""
	}
	isCause := func(why *tidemarkv1.Reason) bool {
		return slices.ContainsFunc(r.GetAdjustments(), func(a *tidemarkv1.Adjustment) bool { return a.GetCause() == why.GetCode() })
	}
	return reasons[max(0, slices.IndexFunc(reasons, isCause))].GetMessage()
}

func describe(size *tidemarkv1.Size) string {
	return fmt.Sprintf("%dm CPU, %d MiB, %d replicas", size.GetCpuMillis(), size.GetMemoryBytes()>>20, size.GetReplicas())
}

// groupReplicas returns the replicas of each group in one of its sizes: "small=3 large=0".
func groupReplicas(r *tidemarkv1.Recommendation, size func(*tidemarkv1.Group) *tidemarkv1.Size) string {
	counts := make([]string, len(r.GetGroups()))
	for i, g := range r.GetGroups() {
		counts[i] = fmt.Sprintf("%s=%d", g.GetName(), size(g).GetReplicas())
	}
	return strings.Join(counts, " ")
}
