package simulation

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

// evictionScenarios are about a database that is killed on a full node.
var evictionScenarios = map[string]scenario{
	"down-while-the-own-rollout-awaits-a-node": {boundsPolicy, func(w *world) error {
		web := w.starveBehindOwnRollout(700 * mi)
		return w.expectWithin(3*time.Minute, "both replicas serve again", func() bool { return w.isWell(web) })
	}},
	"down-after-three-evictions-that-have-helped": {"defaults: {disruption: restart}", func(w *world) error {
		w.Kubelet.HasSwap = true
		w.addNode(64 * gi)
		db := database(1, burstable)
		w.install(helm, db)
		for range 4 {
			w.starve(db, needing(diesAtOnce, grantedTo(w.pods(db)[0]).MemoryLimit+100*mi))
			if err := w.expectWellSoon(db); err != nil {
				return err
			}
		}
		return nil
	}},
	"down-after-its-successor-has-missed-an-agent-that-crashed": {"defaults: {disruption: restart}", func(w *world) error {
		w.Kubelet.HasSwap = true
		w.addNode(8 * gi)
		db := database(1, burstable)
		w.install(helm, db)
		evicted := w.pods(db)[0].UID
		w.starve(db, diesAtOnce)
		w.await("its pod is evicted", func() bool { return w.wasEvictedByAgent(db) })
		w.agent.mayRun = func() bool { return len(w.pods(db)) == 1 && w.pods(db)[0].UID != evicted }
		w.await("it has a successor", w.agent.mayRun)
		w.agent.mayRun = nil
		return w.expectWellSoon(db)
	}},
	"down-while-another-pod-would-take-its-room-from-the-rollout": {boundsPolicy, func(w *world) error {
		web := w.starveBehindOwnRollout(700 * mi)
		require.NoError(w.t, w.commit(kubectl, deployment("batch", 1, half)))
		return w.expectNoEviction(web, 5*time.Minute)
	}},
	"down-with-room-while-the-first-node-is-full":  {"defaults: {disruption: restart}", expectReplicaWithRoomToGoFirst(0)},
	"down-with-room-while-the-second-node-is-full": {"defaults: {disruption: restart}", expectReplicaWithRoomToGoFirst(1)},
	"ordered-move-before-a-missing-replica":        {defaultPolicy, expectMissingReplicaToGetTheRoomOfAMove(0)},
	"ordered-move-before-one-that-may-preempt":     {defaultPolicy, expectMissingReplicaToGetTheRoomOfAMove(1000)},
	"move-while-another-replica-needs-more":        {defaultPolicy, expectSuccessorToGetTheSizeThatHasRoom},
	"move-that-is-dated-ahead": {defaultPolicy, func(w *world) error {
		web := w.installWeb()
		w.rescue(web)
		moves := `{"moves":[{"time":"` + w.Now().Add(24*time.Hour).UTC().Format(time.RFC3339) + `"}],`
		w.annotate(web, noteKey(web), strings.Replace(sim.Latest(w.Cluster, web).GetAnnotations()[noteKey(web)], "{", moves, 1))
		w.starve(web, needing(hungry, 2*gi))
		return w.expectWithin(time.Minute, "new pods get the next raise", func() bool { return w.sizeOfNewPod(web).MemoryLimit >= 2*gi })
	}},
	"move-to-a-node-with-room": {defaultPolicy, func(w *world) error {
		db := database(1, half)
		w.installOnFullNode(db)
		w.addNode(8 * gi)
		w.starve(db, hungry)
		return w.expectWithin(time.Minute, "it serves on the other node", func() bool { return w.isWell(db) })
	}},
	"successor-fits-beside-its-pod-while-another-waits": {defaultPolicy, func(w *world) error {
		w.Kubelet.HasSwap = true
		w.addNode(8 * gi)
		web := deployment("web", 1, burstable)
		w.install(flux, web)
		w.create(unsized(sim.NewDeployment(elsewhere, "batch", 1, sim.NewPodSpec(mainContainer, sim.Guaranteed(100, 7800*mi)))))
		w.run(10 * time.Second)
		w.starve(web, hungry)
		return w.expectWellSoon(web)
	}},
	"recovers-just-before-it-may-move": {defaultPolicy, func(w *world) error {
		db := database(1, half)
		w.installOnFullNode(db)
		w.hold(db)
		w.addNode(8 * gi)
		w.starve(db, hungry)
		w.await("it is killed twice", func() bool { return len(w.records(db, sim.Killed)) == 2 })
		w.setProgram(db, content)
		w.await("it serves", func() bool { return w.isWhole(db) })
		w.release(db)
		return w.expectNoEviction(db, time.Minute)
	}},
	"important-replica-that-is-replaced-while-its-siblings-grow": {inPlaceOnly, func(w *world) error {
		node, db := w.addNode(8*gi), database(3, half)
		db.Spec.Template.Spec.Priority = new(int32(1000))
		w.Kubelet.HasCgroupFix = true
		w.install(kubectl, db)
		neighbour := w.fill(node, 512*mi)
		w.commitSize(db, sim.Guaranteed(500, 896*mi))
		w.step()
		w.starve(db, hungry)
		return w.expectFor(3*time.Minute, "the neighbour serves", func() bool { return w.isWhole(neighbour) })
	}},
	"successor-comes-while-the-agent-is-away": {defaultPolicy, func(w *world) error {
		w.Kubelet.HasSwap = true
		db := w.installOnFixedKubelet(database(1, burstable))
		w.starve(db, hungry)
		w.await("the agent evicts the pod", func() bool { return w.wasEvictedByAgent(db) })
		webhooks := w.Webhooks
		w.Webhooks = nil
		w.await("its successor is created", func() bool { return len(w.pods(db)) == 1 })
		w.Webhooks = webhooks
		w.run(2 * time.Second)
		w.restartAgent()
		return w.expectWellSoon(db)
	}},
	"room-of-a-moved-replica-while-a-later-one-is-missing": {defaultPolicy, func(w *world) error {
		db := database(2, half)
		db.Spec.Template.Spec.Affinity = sim.OnePerNode(db.Name)
		nodes := []*corev1.Node{w.addNode(2 * gi), w.addNode(8 * gi)}
		w.install(kubectl, db)
		for _, node := range nodes {
			w.fill(node, 0)
		}
		w.SetProgram("shop/db-0/"+mainContainer, needing(slowToStart, 12*gi))
		w.awaitPendingPod(db)
		w.Delete(kubectl.Manager, w.pods(db)[1])
		w.await("the successor has a node", func() bool { return w.pods(db)[0].Spec.NodeName != "" })
		return w.expectWithin(10*time.Second, "no room is kept for it any more", func() bool {
			return !strings.Contains(sim.Latest(w.Cluster, db).Annotations[noteKey(db)], `"leaving":`)
		})
	}},
	"no-move-for-the-last-mebibyte": {defaultPolicy, func(w *world) error {
		db := database(1, half)
		w.addNode(1100 * mi)
		w.install(kubectl, db)
		w.starve(db, needing(hungry, 1200*mi))
		if err := w.expectFor(3*time.Minute, "it is not evicted", func() bool { return !w.wasEvictedByAgent(db) }); err != nil {
			return err
		}
		w.addNode(8 * gi)
		return w.expectWithin(10*time.Minute, "it moves once there is more to gain", func() bool { return w.isWell(db) })
	}},

	// A replica that serves between its kills.
	"serves-between-kills": {defaultPolicy, func(w *world) error {
		db := database(1, half)
		w.installOnFullNode(db)
		return w.expectToStay(db, lasting(hungry, 90*time.Second))
	}},
	"serves-between-kills-without-disruption": {inPlaceOnly, func(w *world) error {
		db := database(1, half)
		w.installOnFullNode(db)
		return w.expectToStay(db, lasting(hungry, 90*time.Second))
	}},
	"tainted-room": {defaultPolicy, func(w *world) error {
		db := database(1, half)
		w.installOnFullNode(db)
		other := w.addNode(8 * gi)
		w.setTaints(other, corev1.Taint{Key: "dedicated", Effect: corev1.TaintEffectNoSchedule})
		if err := w.expectToStay(db, lasting(hungry, 55*time.Second)); err != nil {
			return err
		}
		w.setTaints(other)
		return w.expectWithin(10*time.Minute, "it moves once the taint is gone", func() bool { return w.isWell(db) })
	}},
	"room-goes-to-a-neighbour": {defaultPolicy, func(w *world) error {
		w.addNode(2 * gi)
		db, cache := database(1, half), deployment("cache", 1, half)
		cache.Spec.Template.Spec.NodeSelector = onNode(w.Nodes()[0])
		w.install(kubectl, db, cache)
		w.addClosedNode()
		w.starve(cache, lasting(hungry, 40*time.Second))
		w.starve(db, hungry)
		w.await("the agent evicts it", func() bool { return w.wasEvictedByAgent(db) })
		w.run(10 * time.Second)
		w.restartAgent()
		w.run(8 * time.Minute)
		return expect(w.hasNodes(db), "the database has a node")
	}},

	"room-of-an-operators-pod-across-restarts": {cacheStaysInPlace, func(w *world) error {
		pg := w.starveBesideCache()
		w.await("the agent evicts it", func() bool { return w.wasEvictedByAgent(pg) })
		for range 10 {
			w.run(3 * time.Second)
			w.restartAgent()
		}
		return w.expectWithin(2*time.Minute, "the database has its node again", func() bool { return w.hasNodes(pg) })
	}},
	"neighbour-restarts-beside-a-raise": {inPlaceOnly, func(w *world) error {
		w.addNode(2 * gi)
		db, cache := database(1, half), deployment("cache", 1, half)
		w.install(kubectl, db, cache)
		w.starve(cache, hungry)
		for range 10 {
			w.run(7 * time.Second)
			w.replacePod(db)
		}
		return w.expectWithin(5*time.Second, "the database has its node again", func() bool { return w.hasNodes(db) })
	}},

	"custom-resource-whose-rescue-finds-no-node": {"defaults: {disruption: restart}", func(w *world) error {
		w.agent.forceConflicts = true
		pg := sim.NewPostgres(shop, "pg", 1, burstable)
		w.installOnFullNode(pg)
		w.fill(w.addNode(8*gi), 0)
		w.starve(pg, needing(diesAtOnce, 1500*mi))
		w.run(20 * time.Minute)
		return w.expectWithin(4*time.Minute, "it has a node", func() bool { return w.hasNodes(pg) })
	}},

	"two-instances-that-are-down-on-one-node": {defaultPolicy, func(w *world) error {
		pg := sim.NewPostgres(shop, "pg", 2, half)
		w.installOnFullNode(pg)
		w.starve(pg, hungry)
		w.run(2 * time.Minute)
		return w.expectFor(2*time.Minute, "the one that has left is back for good", func() bool { return w.hasNodes(pg) })
	}},

	// A node that the pod cannot use.
	"high-priority-while-a-release-starts": {"defaults: {disruption: restart}", expectReleaseToReplacePod(0)},
	"high-priority-just-after-a-commit":    {"defaults: {disruption: restart}", expectReleaseToReplacePod(5 * time.Second)},
	"barred-preempts":                      {defaultPolicy, func(w *world) error { return w.expectNeighbourToStay(8 * gi) }},
	"barred-and-full":                      {defaultPolicy, func(w *world) error { return w.expectNeighbourToStay(gi) }},
	"barred-and-cordoned": {defaultPolicy, func(w *world) error {
		db, _ := w.installApart(8*gi, 0)
		w.Cordon(w.Nodes()[0])
		w.SetProgram("shop/db-0/*", hungry)
		w.run(5 * time.Minute)
		return expect(w.hasNodes(db), "both replicas have a node")
	}},

	"successor-of-a-deleted-pod-preempts": {inPlaceOnly, func(w *world) error {
		db := database(1, half)
		db.Spec.Template.Spec.Priority = new(int32(1000))
		neighbour := w.installOnFullNode(db)
		w.starve(db, hungry)
		w.run(time.Minute)
		w.Delete(kubectl.Manager, w.pods(db)[0])
		return w.expectFor(time.Minute, "the neighbour serves", func() bool { return w.isWhole(neighbour) })
	}},

	"successor-while-the-api-server-is-slow": {inPlaceOnly, func(w *world) error {
		db := database(1, half)
		db.Spec.Template.Spec.Priority = new(int32(1000))
		first := w.addNode(4 * gi)
		w.install(kubectl, db)
		w.rescue(db)
		neighbour := w.fill(w.addNode(4*gi), 1100*mi)
		w.Cordon(first)
		w.run(10 * time.Second)
		w.agent.beforeRequest.Store(new(func(request *http.Request) error {
			if strings.HasSuffix(request.URL.Path, "/pods") {
				return context.DeadlineExceeded
			}
			return nil
		}))
		w.Delete(kubectl.Manager, w.pods(db)[0])
		return w.expectFor(30*time.Second, "the neighbour serves", func() bool { return w.isWhole(neighbour) })
	}},

	// Data that would not follow.
	"data-in-a-host-path-below-usr":      {defaultPolicy, expectDataToStay(hostPath("/usr/local/mysql/data"), "/var/lib/mysql")},
	"data-in-a-host-path-below-mnt":      {defaultPolicy, expectDataToStay(hostPath("/mnt/mysql"), "/var/lib/mysql")},
	"data-in-an-empty-dir-below-var-run": {defaultPolicy, expectDataToStay(emptyDir, "/var/run/etcd")},
	"data-in-an-empty-dir-below-var-lib": {defaultPolicy, expectDataToStay(emptyDir, "/var/lib/etcd")},
	"last-copy-in-an-empty-dir": {defaultPolicy, func(w *world) error {
		db := keepingDataIn(database(3, half), emptyDir, "/data")
		db.Spec.PodManagementPolicy = appsv1.ParallelPodManagement
		db.Spec.Template.Annotations = map[string]string{"cluster-autoscaler.kubernetes.io/safe-to-evict": "true"}
		for range 3 {
			w.addNode(gi)
		}
		w.install(kubectl, db)
		w.addNode(8 * gi)
		copying := hungry
		copying.Starts = 2 * time.Minute
		w.starve(db, copying)
		return w.expectFor(time.Minute+45*time.Second, "no second copy goes before the first successor is ready", func() bool {
			return len(w.records(db, sim.Evicted)) <= 1
		})
	}},

	"two-budgets": {defaultPolicy, func(w *world) error {
		db, second := database(1, half), sim.NewBudget(shop, "db", 1)
		second.Name = "second"
		w.installOnFullNode(db)
		w.create(sim.NewBudget(shop, "db", 1), second)
		w.starve(db, hungry)
		return w.expectWithin(time.Minute, "the status has the remedy", func() bool { return strings.Contains(w.status(db), "narrow their selectors") })
	}},

	// A hold.
	"hold-and-a-size-that-never-ran": {inPlaceOnly, func(w *world) error { return w.expectDeletedPodToComeBack(w.hold) }},
	"size-that-never-ran":            {inPlaceOnly, func(w *world) error { return w.expectDeletedPodToComeBack(func(sim.Object) {}) }},
	"hold-and-restart-during-a-move": {defaultPolicy, func(w *world) error {
		return w.expectMovedPodToComeBack(func(db sim.Object) {
			w.hold(db)
			w.restartAgent()
		})
	}},
	"commit-during-a-move": {defaultPolicy, func(w *world) error {
		return w.expectMovedPodToComeBack(func(db sim.Object) {
			sim.SetResources(db, sim.Guaranteed(600, gi).Resources())
			require.NoError(w.t, w.commit(kubectl, db))
		})
	}},
	"note-removed-during-a-move": {defaultPolicy, func(w *world) error {
		return w.expectMovedPodToComeBack(func(db sim.Object) { w.edit(db, func(db sim.Object) { db.SetAnnotations(nil) }) })
	}},
	"hold-during-a-move":    {defaultPolicy, func(w *world) error { return w.expectMovedPodToComeBack(w.hold) }},
	"restart-during-a-move": {defaultPolicy, func(w *world) error { return w.expectMovedPodToComeBack(func(sim.Object) { w.restartAgent() }) }},

	// The status.
	"status-after-a-restart":   {defaultPolicy, func(w *world) error { return w.expectStatusAfterAMove(w.restartAgent) }},
	"status-without-a-restart": {defaultPolicy, func(w *world) error { return w.expectStatusAfterAMove(func() {}) }},

	// A sidecar.
	"sidecar-of-a-container-without-disruption": {
		"policies: [{name: db, containers: app, include_main: true, disruption: none}]", (*world).expectSidecarToEvictNothing,
	},
	"sidecar-of-a-service-without-disruption": {"policies: [{name: db, services: shop/db, disruption: none}]", (*world).expectSidecarToEvictNothing},
}

