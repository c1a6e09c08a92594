package simulation

import (
	"cmp"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

// goalScenarios are about what sets a goal, and what only cuts the size that a pod gets.
var goalScenarios = map[string]scenario{
	"new-pod-after-the-note-of-a-scale-down-is-removed": {defaultPolicy, func(w *world) error {
		w.addNode(16 * gi)
		web := deployment("web", 2, large)
		w.installOversized(web)
		w.removeNote(web)
		w.replacePod(web)
		w.run(3 * time.Minute)
		return expect(grantedTo(w.pods(web)[0]) == grantedTo(w.pods(web)[1]), "both replicas have one size")
	}},
	"killed-below-its-goal-after-a-resize-by-hand": {inPlaceOnly, func(w *world) error {
		web := w.installOnFixedKubelet(deployment("web", 2, half))
		w.rescue(web)
		w.setProgram(web, content)
		w.Narrate("a person lowers one pod")
		require.NoError(w.t, w.Resize(kubectl, w.pods(web)[0], mainContainer, half.Resources()))
		w.run(time.Minute)
		w.starve(web, hungry)
		return w.expectWellSoon(web)
	}},
	"killed-below-its-goal-after-a-start-without-the-webhook": {inPlaceOnly, func(w *world) error {
		db := w.installOnFixedKubelet(database(2, half))
		w.rescue(db)
		w.stopAgent()
		w.replacePod(db)
		w.run(10 * time.Second)
		w.agent.mayRun = nil
		return w.expectWellSoon(db)
	}},

	"edit-of-memory-leaves-the-lowered-cpu": {defaultPolicy, func(w *world) error {
		web, lowered := w.installLowered()
		w.commitSize(web, sim.Guaranteed(large.CPURequest, 3*gi))
		w.run(3 * time.Minute)
		return expectSize(w.pods(web)[0], sim.Guaranteed(lowered.CPURequest, 3*gi))
	}},
	"edit-of-memory-reaches-the-new-revision": {defaultPolicy, func(w *world) error {
		web := w.installOnFixedKubelet(deployment("web", 1, half))
		w.rescue(web)
		edited := sim.Guaranteed(500, 1152*mi)
		w.setProgram(web, content)
		w.commitSize(web, edited)
		w.run(10 * time.Second)
		created := w.records(web, sim.Created)
		err := expectSize(created[len(created)-1].Pod, edited)
		w.starve(web, needing(hungry, 1200*mi))
		return cmp.Or(err, w.expectWellSoon(web), expect(w.sizeOfNewPod(web).MemoryLimit >= 1200*mi, "a new pod has enough memory"))
	}},

	"note-removed-after-a-rescue": {defaultPolicy, func(w *world) error {
		web := w.installOnFixedKubelet(deployment("web", 2, half))
		w.rescue(web)
		w.removeNote(web)
		w.restartAgent()
		w.run(30 * time.Second)
		return expectSize(w.replacePod(web), roomy)
	}},
	"note-that-an-operator-always-removes": {defaultPolicy, func(w *world) error {
		db := w.installOnFixedKubelet(database(1, half))
		w.alwaysRemoveNote(db)
		w.starve(db, hungry)
		if err := w.expectFewWrites(2 * time.Minute); err != nil {
			return err
		}
		w.run(3 * time.Minute)
		if err := cmp.Or(w.expectFewWrites(10*time.Minute), expect(w.status(db) != "", "the status names the workload")); err != nil {
			return err
		}
		w.replacePod(db)
		return w.expectWellSoon(db)
	}},
	"note-that-fails-until-the-first-pod-is-raised": {defaultPolicy, func(w *world) error {
		db := w.installOnFixedKubelet(database(3, half))
		refuseNote := func(request *http.Request) error {
			if request.Method == http.MethodPatch && strings.Contains(request.URL.Path, "/statefulsets/") {
				return errors.New("the API server cannot be reached")
			}
			return nil
		}
		w.agent.beforeRequest.Store(&refuseNote)
		w.starve(db, hungry)
		w.run(5 * time.Second)
		w.agent.beforeRequest.Store(nil)
		w.restartAgent()
		return cmp.Or(w.expectWellSoon(db), expectRescued(w, db))
	}},

	"hold-before-a-kill": {defaultPolicy, func(w *world) error {
		web := w.installOnFixedKubelet(deployment("web", 1, half))
		w.hold(web)
		w.run(5 * time.Second)
		w.starve(web, hungry)
		return w.expectFor(2*time.Minute, "nothing begins", func() bool { return sizeOf(&w.pods(web)[0].Spec) == half })
	}},
	"hold-of-a-size-that-no-pod-has-had": {inPlaceOnly, func(w *world) error {
		db := database(1, half)
		w.installOnFullNode(db)
		w.starve(db, hungry)
		w.await("new pods get more", func() bool { return w.sizeOfNewPod(db) == roomy })
		w.hold(db)
		return w.expectWithin(time.Minute, "the size is withdrawn", func() bool { return w.sizeOfNewPod(db) == half })
	}},
	"hold-of-a-pod-that-is-killed-below-a-size-that-ran": {inPlaceOnly, func(w *world) error {
		db := w.installOnFixedKubelet(database(2, half))
		w.rescue(db)
		w.hold(db)
		w.stopAgent()
		w.replacePod(db)
		w.agent.mayRun = nil
		return w.expectWellSoon(db)
	}},
	"hold-of-a-scale-down-soon-after-a-kill": {boundsPolicy, func(w *world) error {
		return w.expectOldKillToRaiseNothing(w.hold)
	}},
	"wrong-annotation-in-a-scale-down-soon-after-a-kill": {boundsPolicy, func(w *world) error {
		return w.expectOldKillToRaiseNothing(func(web sim.Object) { w.annotate(web, minMemory, "plenty") })
	}},

	"scale-down-that-needs-a-restart": {inPlaceOnly, func(w *world) error {
		web := deployment("web", 2, large)
		web.Spec.Template.Spec.Containers[0].ResizePolicy = []corev1.ContainerResizePolicy{
			{ResourceName: corev1.ResourceMemory, RestartPolicy: corev1.RestartContainer},
		}
		w.tables.setPast(serviceOf(web), 2, content.CPU, content.Memory)
		w.agent.mayRun = func() bool { return false } // Pods that are not ready yet would get their CPU at once, and so start a cool-down.
		w.installOnFixedKubelet(web)
		w.agent.mayRun = nil
		w.run(2 * time.Minute)
		err := expect(len(w.records(web, sim.Restarted)) == 0 && !w.wasEvictedByAgent(web), "no pod is restarted")
		sim.SetImage(web, "image:2")
		require.NoError(w.t, w.commit(kubectl, web))
		w.run(time.Minute)
		return cmp.Or(err, w.expectOfAllPods(web, "less memory after the release", func(size sim.Size) bool { return size.MemoryRequest < 2*gi }))
	}},

	"claim-on-a-node-with-two-loans": {defaultPolicy, func(w *world) error {
		node := w.NewNode("small", 4000, 8*gi)
		w.create(node)
		borrowers := w.installBorrowers()
		free, _ := w.Free(node)
		return w.expectLoansToReturn(borrowers, w.addClaim(node, free+200))
	}},
	"claim-under-a-quota-with-two-loans": {defaultPolicy, func(w *world) error {
		w.addNode(16 * gi)
		w.addCPUQuota(4000)
		borrowers := w.installBorrowers()
		free, _ := w.FreeQuota(shop)
		claim := unsized(deployment("claim", 1, sim.Size{CPURequest: free + 200}))
		w.create(claim)
		return w.expectLoansToReturn(borrowers, claim)
	}},

	"raise-under-a-quota-leaves-room-for-a-rollout": {boundsPolicy, func(w *world) error {
		web := w.installOnFixedKubelet(deployment("web", 2, half))
		w.addMemoryQuota(1200 * mi)
		w.annotate(web, minMemory, "1536Mi")
		w.run(2 * time.Minute)
		sim.SetImage(web, "image:2")
		require.NoError(w.t, w.commit(kubectl, web))
		return cmp.Or(w.expectWithin(5*time.Minute, "the rollout finishes", func() bool { return w.isRolledOut(web) }), w.expectNoPodToShrink())
	}},
	"raise-under-a-quota-leaves-room-for-a-missing-replica": {boundsPolicy, func(w *world) error {
		db := w.installOnFixedKubelet(database(3, half))
		w.addMemoryQuota(100 * mi)
		w.allowAtMost(0, "no new pods")
		w.Delete(kubectl.Manager, w.pods(db)[2])
		w.run(5 * time.Second)
		w.annotate(db, minMemory, "1536Mi")
		w.run(time.Minute)
		w.AdmissionPolicies = nil
		return cmp.Or(w.expectWithin(5*time.Minute, "all replicas serve", func() bool { return w.isWhole(db) }), w.expectNoPodToShrink())
	}},

	"down-on-a-full-node-under-live":      {"defaults: {rule: live}", (*world).expectDeadReplicaToMove},
	"down-on-a-full-node-under-burstable": {"defaults: {rule: burstable}", (*world).expectDeadReplicaToMove},
	"down-on-a-full-node-after-evictions-have-failed": {defaultPolicy, func(w *world) error {
		w.Kubelet.HasCgroupFix = true
		db := database(2, half)
		db.Spec.PodManagementPolicy = appsv1.ParallelPodManagement
		node := w.addNode(4 * gi)
		w.install(kubectl, db)
		w.fill(node, 0)
		w.addNode(16 * gi)
		refuseEvictions := func(request *http.Request) error {
			if strings.HasSuffix(request.URL.Path, "/eviction") {
				return errors.New("the API server cannot be reached")
			}
			return nil
		}
		w.agent.beforeRequest.Store(&refuseEvictions)
		w.starve(db, hungry)
		w.run(time.Minute)
		w.agent.beforeRequest.Store(nil)
		return w.expectWithin(5*time.Minute, "both replicas serve again", func() bool { return w.isWell(db) })
	}},
}

// installOnFixedKubelet installs a workload on a node with much room, where each resize takes effect.
func (w *world) installOnFixedKubelet(workload sim.Object) sim.Object {
	w.Kubelet.HasCgroupFix = true
	w.installWithRoom(workload)
	return workload
}

// installLowered returns a large Deployment of one replica, and the size to which that has been lowered.
func (w *world) installLowered() (sim.Object, sim.Size) {
	w.addNode(16 * gi)
	web := deployment("web", 1, large)
	w.installOversized(web)
	return web, sizeOf(&w.pods(web)[0].Spec)
}

func (w *world) commitSize(workload sim.Object, size sim.Size) {
	sim.SetResources(workload, size.Resources())
	require.NoError(w.t, w.commit(kubectl, workload))
}

func (w *world) expectWellSoon(workload sim.Object) error {
	w.run(5 * time.Second)
	return w.expectWithin(time.Minute, "it serves with enough memory", func() bool { return w.isWell(workload) })
}

func (w *world) expectOfAllPods(workload sim.Object, what string, isRight func(sim.Size) bool) error {
	return expect(w.haveAllPods(workload, isRight), "all pods have "+what)
}

func (w *world) haveAllPods(workload sim.Object, isRight func(sim.Size) bool) bool {
	return !slices.ContainsFunc(w.pods(workload), func(pod *corev1.Pod) bool { return !isRight(grantedTo(pod)) })
}

// expectOldKillToRaiseNothing interrupts a scale-down to a size that is still well above the limit of a recent kill.
func (w *world) expectOldKillToRaiseNothing(interrupt func(sim.Object)) error {
	web := w.installOnFixedKubelet(deployment("web", 3, half))
	w.rescue(web)
	w.annotate(web, minMemory, "4Gi")
	w.await("it has its minimum", func() bool { return w.recommendation(web).GetCurrent().GetMemoryBytes() == 4*gi })
	w.run(time.Minute)
	w.annotate(web, minMemory, "")
	isLowered := func(pod *corev1.Pod) bool { return sizeOf(&pod.Spec).MemoryLimit < 4*gi }
	w.await("a pod is lowered", func() bool { return slices.ContainsFunc(w.pods(web), isLowered) })
	interrupt(web)
	since := w.Now()
	w.run(3 * time.Minute)
	blamesKill := slices.ContainsFunc(sim.List[*corev1.Event](w.Cluster, shop), func(event *corev1.Event) bool {
		isRaise := strings.HasPrefix(event.Message, "Raised") && !event.CreationTimestamp.Time.Before(since)
		return isRaise && strings.Contains(event.Message, "OOM-killed")
	})
	return expect(!blamesKill, "no pod is raised in the name of a kill at a lower limit")
}

// installBorrowers returns two workloads that both have lent CPU.
func (w *world) installBorrowers() []sim.Object {
	borrowers := []sim.Object{deployment("web", 1, half), deployment("cache", 1, half)}
	w.install(kubectl, borrowers...)
	for _, workload := range borrowers {
		w.setDemand(workload, content, 900)
	}
	for _, workload := range borrowers {
		w.await(workload.GetName()+" has lent CPU", func() bool { return grantedTo(w.pods(workload)[0]).CPULimit >= 900 })
	}
	w.run(time.Minute)
	return borrowers
}

// expectLoansToReturn takes a claim for which a part of one loan would be enough.
func (w *world) expectLoansToReturn(borrowers []sim.Object, claim sim.Object) error {
	haveReturned := func() bool {
		return !slices.ContainsFunc(borrowers, func(workload sim.Object) bool { return grantedTo(w.pods(workload)[0]) != half })
	}
	if err := w.expectWithin(time.Minute, "all loans return", haveReturned); err != nil {
		return err
	}
	err := w.expectFor(20*time.Second, "the loans rest", haveReturned)
	return cmp.Or(err, w.expectWithin(2*time.Minute, "the claim has its room", func() bool { return w.isWhole(claim) }))
}

func (w *world) expectNoPodToShrink() error {
	hasShrunk := slices.ContainsFunc(w.Journal(), func(record sim.Record) bool {
		pod, ok := record.After.(*corev1.Pod)
		return ok && sizeOf(&pod.Spec).MemoryRequest < sizeOf(&record.Before.(*corev1.Pod).Spec).MemoryRequest
	})
	return expect(!hasShrunk, "no pod has had to shrink")
}

func (w *world) expectDeadReplicaToMove() error {
	db := database(1, half)
	w.installOnFullNode(db)
	w.addNode(16 * gi)
	w.starve(db, hungry)
	return w.expectWithin(3*time.Minute, "it serves on the other node", func() bool { return w.wasEvictedByAgent(db) && w.isWell(db) })
}
