// Package worker evaluates the services that the queue gives out. A service is one container of a workload, with all its replicas. An
// evaluation reads the service's history of sizes and usage from ClickHouse, decides its size under its policy, and stores the
// recommendation if it has changed. An agent then applies the recommendation's target size to the pods.
//
// Services are evaluated in the sweep, which covers all of them at regular intervals, and at once after a signal, such as an OOM kill.
//
// Services are evaluated in batches. Run takes a batch from the queue and passes it to evaluate, which calls tryBatch for these steps:
//
//  1. readForPolicies reads the histories.
//  2. decide computes the size of each service, and brake holds a scale-down back if there have been too many within the hour.
//  3. State.Put stores and publishes the recommendations.
//  4. removeGone deletes the services that no longer exist.
//
// What happens after an error depends on its cause:
//
//   - ClickHouse is unavailable: RetryOutages repeats the batch until ClickHouse is back.
//   - A recommendation was edited meanwhile, as for a new hold (state.ErrOutdated): evaluate repeats the batch at once.
//   - The batch is too large for ClickHouse (overload): evaluateInParts splits it.
//   - One service is at fault: isolate finds it, and the others go on. The queue retries that service a few times, and then showFailure
//     withdraws its target.
package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"runtime/debug"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cenkalti/backoff/v7"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/model/evaluation"
	"github.com/tidemark-project/tidemark/internal/report/savings"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server/internal/override"
	"github.com/tidemark-project/tidemark/server/internal/queue"
	"github.com/tidemark-project/tidemark/server/internal/state"
	"github.com/tidemark-project/tidemark/server/internal/summary"
	"github.com/tidemark-project/tidemark/storage"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

const (
	// forgetAfter is how long a service may use nothing until it is forgotten.
	forgetAfter = 7 * 24 * time.Hour
	// forgetAsleepAfter is the same for a service that is asleep: it has no replicas but still exists, as a monthly job does.
	forgetAsleepAfter = 100 * 24 * time.Hour
)

// Worker evaluates services. Several goroutines may call Run.
type Worker struct {
	Queue    *queue.Queue
	State    *state.State
	Read     func(ctx context.Context, services []string, now time.Time) (map[string]*storage.History, error)
	Policies func() *policy.Set
	Brake    *Brake // limits how many services are scaled down within an hour
	Metrics  *Metrics
	Log      *slog.Logger
	// BatchSize is how many services are evaluated together. 0 means evaluation.MaxBatchSize.
	BatchSize int
	// MemoryPeaks, if set, reads older memory peaks, for policies that look further back than the 8 days that Read returns.
	MemoryPeaks evaluation.MemoryPeaks
	// Overrides, if set, has what people have set for a time: holds, which stop all changes, and pins, which set a size.
	Overrides *override.Store
	// Refusal, if set, returns why a service must not be scaled down although its tables allow it, or the zero Reason.
	Refusal func(service string) recommender.Reason
	// IsUnconfirmed, if set, reports whether the tables may lack the newest size of a service.
	IsUnconfirmed func(service string, h *storage.History) bool
	// WhyUnserved, if set, returns why no agent would apply a change of a service, or "" if one would. The argument has only the name, the
	// workload and the labels.
	WhyUnserved func(*tidemarkv1.Recommendation) string
	// Agents, if set, says what the agent of a service can do. The arguments are like that of WhyUnserved.
	Agents interface {
		SizesNewPods(r *tidemarkv1.Recommendation) bool
		ResizesInPlace(r *tidemarkv1.Recommendation) bool
		SizesPools(r *tidemarkv1.Recommendation) (byPool, asWhole bool)
	}
	// IsSoleLeader, if set, returns false while another server may be leading too.
	IsSoleLeader func() bool
	// Recycle, if set, gets the histories of each batch once it is evaluated, to reuse their memory. The recommender's rules must then not
	// keep any part of a history.
	Recycle func(map[string]*storage.History)

	pacer   pacer                              // lets routine requests gather into batches
	limit   batchLimit                         // makes batches smaller while ClickHouse is overloaded
	blocked atomic.Pointer[recommender.Reason] // why all scale-downs are blocked, if they are
	lost    atomic.Pointer[time.Time]          // when most services were found missing from the tables
	waiting atomic.Int32                       // calls that wait for ClickHouse
	outage  atomic.Pointer[error]              // why the latest of them failed
}

