package plan_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/plan"
	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/room"
	"github.com/tidemark-project/tidemark/internal/reason"
	"github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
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
		"unused, to any pod":                  {100, 1000, 0, nil, true, 1000},
		"unused, to a Job":                    {100, 1000, 0, asJob, true, 1000},
		"unused, to a lower priority":         {100, 1000, 0, lowPriority, true, 1000},
		"in use, to a pod":                    {4000, 1000, 0, nil, true, 1000},
		"in use, not to a Job":                {4000, 1000, 0, asJob, false, 2000},
		"in use, not to a lower priority":     {4000, 1000, 0, lowPriority, false, 2000},
		"partly in use, not to a larger Job":  {1000, 1000, 0, asJob, false, 2000},
		"in use, not to a pod that runs once": {4000, 1000, 0, func(pod *corev1.Pod) { pod.Spec.RestartPolicy = corev1.RestartPolicyNever }, false, 2000},
		"not to a pod that lacks only memory": {100, 0, 4096, nil, false, 2000},
		"not to one that the node would not take": {100, 1000, 0, func(pod *corev1.Pod) {
			pod.Spec.NodeSelector = map[string]string{corev1.LabelHostname: "node-1"}
		}, false, 2000},
		"not if that is not enough":            {100, 1600, 0, nil, false, 2000},
		"not if the pod also lacks memory":     {100, 1000, 4096, nil, false, 2000},
		"not on a node that it may not run on": {100, 1000, 0, func(pod *corev1.Pod) { pod.Spec.NodeSelector = map[string]string{"gpu": "yes"} }, false, 2000},
	} {
		t.Run(name, func(t *testing.T) {
			f, web := lendingFleet(t)
			f.addNode(500, 1024) // It is too small, so the scheduler says that CPU is lacking.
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

// The agent lacks the usage of a service while a read fails, and for a moment after each new revision.
func TestIdleServiceDoesNotBorrowAgainWhileItsUsageIsUnknown(t *testing.T) {
	for name, isKnownAgain := range map[string]bool{"for a moment": true, "for minutes": false} {
		t.Run(name, func(t *testing.T) {
			f, web := lendingFleet(t)
			web.server.demand = 100
			pod := f.addPod("", 1000, 0, nil)
			f.run(time.Minute)
			require.EqualValues(t, 1000, web.cpuRequest())

			f.share = func(cluster *room.Cluster, now time.Time) *room.Shares {
				clear(cluster.Usage)
				return room.Share(cluster, now)
			}
			f.run(tick)
			if isKnownAgain {
				f.share = room.Share
			}
			f.Delete("a person", pod)
			f.run(10 * time.Minute)
			require.EqualValues(t, 1000, web.cpuRequest())

			f.share, web.server.demand = room.Share, 4000
			f.within(30*time.Second, func() bool { return web.cpuRequest() == 2000 })
		})
	}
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
		"for memory alone":         {"Job", "0,requests.memory=2", 100, 0, false},
		"for a limit alone":        {"Job", "0,limits.cpu=2", 100, 0, false},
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

func TestLentCPUGoesBackAsFarAsNeededAndKeepsThePodValid(t *testing.T) {
	ratio := limitingCPU(corev1.LimitRangeItem{MaxLimitRequestRatio: corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("2")}})
	podWaits := func(db *service) { db.addPod("", 1000, 0, nil) }
	limitsAreCut := func(db *service) { db.setQuota(db.namespace, simcluster.Size{CPULimit: 3000}) }
	for name, test := range map[string]struct {
		setup             func(*setup)
		has, surge, keeps cpu
		changes           []func(*service)
	}{
		"a Guaranteed pod":        {nil, half, two, one, steps(podWaits)},
		"a pod without a limit":   {nil, cpu{500}, cpu{2000}, cpu{1000}, steps(podWaits)},
		"its limit takes no room": {nil, cpu{500, 1000}, cpu{2000, 4000}, cpu{1000, 4000}, steps(podWaits)},
		"a ratio of the two":      {nil, cpu{500, 1000}, cpu{2000, 4000}, cpu{1000, 2000}, steps(ratio, podWaits)},
		"a quota of limits":       {nil, cpu{500, 1000}, cpu{2000, 3000}, cpu{1999, 2000}, steps(limitsAreCut, scaledByHand(2))},
	} {
		t.Run(name, func(t *testing.T) {
			db := serviceWith(t, test.has, withReplicas(1), onNodes(4096), withSight, func(c *setup) { c.freeCPU = 2000 }, test.setup)
			db.surge(test.has, test.surge)
			db.run(15 * time.Second)
			db.confirm()
			db.do(test.changes...)
			db.within(20*time.Second, func() bool { return cpuOf(db.pod(0)) != test.surge })
			require.Equal(t, test.keeps, cpuOf(db.pod(0)))
		})
	}
}

func TestCPUThatTakesARestartIsNotReclaimed(t *testing.T) {
	db := serviceWith(t, half, withReplicas(1), onNodes(4096), withSight, restartsForCPU, func(c *setup) { c.freeCPU = 2000 })
	require.NoError(t, db.Resize(byAgent, db.pod(0), container, resources(2000, 2000, 1024, 1024)))
	db.run(tick)
	db.surge(two, two)
	db.addPod("", 1000, 0, nil)
	db.run(time.Minute)
	require.Equal(t, two, cpuOf(db.pod(0)))
}

func TestBoostGivesWayWholeOrNotAtAll(t *testing.T) {
	for name, test := range map[string]struct {
		pod        func(*corev1.Pod)
		hasStarted bool
		keeps      cpu
	}{
		"to a pod":                      {nil, false, half},
		"not to a Job while it starts":  {asJob, false, cpu{1500, 1500}},
		"to a Job after it has started": {asJob, true, half},
	} {
		t.Run(name, func(t *testing.T) {
			db := serviceWith(t, half, withReplicas(1), onNodes(4096), withSight, func(c *setup) { c.freeCPU = 1500 })
			db.startBoosted(&tidemarkv1.StartupBoost{Factor: 3, Duration: durationpb.New(time.Hour)})
			if test.hasStarted {
				db.finishStart()
			}
			db.addPod("", 200, 0, test.pod)
			db.run(30 * time.Second)
			require.Equal(t, test.keeps, cpuOf(db.pod(0)))
		})
	}
}

func TestNobodyGivesWayToAPodThatRoomWouldNotHelp(t *testing.T) {
	for name, change := range map[string]func(*driver, *corev1.Pod){
		"it gets a node within seconds": func(f *driver, _ *corev1.Pod) { f.addNode(nodeCPU, nodeMemory) },
		"it is being deleted": func(f *driver, pod *corev1.Pod) {
			require.NoError(t, simcluster.Edit(f.Cluster, byPerson, pod, func(pod *corev1.Pod) { pod.DeletionTimestamp = new(metav1.NewTime(f.Now())) }))
		},
	} {
		t.Run(name, func(t *testing.T) {
			f, web := lendingFleet(t)
			pod := f.addPod("", 1000, 0, nil)
			f.run(tick)
			change(f, pod)
			f.run(30 * time.Second)
			require.False(t, web.hasSaid("took back"))
		})
	}
}

func TestNodeThatAPodHasNotTakenIsNotTriedAgain(t *testing.T) {
	f, web := lendingFleet(t)
	f.addNode(500, 1024) // It is too small, so the scheduler goes on saying that CPU is lacking.
	f.avoid("node-0")
	f.addPod("", 1000, 0, nil)
	f.run(90 * time.Second)
	require.EqualValues(t, 2000, web.cpuRequest())
	f.requireRest(2 * time.Minute)
}

func TestAfterOneNodeAllGiveUpUnusedCPUForAPodAtOnce(t *testing.T) {
	for demand, giving := range map[int64]int{100: 3, 4000: 2} {
		f := newFleet(t, 0)
		var lenders []*service
		for i := range 3 {
			node := f.addNode(1500, 1024)
			lenders = append(lenders, f.addApp("shop", fmt.Sprint("web", i), func(a *app) { a.demand = 4000 }))
			require.Equal(t, node, lenders[i].pod(0).Spec.NodeName)
		}
		f.run(30 * time.Second)
		countGiving := func() int {
			return len(slices.DeleteFunc(slices.Clone(lenders), func(s *service) bool { return !s.hasSaid("took back") }))
		}
		for _, s := range lenders {
			s.server.demand = demand
		}
		f.Scheduler.Filter = func(*corev1.Pod, *corev1.Node) string { return "Insufficient cpu" }
		f.addPod("", 800, 0, nil)
		f.run(25 * time.Second)
		require.Equal(t, 1, countGiving())
		f.run(30 * time.Second)
		require.Equal(t, giving, countGiving())
	}
}

func TestWithoutSightCPUInUseGivesWayToAPodOfAFollowedNamespace(t *testing.T) {
	f := newFleet(t, 1)
	f.seesAllPods = false
	web := f.addApp("shop", "web", nil)
	f.pack(1500, 4096)
	web.server.demand = 1900
	f.run(time.Minute)
	api := f.addApp("shop", "api", nil)
	f.within(30*time.Second, api.runs)
	require.Greater(t, web.cpuRequest(), int64(500), "it keeps the rest")
}

func TestLentCPUGivesWayToTheDeferredResizeOfAnyPod(t *testing.T) {
	f, web := lendingFleet(t)
	filler := simcluster.List[*corev1.Pod](f.Cluster, foreign)[0]
	more := simcluster.SizeOf(asked(filler))
	more.CPURequest += 500
	require.NoError(t, f.Resize(byPerson, filler, "other", more.Resources()))
	f.run(30 * time.Second)
	require.EqualValues(t, 1500, web.cpuRequest())
}

func TestNobodyGivesWayToARaiseThatIsForbiddenAnyway(t *testing.T) {
	f, web := lendingFleet(t)
	db := f.services[1]
	db.do(limitingCPU(corev1.LimitRangeItem{Max: resources(700, 0, 0, 0).Requests}))
	db.server = nil
	db.recommend(1500, 1024, none)
	f.run(time.Minute)
	require.EqualValues(t, 700, db.cpuRequest())
	require.EqualValues(t, 1800, web.cpuRequest())
}

func TestLentCPUGivesWayToADeploymentOnlyIfAQuotaRefusesItsPod(t *testing.T) {
	for name, test := range map[string]struct {
		change func(*service)
		keeps  int64
	}{
		"a quota":  {nil, 1500},
		"a policy": {func(api *service) { api.refusePods("no root", anyPod) }, 2000},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFleet(t, 1)
			web := f.addApp("shop", "web", func(a *app) { a.demand = 4000 })
			api := f.addApp("shop", "api", func(a *app) { a.kind = pods.Deployment })
			f.setQuota("shop", simcluster.Size{CPURequest: 2500})
			f.run(30 * time.Second)
			api.do(test.change, scaledByHand(2))
			least := web.cpuRequest()
			for range 8 {
				f.run(tick)
				least = min(least, web.cpuRequest())
			}
			require.Equal(t, test.keeps, least)
		})
	}
}

func TestScaleDownBeginsWhereARescueLacksRoom(t *testing.T) {
	db := newService(t, onNodes(2048, 2048, 2048), withSight)
	cache := db.addApp("search", "cache", func(a *app) { a.changePod = func(pod *corev1.Pod) { pod.Spec.NodeName = "node-2" } })
	cache.server = nil
	isDown(cache)
	db.run(15 * time.Second)
	lower(db)
	db.run(tick)
	require.Equal(t, []string{"db-2"}, db.resized())
}

func TestCPUThatIsFreedGoesToALastingRaiseFirstAndToAnUrgentOneBeforeThat(t *testing.T) {
	lasting := func(s *service) { s.recommend(900, 1024, none) }
	urgent := func(s *service) {
		s.recommend(900, 1024, none).Adjustments = []*tidemarkv1.Adjustment{{Resource: "cpu", Cause: reason.ScaleDownReverted, Urgent: true}}
	}
	surging := func(s *service) { s.surge(half, cpu{900, 900}) }
	for name, test := range map[string]struct{ first, second needy }{
		"urgent before lasting":  {urgent, lasting},
		"lasting before a surge": {lasting, surging},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFleet(t, 1)
			second, first := f.addApp("shop", "a", nil), f.addApp("search", "b", nil)
			first.server, second.server = nil, nil
			leaving := f.addPod("node-0", 400, 0, nil)
			f.pack(0, 0)
			test.second(second)
			test.first(first)
			f.run(20 * time.Second)
			f.Delete("a person", leaving)
			f.run(30 * time.Second)
			require.EqualValues(t, 900, first.cpuRequest())
			require.Empty(t, second.resized())
		})
	}
}

