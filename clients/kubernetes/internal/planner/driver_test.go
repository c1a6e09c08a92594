package planner_test

import (
	"slices"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/dryrun"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/room"
	"github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

const (
	// tick is one step of the cluster.
	tick = 5 * time.Second
	// stepsPerTick bounds the steps of the agent for one service between two of the cluster.
	stepsPerTick = 5
	// foreign is a namespace that the agent does not follow.
	foreign = "foreign"
)

// testingT is a *testing.T or a *rapid.T.
type testingT interface {
	require.TestingT
	Cleanup(cleanup func())
	Failed() bool
	Logf(format string, args ...any)
}

// driver plays the agent's loop around the planner, for any number of services in a simulated cluster. Like the agent, it asks the
// planner about a service only after an event, or when the delay of the last action is over. It is deterministic.
type driver struct {
	*simcluster.Cluster

	t        testingT
	services []*service

	agent       planner.Agent
	seesAllPods bool
	// changeConstraints changes what the agent has read, to play missing permissions and outages. It may be nil.
	changeConstraints func(*planner.Constraints)
	// reject returns an error in place of the API server's answer to a write, or nil. It may be nil.
	reject func(planner.Write) error
	// restartTimes are when the agent restarts, in order.
	restartTimes []time.Time

	dryRuns int // of new pods, so far

	// These are the planner. A test may wrap them, such as to compare each answer with that of another planner.
	next  func(*planner.Snapshot, time.Time) planner.Decision
	boost boostFunc

	neighbourOf map[types.UID]*room.Neighbour // what the agent's watch keeps of each pod

	// The agent has these only in memory, like the serviceMemory of each service.
	cgroups     *pods.Cgroups
	loanPauses  *room.LoanPauses
	prober      *dryrun.Prober
	sizeRecords map[types.UID]pods.SizeRecord
}

// serviceMemory is what the agent keeps of a service between steps.
type serviceMemory struct {
	history     planner.History
	commitments room.Commitments
	lastNewPod  time.Time
	isPending   bool // a change has begun, and has no outcome yet
	applyAt     time.Time
	reconcileAt time.Time
}

// newDriver returns a cluster without nodes, and an agent that has run for an hour. A test that fails prints all that has happened.
func newDriver(t testingT) *driver {
	start := time.Date(2026, 1, 5, 12, 0, 0, 0, time.UTC)
	d := &driver{
		Cluster: simcluster.New(start), t: t, cgroups: pods.NewCgroups(), next: planner.Next, boost: planner.Boost,
		neighbourOf: map[types.UID]*room.Neighbour{}, agent: planner.Agent{Started: start.Add(-time.Hour), Webhook: planner.WebhookRegistered, MayPatchPods: true},
	}
	d.Kubelet.HasCgroupFix = true
	d.Webhooks = []simcluster.Webhook{{Mutate: d.admit, MutateDryRun: d.admitDryRun}}
	d.forgetAnswers()
	d.Watch(d.observe)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("This has happened:\n%s", d.Story(start))
		}
	})
	return d
}

func (d *driver) forgetAnswers() {
	d.prober, d.sizeRecords = dryrun.NewProber(d, clusterClock{cluster: d.Cluster}), map[types.UID]pods.SizeRecord{}
}

// admitDryRun is the agent's webhook for a probe.
func (d *driver) admitDryRun(pod *corev1.Pod) {
	if d.agent.Webhook == planner.WebhookRegistered {
		d.prober.AdmitProbe(pod)
	}
}

// observe is the handler of the agent's informers.
func (d *driver) observe(before, after simcluster.Object) {
	old, _ := before.(*corev1.Pod)
	pod, _ := after.(*corev1.Pod)
	d.cgroups.Observe(old, pod, d.Now())
	if pod != nil {
		d.neighbourOf[pod.UID] = room.NeighbourOf(pod)
	}
	changed := after
	if changed == nil {
		changed = before
	}
	for _, s := range d.services {
		if s.includes(changed) {
			s.remembers.reconcileAt = time.Time{}
		}
	}
}

// restart has the agent forget all that it keeps in memory. It gets the recommendations from the server again.
func (d *driver) restart() {
	d.Narrate("the agent restarts")
	d.agent.Started, d.cgroups, d.loanPauses = d.Now(), pods.NewCgroups(), nil
	d.forgetAnswers()
	for _, pod := range d.Pods() {
		d.cgroups.Observe(nil, pod, d.Now())
	}
	for _, s := range d.services {
		s.remembers = serviceMemory{}
	}
}

// run lets time pass. The test may have changed any recommendation, so the agent first looks at each service again.
func (d *driver) run(length time.Duration) {
	d.runInSteps(length, tick)
}

// runLong is run for a long time in which little happens. It takes steps of a minute, which slows everybody down.
func (d *driver) runLong(length time.Duration) {
	d.runInSteps(length, time.Minute)
}

// settle runs the cluster for the given time after a change, which the test chooses so that nothing changes any more at its end.
// Most happens in the first minute, so the steps after that are twice as long.
func (d *driver) settle(length time.Duration) {
	d.run(time.Minute)
	d.runInSteps(length-time.Minute, 2*tick)
}

func (d *driver) runInSteps(length, step time.Duration) {
	d.reconcileAll()
	for end := d.Now().Add(length); d.Now().Before(end); {
		d.advance(min(step, end.Sub(d.Now())))
	}
}

// within runs until a condition holds, and fails if that takes longer than some time.
func (d *driver) within(most time.Duration, holds func() bool) {
	d.reconcileAll()
	for end := d.Now().Add(most); !holds(); d.advance(tick) {
		require.True(d.t, d.Now().Before(end), "it takes longer than %s", most)
	}
}

