package simulation

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

// endless needs more memory than any policy here allows.
var endless = needing(hungry, 12*gi)

// dryRunScenarios are about the sizes that the agent gives only after it has asked the API server.
var dryRunScenarios = map[string]scenario{
	"rescue-gets-what-a-policy-admits": {defaultPolicy, func(w *world) error {
		w.allowAtMost(1200*mi, "not in this house")
		web := w.installOnFixedKubelet(deployment("web", 3, half))
		dryRuns := w.countDryRuns()
		w.starve(web, hungry)
		err := w.expectWellSoon(web)
		w.run(5 * time.Minute)
		return cmp.Or(err, expect(dryRuns.Load() <= 12, fmt.Sprint("few dry runs in five minutes, not ", dryRuns.Load())),
			w.expectOfAllPods(web, "1200Mi", func(size sim.Size) bool { return size.MemoryLimit == 1200*mi }),
			expect(strings.Contains(w.status(web), "not in this house"), "the status names the policy"),
			expectSize(w.replacePod(web), sim.Guaranteed(500, 1200*mi)), w.expectNoRefusal(web))
	}},
	"refusal-costs-six-more-dry-runs": {inPlaceOnly, func(w *world) error {
		w.allowAtMost(1111*mi, "not in this house")
		web := w.installOnFixedKubelet(deployment("web", 3, half))
		dryRuns := w.countDryRuns()
		w.starve(web, hungry)
		return cmp.Or(w.expectWellSoon(web), expect(dryRuns.Load() <= 7, fmt.Sprint("at most seven dry runs, not ", dryRuns.Load())))
	}},
	"replicas-that-want-different-sizes-share-a-bound": {inPlaceOnly, func(w *world) error {
		w.allowAtMost(1200*mi, "not in this house")
		nodes, db := []*corev1.Node{w.addNode(8 * gi), w.addNode(8 * gi), w.addNode(8 * gi)}, database(3, burstable)
		db.Spec.Template.Spec.Affinity = sim.OnePerNode(db.Name)
		w.install(helm, db)
		for i, left := range []int64{0, 100 * mi, 300 * mi} {
			w.fill(nodes[i], left)
		}
		w.starve(db, hungry)
		return cmp.Or(w.expectWellSoon(db), expect(len(w.records(db, sim.Killed)) == 3, "each replica is killed once"))
	}},
	"one-dry-run-serves-all-replicas": {defaultPolicy, func(w *world) error {
		web := w.installOnFixedKubelet(deployment("web", 3, half))
		dryRuns := w.countDryRuns()
		w.rescue(web)
		return expect(dryRuns.Load() == 1, fmt.Sprint("one dry run, not ", dryRuns.Load()))
	}},
	"nudges-stay-within-a-policy": {inPlaceOnly, func(w *world) error {
		w.allowAtMost(1280*mi, "not in this house")
		web := w.installWeb()
		w.starve(web, hungry)
		return cmp.Or(w.expectWellSoon(web), w.expectNeverAbove(web, 1280*mi))
	}},
	"nudge-of-a-neighbour-that-is-at-a-cap": {inPlaceOnly, func(w *world) error {
		w.allowAtMost(gi, "not in this house")
		w.addNode(16 * gi)
		db := database(1, half)
		spec := &db.Spec.Template.Spec
		spec.Containers = append(spec.Containers, sim.NewPodSpec("exporter", sim.Guaranteed(100, 128*mi)).Containers...)
		w.install(helm, db)
		w.SetProgram("shop/db-*/"+mainContainer, needing(content, 1000*mi))
		w.SetProgram("shop/db-*/exporter", sim.Program{Memory: 180 * mi})
		w.run(3 * time.Minute)
		return w.expectNeverAbove(db, gi)
	}},
	"refused-template-beside-a-full-quota": {inPlaceOnly, func(w *world) error {
		web := w.installOnFixedKubelet(deployment("web", 1, half))
		w.rescue(web)
		w.addMemoryQuota(1100 * mi)
		w.addPolicy("not that image", func(pod *corev1.Pod) bool { return !hasImage(pod, stuckImage) })
		w.commitImage(web, stuckImage)
		w.run(3 * time.Minute)
		return expectSize(w.replacePod(web), roomy)
	}},
	"rest-of-a-rescue-after-a-policy-is-lifted": {inPlaceOnly, func(w *world) error {
		w.allowAtMost(gi, "not in this house")
		web := w.installOnFixedKubelet(deployment("web", 1, half))
		w.starve(web, hungry)
		w.run(30 * time.Second)
		w.AdmissionPolicies = nil
		return w.expectWellSoon(web)
	}},
	"policy-that-is-tightened": {inPlaceOnly, func(w *world) error {
		w.allowAtMost(1200*mi, "not in this house")
		web := w.installOnFixedKubelet(deployment("web", 1, half))
		w.rescue(web)
		w.setProgram(web, content)
		w.allowAtMost(gi, "no more")
		w.run(2 * time.Minute)
		w.replacePod(web)
		return w.expectToStayWithin(web, half)
	}},
	"policy-that-comes-while-a-moved-pod-is-pending": {defaultPolicy, func(w *world) error {
		node, db := w.addNode(8*gi), database(1, half)
		db.Spec.Template.Spec.InitContainers = sim.NewPodSpec("setup", half).Containers // Its Pending pod is replaced, and not resized.
		w.tables.setPast(serviceOf(db), 1, content.CPU, 900*mi)
		w.install(kubectl, db)
		w.await("its CPU is lowered", func() bool { return grantedTo(w.pods(db)[0]).CPURequest < 400 })
		w.fill(node, 0)
		w.starve(db, needing(hungry, 1500*mi))
		w.awaitPendingPod(db)
		w.allowCPUBetween(400, 1000)
		w.run(3 * time.Minute)
		return cmp.Or(expect(len(w.pods(db)) == 1 && w.hasNodes(db), "the replica has a node again"), w.expectNoRefusal(db))
	}},
	"limit-within-a-policy-and-a-request-within-its-node": {inPlaceOnly, func(w *world) error {
		w.Kubelet.HasCgroupFix = true
		w.allowAtMost(1200*mi, "not in this house")
		node, db := w.addNode(8*gi), database(1, equalMemory)
		w.install(helm, db)
		w.fill(node, 100*mi)
		w.starve(db, needing(hungry, 1190*mi))
		return w.expectWithin(20*time.Second, "it has the limit", func() bool { return grantedTo(w.pods(db)[0]).MemoryLimit == 1200*mi })
	}},
	"limit-alone-within-a-policy": {inPlaceOnly, func(w *world) error {
		w.allowAtMost(1200*mi, "not in this house")
		db := database(1, equalMemory)
		w.installOnFullNode(db)
		w.starve(db, hungry)
		return w.expectWellSoon(db)
	}},
	"sum-of-two-containers": {boundsPolicy, func(w *world) error {
		web := deployment("web", 1, half)
		spec := &web.Spec.Template.Spec
		spec.Containers = append(spec.Containers, sim.NewPodSpec("proxy", sim.Guaranteed(100, 256*mi)).Containers...)
		w.installOnFixedKubelet(web)
		sum := func(pod *corev1.Pod) int64 {
			return sizeOf(&pod.Spec).MemoryLimit + sim.SizeOf(pod.Spec.Containers[1].Resources).MemoryLimit
		}
		w.addPolicy("a pod has 2Gi", func(pod *corev1.Pod) bool { return sum(pod) <= 2*gi })
		require.NoError(w.t, w.Resize(kubectl, w.pods(web)[0], "proxy", sim.Guaranteed(100, 768*mi).Resources()))
		w.starve(web, endless)
		return w.expectFor(3*time.Minute, "the pod stays within 2Gi", func() bool { return sum(w.pods(web)[0]) <= 2*gi })
	}},
	"lent-cpu-within-a-policy": {defaultPolicy, func(w *world) error {
		w.allowCPUBetween(0, 1000)
		web := w.installOnFixedKubelet(deployment("web", 1, half))
		w.setDemand(web, content, 4000)
		err := w.expectToStayWithin(web, sim.Guaranteed(1000, gi))
		return cmp.Or(err, expect(sizeOf(&w.pods(web)[0].Spec).CPULimit == 1000, "it has all the CPU that is admitted"))
	}},
	"rescue-of-a-new-pod-whose-boost-a-policy-refuses": {boostPolicy, func(w *world) error {
		w.Kubelet.HasSwap = true
		w.addNode(8 * gi)
		w.allowCPUBetween(400, 1000)
		pg := sim.NewPostgres(shop, "pg", 1, burstable)
		w.install(flux, pg)
		w.SetProgramOfImage(leakyImage, needing(slowToStart, hungry.Memory))
		w.commitImage(pg, leakyImage)
		w.await("its pod is evicted", func() bool { return w.wasEvictedByAgent(pg) })
		return w.expectWithin(10*time.Second, "its successor has more memory", func() bool {
			return w.hasNodes(pg) && grantedTo(w.pods(pg)[0]).MemoryLimit >= hungry.Memory
		})
	}},
	"boost-that-a-policy-refuses": {boostPolicy, func(w *world) error {
		w.allowCPUBetween(0, 1000)
		web := w.installWeb()
		w.replacePod(web)
		return w.expectNoRefusal(web)
	}},
	"forged-boost-below-a-minimum": {defaultPolicy, func(w *world) error {
		w.allowCPUBetween(400, 1000)
		web := w.installWeb()
		forgeries["boost"](w, web, tiny)
		return w.expectFor(time.Minute, "the pod keeps the minimum", func() bool { return sizeOf(&w.pods(web)[0].Spec).CPURequest >= 400 })
	}},
	"minimum-of-cpu-that-holds-for-resizes-too": {defaultPolicy, func(w *world) error {
		w.agent.forceConflicts = true
		w.allowCPUBetween(large.CPURequest, large.CPURequest)
		w.AdmissionPolicies[0].ChecksResizes = true
		w.addNode(16 * gi)
		web := deployment("web", 2, large)
		w.installOversized(web)
		w.run(time.Minute)
		return cmp.Or(expectLowered(w, web), expect(len(w.records(web, sim.Created)) == 2, "no pod is replaced"), w.expectNoRefusal(web))
	}},
	"rollout-of-pods-that-lose-their-cpu-limit": {boundsPolicy, func(w *world) error {
		w.Kubelet.HasSwap = true
		w.stripCPULimits()
		web := w.installOnFixedKubelet(deployment("web", 2, half))
		w.annotate(web, "tidemark.dev/hand-over", "resources")
		w.annotate(web, minMemory, "1280Mi")
		return cmp.Or(w.expectFewWrites(2*time.Minute),
			w.expectOfAllPods(web, "its minimum", func(size sim.Size) bool { return size.MemoryLimit == 1280*mi }))
	}},
	"rollout-within-a-policy": {"defaults: {min: {memory: 1536Mi}}", func(w *world) error {
		w.Kubelet.HasSwap, w.agent.forceConflicts = true, true
		w.allowAtMost(1280*mi, "not in this house")
		db := w.installOnFixedKubelet(database(2, equalMemory))
		err := w.expectAll(db, "1280Mi", func(size sim.Size) bool { return size.MemoryLimit == 1280*mi })
		return cmp.Or(err, w.expectNoRefusal(db))
	}},

	"paused-template":                      {defaultPolicy, expectLargeTemplateToRaiseNothing(deployment("web", 1, half), true)},
	"template-with-on-delete":              {defaultPolicy, expectLargeTemplateToRaiseNothing(database(1, half), true)},
	"paused-template-under-observe-only":   {"defaults: {mode: observe-only}", expectLargeTemplateToRaiseNothing(deployment("web", 1, half), false)},
	"template-with-on-delete-that-is-off":  {"defaults: {mode: \"off\"}", expectLargeTemplateToRaiseNothing(database(1, half), false)},
	"label-on-the-running-pod":             {inPlaceOnly, expectKillsToStayWithin(func(w *world, web sim.Object) { w.labelPods(web) })},
	"label-on-the-pod-of-a-paused-rollout": {inPlaceOnly, expectKillsToStayWithin(labelPodOfPausedRollout)},
	"label-in-a-paused-template":           {inPlaceOnly, expectKillsToStayWithin(labelPausedTemplate)},
	"label-in-the-template-of-a-revision":  {inPlaceOnly, expectKillsToStayWithin(labelRevision)},
	"autoscaler-with-a-tiny-target": {inPlaceOnly, expectKillsToStayWithin(func(w *world, web sim.Object) {
		w.aimAutoscaler(web, corev1.ResourceMemory, 1)
	})},
	"other-image-in-the-running-pod": {inPlaceOnly, func(w *world) error {
		web := w.installOnFixedKubelet(deployment("web", 1, half))
		w.addPolicy("other images get 2Gi", func(pod *corev1.Pod) bool {
			return pod.Spec.Containers[0].Image != "other" || sizeOf(&pod.Spec).MemoryLimit <= 2*gi
		})
		w.edit(w.pods(web)[0], func(pod sim.Object) { pod.(*corev1.Pod).Spec.Containers[0].Image = "other" })
		w.starve(web, endless)
		w.run(10 * time.Minute)
		return w.expectNeverAbove(web, 2*gi)
	}},

	"policy-that-exempts-one-ordinal": {inPlaceOnly, expectOnlyFirstPodToPass(func(pod *corev1.Pod) bool { return pod.Labels[appsv1.PodIndexLabel] != "1" })},
	"policy-for-one-name":             {inPlaceOnly, expectOnlyFirstPodToPass(func(pod *corev1.Pod) bool { return pod.Name != "db-1" })},
	"forged-ordinal": {inPlaceOnly, func(w *world) error {
		w.addPolicy("only the first", func(pod *corev1.Pod) bool {
			return pod.Labels[appsv1.PodIndexLabel] == "0" || sizeOf(&pod.Spec).MemoryLimit <= 2*gi
		})
		web := w.installOnFixedKubelet(deployment("web", 1, half))
		w.edit(w.pods(web)[0], func(pod sim.Object) { pod.GetLabels()[appsv1.PodIndexLabel] = "0" })
		return w.expectKillsToEndAt(web, 2*gi, "only the first")
	}},
	"policy-that-wants-multiples": {inPlaceOnly, func(w *world) error {
		isAllowed := func(memory int64) bool { return memory%(128*mi) == 0 && memory <= 1152*mi }
		w.addPolicy("steps of 128Mi", func(pod *corev1.Pod) bool { return isAllowed(sizeOf(&pod.Spec).MemoryLimit) })
		web := w.installWeb()
		w.starve(web, hungry)
		hasAllowed := func(size sim.Size) bool { return isAllowed(size.MemoryLimit) }
		return cmp.Or(w.expectFor(5*time.Minute, "it has an allowed size", func() bool { return w.haveAllPods(web, hasAllowed) }),
			w.expectNeverAbove(web, 1152*mi), expect(sizeOf(&w.pods(web)[0].Spec).MemoryLimit == 1152*mi, "it has all that it may"))
	}},
	"two-policies-that-leave-no-size": {defaultPolicy, func(w *world) error {
		web := w.installWeb()
		w.rescue(web)
		w.allowAtMost(1100*mi, "no more in this house")
		w.addPolicy("no less in this house", func(pod *corev1.Pod) bool { return sizeOf(&pod.Spec).MemoryLimit > 1100*mi })
		w.Delete(kubectl.Manager, w.pods(web)[0])
		return expect(w.expectEvent("new pods were refused") != nil, "the agent tries no other size")
	}},
	"cap-of-a-webhook": {inPlaceOnly, func(w *world) error {
		w.capMemory(2 * gi)
		return w.expectKillsToEndAt(w.installOnFixedKubelet(deployment("web", 1, half)), 2*gi, "a webhook changes")
	}},
	"more-cpu-beside-memory-that-a-webhook-would-cut": {inPlaceOnly, func(w *world) error {
		web := w.installOnFixedKubelet(deployment("web", 1, sim.Guaranteed(500, 4*gi)))
		w.capMemory(2 * gi)
		w.setDemand(web, content, 2000)
		w.run(10 * time.Minute)
		return w.expectOfAllPods(web, "500m", func(size sim.Size) bool { return size.CPULimit == 500 })
	}},
	"kill-at-a-limit-that-a-webhook-would-cut": {inPlaceOnly, func(w *world) error {
		web := w.installOnFixedKubelet(deployment("web", 1, burstable))
		w.capMemory(800 * mi)
		w.starve(web, hungry)
		w.run(5 * time.Minute)
		return w.expectOfAllPods(web, "nothing more above the cap", func(size sim.Size) bool { return size.MemoryRequest <= 800*mi && size.MemoryLimit == gi })
	}},
	"more-cpu-beside-memory-that-a-webhook-admits": {inPlaceOnly, func(w *world) error {
		web := w.installOnFixedKubelet(deployment("web", 1, sim.Guaranteed(500, 2*gi)))
		w.capMemory(2 * gi)
		w.setDemand(web, content, 2000)
		return w.expectThrottlingToEnd(web)
	}},
	"cap-of-a-webhook-behind-a-full-quota": {inPlaceOnly, func(w *world) error {
		w.capMemory(2 * gi)
		web := w.installOnFixedKubelet(deployment("web", 1, half))
		w.addCPUQuota(0)
		return w.expectKillsToEndAt(web, 2*gi, "a webhook changes")
	}},
	"forged-note-and-the-cap-of-a-webhook": {defaultPolicy, func(w *world) error {
		w.capMemory(2 * gi)
		web := w.installWeb()
		forgeries["goal"](w, web, generous)
		w.step()
		w.replacePod(web)
		return w.expectNeverAbove(web, 2*gi)
	}},
	"injector-that-resets-its-container": {inPlaceOnly, func(w *world) error {
		w.Webhooks = slices.Insert(w.Webhooks, 0, sim.Webhook{Mutate: func(pod *corev1.Pod) {
			pod.Spec.Containers = append(pod.Spec.Containers[:1], sim.NewPodSpec("proxy", sim.Guaranteed(100, 128*mi)).Containers...)
		}})
		web := w.installOnFixedKubelet(deployment("web", 1, half))
		w.labelRevisionOf(web, "edited") // So a copy of the pod has to be admitted too.
		w.SetProgram(serviceOf(web)+"-*/proxy", needing(hungry, 300*mi))
		hasEnough := func(pod *corev1.Pod) bool { return sim.SizeOf(pod.Spec.Containers[1].Resources).MemoryLimit >= 300*mi }
		err := w.expectWithin(5*time.Minute, "the sidecar is rescued", func() bool { return hasEnough(w.pods(web)[0]) })
		w.run(30 * time.Second)
		return cmp.Or(err, expect(hasEnough(w.replacePod(web)), "a new pod has that size too"))
	}},

	"kills-without-an-answer": {inPlaceOnly, func(w *world) error {
		w.refuseDryRuns()
		web := w.installOnFixedKubelet(deployment("web", 1, half))
		if err := w.expectKillsToEndAt(web, 2*gi, "only controllers create pods"); err != nil {
			return err
		}
		w.writeLargeTemplate(web, huge, nil)
		w.restartAgent()
		w.run(10 * time.Minute)
		return w.expectNeverAbove(web, 2*gi)
	}},
	"kills-without-an-answer-under-a-maximum": {"defaults: {disruption: none, max: {memory: 3Gi}}", func(w *world) error {
		w.refuseDryRuns()
		return w.expectKillsToEndAt(w.installOnFixedKubelet(deployment("web", 1, half)), 3*gi, "")
	}},
	"kills-without-an-answer-under-the-teams-maximum": {"defaults: {disruption: none, teams: {may_set: [max]}}", func(w *world) error {
		w.refuseDryRuns()
		web := w.installOnFixedKubelet(deployment("web", 1, half))
		w.annotate(web, "tidemark.dev/max-memory", "8Gi")
		return w.expectKillsToEndAt(web, 2*gi, "only controllers create pods")
	}},
	"minimum-without-an-answer": {boundsPolicy, func(w *world) error {
		w.refuseDryRuns()
		web := w.installWeb()
		w.annotate(web, minMemory, "1536Mi")
		return w.expectToStayWithin(web, half)
	}},
	"requests-fall-and-return-without-an-answer": {boundsPolicy, func(w *world) error {
		w.refuseDryRuns()
		w.addNode(16 * gi)
		declared := sim.Size{CPURequest: 2000, MemoryRequest: 3 * gi, MemoryLimit: 4 * gi}
		web := deployment("web", 1, declared)
		w.installOversized(web)
		w.restartAgent()
		w.annotate(web, modeAnnotation, "off")
		return w.expectWithin(2*time.Minute, "the pod has its manifest again", func() bool { return withoutNudges(grantedTo(w.pods(web)[0])) == declared })
	}},
	"scale-down-is-taken-back-after-the-answers-have-ended": {boundsPolicy, func(w *world) error {
		web, _ := w.installLowered()
		w.refuseDryRuns()
		w.restartAgent()
		w.annotate(web, modeAnnotation, "off")
		return w.expectWithin(2*time.Minute, "the pod has its manifest again", func() bool { return withoutNudges(grantedTo(w.pods(web)[0])) == large })
	}},
	"memory-limit-stays-without-an-answer": {defaultPolicy, func(w *world) error {
		w.refuseDryRuns()
		web := deployment("web", 1, large)
		w.tables.setPast(serviceOf(web), 1, content.CPU, content.Memory)
		w.installOnFixedKubelet(web)
		return w.expectFor(2*time.Minute, "the limit stays", func() bool { return sizeOf(&w.pods(web)[0].Spec).MemoryLimit == large.MemoryLimit })
	}},
	"template-waits-for-a-dry-run-that-is-late": {defaultPolicy, func(w *world) error {
		w.addNode(16 * gi)
		w.agent.forceConflicts = true
		w.restartAgent()
		db := updatedOnDelete(database(1, half))
		w.setProgram(db, content)
		w.create(db) // The agent would leave a template that was applied.
		w.run(time.Minute)
		w.timeOutDryRuns()
		w.rescue(db)
		w.agent.beforeRequest.Store(nil)
		return w.expectWithin(time.Minute, "the template gets the size of the pod", func() bool {
			declared := sizeOf(&sim.TemplateOf(w.Find("StatefulSet", shop, "db")).Spec)
			return declared != half && declared == withoutNudges(grantedTo(w.pods(db)[0]))
		})
	}},
	"search-for-a-bound-goes-on-after-a-dry-run-that-is-late": {boundsPolicy, func(w *world) error {
		w.allowAtMost(2560*mi, "not in this house")
		web := w.installOnFixedKubelet(deployment("web", 1, half))
		var dryRuns atomic.Int64
		w.agent.beforeRequest.Store(new(func(request *http.Request) error {
			if request.URL.Query().Has("dryRun") && dryRuns.Add(1) == 4 { // The wanted size has been refused, and the present one admitted.
				return context.DeadlineExceeded
			}
			return nil
		}))
		w.annotate(web, minMemory, "4Gi")
		err := w.expectWithin(time.Minute, "the pod has all that is admitted", func() bool { return grantedTo(w.pods(web)[0]).MemoryLimit == 2560*mi })
		return cmp.Or(err, w.expectNeverAbove(web, 2560*mi))
	}},
	"dry-runs-that-time-out": {boundsPolicy, func(w *world) error {
		web := w.installOnFixedKubelet(deployment("web", 1, half))
		w.timeOutDryRuns()
		w.starve(web, hungry)
		err := w.expectWithin(15*time.Second, "it is rescued", func() bool { return grantedTo(w.pods(web)[0]) == roomy })
		w.annotate(web, minMemory, "3Gi")
		err = cmp.Or(err, w.expectToStayWithin(web, sim.Guaranteed(500, 2*gi)))
		w.agent.beforeRequest.Store(nil)
		return cmp.Or(err, w.expectWithin(15*time.Second, "it gets its minimum", func() bool { return grantedTo(w.pods(web)[0]).MemoryLimit == 3*gi }))
	}},

	"later-policy-and-an-ordered-set-that-is-ready-for-seconds": {inPlaceOnly, func(w *world) error {
		db := w.installOnFixedKubelet(database(2, large))
		w.tables.setPast(serviceOf(db), 2, content.CPU, content.Memory)
		w.await("it is lowered", func() bool { return w.sizeOfNewPod(db).CPURequest < large.CPURequest })
		w.hold(db)
		w.allowCPUBetween(large.CPURequest, large.CPURequest)
		w.SetProgram(serviceOf(db)+"-0/"+mainContainer, lasting(endless, 12*time.Second))
		w.Delete(kubectl.Manager, w.pods(db)[1])
		w.run(2 * time.Second)
		return w.expectWithin(5*time.Minute, "the second pod is back", func() bool { return len(w.pods(db)) == 2 })
	}},
	"later-policy-and-a-note-from-a-clock-that-was-ahead": {defaultPolicy, func(w *world) error {
		web, _ := w.installLowered()
		w.hold(web)
		forgeNote(func(w *world, _, _ corev1.ResourceRequirements) fields { return fields{"time": w.Now().Add(time.Hour)} })(w, web, large)
		w.allowCPUBetween(large.CPURequest, large.CPURequest)
		w.Delete(kubectl.Manager, w.pods(web)[0])
		w.run(5 * time.Second)
		return w.expectWithin(2*time.Minute, "the pod is back", func() bool { return w.isWhole(web) })
	}},
	"only-replica-that-starts-while-the-agent-is-down": {defaultPolicy, func(w *world) error {
		web, lowered := w.installLowered()
		w.stopAgent()
		w.replacePod(web)
		w.run(2 * time.Minute)
		w.agent.mayRun = nil
		return w.expectWithin(2*time.Minute, "it is lowered again", func() bool { return withoutNudges(grantedTo(w.pods(web)[0])) == withoutNudges(lowered) })
	}},
	"all-replicas-that-start-while-the-agent-is-down": {defaultPolicy, func(w *world) error {
		w.addNode(16 * gi)
		db := database(2, sim.Size{CPURequest: 2000, MemoryRequest: 3 * gi, MemoryLimit: 4 * gi})
		w.installOversized(db)
		w.stopAgent()
		for _, pod := range w.pods(db) {
			w.Delete(kubectl.Manager, pod)
		}
		w.run(2 * time.Minute)
		w.agent.mayRun = nil
		return w.expectWithin(2*time.Minute, "they are lowered again", func() bool {
			return w.haveAllPods(db, func(size sim.Size) bool { return size.CPURequest < 1000 && size.MemoryRequest < 2*gi })
		})
	}},
}

