// Package agent applies recommendations. An Agent watches them and passes each one that changes a size to an Actuator: a
// webhook, a program, or Kubernetes (package kubernetes).
//
// It applies only the target of a recommendation. If a policy only observes, the target is the current size, so the agent does
// nothing.
package agent

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"
	"k8s.io/client-go/util/workqueue"

	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/apiconv"
	"github.com/tidemark-project/tidemark/internal/reason"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

const (
	// workers is how many attempts of each kind are made at once: rescues, other first attempts, and retries.
	workers = 8
	// A failed attempt is repeated after a second, then two, and so on up to a minute.
	minRetry = time.Second
	maxRetry = time.Minute
	// recheckDelay is how long a worker waits after it has put back a recommendation that may be out of date.
	recheckDelay = 100 * time.Millisecond
	// maxAbsence is how long rescues continue while the server is unreachable. Recommendations are out of date by then,
	// and whoever wants to stop all changes may have stopped the server.
	maxAbsence = time.Minute
	// repeatDeferred is how often a stalled change is reported again, so that it keeps counting against the brake.
	repeatDeferred = 20 * time.Minute
	// lastReports is how long an agent that stops may send its last reports.
	lastReports = 5 * time.Second
)

// Config says what an agent does.
type Config struct {
	Client   *tidemark.Client
	Actuator Actuator
	// Filter selects services; all when nil.
	Filter *tidemarkv1.Filter
	// Name is the name of the agent in its reports.
	Name string
	// MaxChangesPerMinute is the maximum number of services that begin to change within a minute; 0 for no limit.
	// Services that are running out of memory are counted separately, so that no other change delays them.
	MaxChangesPerMinute int
	// StopFile is the path of a file that pauses the agent while it exists.
	StopFile string
	// DryRun is true if the actuator changes nothing. Then nothing is reported to the server.
	DryRun bool
	Logger *slog.Logger
	// CheckRole makes Run fail before any change if the client's token may not report changes. A dry run does not check.
	CheckRole bool
	// Monitor gets the agent's metrics and readiness. It may be nil.
	Monitor *monitor.Monitor
}

// Agent follows recommendations and applies them.
type Agent struct {
	Config

	first      *workqueue.Typed[string]                     // services whose newest recommendation has not been tried
	rescues    *workqueue.Typed[string]                     // the same for services that are running out of memory
	retries    workqueue.TypedRateLimitingInterface[string] // services whose newest recommendation has to be tried again
	controller Controller                                   // nil if the actuator is not one
	attempts   *prometheus.CounterVec
	reports    *reports
	sizes      *sizes
	paused     atomic.Bool               // by TogglePause
	awaySince  atomic.Pointer[time.Time] // when the server was lost; nil while it is there
	wasPaused  atomic.Bool               // what isPaused returned last

	mu       sync.Mutex
	services map[string]*service // those that have to change, by name
}

// service is a service that has to change.
type service struct {
	recommendation *tidemarkv1.Recommendation       // the newest; nil when there is nothing left to do
	queue          workqueue.TypedInterface[string] // where it waits; its entries in other queues are stale
	busy           bool                             // an attempt is under way, perhaps with an older recommendation
	reported       *tidemarkv1.ReportScalingRequest
	reportTime     time.Time
}

// New returns an agent.
func New(config Config) *Agent {
	a := &Agent{
		Config: config,
		retries: workqueue.NewTypedRateLimitingQueue(
			workqueue.NewTypedItemExponentialFailureRateLimiter[string](minRetry, maxRetry)),
		rescues:  workqueue.NewTyped[string](),
		reports:  newReports(config.Client, config.Logger),
		services: make(map[string]*service),
	}
	a.first = workqueue.NewTypedWithConfig(workqueue.TypedQueueConfig[string]{Queue: newGrowthFirst(a.grows)})
	a.controller, _ = config.Actuator.(Controller)
	a.registerMetrics()
	sizer, _ := config.Actuator.(Sizer)
	if config.DryRun {
		sizer = nil
	}
	a.sizes = newSizes(sizer, config.Name, a.reports, config.Logger)
	return a
}

// Run follows recommendations and applies them until ctx ends or the server refuses the agent, and returns why. It must be
// called once.
func (a *Agent) Run(ctx context.Context) error {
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
	// Changes are evenly spaced, so that a scale-up never waits for the next minute. OOM kills come in bursts.
	perMinute := a.MaxChangesPerMinute
	group.Go(func() error { return a.workFirst(ctx, a.first, newLimiter(perMinute, 1)) })
	group.Go(func() error { return a.workFirst(ctx, a.rescues, newLimiter(perMinute, max(1, perMinute/2))) })
	for range workers {
		group.Go(func() error { return a.workRetries(ctx) })
	}
	group.Go(func() error { return a.sizes.run(ctx) })
	group.Go(func() error {
		<-ctx.Done()
		a.first.ShutDown()
		a.rescues.ShutDown()
		a.retries.ShutDown()
		a.sizes.queue.ShutDown()
		return nil
	})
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
	for event, err := range a.Client.Watch(ctx, a.Filter) {
		switch {
		case err != nil:
			return err
		case event.Recommendation != nil:
			a.update(event.Recommendation.GetService(), event.Recommendation)
		case event.Removed != "":
			a.update(event.Removed, nil)
		case event.Synced:
			a.awaySince.Store(nil)
			a.Monitor.SetReady()
			a.Logger.InfoContext(ctx, "following the recommendations")
		case event.Interrupted != nil:
			a.setAway(ctx, event.Interrupted)
		}
	}
	return nil
}