// Run evaluates until the queue is shut down. When the context ends, it gives up what is under way.
func (w *Worker) Run(ctx context.Context) {
	for {
		batch := w.takeBatch()
		if len(batch) == 0 {
			return
		}
		w.evaluate(ctx, batch)
	}
}

// RunUrgent is like Run, but takes only the services that a person or a signal has enqueued, so that they need not wait for the batches of
// other workers. It leaves shortages of CPU to those workers, and so stays free for an OOM kill.
func (w *Worker) RunUrgent(ctx context.Context) {
	for w.Queue.AwaitUrgent() {
		if batch := w.Queue.TakeUrgent(w.batchSize()); len(batch) > 0 {
			w.evaluate(ctx, batch)
		}
	}
}

func (w *Worker) batchSize() int { return w.limit.of(cmp.Or(w.BatchSize, evaluation.MaxBatchSize)) }

// evaluate evaluates a batch, and tells the queue the result of each service. It starts over after an outage, and if a service was changed
// meanwhile (ErrOutdated), because what it had read is then out of date. A batch that is too large for ClickHouse is split.
func (w *Worker) evaluate(ctx context.Context, batch map[string]*queue.Evaluation) {
	var failures map[string]error
	err := w.RetryOutages(ctx, func() error {
		for {
			failures = map[string]error{}
			if err := w.tryBatch(ctx, batch, failures); !errors.Is(err, state.ErrOutdated) {
				return err
			}
		}
	})
	if tooMuch, ok := errors.AsType[overload](err); ok && len(batch) > 1 {
		w.limit.halve(len(batch), tooMuch.cause)
		w.evaluateInParts(ctx, batch)
		return
	} else if ok { // One service was to blame, and not the size of its batches.
		w.limit.end()
	}
	w.Queue.EndPreemption(batch)
	if ctx.Err() != nil {
		err = queue.ErrShutDown
	}
	for service, evaluation := range batch {
		if err != nil {
			failures[service] = err
		}
		w.finish(ctx, service, evaluation, failures[service])
	}
}

// evaluateInParts evaluates a batch that was too large for ClickHouse in smaller parts, the urgent services first.
func (w *Worker) evaluateInParts(ctx context.Context, batch map[string]*queue.Evaluation) {
	w.Queue.AllowPreemption(batch)
	var urgent, routine []string
	for _, service := range slices.Sorted(maps.Keys(batch)) {
		if batch[service].Urgent() {
			urgent = append(urgent, service)
		} else {
			routine = append(routine, service)
		}
	}
	for rest := slices.Concat(urgent, routine); len(rest) > 0; {
		count := min(len(rest), w.batchSize(), (len(batch)+1)/2)
		part := make(map[string]*queue.Evaluation, count)
		for _, service := range rest[:count] {
			part[service] = batch[service]
		}
		w.evaluate(ctx, part)
		rest = rest[count:]
	}
}