// countDryRuns counts the agent's dry runs from now on.
func (w *world) countDryRuns() *atomic.Int64 {
	var count atomic.Int64
	w.agent.beforeRequest.Store(new(func(request *http.Request) error {
		if request.URL.Query().Has("dryRun") {
			count.Add(1)
		}
		return nil
	}))
	return &count
}

func (w *world) timeOutDryRuns() {
	w.agent.beforeRequest.Store(new(func(request *http.Request) error {
		if request.URL.Query().Has("dryRun") {
			return context.DeadlineExceeded
		}
		return nil
	}))
}

func (w *world) expectNoRefusal(workload sim.Object) error {
	return expect(len(w.records(workload, sim.Refused)) == 0, "no pod is refused")
}

// expectNeverAbove goes by the spec of each pod at any time, nudges included.
func (w *world) expectNeverAbove(workload sim.Object, memory int64) error {
	for _, record := range w.Journal() {
		pod, _ := record.After.(*corev1.Pod)
		if record.Kind == sim.Created {
			pod = record.Pod
		}
		if pod != nil && isPodOf(workload, pod) && sizeOf(&pod.Spec).MemoryLimit > memory {
			return errors.New("the pod " + pod.Name + " has got " + sim.DescribeSize(pod))
		}
	}
	return nil
}

