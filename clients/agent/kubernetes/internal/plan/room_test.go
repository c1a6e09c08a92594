package plan_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/plan"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/room"
	"github.com/tidemark-project/tidemark/internal/testenv"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

func drawFleet(t *rapid.T) *fleet {
	f := newFleet(t, rapid.IntRange(2, 3).Draw(t, "nodes"))
	f.seesAllPods, f.addsNodes = rapid.IntRange(0, 3).Draw(t, "sight") > 0, rapid.IntRange(0, 2).Draw(t, "autoscaler") == 0
	for i := range rapid.IntRange(2, 4).Draw(t, "workloads") {
		f.addApp(rapid.SampledFrom([]string{"shop", "search"}).Draw(t, "namespace"), fmt.Sprint("app", i), func(a *app) {
			a.replicas, a.hasBudget = rapid.IntRange(1, 3).Draw(t, "replicas"), rapid.Bool().Draw(t, "budget")
			a.disruption = rapid.SampledFrom([]tidemarkv1.Disruption{rolling, rolling, restart, none}).Draw(t, "disruption")
			if rapid.IntRange(0, 4).Draw(t, "burstable") == 0 {
				a.template = resources(250, 500, 1024, 1024)
			}
			if rapid.IntRange(0, 4).Draw(t, "local volumes") == 0 {
				a.localNodes = map[string]string{}
			}
		})
	}
	if rapid.Bool().Draw(t, "quota") {
		f.quotas["shop"] = f.requestedCPU("shop") + rapid.SampledFrom([]int64{500, 1500}).Draw(t, "spare quota")
	}
	f.pack(rapid.SampledFrom([]int64{0, 600, 1500}).Draw(t, "free CPU"), rapid.SampledFrom([]int64{0, 100, 700}).Draw(t, "free memory"))
	return f
}

// drawEvent has something happen that a cluster sees every day.
func drawEvent(t *rapid.T, f *fleet) {
	a := rapid.SampledFrom(f.apps).Draw(t, "workload")
	switch event := rapid.SampledFrom([]string{"kill", "kill", "surge", "surge", "calm", "pod", "job", "replica", "node", "leave"}).Draw(t, "event"); event {
	case "kill":
		a.need = rapid.SampledFrom([]int64{1100, 1500}).Draw(t, "need")
	case "surge":
		a.demand = rapid.SampledFrom([]int64{700, 3000}).Draw(t, "demand")
	case "calm":
		for _, a := range f.apps {
			a.demand = 100
		}
	case "pod":
		f.addPod("", 500, 0, nil)
	case "job":
		f.addPod("", 500, 0, asJob)
	case "replica":
		a.replicas++
	case "node":
		f.addNode()
	default:
		if i := slices.IndexFunc(f.pods, func(pod *corev1.Pod) bool { return pod.Namespace == foreign }); i >= 0 {
			f.remove(f.pods[i])
		}
	}
}

// unusedCPU returns the lent CPU that some pods could give back without being throttled.
func (f *fleet) unusedCPU(counts func(*corev1.Pod) bool) (unused int64) {
	for _, pod := range f.pods {
		if a := f.appOf(pod); a != nil && counts(pod) && a.demand <= granted(pod)[pods.CPU].Limit && a.demand <= int64(a.recommendation.GetCurrentLimits().GetCpuMillis()) {
			unused += max(0, granted(pod)[pods.CPU].Request-max(pods.SizeOf(a.template)[pods.CPU].Request, a.demand*5/4))
		}
	}
	return unused
}

// requireNoRoomFor fails if a pod that is down could have the memory that is recommended for it.
func (f *fleet) requireNoRoomFor(a *app, pod *corev1.Pod) {
	isWaiting := func(other *corev1.Pod) bool { return other.Spec.NodeName == "" }
	isWhole := len(f.podsOf(a)) == a.replicas && !slices.ContainsFunc(f.podsOf(a), isWaiting)
	mayMove := a.disruption != none && a.localNodes == nil && f.budgetAllows(a, pod) && isWhole && f.seesAllPods
	for _, node := range f.nodes {
		free := f.free(node.Name, pod)
		hasRoom := free[pods.Memory].Request >= a.memoryFloor*mi && free[pods.CPU].Request >= 500
		if node.Name == pod.Spec.NodeName || mayMove {
			require.False(f.t, hasRoom, "%s is down although %s has room: %s", pod.Name, node.Name, a.last.Reason)
		}
	}
}

