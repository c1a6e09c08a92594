package simulation

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// The images of releases that differ from the first one, and of one that does not.
const leakyImage, largerImage, stuckImage, fixedImage = "image:leaky", "image:larger", "image:stuck", "image:fixed"

var (
	// leaksAtStart is killed before it is ready, whatever it gets, so its rollout stops. leaksLater lets its rollout finish first.
	leaksAtStart = needing(slowToStart, 64*gi)
	leaksLater   = lasting(needing(hungry, 64*gi), 40*time.Second)
	neverReady   = sim.Program{Memory: content.Memory, CPU: content.CPU, Starts: 24 * time.Hour}
)

// firstStep is the most memory that a pod of half may get for the kills of another release.
const firstStep = 1280 * mi

// badReleaseScenarios are about two releases of one workload that need different memory.
var badReleaseScenarios = map[string]scenario{
	"leak-under-a-quota": {defaultPolicy, func(w *world) error {
		web := w.installOnLargeNodes(1, deployment("web", 3, half))
		w.addMemoryQuota(7 * gi)
		isExceeded := w.watchFirstRelease(web)
		bad := w.releaseLeak(web, leaksAtStart)
		err := cmp.Or(w.expectRollbackToEndRaises(web, bad), expect(!isExceeded(), "the healthy replicas get at most the first step"))
		w.commitImage(web, fixedImage)
		return cmp.Or(err, w.expectWithin(time.Minute, "the fix rolls out", func() bool { return w.isRolledOut(web) }))
	}},
	"leak-beside-replicas-with-a-low-request": {defaultPolicy, func(w *world) error {
		web := w.installOnLargeNodes(1, deployment("web", 2, sim.Size{CPURequest: 500, MemoryRequest: 768 * mi, MemoryLimit: 4 * gi}))
		w.releaseLeak(web, leaksAtStart)
		hasFollowed := func(pod *corev1.Pod) bool { return hasImage(pod, "image:1") && sizeOf(&pod.Spec).MemoryRequest > gi }
		return expect(!slices.ContainsFunc(w.pods(web), hasFollowed), "the healthy replicas keep their request")
	}},
	"leak-that-reaches-the-cap": {defaultPolicy, func(w *world) error {
		web := w.installOnLargeNodes(1, deployment("web", 2, burstable))
		w.releaseLeak(web, leaksAtStart)
		return w.expectWithin(2*time.Minute, "the recommendation says so", func() bool { return hasReason(w.recommendation(web), reason.OOMCap) })
	}},
	"leak-that-is-fixed-without-a-rollback": {defaultPolicy, func(w *world) error {
		web := w.installOnLargeNodes(1, deployment("web", 3, half))
		w.addMemoryQuota(7 * gi)
		w.releaseLeak(web, leaksAtStart)
		w.commitImage(web, fixedImage)
		return cmp.Or(w.expectWithin(5*time.Minute, "the fix rolls out", func() bool { return w.isRolledOut(web) }),
			expect(!hasReason(w.recommendation(web), reason.RolledBack), "that is no rollback"))
	}},
	"leak-in-all-replicas": {defaultPolicy, func(w *world) error {
		web := w.installOnLargeNodes(1, deployment("web", 3, half))
		return w.expectRollbackToEndRaises(web, w.releaseLeak(web, leaksLater))
	}},
	"leak-in-all-replicas-that-fills-a-quota": {defaultPolicy, func(w *world) error {
		return w.expectReleaseAfterFullQuota(10*gi, "image:1")
	}},
	"leak-in-all-replicas-that-fills-a-tight-quota": {defaultPolicy, func(w *world) error {
		return w.expectReleaseAfterFullQuota(4*gi, "image:1")
	}},
	"leak-in-all-replicas-that-fills-a-quota-and-is-fixed": {defaultPolicy, func(w *world) error {
		return w.expectReleaseAfterFullQuota(10*gi, fixedImage)
	}},
	"fix-behind-two-raises-that-fill-a-quota": {boundsPolicy, func(w *world) error {
		web := w.installOnFixedKubelet(deployment("web", 2, half))
		w.addMemoryQuota(1200 * mi)
		w.annotate(web, minMemory, "1536Mi")
		w.SetProgramOfImage(leakyImage, leaksLater)
		w.commitImage(web, leakyImage)
		w.run(4 * time.Minute)
		w.commitImage(web, fixedImage)
		return w.expectWithin(3*time.Minute, "it rolls out", func() bool { return w.isRolledOut(web) })
	}},
	"raise-that-is-untried-while-a-quota-holds-up-a-release": {defaultPolicy, func(w *world) error {
		web := w.installOnFixedKubelet(deployment("web", 1, half))
		w.addMemoryQuota(1100 * mi)
		startsSlowly := diesAtOnce
		startsSlowly.Starts = 3 * time.Minute
		w.starve(web, startsSlowly)
		hasRaise := func() bool { return sizeOf(&w.pods(web)[0].Spec).MemoryLimit >= startsSlowly.Memory }
		w.await("it is raised", hasRaise)
		w.commitImage(web, fixedImage)
		return w.expectFor(2*time.Minute, "it keeps the raise", hasRaise)
	}},
	"only-pod-of-an-operators-release-moves": {defaultPolicy, func(w *world) error {
		return w.expectSuccessorOfOnlyPodToHaveMore(sim.NewPostgres(shop, "pg", 3, half))
	}},
	"only-pod-of-a-statefulsets-release-moves": {defaultPolicy, func(w *world) error {
		return w.expectSuccessorOfOnlyPodToHaveMore(database(3, half))
	}},
	"only-pod-of-a-release-finds-no-node-with-its-raise": {"defaults: {disruption: restart}", func(w *world) error {
		pg := sim.NewPostgres(shop, "pg", 3, half)
		w.Kubelet.HasCgroupFix = true
		nodes := []*corev1.Node{w.addNode(6 * gi), w.addNode(6 * gi)}
		w.install(flux, pg)
		w.fill(nodes[1], 100*mi)
		w.starve(pg, hungry)
		w.run(2 * time.Minute)
		w.SetProgramOfImage(leakyImage, leaksAtStart)
		w.commitImage(pg, leakyImage)
		w.awaitPendingPod(pg)
		hasNodes := func() bool { return w.hasNodes(pg) }
		return cmp.Or(w.expectWithin(3*time.Minute, "all its pods have a node again", hasNodes), w.expectFor(10*time.Minute, "they keep it", hasNodes))
	}},
	"killed-pod-beside-one-of-an-earlier-release": {inPlaceOnly, func(w *world) error {
		w.Kubelet.HasCgroupFix = true
		node, web := w.addNode(8*gi), deployment("web", 1, half)
		w.install(flux, web)
		w.rescue(web)
		w.fill(node, 4*gi)
		w.SetProgramOfImage(stuckImage, needing(diesAtOnce, 3800*mi))
		w.commitImage(web, stuckImage)
		isRescued := func(pod *corev1.Pod) bool { return hasImage(pod, stuckImage) && grantedTo(pod).MemoryLimit >= 3800*mi }
		return w.expectWithin(time.Minute, "the new pod gets the room", func() bool { return slices.ContainsFunc(w.pods(web), isRescued) })
	}},
	"leak-that-is-undone-by-hand": {defaultPolicy, func(w *world) error {
		web := deployment("web", 2, half)
		w.installOnLargeNodes(1, web)
		bad := w.releaseLeak(web, leaksLater)
		w.Narrate("a person runs kubectl rollout undo")
		require.NoError(w.t, w.UndoRollout(kubectl, web))
		return w.expectRaisesToEnd(web, bad)
	}},
	"leak-in-a-partition": {defaultPolicy, func(w *world) error {
		db := w.installOnLargeNodes(1, partitioned(database(3, half), 2))
		isExceeded := w.watchFirstRelease(db)
		bad := w.releaseLeak(db, leaksLater)
		return cmp.Or(w.expectRollbackToEndRaises(db, bad), expect(!isExceeded(), "the healthy replicas get at most the first step"))
	}},
	"leak-in-a-partition-while-an-old-pod-is-replaced": {defaultPolicy, func(w *world) error {
		db := w.installOnLargeNodes(1, partitioned(database(3, half), 2))
		w.releaseLeak(db, leaksLater)
		w.replacePod(db)
		w.run(time.Minute)
		return expect(sizeOf(&w.pods(db)[0].Spec).MemoryLimit <= firstStep, "the successor has at most the first step")
	}},
	"leak-in-a-partition-whose-canary-is-replaced": {defaultPolicy, func(w *world) error {
		db := w.installOnLargeNodes(1, partitioned(database(3, half), 2))
		isExceeded := w.watchFirstRelease(db)
		bad := w.releaseLeak(db, leaksLater)
		w.Delete(kubectl.Manager, w.pods(db)[2])
		w.run(2 * time.Minute)
		return cmp.Or(w.expectRollbackToEndRaises(db, bad), expect(!isExceeded(), "the healthy replicas get at most the first step"))
	}},
	"leak-in-a-partition-whose-rollback-gets-the-raise": {defaultPolicy, func(w *world) error {
		db := w.installOnLargeNodes(1, partitioned(database(3, half), 2))
		w.releaseLeak(db, leaksLater)
		w.stopAgent()
		w.commitImage(db, "image:1")
		w.run(20 * time.Second)
		w.Narrate("the canary's successor gets the noted size from a webhook that has not heard of the releases")
		require.NoError(w.t, w.Resize(sim.Writer{Manager: theAgent}, w.pods(db)[2], mainContainer, goalOf(sim.Latest(w.Cluster, db)).size.Resources()))
		w.agent.mayRun = nil
		w.run(5 * time.Second)
		return w.expectWithin(time.Minute, "all pods have the size from before", func() bool { return w.hasOnly(db, half) })
	}},
	"leak-in-the-only-replica": {defaultPolicy, func(w *world) error {
		db := w.installOnLargeNodes(1, database(1, half))
		return w.expectRollbackToEndRaises(db, w.releaseLeak(db, leaksLater))
	}},
	"leak-in-a-daemonset": {defaultPolicy, func(w *world) error {
		logs := w.installOnLargeNodes(3, sim.NewDaemonSet(shop, "logs", sim.NewPodSpec(mainContainer, half)))
		isExceeded := w.watchFirstRelease(logs)
		bad := w.releaseLeak(logs, leaksAtStart)
		return cmp.Or(w.expectRollbackToEndRaises(logs, bad), expect(!isExceeded(), "the healthy replicas get at most the first step"))
	}},
	"leak-after-a-rescue": {defaultPolicy, func(w *world) error {
		web := w.installOnLargeNodes(1, deployment("web", 2, half))
		w.rescue(web)
		w.run(5 * time.Minute)
		w.releaseLeak(web, leaksAtStart)
		kills := w.countKillsOfFirstRelease(web)
		w.commitImage(web, "image:1")
		return cmp.Or(w.expectWithin(time.Minute, "all pods have the size of the rescue", func() bool { return w.hasOnly(web, roomy) }),
			w.expectFor(3*time.Minute, "that stays", func() bool { return w.hasOnly(web, roomy) && w.countKillsOfFirstRelease(web) == kills }))
	}},

	"release-that-needs-more": {defaultPolicy, func(w *world) error {
		web := w.installOnLargeNodes(1, deployment("web", 3, half))
		larger := needing(slowToStart, 2*gi)
		w.SetProgramOfImage(largerImage, larger)
		w.commitImage(web, largerImage)
		if err := w.expectWithin(3*time.Minute, "it rolls out", func() bool { return w.isRolledOut(web) }); err != nil {
			return err
		}
		w.run(5 * time.Minute)
		kills := len(w.records(web, sim.Killed))
		w.SetProgramOfImage(fixedImage, larger)
		w.commitImage(web, fixedImage)
		w.run(5 * time.Minute)
		return expect(w.isRolledOut(web) && len(w.records(web, sim.Killed)) == kills, "the next release rolls out without a kill")
	}},
	"rollback-after-the-load-has-grown": {defaultPolicy, func(w *world) error {
		web := w.installOnLargeNodes(1, deployment("web", 2, half))
		w.releaseImage(web)
		w.rescue(web)
		kills := len(w.records(web, sim.Killed))
		w.commitImage(web, "image:1")
		w.run(3 * time.Minute)
		return cmp.Or(expect(w.isRolledOut(web) && len(w.records(web, sim.Killed)) == kills, "no pod is killed"), w.expectNoPodToShrink())
	}},
	"canary-beside-an-old-release-that-is-killed-too": {defaultPolicy, func(w *world) error {
		db := w.installOnLargeNodes(1, partitioned(database(3, half), 2))
		w.releaseLeak(db, leaksLater)
		w.starve(db, needing(hungry, 1500*mi))
		w.run(2 * time.Minute)
		isWellSized := func(pod *corev1.Pod) bool {
			return sim.IsServing(pod) && !w.lacksMemory(pod) && grantedTo(pod).MemoryLimit <= 2*firstStep
		}
		err := expect(isWellSized(w.pods(db)[0]) && isWellSized(w.pods(db)[1]), "the old replicas get a step of their own")
		kills := w.countKillsOfFirstRelease(db)
		w.commitImage(db, "image:1")
		w.run(3 * time.Minute)
		return cmp.Or(err, expect(w.isWell(db) && w.countKillsOfFirstRelease(db) == kills, "they keep that after the rollback"),
			w.expectOfAllPods(db, "no more than that", func(size sim.Size) bool { return size.MemoryLimit <= 2*firstStep }))
	}},

	"stuck-edit-of-memory-on-a-full-node": {defaultPolicy, func(w *world) error {
		web := w.installStuckOnFullNode(2 * gi)
		w.addNode(16 * gi)
		w.starve(web, hungry)
		return w.expectWithin(3*time.Minute, "the old replica is moved, and serves", func() bool { return w.wasEvictedByAgent(web) && w.hasWellPod(web) })
	}},
	"stuck-image-on-a-full-node": {defaultPolicy, func(w *world) error {
		web := w.installStuckOnFullNode(gi)
		w.addNode(16 * gi)
		w.starve(web, hungry)
		return w.expectWithin(3*time.Minute, "the old replica is moved, and serves", func() bool { return w.wasEvictedByAgent(web) && w.hasWellPod(web) })
	}},
	"stuck-edit-of-memory-without-any-room": {defaultPolicy, func(w *world) error {
		web := w.installStuckOnFullNode(2 * gi)
		w.starve(web, hungry)
		isPlaced := func(pod *corev1.Pod) bool { return hasImage(pod, "image:1") && pod.Spec.NodeName != "" }
		hasNode := func() bool { return slices.ContainsFunc(w.pods(web), isPlaced) }
		w.run(mostAbsence)
		return w.expectFor(10*time.Minute, "the old replica has a node", hasNode)
	}},
	"stuck-edit-of-memory-after-a-rescue": {defaultPolicy, func(w *world) error {
		return w.expectOldReleaseToKeepItsRescue(deployment("web", 1, half))
	}},
	"stuck-edit-of-memory-before-a-rescue": {defaultPolicy, func(w *world) error {
		web := w.installOnLargeNodes(1, deployment("web", 1, half))
		w.commitStuckRelease(web, 2*gi)
		w.starve(web, hungry)
		w.run(time.Minute)
		return w.expectSuccessorToKeepTheRescue(web)
	}},
	"canary-with-an-edit-of-memory-after-a-rescue": {defaultPolicy, func(w *world) error {
		return w.expectOldReleaseToKeepItsRescue(partitioned(database(2, half), 1))
	}},
}