var emptyDir = corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}

func hostPath(path string) corev1.VolumeSource {
	return corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: path}}
}

// dataVolume is the name of the volume that keepingDataIn adds.
const dataVolume = "datadir"

// keepingDataIn replaces the network volume of a database.
func keepingDataIn(db *appsv1.StatefulSet, source corev1.VolumeSource, path string) *appsv1.StatefulSet {
	spec := &db.Spec.Template.Spec
	db.Spec.VolumeClaimTemplates, spec.Volumes = nil, []corev1.Volume{{Name: dataVolume, VolumeSource: source}}
	spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: dataVolume, MountPath: path}}
	return db
}

func (w *world) setTaints(node *corev1.Node, taints ...corev1.Taint) {
	w.Narrate("the node %s gets %d taints", node.Name, len(taints))
	require.NoError(w.t, sim.Edit(w.Cluster, kubectl, node, func(node *corev1.Node) { node.Spec.Taints = taints }))
}

// addClosedNode adds a node that is large enough for any pod here, and full. The agent then expects that an autoscaler could add its like.
func (w *world) addClosedNode() { w.fill(w.addNode(8*gi), 0) }

func (w *world) hasNodes(workload sim.Object) bool {
	pods := w.pods(workload)
	isComplete := len(pods) == int(sim.ReplicasOf(sim.Latest(w.Cluster, workload)))
	return isComplete && !slices.ContainsFunc(pods, func(pod *corev1.Pod) bool { return pod.Spec.NodeName == "" })
}

