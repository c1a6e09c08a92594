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
		return w.expectSmallCommitToSpareThePod(w.installBusyRescuedPod())
	}},
	"small-commit-beside-a-pod-that-was-raised-in-place": {boundsPolicy, func(w *world) error {
		web := deployment("web", 1, sim.Guaranteed(300, gi))
		w.addNode(8 * gi)
		w.install(kubectl, web)
		w.annotate(web, minMemory, "1280Mi")
		w.await("it is raised", func() bool { return grantedTo(w.pods(web)[0]).MemoryLimit >= slowToStart.Memory })
		w.starve(web, slowToStart)
		return w.expectSmallCommitToSpareThePod(web)
	}},
}

// installBusyRescuedPod returns a Deployment whose only pod was created with the memory of a rescue, and has been resized for CPU since.
func (w *world) installBusyRescuedPod() sim.Object {
	web := deployment("web", 1, sim.Guaranteed(300, gi))
	w.addNode(8 * gi)
	w.install(kubectl, web)
	w.rescue(web)
	w.replacePod(web)
	w.await("it serves again", func() bool { return w.isWell(web) })
	w.run(time.Minute)

	busy := slowToStart
	busy.CPU = 1000
	w.setProgram(web, busy)
	w.await("it has temporary CPU", func() bool { return grantedTo(w.pods(web)[0]).CPULimit > 300 })
	return web
}

// expectSmallCommitToSpareThePod releases a size that is too small, on a node that has room for just that.
func (w *world) expectSmallCommitToSpareThePod(workload sim.Object) error {
	serving := w.pods(workload)[0]
	w.fill(w.Nodes()[0], 896*mi)
	sim.SetResources(workload, sim.Guaranteed(300, 896*mi).Resources())
	require.NoError(w.t, w.commit(kubectl, workload))
	return w.expectFor(5*time.Minute, "the pod that serves keeps its memory", func() bool {
		return !slices.ContainsFunc(w.pods(workload), func(pod *corev1.Pod) bool {
			return pod.UID == serving.UID && sizeOf(&pod.Spec).MemoryLimit < slowToStart.Memory
		})
	})
}