// partitioned has a release reach only the pods from an ordinal on.
func partitioned(set *appsv1.StatefulSet, partition int32) *appsv1.StatefulSet {
	set.Spec.PodManagementPolicy = appsv1.ParallelPodManagement // Otherwise a pod that is down is not replaced by a rollback.
	set.Spec.UpdateStrategy.RollingUpdate = &appsv1.RollingUpdateStatefulSetStrategy{Partition: &partition}
	return set
}

func hasImage(pod *corev1.Pod, image string) bool { return pod.Spec.Containers[0].Image == image }

// installOnLargeNodes installs a workload, and lets it run for some minutes.
func (w *world) installOnLargeNodes(nodes int, workload sim.Object) sim.Object {
	for range nodes {
		w.addNode(64 * gi)
	}
	w.install(flux, workload)
	w.run(3 * time.Minute)
	return workload
}

func (w *world) commitImage(workload sim.Object, image string) {
	sim.SetImage(workload, image)
	require.NoError(w.t, w.commit(flux, workload))
}

// releaseLeak returns the name of the release, once that has been raised several times.
func (w *world) releaseLeak(workload sim.Object, program sim.Program) string {
	w.SetProgramOfImage(leakyImage, program)
	w.commitImage(workload, leakyImage)
	var last sim.Record
	w.await("the release is killed with much more memory", func() bool {
		if kills := w.records(workload, sim.Killed); len(kills) > 0 {
			last = kills[len(kills)-1]
		}
		return last.Limit > 2*gi
	})
	w.run(20 * time.Second)
	return releaseOf(last.Pod)
}

