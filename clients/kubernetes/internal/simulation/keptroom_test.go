package simulation

import (
	"slices"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"

	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

const cacheStaysInPlace = "{defaults: {}, policies: [{name: cache, services: shop/cache, disruption: none}]}"

// keptRoomScenarios are about a database whose Pending pod is replaced, while the rescue of a neighbour waits for the same room.
var keptRoomScenarios = map[string]scenario{
	"pending-pod-is-replaced-by-a-new-agent": {cacheStaysInPlace, func(w *world) error {
		pg := w.starveBesideCache()
		w.awaitPendingPod(pg)
		w.restartAgent()
		return w.expectLateSuccessorToGetTheNode(pg)
	}},
	"pending-pod-is-deleted-by-a-person": {cacheStaysInPlace, func(w *world) error {
		pg := w.starveBesideCache()
		w.awaitPendingPod(pg)
		w.restartAgent()
		w.run(40 * time.Second)
		w.Delete(kubectl.Manager, w.pods(pg)[0])
		return w.expectLateSuccessorToGetTheNode(pg)
	}},
	"pending-pod-that-will-shrink-into-the-room": {"{defaults: {}, policies: [{name: web, services: shop/web, disruption: none}]}", func(w *world) error {
		node, web, db := w.addNode(8*gi), deployment("web", 1, half), database(1, half)
		w.install(kubectl, web, db)
		w.fill(node, 0)
		w.starve(web, hungry)
		w.run(10 * time.Second)
		sim.SetReplicas(web, 2)
		require.NoError(w.t, w.commit(kubectl, web))
		w.awaitPendingPod(web)
		w.starve(db, hungry)
		w.run(5 * time.Minute)
		return expect(w.hasNodes(db), "the database has its node")
	}},
	"pending-pod-with-a-part-of-the-raise": {inPlaceOnly, func(w *world) error {
		node, db := w.addNode(8*gi), database(1, half)
		w.install(helm, db)
		w.rescue(db)
		w.capMemory(1200 * mi)
		w.run(2 * time.Minute)
		w.Delete(kubectl.Manager, w.pods(db)[0])
		w.fill(node, 1100*mi-1280*mi)
		w.awaitPendingPod(db)
		return w.expectWithin(3*time.Minute, "it gets a node with less", func() bool { return w.hasNodes(db) })
	}},
	"lowered-pod-of-an-earlier-template-has-no-way-back": {defaultPolicy, func(w *world) error {
		node, web := w.addNode(8*gi), deployment("web", 1, large)
		w.installOversized(web)
		w.fill(node, 0)
		w.pauseRollouts(web)
		for _, size := range []sim.Size{half, large} {
			w.edit(web, func(web sim.Object) {
				sim.SetResources(web, size.Resources())
				sim.TemplateOf(web).Spec.Containers[0].Image = fixedImage
			})
			w.run(10 * time.Second)
		}
		w.starve(web, needing(hungry, 3*gi))
		w.run(5 * time.Minute)
		return expect(w.hasNodes(web), "its pod has a node")
	}},
	"important-pod-whose-successor-fits-beside-it": {"defaults: {disruption: restart}", func(w *world) error {
		w.Kubelet.HasSwap = true
		web := deployment("web", 1, burstable)
		web.Spec.Template.Spec.Priority = new(int32(1000))
		w.addClosedNode()
		w.addNode(8 * gi)
		w.install(flux, web)
		w.starve(web, hungry)
		return w.expectWellSoon(web)
	}},
	"scale-out-under-a-quota-after-a-raise-of-the-limit": {boundsPolicy, func(w *world) error {
		web := w.installOnFixedKubelet(deployment("web", 3, burstable))
		w.addMemoryQuota(1200 * mi)
		w.annotate(web, minMemory, "1536Mi")
		w.run(5 * time.Minute)
		w.setProgram(web, needing(diesAtOnce, 1500*mi))
		w.run(time.Minute)
		small := deployment("small", 1, sim.Guaranteed(100, 50*mi))
		small.Annotations = map[string]string{"tidemark.dev/opt-out": "true"}
		require.NoError(w.t, w.commit(kubectl, small))
		w.run(5 * time.Second)
		w.edit(web, func(web sim.Object) { sim.SetReplicas(web, 4) })
		return w.expectWithin(75*time.Second, "a fourth pod starts", func() bool { return len(w.pods(web)) == 4 })
	}},
	"pending-pod-follows-no-eviction": {inPlaceOnly, func(w *world) error {
		pg := w.starveBesideCache()
		w.run(time.Minute)
		w.replacePod(pg)
		w.awaitPendingPod(pg)
		return w.expectLateSuccessorToGetTheNode(pg)
	}},
	"pending-pod-gets-no-successor": {cacheStaysInPlace, func(w *world) error {
		pg := w.starveBesideCache()
		w.awaitPendingPod(pg)
		w.restartAgent()
		w.allowAtMost(0, "no new pods")
		return w.expectWithin(15*time.Minute, "the neighbour gets the room in the end", func() bool {
			return w.isWell(w.Find("Deployment", shop, "cache"))
		})
	}},
	"pending-pod-cannot-use-a-cordoned-node": {cacheStaysInPlace, func(w *world) error {
		pg := w.starveBesideCache()
		w.awaitPendingPod(pg)
		w.setTaints(w.Find("Node", "", "node-0").(*corev1.Node), corev1.Taint{Key: corev1.TaintNodeUnschedulable, Effect: corev1.TaintEffectNoSchedule})
		return w.expectWithin(40*time.Second, "the neighbour gets the room", func() bool { return w.isWell(w.Find("Deployment", shop, "cache")) })
	}},
	"pending-pod-has-lost-its-room-to-a-sibling": {defaultPolicy, func(w *world) error {
		node, pg := w.addNode(8*gi), sim.NewPostgres(shop, "pg", 2, half)
		w.install(kubectl, pg)
		w.fill(node, 300*mi)
		w.starve(pg, needing(hungry, 1500*mi))
		w.awaitPendingPod(pg)
		for _, pod := range w.pods(pg) {
			if pod.Spec.NodeName != "" {
				w.Delete(kubectl.Manager, pod)
			}
		}
		return w.expectWithin(40*time.Second, "one replica serves", func() bool { return w.hasWellPod(pg) })
	}},
}

// starveBesideCache returns a database that fills the only node together with a cache. Both are killed. The database has an init container
// of its own size, so a Pending pod cannot shrink in place.
func (w *world) starveBesideCache() sim.Object {
	w.addNode(2 * gi)
	pg, cache := sim.NewPostgres(shop, "pg", 1, half), deployment("cache", 1, half)
	w.install(kubectl, pg, cache)
	w.starve(cache, hungry)
	w.starve(pg, hungry)
	return pg
}

func (w *world) awaitPendingPod(workload sim.Object) {
	w.await("a pod is Pending", func() bool {
		return slices.ContainsFunc(w.pods(workload), func(pod *corev1.Pod) bool { return pod.Spec.NodeName == "" })
	})
}

// expectLateSuccessorToGetTheNode delays the next pod for so long that the neighbour's rescue is tried again meanwhile.
func (w *world) expectLateSuccessorToGetTheNode(workload sim.Object) error {
	w.allowAtMost(0, "no new pods")
	w.await("the Pending pod is gone", func() bool { return len(w.pods(workload)) == 0 })
	w.run(45 * time.Second)
	w.AdmissionPolicies = nil
	return w.expectWithin(5*time.Minute, "the database has its node again", func() bool { return w.hasNodes(workload) })
}
