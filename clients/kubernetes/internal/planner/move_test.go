package planner_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// packedFleet returns a database whose node has so many MiB free.
func packedFleet(t *testing.T, free int64, change func(*app)) (f *driver, db *service, filler *corev1.Pod) {
	f = newFleet(t, 1)
	db = f.addApp("shop", "db", change)
	filler = f.pack(1000, free)[0]
	f.run(time.Minute)
	return f, db, filler
}

// starve has the pods of a workload OOM-killed until they have 1100 MiB.
func (w *workload) starve() {
	w.need(everyReplica, 1100)
	w.run(tick)
}

func TestKilledReplicaOnAFullNodeRunsAgain(t *testing.T) {
	for name, test := range map[string]struct {
		free      int64
		change    func(*app)
		evictions int
	}{
		"it takes what is free":      {100, nil, 0},
		"its limit rises alone":      {0, func(a *app) { a.resources = resources(250, 500, 1024, 1024) }, 0},
		"it moves":                   {0, nil, 1},
		"what is free is too little": {50, nil, 1},
	} {
		for _, seesAllPods := range []bool{true, false} {
			t.Run(fmt.Sprint(name, " ", seesAllPods), func(t *testing.T) {
				f, db, _ := packedFleet(t, test.free, test.change)
				f.seesAllPods = seesAllPods
				f.addNode(nodeCPU, nodeMemory)
				db.starve()
				f.within(40*time.Second, db.runs)
				f.run(time.Minute)
				require.Equal(t, test.evictions, db.evictions())
			})
		}
	}
}

// The agent usually answers within the second of the kill, so the API gives both the same time.
func TestReplicaThatIsRescuedInTheSecondOfItsKillStays(t *testing.T) {
	for name, test := range map[string]struct {
		free, need int64
		restarts   int
	}{
		"it has restarted before":    {free: 100, need: 1100, restarts: 3},
		"its second raise is enough": {free: 500, need: 1500},
	} {
		t.Run(name, func(t *testing.T) {
			f, db, _ := packedFleet(t, test.free, (*app).loadsData)
			f.addNode(nodeCPU, nodeMemory)
			for range test.restarts {
				db.crash(0)
			}
			db.server.recordsRead = len(f.Journal()) // Those kills are not answered.
			db.needs[everyReplica] = test.need
			db.setProgram(db.pod(0), 0)
			f.run(2 * time.Minute)
			require.Equal(t, 1, db.countReady())
			require.Zero(t, db.evictions())
		})
	}
}

// The kubelet may not have applied the resize by then.
func TestReplicaThatIsKilledJustAfterItsRaiseMovesOnlyIfItsNextRunIsKilledToo(t *testing.T) {
	for need, evictions := range map[int64]int{1100: 0, 1200: 1} {
		db := onFullNode(t, onNodes(1124, 8192))
		db.run(time.Minute)
		afterKill(db.recommend(500, 1280, rolling))
		db.runInSteps(3*time.Second, time.Second)
		require.Greater(t, memoryOf(db.pod(0).Spec.Containers[0].Resources), int64(1100))
		db.setProgram(db.pod(0), 20*time.Second)
		db.need(0, 2000)
		db.need(0, need)
		db.run(3 * time.Minute)
		require.Equal(t, evictions, db.evictions(), "it needs %dMi", need)
		require.True(t, db.runs())
	}
}

func TestReplicasMoveOneAtATime(t *testing.T) {
	f, db, _ := packedFleet(t, 0, func(a *app) { a.replicas = 3 })
	db.starve()
	f.run(45 * time.Second)
	require.Equal(t, 1, db.evictions(), "its successor has not started")
	f.addNode(nodeCPU, nodeMemory)
	f.within(time.Minute, db.runs)
}

func TestReplicaThatFoundNoNodeComesBackAndMovesWhenOneArrives(t *testing.T) {
	for _, seesAllPods := range []bool{true, false} {
		f, db, _ := packedFleet(t, 50, nil)
		f.seesAllPods = seesAllPods
		db.starve()
		f.run(3 * time.Minute)
		f.runLong(17 * time.Minute)
		require.Equal(t, 1, db.evictions())
		require.Equal(t, "node-0", db.pod(0).Spec.NodeName)
		require.EqualValues(t, 1074*mi, pods.SizeOf(granted(db.pod(0)))[pods.Memory].Limit, "it has what it had before the move")
		require.Contains(t, db.last.Reason, "it tries again when a node has room")

		f.addNode(nodeCPU, nodeMemory)
		f.within(45*time.Second, db.runs)
	}
}