// releaseOf returns the name that messages have for the release of a pod. That is the hash of its template, before which a StatefulSet
// puts its own name.
func releaseOf(pod *corev1.Pod) string {
	hash := cmp.Or(pod.Labels[appsv1.DefaultDeploymentUniqueLabelKey], pod.Labels[appsv1.ControllerRevisionHashLabelKey])
	return hash[strings.LastIndex(hash, "-")+1:]
}

// watchFirstRelease returns a function that reports whether a pod of that release has had more than the firstStep since.
func (w *world) watchFirstRelease(workload sim.Object) func() bool {
	var isExceeded bool
	w.afterStep = append(w.afterStep, func() {
		for _, pod := range w.pods(workload) {
			isExceeded = isExceeded || (hasImage(pod, "image:1") && sizeOf(&pod.Spec).MemoryLimit > firstStep)
		}
	})
	return func() bool { return isExceeded }
}

func (w *world) countKillsOfFirstRelease(workload sim.Object) int {
	return len(slices.DeleteFunc(w.records(workload, sim.Killed), func(kill sim.Record) bool { return !hasImage(kill.Pod, "image:1") }))
}

// hasOnly reports whether a workload is rolled out, and its running and new pods have a size.
func (w *world) hasOnly(workload sim.Object, size sim.Size) bool {
	hasIt := func(has sim.Size) bool { return !exceeds(has, size) && !exceeds(size, has) }
	return w.isRolledOut(workload) && w.haveAllPods(workload, hasIt) && w.sizeOfNewPod(workload) == size
}

