// Package queue decides which service is evaluated next. A service is one container of a workload, and an evaluation computes its
// recommended size. The queue holds every service at most once.
//
// A request for an evaluation takes these steps:
//
//  1. Enqueue puts the service into one of three lanes, by the trigger of the request. In the order of priority, they are urgent (Manual
//     and Signal), surging (Surge) and routine (Periodic). Further requests for a waiting service join the same Evaluation.
//  2. A worker takes a batch of services, with Take or one of its variants. Their evaluations are now running. A request that comes now
//     creates a second Evaluation, which waits until the running one has ended.
//  3. The worker calls Finish for each service. After a failure the service backs off, which means that it waits for a retry. After too
//     many failures it is given up until the next request.
//
// Preemption is the exception to step 2. While the worker allows it (AllowPreemption), a request with a higher priority takes the service
// out of the running batch, and the service waits in its new lane. For example, a routine batch of 500 services is being read when one of
// them is OOM-killed. Another worker then evaluates that service at once, and the first goes on with 499.
//
// The queue has two parts. client-go's workqueue (Queue.work) holds only names: it never gives out a service twice at once, and it delays
// the retries. The map Queue.items has each service's evaluations, attempts and last error.
package queue

import (
	"cmp"
	"errors"
	"slices"
	"sync"
	"time"

	"k8s.io/client-go/util/workqueue"
)

// Trigger says why a service is evaluated.
type Trigger int

// The triggers.
const (
	// Periodic is a routine request, such as from the sweep, the regular evaluation of all services.
	Periodic Trigger = iota
	// Manual is a request by a person. The server also uses it for some requests of its own that cannot wait for a batch.
	Manual
	// Signal is an event that needs a quick answer, such as an OOM kill.
	Signal
	// Surge is a signal of a shortage of CPU. Load comes to many services at once, so it waits behind Manual and Signal.
	Surge
)

// Retries says how a service is tried again after a failure.
type Retries struct {
	MaxAttempts int           // failures in a row after which it is given up until the next trigger
	MinBackoff  time.Duration // the first delay, which doubles with each failure
	MaxBackoff  time.Duration
}

// DefaultRetries are those of a server whose configuration names none.
var DefaultRetries = Retries{MaxAttempts: 5, MinBackoff: time.Second, MaxBackoff: 5 * time.Minute}

// ErrShutDown says that the queue takes no more requests.
var ErrShutDown = errors.New("the server is stopping")

// Queue is safe for concurrent use.
type Queue struct {
	work  workqueue.TypedRateLimitingInterface[string]
	order *urgentFirst  // the lanes, in which work keeps the waiting services
	done  chan struct{} // closed at the shut-down
	// taking is a lock that is held while a batch is taken, so that work.Get does not block after work.Len was above 0. It is a channel,
	// because waiting for a mutex would stop the clock of testing/synctest.
	taking chan struct{}

	maxAttempts int

	mu    sync.Mutex // never held while work is called, as work calls the order, which locks mu
	items map[string]*item
	tally tally // counts the items for Stats; remove an item before changing it, and add it again afterwards
	// The evaluations that EnqueueAt has scheduled. They have their own timers, because the workqueue can neither postpone nor cancel a
	// delay, and these may last for months.
	wakeUps  map[int64]*wakeUp  // by Unix time in nanoseconds
	wakeUpOf map[string]*wakeUp // by service
}

// item is a service that waits, runs, backs off or was given up.
type item struct {
	next    *Evaluation // the evaluation that waits to begin, or nil
	running *Evaluation // the evaluation that a worker has taken, or nil
	// isPreemptible says that a more urgent request may take the service out of its running batch; see AllowPreemption.
	isPreemptible bool
	attempts      int // failures in a row
	lastError     error
	index         int // its position in the tally's heap, while it waits
}

// Evaluation is one evaluation of a service. Everybody who asks for it before it begins gets the same one.
type Evaluation struct {
	Triggers []Trigger
	Since    time.Time // of the oldest request, or of the first urgent one
	Signal   time.Time // when the first request with the trigger Signal came; zero without any
	done     chan struct{}
	err      error
}

// Done is closed when the evaluation has ended.
func (e *Evaluation) Done() <-chan struct{} { return e.done }

// Err returns why the evaluation failed. It may be called once Done is closed.
func (e *Evaluation) Err() error { return e.err }