// tryBatch reads, decides and stores. Services that cannot be evaluated are added to the failures, and harm no others. If a service gets a
// signal while the batch is read, the queue may preempt it: it is removed from the batch, and another worker evaluates it at once.
func (w *Worker) tryBatch(ctx context.Context, batch map[string]*queue.Evaluation, failures map[string]error) error {
	epoch, began := w.State.Epoch(), time.Now() // The epoch lets the state refuse results that are outdated by the time of Put.
	w.Queue.AllowPreemption(batch)
	histories, err := readEach(clickhouse.Bounded(ctx), w.readForPolicies, slices.Sorted(maps.Keys(batch)), failures)
	if err != nil {
		return w.classifyOverload(ctx, err)
	}
	w.limit.noteRead(len(batch), cmp.Or(w.BatchSize, evaluation.MaxBatchSize), time.Since(began))
	w.Queue.EndPreemption(batch)
	if w.Recycle != nil {
		defer w.Recycle(histories)
	}
	answers := map[string]state.Answer{}
	var gone []string
	for service, evaluation := range batch {
		if failures[service] != nil {
			continue
		}
		history := histories[service]
		if history == nil || isGone(history) {
			gone = append(gone, service)
			w.Queue.EnqueueAt(service, time.Time{}) // Cancel its scheduled evaluation.
			continue
		}
		policy, decision, err := w.decide(service, history, w.Overrides.Set())
		if err != nil {
			failures[service] = err
			continue
		}
		w.brake(service, policy, &decision)
		recommendation := toAPI(service, history, policy, &decision)
		recommendation.Triggers, recommendation.LastChange = TriggersToAPI(evaluation.Triggers), w.lastChange(service, history)
		// usage has the numbers that searches and reports show for the service. It is kept only in memory.
		usage := summary.UsageOf(&history.History, history.Labels, decision.Replay.GrowthSoFar)
		// CPU that is added only temporarily must not reduce the savings, so add it back. lasting is the request without it, or 0 if there
		// is none. A DaemonSet that is split by node pool has its savings counted in the pools.
		if lasting := decision.Lasting.Current.RequestMillis; lasting > 0 && !model.IsSplit(history.Labels) {
			usage.Saved.CPUMillis += float64(history.Current.CPUMillis-lasting) * cmp.Or(recommendation.GetMeanReplicas(), float64(history.Current.Replicas))
		}
		// Record why unused resources cannot be freed, such as for a past OOM kill.
		usage.Kept = savings.KeptBy(policy, &decision, savings.TotalsOf(recommendation))
		usage.Rescued = w.raiseTime(service, history, policy, &decision) // for the alarm about too many scale-ups
		w.wakeAfter(service, history.Now, decision.Expires)
		answers[service] = state.Answer{Recommendation: recommendation, Signal: history.LastArrival(), Epoch: epoch, Usage: usage}
	}
	err = isolate(ctx, slices.Collect(maps.Keys(answers)), failures, func(services []string) error {
		part := make([]state.Answer, 0, len(services))
		for _, service := range services {
			part = append(part, answers[service])
		}
		// Saving an urgent scale-up also writes rows to other tables. RescuesFirst writes those after Put, so that they do not delay it.
		return clickhouse.RescuesFirst(ctx, func(ctx context.Context) error { return w.State.Put(ctx, part) })
	})
	if err != nil {
		return err
	}
	return w.removeGone(ctx, gone, histories, epoch, failures)
}

// wakeAfter has a service evaluated again just after its decision expires, so that it need not wait for a sweep.
func (w *Worker) wakeAfter(service string, now, expires time.Time) {
	var at time.Time
	if !expires.Before(now) {
		at = expires.Add(time.Second) // Some lower bounds of a size still apply in the second in which they expire.
	}
	w.Queue.EnqueueAt(service, at)
}

type readFunc func(ctx context.Context, services []string) (map[string]*storage.History, error)

// readEach returns what is known of the services. Those whose data cannot be read are added to the failures.
func readEach(ctx context.Context, read readFunc, services []string, failures map[string]error) (map[string]*storage.History, error) {
	histories := make(map[string]*storage.History, len(services))
	return histories, isolate(ctx, services, failures, func(services []string) error {
		found, err := read(ctx, services)
		if err == nil {
			maps.Copy(histories, found)
		}
		return err
	})
}

func (w *Worker) readNow(ctx context.Context, services []string) (map[string]*storage.History, error) {
	return w.Read(ctx, services, time.Now())
}