func (w *world) expectRollbackToEndRaises(workload sim.Object, bad string) error {
	sentence := w.recommendation(workload).GetSummary().GetSentence()
	err := expect(strings.Contains(sentence, "its release "+bad+" was OOM-killed"), "this names the release: "+sentence)
	w.commitImage(workload, "image:1")
	return cmp.Or(err, w.expectRaisesToEnd(workload, bad))
}

func (w *world) expectRaisesToEnd(workload sim.Object, bad string) error {
	hasOldSize := func() bool { return w.hasOnly(workload, half) }
	if err := w.expectWithin(time.Minute, "running and new pods have the size from before", hasOldSize); err != nil {
		return fmt.Errorf("%w, but the recommendation is %v", err, w.recommendation(workload))
	}
	err := w.expectSummary(workload, fmt.Sprintf("Sized: …release %s…rolled back…", bad))
	return cmp.Or(err, w.expectFor(3*time.Minute, "that size stays", hasOldSize))
}

// commitStuckRelease commits an image that never becomes ready, with some memory.
func (w *world) commitStuckRelease(workload sim.Object, memory int64) {
	w.SetProgramOfImage(stuckImage, neverReady)
	sim.SetResources(workload, sim.Guaranteed(500, memory).Resources())
	w.commitImage(workload, stuckImage)
	w.run(time.Minute)
}