// Urgent reports whether the evaluation has any trigger other than Periodic. That covers the surging lane as well as the urgent one.
func (e *Evaluation) Urgent() bool { return e.priority() != routine }

// New returns an empty queue. All fields of the retries must be above 0.
func New(retries Retries) *Queue {
	q := &Queue{done: make(chan struct{}), taking: make(chan struct{}, 1), maxAttempts: retries.MaxAttempts, items: map[string]*item{}}
	q.order, q.wakeUps, q.wakeUpOf = newUrgentFirst(q), map[int64]*wakeUp{}, map[string]*wakeUp{}
	base := workqueue.NewTypedWithConfig(workqueue.TypedQueueConfig[string]{Queue: q.order})
	delaying := workqueue.NewTypedDelayingQueueWithConfig(workqueue.TypedDelayingQueueConfig[string]{Queue: base})
	q.work = workqueue.NewTypedRateLimitingQueueWithConfig(
		// Use only a backoff for each service. The default limiter also has a token bucket for all of them, and after an outage that would
		// delay retries for minutes.
		workqueue.NewTypedItemExponentialFailureRateLimiter[string](retries.MinBackoff, retries.MaxBackoff),
		workqueue.TypedRateLimitingQueueConfig[string]{DelayingQueue: delaying},
	)
	return q
}

// Enqueue asks for an evaluation that begins after now. merged reports whether the service was already waiting for one.
//
// A service that waits for a retry after a failure usually goes on waiting. It is tried at once if a person asks, or for the first signal
// of each kind.
func (q *Queue) Enqueue(service string, trigger Trigger) (evaluation *Evaluation, merged bool, err error) {
	q.mu.Lock()
	if q.isShutDown() {
		q.mu.Unlock()
		return nil, false, ErrShutDown
	}
	i := q.items[service]
	if i == nil {
		i = &item{}
		q.items[service] = i
	} else {
		q.tally.remove(i)
	}
	merged = i.next != nil
	backsOff := i.keepsBackingOff(trigger)
	if !merged && i.running == nil {
		i.attempts = 0 // it had been given up
	}
	evaluation = i.request(time.Now(), trigger)
	preempts := i.preempt()
	q.tally.add(i)
	q.mu.Unlock()

	if !backsOff || preempts {
		q.work.Add(service)
	}
	// The workqueue gives a service out again only after Done, which Finish normally calls. No Finish will come for a preempted service.
	if preempts {
		q.work.Done(service)
	}
	return evaluation, merged, nil
}

// keepsBackingOff reports whether a service that waits for a retry goes on waiting after a trigger.
func (i *item) keepsBackingOff(trigger Trigger) bool {
	switch {
	case i.next == nil, i.attempts == 0:
		return false
	case trigger == Periodic:
		return true
	case trigger == Manual: // A person is waiting.
		return false
	default: // Only the first signal of its kind ends the backoff.
		return slices.Contains(i.next.Triggers, trigger)
	}
}

// preempt takes a service out of its running batch if that is allowed and a more urgent request waits. The waiting evaluation then also
// answers those who waited for the running one. If preempt returns true, the caller must tell the workqueue that the service is done.
func (i *item) preempt() bool {
	if !i.isPreemptible || i.next == nil {
		return false
	}
	// A lower number is a higher priority.
	if i.next.priority() >= i.running.priority() {
		return false
	}
	// Add the triggers of the running evaluation to the waiting one, and end the running one when that has ended.
	go i.running.follow(i.request(i.next.Since, i.running.Triggers...))
	i.running, i.isPreemptible = nil, false
	return true
}

// follow waits for the evaluation that has replaced e, and then ends e with the same result.
func (e *Evaluation) follow(other *Evaluation) {
	<-other.done
	e.err = other.err
	close(e.done)
}

// AllowPreemption lets a more urgent request take its service out of a batch that a worker has taken. An OOM kill then need not wait while
// hundreds of other services are read. EndPreemption must be called before a result is stored, and before Finish.
func (q *Queue) AllowPreemption(batch map[string]*Evaluation) { q.setPreemptible(batch, true) }

// EndPreemption ends AllowPreemption, and deletes the preempted services from the batch.
func (q *Queue) EndPreemption(batch map[string]*Evaluation) { q.setPreemptible(batch, false) }