// readForPolicies reads the histories of services, each as far back as its policy looks. It adds the related histories that a decision
// needs: those of the pod's other containers, those of the service's groups (further sets of replicas), and for one node pool of a
// DaemonSet that of the whole DaemonSet.
func (w *Worker) readForPolicies(ctx context.Context, services []string) (map[string]*storage.History, error) {
	histories, err := w.readNow(ctx, services)
	if err != nil {
		return nil, err
	}
	if err := w.addContainers(ctx, histories); err != nil {
		return nil, err
	}
	if err := w.addGroups(ctx, histories); err != nil {
		return nil, err
	}
	if err := w.addOlderUsage(ctx, histories); err != nil {
		return nil, err
	}
	return histories, w.addWholes(ctx, histories)
}

func (w *Worker) addOlderUsage(ctx context.Context, histories map[string]*storage.History) error {
	if w.MemoryPeaks == nil {
		return nil
	}
	return evaluation.AddOlderUsage(ctx, w.MemoryPeaks, histories, w.Policies())
}

// isolate makes one call for all services. If that fails, it repeats the call for each half, until it has found the services that cause the
// error, and adds those to the failures. It returns only errors that no single service causes, such as an outage.
func isolate(ctx context.Context, services []string, failures map[string]error, call func([]string) error) error {
	if len(services) == 0 {
		return nil
	}
	err := call(services)
	switch {
	case err == nil, ctx.Err() != nil:
		return err
	case clickhouse.IsOutage(err), clickhouse.IsOverload(err), errors.Is(err, state.ErrOutdated), errors.Is(err, queue.ErrShutDown):
		return err // No service is to blame.
	}
	if len(services) == 1 {
		failures[services[0]] = err
		return nil
	}
	half := len(services) / 2
	if err := isolate(ctx, services[:half], failures, call); err != nil {
		return err
	}
	return isolate(ctx, services[half:], failures, call)
}

// RetryOutages repeats a call for as long as ClickHouse is unavailable. An outage thus counts as no service's failure. Outage reports it
// meanwhile.
func (w *Worker) RetryOutages(ctx context.Context, call func() error) error {
	waits := false // whether this call is counted in w.waiting
	delays := backoff.NewExponentialBackOff()
	delays.InitialInterval, delays.MaxInterval = 100*time.Millisecond, 3*time.Second
	var result error
	_, err := backoff.Retry(ctx, func() (any, error) {
		if result = call(); clickhouse.IsOutage(result) {
			return nil, result
		}
		return nil, nil
	}, backoff.WithBackOff(delays), backoff.WithMaxElapsedTime(0), backoff.WithNotify(func(err error, _ time.Duration) {
		w.outage.Store(&err)
		if !waits && w.waiting.Add(1) == 1 {
			w.Log.Error("ClickHouse is unavailable; evaluations wait", "error", err)
		}
		waits = true
	}))
	wasLastToWait := waits && w.waiting.Add(-1) == 0
	if wasLastToWait && err == nil {
		w.Log.Info("ClickHouse is back")
	}
	return cmp.Or(backoff.LastError(err), result)
}

// Outage returns why ClickHouse cannot be read or written, or nil if nothing waits for it.
func (w *Worker) Outage() error {
	if w.waiting.Load() == 0 {
		return nil
	}
	return *w.outage.Load()
}

// Enqueue asks for evaluations of those of the services that are known.
func (w *Worker) Enqueue(trigger queue.Trigger, services ...string) {
	for _, service := range services {
		if w.State.Has(service) {
			_, _, _ = w.Queue.Enqueue(service, trigger) // refused only when the server stops; the next one evaluates everything
		}
	}
}

// Find makes sure that services are known. It looks for unknown ones in ClickHouse, up to one batch of them, and returns
// state.ErrNotFound if one is not there.
func (w *Worker) Find(ctx context.Context, services ...string) error {
	unknown := slices.DeleteFunc(slices.Clone(services), w.State.Has)
	if len(unknown) == 0 {
		return nil
	}
	unknown = unknown[:min(len(unknown), evaluation.MaxBatchSize)]
	failures := map[string]error{}
	histories, err := readEach(ctx, w.readNow, unknown, failures)
	if err != nil {
		return err
	}
	if len(services) == 1 && len(failures) == 1 {
		return failures[services[0]]
	}
	var missing error
	var found []storage.Service
	for _, service := range unknown {
		if h := histories[service]; h != nil && !isGone(h) {
			found = append(found, storage.Service{Name: service, Size: h.Current, Limits: h.Limits, Labels: h.Labels, Workload: h.Workload})
		} else if err := failures[service]; err != nil {
			missing = fmt.Errorf("%w: %q cannot be read: %w", state.ErrNotFound, service, err)
		} else {
			missing = notFound(service, h)
		}
	}
	w.State.Add(found)
	return missing
}

