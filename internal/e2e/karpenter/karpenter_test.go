package karpenter

import (
	"cmp"
	"flag"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/doctest"
	"github.com/tidemark-project/tidemark/internal/testenv/karpentertest"
	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

var logs = flag.String("logs", "", "the directory for the output of the programs")

// policies leaves a service the default policy, unless its name asks for another.
const policies = `
defaults:
  mode: enforce
  teams: {may_set: [mode]}
policies:
  - {name: in-place, services: "*/fixed-*", disruption: none}
  - {name: boosted, services: "boost/*", startup_boost: {factor: 4, duration: 10s}}
  - {name: live, services: "live/*", rule: live}
`

// cases share one Tidemark. Its brake lets ten services scale down, and they have nine that do.
var cases = []struct {
	name, pool string
	play       func(*site)
}{
	{"database-gets-a-larger-node", "database", databaseGetsALargerNode},
	{"scale-out-keeps-a-rescue", "scale-out", scaleOutKeepsARescue},
	{"throttled-pod-gets-a-node", "shop", throttledPodGetsANode},
	{"replica-without-disruption-stays", "none", replicaWithoutDisruptionStays},
	{"boost-buys-no-node", "boost", boostBuysNoNode},
	{"quiet-fleet-is-not-evicted", "quiet", quietFleetIsNotEvicted},
	{"live-gets-its-room-back", "live", liveGetsItsRoomBack},
}

func TestBesideKarpenter(t *testing.T) {
	testenv.Only(t, "karpenter")
	example := regexp.MustCompile(`(?m)^  - \{.*shop/web-\*.*move_when_short: true.*$`).FindString(doctest.Read(t, "docs/guides/packed-clusters.md"))
	require.NotEmpty(t, example, "the manual's example of move_when_short")

	cluster := karpentertest.Start(t, cmp.Or(*logs, t.TempDir()))
	values, pools := karpentertest.Values{Policy: policies + example}, map[string]*karpentertest.Pool{}
	for _, c := range cases {
		pools[c.pool] = cluster.NewPool(t, c.pool)
		values.Namespaces = append(values.Namespaces, c.pool)
	}
	sequencePools := newSequencePools(t, cluster, "steady", &values)
	release := cluster.Install(t, "tidemark", values)

	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			c.play(newSite(t, pools[c.pool], release))
		})
	}
	t.Run("webhook-outlives-a-drain", func(t *testing.T) {
		t.Parallel()
		webhookOutlivesADrain(t, cluster)
	})
	t.Run("sequences", func(t *testing.T) {
		t.Parallel()
		playSequences(t, release, sequencePools)
	})
}

func databaseGetsALargerNode(s *site) {
	db := s.addDatabase("db", 1, sim.Guaranteed(500, 7*gi))
	s.start()
	begin := time.Now()
	db.needMemory(10 * gi)
	arrival := s.awaitNode(begin, 10*gi)
	s.await(patience, "the database serves", db.isWell)
	s.measured("the database served %.0f s after the node's arrival, and %.0f s after its first kill", time.Since(arrival).Seconds(), time.Since(begin).Seconds())
	assert.Less(s.t, time.Since(arrival), time.Minute)

	recovered := time.Now()
	s.run(3 * time.Minute)
	s.expectNone(s.records(sim.Killed, recovered))
	s.await(patience, "the database still serves", db.isWell)
}

// scaleOutKeepsARescue has more Pending pods than Karpenter writes Events for, and nodes that take long.
func scaleOutKeepsARescue(s *site) {
	web := s.addDeployment("web", 1, sim.Guaranteed(250, 512*mi))
	s.start()
	web.rescue(560 * mi)
	s.Open(s.t, 100*time.Second)
	begin := time.Now()
	sim.SetReplicas(web.manifest, 30)
	web.deploy()
	arrival := s.awaitNode(begin, 0)
	s.await(patience, "all replicas serve", web.isWell)
	s.measured("30 replicas served %.0f s after the first node's arrival", time.Since(arrival).Seconds())
	assert.Less(s.t, time.Since(arrival), time.Minute)
	s.expectNone(s.records(sim.Killed, begin))
	s.expectNone(s.evictionsBy(karpentertest.Agent))
}

