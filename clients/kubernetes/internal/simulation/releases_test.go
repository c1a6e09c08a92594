package simulation

import (
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

// teamPolicy lets a team choose its mode.
const teamPolicy = "defaults: {teams: {may_set: [mode]}}"

// releaseScenarios are about what happens to a size when a team releases, rolls back, or turns sizing off.
var releaseScenarios = map[string]scenario{
	"undo-of-a-release-with-more-cpu-and-a-boost": {boostPolicy, func(w *world) error {
		w.addNode(64 * gi)
		web := deployment("web", 3, half)
		w.install(kubectl, web)
		w.rescue(web)
		w.commitSize(web, sim.Guaranteed(600, gi))
		w.run(2 * time.Minute)
		require.NoError(w.t, w.UndoRollout(kubectl, web))
		w.run(2 * time.Minute)
		return w.expectOfAllPods(web, "the CPU of their template", func(size sim.Size) bool { return size.CPURequest == half.CPURequest })
	}},
	"rollout-undo": {defaultPolicy, func(w *world) error {
		web := w.installWeb()
		w.releaseImage(web)
		w.rescue(web)
		return w.expectUndoToFinish(web)
	}},
	"rollout-undo-of-a-release-after-the-rescue": {defaultPolicy, func(w *world) error {
		web := w.installWeb()
		w.rescue(web)
		w.releaseImage(web)
		return w.expectUndoToFinish(web)
	}},

	"commit-too-small-for-a-statefulset": {defaultPolicy, func(w *world) error { return w.expectSmallCommitToFinish(database(2, roomy)) }},
	"commit-too-small-for-a-deployment":  {defaultPolicy, func(w *world) error { return w.expectSmallCommitToFinish(deployment("web", 2, roomy)) }},

	"commit-of-cpu-after-a-rescue": {"defaults: {mode: up-only, disruption: none}", func(w *world) error {
		return w.expectCommitToKeepTheRescue(func(db sim.Object) { sim.SetResources(db, sim.Guaranteed(600, gi).Resources()) })
	}},
	"commit-of-an-image-after-a-rescue": {"defaults: {mode: up-only, disruption: none}", func(w *world) error {
		return w.expectCommitToKeepTheRescue(func(db sim.Object) { sim.SetImage(db, "image:2") })
	}},

	"crash-before-the-note": {defaultPolicy, func(w *world) error { return w.expectRescueToOutliveACrash(1) }},
	"crash-after-the-note":  {defaultPolicy, func(w *world) error { return w.expectRescueToOutliveACrash(3) }},

	"turned-off": {teamPolicy, func(w *world) error { return w.expectManifestAfter(modeAnnotation, "off") }},
	"opted-out":  {teamPolicy, func(w *world) error { return w.expectManifestAfter(kube.OptOutAnnotation, "true") }},

	"turned-off-after-a-rescue": {teamPolicy, func(w *world) error { return w.expectOneWarningAfter(modeAnnotation, "off") }},
	"opted-out-after-a-rescue":  {teamPolicy, func(w *world) error { return w.expectOneWarningAfter(kube.OptOutAnnotation, "true") }},
	"turned-off-just-before-a-restart": {teamPolicy, func(w *world) error {
		web := w.installWeb()
		w.rescue(web)
		w.annotate(web, modeAnnotation, "off")
		return expect(w.sizeOfNewPod(web) == half, "a new pod has the size of its manifest")
	}},
	"turned-off-by-a-team-that-may-not": {defaultPolicy, func(w *world) error {
		web := w.installWeb()
		w.rescue(web)
		w.annotate(web, modeAnnotation, "off")
		w.run(time.Minute)
		return expectSize(w.replacePod(web), roomy)
	}},
	"killed-while-off":      {teamPolicy, func(w *world) error { return w.expectManifestAfterAKill("off") }},
	"killed-while-observed": {teamPolicy, func(w *world) error { return w.expectManifestAfterAKill("observe-only") }},
}

func (w *world) expectOneWarningAfter(annotation, value string) error {
	web := w.installWeb()
	w.rescue(web)
	w.annotate(web, annotation, value)
	w.run(time.Minute)
	w.replacePod(web)
	w.run(time.Minute)
	warnings := slices.DeleteFunc(sim.List[*corev1.Event](w.Cluster, shop), func(event *corev1.Event) bool {
		return event.Type != corev1.EventTypeWarning || !strings.Contains(event.Message, "although it was OOM-killed at 1Gi")
	})
	return expect(len(warnings) == 1, "one Event warns of the size in the manifest")
}

func (w *world) expectManifestAfterAKill(mode string) error {
	w.addNode(16 * gi)
	web := deployment("web", 1, large)
	w.installOversized(web)
	w.annotate(web, modeAnnotation, mode)
	w.run(time.Minute)
	w.starve(web, needing(hungry, 3*gi))
	return w.expectWithin(30*time.Second, "it serves with the memory of its manifest", func() bool {
		return w.isWell(web) && w.sizeOfNewPod(web).MemoryLimit == large.MemoryLimit
	})
}

// roomy is enough for a hungry program.
var roomy = sim.Guaranteed(500, 1280*mi)

// installWeb installs a Deployment of one replica, on a node with much room.
func (w *world) installWeb() *appsv1.Deployment {
	w.addNode(16 * gi)
	web := deployment("web", 1, half)
	w.install(flux, web)
	return web
}

// releaseImage rolls out a new image, and waits until that is done.
func (w *world) releaseImage(workload sim.Object) {
	sim.SetImage(workload, "image:2")
	require.NoError(w.t, w.commit(flux, workload))
	w.await("the release is done", func() bool { return w.isRolledOut(workload) })
}

// isRolledOut reports whether a workload is well, and no pod has an earlier image or an earlier CPU request than the stored template.
func (w *world) isRolledOut(workload sim.Object) bool {
	template := &sim.TemplateOf(sim.Latest(w.Cluster, workload)).Spec
	isOutdated := func(pod *corev1.Pod) bool {
		return pod.Spec.Containers[0].Image != template.Containers[0].Image || sizeOf(&pod.Spec).CPURequest != sizeOf(template).CPURequest
	}
	return w.isWell(workload) && !slices.ContainsFunc(w.pods(workload), isOutdated)
}

func (w *world) expectUndoToFinish(web *appsv1.Deployment) error {
	w.setProgram(web, slowToStart)
	w.Narrate("a person runs kubectl rollout undo")
	require.NoError(w.t, w.UndoRollout(kubectl, web))
	return w.expectWithin(3*time.Minute, "the rollback finishes", func() bool { return w.isRolledOut(web) })
}

// expectSmallCommitToFinish lowers the memory in Git to less than the pods need, as when an export was merged that is too small.
func (w *world) expectSmallCommitToFinish(workload sim.Object) error {
	w.addNode(16 * gi)
	w.install(flux, workload)
	w.setProgram(workload, slowToStart)
	sim.SetResources(workload, half.Resources())
	sim.SetImage(workload, "image:2")
	require.NoError(w.t, w.commit(flux, workload))
	return w.expectWithin(3*time.Minute, "the rollout finishes", func() bool { return w.isRolledOut(workload) })
}

func (w *world) expectCommitToKeepTheRescue(change func(sim.Object)) error {
	w.addNode(16 * gi)
	db := database(2, half)
	w.install(flux, db)
	w.rescue(db)
	w.setProgram(db, slowToStart)
	kills := len(w.records(db, sim.Killed))
	change(db)
	require.NoError(w.t, w.commit(flux, db))
	return w.expectWithin(3*time.Minute, "the rollout finishes without a kill", func() bool {
		return w.isRolledOut(db) && len(w.records(db, sim.Killed)) == kills
	})
}

// expectManifestAfter has a team annotate a workload that was lowered, and then restart it.
func (w *world) expectManifestAfter(annotation, value string) error {
	w.addNode(16 * gi)
	declared := sim.Guaranteed(2000, 4*gi)
	web := deployment("web", 1, declared)
	w.installOversized(web)
	w.annotate(web, annotation, value)
	w.run(time.Minute)
	return expectSize(w.replacePod(web), declared)
}

// expectRescueToOutliveACrash has the agent crash after the first write of a rescue, which is the resize, or after a later one.
// The replica needs a new pod, which gets its size from the note.
func (w *world) expectRescueToOutliveACrash(writes int64) error {
	db := sim.NewPostgres(shop, "pg", 1, half)
	w.installWithRoom(db)
	w.agent.crashesAt.Store(w.agent.writes.Load() + writes)
	w.starve(db, diesAtOnce)
	w.run(5 * time.Second)
	require.Contains(w.t, w.Story(dawn), "crashed")
	return w.expectWithin(2*time.Minute, "it serves again", func() bool { return w.isWell(db) })
}