// notFound returns an error that says why a service counts as gone. The details help a person who has, for example, written a size without
// replicas by mistake.
func notFound(service string, h *storage.History) error {
	switch {
	case h == nil:
		return fmt.Errorf("%w: %q", state.ErrNotFound, service)
	case len(h.Changes) == 0:
		return fmt.Errorf("%w: %q has samples, but no size", state.ErrNotFound, service)
	case !h.Exists():
		return fmt.Errorf("%w: %q has no replicas", state.ErrNotFound, service)
	default:
		return fmt.Errorf("%w: %q has had neither usage nor a new size for a week or more", state.ErrNotFound, service)
	}
}

// isGone reports whether a service has been removed, or nothing has been heard of it for too long.
func isGone(h *storage.History) bool {
	if len(h.Changes) == 0 || !h.Exists() {
		return true
	}
	longAgo := h.Now.Add(-forgetAfter)
	if h.Asleep {
		longAgo = h.Now.Add(-forgetAsleepAfter)
	}
	resized := h.Changes[len(h.Changes)-1].Time
	heard := slices.MaxFunc([]time.Time{resized, h.SizeArrival, h.LastArrival()}, time.Time.Compare)
	return len(h.Since(longAgo)) == 0 && heard.Before(longAgo)
}

// decide says how big a service should be. It completes the history with what the tables do not store, asks the recommender, and then holds
// back the changes that the server has a reason to stop. If a rule of the recommender panics, only this service fails.
func (w *Worker) decide(service string, h *storage.History, overrides *override.Set) (p *recommender.Policy, d recommender.Decision, err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("a fault in the rules: %v", cause)
			w.Log.Error("an evaluation panicked", "service", service, "cause", cause, "stack", string(debug.Stack()))
		}
	}()
	policies := w.Policies()
	s := subject{service, h.Workload, h.Labels}
	p = s.policy(policies)
	model.AddFacts(h)
	h.Pins = overrides.Pins(service, h.Labels, h.Now)
	p = cmp.Or(s.policyForPins(policies, &h.History), p)
	h.PendingRescueBytes = w.pendingRescue(service, h)
	w.AddAgentFacts(service, h)
	d = recommender.Decide(p, &h.History)
	noteInPlaceRefusal(h, &d)
	w.hold(s, policies, &d)
	holdForOverrides(s, p, overrides, &d)
	holdUncertain(s, policies, &d)
	if w.IsUnconfirmed != nil && w.IsUnconfirmed(service, h) {
		holdUnconfirmed(s, &d)
	}
	w.rescueFirst(service, p, &d)
	w.holdCollision(service, h, &d)
	// A DaemonSet may have one service for all its pods and one for each node pool. Only one of them may resize a pod.
	w.holdSizedElsewhere(s, &d)
	w.noteMissingAgent(s, &d)
	observes := d.Modes.Memory == recommender.ModeObserveOnly || d.Modes.Memory == recommender.ModeOff
	staysAsItIs := h.Workload != nil && !d.Changes()
	// An agent may replace a pod that an earlier resize has missed, even if the target is the current size. It must not do that to a
	// service that Tidemark only observes.
	if observes && staysAsItIs {
		d.Disruption = recommender.DisruptionNone
	}
	return p, d, nil
}