func throttledPodGetsANode(s *site) {
	web := s.addDeployment("web-front", 2, sim.Guaranteed(650, 512*mi))
	s.start()
	require.Len(s.t, s.Nodes(), 1)
	begin := time.Now()
	web.wantCPU(1500)
	s.observe = func() { require.Positive(s.t, web.count(sim.IsServing), "a replica serves at all times") }
	haveTheirCPU := func() bool { return web.count(web.hasItsCPU) == 2 }
	s.await(16*time.Minute, "both replicas have the CPU that they want", haveTheirCPU)
	s.measured("both replicas had their CPU after %.0f s and %d evictions", time.Since(begin).Seconds(), len(s.evictionsBy(karpentertest.Agent)))
	s.run(2 * time.Minute)
	assert.True(s.t, haveTheirCPU(), "Karpenter leaves them the room")
}

// awaitConsolidation waits until Karpenter has put the pods on one node of some price.
func (s *site) awaitConsolidation(cores, gib float64) {
	s.t.Helper()
	s.await(2*patience, "the pods are scaled down, and Karpenter packs them", func() bool {
		return s.Bill() == cores*karpentertest.CorePrice+gib*karpentertest.GiBPrice && s.isWell()
	})
}

func replicaWithoutDisruptionStays(s *site) {
	db := s.addDatabase("fixed-db", 2, sim.Guaranteed(500, 7*gi))
	db.writeHistory(400, 3*gi)
	s.start()
	s.awaitConsolidation(2, 8)
	assert.NotEmpty(s.t, s.evictionsBy(karpentertest.Karpenter))
	s.run(time.Minute) // Components report once a minute.
	assert.Regexp(s.t, "(?i)autoscaler|karpenter", db.status(), "the status warns while the database is well")

	begin := time.Now()
	db.needMemory(6 * gi)
	s.run(4 * time.Minute)
	s.expectNone(s.evictionsBy(karpentertest.Agent))
	s.expectNone(s.records(sim.Created, begin))
	assert.False(s.t, db.isWell())
	assert.Contains(s.t, db.status(), s.Nodes()[0].Name, "the status names the full node")
	s.t.Log("the status says:", db.status())
}

// webhookOutlivesADrain has a Tidemark of its own, whose agent shares the nodes of the databases and starts slower than they stop.
func webhookOutlivesADrain(t *testing.T, cluster *karpentertest.Cluster) {
	pool := cluster.NewPool(t, "drain")
	pool.Open(t, 0)
	values := karpentertest.Values{Policy: "defaults: {mode: enforce}", Namespaces: []string{pool.Name}, AgentPool: pool, AgentStart: 25 * time.Second}
	s := newSite(t, pool, cluster.Install(t, "tidemark-drained", values))
	db := s.addDatabase("db", 3, sim.Guaranteed(250, 512*mi))
	s.start()
	db.rescue(560 * mi)

	begin := time.Now()
	s.ReplaceNodes(t)
	s.awaitNewNodes(begin)
	// The second time, no new node is there beforehand.
	second := time.Now()
	for _, node := range s.Nodes() {
		s.Drain(t, node.Name)
	}
	s.awaitNewNodes(second)

	created := s.records(sim.Created, begin)
	require.GreaterOrEqual(t, len(created), 2*db.replicas())
	s.measured("%d pods were created in two drains of all nodes", len(created))
	s.expectNone(slices.DeleteFunc(created, func(record sim.Record) bool { return sizeOf(&record.Pod.Spec).MemoryLimit >= db.program.Memory }))
	s.expectNone(s.records(sim.Killed, begin))
}

func (s *site) awaitNewNodes(since time.Time) {
	s.t.Helper()
	s.await(patience, "the old nodes are gone, and all pods serve", func() bool {
		hasOldNode := slices.ContainsFunc(s.Nodes(), func(node *corev1.Node) bool { return node.CreationTimestamp.Time.Before(since) })
		return !hasOldNode && s.isWell() && areServing(s.tidemark.AgentPods())
	})
}

