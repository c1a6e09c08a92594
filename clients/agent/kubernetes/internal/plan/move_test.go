package plan_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/plan"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/testenv/simcluster"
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
		"its policy says `disruption: none`": func(a *app) { a.disruption = none },
		"its volume data is local":           func(a *app) { a.storage = simcluster.LocalStorage },
		"a PodDisruptionBudget forbids it":   func(a *app) { a.replicas, a.hasBudget = 2, true },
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
				f.run(5 * time.Minute)
				f.within(db.lasts+tick, func() bool { return db.pod(0).Status.ContainerStatuses[0].State.Running == nil })
				require.Zero(t, db.evictions())
				require.Equal(t, "node node-0", db.last.Constraint)
				require.Contains(t, db.last.Reason, "is not moved, as "+why)
				require.Contains(t, db.last.Reason, "to make room")
				require.NotContains(t, db.last.Reason, filler.Name, "it belongs to another tenant")
				if seesAllPods {
					require.Contains(t, db.last.Reason, "pods of other namespaces")
					require.Contains(t, db.step(plan.Watching).Warning, "foreign/"+filler.Name)
				}

				f.Delete("a person", filler)
				most := 15 * time.Second
				if db.replicas > 1 && !seesAllPods { // One pod first gets the part that it has settled for, and has to prove that limit.
					most += 20 * time.Second
				}
				f.within(most, func() bool { return slices.Min(db.memory()) >= 1100 })
				f.within(db.starts+tick, db.runs)
			})
		}
	}
}

func TestLimitThatCannotBeProvenKeepsNoReplicaFromTheRestOfItsTarget(t *testing.T) {
	f, db, filler := packedFleet(t, 50, func(a *app) { a.disruption = none })
	db.starve()
	f.run(4 * time.Minute) // That uses up the nudges.
	require.Contains(t, db.last.Reason, "not in force yet")
	require.Contains(t, db.last.Reason, "to make room")

	f.Delete("a person", filler)
	f.within(tick, func() bool { return memoryOf(asked(db.pod(0))) >= 1280 })
	f.within(3*tick, func() bool { return simcluster.SizeOf(asked(db.pod(0))).MemoryLimit%mi != 0 }) // It is nudged.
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
