package simulation

import (
	"cmp"
	"time"

	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

// deployerScenarios are about the fields that Helm and Flux have applied.
var deployerScenarios = map[string]scenario{
	"helm-upgrade-of-a-custom-resource": {defaultPolicy, func(w *world) error {
		return w.expectUpgradeAfterARescue(sim.NewPostgres(shop, "pg", 2, half))
	}},
	"helm-upgrade-of-a-statefulset": {defaultPolicy, func(w *world) error { return w.expectUpgradeAfterARescue(database(2, half)) }},

	"helm-upgrade-after-more-replicas": {"defaults: {min: {replicas: 3}, mode: {replicas: enforce}}", func(w *world) error {
		w.addNode(16 * gi)
		web := deployment("web", 2, half)
		w.install(helm, web)
		w.await("a third replica is recommended", func() bool { return w.recommendation(web).GetRecommended().GetReplicas() == 3 })
		w.run(time.Minute)
		sim.SetImage(web, "image:2")
		return w.commit(helm, web)
	}},

	"template-in-git-with-force-conflicts": {inPlaceOnly, func(w *world) error {
		w.agent.forceConflicts = true
		return w.expectRescueToSurviveASync()
	}},
	"template-in-git": {inPlaceOnly, (*world).expectRescueToSurviveASync},
}

// expectUpgradeAfterARescue waits for as long as it takes a rescue to reach the field of a custom resource.
func (w *world) expectUpgradeAfterARescue(workload sim.Object) error {
	w.addNode(16 * gi)
	w.install(helm, workload)
	w.rescue(workload)
	w.runUntil(25*time.Minute, func() bool { return sizeOf(&sim.TemplateOf(sim.Latest(w.Cluster, workload)).Spec) != half })
	sim.SetImage(workload, "image:2")
	return w.commit(helm, workload)
}

func (w *world) expectRescueToSurviveASync() error {
	w.addNode(16 * gi)
	db := updatedOnDelete(database(1, half))
	w.install(flux, db)
	w.rescue(db)
	err := w.commit(flux, db)
	w.run(30 * time.Second)
	return cmp.Or(err, expectSize(w.replacePod(db), roomy))
}