func TestReplicaDoesNotKeepMovingToANodeThatTheSchedulerAvoids(t *testing.T) {
	f, db, _ := packedFleet(t, 0, nil)
	f.addNode(nodeCPU, nodeMemory)
	f.avoid("node-1")
	db.starve()
	f.run(3 * time.Minute)
	f.runLong(47 * time.Minute)
	require.Equal(t, 1, db.evictions())
}

func TestReplicaThatMayNotMoveIsExplainedAndRunsOnceThereIsRoom(t *testing.T) {
	for why, change := range map[string]func(*app){
		"its policy allows no restart":     func(a *app) { a.disruption = none },
		"its volume data is local":         func(a *app) { a.storage = simcluster.LocalStorage },
		"a PodDisruptionBudget forbids it": func(a *app) { a.replicas, a.hasBudget = 2, true },
	} {
		for _, seesAllPods := range []bool{true, false} {
			t.Run(fmt.Sprint(why, " ", seesAllPods), func(t *testing.T) {
				f, db, filler := packedFleet(t, 50, func(a *app) {
					a.loadsData()
					change(a)
				})
				f.seesAllPods = seesAllPods
				f.addNode(nodeCPU, nodeMemory)
				db.starve()
				f.run(90 * time.Second)
				f.runLong(3 * time.Minute)
				f.within(db.lasts+tick, func() bool { return db.pod(0).Status.ContainerStatuses[0].State.Running == nil })
				require.Zero(t, db.evictions())
				require.Equal(t, "node node-0", db.last.Constraint)
				require.Contains(t, db.last.Reason, "is not moved, as "+why)
				require.Contains(t, db.last.Reason, "to make room")
				require.NotContains(t, db.last.Reason, filler.Name, "it belongs to another tenant")
				if seesAllPods {
					require.Contains(t, db.last.Reason, "pods of other namespaces")
					require.Contains(t, db.step(byEvent).Warning, "foreign/"+filler.Name)
				}

				f.Delete("a person", filler)
				most := 15 * time.Second
				if db.replicas > 1 && !seesAllPods { // One pod first gets the part to which its resize was reduced, and has to prove that limit.
					most += 20 * time.Second
				}
				f.within(most, func() bool { return slices.Min(db.memory()) >= 1100 })
				f.within(db.starts+tick, db.runs)
			})
		}
	}
}

func TestLimitThatCannotBeProvenKeepsNoReplicaFromTheRestOfItsTarget(t *testing.T) {
	f := newFleet(t, 0)
	f.Kubelet.HasCgroupFix = false
	f.addNode(nodeCPU, nodeMemory)
	db := f.addApp("shop", "db", func(a *app) { a.disruption = none })
	filler := f.pack(1000, 50)[0]
	f.run(time.Minute)
	db.starve()
	f.run(4 * time.Minute)
	require.Contains(t, db.last.Reason, "not in force yet")
	require.Contains(t, db.last.Reason, "to make room")

	f.Delete("a person", filler)
	f.within(tick, func() bool { return memoryOf(asked(db.pod(0))) >= 1280 })
}

func TestRequestFollowsALimitThatRoseAlone(t *testing.T) {
	for _, seesAllPods := range []bool{true, false} {
		f, db, filler := packedFleet(t, 0, func(a *app) { a.resources = resources(250, 500, 1024, 1024) })
		f.seesAllPods = seesAllPods
		db.starve()
		f.run(time.Minute)
		f.runLong(9 * time.Minute)
		require.Equal(t, pods.Amount{Request: 1024 * mi, Limit: 1280 * mi}, pods.SizeOf(granted(db.pod(0)))[pods.Memory])
		f.Delete("a person", filler)
		f.run(time.Minute)
		require.Equal(t, pods.Amount{Request: 1280 * mi, Limit: 1280 * mi}, pods.SizeOf(granted(db.pod(0)))[pods.Memory])
		require.NotContains(t, db.object().GetAnnotations()["size.tidemark.dev/"+container], "limitAlone")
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
				f.addNode(nodeCPU, nodeMemory)
			}
			web.server.demand = 900
			f.run(time.Minute)
			f.runLong(8 * time.Minute)
			require.Zero(t, web.evictions())
			f.run(5 * time.Minute)
			require.Equal(t, test.evictions, web.evictions(), web.last.Reason)

			// This scheduler puts the successor back on the full node.
			f.runLong(2 * time.Hour)
			require.Equal(t, test.evictions, web.evictions())
			require.Equal(t, web.replicas, web.countReady())
		})
	}
}