// setPreemptible marks the services of a batch. It deletes from the batch those that have been preempted, and those that it preempts itself
// because a more urgent request is already waiting.
func (q *Queue) setPreemptible(batch map[string]*Evaluation, isPreemptible bool) {
	var preempted []string
	q.mu.Lock()
	for service, evaluation := range batch {
		i := q.items[service]
		if i == nil || i.running != evaluation {
			delete(batch, service)
			continue
		}
		i.isPreemptible = isPreemptible
		if i.next == nil {
			continue
		}
		q.tally.remove(i)
		if i.preempt() {
			preempted = append(preempted, service)
			delete(batch, service)
		}
		q.tally.add(i)
	}
	q.mu.Unlock()
	for _, service := range preempted {
		q.work.Done(service) // Enqueue has added it again.
	}
}

// request adds triggers to the waiting evaluation, which it creates if there is none, and returns that evaluation.
func (i *item) request(since time.Time, triggers ...Trigger) *Evaluation {
	if i.next == nil {
		i.next = &Evaluation{Since: since, done: make(chan struct{})}
	}
	wasUrgent := i.next.Urgent()
	for _, trigger := range triggers {
		if !slices.Contains(i.next.Triggers, trigger) {
			i.next.Triggers = append(i.next.Triggers, trigger)
			if trigger == Signal {
				i.next.Signal = time.Now()
			}
		}
	}
	if !wasUrgent && i.next.Urgent() {
		// Restart the clock. Otherwise the time that the service has waited in a long sweep would count as the delay of its signal.
		i.next.Since = since
	}
	return i.next
}

// Take blocks until a service waits, and returns a batch of up to limit services. A batch ends early when it has emptied the urgent lane or
// the lane of surges, so that those services are answered soon. After the shut-down Take returns nothing. Finish must be called for each
// service.
func (q *Queue) Take(limit int) map[string]*Evaluation {
	q.taking <- struct{}{}
	defer func() { <-q.taking }()
	return q.takeLocked(limit, surging)
}

// TakeWithSurges is like Take, but fills a batch of surges up with routine services.
func (q *Queue) TakeWithSurges(limit int) map[string]*Evaluation {
	q.taking <- struct{}{}
	defer func() { <-q.taking }()
	return q.takeLocked(limit, urgent)
}

// TakeUrgent is like Take, but returns nothing if no urgent service waits. Other workers may have taken them since AwaitUrgent returned.
func (q *Queue) TakeUrgent(limit int) map[string]*Evaluation {
	q.taking <- struct{}{}
	defer func() { <-q.taking }()
	if !q.order.waits(urgent) {
		return nil
	}
	return q.takeLocked(limit, urgent)
}

// takeLocked returns the next batch. The batch ends early when it has emptied the lane endsWith, or a more urgent one. q.taking must be
// held.
func (q *Queue) takeLocked(limit int, endsWith priority) map[string]*Evaluation {
	batch := map[string]*Evaluation{}
	canGrow := func() bool { return len(batch) < limit && q.work.Len() > 0 }
	for len(batch) == 0 || canGrow() {
		service, shutDown := q.work.Get()
		if shutDown {
			break
		}
		evaluation := q.start(service)
		if evaluation == nil {
			q.work.Done(service)
			continue
		}
		batch[service] = evaluation
		// This was the last service of a lane that must be answered soon, so do not fill the batch with less urgent ones.
		if lane := evaluation.priority(); lane <= endsWith && !q.order.waits(lane) {
			break
		}
	}
	return batch
}

// IsReady reports whether waiting for more requests is pointless: a whole batch waits, a service waits because of a Signal or a Manual
// request, or the queue is shut down.
func (q *Queue) IsReady(limit int) bool {
	if q.work.ShuttingDown() {
		return true
	}
	return q.work.Len() >= limit || q.order.waits(urgent)
}

// HasSurge reports whether a service waits because of a Surge.
func (q *Queue) HasSurge() bool { return q.order.waits(surging) }

// AwaitUrgent blocks until a service waits because of a Signal or a Manual request. It returns false once the queue is shut down.
func (q *Queue) AwaitUrgent() bool {
	for {
		select {
		case <-q.order.urgentCame:
			if q.order.waits(urgent) {
				return true
			}
		case <-q.done:
			return false
		}
	}
}