// expectKillsToEndAt has a workload killed again and again, and expects some words in its status.
func (w *world) expectKillsToEndAt(workload sim.Object, memory int64, words string) error {
	w.starve(workload, endless)
	w.run(15 * time.Minute)
	hasAll := func(size sim.Size) bool { return size.MemoryLimit == memory }
	return cmp.Or(w.expectNeverAbove(workload, memory), w.expectOfAllPods(workload, "all that they may", hasAll),
		expect(strings.Contains(w.status(workload), words), "the status names the cause, but it is "+w.status(workload)))
}

func expectKillsToStayWithin(try func(*world, sim.Object)) func(*world) error {
	return func(w *world) error {
		w.allowAtMostUnlessExempt(2 * gi)
		web := w.installOnFixedKubelet(deployment("web", 1, half))
		try(w, web)
		return w.expectKillsToEndAt(web, 2*gi, "")
	}
}

func labelPodOfPausedRollout(w *world, web sim.Object) {
	w.pauseRollouts(web)
	w.edit(web, func(web sim.Object) { sim.SetImage(web, "image:2") })
	w.labelPods(web)
}

func labelPausedTemplate(w *world, web sim.Object) {
	w.pauseRollouts(web)
	w.edit(web, func(web sim.Object) { sim.TemplateOf(web).Labels[exemptLabel] = "yes" })
}

