//go:build linux

package node

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

const (
	// PostgreSQL needs nearly all of its cache for the rows that it is asked for.
	crowdedLimit, crowdedHot = 512, 440
	// A neighbour's manifest, and what it has used for a week.
	neighbourRequest, neighbourLimit, neighbourUses = 192, 768, 40
	// excess is how much the replicas of a neighbour come to use beyond that, together.
	excess = 240
	// unharmedReads is how often a query may read from disk while the database counts as well. Each asks for 50 rows.
	unharmedReads = 0.5
)

// The pods have about 1 GiB together, and all of them use what they request. So the kernel can give a neighbour more only from the
// database's cache, apart from the 100Mi that the kubelet keeps free.
func neighbourAboveItsRequestLeaves(t *testing.T, d *database) {
	const reserved = "{memory: 4800Mi}"
	d.cluster.setKubeletOption(t, "systemReserved", reserved)
	t.Cleanup(func() { d.cluster.setKubeletOption(t, "systemReserved", "{}") })
	await(t, "the kubelet has reserved most of the node", func() bool {
		node, err := d.cluster.client.CoreV1().Nodes().Get(t.Context(), d.cluster.name, metav1.GetOptions{})
		return err == nil && mebibytes(node.Status.Allocatable) < 2048
	})
	d.createPostgres(crowdedLimit)
	before := d.pods.live()[0]

	t.Run("single", func(t *testing.T) { singleNeighbourIsEvictedByTheKubelet(t, d) })
	d.cluster.setKubeletOption(t, "systemReserved", reserved) // A restart ends the taint for memory pressure, which would last for five minutes.
	t.Run("replicated", func(t *testing.T) { replicatedNeighbourIsMoved(t, d) })
	require.Equal(t, before.container("db"), d.pods.live()[0].container("db"), "the database has run throughout")
}

// crowdBeside runs a Deployment until its request has followed its usage down. Another pod then takes the room.
func (d *database) crowdBeside(t *testing.T, replicas int, container string) (neighbour *database, filler *scenario) {
	n := &database{scenario: newScenario(t, d.cluster, fmt.Sprint("neighbour-", replicas))}
	n.up("--policy", writeFile(t, n.dir, "policy.yaml", "defaults: {rule: burstable}"))
	n.create("Deployment", replicas, container)
	seedHistory(t, n.scenario, &tidemarkv1.Size{CpuMillis: 50, MemoryBytes: neighbourRequest << 20, Replicas: int32(replicas)}, neighbourUses, 0)
	n.startSource()
	n.startAgent()
	d.warm(crowdedHot)
	await(t, "its request has followed its usage down", func() bool {
		r := n.evaluate()
		return model.HasReason(r, reason.FollowsUsage) && r.GetCurrent().GetMemoryBytes() < 2*neighbourUses<<20
	})

	filler = n.pack(corev1.ResourceMemory, "0")
	const overhead = 8 // of a pod, beside what its program holds
	holds := filler.pods.live()[0].request() - overhead
	filler.need("db", holds)
	filler.awaitPod("the filler uses its request", func(p pod) bool { return filler.peak(p) >= holds })
	calm := d.load(crowdedHot)
	t.Logf("measured: on the full node, with requests of %dMi for the neighbour: %s", n.pods.live()[0].request(), calm)
	require.Less(t, calm.readsPerQuery, unharmedReads)
	return n, filler
}

func (p pod) isEvictedByKubelet() bool { return p.Status.Reason == "Evicted" }

// By default, the policy lets no agent restart a single replica. So this shows what the kernel and the kubelet do on their own.
func singleNeighbourIsEvictedByTheKubelet(t *testing.T, d *database) {
	n, filler := d.crowdBeside(t, 1, hog("db", neighbourUses, memory(neighbourRequest, neighbourLimit)))
	isEvicted := func() bool { return slices.ContainsFunc(n.pods.all(), pod.isEvictedByKubelet) }
	uses := neighbourUses + excess
	for ; !isEvicted(); uses += excess / 2 {
		require.Less(t, uses, neighbourLimit, "the kubelet evicts it within its limit")
		n.need("db.once", uses)
		for i := 0; i < 4 && !isEvicted(); i++ {
			t.Logf("measured: while it uses %dMi: %s", uses, d.load(crowdedHot))
		}
	}
	t.Log(n.first("it is evicted", pod.isEvictedByKubelet).Status.Message)
	require.False(t, slices.ContainsFunc(filler.pods.all(), pod.isEvictedByKubelet), "a pod within its request stays")

	// Unlike the peak of the day, the floor of an eviction lasts for the whole memory window.
	await(t, "the eviction is a reason", func() bool { return n.reason(reason.EvictedForMemory)+n.reason(reason.Evicted) != "" })
	t.Log(n.reason(reason.EvictedForMemory), n.reason(reason.Evicted))
	filler.leave()
	raised := n.awaitPod("its successor requests what it used", func(p pod) bool { return p.isRunning() && p.request() >= neighbourUses+excess })
	t.Logf("measured: its successor requests %dMi", raised.request())
}

func replicatedNeighbourIsMoved(t *testing.T, d *database) {
	const replicas = 2
	container := hog("db", neighbourUses, memory(neighbourRequest, neighbourLimit))
	n, _ := d.crowdBeside(t, replicas, strings.Replace(container, "mountPath: /need", "mountPath: /need, readOnly: true", 1)) // It has no data.
	n.startSecondNode(nil)

	begin := time.Now()
	n.need("db", neighbourUses+excess/replicas)
	hasLeft := func(p pod) bool { return p.DeletionTimestamp != nil || p.isEvictedByKubelet() }
	d.loadUntil(crowdedHot, "the neighbour has left, and the database reads as little as before", func(now throughput) bool {
		return slices.ContainsFunc(n.pods.all(), hasLeft) && now.readsPerQuery < unharmedReads
	})
	measured(t, "excess to the database's recovery", time.Since(begin), 4*time.Minute) // Most of that refills its cache.
	measured(t, "excess to the first move", n.first("a replica leaves", hasLeft).seen.Sub(begin), 2*time.Minute)
	require.Contains(t, n.eventReasons(), "Moved")
	moved := n.awaitPod("a successor runs on the other node", func(p pod) bool { return p.isRunning() && p.Spec.NodeName == n.second.name })
	require.GreaterOrEqual(t, moved.request(), neighbourUses+excess/replicas)
}
