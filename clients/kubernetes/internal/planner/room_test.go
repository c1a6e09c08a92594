package planner_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/room"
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
	for name, test := range map[string]struct {
		request, memory int64
		change          func(*corev1.Pod)
		starts          bool
		keeps           int64
	}{
		"to any pod":                           {1000, 0, nil, true, 500},
		"to a Job":                             {1000, 0, asJob, true, 500},
		"not to a placeholder":                 {1000, 0, func(pod *corev1.Pod) { pod.Spec.Priority = new(int32(-1)) }, false, 2000},
		"not to a pod that lacks only memory":  {0, 4096, nil, false, 2000},
		"not if that is not enough":            {1600, 0, nil, false, 2000},
		"not if the pod also lacks memory":     {1000, 4096, nil, false, 2000},
		"not on a node that it may not run on": {1000, 0, func(pod *corev1.Pod) { pod.Spec.NodeSelector = map[string]string{"gpu": "yes"} }, false, 2000},
	} {
		t.Run(name, func(t *testing.T) {
			f, web := lendingFleet(t)
			f.addNode(500, 1024) // It is too small, so the scheduler says that CPU is lacking.
			pod := f.addPod("", test.request, test.memory, test.change)
			f.run(25 * time.Second)
			require.Equal(t, test.starts, f.nodeOf(pod) != "")
			f.run(2 * time.Minute)
			require.Equal(t, test.keeps, web.cpuRequest())
		})
	}
}

func TestLendingPausesForTenMinutesAndThenTakesWhatIsFree(t *testing.T) {
	f, web := lendingFleet(t)
	f.addPod("", 1000, 0, nil)
	f.run(9 * time.Minute)
	require.EqualValues(t, 500, web.cpuRequest())
	require.Equal(t, "node node-0", web.last.Constraint)
	f.run(3 * time.Minute)
	require.EqualValues(t, 1000, web.cpuRequest())
}

func TestNodesMakeRoomForAPodOneAfterTheOther(t *testing.T) {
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
	require.EqualValues(t, 500, web.cpuRequest())
}

func TestEventOfARefusedPodIsAClaim(t *testing.T) {
	const message = `Error creating: pods "x" is forbidden: exceeded quota: team, requested: %s, used: requests.cpu=2500m, limited: requests.cpu=4`
	for name, test := range map[string]struct {
		requested string
		age       time.Duration
		givesWay  bool
	}{
		"for a request":                  {"requests.cpu=2", 0, true},
		"an old one":                     {"requests.cpu=2", time.Hour, false},
		"for memory too":                 {"requests.cpu=2,requests.memory=2Gi", 0, false},
		"for a limit, which is not lent": {"limits.cpu=2", 0, false},
	} {
		t.Run(name, func(t *testing.T) {
			now, loan := time.Now(), room.Loan{Namespace: "shop", Node: "a", Amount: pods.Amount{Request: 500}}
			event := corev1.Event{
				ObjectMeta: metav1.ObjectMeta{Namespace: "shop"}, Message: fmt.Sprintf(message, test.requested), LastTimestamp: metav1.NewTime(now.Add(-test.age)),
			}
			cluster := &room.Cluster{Commitments: []room.Commitments{{Loans: []room.Loan{loan}}}, FailedCreates: []corev1.Event{event}}
			_, givesWay := new(room.LoanPauses).Renewed(cluster, now).FindPausedPlace(loan)
			require.Equal(t, test.givesWay, givesWay)
		})
	}
}