// setAway records that the server cannot be reached.
func (a *Agent) setAway(ctx context.Context, err error) {
	if a.awaySince.CompareAndSwap(nil, new(time.Now())) {
		a.Logger.WarnContext(ctx, "the server cannot be reached; trying again", "error", err)
	}
}

// update replaces the recommendation of a service; nil when the service is gone.
func (a *Agent) update(name string, r *tidemarkv1.Recommendation) {
	if a.controller != nil && !a.controller.Observe(name, r) {
		r = nil
	}
	if wantsChange(r) {
		a.sizes.watch(name, nil)
	} else {
		a.sizes.watch(name, r)
		if a.confirmsChange(r) {
			return
		}
		r = nil
	}
	queue := a.firstQueue(r)
	a.mu.Lock()
	s := a.services[name]
	if s == nil {
		s = &service{}
		a.services[name] = s
	}
	s.recommendation, s.queue, s.reported = r, queue, nil
	if r == nil && !s.busy {
		delete(a.services, name)
	}
	a.mu.Unlock()

	a.retries.Forget(name)
	if r != nil {
		queue.Add(name)
	}
}

// confirmsChange reports whether a recommendation's current size is the target of a change that a Controller has begun.
func (a *Agent) confirmsChange(r *tidemarkv1.Recommendation) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	s := a.services[r.GetService()]
	return a.controller != nil && s != nil && s.queue == a.retries && !apiconv.Differs(r.GetCurrent(), s.recommendation.GetTarget())
}

// firstQueue returns where a recommendation waits for its first attempt.
func (a *Agent) firstQueue(r *tidemarkv1.Recommendation) *workqueue.Typed[string] {
	if isRescue(r) {
		return a.rescues
	}
	return a.first
}

// isRescue reports whether a recommendation gives more memory to a service that is running out of it.
func isRescue(r *tidemarkv1.Recommendation) bool {
	isUrgent := slices.Contains(r.GetTriggers(), tidemarkv1.Trigger_TRIGGER_SIGNAL) ||
		slices.ContainsFunc(r.GetReasons(), func(r *tidemarkv1.Reason) bool { return reason.IsOutOfMemory(r.GetCode()) })
	return isUrgent && r.GetTarget().GetMemoryBytes() > r.GetCurrent().GetMemoryBytes()
}