// start marks the waiting evaluation of a service as running, and returns it. It returns nil if none waits: the workqueue cannot cancel a
// delayed retry, so it gives the service out even if another evaluation has succeeded meanwhile. It also returns nil after the shut-down,
// when the workqueue still gives out what waited.
func (q *Queue) start(service string) *Evaluation {
	q.mu.Lock()
	defer q.mu.Unlock()
	i := q.items[service]
	isWaiting := i != nil && i.next != nil
	if !isWaiting || q.isShutDown() {
		return nil
	}
	q.tally.remove(i)
	i.running, i.next = i.next, nil
	q.tally.add(i)
	return i.running
}

// Finish ends the evaluation of a service. One that failed is tried again later, unless that was the last attempt (gaveUp).
func (q *Queue) Finish(service string, err error) (gaveUp bool) {
	q.mu.Lock()
	i := q.items[service]
	q.tally.remove(i)
	evaluation := i.running
	i.running, i.lastError = nil, err
	if err == nil {
		i.attempts = 0
	} else {
		i.attempts++
	}
	gaveUp = i.attempts >= q.attemptsFor(err)
	retry := err != nil && !gaveUp
	if retry {
		i.request(evaluation.Since, evaluation.Triggers...)
	}
	if err == nil && i.next == nil {
		delete(q.items, service)
	} else {
		q.tally.add(i)
	}
	q.mu.Unlock()

	if retry {
		q.work.AddRateLimited(service)
	} else {
		q.work.Forget(service)
	}
	q.work.Done(service)
	evaluation.err = err
	close(evaluation.done)
	return gaveUp
}

// Forget drops what is remembered of a service that is gone.
func (q *Queue) Forget(service string) {
	q.EnqueueAt(service, time.Time{})
	q.mu.Lock()
	if i := q.items[service]; i != nil && cmp.Or(i.next, i.running) == nil {
		q.tally.remove(i)
		delete(q.items, service)
	}
	q.mu.Unlock()
	q.work.Forget(service)
}

// ShutDown refuses requests, drops what waits and ends Take. What was taken must still be finished.
func (q *Queue) ShutDown() {
	defer q.work.ShutDown()
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.isShutDown() {
		return
	}
	close(q.done)
	for _, w := range q.wakeUps {
		w.timer.Stop()
	}
	for _, i := range q.items {
		if i.next != nil {
			i.next.err = ErrShutDown
			close(i.next.done)
			q.tally.remove(i)
			i.next = nil
			q.tally.add(i)
		}
	}
}

// isShutDown reports whether ShutDown was called. q.mu must be held.
func (q *Queue) isShutDown() bool {
	select {
	case <-q.done:
		return true
	default:
		return false
	}
}

// State says where a service in the queue stands.
type State int

// The states.
const (
	Waiting State = iota
	Running
	BackingOff
	Failed // given up until the next trigger
)

// Item describes a service in the queue.
type Item struct {
	Service   string
	State     State
	Triggers  []Trigger
	Since     time.Time // zero if it was given up
	Attempts  int
	LastError error
}

// Items returns all that is in the queue, the oldest first.
func (q *Queue) Items() []Item {
	q.mu.Lock()
	items := make([]Item, 0, len(q.items))
	for service, i := range q.items {
		items = append(items, i.describe(service))
	}
	q.mu.Unlock()
	slices.SortFunc(items, func(a, b Item) int { return a.Since.Compare(b.Since) })
	return items
}

func (i *item) describe(service string) Item {
	described := Item{Service: service, State: i.state(), Attempts: i.attempts, LastError: i.lastError}
	if evaluation := cmp.Or(i.running, i.next); evaluation != nil {
		described.Triggers, described.Since = slices.Clone(evaluation.Triggers), evaluation.Since
	}
	return described
}

func (i *item) state() State {
	switch {
	case i.running != nil:
		return Running
	case i.next == nil:
		return Failed
	case i.attempts > 0:
		return BackingOff
	default:
		return Waiting
	}
}

// ErrTransient marks an error of an evaluation that is probably not the fault of its service, and will pass.
var ErrTransient = errors.New("the cause will pass")

// attemptsFor returns after how many failures in a row a service is given up. With the default backoff, twice as many attempts take
// eight minutes in place of 15 seconds.
func (q *Queue) attemptsFor(err error) int {
	if errors.Is(err, ErrTransient) {
		return 2 * q.maxAttempts
	}
	return q.maxAttempts
}
