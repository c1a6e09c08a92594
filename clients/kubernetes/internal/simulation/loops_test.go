package simulation

import (
	"fmt"
	"slices"
	"time"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

// loopScenarios are situations in which an event and a recommendation could ask for different sizes, and each undo the other's write.
var loopScenarios = map[string]scenario{
	"turned-off-in-a-rollout-on-a-node-that-pins-cpus": {teamPolicy, func(w *world) error {
		w.Kubelet.PinsCPUs = true
		web := deployment("web", 1, half)
		w.installOnFullNode(web)
		w.setDemand(web, content, 4000)
		w.run(time.Minute)
		w.commitSize(web, sim.Guaranteed(400, gi))
		w.run(time.Minute)
		w.turnOff(web)
		w.run(time.Minute)
		return expect(w.expectEvent("Lowered CPU") != nil, "the old pod keeps the CPU of its template")
	}},
	"loan-that-a-kubelet-no-longer-takes-back": {teamPolicy, func(w *world) error {
		web := deployment("web", 1, half)
		w.installOnFullNode(web)
		w.setDemand(web, content, 900)
		w.run(time.Minute)
		w.commitImage(web, fixedImage)
		w.awaitPendingPod(web)
		w.Kubelet.PinsCPUs = true
		w.turnOff(web)
		return w.expectFewWrites(2 * time.Minute)
	}},
	"turned-off-with-a-raise-that-a-kubelet-no-longer-takes-back": {boundsPolicy, func(w *world) error {
		web := w.installOnFixedKubelet(deployment("web", 1, half))
		w.annotate(web, "tidemark.dev/min-cpu", "1")
		w.run(time.Minute)
		w.Kubelet.PinsCPUs = true
		w.setDemand(web, content, 4000)
		w.run(time.Minute)
		w.turnOff(web)
		return w.expectFewWrites(2 * time.Minute)
	}},
	"turned-off-beside-a-pending-pod-on-a-node-that-pins-cpus": {teamPolicy, func(w *world) error {
		web, _ := w.installLowered()
		w.fill(w.Nodes()[0], 0)
		w.edit(web, func(web sim.Object) { sim.SetReplicas(web, 2) })
		w.awaitPendingPod(web)
		w.Kubelet.PinsCPUs = true
		w.turnOff(web)
		return w.expectFewWrites(time.Minute)
	}},
	"end-of-the-boost-of-a-critical-pod-is-deferred": {boostPolicy, func(w *world) error {
		web := deployment("web", 1, half)
		web.Spec.Template.Spec.Priority = new(int32(2_000_000_000))
		w.installWithRoom(web)
		w.Kubelet.Refuse = func(*corev1.Pod) string { return corev1.PodReasonDeferred }
		w.replacePod(web)
		return w.expectFewWrites(time.Minute)
	}},
	"turned-off-while-a-rescue-waits-for-a-pending-pod": {teamPolicy, func(w *world) error {
		web := deployment("web", 1, half)
		web.Spec.Template.Spec.Affinity = sim.OnePerNode("web")
		w.installWithRoom(web)
		w.edit(web, func(web sim.Object) { sim.SetReplicas(web, 2) })
		w.awaitPendingPod(web)
		w.starve(web, hungry)
		w.run(30 * time.Second)
		w.annotate(web, modeAnnotation, "off")
		return w.expectFewWrites(2 * time.Minute)
	}},
	"rollout-under-a-quota-that-admits-no-pod-even-without-the-raises": {defaultPolicy, func(w *world) error {
		web := w.installOnLargeNodes(1, deployment("web", 2, half))
		w.addMemoryQuota(100 * mi)
		w.starve(web, hungry)
		w.run(10 * time.Second)
		w.commitImage(web, "image:2")
		return w.expectFewWrites(2 * time.Minute)
	}},
	"loan-after-a-boost-under-a-full-quota": {boostPolicy, func(w *world) error {
		db := w.installOnFixedKubelet(database(3, half))
		w.addCPUQuota(700)
		w.setDemand(db, content, 4000)
		w.run(90 * time.Second)
		w.commitImage(db, "image:2")
		writes := w.agent.writes.Load()
		w.run(2 * time.Minute)
		return expect(w.agent.writes.Load() <= writes+writesPerEvent, "the pods get their loans back in a few steps")
	}},
	"surge-while-a-killed-pod-waits-for-memory": {inPlaceOnly, func(w *world) error {
		db := w.installOnFixedKubelet(database(1, half))
		w.Kubelet.Refuse = func(*corev1.Pod) string { return corev1.PodReasonDeferred }
		w.starve(db, lasting(hungry, 55*time.Second))
		w.await("it asks for more memory", func() bool { return sizeOf(&w.pods(db)[0].Spec).MemoryLimit > half.MemoryLimit })
		w.setDemand(db, lasting(hungry, 55*time.Second), 1500)
		return w.expectFor(5*time.Minute, "it does not ask for CPU", func() bool { return sizeOf(&w.pods(db)[0].Spec).CPULimit == half.CPULimit })
	}},
	"refused-in-place-and-no-node-for-a-successor": {defaultPolicy, func(w *world) error {
		w.Kubelet.HasSwap = true
		db := database(1, burstable)
		w.installOnFullNode(db)
		w.starve(db, hungry)
		w.run(15 * time.Minute)
		evictions := len(w.records(db, sim.Evicted))
		return expect(evictions == 1 && w.hasNodes(db), fmt.Sprint("one eviction, not ", evictions))
	}},
	"pending-job-with-a-size-of-its-own": {defaultPolicy, func(w *world) error {
		own := sim.Size{CPURequest: 500, MemoryRequest: 900 * mi, MemoryLimit: 1200 * mi}
		cronJob := w.startJobWithoutRoom(own)
		return w.expectFor(5*time.Minute, "its pod keeps that size", func() bool {
			return slices.ContainsFunc(w.pods(cronJob), func(pod *corev1.Pod) bool { return sizeOf(&pod.Spec) == own })
		})
	}},
	"pending-job-that-has-the-noted-request-by-chance": {defaultPolicy, func(w *world) error {
		w.startJobWithoutRoom(sim.Guaranteed(500, 960*mi))
		return w.expectFewWrites(20 * time.Minute)
	}},
	"last-mebibyte-of-a-node-after-a-nudge": {inPlaceOnly, func(w *world) error {
		node, db := w.addNode(8*gi), database(2, half)
		w.install(kubectl, db)
		w.fill(node, 100*mi)
		w.starve(db, needing(lasting(hungry, 55*time.Second), 1500*mi))
		return w.expectFor(10*time.Minute, "no resize asks for more than the node has", func() bool {
			isPending := func(c corev1.PodCondition) bool {
				return c.Type == corev1.PodResizePending && c.Status == corev1.ConditionTrue
			}
			return !slices.ContainsFunc(w.pods(db), func(pod *corev1.Pod) bool { return slices.ContainsFunc(pod.Status.Conditions, isPending) })
		})
	}},
	"template-that-is-refused-with-any-size": {defaultPolicy, func(w *world) error {
		w.refuseDryRuns()
		db := database(3, burstable)
		db.Spec.PodManagementPolicy = appsv1.ParallelPodManagement
		w.installOnFixedKubelet(db)
		w.allowAtMost(1200*mi, "not in this house")
		w.writeLargeTemplate(db, generous, nil)
		w.starve(db, needing(hungry, 1500*mi))
		w.run(time.Minute)
		w.Delete(kubectl.Manager, w.pods(db)[1])
		w.run(10 * time.Minute)
		return w.expectFewWrites(10 * time.Minute)
	}},
	"lowered-cpu-beside-a-raise-that-lacks-room": {defaultPolicy, func(w *world) error {
		node, db := w.addNode(4*gi), database(3, burstable)
		db.Spec.PodManagementPolicy = appsv1.ParallelPodManagement
		w.tables.setPast(serviceOf(db), 3, content.CPU, content.Memory)
		w.install(kubectl, db)
		w.fill(node, 0)
		w.allowAtMost(1200*mi, "not in this house")
		w.starve(db, slowToStart)
		w.run(40 * time.Second)
		// The new pods are admitted only with the template's size, which has the CPU from before the scale-down.
		for _, image := range []string{"image:2", "image:3"} {
			sim.SetImage(db, image)
			require.NoError(w.t, w.commit(kubectl, db))
			w.run(time.Minute)
		}
		return w.expectFewWrites(2 * time.Minute)
	}},
}

// expectFewWrites returns an error if the agent makes more writes in some time than one change of a few pods takes.
func (w *world) expectFewWrites(length time.Duration) error {
	const most = 20
	writes := w.agent.writes.Load()
	return w.expectFor(length, "the agent makes at most 20 writes", func() bool { return w.agent.writes.Load() <= writes+most })
}

// startJobWithoutRoom has a person start a Job of a rescued CronJob with a size of their own, for which there is no node.
func (w *world) startJobWithoutRoom(size sim.Size) sim.Object {
	cronJob := w.installCronJob(16*gi, burstable)
	w.starve(cronJob, working(hungry))
	require.NoError(w.t, w.expectToComplete(cronJob, w.StartJob(cronJob)))
	w.run(3 * time.Minute)
	w.fill(w.Nodes()[0], 100*mi)
	job := w.NewManualJob(cronJob, cronJob.Name+"-by-hand")
	sim.SetResources(job, size.Resources())
	w.create(job)
	w.run(10 * time.Second)
	return cronJob
}
