package simulation

import (
	"time"

	appsv1 "k8s.io/api/apps/v1"

	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

const minMemory = "tidemark.dev/min-memory"

// minimumScenarios are about what is left when a team removes its minimum.
var minimumScenarios = map[string]scenario{
	"minimum-during-a-rollout-under-a-quota": {boundsPolicy, func(w *world) error {
		w.Kubelet.HasCgroupFix = true
		web := deployment("web", 2, burstable)
		full := w.addNode(16 * gi)
		w.addNode(16 * gi)
		w.install(flux, web)
		w.fill(full, 0)
		w.addMemoryQuota(1500 * mi)
		w.annotate(web, minMemory, "1536Mi")
		w.run(5 * time.Second)
		w.commitImage(web, "image:2")
		return w.expectWithin(20*time.Second, "the rollout ends", func() bool { return w.isRolledOut(web) })
	}},
	"minimum-copied-into-the-manifest": {boundsPolicy, func(w *world) error {
		return w.expectManifestAfterMinimum(sim.Guaranteed(500, 4*gi), time.Minute)
	}},
	"minimum-moved-into-the-manifest": {boundsPolicy, func(w *world) error {
		return w.expectManifestAfterMinimum(sim.Guaranteed(500, 4*gi), 0)
	}},
	"minimum-moved-into-the-manifest-with-a-higher-limit": {boundsPolicy, func(w *world) error {
		return w.expectManifestAfterMinimum(sim.Size{CPURequest: 500, CPULimit: 500, MemoryRequest: 4 * gi, MemoryLimit: 5 * gi}, 0)
	}},
	"minimum-moved-into-the-manifest-in-part": {boundsPolicy, func(w *world) error {
		return w.expectManifestAfterMinimum(sim.Guaranteed(500, 3*gi), 0)
	}},
	"minimum-removed-after-an-edit-of-cpu": {boundsPolicy, func(w *world) error {
		return w.expectManifestAfterMinimum(sim.Guaranteed(600, gi), time.Minute)
	}},
	"minimum-removed-before-its-usage-is-reported": {boundsPolicy, func(w *world) error {
		web := w.installWithMinimum()
		w.setProgram(web, needing(content, 2*gi))
		w.run(2 * time.Second)
		w.annotate(web, minMemory, "")
		w.run(time.Hour) // The usage of a service that has just started allows no scale-down.
		if kills := w.records(web, sim.Killed); len(kills) > 0 {
			return expect(false, "it is not OOM-killed")
		}
		return w.expectSummary(web, "Sized: Lowered memory from 4Gi to 2368Mi, because its team no longer asks for 4Gi.")
	}},
}

func (w *world) installWithMinimum() *appsv1.Deployment {
	web := w.installWeb()
	w.annotate(web, minMemory, "4Gi")
	w.await("it has its minimum", func() bool { return w.recommendation(web).GetCurrent().GetMemoryBytes() == 4*gi })
	w.run(time.Minute)
	return web
}

// expectManifestAfterMinimum writes a size into the manifest, and removes the minimum after a pause.
func (w *world) expectManifestAfterMinimum(manifest sim.Size, pause time.Duration) error {
	web := w.installWithMinimum()
	w.edit(web, func(web sim.Object) { sim.SetResources(web, manifest.Resources()) })
	w.run(pause)
	w.annotate(web, minMemory, "")
	w.run(3 * time.Minute)
	return expectSize(w.replacePod(web), manifest)
}