func (f *fleet) requireNoUnusedCPUFor(pod *corev1.Pod) {
	for _, node := range f.nodes {
		free := f.free(node.Name, nil)
		free[pods.CPU].Request += f.unusedCPU(func(other *corev1.Pod) bool { return other.Spec.NodeName == node.Name })
		fits := free[pods.CPU].Request >= asked(pod)[pods.CPU].Request && free[pods.Memory].Request >= asked(pod)[pods.Memory].Request
		hasDeferred := slices.ContainsFunc(f.pods, func(other *corev1.Pod) bool {
			return other.Spec.NodeName == node.Name && asked(other) != granted(other)
		})
		require.False(f.t, fits && f.mayRunOn(pod, node.Name) && !hasDeferred, "%s waits although %s has unused CPU", pod.Name, node.Name)
	}
}

func TestRoomIsSharedInAPackedCluster(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		f := drawFleet(t)
		for range rapid.IntRange(2, 6).Draw(t, "events") {
			drawEvent(t, f)
			f.run(rapid.SampledFrom([]time.Duration{tick, 30 * time.Second, 90 * time.Second}).Draw(t, "pause"))
		}
		f.run(6 * time.Minute)

		for _, pod := range f.pods {
			switch a := f.appOf(pod); {
			case pod.Spec.NodeName == "" && f.seesAllPods:
				f.requireNoUnusedCPUFor(pod)
			case pod.Spec.NodeName != "" && !isReady(pod):
				f.requireNoRoomFor(a, pod)
			}
		}
		evictions, writes := 0, f.writes
		for _, a := range f.apps {
			evictions += f.evictions[a]
			if len(f.podsOf(a)) < a.replicas {
				free := f.quotas[a.namespace] - f.requestedCPU(a.namespace) + f.unusedCPU(func(pod *corev1.Pod) bool { return pod.Namespace == a.namespace })
				require.Less(t, free, pods.SizeOf(a.template)[pods.CPU].Request, "%s lacks a replica although the quota has unused CPU", a.name)
			}
		}

		f.run(2 * time.Minute)
		for _, a := range f.apps {
			evictions -= f.evictions[a]
		}
		require.Zero(t, evictions, "pods keep moving")
		if f.seesAllPods { // Any other agent asks the kubelets again from time to time.
			require.Equal(t, writes, f.writes, "the agent has come to rest")
		}
	})
}

// packedFleet returns a database whose node has so many MiB free.
func packedFleet(t *testing.T, free int64, change func(*app)) (f *fleet, db *app, filler *corev1.Pod) {
	f = newFleet(t, 1)
	db = f.addApp("shop", "db", change)
	filler = f.pack(1000, free)[0]
	f.run(time.Minute)
	return f, db, filler
}

func (f *fleet) runs(a *app) func() bool { return func() bool { return f.countReady(a) == a.replicas } }

// starve has the pods of a workload OOM-killed until they have 1100 MiB.
func (f *fleet) starve(a *app) {
	a.need = 1100
	f.run(tick)
}

func TestKilledReplicaOnAFullNodeRunsAgain(t *testing.T) {
	for name, test := range map[string]struct {
		free      int64
		change    func(*app)
		evictions int
	}{
		"it takes what is free":      {100, nil, 0},
		"its limit rises alone":      {0, func(a *app) { a.template = resources(250, 500, 1024, 1024) }, 0},
		"it moves":                   {0, nil, 1},
		"what is free is too little": {50, nil, 1},
	} {
		for _, seesAllPods := range []bool{true, false} {
			t.Run(fmt.Sprint(name, " ", seesAllPods), func(t *testing.T) {
				f, db, _ := packedFleet(t, test.free, test.change)
				f.seesAllPods = seesAllPods
				f.addNode()
				f.starve(db)
				f.within(40*time.Second, f.runs(db))
				f.run(time.Minute)
				require.Equal(t, test.evictions, f.evictions[db])
			})
		}
	}
}

