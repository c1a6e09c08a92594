package worker

import (
	"cmp"
	"container/list"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/server/internal/queue"
	"github.com/tidemark-project/tidemark/server/internal/state"
	"github.com/tidemark-project/tidemark/server/internal/summary"
)

// A service is one container of a workload. It is named tenant/name, where the tenant is usually a namespace. The fleet is all services.
// The server publishes a target size for each, and an agent applies it to the pods. This file limits how many of those targets may be
// scale-downs.

const (
	// startTimeout is how long a scale-down may wait for an agent while others wait for its place in the Brake. A withdrawn scale-down
	// keeps its place for five more minutes. 54 and 5 minutes are less than an hour, so the next service gets the place within the hour.
	startTimeout = 54 * time.Minute
	// rolloutTimeout is the same for a scale-down that has begun.
	rolloutTimeout = 6 * time.Hour
	// retryDelay is how long a service that has lost its place waits before it queues again.
	retryDelay = time.Hour
	// reservationTime is how long a place is kept for a scale-down that is not published yet.
	reservationTime = 5 * time.Minute
	// catchUpTime is how long agents, and the sources that report sizes, need after an outage or a restart to report what happened
	// meanwhile.
	catchUpTime = 3 * time.Minute
)

var braked = recommender.Reason{
	Code:    reason.Brake,
	Message: "scale-down deferred: the hourly budget (--brake) is used up until earlier ones are an hour old",
}

// Brake limits how many services are scaled down within any hour, so that wrong usage data cannot shrink a whole fleet.
//
// The fleet and each tenant have a budget, which is a number of places: with a share of 5 %, 1,000 services have 50. A service needs a
// place in all of its budgets before its scale-down is published. It goes through these steps:
//
//  1. An evaluation decides on a scale-down, and asks for a place (Worker.brake, admit). If none is free, the scale-down is held back, and
//     the service joins Brake.waiting.
//  2. ReviewBrake gives free places to the waiting services in the order of their arrival (admitWaiting), and has them evaluated again.
//  3. The scale-down is published. It is open while the target is below the current size. The service keeps its place for that time,
//     because an agent may apply the target at any moment.
//  4. Once the scale-down is over, the place is kept until state.ScaleDown.End, and then freed (count). That is an hour later if the
//     service has shrunk, and five minutes later if the scale-down was withdrawn before it began.
//
// An open scale-down must not block others for ever. If it is refused or makes no progress (isStalled) while others wait, review revokes
// its place. The next evaluation withdraws the scale-down, and the service stays in Brake.revoked for retryDelay before it may wait again.
//
// Services without an agent, called unserved, get only the places that no other service waits for. They still need one, because a program
// that polls, or an agent that starts, may apply their targets.
type Brake struct {
	share float64 // of all services; 0 is no limit

	mu       sync.Mutex
	places   map[string]time.Time     // the services that have a place, and until when at least
	budgets  budgets                  // as of the latest review
	used     map[string]int           // places, by budget
	waiting  list.List                // the names of the services that wait for a place, oldest first
	elements map[string]*list.Element // the elements of waiting, by service
	revoked  map[string]time.Time     // when services lost their place; they may not queue again for retryDelay
}

// NewBrake returns a brake that lets a share of the fleet be scaled down within an hour; 0 is no limit. lowered has the times of the
// scale-downs that were published before the start. Each keeps a place for an hour from then.
func NewBrake(share float64, lowered map[string]time.Time) *Brake {
	b := &Brake{
		share: share, places: map[string]time.Time{}, used: map[string]int{}, elements: map[string]*list.Element{}, revoked: map[string]time.Time{},
	}
	for service, at := range lowered {
		b.keep(service, at.Add(time.Hour))
	}
	return b
}

// CountOthers gives places to the scale-downs that another server has published. lowered says when it first published each. An agent may
// have applied a scale-down later than that. So each is assumed to be applied an hour after its publication, or now if that is earlier, and
// keeps its place for an hour from then.
func (b *Brake) CountOthers(lowered map[string]time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for service, at := range lowered {
		applied := at.Add(min(time.Since(at), time.Hour))
		b.keep(service, applied.Add(time.Hour))
	}
}