// expectToStay starves a workload until it has been killed four times.
func (w *world) expectToStay(workload sim.Object, program sim.Program) error {
	w.starve(workload, program)
	w.await("it is killed four times", func() bool { return len(w.records(workload, sim.Killed)) >= 4 || w.wasEvictedByAgent(workload) })
	return w.expectFor(30*time.Second, "the agent evicts no pod", func() bool { return !w.wasEvictedByAgent(workload) })
}

// installApart installs two replicas that must not share a node. The node of the first is full, and a neighbour with a budget fills it.
func (w *world) installApart(secondNode int64, priority int32) (*appsv1.StatefulSet, *appsv1.Deployment) {
	db := database(1, half)
	db.Spec.Template.Spec.Affinity, db.Spec.Template.Spec.Priority = sim.OnePerNode(db.Name), &priority
	db.Spec.PodManagementPolicy = appsv1.ParallelPodManagement
	neighbour := w.installOnFullNode(db)
	w.create(sim.NewBudget(neighbour.Namespace, neighbour.Name, 0))
	w.addNode(secondNode)
	sim.SetReplicas(db, 2)
	require.NoError(w.t, w.commit(kubectl, db))
	w.await("the second replica serves", func() bool { return w.isWhole(db) })
	return db, neighbour
}

func (w *world) expectNeighbourToStay(secondNode int64) error {
	_, neighbour := w.installApart(secondNode, 1000)
	w.SetProgram("shop/db-0/*", hungry)
	return w.expectFor(3*time.Minute, "the neighbour serves", func() bool { return w.isWhole(neighbour) })
}

