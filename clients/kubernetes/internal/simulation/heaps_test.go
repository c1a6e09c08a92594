package simulation

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

const (
	mostlyHeap = "-XX:MaxRAMPercentage=70"
	// loweredJVM is the limit of which that share holds 2Gi.
	loweredJVM = 2944 * mi
)

var largeJVM = sim.Guaranteed(500, 6*gi)

// heapScenarios are about a JVM whose heap is a share of the limit that it starts with.
var heapScenarios = map[string]scenario{
	"heap-under-no-disruption": {inPlaceOnly, func(w *world) error {
		return w.expectSmallerReleases(w.installJVM(largeJVM, mostlyHeap, 2*gi), loweredJVM)
	}},
	"heap-under-rolling": {defaultPolicy, func(w *world) error {
		return w.expectSmallerReleases(w.installJVM(largeJVM, mostlyHeap, 2*gi), loweredJVM)
	}},
	"heap-of-a-workload-that-was-created-and-never-applied": {defaultPolicy, func(w *world) error {
		app := w.prepareJVM(largeJVM, mostlyHeap, 2*gi)
		w.setProgram(app, needing(content, 2*gi))
		require.NoError(w.t, w.Create(sim.Writer{Manager: "kubectl-create"}, app.DeepCopy()))
		w.await("it serves", func() bool { return w.isWhole(app) })
		w.agent.mayRun = nil
		w.awaitNextRelease(app)
		w.releaseJVM(app, "image:2")
		return w.expectMemoryOfAll(app, loweredJVM, "the release")
	}},
	"heap-without-a-cpu-limit": {defaultPolicy, func(w *world) error {
		size := sim.Size{CPURequest: 500, MemoryRequest: 6 * gi, MemoryLimit: 6 * gi}
		return w.expectSmallerReleases(w.installJVM(size, mostlyHeap, 2*gi), loweredJVM)
	}},
	"heap-of-the-default-share": {defaultPolicy, func(w *world) error {
		return w.expectSmallerReleases(w.installJVM(largeJVM, "-Dfile.encoding=UTF-8", 600*mi), 2432*mi)
	}},
	"heap-under-a-limit-above-the-request": {inPlaceOnly, func(w *world) error {
		app := w.installJVM(sim.Size{CPURequest: 500, MemoryRequest: 4 * gi, MemoryLimit: 6 * gi}, mostlyHeap, 2*gi)
		isLowered := func(s sim.Size) bool { return s.MemoryRequest < 3*gi && s.MemoryLimit == 6*gi }
		err := w.expectWithin(5*time.Minute, "running pods request less, and keep their limit", func() bool { return w.haveAllPods(app, isLowered) })
		w.releaseJVM(app, "image:2")
		return cmp.Or(err, expect(w.haveAllPods(app, isLowered), "so do those of the next release"))
	}},
	"heap-of-a-pod-that-is-replaced-before-the-release": {defaultPolicy, func(w *world) error {
		app := w.installJVM(largeJVM, mostlyHeap, 2*gi)
		w.awaitNextRelease(app)
		successor := w.replacePod(app)
		w.run(2 * time.Hour)
		err := expect(sizeOf(&successor.Spec).MemoryLimit == loweredJVM, "the successor is smaller")
		w.releaseJVM(app, "image:2")
		return cmp.Or(err, w.expectMemoryOfAll(app, loweredJVM, "the release"))
	}},
	"heap-that-grows-before-the-release": {defaultPolicy, func(w *world) error {
		app := w.installJVM(largeJVM, mostlyHeap, 2*gi)
		w.awaitNextRelease(app)
		w.starve(app, needing(content, 4*gi))
		w.run(30 * time.Minute)
		w.releaseJVM(app, "image:2")
		return cmp.Or(w.expectMemoryOfAll(app, 6*gi, "the release"), expect(len(w.records(app, sim.Killed)) == 0, "no pod is killed"))
	}},
	"heap-of-a-release-that-needs-more": {defaultPolicy, func(w *world) error {
		app := w.installJVM(largeJVM, mostlyHeap, 2*gi)
		w.awaitNextRelease(app)
		w.SetProgramOfImage(largerImage, needing(slowToStart, 5*gi))
		sim.SetImage(app, largerImage)
		require.NoError(w.t, w.commit(kubectl, app))
		err := w.expectWithin(5*time.Minute, "the release rolls out", func() bool { return w.runsOnly(app, largerImage) })
		return cmp.Or(err, expect(len(w.records(app, sim.Killed)) <= 3, "it gets the memory of its manifest back after few kills"))
	}},
}

