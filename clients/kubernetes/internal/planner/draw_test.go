package planner_test

import (
	"fmt"
	"slices"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// This file draws clusters, and what happens in them.

// drawService returns a workload whose replicas of 1 GiB all run, with little or much room around it. The changes come last.
func drawService(t *rapid.T, changes ...func(*setup)) *service {
	db := newService(t, func(c *setup) {
		drawManifest(t, &c.manifest)
		drawRoom(t, c)
	}, all(changes...))
	require.True(t, db.runs())
	return db
}

func drawManifest(t *rapid.T, m *manifest) {
	m.kind = rapid.SampledFrom([]string{pods.StatefulSet, pods.StatefulSet, pods.DaemonSet, postgres, mongo}).Draw(t, "kind")
	m.replicas = rapid.IntRange(1, 4).Draw(t, "replicas")
	m.resources = resources(500, 0, 1024, rapid.SampledFrom([]int64{1024, 1536}).Draw(t, "limit"))
	m.restartsFor = rapid.SampledFrom([]corev1.ResourceName{"", corev1.ResourceMemory}).Draw(t, "restarts")
	m.switchover, m.deletesVolumes = rapid.Bool().Draw(t, "switchover"), rapid.Bool().Draw(t, "volumes")
	m.initMemory = rapid.SampledFrom([]int64{0, 800}).Draw(t, "init")
	if m.kind == postgres {
		m.sharedBuffers = rapid.SampledFrom([]int64{128, 900}).Draw(t, "shared_buffers")
	} else if rapid.Bool().Draw(t, "following init") {
		m.init = new(m.resources)
	}
}

// givesBackInPlace reports whether its pods free room on their nodes when they get less, and do so without a restart.
func (m *manifest) givesBackInPlace() bool {
	return m.kind != postgres && m.init == nil && m.restartsFor == ""
}

func drawRoom(t *rapid.T, c *setup) {
	spare := func(label string) int64 {
		return rapid.SampledFrom([]int64{0, 100, 256, 700, 1024, 3000}).Draw(t, label)
	}
	maybe := func(label string, amount int64) int64 {
		if rapid.Bool().Draw(t, "has "+label) {
			return amount + spare(label)
		}
		return 0
	}
	replicas, limit := int64(c.replicas), simcluster.SizeOf(c.resources).MemoryLimit/mi
	c.quota.MemoryRequest, c.quota.MemoryLimit = maybe("quota", replicas*1024)*mi, maybe("quota of limits", replicas*limit)*mi
	c.most, c.least = maybe("maximum", limit), rapid.SampledFrom([]int64{0, 700}).Draw(t, "minimum")
	if c.givesBackInPlace() { // Other pods cannot give back what they took of a node whose room was unknown.
		c.hidden = rapid.SampledFrom([]int64{0, 0, 300}).Draw(t, "hidden")
	}
	nodes, each := c.replicas, int64(1024)
	if c.kind != pods.DaemonSet && rapid.Bool().Draw(t, "one node") {
		nodes, each = 1, replicas*1024
	}
	c.nodes = nil
	for range nodes {
		c.nodes = append(c.nodes, c.hidden+each+spare("node"))
	}
}

// drawRestarts has the agent restart up to twice within some time from now.
func drawRestarts(t *rapid.T, d *driver, within time.Duration) {
	ticks := rapid.SliceOfN(rapid.IntRange(1, int(within/tick)), 0, 2).Draw(t, "restarts of the agent")
	for _, count := range slices.Sorted(slices.Values(ticks)) {
		d.restartTimes = append(d.restartTimes, d.Now().Add(time.Duration(count)*tick))
	}
}

func drawDisruption(t *rapid.T) tidemarkv1.Disruption {
	return rapid.SampledFrom([]tidemarkv1.Disruption{none, rolling, restart}).Draw(t, "disruption")
}

func drawReplica(t *rapid.T, db *service) int {
	return rapid.IntRange(0, db.countReplicas()-1).Draw(t, "replica")
}

// drawRescue returns the replica that is killed.
func drawRescue(t *rapid.T, db *service) int {
	need := simcluster.SizeOf(db.template()).MemoryLimit/mi + rapid.Int64Range(1, 250).Draw(t, "need")
	replica := drawReplica(t, db)
	db.rescue(replica, need, rapid.SampledFrom([]int64{1280, 2048, 9000}).Draw(t, "target"), drawDisruption(t))
	return replica
}

func drawChange(t *rapid.T, db *service) {
	if rapid.Bool().Draw(t, "rescue") {
		drawRescue(t, db)
		return
	}
	db.recommend(rapid.SampledFrom([]int32{200, 500, 900}).Draw(t, "cpu"), rapid.SampledFrom([]int64{256, 768, 1280, 2048, 9000}).Draw(t, "target"), drawDisruption(t))
}

// drawFleet returns a few workloads on nodes that other pods have nearly filled.
func drawFleet(t *rapid.T) *driver {
	f := newFleet(t, rapid.IntRange(2, 3).Draw(t, "nodes"))
	f.seesAllPods = rapid.IntRange(0, 3).Draw(t, "sight") > 0
	if rapid.IntRange(0, 2).Draw(t, "autoscaler") == 0 {
		f.NodePool = &simcluster.NodePool{Types: []simcluster.NodeType{{CPU: nodeCPU, Memory: nodeMemory * mi}}, StartTime: 30 * time.Second}
	}
	var inShop int64
	for i := range rapid.IntRange(2, 4).Draw(t, "workloads") {
		s := f.addApp(rapid.SampledFrom([]string{"shop", "search"}).Draw(t, "namespace"), fmt.Sprint("app", i), func(a *app) { drawApp(t, a) })
		if s.namespace == "shop" {
			inShop += int64(s.replicas) * cpuIn(s.resources)[0]
		}
	}
	if rapid.Bool().Draw(t, "quota") {
		f.setQuota("shop", simcluster.Size{CPURequest: inShop + rapid.SampledFrom([]int64{500, 1500}).Draw(t, "spare quota")})
	}
	f.pack(rapid.SampledFrom([]int64{0, 600, 1500}).Draw(t, "free CPU"), rapid.SampledFrom([]int64{0, 100, 700}).Draw(t, "free memory"))
	return f
}

func drawApp(t *rapid.T, a *app) {
	a.replicas, a.hasBudget = rapid.IntRange(1, 3).Draw(t, "replicas"), rapid.Bool().Draw(t, "budget")
	a.disruption = rapid.SampledFrom([]tidemarkv1.Disruption{rolling, rolling, restart, none}).Draw(t, "disruption")
	if rapid.IntRange(0, 4).Draw(t, "burstable") == 0 {
		a.resources = resources(250, 500, 1024, 1024)
	}
	if rapid.IntRange(0, 4).Draw(t, "local volumes") == 0 {
		a.storage = simcluster.LocalStorage
	}
}

// drawEvent has something happen in a fleet that a cluster sees every day.
func drawEvent(t *rapid.T, f *driver) {
	s := f.services[rapid.IntRange(0, len(f.services)-1).Draw(t, "workload")]
	event := rapid.SampledFrom([]string{"kill", "kill", "surge", "surge", "calm", "pod", "job", "replica", "node", "leave"}).Draw(t, "event")
	switch event {
	case "kill":
		s.need(everyReplica, rapid.SampledFrom([]int64{1100, 1500}).Draw(t, "need"))
	case "surge":
		s.server.demand = rapid.SampledFrom([]int64{700, 3000}).Draw(t, "demand")
		f.Narrate("%s would use %dm", s.id(), s.server.demand)
	case "calm":
		f.Narrate("all services become idle")
		for _, s := range f.services {
			s.server.demand = 100
		}
	case "pod":
		f.addPod("", 500, 0, nil)
	case "job":
		f.addPod("", 500, 0, asJob)
	case "replica":
		s.scale(s.countReplicas() + 1)
	case "node":
		f.addNode(nodeCPU, nodeMemory)
	default:
		if others := simcluster.List[*corev1.Pod](f.Cluster, foreign); len(others) > 0 {
			f.Delete("a person", others[0])
		}
	}
}
