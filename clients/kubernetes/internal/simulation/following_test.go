package simulation

import (
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

const livePolicy = "defaults: {rule: live}"

var (
	// byDay is what the replicas of a service with a daily wave are declared with, and byNight what they run while they are idle.
	byDay   = sim.Size{CPURequest: 1800, MemoryRequest: 256 * mi, MemoryLimit: 512 * mi}
	byNight = sim.Program{CPU: 200, Memory: 200 * mi, Starts: 2 * time.Second}
)

// followingScenarios are about requests that have followed the usage down, and have lost their room when it returns.
var followingScenarios = map[string]scenario{
	"load-returns-to-a-consolidated-node":        {livePolicy, func(w *world) error { return w.expectCPUToReturn(byDay) }},
	"load-returns-to-guaranteed-pods":            {livePolicy, func(w *world) error { return w.expectCPUToReturn(sim.Guaranteed(1800, 512*mi)) }},
	"no-node-comes-for-the-size-of-the-template": {"defaults: {rule: live, max: {cpu: 1800m}}", (*world).expectMoveToBeUndone},
	"no-node-comes-for-less-than-the-template": {"defaults: {rule: live, max: {cpu: 1500m}}", func(w *world) error {
		err := w.expectMoveToBeUndone()
		w.run(250 * time.Minute) // A size that has failed is tried again each hour.
		moves := slices.DeleteFunc(slices.Clone(w.Journal()), func(record sim.Record) bool { return record.Kind != sim.Evicted || record.Actor != theAgent })
		return errors.Join(err, expect(len(moves) <= 3, "no replica tries a second move"))
	}},
	"load-takes-only-the-headroom": {livePolicy, func(w *world) error {
		web := w.installForTheNight(byDay)
		w.fillCPU(w.Nodes()[0])
		w.setDemand(web, byNight, grantedTo(w.pods(web)[0]).CPURequest)
		w.await("its raise does not fit", func() bool { return w.lacksRoom(web) })
		return w.expectNoEviction(web, 40*time.Minute)
	}},

	"night-of-a-single-replica": {livePolicy, func(w *world) error { return w.expectCalmCPU(1) }},
	"night-without-disruption":  {"defaults: {rule: live, disruption: none}", func(w *world) error { return w.expectCalmCPU(3) }},
	"night-of-protected-pods": {livePolicy, func(w *world) error {
		return w.expectCPUToBeKept("asks not to be disrupted", func(web *appsv1.Deployment) {
			web.Spec.Template.Annotations = map[string]string{kube.DoNotDisruptAnnotation: "true"}
		})
	}},
	"night-under-a-budget": {livePolicy, func(w *world) error {
		return w.expectCPUToBeKept("PodDisruptionBudget", func(web *appsv1.Deployment) { w.create(sim.NewBudget(shop, web.Name, 0)) })
	}},

	"memory-stays-above-its-request": {defaultPolicy, func(w *world) error {
		web := w.installFollowingMemory()
		w.setProgram(web, needing(content, 900*mi))
		return w.expectMemoryToReturn(web, 25*time.Minute)
	}},
	"memory-is-above-its-request-for-a-minute": {defaultPolicy, func(w *world) error {
		web := w.installFollowingMemory()
		w.setProgram(web, needing(content, 900*mi))
		w.run(time.Minute)
		w.setProgram(web, content)
		w.await("its raise does not fit", func() bool { return w.lacksRoom(web) })
		return w.expectNoEviction(web, 40*time.Minute)
	}},
	"memory-is-above-its-request-beside-a-database": {defaultPolicy, func(w *world) error {
		web := w.installFollowingMemory(database(1, half))
		w.setProgram(web, needing(content, 900*mi))
		return w.expectMemoryToReturn(web, 2*time.Minute)
	}},
	"memory-is-above-its-request-without-disruption": {inPlaceOnly, func(w *world) error {
		web := w.installFollowingMemory()
		w.setProgram(web, needing(content, 900*mi))
		return errors.Join(w.expectNoEviction(web, 25*time.Minute), expect(strings.Contains(w.status(web), "disruption: none"), "the status says why"))
	}},
}

// installIdle installs an idle Deployment on a node of an autoscaler. It has used some CPU for the last week.
func (w *world) installIdle(web *appsv1.Deployment, pastCPU int64) {
	w.startPool(largeNode)
	w.tables.setPast(serviceOf(web), sim.ReplicasOf(web), pastCPU, byNight.Memory)
	w.setProgram(web, idle)
	require.NoError(w.t, w.Apply(kubectl, web))
	w.await("it serves", func() bool { return w.isWhole(web) })
}

// installForTheNight waits until three replicas have followed the load down, and the autoscaler has put them on a small node.
func (w *world) installForTheNight(size sim.Size) sim.Object {
	web := deployment("web", 3, size)
	w.installIdle(web, byNight.CPU)
	w.NodePool.Consolidates = true
	w.await("the autoscaler has replaced its node", func() bool { return len(w.Nodes()) == 1 && w.Nodes()[0].Name != "first" && w.isWhole(web) })
	return web
}

// fillCPU gives all CPU that is free on a node to a workload that Tidemark does not size.
func (w *world) fillCPU(node *corev1.Node) {
	free, _ := w.Free(node)
	neighbour := unsized(sim.NewDeployment(elsewhere, neighbourOn(node), 1, sim.NewPodSpec(mainContainer, sim.Size{CPURequest: free})))
	w.create(neighbour)
	w.await("the neighbour serves", func() bool { return w.isWhole(neighbour) })
}

func (w *world) lacksRoom(workload sim.Object) bool {
	return strings.HasPrefix(w.recommendation(workload).GetScalingReport().GetConstraint(), "node ")
}

func (w *world) expectNoEviction(workload sim.Object, length time.Duration) error {
	return w.expectFor(length, "no pod is evicted", func() bool { return !w.wasEvictedByAgent(workload) })
}

func (w *world) expectCPUToReturn(size sim.Size) error {
	const demand = 1500
	web := w.installForTheNight(size)
	w.NodePool.Consolidates = false // So only the agent evicts.
	w.setDemand(web, byNight, demand)
	fewest := len(w.pods(web))
	err := w.expectWithin(time.Hour, "all replicas request the CPU that they use", func() bool {
		serving, content := 0, 0
		for _, pod := range w.pods(web) {
			if sim.IsServing(pod) {
				serving++
			}
			if sim.IsServing(pod) && grantedTo(pod).CPURequest >= demand {
				content++
			}
		}
		fewest = min(fewest, serving)
		return content == 3
	})
	return errors.Join(err, expect(fewest >= 2, "the replicas move one at a time"))
}

// expectMoveToBeUndone has an autoscaler that is at its limit. The policy's maximum is what a successor requests.
func (w *world) expectMoveToBeUndone() error {
	web := w.installForTheNight(byDay)
	w.NodePool = nil
	w.setDemand(web, byNight, 1700)
	w.await("a replica moves", func() bool { return w.wasEvictedByAgent(web) })
	return w.expectWithin(5*time.Minute, "it serves again on its old node", func() bool { return w.isWhole(web) })
}

// expectCalmCPU has a service that is usually busy fall byNight.
func (w *world) expectCalmCPU(replicas int32) error {
	const usual = 1000
	web := deployment("web", replicas, byDay)
	w.installIdle(web, usual)
	w.run(100 * time.Minute)
	return w.expectOfAllPods(web, "the request covers the usual load, and no more", func(size sim.Size) bool {
		return size.CPURequest >= usual && size.CPURequest < usual*5/4
	})
}

func (w *world) expectCPUToBeKept(why string, pin func(*appsv1.Deployment)) error {
	web := deployment("web", 3, byDay)
	pin(web)
	w.installIdle(web, byNight.CPU)
	err := w.expectFor(15*time.Minute, "the replicas keep their CPU", func() bool {
		return w.haveAllPods(web, func(size sim.Size) bool { return size.CPURequest == byDay.CPURequest })
	})
	return errors.Join(err, expect(strings.Contains(w.recommendation(web).GetScalingReport().GetMessage(), why), "the report says why"))
}

// installFollowingMemory fills the node of two replicas whose memory request has followed their usage down. Another node has room.
func (w *world) installFollowingMemory(beside ...sim.Object) sim.Object {
	node := w.addNode(8 * gi)
	w.install(kubectl, beside...)
	web := deployment("web", 2, sim.Size{CPURequest: 120, MemoryRequest: gi, MemoryLimit: 2 * gi})
	w.installOversized(web)
	w.fill(node, 0)
	w.addNode(8 * gi)
	w.run(time.Until(w.Now().Truncate(10 * time.Minute).Add(12 * time.Minute))) // What follows begins early in a slot, and after a sweep.
	return web
}

func (w *world) expectMemoryToReturn(web sim.Object, within time.Duration) error {
	return w.expectWithin(within, "both replicas request the memory that they use", func() bool {
		return w.isWell(web) && w.haveAllPods(web, func(size sim.Size) bool { return size.MemoryRequest >= 900*mi })
	})
}