func areServing(pods []*corev1.Pod) bool {
	return len(pods) > 0 && !slices.ContainsFunc(pods, func(pod *corev1.Pod) bool { return !sim.IsServing(pod) })
}

// boostBuysNoNode has a node with 650m free. That is enough for the boost of the small database, but not for that of the other.
func boostBuysNoNode(s *site) {
	db, small := s.addDatabase("db", 3, sim.Guaranteed(400, 512*mi)), s.addDatabase("small", 1, sim.Guaranteed(50, 512*mi))
	s.start()
	s.awaitConsolidation(2, 4)
	s.run(30 * time.Second)

	begin := time.Now()
	s.kubectl("delete", "pod", "small-0", "--wait=false")
	s.await(time.Minute, "a pod that has room is boosted", func() bool { return slices.Contains(small.cpuLimits(), 200) })
	for _, pods := range []string{"db-0", "db-1 db-2", "db-0 db-1 db-2 small-0"} {
		s.kubectl(append([]string{"delete", "pod", "--wait=false"}, strings.Fields(pods)...)...)
		s.run(15 * time.Second)
		s.await(patience, "the successors serve, and their boosts have ended", func() bool { return s.isWell() && slices.Max(db.cpuLimits()) == 400 })
	}
	s.expectNone(s.records(sim.NodeOrdered, begin))
	s.expectNone(s.evictionsBy(karpentertest.Agent))
}

// quietFleetIsNotEvicted has steady workloads that are too large. Tidemark scales them down, and Karpenter then moves them.
func quietFleetIsNotEvicted(s *site) {
	burstable := sim.Size{CPURequest: 1000, MemoryRequest: 2 * gi, MemoryLimit: 4 * gi}
	s.addDeployment("web", 4, burstable).writeHistory(250, 600*mi)
	s.addDeployment("api", 3, sim.Guaranteed(2000, 4*gi)).writeHistory(600, 1500*mi)
	s.addDeployment("worker", 2, burstable).writeHistory(700, 400*mi)
	s.addDatabase("cache", 1, sim.Guaranteed(1000, 8*gi)).writeHistory(100, 2*gi)
	s.addDatabase("queue", 2, burstable).writeHistory(200, gi)
	db := s.addDatabase("db", 3, sim.Guaranteed(2000, 12*gi))
	db.spec().Affinity = sim.OnePerNode(db.name)
	db.writeHistory(500, 4*gi)
	s.start()
	s.run(20 * time.Minute)
	s.expectNone(s.evictionsBy(karpentertest.Agent))
	s.expectNone(s.records(sim.Killed, time.Time{}))
	s.await(patience, "all replicas serve on cheaper nodes", func() bool { return s.isWell() && s.Bill() < s.firstBill })
	s.measured("the bill fell from %.0f to %.0f, and Karpenter evicted %d pods", s.firstBill, s.Bill(), len(s.evictionsBy(karpentertest.Karpenter)))
}

// liveGetsItsRoomBack has a service give its CPU away at night, and lose its node for that. When its load returns, only a move makes
// Karpenter add one.
func liveGetsItsRoomBack(s *site) {
	api := s.addDeployment("api", 2, sim.Guaranteed(1800, 512*mi))
	api.writeHistory(200, 420*mi)
	s.start()
	s.awaitConsolidation(2, 4)
	s.measured("at night, the replicas had %v millicores, and Karpenter evicted %d", api.cpuLimits(), len(s.evictionsBy(karpentertest.Karpenter)))

	begin := time.Now()
	api.wantCPU(1500)
	s.await(16*time.Minute, "both replicas have the CPU that they want", func() bool { return api.count(api.hasItsCPU) == 2 })
	s.measured("both replicas had their CPU after %.0f s and %d evictions", time.Since(begin).Seconds(), len(s.evictionsBy(karpentertest.Agent)))
}