func expectDataToStay(source corev1.VolumeSource, path string) func(*world) error {
	return func(w *world) error {
		db := keepingDataIn(database(1, half), source, path)
		w.installOnFullNode(db)
		w.addNode(8 * gi)
		return w.expectToStay(db, hungry)
	}
}

// expectDeletedPodToComeBack lets a raise find no room, has something happen, and then deletes the pod.
func (w *world) expectDeletedPodToComeBack(meanwhile func(sim.Object)) error {
	db := database(1, half)
	w.installOnFullNode(db)
	w.starve(db, hungry)
	w.run(time.Minute)
	meanwhile(db)
	w.run(10 * time.Second)
	w.replacePod(db)
	return w.expectWithin(3*time.Minute, "the new pod has a node", func() bool { return w.hasNodes(db) })
}

// expectMovedPodToComeBack has something happen while the successor of a pod that was down finds no node.
func (w *world) expectMovedPodToComeBack(meanwhile func(sim.Object)) error {
	db := database(1, half)
	w.installOnFullNode(db)
	w.starve(db, hungry)
	w.await("its successor is Pending", func() bool { return len(w.pods(db)) == 1 && !w.hasNodes(db) })
	meanwhile(db)
	return w.expectWithin(4*time.Minute, "the new pod has a node", func() bool { return w.hasNodes(db) })
}