// installStuckOnFullNode returns a Deployment whose old replica shares a full node with the pod of a release that is stuck.
func (w *world) installStuckOnFullNode(memory int64) sim.Object {
	node, web := w.addNode(4*gi), deployment("web", 1, half)
	w.install(flux, web)
	w.commitStuckRelease(web, memory)
	w.fill(node, 0)
	return web
}

// hasWellPod reports whether a pod of a workload serves, and no kill of it is coming.
func (w *world) hasWellPod(workload sim.Object) bool {
	return slices.ContainsFunc(w.pods(workload), func(pod *corev1.Pod) bool { return sim.IsServing(pod) && !w.lacksMemory(pod) })
}

func (w *world) expectOldReleaseToKeepItsRescue(workload sim.Object) error {
	w.installOnLargeNodes(1, workload)
	w.rescue(workload)
	w.commitStuckRelease(workload, 2*gi)
	return w.expectSuccessorToKeepTheRescue(workload)
}

// expectSuccessorToKeepTheRescue replaces a pod of the old release, while one with 2Gi is stuck.
func (w *world) expectSuccessorToKeepTheRescue(workload sim.Object) error {
	kills := len(w.records(workload, sim.Killed))
	old := slices.IndexFunc(w.pods(workload), func(pod *corev1.Pod) bool { return hasImage(pod, "image:1") })
	w.Delete(kubectl.Manager, w.pods(workload)[old])
	w.run(time.Minute)
	isEdited := func(pod *corev1.Pod) bool { return hasImage(pod, stuckImage) && grantedTo(pod).MemoryLimit == 2*gi }
	return cmp.Or(expect(w.hasWellPod(workload) && len(w.records(workload, sim.Killed)) == kills, "its successor serves without a kill"),
		expect(slices.ContainsFunc(w.pods(workload), isEdited), "the new release has the memory of its template"))
}