// The agent usually answers within the second of the kill, so the API gives both the same time.
func TestReplicaThatIsRescuedInTheSecondOfItsKillStays(t *testing.T) {
	for name, test := range map[string]struct {
		free, need int64
		restarts   int32
	}{
		"it has restarted before":    {free: 100, need: 1100, restarts: 3},
		"its second raise is enough": {free: 500, need: 1500},
	} {
		t.Run(name, func(t *testing.T) {
			f, db, _ := packedFleet(t, test.free, nil)
			f.addNode()
			f.podsOf(db)[0].Status.ContainerStatuses[0].RestartCount = test.restarts
			db.need = test.need
			f.run(2 * time.Minute)
			require.Equal(t, 1, f.countReady(db))
			require.Zero(t, f.evictions[db])
		})
	}
}

func TestReplicasMoveOneAtATime(t *testing.T) {
	f, db, _ := packedFleet(t, 0, func(a *app) { a.replicas = 3 })
	f.starve(db)
	f.run(45 * time.Second)
	require.Equal(t, 1, f.evictions[db], "its successor has not started")
	f.addNode()
	f.within(time.Minute, f.runs(db))
}

func TestReplicaThatFoundNoNodeComesBackAndMovesWhenOneArrives(t *testing.T) {
	for _, seesAllPods := range []bool{true, false} {
		f, db, _ := packedFleet(t, 50, nil)
		f.seesAllPods = seesAllPods
		f.starve(db)
		f.run(20 * time.Minute)
		require.Equal(t, 1, f.evictions[db])
		require.Equal(t, "node-0", f.podsOf(db)[0].Spec.NodeName)
		require.EqualValues(t, 1074*mi, granted(f.podsOf(db)[0])[pods.Memory].Limit, "it has what it had before the move")
		require.Contains(t, db.last.Reason, "it tries again when a node has room")

		f.addNode()
		f.within(45*time.Second, f.runs(db))
	}
}

func TestReplicaDoesNotKeepMovingToANodeThatTheSchedulerAvoids(t *testing.T) {
	f, db, _ := packedFleet(t, 0, nil)
	f.addNode()
	f.avoided = "node-1"
	f.starve(db)
	f.run(50 * time.Minute)
	require.Equal(t, 1, f.evictions[db])
}

func TestReplicaThatMayNotMoveIsExplainedAndRunsOnceThereIsRoom(t *testing.T) {
	for why, change := range map[string]func(*app){
		"its policy says `disruption: none`": func(a *app) { a.disruption = none },
		"its volume data is local":           func(a *app) { a.localNodes = map[string]string{} },
		"a PodDisruptionBudget forbids it":   func(a *app) { a.replicas, a.hasBudget = 2, true },
	} {
		for _, seesAllPods := range []bool{true, false} {
			t.Run(fmt.Sprint(why, " ", seesAllPods), func(t *testing.T) {
				f, db, filler := packedFleet(t, 50, change)
				f.seesAllPods = seesAllPods
				f.addNode()
				f.starve(db)
				f.run(5 * time.Minute)
				require.Zero(t, f.evictions[db])
				require.Equal(t, "node node-0", db.last.Constraint)
				require.Contains(t, db.last.Reason, "is not moved, as "+why)
				require.Contains(t, db.last.Reason, "to make room")
				require.NotContains(t, db.last.Reason, filler.Name, "it belongs to another tenant")
				if seesAllPods {
					require.Contains(t, db.last.Reason, "pods of other namespaces")
					require.Contains(t, f.step(db, plan.Watching).Warning, "foreign/"+filler.Name)
				}

				f.remove(filler)
				f.within(15*time.Second, f.runs(db))
			})
		}
	}
}

