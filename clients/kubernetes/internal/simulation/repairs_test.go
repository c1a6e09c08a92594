package simulation

import (
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

// diesAtOnce is killed before a kubelet sees it run, so no resize reaches its pod's cgroup on a kubelet without the fix.
var diesAtOnce = lasting(hungry, 0)

// repairScenarios are about a replica that is down, and whose resize the kubelet does not make, or makes only in part.
var repairScenarios = map[string]scenario{
	"swap-and-a-pending-sibling-that-takes-the-node": {defaultPolicy, func(w *world) error {
		w.Kubelet.HasSwap = true
		web := deployment("web", 2, burstable)
		web.Spec.Template.Spec.Affinity = sim.OnePerNode("web")
		w.installOnLargeNodes(2, web)
		w.edit(web, func(web sim.Object) { sim.SetReplicas(web, 3) })
		w.awaitPendingPod(web)
		w.starve(web, hungry)
		return w.expectWithin(2*time.Minute, "a replica serves again", func() bool { return w.hasWellPod(web) })
	}},
	"swap-and-a-high-priority-with-one-replica-for-each-node": {defaultPolicy, func(w *world) error {
		w.Kubelet.HasSwap = true
		web := deployment("web", 2, burstable)
		web.Spec.Template.Spec.Affinity, web.Spec.Template.Spec.Priority = sim.OnePerNode("web"), new(int32(1000))
		w.installOnLargeNodes(2, web)
		w.install(kubectl, deployment("batch", 2, half))
		w.starve(web, hungry)
		return w.expectWithin(2*time.Minute, "all replicas serve again", func() bool { return w.isWell(web) })
	}},
	"swap-node": {"defaults: {disruption: restart}", func(w *world) error {
		w.Kubelet.HasSwap = true
		return w.expectBurstableToRunAgain()
	}},
	"swap-node-and-the-default-policy": {defaultPolicy, func(w *world) error {
		w.Kubelet.HasSwap = true
		return w.expectBurstableToRunAgain()
	}},
	"swap-node-that-two-replicas-fill":   {defaultPolicy, func(w *world) error { return w.expectToShareASwapNode(2) }},
	"swap-node-that-three-replicas-fill": {defaultPolicy, func(w *world) error { return w.expectToShareASwapNode(3) }},
	"node-without-swap":                  {"defaults: {disruption: restart}", (*world).expectBurstableToRunAgain},

	"repair-by-a-new-pod": {defaultPolicy, func(w *world) error {
		db := w.installWithLocalVolume()
		w.starve(db, diesAtOnce)
		w.run(5 * time.Second)
		return w.expectWithin(time.Minute, "it serves again", func() bool { return w.isWell(db) })
	}},
	"repair-on-a-cordoned-node": {defaultPolicy, func(w *world) error {
		db := w.installWithLocalVolume()
		w.Cordon(w.Nodes()[0])
		return w.expectRepairToKeepTheNode(db)
	}},
	"repair-while-another-pod-waits": {defaultPolicy, func(w *world) error {
		db := w.installWithLocalVolume()
		w.fill(w.Nodes()[0], 300*mi)
		w.create(sim.NewDeployment(elsewhere, "waiting", 1, sim.NewPodSpec(mainContainer, half)))
		w.run(10 * time.Second)
		return w.expectRepairToKeepTheNode(db)
	}},
	"repair-with-data-in-a-host-path": {defaultPolicy, func(w *world) error {
		db := keepingDataIn(database(1, half), hostPath("/mnt/db"), "/data")
		w.addNode(4 * gi)
		w.install(kubectl, db)
		w.addNode(16 * gi)
		w.starve(db, diesAtOnce)
		return w.expectFor(2*time.Minute, "no pod of it runs on another node", func() bool {
			return len(w.pods(db)) == 0 || w.pods(db)[0].Spec.NodeName != "node-1"
		})
	}},

	"repair-after-many-in-vain": {inPlaceOnly, func(w *world) error {
		db := w.installWithLocalVolume()
		w.starve(db, diesAtOnce)
		w.run(100 * time.Second)
		w.starve(db, hungry)
		kills := len(w.records(db, sim.Killed))
		w.await("it serves again", func() bool { return w.isWell(db) || len(w.records(db, sim.Killed)) > kills+1 })
		return expect(w.isWell(db), "the first run that lasts is repaired")
	}},

	"successor-whose-resize-does-not-take": {inPlaceOnly, func(w *world) error {
		db := w.installWithLocalVolume()
		w.rescue(db)
		w.allowAtMost(1200*mi, "not in this house")
		w.starve(db, diesAtOnce)
		w.replacePod(db)
		w.run(time.Minute)
		w.restartAgent()
		return w.expectFor(time.Minute, "it does not read as applied", func() bool { return !w.isReportedApplied(db) && w.status(db) != "" })
	}},

	"raise-too-small-on-a-fixed-kubelet": {defaultPolicy, func(w *world) error {
		db := w.starveOnFixedKubelet()
		return w.expectFor(2*time.Minute, "the agent evicts no pod", func() bool { return !w.wasEvictedByAgent(db) })
	}},
	"status-of-a-raise-that-took": {"defaults: {disruption: none, max: {memory: 1280Mi}}", func(w *world) error {
		db := w.starveOnFixedKubelet()
		return w.expectFor(2*time.Minute, "the status does not blame the resize", func() bool {
			return !strings.Contains(w.status(db), "did not take")
		})
	}},

	"repair-of-a-raise-that-fills-the-node": {inPlaceOnly, func(w *world) error { return w.expectQuickRepair(100 * mi) }},
	"repair-of-a-raise-that-leaves-room":    {inPlaceOnly, func(w *world) error { return w.expectQuickRepair(300 * mi) }},
}

func (w *world) expectBurstableToRunAgain() error {
	w.addNode(16 * gi)
	db := database(1, burstable)
	w.install(helm, db)
	w.starve(db, hungry)
	return w.expectWithin(3*time.Minute, "it serves again", func() bool { return w.isWell(db) })
}

// expectToShareASwapNode has replicas replaced one by one on the node of their volumes, which has room for a part of each one's raise.
func (w *world) expectToShareASwapNode(replicas int32) error {
	w.Kubelet.HasSwap = true
	node := w.addNode(8 * gi)
	db := database(replicas, burstable)
	db.Spec.VolumeClaimTemplates = []corev1.PersistentVolumeClaim{sim.NewClaim(sim.LocalStorage)}
	w.install(helm, db)
	w.fill(node, 300*mi)
	w.starve(db, diesAtOnce)
	return w.expectWithin(3*time.Minute, "all replicas serve again", func() bool { return w.wasEvictedByAgent(db) && w.isWell(db) })
}

func (w *world) installWithLocalVolume() sim.Object {
	w.addNode(4 * gi)
	db := database(1, half)
	db.Spec.VolumeClaimTemplates = []corev1.PersistentVolumeClaim{sim.NewClaim(sim.LocalStorage)}
	w.install(kubectl, db)
	return db
}

func (w *world) expectRepairToKeepTheNode(db sim.Object) error {
	w.starve(db, diesAtOnce)
	w.run(3 * time.Minute)
	return expect(w.hasNodes(db), "its pod has a node")
}

// starveOnFixedKubelet has a database need more than its first rescue gives it, on a kubelet that applies each resize in full.
func (w *world) starveOnFixedKubelet() sim.Object {
	w.Kubelet.HasCgroupFix = true
	w.addNode(16 * gi)
	db := database(1, half)
	w.install(kubectl, db)
	w.starve(db, needing(diesAtOnce, 1400*mi))
	return db
}

// expectQuickRepair has a database killed on a node with little free memory, which is enough for it.
func (w *world) expectQuickRepair(free int64) error {
	db := database(1, half)
	w.addNode(4 * gi)
	w.install(kubectl, db)
	w.fill(w.Nodes()[0], free)
	w.starve(db, hungry)
	w.await("it serves again", func() bool { return len(w.records(db, sim.Killed)) > 0 && w.isWell(db) })
	return expect(len(w.records(db, sim.Killed)) == 1, "the first repair takes, so it is killed only once")
}
