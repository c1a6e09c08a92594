package simulation

import (
	"cmp"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

// change is something that one agent begins, and another has to finish. A released agent has left a file of its name in testdata. So
// begin may follow a later agent, but the policy, the workload and the outcome have to stay.
type change struct {
	policy   string
	workload sim.Object
	// setUp gives the world what no object shows. It may be nil.
	setUp func(*world)
	// begin returns in the middle of the change.
	begin  func(*world, sim.Object)
	finish func(*world, sim.Object) error
	// replacesPods says that finishing it takes an eviction or a rollout.
	replacesPods bool
}

func (c change) configure(w *world) {
	if c.setUp != nil {
		c.setUp(w)
	}
}

var (
	large = sim.Guaranteed(2000, 4*gi)
	// equalMemory is Burstable, so its memory limit can rise without the request.
	equalMemory = sim.Size{CPURequest: 500, MemoryRequest: gi, MemoryLimit: gi}
)

var changes = map[string]change{
	// Rescues in place.
	"rescue-of-one-replica-in-three": {policy: defaultPolicy, workload: database(3, half), finish: expectRescued, begin: func(w *world, db sim.Object) {
		w.installWithRoom(db)
		w.starve(db, hungry)
		w.crashAfterNextWrite()
	}},
	"rescue-that-is-done": {policy: defaultPolicy, workload: deployment("web", 2, half), finish: expectRescued, begin: func(w *world, web sim.Object) {
		w.installWithRoom(web)
		w.rescue(web)
	}},
	"repair-of-a-resize": {
		policy: inPlaceOnly, workload: database(1, half),
		begin: func(w *world, db sim.Object) {
			w.installWithRoom(db)
			w.starve(db, diesAtOnce)
			w.await("it is killed after its resize", func() bool { return w.pods(db)[0].Generation > 1 && len(w.records(db, sim.Killed)) > 1 })
		},
		finish: func(w *world, db sim.Object) error {
			w.starve(db, hungry)
			return expectRescued(w, db)
		},
	},
	"init-container-that-follows": {policy: inPlaceOnly, workload: sim.NewPostgres(shop, "pg", 2, half), finish: expectRescued, begin: func(w *world, pg sim.Object) {
		w.installWithRoom(pg)
		w.rescue(pg)
		w.replacePod(pg)
		w.await("it serves", func() bool { return w.isWell(pg) })
	}},
	"template-with-on-delete": {
		policy: defaultPolicy, workload: withInitContainer(updatedOnDelete(database(2, half)), roomy),
		setUp: func(w *world) { w.agent.forceConflicts = true },
		begin: func(w *world, db sim.Object) {
			w.addNode(16 * gi)
			w.setProgram(db, content)
			w.create(db) // The agent would leave a template that was applied.
			w.run(time.Minute)
			w.rescue(db)
			w.awaitNote(db, "ownInit")
		},
		finish: func(w *world, db sim.Object) error {
			w.starve(db, needing(hungry, 1500*mi))
			err := w.expectAll(db, "1500Mi or more", func(size sim.Size) bool { return size.MemoryLimit >= 1500*mi })
			return cmp.Or(err, expect(w.sizesOfNewPod(db)["migrate"] == roomy, "the init container keeps its own size"))
		},
	},

	// A full node.
	"note-ahead-of-a-full-node": {policy: inPlaceOnly, workload: database(1, half), finish: expectRescuedOnceThereIsRoom, begin: func(w *world, db sim.Object) {
		w.installOnFullNode(db)
		w.starve(db, hungry)
		w.awaitNote(db, "ahead")
	}},
	"limit-without-its-request": {policy: defaultPolicy, workload: database(1, equalMemory), finish: expectRescuedOnceThereIsRoom, begin: func(w *world, db sim.Object) {
		w.installOnFullNode(db)
		w.starve(db, lasting(hungry, 30*time.Second))
		w.awaitNote(db, "limitAlone")
		w.await("it serves", func() bool { return w.isWell(db) })
	}},
	"raise-that-a-kubelet-has-deferred": {
		policy: "defaults: {disruption: none, min: {cpu: 1, memory: 1280Mi}}", workload: database(1, half),
		begin: func(w *world, db sim.Object) {
			w.addNode(16 * gi)
			w.Kubelet.Refuse = func(*corev1.Pod) string { return corev1.PodReasonDeferred }
			w.setProgram(db, content)
			w.create(db)
			w.awaitNote(db, "refusal")
		},
		finish: func(w *world, db sim.Object) error {
			return w.expectAll(db, "both minimums", func(size sim.Size) bool { return size == sim.Guaranteed(1000, 1280*mi) })
		},
	},
	"move-whose-successor-waits": {
		policy: defaultPolicy, workload: database(1, half), replacesPods: true,
		begin: func(w *world, db sim.Object) {
			w.installOnFullNode(db)
			w.starve(db, hungry)
			w.await("its successor is Pending", func() bool { return len(w.pods(db)) == 1 && !w.hasNodes(db) })
		},
		finish: func(w *world, db sim.Object) error {
			return w.expectWithin(3*time.Minute, "it has a node again", func() bool { return w.hasNodes(db) })
		},
	},
	"move-after-an-earlier-rescue": {
		policy: defaultPolicy, workload: database(1, half), replacesPods: true,
		begin: func(w *world, db sim.Object) {
			node := w.addNode(4 * gi)
			w.install(kubectl, db)
			w.rescue(db)
			w.fill(node, 0)
			w.starve(db, needing(hungry, 1500*mi))
			w.await("its successor is Pending", func() bool { return len(w.pods(db)) == 1 && !w.hasNodes(db) })
		},
		finish: func(w *world, db sim.Object) error {
			err := w.expectWithin(3*time.Minute, "it has a node again", func() bool { return w.hasNodes(db) })
			return cmp.Or(err, expect(grantedTo(w.pods(db)[0]).MemoryLimit > roomy.MemoryLimit-mi, "it has the last size that ran"))
		},
	},
	"move-that-found-no-node": {
		policy: defaultPolicy, workload: database(1, half), replacesPods: true,
		begin: func(w *world, db sim.Object) {
			w.installOnFullNode(db)
			w.starve(db, hungry)
			w.awaitNote(db, "noNodeSince")
			w.await("it is back", func() bool { return w.hasNodes(db) })
		},
		finish: func(w *world, db sim.Object) error {
			err := w.expectFor(2*time.Minute, "it keeps its node", func() bool { return w.hasNodes(db) })
			w.addNode(16 * gi)
			return cmp.Or(err, expectRescued(w, db))
		},
	},
	"size-that-a-policy-has-refused": {
		policy: defaultPolicy, workload: deployment("web", 1, half),
		setUp: func(w *world) { w.allowAtMost(1200*mi, "too much memory") },
		begin: func(w *world, web sim.Object) {
			w.installWithRoom(web)
			w.rescue(web)
			w.setProgram(web, content)
			w.Delete(kubectl.Manager, w.pods(web)[0])
			w.await("it is back", func() bool { return w.isWell(web) })
		},
		finish: func(w *world, web sim.Object) error {
			w.run(time.Minute)
			w.replacePod(web)
			return expect(len(w.records(web, sim.Refused)) == 0, "no pod is refused again")
		},
	},

	// A scale-down.
	"scale-down-of-one-replica-in-three": {policy: defaultPolicy, workload: deployment("web", 3, large), finish: expectScaleDownToEnd, begin: (*world).beginScaleDown},

	// Rollouts and replicas.
	"rollout-of-the-template": {
		policy: "defaults: {min: {memory: 1280Mi}}", workload: database(3, equalMemory), replacesPods: true,
		setUp: func(w *world) { w.Kubelet.HasSwap, w.agent.forceConflicts = true, true },
		begin: func(w *world, db sim.Object) {
			w.addNode(16 * gi)
			w.setProgram(db, content)
			w.create(db)
			w.awaitNote(db, "rollback")
			w.await("a pod is replaced", func() bool { return len(w.records(db, sim.Created)) > 3 })
		},
		finish: expectRescued,
	},
	"rollout-that-finds-no-node": {
		policy: "defaults: {min: {memory: 1280Mi}}", workload: database(2, equalMemory), replacesPods: true,
		setUp: func(w *world) {
			w.Kubelet.HasSwap, w.agent.forceConflicts = true, true
			w.Scheduler.Filter = func(pod *corev1.Pod, _ *corev1.Node) string {
				if sizeOf(&pod.Spec).MemoryRequest > gi {
					return "Insufficient memory"
				}
				return ""
			}
		},
		begin: func(w *world, db sim.Object) {
			w.addNode(16 * gi)
			w.setProgram(db, content)
			w.create(db)
			w.awaitNote(db, "rollback")
			w.await("a new pod is Pending", func() bool { return len(w.pods(db)) == 2 && !w.hasNodes(db) })
		},
		finish: func(w *world, db sim.Object) error {
			return w.expectWithin(5*time.Minute, "the template is restored, and all replicas serve", func() bool {
				return w.isWell(db) && sizeOf(&sim.TemplateOf(sim.Latest(w.Cluster, db)).Spec) == equalMemory
			})
		},
	},
	"field-of-an-operator": {
		policy: defaultPolicy, workload: sim.NewPostgres(shop, "pg", 2, half), replacesPods: true,
		begin: func(w *world, pg sim.Object) {
			w.installWithRoom(handingOver(pg, "resources"))
			w.rescue(pg)
			w.awaitNote(pg, "origin")
			w.run(time.Minute)
		},
		finish: func(w *world, pg sim.Object) error {
			err := w.commit(flux, pg) // Git still has the earlier size.
			w.step()
			return cmp.Or(err, expect(w.sizeOfNewPod(pg) == roomy, "a new pod keeps the rescue"),
				w.expectFor(2*time.Minute, "no pod is killed", func() bool { return len(w.records(pg, sim.Killed)) == 0 }))
		},
	},
	"rollout-by-an-operator": {policy: defaultPolicy, workload: sim.NewPostgres(shop, "pg", 3, half), replacesPods: true, finish: expectRescued, begin: func(w *world, pg sim.Object) {
		w.installWithRoom(handingOver(pg, "resources"))
		w.rescue(pg)
		w.await("a pod is replaced", func() bool { return len(w.records(pg, sim.Created)) > 3 })
	}},
	"more-replicas": {
		policy: "defaults: {min: {replicas: 3}, mode: {replicas: enforce}}", workload: deployment("web", 2, half),
		begin: func(w *world, web sim.Object) {
			w.addNode(16 * gi)
			w.setProgram(web, content)
			w.create(web)
			w.await("a third pod is created", func() bool { return len(w.pods(web)) == 3 })
		},
		finish: func(w *world, web sim.Object) error {
			return w.expectFor(2*time.Minute, "it keeps three pods", func() bool { return len(w.pods(web)) == 3 })
		},
	},

	// CPU that is lent.
	"surge-of-cpu": {
		policy: defaultPolicy, workload: deployment("web", 1, half),
		begin: func(w *world, web sim.Object) {
			w.installWithRoom(web)
			w.setDemand(web, content, 1500)
			w.await("it has the CPU", func() bool { return grantedTo(w.pods(web)[0]).CPULimit >= 1500 })
			w.awaitNote(web, "lentCPU")
		},
		finish: func(w *world, web sim.Object) error {
			w.setDemand(web, content, content.CPU)
			return expectItsOwnCPU(w, web)
		},
	},
	"surge-that-a-kubelet-has-refused": {
		policy: defaultPolicy, workload: deployment("web", 1, half), finish: expectNoResize,
		setUp: func(w *world) { w.Kubelet.PinsCPUs = true },
		begin: func(w *world, web sim.Object) {
			w.installWithRoom(web)
			w.setDemand(web, content, 1500)
			w.awaitNote(web, "temporaryFailure")
			w.run(10 * time.Second)
		},
	},
	"startup-boost": {policy: boostPolicy, workload: database(1, half), finish: expectItsOwnCPU, begin: func(w *world, db sim.Object) {
		w.installWithRoom(db)
		w.replacePod(db)
	}},
	"boost-that-a-kubelet-has-kept": {
		policy: boostPolicy, workload: database(1, half),
		setUp: func(w *world) { w.Kubelet.PinsCPUs = true },
		begin: func(w *world, db sim.Object) {
			w.installWithRoom(db)
			w.replacePod(db)
			w.awaitNote(db, "fixedCPU")
		},
		finish: func(w *world, db sim.Object) error {
			return expectSize(w.replacePod(db), half)
		},
	},
}

func (w *world) installWithRoom(workload sim.Object) {
	w.addNode(16 * gi)
	w.install(kubectl, workload)
}

func updatedOnDelete(set *appsv1.StatefulSet) *appsv1.StatefulSet {
	set.Spec.UpdateStrategy.Type = appsv1.OnDeleteStatefulSetStrategyType
	return set
}

func withInitContainer(set *appsv1.StatefulSet, size sim.Size) *appsv1.StatefulSet {
	set.Spec.Template.Spec.InitContainers = sim.NewPodSpec("migrate", size).Containers
	return set
}

// awaitNote waits until the note of a workload has a field.
func (w *world) awaitNote(workload sim.Object, field string) {
	container := sim.TemplateOf(workload).Spec.Containers[0].Name
	w.await("the note has "+field, func() bool {
		return strings.Contains(sim.Latest(w.Cluster, workload).GetAnnotations()[kube.NotePrefix+container], `"`+field+`":`)
	})
}

// beginScaleDown returns when the first pod has been lowered.
func (w *world) beginScaleDown(workload sim.Object) {
	w.addNode(16 * gi)
	w.tables.setPast(serviceOf(workload), sim.ReplicasOf(workload), content.CPU, content.Memory)
	w.setProgram(workload, content)
	w.create(workload)
	w.await("a pod is lowered", func() bool {
		return slices.ContainsFunc(w.pods(workload), func(pod *corev1.Pod) bool { return grantedTo(pod).MemoryLimit < large.MemoryLimit })
	})
}

// expectAll waits until a workload is well, and all of its pods and then a new one have a size that meets a condition.
func (w *world) expectAll(workload sim.Object, what string, isRight func(sim.Size) bool) error {
	return w.expectWithin(20*time.Minute, "all pods, and a new one, have "+what, func() bool {
		isWrong := func(pod *corev1.Pod) bool { return !isRight(grantedTo(pod)) }
		return w.isWell(workload) && !slices.ContainsFunc(w.pods(workload), isWrong) && isRight(w.sizeOfNewPod(workload))
	})
}

func expectRescued(w *world, workload sim.Object) error {
	return w.expectAll(workload, "1280Mi or more", func(size sim.Size) bool { return size.MemoryRequest > roomy.MemoryRequest-mi })
}

func expectRescuedOnceThereIsRoom(w *world, workload sim.Object) error {
	w.run(20 * time.Second)
	w.Delete(kubectl.Manager, sim.Get[*appsv1.Deployment](w.Cluster, elsewhere, neighbourOn(w.Nodes()[0])))
	return expectRescued(w, workload)
}

// expectScaleDownToEnd is expectLowered, unless a release has lowered all pods without noting that. Nothing tells that from a note which a
// person has removed, so it costs the saving of new pods.
func expectScaleDownToEnd(w *world, workload sim.Object) error {
	isLowered := func(size sim.Size) bool { return size.MemoryRequest < 2*gi }
	if _, isNoted := sim.Latest(w.Cluster, workload).GetAnnotations()[noteKey(workload)]; isNoted || !w.haveAllPods(workload, isLowered) {
		return expectLowered(w, workload)
	}
	return w.expectFor(5*time.Minute, "the pods stay lowered", func() bool { return w.haveAllPods(workload, isLowered) })
}

func expectLowered(w *world, workload sim.Object) error {
	return w.expectAll(workload, "less than 2Gi", func(size sim.Size) bool { return size.MemoryRequest < 2*gi })
}

func expectItsOwnCPU(w *world, workload sim.Object) error {
	return w.expectWithin(90*time.Minute, "the pod has the CPU of its manifest again", func() bool {
		return w.isWell(workload) && grantedTo(w.pods(workload)[0]) == half
	})
}

func expectNoResize(w *world, workload sim.Object) error {
	had := w.pods(workload)[0].Generation
	return w.expectFor(2*time.Minute, "the agent does not try again", func() bool { return w.pods(workload)[0].Generation == had })
}