func TestLimitThatCannotBeProvenKeepsNoReplicaFromTheRestOfItsTarget(t *testing.T) {
	f, db, filler := packedFleet(t, 50, func(a *app) { a.disruption = none })
	pod := f.podsOf(db)[0]
	before := pod.DeepCopy()
	f.starve(db)
	f.cgroups = pods.NewCgroups()
	f.cgroups.Observe(before, pod, f.now)
	for range 100 {
		f.cgroups.CountNudge(pod, f.now)
	}
	f.run(time.Minute)
	require.Contains(t, db.last.Reason, "not in force yet")
	require.Contains(t, db.last.Reason, "to make room")

	before = pod.DeepCopy()
	f.remove(filler)
	f.within(tick, func() bool { return asked(pod) != asked(before) })
	f.cgroups.Observe(before, pod, f.now)
	f.within(3*tick, func() bool { return pod.Spec.Containers[0].Resources.Limits.Memory().Value()%mi != 0 }) // It is nudged.
}

func TestRequestFollowsALimitThatRoseAlone(t *testing.T) {
	for _, seesAllPods := range []bool{true, false} {
		f, db, filler := packedFleet(t, 0, func(a *app) { a.template = resources(250, 500, 1024, 1024) })
		f.seesAllPods = seesAllPods
		f.starve(db)
		f.run(10 * time.Minute)
		require.Equal(t, pods.Amount{Request: 1024 * mi, Limit: 1280 * mi}, granted(f.podsOf(db)[0])[pods.Memory])
		f.remove(filler)
		f.run(time.Minute)
		require.Equal(t, pods.Amount{Request: 1280 * mi, Limit: 1280 * mi}, granted(f.podsOf(db)[0])[pods.Memory])
		require.NotContains(t, db.annotations["size.tidemark.dev/"+container], "limitAlone")
	}
}

// lendingFleet returns a service that has borrowed all the 1500m that its node had free.
func lendingFleet(t *testing.T) (*fleet, *app) {
	f := newFleet(t, 1)
	web := f.addApp("shop", "web", nil)
	f.addApp("search", "db", nil)
	f.pack(1500, 2048)
	web.demand = 4000
	f.run(time.Minute)
	require.EqualValues(t, 2000, f.cpuOf(web))
	return f, web
}

func (f *fleet) cpuOf(a *app) int64 { return granted(f.podsOf(a)[0])[pods.CPU].Request }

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
			web.demand = test.demand
			pod := f.addPod("", test.request, test.memory, test.change)
			f.run(25 * time.Second)
			require.Equal(t, test.starts, pod.Spec.NodeName != "")
			f.run(2 * time.Minute)
			require.Equal(t, test.keeps, f.cpuOf(web))
		})
	}
}

func TestUnusedCPUAnswersAShortageOnItsNodeAndUsedCPUDoesNot(t *testing.T) {
	f, web := lendingFleet(t)
	db := f.apps[1]
	db.demand = 900
	f.run(time.Minute)
	require.EqualValues(t, 500, f.cpuOf(db))
	require.Equal(t, "node node-0", db.last.Constraint)

	web.demand = 100
	f.within(30*time.Second, func() bool { return f.cpuOf(db) == 1000 })
	f.run(time.Minute)
	require.Equal(t, plan.Wait, web.last.Outcome, "an idle service needs nobody's attention")

	f.remove(f.pods[2])
	web.demand = 1900
	f.within(30*time.Second, func() bool { return f.cpuOf(web) >= 1900 })
}

func TestServiceThatGaveWayIsNamedOnlyWhileItIsShort(t *testing.T) {
	f, web := lendingFleet(t)
	f.addPod("", 1000, 0, nil)
	f.run(2 * time.Minute)
	require.Equal(t, "node node-0", web.last.Constraint)

	web.demand = 100
	f.run(2 * time.Minute)
	require.Equal(t, plan.Wait, web.last.Outcome, web.last.Reason)
}

