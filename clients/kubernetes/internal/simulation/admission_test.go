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
)

// admissionScenarios are about others who have a say in a new pod.
var admissionScenarios = map[string]scenario{
	"policy-wording": {defaultPolicy, func(w *world) error { return w.expectReplicaBehindPolicy("the house rule allows 1200Mi at most") }},
	"replaced-before-a-scale-down-has-reached-the-note": {defaultPolicy, func(w *world) error {
		w.addNode(16 * gi)
		db := database(2, half)
		db.Spec.Template.Spec.Affinity = sim.OnePerNode("db")
		db.Spec.PodManagementPolicy = appsv1.ParallelPodManagement
		w.tables.setPast(serviceOf(db), 2, content.CPU, 900*mi)
		w.setProgram(db, content)
		w.create(db)
		w.run(3 * time.Minute)
		w.Delete(kubectl.Manager, w.pods(db)[0])
		w.run(time.Minute)
		w.addNode(16 * gi)
		return w.expectAll(db, "less CPU", func(size sim.Size) bool { return size.CPURequest < half.CPURequest })
	}},
	"policy-that-names-memory": {defaultPolicy, func(w *world) error {
		return w.expectReplicaBehindPolicy("the house rule allows 1200Mi of memory at most")
	}},

	"policy-about-something-else": {defaultPolicy, func(w *world) error {
		db := database(2, half)
		w.installWithRoom(db)
		w.rescue(db)
		w.allowAtMost(0, "images must be signed")
		w.Delete(kubectl.Manager, w.pods(db)[1])
		w.run(time.Minute)
		if !strings.Contains(w.status(db), "images must be signed") || w.isReportedApplied(db) {
			return fmt.Errorf("expected the refusal in the status and the report, but the status is %q", w.status(db))
		}
		w.restartAgent()
		w.AdmissionPolicies = nil
		return w.expectWithin(3*time.Minute, "the pod comes back with its size, and nothing is named any more", func() bool {
			return w.isWell(db) && w.pods(db)[1].Generation == 1 && w.status(db) == ""
		})
	}},
	"policy-and-an-operator-that-scales-out": {defaultPolicy, func(w *world) error {
		w.addNode(16 * gi)
		pg := sim.NewPostgres(shop, "pg", 1, half)
		w.install(kubectl, pg)
		w.rescue(pg)
		w.allowAtMost(1200*mi, "not in this house")
		w.run(15 * time.Minute)
		w.edit(pg, func(pg sim.Object) { sim.SetReplicas(pg, 2) })
		return w.expectWithin(time.Minute, "it has a second pod", func() bool { return len(w.pods(pg)) == 2 })
	}},
	"policy-and-an-operator": {defaultPolicy, func(w *world) error {
		w.addNode(16 * gi)
		pg := sim.NewPostgres(shop, "pg", 1, half)
		w.install(helm, pg)
		w.allowAtMost(1200*mi, "the house rule allows 1200Mi of memory at most")
		return w.expectRescuedPodToBeReplaced(pg)
	}},
	"policy-and-a-request-that-is-cut": {defaultPolicy, func(w *world) error {
		db := database(1, burstable)
		node := w.addNode(4 * gi)
		w.install(kubectl, db)
		w.fill(node, 300*mi)
		w.rescue(db)
		w.await("the request is cut to what the node has", func() bool { return grantedTo(w.pods(db)[0]).MemoryRequest > gi })
		w.allowAtMost(1200*mi, "the house rule allows 1200Mi of memory at most")
		w.addNode(8 * gi)
		sim.SetReplicas(db, 2)
		require.NoError(w.t, w.commit(kubectl, db))
		return w.expectWithin(2*time.Minute, "the second replica is admitted", func() bool { return len(w.pods(db)) == 2 })
	}},
	"limit-alone-under-a-quota": {inPlaceOnly, func(w *world) error {
		db := database(1, equalMemory)
		w.installWithRoom(db)
		w.create(sim.NewQuota(shop, "requests", sim.Size{MemoryRequest: gi}))
		w.run(10 * time.Second)
		w.starve(db, hungry)
		return w.expectWithin(2*time.Minute, "it serves with a higher limit", func() bool { return w.isWell(db) })
	}},
	"successor-of-a-limit-alone-under-a-quota": {inPlaceOnly, func(w *world) error {
		db := database(2, equalMemory)
		w.installWithRoom(db)
		w.create(sim.NewQuota(shop, "requests", sim.Size{MemoryRequest: 2*gi + 100*mi}))
		w.run(10 * time.Second)
		w.starve(db, hungry)
		w.run(time.Minute)
		return expect(w.sizeOfNewPod(db).MemoryLimit >= hungry.Memory, "a new pod gets the higher limit")
	}},
	"quota-kept-for-a-replica-on-a-full-node": {inPlaceOnly, func(w *world) error {
		db := database(2, half)
		db.Spec.Template.Spec.Affinity = sim.OnePerNode(db.Name)
		w.addNode(4 * gi)
		w.installOnFullNode(db)
		w.create(sim.NewQuota(shop, "requests", sim.Size{MemoryRequest: 2*gi + 200*mi}))
		w.run(10 * time.Second)
		w.starve(db, needing(hungry, 1200*mi))
		w.run(5 * time.Second)
		return w.expectWithin(2*time.Minute, "the replica whose node has room gets what the quota has", func() bool { return !w.lacksMemory(w.pods(db)[0]) })
	}},
	"policy-against-all-resizes": {defaultPolicy, func(w *world) error {
		db := w.starveBehindPolicyOfResizes(func(pod *corev1.Pod) bool { return pod.Spec.NodeName == "" })
		return w.expectWithin(time.Minute, "a new pod serves", func() bool { return w.isWell(db) })
	}},
	"policy-against-all-resizes-without-disruption": {inPlaceOnly, func(w *world) error {
		db := w.starveBehindPolicyOfResizes(func(pod *corev1.Pod) bool { return pod.Spec.NodeName == "" })
		return w.expectWithin(time.Minute, "the status quotes the policy", func() bool { return strings.Contains(w.status(db), "not in this house") })
	}},
	"policy-with-a-bound-for-resizes": {inPlaceOnly, func(w *world) error {
		db := w.starveBehindPolicyOfResizes(func(pod *corev1.Pod) bool { return sizeOf(&pod.Spec).MemoryLimit <= 1200*mi })
		return w.expectWithin(time.Minute, "it serves with a part of its raise", func() bool { return w.isWell(db) })
	}},
	"move-after-a-sidecar-is-injected": {defaultPolicy, expectToStayAfter(func(pod *corev1.Pod) {
		pod.Spec.Containers = append(pod.Spec.Containers, sim.NewPodSpec("proxy", half).Containers...)
	})},
	"move-after-a-selector-is-injected": {defaultPolicy, expectToStayAfter(func(pod *corev1.Pod) { pod.Spec.NodeSelector = map[string]string{"pool": "new"} })},
	"move-into-a-refusal": {defaultPolicy, func(w *world) error {
		w.allowAtMost(gi, "the house rule allows 1Gi of memory at most")
		db := database(1, half)
		w.installOnFullNode(db)
		w.addNode(8 * gi)
		return w.expectToStay(db, lasting(hungry, 55*time.Second))
	}},
	"move-with-the-part-that-is-admitted": {defaultPolicy, func(w *world) error {
		w.allowAtMost(1200*mi, "the house rule allows 1200Mi of memory at most")
		db := database(1, half)
		w.installOnFullNode(db)
		w.addNode(8 * gi)
		w.starve(db, lasting(hungry, 55*time.Second))
		err := w.expectWithin(5*time.Minute, "it serves on the other node", func() bool { return w.wasEvictedByAgent(db) && w.isWell(db) })
		return cmp.Or(err, w.expectNoRefusal(db))
	}},

	"stripped-limit": {defaultPolicy, func(w *world) error {
		w.stripCPULimits()
		return w.expectNextPodToBeLowered()
	}},
	"limit-that-is-not-stripped": {defaultPolicy, (*world).expectNextPodToBeLowered},
}

