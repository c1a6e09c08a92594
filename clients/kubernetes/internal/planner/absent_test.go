package planner_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/room"
	"github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

// This file is about a raise while another pod is on its way out or in.

// sharingANode returns two Guaranteed replicas on one node, which has so many MiB free.
func sharingANode(t *testing.T, free int64, changes ...func(*setup)) *service {
	return onFullNode(t, owned, withReplicas(2), onNodes(2048+free), all(changes...))
}

func TestRaiseWaitsForTheRoomOfATerminatingReplica(t *testing.T) {
	db := sharingANode(t, 200, stoppingFor(30))
	db.scale(1)
	db.Step(db.Now().Add(tick))
	db.rescue(0, 1300, 1500, none)
	db.step(byAdmission)
	require.EqualValues(t, 1224, memoryOf(asked(db.pod(0))), "the kubelet would defer more")
	db.within(time.Minute, db.runs)
}

func TestRaiseUnderAQuotaLeavesTheSuccessorItsNotedSize(t *testing.T) {
	db := sharingANode(t, 4096, stoppingFor(30), withQuota(2400))
	db.rescue(everyReplica, 1100, 1150, none)
	db.run(20 * time.Second)
	db.confirm()
	db.do(withoutWebhook)
	db.drain(1)
	for db.pod(1) == nil {
		db.Step(db.Now().Add(tick))
	}
	db.agent.Webhook = planner.WebhookRegistered
	db.drain(1) // It has 1024 MiB, and its successor gets 1150.
	db.rescue(0, 1400, 1500, none)
	db.step(byAdmission)
	require.EqualValues(t, 2400-1150, memoryOf(asked(db.pod(0))))
}

func TestRaiseLeavesAReplicaTheRoomForItsTemplate(t *testing.T) {
	for name, keepOut := range map[string]func(*service){
		"it finds no node": nil,
		"it is refused": func(db *service) {
			db.refusePods("no", func(pod *corev1.Pod) bool { return memoryOf(asked(pod)) > 1024 })
		},
	} {
		t.Run(name, func(t *testing.T) {
			db := sharingANode(t, 150)
			db.agent.LargestNode = pods.SizeOf(resources(8000, 0, 8192, 0))
			db.rescue(0, 1100, 1174, none)
			db.run(20 * time.Second)
			db.confirm()
			db.rescue(0, 1300, 1300, none)
			db.run(20 * time.Second)
			db.do(keepOut)
			db.drain(1)
			db.rescue(0, 2000, 2300, none)
			db.run(4 * time.Minute)
			require.NotContains(t, db.memory(), int64(0))
		})
	}
}

func TestRoomThatASuccessorCannotUseGoesToAReplicaThatIsDown(t *testing.T) {
	for name, taken := range map[string]struct{ cpu, memory int64 }{
		"another pod has taken its CPU":              {cpu: 1500},
		"another pod has taken a part of its memory": {memory: 300},
	} {
		t.Run(name, func(t *testing.T) {
			f, db, _ := packedFleet(t, 0, func(a *app) { a.replicas = 2 })
			db.starve()
			f.run(25 * time.Second)
			require.Equal(t, 1, db.evictions())
			f.addPod("", taken.cpu, taken.memory, nil)
			f.within(6*time.Minute, func() bool { return db.countReady() == 1 })
			f.addNode(nodeCPU, nodeMemory)
			f.within(2*time.Minute, db.runs)
		})
	}
}

func TestRaiseLeavesTheQuotaOfANeighbourThatRestarts(t *testing.T) {
	db := onFullNode(t, onNodes(8192), withQuota(2048))
	cache := db.addPod("node-0", 0, 1024, func(pod *corev1.Pod) { pod.Namespace = db.namespace })
	db.Delete("a rollout", cache)
	db.Step(db.Now().Add(time.Minute))
	db.changeConstraints = func(known *planner.Constraints) { known.Departed = []*room.Neighbour{room.NeighbourOf(cache)} }
	db.rescue(0, 1100, 1280, none)
	db.run(3 * tick)
	require.Equal(t, []int64{1024}, db.memory())

	db.changeConstraints = nil
	db.within(15*time.Second, db.runs)
}

func TestRaiseThatIsWithdrawnLeavesNewPodsWhatTheirOwnerHasAdded(t *testing.T) {
	db := onFullNode(t, withoutRoom, withoutSight, onDelete, withStorage(simcluster.LocalStorage))
	db.setTemplate(resources(500, 500, 1152, 1152))
	db.rescue(0, 1100, 1280, none)
	db.recommendation.Current.MemoryBytes, db.recommendation.CurrentLimits.MemoryBytes = 1024*mi, 1024*mi
	db.run(time.Minute)
	require.EqualValues(t, 1152, db.nextMemory())
}

func TestKillEndsTheWaitOfItsRescue(t *testing.T) {
	db := onFullNode(t, onNodes(8192), func(c *setup) { c.most = 1024 })
	db.recommend(500, 1280, none)
	db.run(2 * tick)
	db.setLimitRange(db.namespace, 0, 0)
	db.need(0, 1100)
	db.within(4*tick, db.runs)
}