func TestOnlyOneNodeGivesUpCPUThatIsInUse(t *testing.T) {
	f := newFleet(t, 2)
	first := f.addApp("shop", "first", nil)
	f.addPod("node-0", 2500, 7168, nil)
	second := f.addApp("shop", "second", nil)
	f.pack(1000, 0)
	first.demand, second.demand = 4000, 4000
	f.run(time.Minute)

	// The scheduler keeps the pod from the node that the agent tries first.
	f.avoided = "node-0"
	pod := f.addPod("", 800, 0, nil)
	f.run(20 * time.Second)
	require.Less(t, f.cpuOf(first), int64(800))
	require.EqualValues(t, 1500, f.cpuOf(second))
	f.within(40*time.Second, func() bool { return pod.Spec.NodeName == "node-1" })
	f.run(time.Minute)
	require.Greater(t, f.cpuOf(first), int64(1400), "it has its CPU back")
}

func TestLentCPUGivesWayUnderAQuota(t *testing.T) {
	f := newFleet(t, 2)
	web, api := f.addApp("shop", "web", nil), f.addApp("shop", "api", nil)
	f.quotas["shop"], web.demand = 3000, 4000
	f.run(time.Minute)
	require.EqualValues(t, 2500, f.cpuOf(web))

	api.replicas = 3
	f.within(30*time.Second, f.runs(api))
	require.EqualValues(t, 1500, f.cpuOf(web))

	web.demand = 100 // A pod that the quota refuses may leave no trace.
	f.within(30*time.Second, func() bool { return f.cpuOf(web) == 500 })
	writes := f.writes
	f.run(30 * time.Minute)
	require.LessOrEqual(t, f.writes-writes, 1)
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
			f.quotas["shop"], web.demand = 4000, 1900
			f.run(time.Minute)
			event := corev1.Event{
				ObjectMeta: metav1.ObjectMeta{Namespace: "shop"}, InvolvedObject: corev1.ObjectReference{Kind: test.kind, Name: "import-1", UID: "import"},
				Message: fmt.Sprintf(message, test.requested), LastTimestamp: metav1.NewTime(f.now.Add(-test.age)),
			}
			shares := room.Share(&room.Cluster{
				Stakes: []room.Stake{web.stake}, Nodes: f.nodes, Neighbours: f.neighbours(), SeesAllPods: true, Quotas: f.quotasIn("shop"),
				FailedCreates: []corev1.Event{event}, Usage: map[string]room.Usage{web.service(): {Millis: test.demand}},
			}, f.now)
			require.Equal(t, test.givesWay, shares.TakesFrom(&web.stake))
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
	require.EqualValues(t, 2000, f.cpuOf(web))
	web.demand = 100
	pod := f.addPod("", 1000, 0, nil)
	f.within(3*time.Minute, func() bool { return pod.Spec.NodeName != "" })
}

func TestCriticalPodBorrowsARequestOnlyIfTheFreeRoomIsKnown(t *testing.T) {
	for seesAllPods, want := range map[bool]int64{true: 1000, false: 500} {
		f := newFleet(t, 1)
		f.seesAllPods = seesAllPods
		agent := f.addApp("system", "agent", func(a *app) { a.priority, a.demand = 2_000_001_000, 900 })
		f.run(time.Minute)
		require.Equal(t, want, f.cpuOf(agent))
	}
}

func TestReplicaThatRunsMovesOnlyIfThePolicyAsks(t *testing.T) {
	for name, test := range map[string]struct {
		change    func(*app)
		hasRoom   bool
		evictions int
	}{
		"by default":       {func(a *app) { a.movesWhenShort = false }, true, 0},
		"if it asks":       {func(*app) {}, true, 1},
		"without room":     {func(*app) {}, false, 0},
		"a single replica": {func(a *app) { a.replicas = 1 }, true, 0},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFleet(t, 1)
			web := f.addApp("shop", "web", func(a *app) {
				a.replicas, a.movesWhenShort = 2, true
				test.change(a)
			})
			f.pack(0, 0)
			if test.hasRoom {
				f.addNode()
			}
			web.demand = 900
			f.run(9 * time.Minute)
			require.Zero(t, f.evictions[web])
			f.run(5 * time.Minute)
			require.Equal(t, test.evictions, f.evictions[web], web.last.Reason)

			// This scheduler puts the successor back on the full node.
			f.run(2 * time.Hour)
			require.Equal(t, test.evictions, f.evictions[web])
			require.Equal(t, web.replicas, f.countReady(web))
		})
	}
}