// RestoreBrake fills the brake from the loaded state. It withdraws the scale-downs that do not fit, such as after a restart with
// a lower --brake.
func (w *Worker) RestoreBrake() {
	// Budgets usually count only the services with a day of usage. After a start that is unknown until a service is evaluated, so count all
	// that have a recommendation, which decides what is withdrawn. ReviewBrake then counts in the usual way, so new places are given out
	// only as the services are evaluated.
	budgets := newBudgets(w.Brake.share, w.State.Summaries(), func(s *summary.Summary) bool { return s.Revision > 0 })
	excess := w.Brake.restore(w.State.ScaleDowns(time.Now().Add(-time.Hour)), w.State.HeldBy(reason.Brake), budgets)
	w.amend(excess, func(s subject, d *recommender.Decision) { d.Brake(s.policy(w.Policies()), braked) })
	w.ReviewBrake()
}

// ReviewBrake passes the places of finished and stalled scale-downs on to waiting services. Call it every few seconds.
func (w *Worker) ReviewBrake() {
	if w.Brake.share == 0 {
		return
	}
	if w.Outage() != nil {
		w.Brake.keepPlaces()
		return
	}
	all := w.State.Summaries()
	budgets := newBudgets(w.Brake.share, all, func(s *summary.Summary) bool { return s.IsSizable }) // those with a day of usage
	scaleDowns, unserved := w.State.ScaleDowns(time.Now()), map[string]bool{}
	for _, one := range all {
		if one.HasReason(reason.NoAgent) {
			unserved[one.Service] = true
		}
	}
	w.Brake.count(scaleDowns, budgets)
	var changed []string
	if w.isSoleLeader() {
		// Admit the services that have an agent first. The unserved ones, which have none, get what is left.
		changed = w.Brake.admitWaiting(w.State.Has, unserved)
		changed = append(changed, w.Brake.admitWaiting(w.State.Has, nil)...)
	}
	changed = append(changed, w.Brake.review(scaleDowns, unserved)...)
	slices.Sort(changed) // ClickHouse reads neighbouring names faster.
	w.Enqueue(queue.Periodic, changed...)
}

// brake holds a scale-down back unless the service has a place. d.Brake does that: it takes the scale-down out of the target.
func (w *Worker) brake(service string, p *recommender.Policy, d *recommender.Decision) {
	switch {
	case w.Brake.share == 0: // There is no limit.
	case !d.NeedsBrake(), w.onlyAwaitsRelease(service, d):
		w.Brake.leaveQueue(service)
	case w.State.IsScalingDown(service) && !w.Brake.isWaiting(service): // it keeps its place, even if there are too many now
	case !w.isSoleLeader():
		w.Brake.joinQueue(service)
		d.Brake(p, braked)
	case !w.Brake.admit(service):
		d.Brake(p, braked)
	}
}

// onlyAwaitsRelease reports whether a decision only repeats a scale-down of memory that has passed the brake already. If less memory needs
// a restart, the agent may leave it to the workload's next rollout (release). That can take weeks, and needs no place meanwhile.
func (w *Worker) onlyAwaitsRelease(service string, d *recommender.Decision) bool {
	awaited := w.State.AwaitedMemory(service)
	if awaited == 0 || !d.NeedsRestart || d.Target.MemoryBytes < awaited {
		return false
	}
	rest := *d
	rest.Target.MemoryBytes = d.Current.MemoryBytes
	return !rest.NeedsBrake()
}

// isSoleLeader reports whether places may be given out. A second leader would give out the same ones.
func (w *Worker) isSoleLeader() bool { return w.IsSoleLeader == nil || w.IsSoleLeader() }