func (w *world) starveBehindPolicyOfResizes(allows func(*corev1.Pod) bool) sim.Object {
	db := database(1, half)
	w.installWithRoom(db)
	w.AdmissionPolicies = []sim.AdmissionPolicy{{Name: "house-rule", Message: "not in this house", Allows: allows, ChecksResizes: true}}
	w.starve(db, hungry)
	return db
}

// expectToStayAfter installs a webhook when the pod has already started.
func expectToStayAfter(mutate func(*corev1.Pod)) func(*world) error {
	return func(w *world) error {
		db := database(1, half)
		w.installOnFullNode(db)
		w.addNode(1500 * mi)
		w.Webhooks = append(w.Webhooks, sim.Webhook{Mutate: mutate})
		return w.expectToStay(db, lasting(hungry, 55*time.Second))
	}
}

// stripCPULimits adds a webhook that is called before the agent's.
func (w *world) stripCPULimits() {
	w.Narrate("a webhook removes the CPU limits of new pods")
	strip := func(pod *corev1.Pod) {
		for i := range pod.Spec.Containers {
			delete(pod.Spec.Containers[i].Resources.Limits, corev1.ResourceCPU)
		}
	}
	w.Webhooks = slices.Insert(w.Webhooks, 0, sim.Webhook{Mutate: strip})
}

func (w *world) expectReplicaBehindPolicy(message string) error {
	w.allowAtMost(1200*mi, message)
	return w.expectRescuedPodToBeReplaced(w.installWeb())
}

func (w *world) expectRescuedPodToBeReplaced(workload sim.Object) error {
	w.rescue(workload)
	w.Delete(kubectl.Manager, w.pods(workload)[0])
	return w.expectWithin(2*time.Minute, "the workload has a pod again", func() bool { return len(w.pods(workload)) > 0 })
}

func (w *world) expectNextPodToBeLowered() error {
	w.addNode(16 * gi)
	web := deployment("web", 1, sim.Guaranteed(2000, 4*gi))
	w.installOversized(web)
	lowered := sizeOf(&w.pods(web)[0].Spec)
	return expectSize(w.replacePod(web), lowered)
}

func expectSize(pod *corev1.Pod, want sim.Size) error {
	if has := sizeOf(&pod.Spec); has != want {
		return fmt.Errorf("expected the new pod %s to have %s, but it has %s", pod.Name, want, has)
	}
	return nil
}