func (w *world) expectSidecarToEvictNothing() error {
	db := database(1, half)
	spec := &db.Spec.Template.Spec
	spec.Containers = append(spec.Containers, sim.NewPodSpec("exporter", sim.Guaranteed(100, 128*mi)).Containers...)
	w.installOnFullNode(db)
	w.addNode(8 * gi)
	w.SetProgram("shop/db-*/exporter", sim.Program{Memory: 140 * mi, Lasts: 3 * time.Second})
	err := w.expectFor(4*time.Minute, "the agent evicts no pod", func() bool { return !w.wasEvictedByAgent(db) })
	require.NotEmpty(w.t, w.records(db, sim.Killed))
	return err
}

// expectStatusAfterAMove has something happen when a replica that found no other node has got its earlier size again.
func (w *world) expectStatusAfterAMove(meanwhile func()) error {
	w.Kubelet.HasCgroupFix = true
	db := database(3, half)
	nodes := []*corev1.Node{w.addNode(6 * gi), w.addNode(6 * gi)}
	w.install(kubectl, db)
	w.fill(nodes[0], 0)
	w.fill(nodes[1], 0)
	w.starve(db, diesAtOnce)
	w.awaitNote(db, "noNodeSince")
	meanwhile()
	w.run(30 * time.Second)
	return w.expectFor(time.Minute, "the status names the database, which is down", func() bool { return w.status(db) != "" })
}

