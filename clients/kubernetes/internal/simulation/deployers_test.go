package simulation

import (
	"cmp"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

// deployerScenarios are about the fields that Helm and Flux have applied.
var deployerScenarios = map[string]scenario{
	"helm-upgrade-of-a-custom-resource": {defaultPolicy, func(w *world) error {
		return w.expectUpgradeAfterARescue(sim.NewPostgres(shop, "pg", 2, half))
	}},
	"helm-upgrade-of-a-statefulset": {defaultPolicy, func(w *world) error { return w.expectUpgradeAfterARescue(database(2, half)) }},

	"helm-upgrade-after-more-replicas": {threeReplicas, func(w *world) error {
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
	"template-that-the-webhook-makes-needless": {defaultPolicy, func(w *world) error {
		w.agent.forceConflicts = true
		return w.expectUpgradeAfterARescue(updatedOnDelete(database(2, half)))
	}},

	"replicas-that-helm-has-applied": {threeReplicas, func(w *world) error {
		return w.expectRefusal(deployment("web", 2, half), "helm has applied the replicas of the Deployment web")
	}},
	"instances-that-helm-has-applied": {threeReplicas, func(w *world) error {
		return w.expectRefusal(handingOver(sim.NewPostgres(shop, "pg", 2, half), "resources"), "`tidemark.dev/hand-over: resources,replicas`")
	}},
	"rescue-beside-replicas-that-helm-has-applied": {threeReplicas, func(w *world) error {
		web := deployment("web", 1, half)
		w.addNode(16 * gi)
		w.install(helm, web)
		w.rescue(web)
		return expectSize(w.replacePod(web), roomy)
	}},
	"smaller-pods-that-count-on-applied-replicas": {threeReplicas, func(w *world) error {
		web := deployment("web", 2, large)
		w.tables.setPast(serviceOf(web), 2, content.CPU, content.Memory)
		err := w.expectRefusal(web, "helm has applied the replicas")
		return cmp.Or(err, expect(w.recommendation(web).GetTarget().GetMemoryBytes() < large.MemoryRequest, "less memory is due"), expectSize(w.pods(web)[0], large))
	}},
	"replicas-that-are-handed-over": {threeReplicas, func(w *world) error {
		web := handingOver(deployment("web", 2, half), "replicas")
		w.addNode(16 * gi)
		w.install(helm, web)
		return w.expectWithin(time.Minute, "it has three pods", func() bool { return len(w.pods(web)) == 3 })
	}},
	"template-that-helm-has-applied": {moreMemory, func(w *world) error {
		w.Kubelet.HasSwap = true // So the memory can only be changed through the template.
		return w.expectRefusal(database(2, equalMemory), "helm has applied the resources of the StatefulSet db")
	}},
	"template-that-is-handed-over": {moreMemory, func(w *world) error {
		w.Kubelet.HasSwap = true
		db := handingOver(database(2, equalMemory), "resources")
		declared := &sim.TemplateOf(db).Spec.Containers[0].Resources
		declared.Limits[corev1.ResourceEphemeralStorage] = resource.MustParse("0") // The nodes have none.
		w.addNode(16 * gi)
		w.install(helm, db)
		err := expectRescued(w, db)
		// All but the CPU and the memory is still Helm's to change.
		*declared = corev1.ResourceRequirements{Limits: corev1.ResourceList{corev1.ResourceEphemeralStorage: resource.MustParse("2Gi")}}
		return cmp.Or(err, w.commit(helm, db))
	}},
	"hand-over-with-a-mistake": {moreMemory, func(w *world) error {
		return w.expectRefusal(handingOver(sim.NewPostgres(shop, "pg", 2, half), "memory"), `names the unknown field "memory"`)
	}},
}

const (
	threeReplicas = "defaults: {min: {replicas: 3}, mode: {replicas: enforce}}"
	moreMemory    = "defaults: {min: {memory: 1280Mi}}"
)

func handingOver(workload sim.Object, fields string) sim.Object {
	workload.SetAnnotations(map[string]string{"tidemark.dev/hand-over": fields})
	return workload
}

// expectRefusal has Helm install a workload. The agent has to refuse its change with some words, and the next upgrade has to succeed.
func (w *world) expectRefusal(workload sim.Object, words string) error {
	w.addNode(16 * gi)
	w.install(helm, workload)
	err := w.expectWithin(5*time.Minute, "the agent reports: "+words, func() bool {
		return strings.Contains(w.recommendation(workload).GetScalingReport().GetMessage(), words)
	})
	sim.SetImage(workload, "image:2")
	return cmp.Or(err, w.commit(helm, workload))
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