// The server forgets the kills of a release while that has no pod.
func TestSuccessorGetsTheMemoryForWhichItsPodWasEvicted(t *testing.T) {
	db := newService(t, withReplicas(2), refusing(corev1.PodReasonInfeasible), owned)
	db.rescue(1, 1100, 1280, rolling)
	db.reject = func(write planner.Write) error {
		if _, isEviction := write.(planner.EvictPod); isEviction {
			db.recommend(500, 1024, rolling)
		}
		return nil
	}
	db.run(time.Minute)
	require.Equal(t, 1, db.evictions())
	require.EqualValues(t, 1280, memoryOf(granted(db.pod(1))))
}

func TestReplicaStopsMovingForAnHourIfItsMovesDoNotHelp(t *testing.T) {
	db := onFullNode(t, onNodes(1024, 1280, 1600, 2000, 2500, 3125)) // Each is full with the next raise.
	db.server = &server{service: db, disruption: rolling}
	db.need(0, 3000)
	db.run(3 * time.Minute)
	require.Equal(t, 3, db.evictions())
	require.Contains(t, db.last.Reason, "its earlier moves have not helped")

	db.runLong(65 * time.Minute)
	require.True(t, db.runs(), db.last.Reason)
}

// killAfterServing has a replica OOM-killed twice, with a minute of service in between.
func (w *workload) killAfterServing(replica int) {
	w.crash(replica)
	w.Step(w.Now().Add(time.Minute))
	w.crash(replica)
}

func TestReplicaThatServesBetweenItsKillsMovesOnlyToRoomThatIsKnown(t *testing.T) {
	inZone := func(zone string) func(*service) {
		return func(db *service) {
			db.editNode(1, func(node *corev1.Node) { node.Labels[corev1.LabelTopologyZone] = zone })
		}
	}
	tainted := func(effect corev1.TaintEffect) func(*service) {
		return func(db *service) {
			db.editNode(1, func(node *corev1.Node) {
				node.Spec.Taints = []corev1.Taint{{Key: "node.kubernetes.io/not-ready", Effect: effect}}
			})
		}
	}
	inZoneA := withPod(func(pod *corev1.Pod) { pod.Spec.NodeSelector = map[string]string{corev1.LabelTopologyZone: "a"} })
	for name, test := range map[string]struct {
		setup     func(*setup)
		change    func(*service)
		evictions int
	}{
		"another node has room":            {nil, nil, 1},
		"no node has room":                 {withoutRoom, nil, 0},
		"other pods have taken the room":   {nil, func(db *service) { db.addPod("node-1", 0, 7000, nil) }, 0},
		"the agent does not see all pods":  {withoutSight, nil, 0},
		"the other node is cordoned":       {nil, func(db *service) { db.Cordon(db.Nodes()[1]) }, 0},
		"the other node is not ready":      {nil, tainted(corev1.TaintEffectNoSchedule), 0},
		"the other node is only disliked":  {nil, tainted(corev1.TaintEffectPreferNoSchedule), 1},
		"its selector excludes the node":   {inZoneA, inZone("b"), 0},
		"its volume is in that zone":       {withStorage(simcluster.ZonalStorage), inZone("a"), 1},
		"its volume is in another zone":    {withStorage(simcluster.ZonalStorage), inZone("b"), 0},
		"it asks Karpenter to leave it":    {annotated("karpenter.sh/do-not-disrupt", "true"), nil, 0},
		"it tells the autoscaler the same": {annotated("cluster-autoscaler.kubernetes.io/safe-to-evict", "false"), nil, 0},
		"it has got past what killed it":   {nil, func(db *service) { db.Step(db.Now().Add(time.Minute)) }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			db := onFullNode(t, test.setup)
			db.killAfterServing(0)
			db.do(test.change)
			db.rescue(0, 0, 1280, rolling)
			db.run(time.Minute)
			require.Equal(t, test.evictions, db.evictions(), db.last.Reason)
			require.True(t, db.runs())
		})
	}
}

func TestReplicaMovesOnlyAfterASecondKill(t *testing.T) {
	for name, before := range map[string]func(*service){
		"it was never killed": nil,
		"it was killed once":  func(db *service) { db.need(0, 1100) },
		"its earlier kill is long ago": func(db *service) {
			db.crash(0)
			db.Step(db.Now().Add(2 * time.Hour))
			db.need(0, 1100)
		},
	} {
		t.Run(name, func(t *testing.T) {
			db := onFullNode(t)
			db.do(before)
			db.rescue(0, 0, 1280, rolling)
			db.run(time.Minute)
			require.Zero(t, db.evictions())

			db.Step(db.Now().Add(2 * time.Hour))
			db.need(0, 1100)
			db.step(byEvent)
			require.Equal(t, 1, db.evictions())
		})
	}
}