// starveBehindOwnRollout has pods killed that cannot be resized, while the agent's rollout waits for a slow node. Theirs has some room left.
func (w *world) starveBehindOwnRollout(left int64) sim.Object {
	w.Kubelet.Refuse = func(*corev1.Pod) string { return corev1.PodReasonInfeasible }
	w.NodePool = &sim.NodePool{Types: []sim.NodeType{largeNode}, StartTime: 12 * time.Minute}
	node, web := w.NewPoolNode("first", largeNode), deployment("web", 2, half)
	w.create(node)
	w.install(kubectl, web)
	w.annotate(web, "tidemark.dev/hand-over", "resources")
	w.fill(node, left)
	w.annotate(web, minMemory, "1280Mi")
	w.awaitPendingPod(web)
	w.starve(web, hungry)
	return web
}

// expectReplicaWithRoomToGoFirst has two replicas killed that cannot be resized in place. The successor of one would be Pending.
func expectReplicaWithRoomToGoFirst(fullNode int) func(*world) error {
	return func(w *world) error {
		w.Kubelet.HasSwap = true
		nodes, web := []*corev1.Node{w.addNode(4 * gi), w.addNode(4 * gi)}, deployment("web", 2, burstable)
		web.Spec.Template.Spec.Affinity = sim.OnePerNode(web.Name)
		w.install(kubectl, web)
		w.fill(nodes[fullNode], 0)
		w.starve(web, hungry)
		return w.expectWithin(45*time.Second, "one replica serves", func() bool { return slices.ContainsFunc(w.pods(web), w.isHealthy) })
	}
}