func TestLentCPUGivesWayOnlyToAPodThatWaitsForIt(t *testing.T) {
	waiting := func(message, nominated string) *corev1.Pod {
		pod := &corev1.Pod{Spec: simcluster.NewPodSpec("other", simcluster.Size{CPURequest: 1000})}
		pod.Status.NominatedNodeName = nominated
		pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Message: message}}
		return pod
	}
	f, web := lendingFleet(t)
	for name, test := range map[string]struct {
		pod      *corev1.Pod
		givesWay bool
	}{
		"it lacks CPU":                  {waiting("Insufficient cpu", ""), true},
		"it lacks something else":       {waiting("Insufficient nvidia.com/gpu", ""), false},
		"the scheduler preempts for it": {waiting("Insufficient cpu", "node-0"), false},
	} {
		cluster := f.readContests()
		cluster.Neighbours = append(cluster.Neighbours, room.NeighbourOf(test.pod))
		require.Equal(t, test.givesWay, room.Share(cluster, f.Now()).TakesFrom(&web.remembers.stake), name)
	}
}

func TestCPUOfAServiceThatIsAtItsLimitCountsAsInUseWhateverItsAverage(t *testing.T) {
	f, web := lendingFleet(t)
	f.addPod("", 1000, 0, asJob)
	f.run(15 * time.Second)
	for isAtLimit, givesWay := range map[bool]bool{true: false, false: true} {
		cluster := f.readContests()
		cluster.Usage[web.id()] = room.Usage{Millis: 100, IsAtLimit: isAtLimit}
		require.Equal(t, givesWay, room.Share(cluster, f.Now()).TakesFrom(&web.remembers.stake))
	}
}

func TestNobodyGivesWayToAPodThatAQuotaOfMemoryStops(t *testing.T) {
	f := newFleet(t, 1)
	web, api := f.addApp("shop", "web", func(a *app) { a.demand = 4000 }), f.addApp("shop", "api", nil)
	f.setQuota("shop", simcluster.Size{CPURequest: 2500, MemoryRequest: 2048 * mi})
	f.run(30 * time.Second)
	api.scale(2)
	f.run(30 * time.Second)
	require.False(t, web.hasSaid("took back"))
}
