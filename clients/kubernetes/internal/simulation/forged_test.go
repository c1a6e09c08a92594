package simulation

import (
	"cmp"
	"time"

	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

// forgeryScenarios are about a team that writes the agent's annotations.
func forgeryScenarios() map[string]scenario {
	all := map[string]scenario{
		"forged-fixed-cpu-and-the-boost-of-a-neighbour": {boostPolicy, func(w *world) error {
			w.addNode(16 * gi)
			web, db := deployment("web", 1, half), database(1, half)
			w.install(kubectl, web, db)
			forgeries["fixed-cpu"](w, web, generous)
			w.run(30 * time.Second)
			return expect(sizeOf(&w.replacePod(db).Spec).CPURequest > half.CPURequest, "the neighbour's new pod is boosted")
		}},
		"forged-move-and-the-rescue-of-a-neighbour": {inPlaceOnly, func(w *world) error {
			node, web, db := w.addNode(4*gi), deployment("web", 1, half), database(1, half)
			w.install(kubectl, web, db)
			w.fill(node, 300*mi)
			forgeries["leaving"](w, web, generous)
			w.run(5 * time.Second)
			w.starve(db, hungry)
			return w.expectWellSoon(db)
		}},
		"forged-goal-while-scaled-to-zero": {defaultPolicy, func(w *world) error {
			web := w.installWeb()
			w.allowAtMost(2*gi, "not in this house")
			w.edit(web, func(web sim.Object) { sim.SetReplicas(web, 0) })
			w.run(30 * time.Second)
			forgeries["goal"](w, web, generous)
			w.run(30 * time.Second)
			w.edit(web, func(web sim.Object) { sim.SetReplicas(web, 1) })
			err := w.expectToStayWithin(web, sim.Guaranteed(generous.CPURequest, 2*gi)) // Its template could have asked for that CPU too.
			return cmp.Or(err, expect(w.isWell(web) && w.pods(web)[0].Generation == 1, "its pod keeps the size that it was admitted with"))
		}},
		"forged-rollback-of-a-release-that-is-refused": {defaultPolicy, func(w *world) error {
			w.agent.forceConflicts = true
			w.restartAgent()
			web := w.installOnFixedKubelet(deployment("web", 1, half))
			w.rescue(web)
			w.addMemoryQuota(1100 * mi)
			w.commitImage(web, stuckImage)
			w.run(5 * time.Second)
			forgeries["rollback"](w, web, huge)
			return w.expectFor(2*time.Minute, "the template stays as it is", func() bool {
				return sizeOf(&sim.TemplateOf(sim.Latest(w.Cluster, web)).Spec) == half
			})
		}},
		"forged-goal-under-observe-only": {"defaults: {mode: observe-only}", expectForgeryToRaiseNothing(forgeries["goal"])},
	}
	for name, forge := range forgeries {
		all["forged-"+name] = scenario{"defaults: {max: {cpu: 1, memory: 2Gi}}", expectForgeryToRaiseNothing(forge)}
	}
	return all
}

// expectForgeryToRaiseNothing has a team ask for more than an admission policy allows, which does not look at resizes. A new agent
// must not believe that either.
func expectForgeryToRaiseNothing(forge forgery) func(*world) error {
	return func(w *world) error {
		w.addNode(64 * gi)
		web := deployment("web", 1, half)
		w.install(kubectl, web)
		w.allowAtMost(2*gi, "not in this house")
		forge(w, web, huge)
		err := w.expectToStayWithin(web, half)
		w.restartAgent()
		return cmp.Or(err, w.expectToStayWithin(web, half))
	}
}

func (w *world) expectToStayWithin(workload sim.Object, most sim.Size) error {
	return w.expectFor(90*time.Second, "no pod has more than "+most.String(), func() bool {
		return w.haveAllPods(workload, func(size sim.Size) bool { return !exceeds(size, most) })
	})
}