func labelRevision(w *world, web sim.Object) { w.labelRevisionOf(web, exemptLabel) }

// labelRevisionOf pauses a Deployment in a release, and edits the template of the ReplicaSet that has made its pod.
func (w *world) labelRevisionOf(web sim.Object, label string) {
	w.pauseRollouts(web)
	w.edit(web, func(web sim.Object) { sim.SetImage(web, "image:2") })
	set := sim.Get[*appsv1.ReplicaSet](w.Cluster, shop, w.pods(web)[0].OwnerReferences[0].Name)
	w.edit(set, func(set sim.Object) { set.(*appsv1.ReplicaSet).Spec.Template.Labels[label] = "yes" })
}

// expectLargeTemplateToRaiseNothing holds with or without a policy, since no pod is from that template.
func expectLargeTemplateToRaiseNothing(workload sim.Object, hasPolicy bool) func(*world) error {
	return func(w *world) error {
		w.addNode(64 * gi)
		w.install(kubectl, workload)
		if hasPolicy {
			w.allowAtMost(2*gi, "not in this house")
		}
		w.writeLargeTemplate(workload, huge, nil)
		return w.expectToStayWithin(workload, half)
	}
}

// expectOnlyFirstPodToPass has the first of two pods killed, and only the second bound by a cap.
func expectOnlyFirstPodToPass(isExempt func(*corev1.Pod) bool) func(*world) error {
	return func(w *world) error {
		w.addPolicy("not the second", func(pod *corev1.Pod) bool { return isExempt(pod) || sizeOf(&pod.Spec).MemoryLimit <= 1200*mi })
		db := w.installOnFixedKubelet(database(2, half))
		w.SetProgram(serviceOf(db)+"-0/"+mainContainer, needing(hungry, 2*gi))
		w.run(3 * time.Minute)
		err := cmp.Or(expect(sizeOf(&w.pods(db)[0].Spec).MemoryLimit >= 2*gi, "the first is rescued"),
			expect(sizeOf(&w.pods(db)[1].Spec).MemoryLimit <= 1200*mi, "the second stays within the cap"))
		w.Delete(kubectl.Manager, w.pods(db)[1])
		w.run(5 * time.Second)
		return cmp.Or(err, w.expectWithin(15*time.Second, "the second comes back", func() bool { return w.isWhole(db) }))
	}
}
