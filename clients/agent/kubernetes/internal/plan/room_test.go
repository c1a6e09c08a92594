package plan_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/plan"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/room"
	"github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

// lendingFleet returns a service that has borrowed all the 1500m that its node had free.
func lendingFleet(t *testing.T) (*driver, *service) {
	f := newFleet(t, 1)
	web := f.addApp("shop", "web", nil)
	f.addApp("search", "db", nil)
	f.pack(1500, 2048)
	web.server.demand = 4000
	f.run(time.Minute)
	require.EqualValues(t, 2000, web.cpuRequest())
	return f, web
}

// cpuRequest returns what the first replica has been granted.
func (w *workload) cpuRequest() int64 { return cpuIn(granted(w.pod(0)))[0] }

func TestLentCPUGivesWayToAPodThatWaits(t *testing.T) {
	lowPriority := func(pod *corev1.Pod) { pod.Spec.Priority = new(int32(-1)) }
	for name, test := range map[string]struct {
		demand, request, memory int64
		change                  func(*corev1.Pod)
		starts                  bool
		keeps                   int64
	}{
		"unused, to any pod":                   {100, 1000, 0, nil, true, 1000},
		"unused, to a Job":                     {100, 1000, 0, asJob, true, 1000},
		"unused, to a lower priority":          {100, 1000, 0, lowPriority, true, 1000},
		"in use, to a pod":                     {4000, 1000, 0, nil, true, 1000},
		"in use, not to a Job":                 {4000, 1000, 0, asJob, false, 2000},
		"in use, not to a lower priority":      {4000, 1000, 0, lowPriority, false, 2000},
		"partly in use, not to a larger Job":   {1000, 1000, 0, asJob, false, 2000},
		"not if that is not enough":            {100, 1600, 0, nil, false, 2000},
		"not if the pod also lacks memory":     {100, 1000, 4096, nil, false, 2000},
		"not on a node that it may not run on": {100, 1000, 0, func(pod *corev1.Pod) { pod.Spec.NodeSelector = map[string]string{"gpu": "yes"} }, false, 2000},
	} {
		t.Run(name, func(t *testing.T) {
			f, web := lendingFleet(t)
			web.server.demand = test.demand
			pod := f.addPod("", test.request, test.memory, test.change)
			f.run(25 * time.Second)
			require.Equal(t, test.starts, f.nodeOf(pod) != "")
			f.run(2 * time.Minute)
			require.Equal(t, test.keeps, web.cpuRequest())
		})
	}
}

func TestUnusedCPUAnswersAShortageOnItsNodeAndUsedCPUDoesNot(t *testing.T) {
	f, web := lendingFleet(t)
	db := f.services[1]
	db.server.demand = 900
	f.run(time.Minute)
	require.EqualValues(t, 500, db.cpuRequest())
	require.Equal(t, "node node-0", db.last.Constraint)

	web.server.demand = 100
	f.within(30*time.Second, func() bool { return db.cpuRequest() == 1000 })
	f.run(time.Minute)
	require.Equal(t, plan.Wait, web.last.Outcome, "an idle service needs nobody's attention")

	f.Delete("a person", simcluster.List[*corev1.Pod](f.Cluster, foreign)[0])
	web.server.demand = 1900
	f.within(30*time.Second, func() bool { return web.cpuRequest() >= 1900 })
}

func TestServiceThatGaveWayIsNamedOnlyWhileItIsShort(t *testing.T) {
	f, web := lendingFleet(t)
	f.addPod("", 1000, 0, nil)
	f.run(2 * time.Minute)
	require.Equal(t, "node node-0", web.last.Constraint)

	web.server.demand = 100
	f.run(2 * time.Minute)
	require.Equal(t, plan.Wait, web.last.Outcome, web.last.Reason)
}

func TestOnlyOneNodeGivesUpCPUThatIsInUse(t *testing.T) {
	f := newFleet(t, 2)
	first := f.addApp("shop", "first", nil)
	f.addPod("node-0", 2500, 7168, nil)
	second := f.addApp("shop", "second", nil)
	f.pack(1000, 0)
	first.server.demand, second.server.demand = 4000, 4000
	f.run(time.Minute)

	// The scheduler keeps the pod from the node that the agent tries first.
	f.avoid("node-0")
	pod := f.addPod("", 800, 0, nil)
	f.run(20 * time.Second)
	require.Less(t, first.cpuRequest(), int64(800))
	require.EqualValues(t, 1500, second.cpuRequest())
	f.within(40*time.Second, func() bool { return f.nodeOf(pod) == "node-1" })
	f.run(time.Minute)
	require.Greater(t, first.cpuRequest(), int64(1400), "it has its CPU back")
}

func TestLentCPUGivesWayUnderAQuota(t *testing.T) {
	f := newFleet(t, 2)
	web, api := f.addApp("shop", "web", nil), f.addApp("shop", "api", nil)
	f.setQuota("shop", simcluster.Size{CPURequest: 3000})
	web.server.demand = 4000
	f.run(time.Minute)
	require.EqualValues(t, 2500, web.cpuRequest())

	api.scale(3)
	f.within(30*time.Second, api.runs)
	require.EqualValues(t, 1500, web.cpuRequest())

	web.server.demand = 100 // A pod that the quota refuses may leave no trace.
	f.within(30*time.Second, func() bool { return web.cpuRequest() == 500 })
	writes := f.countWrites()
	f.runLong(30 * time.Minute)
	require.LessOrEqual(t, f.countWrites()-writes, 1)
}

