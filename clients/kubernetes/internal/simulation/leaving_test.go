package simulation

import (
	"cmp"
	"slices"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/tidemark-project/tidemark/internal/kube"
	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// leavingScenarios are about what running pods have when the agent no longer sizes them.
var leavingScenarios = map[string]scenario{
	"turned-off-after-a-scale-down": {teamPolicy, func(w *world) error { return w.expectManifestInPlace(w.turnOff) }},
	"opted-out-after-a-scale-down":  {teamPolicy, func(w *world) error { return w.expectManifestInPlace(w.optOut) }},
	"namespace-leaves-the-selector-after-a-scale-down": {defaultPolicy, func(w *world) error {
		w.agent.namespaces = labels.SelectorFromSet(labels.Set{"sized": "true"})
		w.labelNamespace("sized", "true")
		return w.expectManifestInPlace(func(sim.Object) { w.labelNamespace("sized", "false") })
	}},
	"turned-off-after-a-scale-down-on-a-node-with-swap": {teamPolicy, func(w *world) error {
		w.addNode(16 * gi)
		web := deployment("web", 1, sim.Size{CPURequest: 2000, MemoryRequest: 3 * gi, MemoryLimit: 4 * gi})
		w.installOversized(web)
		w.Kubelet.HasSwap = true
		w.turnOff(web)
		return w.expectWithin(2*time.Minute, "the pod has its CPU back", func() bool { return grantedTo(w.pods(web)[0]).CPURequest == 2000 })
	}},
	"turned-off-after-swap-has-refused-a-raise-of-both-resources": {teamPolicy, func(w *world) error {
		node := w.addNode(16 * gi)
		web := deployment("web", 1, sim.Size{CPURequest: 2000, MemoryRequest: 3 * gi, MemoryLimit: 4 * gi})
		w.installOversized(web)
		w.Kubelet.HasSwap = true
		w.Cordon(node)
		w.pin(web, &tidemarkv1.Size{CpuMillis: 2000, MemoryBytes: 3 * gi})
		w.run(2 * time.Minute)
		w.turnOff(web)
		return w.expectWithin(2*time.Minute, "the pod has its CPU back", func() bool { return grantedTo(w.pods(web)[0]).CPURequest == 2000 })
	}},

	"turned-off-with-lent-cpu": {teamPolicy, func(w *world) error { return w.expectLoanToEnd(w.turnOff) }},
	"opted-out-with-lent-cpu":  {teamPolicy, func(w *world) error { return w.expectLoanToEnd(w.optOut) }},
	"opted-out-with-lent-cpu-and-without-a-note": {teamPolicy, func(w *world) error {
		return w.expectLoanToEnd(func(web sim.Object) {
			w.removeNote(web)
			w.optOut(web)
		})
	}},
	"up-only-with-lent-cpu": {teamPolicy, func(w *world) error {
		web := w.installWithLoan()
		w.annotate(web, modeAnnotation, "up-only")
		w.setDemand(web, content, content.CPU)
		return expectItsOwnCPU(w, web)
	}},

	"turned-off-during-a-move":                         {teamPolicy, func(w *world) error { return w.expectMoveToEnd(w.turnOff) }},
	"opted-out-during-a-move":                          {teamPolicy, func(w *world) error { return w.expectMoveToEnd(w.optOut) }},
	"turned-off-with-a-pending-pod-whose-note-is-gone": {boundsPolicy, func(w *world) error { return w.expectPendingPodToLoseItsRaise(w.turnOff) }},
	"opted-out-with-a-pending-pod-whose-note-is-gone":  {boundsPolicy, func(w *world) error { return w.expectPendingPodToLoseItsRaise(w.optOut) }},
	"pending-pod-with-the-size-of-another-webhook": {teamPolicy, func(w *world) error {
		w.addNode(4 * gi)
		web := deployment("web", 1, half)
		w.install(kubectl, web)
		w.Webhooks = append(w.Webhooks, sim.Webhook{Mutate: func(pod *corev1.Pod) { pod.Spec.Containers[0].Resources = huge.Resources() }})
		w.edit(web, func(web sim.Object) { sim.SetReplicas(web, 2) })
		w.awaitPendingPod(web)
		w.turnOff(web)
		return w.expectFor(5*time.Minute, "no pod is resized", func() bool {
			return !slices.ContainsFunc(w.pods(web), func(pod *corev1.Pod) bool { return pod.Generation > 1 })
		})
	}},
}

func (w *world) turnOff(workload sim.Object) { w.annotate(workload, modeAnnotation, "off") }

func (w *world) optOut(workload sim.Object) { w.annotate(workload, kube.OptOutAnnotation, "true") }

func (w *world) labelNamespace(key, value string) {
	w.Narrate("the namespace gets the label %s: %s", key, value)
	namespace := &corev1.Namespace{}
	namespace.Name, namespace.Labels = shop, map[string]string{key: value}
	require.NoError(w.t, w.Apply(flux, namespace))
}

func (w *world) expectManifestInPlace(leave func(sim.Object)) error {
	web, _ := w.installLowered()
	pod := w.pods(web)[0]
	leave(web)
	err := w.expectWithin(2*time.Minute, "the pod has the size of its manifest", func() bool { return grantedTo(w.pods(web)[0]) == large })
	return cmp.Or(err, expect(w.pods(web)[0].UID == pod.UID, "it is the same pod"), w.expectFewWrites(2*time.Minute), expectSize(w.replacePod(web), large))
}

func (w *world) installWithLoan() sim.Object {
	web := w.installWeb()
	w.setDemand(web, content, 1500)
	w.await("it has the CPU", func() bool { return grantedTo(w.pods(web)[0]).CPULimit >= 1500 })
	return web
}

// expectLoanToEnd leaves while the surge goes on.
func (w *world) expectLoanToEnd(leave func(sim.Object)) error {
	web := w.installWithLoan()
	leave(web)
	return w.expectWithin(2*time.Minute, "the pod has the CPU of its manifest", func() bool { return grantedTo(w.pods(web)[0]) == half })
}

func (w *world) expectMoveToEnd(leave func(sim.Object)) error {
	db := database(1, half)
	w.installOnFullNode(db)
	w.starve(db, hungry)
	w.awaitPendingPod(db)
	leave(db)
	return w.expectWithin(3*time.Minute, "the replica has a node again", func() bool { return len(w.pods(db)) == 1 && w.hasNodes(db) })
}

func (w *world) expectPendingPodToLoseItsRaise(leave func(sim.Object)) error {
	web := w.installWithMinimum()
	w.setTaints(w.Nodes()[0], corev1.Taint{Key: "dedicated", Effect: corev1.TaintEffectNoSchedule})
	w.Delete(kubectl.Manager, w.pods(web)[0])
	w.awaitPendingPod(web)
	leave(web)
	w.removeNote(web)
	return w.expectWithin(2*time.Minute, "the pod has the size of its manifest", func() bool { return sizeOf(&w.pods(web)[0].Spec) == half })
}