// expectReleaseToReplacePod begins a release some time after the first kill of a pod that may preempt, and cannot be resized in place.
func expectReleaseToReplacePod(after time.Duration) func(*world) error {
	return func(w *world) error {
		w.Kubelet.HasSwap = true
		w.addNode(16 * gi)
		web := deployment("web", 1, burstable)
		web.Spec.Template.Spec.Priority = new(int32(1000))
		w.install(kubectl, web)
		w.SetProgramOfImage(fixedImage, sim.Program{Starts: 20 * time.Second})
		w.SetProgramOfImage("image:1", hungry)
		w.await("it is killed", func() bool { return len(w.records(web, sim.Killed)) > 0 })
		w.run(after)
		w.commitImage(web, fixedImage)
		return cmp.Or(w.expectNoEviction(web, time.Minute), expect(w.isRolledOut(web), "the release is done"))
	}
}

// expectMissingReplicaToGetTheRoomOfAMove moves the first pod of an ordered StatefulSet to the only node that is free. The second is created
// once that pod is ready, and needs the room that it has left, which the rescue of a neighbour would like too.
func expectMissingReplicaToGetTheRoomOfAMove(priority int32) func(*world) error {
	return func(w *world) error {
		w.Kubelet.HasCgroupFix = true
		db, web := database(1, half), deployment("web", 1, half)
		db.Spec.Template.Spec.Affinity, db.Spec.Template.Spec.Priority = sim.OnePerNode(db.Name), &priority
		node := w.addNode(4 * gi)
		web.Spec.Template.Spec.NodeSelector = onNode(node)
		w.install(kubectl, db, web)
		w.fill(node, 0)
		w.starve(web, hungry)
		slowToStart := diesAtOnce
		slowToStart.Starts = 30 * time.Second
		w.addNode(1500 * mi)
		w.starve(db, slowToStart)
		w.await("its pod is killed", func() bool { return len(w.records(db, sim.Killed)) > 0 })
		sim.SetReplicas(db, 2)
		require.NoError(w.t, w.commit(kubectl, db))
		w.await("its pod is evicted", func() bool { return w.wasEvictedByAgent(db) })
		if err := w.expectWithin(4*time.Minute, "both replicas have a node", func() bool { return w.hasNodes(db) }); err != nil {
			return err
		}
		return expect(len(w.records(web, sim.Preempted)) == 0, "the neighbour is not preempted")
	}
}

// expectSuccessorToGetTheSizeThatHasRoom has another replica need much more while an evicted one terminates.
func expectSuccessorToGetTheSizeThatHasRoom(w *world) error {
	w.Kubelet.HasCgroupFix = true
	db := database(1, half)
	db.Spec.Template.Spec.Affinity, db.Spec.PodManagementPolicy = sim.OnePerNode(db.Name), appsv1.ParallelPodManagement
	db.Spec.Template.Spec.TerminationGracePeriodSeconds = new(int64(10))
	w.installOnFullNode(db)
	w.addNode(16 * gi)
	sim.SetReplicas(db, 2)
	require.NoError(w.t, w.commit(kubectl, db))
	w.await("the second replica serves", func() bool { return w.isWhole(db) })
	w.addNode(1500 * mi)
	w.starve(db, hungry)
	w.await("its first pod is evicted", func() bool { return w.wasEvictedByAgent(db) })
	w.SetProgram("shop/db-1/*", needing(diesAtOnce, 2*gi))
	return w.expectWithin(20*time.Second, "the successor has a node", func() bool { return w.hasNodes(db) })
}