// expectReleaseAfterFullQuota lets the raises of three leaking replicas fill a quota, and then releases another image.
func (w *world) expectReleaseAfterFullQuota(quota int64, image string) error {
	web := w.installOnLargeNodes(1, deployment("web", 3, half))
	w.addMemoryQuota(quota)
	w.SetProgramOfImage(leakyImage, leaksLater)
	w.commitImage(web, leakyImage)
	w.run(10 * time.Minute)
	require.Greater(w.t, 3*sizeOf(&w.pods(web)[0].Spec).MemoryRequest, quota-gi, "no further pod fits")
	bad := releaseOf(w.pods(web)[0])
	w.commitImage(web, image)
	err := w.expectWithin(3*time.Minute, "it rolls out", func() bool { return w.isRolledOut(web) })
	if image == fixedImage {
		return err
	}
	return cmp.Or(err, w.expectRaisesToEnd(web, bad))
}

// expectSuccessorOfOnlyPodToHaveMore has a release that needs more than its node has. It has no pod between an eviction and the successor.
func (w *world) expectSuccessorOfOnlyPodToHaveMore(workload sim.Object) error {
	w.Kubelet.HasCgroupFix = true
	node := w.addNode(8 * gi)
	w.install(flux, workload)
	w.fill(node, 300*mi)
	w.SetProgramOfImage(leakyImage, leaksAtStart)
	w.commitImage(workload, leakyImage)
	w.await("its first pod is evicted", func() bool { return w.wasEvictedByAgent(workload) })
	evicted := w.records(workload, sim.Evicted)[0].Pod
	isSuccessorWithMore := func(pod *corev1.Pod) bool {
		return pod.Name == evicted.Name && sizeOf(&pod.Spec).MemoryRequest > sizeOf(&evicted.Spec).MemoryRequest
	}
	return w.expectWithin(10*time.Second, "its successor has more memory", func() bool { return slices.ContainsFunc(w.pods(workload), isSuccessorWithMore) })
}