func (w *world) installJVM(size sim.Size, options string, used int64) *appsv1.Deployment {
	app := w.prepareJVM(size, options, used)
	w.install(kubectl, app)
	w.setProgram(app, needing(content, used))
	w.agent.mayRun = nil
	return app
}

// prepareJVM returns a Deployment that has used the same memory for a week, and stops the agent. The test fails if a running pod loses a
// part of its limit, as its heap would stay.
func (w *world) prepareJVM(size sim.Size, options string, used int64) *appsv1.Deployment {
	app := deployment("billing", 3, size)
	app.Spec.Template.Spec.Containers[0].Env = []corev1.EnvVar{{Name: "JAVA_TOOL_OPTIONS", Value: options}}
	limits := map[types.UID]int64{}
	w.afterStep = append(w.afterStep, func() {
		for _, pod := range w.pods(app) {
			limit := sizeOf(&pod.Spec).MemoryLimit
			require.GreaterOrEqual(w.t, limit, limits[pod.UID], "the limit of the running pod %s", pod.Name)
			limits[pod.UID] = limit
		}
	})
	w.addNode(64 * gi)
	w.tables.setPast(serviceOf(app), 3, content.CPU, used)
	w.stopAgent() // A workload with such a past is older than the agent.
	return app
}

func (w *world) awaitNextRelease(app *appsv1.Deployment) {
	isWaiting := w.runUntil(5*time.Minute, func() bool { return w.recommendation(app).GetSummary().GetCode() == reason.NextRelease })
	require.True(w.t, isWaiting, "the scale-down does not wait for a release: %v", w.recommendation(app))
}

func (w *world) releaseJVM(app *appsv1.Deployment, image string) {
	sim.SetImage(app, image)
	require.NoError(w.t, w.commit(sim.Writer{Manager: kubectl.Manager, Force: true}, app)) // An undo takes the image over.
	w.await("the release rolls out", func() bool { return w.runsOnly(app, image) })
	w.run(5 * time.Minute)
}

func (w *world) runsOnly(app *appsv1.Deployment, image string) bool {
	return w.isWell(app) && !slices.ContainsFunc(w.pods(app), func(pod *corev1.Pod) bool { return !hasImage(pod, image) })
}

func (w *world) expectMemoryOfAll(app *appsv1.Deployment, memory int64, when string) error {
	hasMemory := w.haveAllPods(app, func(s sim.Size) bool { return s.MemoryRequest == memory && s.MemoryLimit == memory })
	return expect(hasMemory && w.isWell(app), fmt.Sprintf("all pods have %dMi after %s", memory/mi, when))
}

// expectSmallerReleases plays two releases and both kinds of rollback.
func (w *world) expectSmallerReleases(app *appsv1.Deployment, memory int64) error {
	w.awaitNextRelease(app)
	w.run(20 * time.Minute)
	r := w.recommendation(app)
	err := cmp.Or(
		w.expectMemoryOfAll(app, 6*gi, "the wait"),
		expect(r.GetSummary().GetCode() == reason.NextRelease && r.GetRecommended().GetMemoryBytes() == memory, "the size and its obstacle are named"),
	)
	for _, image := range []string{"image:2", "image:3"} {
		w.releaseJVM(app, image)
		err = cmp.Or(err, w.expectMemoryOfAll(app, memory, "the release of "+image))
	}
	w.Narrate("a person runs kubectl rollout undo")
	require.NoError(w.t, w.UndoRollout(kubectl, app))
	w.run(5 * time.Minute)
	err = cmp.Or(err, w.expectMemoryOfAll(app, memory, "an undo"))
	w.releaseJVM(app, "image:1")
	summary := w.recommendation(app).GetSummary()
	return cmp.Or(err, w.expectMemoryOfAll(app, memory, "a revert"), expect(summary.GetState() == "Sized", "it is sized, and not "+summary.String()))
}