func TestReplicaThatIsDownStaysIfItsNodeMakesRoom(t *testing.T) {
	db := onFullNode(t, withoutRoom)
	db.addNode(largeNodeCPU, 8192)
	db.rescue(0, 1100, 1280, none)
	db.run(20 * time.Second)
	db.Delete("a person", simcluster.List[*corev1.Pod](db.Cluster, foreign)[0])
	db.recommendation.Disruption, db.recommendation.PolicyDisruption = rolling, rolling
	db.run(30 * time.Second)
	require.Zero(t, db.evictions())
	require.True(t, db.runs())
}

func TestPodWhoseSidecarIsKilledMovesOnlyOnceItHasBeenUnreadyForAWhile(t *testing.T) {
	db := onFullNode(t, withSidecar, onNodes(1152, 8192))
	db.recommend(500, 1024, rolling)
	proxy := db.follow(sidecar)
	db.SetProgram("prod/*/"+sidecar, simcluster.Program{Memory: 150 * mi})
	afterKill(proxy.recommend(100, 256, rolling))
	db.run(25 * time.Second)
	require.Zero(t, db.evictions())
	db.within(20*time.Second, db.runs)
}

// throttled returns two replicas that are throttled on full nodes, under a policy with move_when_short. A third node has room.
func throttled(t *testing.T, changes ...func(*setup)) *service {
	db := newService(t, withReplicas(2), onNodes(4096, 4096), withSight, func(c *setup) { c.freeCPU = 500 }, all(changes...))
	db.addNode(largeNodeCPU, 8192)
	r := db.recommend(900, 1024, rolling)
	r.MovesWhenShort, r.Reasons = true, reasons(reason.CPUShortage)
	return db
}

func TestThrottledReplicaMovesOnlyAsFarAsARestartIsAllowed(t *testing.T) {
	for name, test := range map[string]struct {
		setup  func(*setup)
		change func(*service)
		stays  string
	}{
		"it may":           {nil, nil, ""},
		"no restarts":      {nil, allowing(none), "`disruption: none`"},
		"a single replica": {withReplicas(1), nil, "does not allow restarting a single replica"},
		"the other is not ready": {nil, func(db *service) {
			db.makeUnready(1)
			db.recommendation.Disruption, db.recommendation.PolicyDisruption = restart, restart
		}, "only 1 of its 2 replicas are ready"},
		"a budget":                  {nil, withBudget("db", 0), "allows no disruption now"},
		"it asks not to be stopped": {annotated("karpenter.sh/do-not-disrupt", "true"), nil, "asks not to be disrupted"},
		"data in an emptyDir":       {mounting("data", "/data", corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}), nil, "would lose the data"},
		"no room elsewhere":         {nil, func(db *service) { db.addPod("node-2", largeNodeCPU-800, 0, nil) }, "no other node is known to have room"},
		"a paused Deployment":       {ofKind(pods.Deployment), editDeployment(func(d *appsv1.DeploymentSpec) { d.Paused = true }), "it is paused"},
	} {
		t.Run(name, func(t *testing.T) {
			db := throttled(t, test.setup)
			db.do(test.change)
			db.run(time.Minute)
			require.Equal(t, test.stays == "", db.evictions() == 1, db.last.Reason)
			require.LessOrEqual(t, db.evictions(), 1)
			require.Contains(t, db.last.Reason, test.stays)
		})
	}
}

func TestThrottledReplicasMoveTenMinutesApartAndTheLeaderLast(t *testing.T) {
	db := throttled(t)
	db.label(0, "role=primary")
	db.run(time.Minute)
	db.runLong(8 * time.Minute)
	require.Equal(t, []string{"node-0", "node-2"}, []string{db.pod(0).Spec.NodeName, db.pod(1).Spec.NodeName})
	db.runLong(15 * time.Minute)
	require.Equal(t, 2, db.evictions())
}