func (d *driver) reconcileAll() {
	for _, s := range d.services {
		s.remembers.reconcileAt = time.Time{}
	}
}

// advance moves the clock on. The cluster acts, then the server, and then the agent.
func (d *driver) advance(step time.Duration) {
	d.Step(d.Now().Add(step))
	for len(d.restartTimes) > 0 && !d.Now().Before(d.restartTimes[0]) {
		d.restartTimes = d.restartTimes[1:]
		d.restart()
	}
	for _, s := range d.services {
		if s.server != nil {
			s.server.evaluate()
		}
		d.reconcileIfDue(s)
	}
	d.shareRoom()
	for _, s := range d.services {
		for range stepsPerTick {
			d.applyIfDue(s)
			d.reconcileIfDue(s)
		}
	}
}

func (d *driver) applyIfDue(s *service) {
	mayApply := s.isApplying && !planner.IsHeld(s.recommendation) && d.agent.Pause == agent.NotPaused
	if !mayApply || d.Now().Before(s.remembers.applyAt) {
		return
	}
	s.last = s.step(byAdmission)
	s.isApplying = s.last.Outcome != planner.Done
	s.remembers.isPending = s.last.Outcome == planner.Change || s.last.Outcome == planner.Wait
	s.remembers.applyAt = d.after(s.last.Delay)
	if !s.remembers.isPending {
		s.remembers.reconcileAt = time.Time{}
	}
}

func (d *driver) reconcileIfDue(s *service) {
	if d.Now().Before(s.remembers.reconcileAt) {
		return
	}
	writes := len(s.writes)
	s.lastWatch = s.step(byEvent)
	hasOutcome := s.lastWatch.HasActiveChange && (s.lastWatch.Outcome == planner.Done || s.lastWatch.Outcome == planner.Refuse)
	if hasOutcome {
		s.remembers.isPending = false
	}
	if hasOutcome || s.lastWatch.IsRescueOverdue {
		s.remembers.applyAt = time.Time{}
	}
	delay := s.lastWatch.Revisit
	if !s.lastWatch.HasActiveChange {
		delay = min(delay, s.lastWatch.Delay)
	}
	if len(s.writes) == writes { // Otherwise the events of its writes have it look again at once.
		s.remembers.reconcileAt = d.after(delay)
	}
}

// after returns when a delay is over. The shortest one is over within the tick.
func (d *driver) after(delay time.Duration) time.Time {
	if delay <= planner.NextStepDelay {
		return d.Now()
	}
	return d.Now().Add(delay)
}

// shareRoom finds out where lent CPU has to return.
func (d *driver) shareRoom() {
	cluster := &room.Cluster{Inventory: room.Inventory{SeesAllPods: d.seesAllPods}}
	for _, s := range d.services {
		if !s.remembers.commitments.IsEmpty() {
			cluster.Commitments = append(cluster.Commitments, s.remembers.commitments)
		}
	}
	if len(cluster.Commitments) > 0 || !d.loanPauses.IsEmpty() {
		cluster.Nodes, cluster.Neighbours, cluster.FailedCreates = list[corev1.Node](d, ""), d.neighbours(), d.events("FailedCreate")
	}
	d.loanPauses = d.loanPauses.Renewed(cluster, d.Now())
	for _, s := range d.services {
		for _, loan := range s.remembers.commitments.Loans {
			if _, isPaused := d.loanPauses.FindPausedPlace(loan); isPaused {
				s.remembers.reconcileAt = time.Time{}
			}
		}
	}
}

// neighbours returns the pods that the agent sees.
func (d *driver) neighbours() (seen []*room.Neighbour) {
	for _, pod := range d.Pods() {
		if d.seesAllPods || pod.Namespace != foreign {
			seen = append(seen, d.neighbourOf[pod.UID])
		}
	}
	return seen
}

func (d *driver) events(reasons ...string) []corev1.Event {
	return slices.DeleteFunc(list[corev1.Event](d, ""), func(event corev1.Event) bool { return !slices.Contains(reasons, event.Reason) })
}

// list returns the objects of a kind as values, like a typed client.
func list[T any, Pointer interface {
	*T
	simcluster.Object
}](d *driver, namespace string) (items []T) {
	for _, object := range simcluster.List[Pointer](d.Cluster, namespace) {
		items = append(items, *object)
	}
	return items
}

// countWrites returns how many writes the agent has made for all services. Nudges do not count, as they go on while a pod is down.
func (d *driver) countWrites() (count int) {
	for _, s := range d.services {
		count += len(s.writes) - s.nudges
	}
	return count
}

// requireNoWrites fails if the agent writes within some time. Where it has nudged a pod, its last write may come only after the
// burst of nudges and the kubelet's longest backoff, so those are waited for.
func (d *driver) requireNoWrites(length time.Duration) {
	d.within(10*time.Minute, func() bool {
		return !slices.ContainsFunc(d.services, func(s *service) bool { return d.Now().Sub(s.nudged) <= planner.BlockedInterval+2*tick })
	})
	if slices.ContainsFunc(d.services, func(s *service) bool { return s.nudges > 0 && !s.runs() }) {
		d.runLong(5 * time.Minute)
	}
	writes := d.countWrites()
	d.runInSteps(length, 2*tick)
	require.Equal(d.t, writes, d.countWrites(), "the agent makes no more writes")
}

// hasUnprovenLimit reports whether the agent does not know that a pod's memory limit is in force.
func (d *driver) hasUnprovenLimit(pod *corev1.Pod) bool {
	return !d.Kubelet.HasCgroupFix && len(d.cgroups.Stale([]corev1.Pod{*pod}, d.Now())) > 0
}