// admit reports whether a service has or gets a place. If not, the service joins the queue. It cannot overtake a waiting service, because
// places become free only in ReviewBrake, which gives them to the waiting services first.
func (b *Brake) admit(service string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if _, ok := b.revoked[service]; ok {
		return false
	}
	// After a restart, all recent scale-downs keep a place as a precaution, so there may be more places than a budget allows. While that is
	// so, even a service that has a place must wait.
	needed := 1
	if _, hasPlace := b.places[service]; hasPlace {
		needed = 0
	}
	if _, isShort := b.budgets.short(b.used, service, needed); isShort {
		b.wait(service)
		return false
	}
	b.stopWaiting(service)
	b.keep(service, time.Now().Add(reservationTime))
	return true
}

// isWaiting reports whether a service is waiting for a place, or has had to give up its place.
func (b *Brake) isWaiting(service string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.elements[service] != nil || !b.revoked[service].IsZero()
}

func (b *Brake) joinQueue(service string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if _, ok := b.revoked[service]; !ok {
		b.wait(service)
	}
}

func (b *Brake) leaveQueue(service string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.stopWaiting(service)
}

// keepPlaces lets no place expire during an outage, in which agents cannot report.
func (b *Brake) keepPlaces() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for service := range b.places {
		b.keep(service, time.Now().Add(catchUpTime))
	}
}

// restore takes over the places and the queue of the previous leader, and returns the open scale-downs that do not fit. A scale-down is
// open while the target is below the current size. Those that have begun or still count always keep their place. The others get the
// remaining places, the oldest first.
func (b *Brake) restore(scaleDowns map[string]state.ScaleDown, waiting []string, budgets budgets) (excess []string) {
	if b.share == 0 {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	now, used := time.Now(), map[string]int{}
	var unstarted []string
	for _, service := range oldestFirst(scaleDowns) {
		b.places[service] = now.Add(catchUpTime)
		if d := scaleDowns[service]; d.Begun || d.End.After(now) {
			budgets.use(used, service)
		} else if d.Open {
			unstarted = append(unstarted, service)
		}
	}
	for _, service := range unstarted {
		if _, isShort := budgets.short(used, service, 1); isShort {
			excess = append(excess, service)
		} else {
			budgets.use(used, service)
		}
	}
	// A service that has a place from above must not use it for a new scale-down, so mark it as revoked. The others join the queue.
	for _, service := range slices.Concat(waiting, excess) {
		if _, ok := b.places[service]; ok {
			b.revoked[service] = now
		} else {
			b.wait(service)
		}
	}
	return excess
}

// count frees the places that have expired, and counts the others against the current budgets.
func (b *Brake) count(scaleDowns map[string]state.ScaleDown, budgets budgets) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	maps.DeleteFunc(b.places, func(_ string, until time.Time) bool { return !until.After(now) })
	for service, until := range b.places {
		if until.Sub(now) > time.Hour { // No place is kept for longer, unless a clock that was ahead has dated its scale-down.
			b.places[service] = now.Add(time.Hour)
		}
	}
	for service, d := range scaleDowns {
		b.keep(service, d.End)
	}
	b.budgets, b.used = budgets, map[string]int{}
	for service := range b.places {
		budgets.use(b.used, service)
	}
}

// admitWaiting gives the free places to the waiting services that are not skipped, and returns the services that got one.
func (b *Brake) admitWaiting(exists func(string) bool, skipped map[string]bool) (admitted []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for next := b.waiting.Front(); next != nil && b.used[fleetBudget] < b.budgets.capacity(fleetBudget); {
		service, _ := next.Value.(string)
		next = next.Next()
		if _, isShort := b.budgets.short(b.used, service, 1); isShort || skipped[service] {
			continue
		}
		b.stopWaiting(service)
		if exists(service) {
			b.keep(service, time.Now().Add(reservationTime))
			admitted = append(admitted, service)
		}
	}
	return admitted
}

