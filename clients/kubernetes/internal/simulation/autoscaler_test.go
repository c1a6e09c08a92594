package simulation

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

var (
	smallNode = sim.NodeType{CPU: 2000, Memory: 2200 * mi}
	largeNode = sim.NodeType{CPU: 32_000, Memory: 128 * gi}
)

// autoscalerScenarios are about a cluster whose nodes come from Karpenter, which removes the room that is free.
var autoscalerScenarios = map[string]scenario{
	"database-outgrows-its-node": {defaultPolicy, (*world).expectLargerNode},
	"database-outgrows-its-node-with-largest-node": {defaultPolicy, func(w *world) error {
		w.agent.largestNode = &tidemarkv1.Size{CpuMillis: int32(largeNode.CPU), MemoryBytes: largeNode.Memory}
		return w.expectLargerNode()
	}},

	"scale-out-beyond-the-burst-of-events": {defaultPolicy, func(w *world) error { return w.expectScaleOutToKeepTheRescue(30) }},
	"scale-out-within-the-burst-of-events": {defaultPolicy, func(w *world) error { return w.expectScaleOutToKeepTheRescue(8) }},

	"throttled-beside-a-node-with-room": {"defaults: {move_when_short: true}", func(w *world) error {
		web := w.installThrottledOnFullNode()
		w.addNode(16 * gi)
		return w.expectThrottlingToEnd(web)
	}},
	"throttled-under-an-autoscaler": {"defaults: {move_when_short: true}", func(w *world) error {
		web := w.installThrottledOnFullNode()
		w.NodePool = &sim.NodePool{Types: []sim.NodeType{largeNode}, StartTime: time.Minute}
		return w.expectThrottlingToEnd(web)
	}},

	"consolidated-without-disruption": {inPlaceOnly, func(w *world) error {
		db := w.installConsolidated()
		return w.expectWithin(5*time.Minute, "it serves again, or the status says that the autoscaler evicts it despite its policy", func() bool {
			return w.isWell(db) || strings.Contains(strings.ToLower(w.status(db)), "autoscaler")
		})
	}},
	"consolidated": {defaultPolicy, func(w *world) error {
		db := w.installConsolidated()
		return w.expectWithin(5*time.Minute, "it serves again", func() bool { return w.isWell(db) })
	}},

	"drain-of-the-agents-node":     {defaultPolicy, func(w *world) error { return w.expectRescueToOutliveADrain(25 * time.Second) }},
	"drain-of-a-quick-agents-node": {defaultPolicy, func(w *world) error { return w.expectRescueToOutliveADrain(time.Second) }},

	"boost-on-a-full-node":     {boostPolicy, (*world).expectSuccessorToBuyNoNode},
	"successor-on-a-full-node": {defaultPolicy, (*world).expectSuccessorToBuyNoNode},
}

// startPool gives the cluster an autoscaler, and its first node.
func (w *world) startPool(first sim.NodeType) {
	w.NodePool = &sim.NodePool{Types: []sim.NodeType{smallNode, largeNode}, StartTime: 100 * time.Second}
	w.create(w.NewPoolNode("first", first))
}

func (w *world) expectLargerNode() error {
	w.startPool(smallNode)
	db := database(1, sim.Guaranteed(500, 2*gi))
	w.install(helm, db)
	w.starve(db, needing(hungry, 2500*mi))
	return w.expectWithin(5*time.Minute, "it serves on a larger node", func() bool { return w.isWell(db) })
}

func (w *world) expectScaleOutToKeepTheRescue(replicas int32) error {
	w.startPool(smallNode)
	web := deployment("web", 1, half)
	w.install(flux, web)
	w.rescue(web)
	kills := len(w.records(web, sim.Killed))
	sim.SetReplicas(web, replicas)
	require.NoError(w.t, w.commit(flux, web))
	return w.expectWithin(150*time.Second, "all replicas serve, and none was killed", func() bool {
		return w.isWell(web) && len(w.records(web, sim.Killed)) == kills
	})
}

func (w *world) installThrottledOnFullNode() *appsv1.Deployment {
	w.create(w.NewPoolNode("first", sim.NodeType{CPU: 1300, Memory: 8 * gi}))
	web := deployment("web", 2, half)
	w.install(kubectl, web)
	w.setDemand(web, content, 1500)
	w.await("it has got what its node has", func() bool { return grantedTo(w.pods(web)[0]).CPULimit > half.CPULimit })
	return web
}

func (w *world) expectThrottlingToEnd(web sim.Object) error {
	hasEnough := func(pod *corev1.Pod) bool {
		return sim.IsServing(pod) && grantedTo(pod).CPULimit >= w.programOf(pod).CPU
	}
	return w.expectWithin(25*time.Minute, "a replica has the CPU that it wants", func() bool { return slices.ContainsFunc(w.pods(web), hasEnough) })
}

// installConsolidated has the autoscaler pack two databases onto a node that they fill, and one of them then need more.
func (w *world) installConsolidated() sim.Object {
	w.startPool(largeNode)
	db := database(2, sim.Guaranteed(500, 1100*mi))
	w.install(helm, db)
	w.NodePool.Consolidates = true
	w.await("the autoscaler has replaced its node", func() bool { return len(w.Nodes()) == 1 && w.Nodes()[0].Name != "first" && w.isWhole(db) })
	w.starve(db, needing(hungry, 1300*mi))
	return db
}

// expectRescueToOutliveADrain runs the agent as the chart does, in pods that take some time to start. Their node also has a database
// that was rescued, and that takes ten seconds to stop.
func (w *world) expectRescueToOutliveADrain(start time.Duration) error {
	first := w.addNode(8 * gi)
	w.runAgentInPods(start)
	db := database(1, half)
	db.Spec.Template.Spec.TerminationGracePeriodSeconds = new(int64(10))
	w.install(kubectl, db)
	w.rescue(db)
	w.addNode(8 * gi)
	w.Narrate("the node %s is drained", first.Name)
	w.Drain(kubectl.Manager, first)
	w.await("the database has a new pod", func() bool { return len(w.records(db, sim.Created)) > 1 })
	return expectSize(w.records(db, sim.Created)[1].Pod, roomy)
}

func (w *world) expectSuccessorToBuyNoNode() error {
	w.startPool(smallNode)
	db := database(2, half)
	w.install(kubectl, db)
	w.replacePod(db)
	err := w.expectWithin(3*time.Minute, "it serves again", func() bool { return w.isWell(db) })
	if orders := w.records(db, sim.NodeOrdered); len(orders) > 0 {
		return errors.Join(err, fmt.Errorf("expected no new node, but the autoscaler has ordered one for %s", sim.DescribeSize(orders[0].Pod)))
	}
	return err
}