func TestEventOfARefusedPodIsAClaim(t *testing.T) {
	const message = `Error creating: pods "x" is forbidden: exceeded quota: team, requested: requests.cpu=%s, used: requests.cpu=2500m, limited: requests.cpu=4`
	for name, test := range map[string]struct {
		kind, requested string
		demand          int64
		age             time.Duration
		givesWay        bool
	}{
		"of a Job":                 {"Job", "2", 100, 0, true},
		"of a Job, for CPU in use": {"Job", "2", 1900, 0, false},
		"of another controller":    {"ReplicaSet", "2", 1900, 0, true},
		"an old one":               {"Job", "2", 100, time.Hour, false},
		"for more than is lent":    {"Job", "4", 100, 0, false},
		"with a hostile amount":    {"Job", "1e2147483647", 100, 0, false},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFleet(t, 1)
			web := f.addApp("shop", "web", nil)
			f.addApp("shop", "api", nil)
			f.setQuota("shop", simcluster.Size{CPURequest: 4000})
			web.server.demand = 1900
			f.run(time.Minute)
			event := corev1.Event{
				ObjectMeta: metav1.ObjectMeta{Namespace: "shop"}, InvolvedObject: corev1.ObjectReference{Kind: test.kind, Name: "import-1", UID: "import"},
				Message: fmt.Sprintf(message, test.requested), LastTimestamp: metav1.NewTime(f.Now().Add(-test.age)),
			}
			cluster := f.readContests()
			cluster.FailedCreates, cluster.Usage[web.id()] = []corev1.Event{event}, room.Usage{Millis: test.demand}
			require.Equal(t, test.givesWay, room.Share(cluster, f.Now()).TakesFrom(&web.remembers.stake))
		})
	}
}

func FuzzEventOfARefusedPod(fuzz *testing.F) {
	fuzz.Add("exceeded quota: team, requested: limits.cpu=500m,requests.memory=1Gi,pods=1, used: limits.cpu=3")
	fuzz.Add("exceeded quota: team, requested: cpu=999999999999Gi, used:")
	fuzz.Fuzz(func(t *testing.T, message string) {
		now := time.Now()
		event := corev1.Event{Message: message, LastTimestamp: metav1.NewTime(now)}
		require.Empty(t, room.Share(&room.Cluster{FailedCreates: []corev1.Event{event}}, now).Relieved)
	})
}

func TestWithoutSightUnusedCPUGoesBackEarlyOnAFullNode(t *testing.T) {
	f, web := lendingFleet(t)
	f.seesAllPods = false
	f.run(time.Minute)
	require.EqualValues(t, 2000, web.cpuRequest())
	web.server.demand = 100
	pod := f.addPod("", 1000, 0, nil)
	f.within(3*time.Minute, func() bool { return f.nodeOf(pod) != "" })
}

func TestCriticalPodBorrowsARequestOnlyIfTheFreeRoomIsKnown(t *testing.T) {
	for seesAllPods, want := range map[bool]int64{true: 1000, false: 500} {
		f := newFleet(t, 1)
		f.seesAllPods = seesAllPods
		agent := f.addApp("system", "agent", func(a *app) {
			a.demand, a.changePod = 900, func(pod *corev1.Pod) { pod.Spec.Priority = new(int32(2_000_001_000)) }
		})
		f.run(time.Minute)
		require.Equal(t, want, agent.cpuRequest())
	}
}

// needy describes a service with a change that waits for room.
type needy func(*service)

func isDown(s *service) { s.rescue(0, 1100, 1280, none) }

func wasKilled(s *service) {
	s.crash(0)
	s.rescue(0, 0, 1280, none)
}

func isNearItsLimit(s *service) { s.rescue(0, 0, 1280, none) }

func wantsMore(s *service) { s.recommend(500, 1280, none) }

func TestRoomThatIsFreedGoesToTheServiceThatNeedsItMost(t *testing.T) {
	for name, test := range map[string]struct{ first, second needy }{
		"down before killed":            {isDown, wasKilled},
		"down before near its limit":    {isDown, isNearItsLimit},
		"killed before a raise":         {wasKilled, wantsMore},
		"near its limit before a raise": {isNearItsLimit, wantsMore},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFleet(t, 1)
			second, first := f.addApp("shop", "a", nil), f.addApp("search", "b", nil) // The agent takes them in this order.
			first.server, second.server = nil, nil
			leaving := f.addPod("node-0", 0, 256, nil)
			f.pack(1000, 0)
			test.second(second)
			test.first(first)
			f.run(20 * time.Second)
			f.Delete("a person", leaving)
			f.run(30 * time.Second)
			require.Equal(t, []int64{1280}, first.memory())
			require.Equal(t, []int64{1024}, second.memory())
		})
	}
}

func TestPodThatWaitsGetsAllItsCPUFromTheLendersThatAreNotHeld(t *testing.T) {
	f := newFleet(t, 1)
	held, web := f.addApp("shop", "held", nil), f.addApp("shop", "web", nil)
	held.server.demand, web.server.demand = 1900, 1900
	f.run(time.Minute)
	held.server = nil
	held.hold()
	f.run(tick)
	pod := f.addPod("", 1000, 0, nil)
	f.within(20*time.Second, func() bool { return f.nodeOf(pod) != "" })
	require.EqualValues(t, 2000, held.cpuRequest())
	require.EqualValues(t, 1000, web.cpuRequest())
}

func TestHeldServiceKeepsNoRoomFromOthers(t *testing.T) {
	f := newFleet(t, 1)
	held, db := f.addApp("shop", "held", nil), f.addApp("search", "db", nil)
	held.server, db.server = nil, nil
	leaving := f.addPod("node-0", 0, 256, nil)
	f.pack(1000, 0)
	isDown(held)
	wantsMore(db)
	f.run(20 * time.Second)
	held.hold()
	f.Delete("a person", leaving)
	f.run(30 * time.Second)
	require.Equal(t, []int64{1280}, db.memory())
}