// wantsChange reports whether a service has to get another size, and has not got it already.
func wantsChange(r *tidemarkv1.Recommendation) bool {
	report := r.GetScalingReport()
	if report.GetRevision() == r.GetRevision() && report.GetOutcome() == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED {
		return false
	}
	return apiconv.Differs(r.GetCurrent(), r.GetTarget())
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

// grows reports whether a service gets more of anything.
func (a *Agent) grows(name string) bool {
	r := a.pending(name)
	has, gets := r.GetCurrent(), r.GetTarget()
	return gets.GetCpuMillis() > has.GetCpuMillis() || gets.GetMemoryBytes() > has.GetMemoryBytes() ||
		gets.GetReplicas() > has.GetReplicas()
}

// workFirst starts first attempts within the limit. It takes a service from the queue only when it can start, so that it gets the
// most urgent one.
func (a *Agent) workFirst(ctx context.Context, queue *workqueue.Typed[string], limiter *rate.Limiter) error {
	var attempts sync.WaitGroup
	defer attempts.Wait()
	busy := make(chan struct{}, workers)
	for {
		busy <- struct{}{}
		awaitToken(ctx, limiter)
		name, err := a.next(ctx, queue)
		if err != nil {
			return err
		}
		r := a.begin(name, queue)
		queue.Done(name)
		if r == nil {
			<-busy
			continue
		}
		limiter.Reserve()
		attempts.Go(func() {
			a.apply(ctx, r)
			<-busy
		})
	}
}

// workRetries repeats attempts.
func (a *Agent) workRetries(ctx context.Context) error {
	for {
		name, err := a.next(ctx, a.retries)
		if err != nil {
			return err
		}
		if r := a.begin(name, a.retries); r != nil {
			a.apply(ctx, r)
		}
		a.retries.Done(name)
	}
}

// next takes a service that may be changed now out of a queue.
func (a *Agent) next(ctx context.Context, queue workqueue.TypedInterface[string]) (string, error) {
	for {
		if err := a.waitWhilePaused(ctx); err != nil {
			return "", err
		}
		name, _ := queue.Get()
		if a.isUpToDate(ctx, a.pending(name)) && !a.isPaused(ctx) {
			return name, ctx.Err()
		}
		queue.Add(name)
		queue.Done(name)
		sleep(ctx, recheckDelay)
	}
}

// begin returns what to apply to a service, or nil if another worker changes it or it waits in another queue.
func (a *Agent) begin(name string, queue workqueue.TypedInterface[string]) *tidemarkv1.Recommendation {
	a.mu.Lock()
	defer a.mu.Unlock()
	s := a.services[name]
	if s == nil || s.busy || s.queue != queue {
		return nil
	}
	s.busy, s.queue = true, a.retries
	return s.recommendation
}

// apply makes one attempt, reports its outcome, and queues the next attempt if one is needed.
func (a *Agent) apply(ctx context.Context, r *tidemarkv1.Recommendation) {
	size, limits, err := a.callActuator(ctx, r)
	if err != nil && ctx.Err() != nil {
		return // the next agent tries again
	}
	if err == nil && size == nil {
		size = r.GetTarget()
	}
	outcome, message, retryAfter := explain(err)
	a.attempts.WithLabelValues(outcomeLabel(outcome)).Inc()
	final := outcome == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED ||
		outcome == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_REFUSED && retryAfter == 0
	report := &tidemarkv1.ReportScalingRequest{
		Service: r.GetService(), Revision: r.GetRevision(), Outcome: outcome, Size: size, Limits: limits, Message: message, Agent: a.Name,
	}

	isNews, isCurrent := a.finish(r, report, final)
	if isNews {
		a.log(ctx, r, report)
		if !a.DryRun {
			a.reports.add(report)
		}
	}
	switch {
	case !isCurrent || final:
		a.retries.Forget(r.GetService())
	case retryAfter > 0:
		a.retries.Forget(r.GetService())
		a.retries.AddAfter(r.GetService(), retryAfter)
	default:
		a.retries.AddRateLimited(r.GetService())
	}
}

func (a *Agent) callActuator(ctx context.Context, r *tidemarkv1.Recommendation) (*tidemarkv1.Size, *tidemarkv1.Limits, error) {
	if a.controller != nil {
		return a.controller.ApplyWithLimits(ctx, r)
	}
	size, err := a.Actuator.Apply(ctx, r)
	return size, nil, err
}

// finish ends an attempt. The outcome is news unless the previous attempt had the same one. The recommendation is current unless
// there is a newer one, which is tried next.
func (a *Agent) finish(r *tidemarkv1.Recommendation, report *tidemarkv1.ReportScalingRequest, final bool) (isNews, isCurrent bool) {
	a.mu.Lock()
	s := a.services[r.GetService()]
	newest := s.recommendation
	isCurrent = newest == r
	isNews = !isCurrent || s.reported.GetOutcome() != report.GetOutcome() || s.reported.GetMessage() != report.GetMessage()
	isNews = isNews || report.GetOutcome() == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_DEFERRED && time.Since(s.reportTime) > repeatDeferred
	s.busy = false
	if isCurrent && isNews {
		s.reported, s.reportTime = report, time.Now()
	}
	if newest == nil || isCurrent && final {
		delete(a.services, r.GetService())
	}
	a.mu.Unlock()

	if newest != nil && !isCurrent {
		a.firstQueue(newest).Add(r.GetService())
	}
	return isNews, isCurrent
}

func (a *Agent) log(ctx context.Context, r *tidemarkv1.Recommendation, report *tidemarkv1.ReportScalingRequest) {
	level, text := slog.LevelInfo, "changed a service"
	switch report.GetOutcome() {
	case tidemarkv1.ScalingOutcome_SCALING_OUTCOME_REFUSED:
		level, text = slog.LevelWarn, "a change was refused"
	case tidemarkv1.ScalingOutcome_SCALING_OUTCOME_FAILED:
		level, text = slog.LevelWarn, "a change failed and will be tried again"
	case tidemarkv1.ScalingOutcome_SCALING_OUTCOME_DEFERRED:
		text = "a change is deferred"
	}
	if a.DryRun {
		text = "dry run: " + text
	}
	a.Logger.Log(ctx, level, text, "service", r.GetService(), "revision", r.GetRevision(),
		"from", describe(r.GetCurrent()), "to", describe(r.GetTarget()), "reason", report.GetMessage())
}

func describe(size *tidemarkv1.Size) string {
	return fmt.Sprintf("%dm CPU, %d MiB, %d replicas", size.GetCpuMillis(), size.GetMemoryBytes()>>20, size.GetReplicas())
}