// pendingRescue returns the memory that the latest recommendation urgently asks for, or 0.
func (w *Worker) pendingRescue(service string, h *storage.History) int64 {
	if len(h.Signals)+len(h.NearLimit)+len(h.Incidents) == 0 {
		return 0 // Nothing urgent has happened, so save the cost of decoding the recommendation.
	}
	latest, _ := w.State.Get(service) // nil if it is new
	if !model.IsUrgent(latest, size.Memory) {
		return 0
	}
	return latest.GetRecommended().GetMemoryBytes()
}

// Explain says how big a service should be, and how that comes about. Nothing is stored or shown to others.
func (w *Worker) Explain(ctx context.Context, service string) (*tidemarkv1.EvaluateResponse, error) {
	histories, err := w.readForPolicies(ctx, []string{service})
	if err != nil {
		return nil, err
	}
	history := histories[service]
	if history == nil || !history.Exists() {
		return nil, notFound(service, history)
	}
	p, decision, err := w.decide(service, history, w.Overrides.Set())
	if err != nil {
		return nil, err
	}
	if w.Brake != nil && w.Brake.isWaiting(service) {
		decision.Brake(p, braked)
	}
	preview := toAPI(service, history, p, &decision)
	preview.LastChange = w.lastChange(service, history)
	w.summarizePreview(preview)
	return &tidemarkv1.EvaluateResponse{Recommendation: preview, Steps: stepsToAPI(decision.Steps), Floors: floorsToAPI(decision.Floors)}, nil
}

func (w *Worker) finish(ctx context.Context, service string, evaluation *queue.Evaluation, err error) {
	w.Metrics.finished(evaluation, err)
	hasFailed := err != nil && !errors.Is(err, queue.ErrShutDown)
	if hasFailed {
		w.Log.Warn("an evaluation failed", "service", service, "error", err)
	}
	if gaveUp := w.Queue.Finish(service, err); gaveUp && hasFailed {
		w.showFailure(ctx, service, err)
	}
}

// withdraw makes a recommendation say why its service cannot be evaluated, and withdraws its target: the service may have another
// size by now, from which any old target could be a scale-down.
func withdraw(r *tidemarkv1.Recommendation, why recommender.Reason) {
	r.Target, r.TargetLimits, r.Adjustments = r.GetCurrent(), r.GetCurrentLimits(), nil
	if lasting := r.GetLastingCpu(); lasting != nil {
		lasting.Target = lasting.GetCurrent()
	}
	for _, g := range r.GetGroups() {
		g.Target = g.GetCurrent()
	}
	// Keep the reasons that others act on: a hold keeps agents from repairing pods, and WorkloadTaken records that another service owns the
	// workload.
	kept := slices.DeleteFunc(r.Reasons, func(r *tidemarkv1.Reason) bool {
		return !reason.IsHold(r.GetCode()) && r.GetCode() != reason.WorkloadTaken
	})
	r.Reasons = append(reasonsToAPI([]recommender.Reason{why}), kept...)
	r.State, r.EvaluateTime = tidemarkv1.RecommendationState_RECOMMENDATION_STATE_FAILED, timestamppb.Now()
}

// showFailure withdraws the target of a service whose evaluations keep failing.
func (w *Worker) showFailure(ctx context.Context, service string, cause error) {
	message := strings.ToValidUTF8(cause.Error(), "?")
	// The team that owns the service can read its reasons, and ClickHouse's message may quote the services of others. Show only the kind of
	// the error.
	if kind := clickhouse.KindOf(cause); kind != nil {
		message = kind.Error() + ": tidemark queue --state failed says why"
	}
	fail := func(r *tidemarkv1.Recommendation) bool {
		withdraw(r, recommender.Reason{Code: reason.EvaluationFailed, Message: message})
		return true
	}
	epoch := w.State.Epoch()
	r, err := w.State.Get(service)
	if err != nil { // it is gone
		return
	}
	fail(r)
	if err := w.State.Put(ctx, []state.Answer{{Recommendation: r, Epoch: epoch}}); err != nil {
		w.Log.Error("a failure could not be stored", "service", service, "error", err)
		w.State.Amend([]string{service}, fail) // Withdraw the target all the same, in memory only.
	}
}
