package simulation

import (
	"slices"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"

	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

// siblingScenarios are about a healthy pod that has never run with less, and whose sibling is out of memory on the same full node.
var siblingScenarios = map[string]scenario{
	"small-commit-beside-a-pod-with-temporary-cpu": {defaultPolicy, func(w *world) error {
		web := w.installBusyRescuedPod(896 * mi)
		serving := w.pods(web)[0]
		sim.SetResources(web, sim.Guaranteed(300, 896*mi).Resources())
		require.NoError(w.t, w.commit(kubectl, web))
		return w.expectToKeepItsMemory(web, serving)
	}},
}

// installBusyRescuedPod returns a Deployment whose only pod was created with the memory of a rescue, and has been resized for CPU since.
// Its node has so much memory left.
func (w *world) installBusyRescuedPod(left int64) sim.Object {
	web := deployment("web", 1, sim.Guaranteed(300, gi))
	node := w.addNode(8 * gi)
	w.install(kubectl, web)
	w.rescue(web)
	w.replacePod(web)
	w.await("it serves again", func() bool { return w.isWell(web) })
	w.run(time.Minute)

	busy := slowToStart
	busy.CPU = 1000
	w.setProgram(web, busy)
	w.await("it has temporary CPU", func() bool { return grantedTo(w.pods(web)[0]).CPULimit > 300 })
	w.fill(node, left)
	return web
}

func (w *world) expectToKeepItsMemory(workload sim.Object, serving *corev1.Pod) error {
	return w.expectFor(5*time.Minute, "the pod that serves keeps its memory", func() bool {
		return !slices.ContainsFunc(w.pods(workload), func(pod *corev1.Pod) bool {
			return pod.UID == serving.UID && sizeOf(&pod.Spec).MemoryLimit < slowToStart.Memory
		})
	})
}