// review takes places from scale-downs that have no agent or make no progress, if other services wait for them. It returns the services
// that need an evaluation, because they have lost their place or may queue again.
func (b *Brake) review(scaleDowns map[string]state.ScaleDown, unserved map[string]bool) (changed []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for service, at := range b.revoked {
		if _, ok := b.places[service]; !ok && time.Since(at) >= retryDelay {
			delete(b.revoked, service)
			changed = append(changed, service)
		}
	}
	lacksAgent := func(service string, d state.ScaleDown) bool { return unserved[service] && d.Open && !d.Begun }
	for _, service := range b.revokePlaces(scaleDowns, lacksAgent, unserved) {
		b.revoked[service] = time.Now().Add(-retryDelay) // It queues again as soon as its place is free, since its agent may come.
		changed = append(changed, service)
	}
	return append(changed, b.revokePlaces(scaleDowns, func(_ string, d state.ScaleDown) bool { return isStalled(d) }, nil)...)
}

// revokePlaces takes places from the scale-downs for which mustYield is true, the oldest first. It takes only as many as services are
// waiting for in their budgets. Waiting services that are skipped do not count. b.mu must be held.
//
// A revoked place becomes free only later, so the places that were revoked earlier count too. For example, three services wait for a full
// budget (wanted), and one place that was revoked earlier is about to become free (coming). Then two more places are revoked.
func (b *Brake) revokePlaces(scaleDowns map[string]state.ScaleDown, mustYield func(string, state.ScaleDown) bool, skipped map[string]bool) (revoked []string) {
	now := time.Now()
	candidates := maps.Clone(scaleDowns)
	maps.DeleteFunc(candidates, func(service string, d state.ScaleDown) bool {
		return !mustYield(service, d) || !b.revoked[service].IsZero()
	})
	if len(candidates) == 0 {
		return nil
	}
	wanted := map[string]int{} // places, by the budget that lacks them
	for service := range b.elements {
		if budget, isShort := b.budgets.short(b.used, service, 1); isShort && !skipped[service] {
			wanted[budget]++
		}
	}
	// Count the revoked places that will become free, so that no more are revoked than needed. Count those that will be free within minutes
	// separately: a place that is free only in an hour is no reason to spare one that could be free sooner.
	comingSoon, coming := map[string]int{}, map[string]int{}
	freesSoon := func(service string) bool {
		return !scaleDowns[service].Begun && scaleDowns[service].End.Sub(now) <= time.Hour-startTimeout
	}
	expect := func(service string) {
		b.budgets.use(coming, service)
		if freesSoon(service) {
			b.budgets.use(comingSoon, service)
		}
	}
	for service := range b.revoked {
		if _, ok := b.places[service]; ok {
			expect(service)
		}
	}
	for _, service := range oldestFirst(candidates) {
		expected := coming
		if freesSoon(service) {
			expected = comingSoon
		}
		if slices.ContainsFunc(b.budgets.of(service), func(budget string) bool { return wanted[budget] > expected[budget] }) {
			expect(service)
			b.revoked[service], b.places[service] = now, now // From here on, only ScaleDown.End keeps the place.
			revoked = append(revoked, service)
		}
	}
	return revoked
}

func isStalled(d state.ScaleDown) bool {
	timeout := startTimeout
	if d.Begun {
		timeout = rolloutTimeout
	}
	return d.Open && (d.Refused || time.Since(d.Since) >= timeout)
}

func oldestFirst(scaleDowns map[string]state.ScaleDown) []string {
	return slices.SortedFunc(maps.Keys(scaleDowns), func(a, b string) int {
		return cmp.Or(scaleDowns[a].Since.Compare(scaleDowns[b].Since), cmp.Compare(a, b))
	})
}

// keep gives a service a place, at least until the given time. b.mu must be held.
func (b *Brake) keep(service string, until time.Time) {
	before, hasPlace := b.places[service]
	if !hasPlace {
		b.budgets.use(b.used, service)
	}
	if !hasPlace || until.After(before) {
		b.places[service] = until
	}
}

// wait adds a service to the queue. b.mu must be held.
func (b *Brake) wait(service string) {
	if b.elements[service] == nil {
		b.elements[service] = b.waiting.PushBack(service)
	}
}

// stopWaiting removes a service from the queue. b.mu must be held.
func (b *Brake) stopWaiting(service string) {
	if element := b.elements[service]; element != nil {
		b.waiting.Remove(element)
		delete(b.elements, service)
	}
}