func FuzzEventOfARefusedPod(fuzz *testing.F) {
	fuzz.Add("exceeded quota: team, requested: limits.cpu=500m,requests.memory=1Gi,pods=1, used: limits.cpu=3")
	fuzz.Add("exceeded quota: team, requested: cpu=999999999999Gi, used:")
	fuzz.Fuzz(func(t *testing.T, message string) {
		now := time.Now()
		event := corev1.Event{Message: message, LastTimestamp: metav1.NewTime(now)}
		require.True(t, new(room.LoanPauses).Renewed(&room.Cluster{FailedCreates: []corev1.Event{event}}, now).IsEmpty(), "nothing is lent")
	})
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

func TestLoansReturnForAPodThatWaitsAlsoUnderAHold(t *testing.T) {
	f := newFleet(t, 1)
	held, web := f.addApp("shop", "held", nil), f.addApp("shop", "web", nil)
	held.server.demand, web.server.demand = 1900, 1900
	f.run(time.Minute)
	held.server = nil
	held.hold()
	f.run(tick)
	pod := f.addPod("", 1000, 0, nil)
	f.within(20*time.Second, func() bool { return f.nodeOf(pod) != "" })
	require.EqualValues(t, 500, held.cpuRequest())
	require.EqualValues(t, 500, web.cpuRequest())
}

func TestLentCPUGoesBackAndKeepsThePodValid(t *testing.T) {
	ratio := limitingCPU(corev1.LimitRangeItem{MaxLimitRequestRatio: corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("2")}})
	podWaits := func(db *service) { db.addPod("", 1000, 0, nil) }
	limitsAreCut := func(db *service) { db.setQuota(db.namespace, simcluster.Size{CPULimit: 3000}) }
	for name, test := range map[string]struct {
		setup             func(*setup)
		has, surge, keeps cpu
		changes           []func(*service)
	}{
		"a Guaranteed pod":        {nil, half, two, half, steps(podWaits)},
		"a pod without a limit":   {nil, cpu{500}, cpu{2000}, cpu{500}, steps(podWaits)},
		"its limit takes no room": {nil, cpu{500, 1000}, cpu{2000, 4000}, cpu{500, 4000}, steps(podWaits)},
		"a ratio of the two":      {nil, cpu{500, 1000}, cpu{2000, 4000}, cpu{500, 1000}, steps(ratio, podWaits)},
		"a quota of limits":       {nil, cpu{500, 1000}, cpu{2000, 3000}, cpu{999, 1000}, steps(limitsAreCut, scaledByHand(2))},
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

func TestBoostGivesWayWithItsLimit(t *testing.T) {
	db := serviceWith(t, cpu{500, 600}, withReplicas(1), onNodes(4096), withSight, func(c *setup) { c.freeCPU = 1500 })
	db.startBoosted(&tidemarkv1.StartupBoost{Factor: 3, Duration: durationpb.New(time.Hour)})
	db.addPod("", 200, 0, nil)
	db.run(30 * time.Second)
	require.Equal(t, cpu{500, 600}, cpuOf(db.pod(0)))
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
	f.run(12 * time.Minute)
	require.EqualValues(t, 2000, web.cpuRequest())
	f.requireNoWrites(15 * time.Minute)
}

func TestWithoutSightLentCPUGivesWayToAPodOfAFollowedNamespace(t *testing.T) {
	f := newFleet(t, 1)
	f.seesAllPods = false
	web := f.addApp("shop", "web", nil)
	f.pack(1500, 4096)
	web.server.demand = 1900
	f.run(time.Minute)
	api := f.addApp("shop", "api", nil)
	f.within(30*time.Second, api.runs)
	require.EqualValues(t, 500, web.cpuRequest())
}

func TestLentCPUGivesWayToTheDeferredResizeOfAnyPod(t *testing.T) {
	f, web := lendingFleet(t)
	filler := simcluster.List[*corev1.Pod](f.Cluster, foreign)[0]
	more := simcluster.SizeOf(asked(filler))
	more.CPURequest += 500
	require.NoError(t, f.Resize(byPerson, filler, "other", more.Resources()))
	f.run(30 * time.Second)
	require.EqualValues(t, 500, web.cpuRequest())
}

func TestLentCPUGivesWayToALastingRaiseUnlessThatIsForbiddenAnyway(t *testing.T) {
	for allowed, keeps := range map[int64]int64{500: 2000, 2000: 500} {
		f, web := lendingFleet(t)
		db := f.services[1]
		db.do(limitingCPU(corev1.LimitRangeItem{Max: resources(allowed, 0, 0, 0).Requests}))
		db.server = nil
		db.recommend(1500, 1024, none)
		f.run(time.Minute)
		require.Equal(t, min(allowed, 1500), db.cpuRequest())
		require.Equal(t, keeps, web.cpuRequest())
	}
}

func TestLentCPUGivesWayToADeploymentOnlyIfAQuotaRefusesItsPod(t *testing.T) {
	for name, test := range map[string]struct {
		change func(*service)
		keeps  int64
	}{
		"a quota":  {nil, 500},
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
		inventory := room.Inventory{Nodes: list[corev1.Node](f, ""), Neighbours: append(f.neighbours(), room.NeighbourOf(test.pod)), SeesAllPods: true}
		pauses := f.loanPauses.Renewed(&room.Cluster{Inventory: inventory, Commitments: []room.Commitments{web.remembers.commitments}}, f.Now())
		require.Equal(t, test.givesWay, !pauses.IsEmpty(), name)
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