func TestReplicaThatIsNotShortStaysOnItsFullNode(t *testing.T) {
	for name, change := range map[string]func(*service){
		"it is not throttled":     func(db *service) { db.recommendation.Reasons = nil },
		"the policy does not ask": func(db *service) { db.recommendation.MovesWhenShort = false },
		"a quota is in the way":   func(db *service) { db.setQuota("prod", simcluster.Size{CPURequest: 1000}) },
		"it lacks only memory, and was not killed": func(db *service) {
			db.recommend(500, 5000, rolling).MovesWhenShort = true
			db.edit(func(object simcluster.Object) { object.(*appsv1.StatefulSet).Spec.UpdateStrategy.Type = "OnDelete" })
		},
		"it is not throttled under a surge": func(db *service) { db.surge(cpu{500}, cpu{900}).MovesWhenShort = true },
	} {
		t.Run(name, func(t *testing.T) {
			db := throttled(t)
			change(db)
			db.run(30 * time.Second)
			db.runLong(25 * time.Minute)
			require.Zero(t, db.evictions())
		})
	}
}

func TestReplicaThatRunsOutOfMemoryMovesAfterTenMinutesIfThePolicyAsks(t *testing.T) {
	db := newService(t, withReplicas(2), onNodes(1024, 1024), sized(resources(500, 500, 1024, 1024)), withSight, owned)
	db.addNode(largeNodeCPU, 8192)
	db.rescue(0, 0, 1280, rolling)
	db.recommendation.MovesWhenShort = true
	db.runLong(9 * time.Minute)
	require.Zero(t, db.evictions())
	db.runLong(3 * time.Minute)
	require.Equal(t, 1, db.evictions(), db.last.Reason)
}

func TestReplicaWhoseResizeWaitsInTheKubeletMovesAfterItsNextKill(t *testing.T) {
	db := onFullNode(t, withoutRoom, withoutSight)
	db.addNode(largeNodeCPU, 8192)
	db.rescue(0, 1100, 1280, rolling)
	db.within(25*time.Second, db.runs)
}

func TestThrottledReplicaMovesOnlyToANodeWithRoomForItsSurge(t *testing.T) {
	for free, evictions := range map[int64]int{800: 0, 2000: 1} {
		db := throttled(t)
		db.addPod("node-2", largeNodeCPU-free, 0, nil)
		r := db.surge(cpu{500}, cpu{900})
		r.MovesWhenShort, r.Reasons = true, reasons(reason.CPUShortage)
		db.run(30 * time.Second)
		require.Equal(t, evictions, db.evictions(), db.last.Reason)
	}
}

func TestReplicaThatWasShortOnlyForAWhileDoesNotMove(t *testing.T) {
	db := newService(t, withReplicas(2), onNodes(1024, 1024), sized(resources(500, 500, 1024, 1024)), withSight, owned)
	db.addNode(largeNodeCPU, 8192)
	isShort := func(code string, length time.Duration) {
		r := db.recommend(500, 1280, rolling)
		r.MovesWhenShort, r.Reasons = true, reasons(code)
		if code == reason.KilledForMemory {
			afterKill(r)
		}
		db.runLong(length)
	}
	isShort(reason.KilledForMemory, 6*time.Minute)
	isShort(reason.FollowsLoad, 2*time.Minute)
	isShort(reason.KilledForMemory, 6*time.Minute)
	require.Zero(t, db.evictions())
}

func TestThrottledReplicaDoesNotMoveIfItsNodeIsNotWhatThrottlesIt(t *testing.T) {
	for name, change := range map[string]func(*service){
		"memory": func(db *service) {
			db.addPod("node-0", 0, 3072, nil)
			db.addPod("node-1", 0, 3072, nil)
			r := db.recommend(500, 2048, rolling)
			r.MovesWhenShort, r.Reasons = true, reasons(reason.CPUShortage)
		},
		"a LimitRange": func(db *service) {
			db.recommendation.Disruption, db.recommendation.PolicyDisruption = none, none
			db.run(10 * time.Second)
			db.do(limitingCPU(corev1.LimitRangeItem{Max: resources(500, 0, 0, 0).Requests}), allowing(rolling))
			db.setRecommendation(db.recommendation)
		},
	} {
		t.Run(name, func(t *testing.T) {
			db := throttled(t)
			change(db)
			db.run(30 * time.Second)
			require.Zero(t, db.evictions())
		})
	}
}

func TestHealthyPodIsNotRestartedForARequestThatFollowsItsLimit(t *testing.T) {
	f, db, filler := packedFleet(t, 0, func(a *app) { a.resources, a.restartsFor = resources(250, 500, 1024, 1024), corev1.ResourceMemory })
	db.starve()
	f.run(30 * time.Second)
	f.Delete("a person", filler)
	f.run(time.Minute)
	require.True(t, db.runs())
	require.Zero(t, db.disruptions())
}
