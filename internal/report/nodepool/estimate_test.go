package nodepool

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/recommender/size"
)

const gi = 1 << 30

var prices = Prices{Core: 25, GiB: 2.5}

// fourNodes cost 280 each, and have a replica of the service db with 1 core and 20 GiB.
func fourNodes(change func(i int, node *Node, pod *Pod)) []Node {
	nodes := make([]Node, 4)
	for i := range nodes {
		pod := Pod{Namespace: "shop", Name: fmt.Sprint("db-", i), Workload: "StatefulSet/db", Containers: []Container{{Service: "db", Requests: Resources{1000, 20 * gi}}}}
		nodes[i] = Node{Name: fmt.Sprint("node-", i), Pool: "main", Capacity: Resources{8000, 32 * gi}, Allocatable: Resources{7900, 31 * gi}}
		if change != nil {
			change(i, &nodes[i], &pod)
		}
		nodes[i].Pods = append(nodes[i].Pods, pod)
	}
	return nodes
}

func TestEstimateCountsWhatKeepsNodes(t *testing.T) {
	small := size.Size{MemoryBytes: 6 * gi}
	beside := func(containers ...Container) func(int, *Node, *Pod) {
		return func(_ int, _ *Node, pod *Pod) { pod.Containers = slices.Concat(containers, pod.Containers) }
	}
	for name, c := range map[string]struct {
		size   size.Size
		change func(int, *Node, *Pod)
		want   Outcome
		binds  Bound
	}{
		"smaller pods":             {small, nil, Outcome{1, 280}, ByMemory},
		"not small enough":         {size.Size{MemoryBytes: 16 * gi}, nil, Outcome{4, 1120}, ByMemory},
		"the other resource":       {size.Size{CPUMillis: 100}, nil, Outcome{4, 1120}, ByMemory},
		"more CPU":                 {size.Size{CPUMillis: 3000, MemoryBytes: gi}, nil, Outcome{2, 560}, ByCPU},
		"larger than any node":     {size.Size{MemoryBytes: 40 * gi}, nil, Outcome{4, 2240}, ByMemory},
		"more replicas":            {size.Size{Replicas: 9}, nil, Outcome{9, 2520}, ByMemory},
		"fewer replicas":           {size.Size{Replicas: 3}, nil, Outcome{3, 840}, ByMemory},
		"limit of pods":            {small, func(_ int, n *Node, _ *Pod) { n.MaxPods = 2 }, Outcome{2, 560}, ByPods},
		"volumes":                  {small, func(_ int, _ *Node, p *Pod) { p.OtherPermille = OtherPermille(12, nil, nil) }, Outcome{2, 560}, ByOther},
		"classes":                  {small, func(i int, n *Node, _ *Pod) { n.Class = fmt.Sprint(i % 2) }, Outcome{2, 560}, ByMemory},
		"apart":                    {small, func(_ int, _ *Node, p *Pod) { p.StaysApart = true }, Outcome{4, 1120}, ByReplicas},
		"zones":                    {small, func(i int, n *Node, p *Pod) { n.Zone, p.StaysInZone = fmt.Sprint(i%3), true }, Outcome{3, 840}, ByZones},
		"pinned pods":              {small, func(_ int, _ *Node, p *Pod) { p.Pin = Budget }, Outcome{4, 1120}, ByPins},
		"pinned nodes":             {small, func(_ int, n *Node, _ *Pod) { n.Pin = DoNotDisrupt }, Outcome{4, 1120}, ByPins},
		"one pinned node":          {small, func(i int, n *Node, _ *Pod) { n.Pin = map[int]Pin{0: DoNotDisrupt}[i] }, Outcome{1, 280}, ByPins},
		"not sized":                {small, func(_ int, _ *Node, p *Pod) { p.Containers[0].Service = "" }, Outcome{4, 1120}, ByMemory},
		"requests of the pod":      {small, func(_ int, _ *Node, p *Pod) { p.Requests.MemoryBytes = 20 * gi }, Outcome{4, 1120}, ByMemory},
		"overhead":                 {small, func(_ int, _ *Node, p *Pod) { p.Overhead.MemoryBytes = 6 * gi }, Outcome{2, 560}, ByMemory},
		"OpenCost, but not of all": {small, func(i int, n *Node, _ *Pod) { n.HourlyCost = []float64{math.NaN(), 1, 0, math.Inf(1)}[i] }, Outcome{1, 730}, ByMemory},
		"init container":           {small, beside(Container{"db", Init, Resources{0, 20 * gi}}), Outcome{4, 1120}, ByMemory},
		"init before a sidecar":    {small, beside(Container{"", Init, Resources{0, 12 * gi}}, Container{"", Sidecar, Resources{0, 6 * gi}}), Outcome{2, 560}, ByMemory},
		"init after a sidecar":     {small, beside(Container{"", Sidecar, Resources{0, 6 * gi}}, Container{"", Init, Resources{0, 12 * gi}}), Outcome{4, 1120}, ByMemory},
		"daemons": {small, func(_ int, n *Node, _ *Pod) {
			n.Pods = []Pod{{Name: "logs", IsDaemon: true, Pin: LocalVolume, Containers: []Container{{Requests: Resources{0, 11 * gi}}}}}
		}, Outcome{2, 560}, ByMemory},
	} {
		t.Run(name, func(t *testing.T) {
			pool := Estimate(fourNodes(c.change), Sizes{"db": c.size}, prices).Pools[0]
			require.Equal(t, Outcome{4, pool.Cost}, pool.Packed)
			require.Equal(t, c.want, pool.SameTypes)
			require.Equal(t, c.binds, pool.Binds)
		})
	}
}

func TestSummaryKeepsWhatIsIdleApartFromWhatSizesAdd(t *testing.T) {
	nodes := fourNodes(func(_ int, _ *Node, pod *Pod) { pod.Containers[0].Requests.MemoryBytes = 15 * gi })
	nodes = append(nodes, Node{Name: "gpu", LeftOut: GPU}, Node{Name: "new"})
	sizes := Sizes{"db": {CPUMillis: 100, MemoryBytes: gi}}
	require.Equal(t, []string{
		"The nodes cost 1,120 EUR a month, and could cost about 280: packing today's pods would save 560, and the recommended sizes would save 280.",
		"With other types of node, they could cost about 70 EUR.",
		"The estimate counts the nodes and pods of this moment, so under autoscalers it varies with the time of day.",
		"The bill falls only if a node autoscaler, or you, move pods and remove nodes.",
		"Nodes that are left out: GPU (1), incomplete data (1).",
	}, Estimate(nodes, sizes, prices).Summary("EUR"))
	require.Equal(t, "Nodes: 4 now, an estimated 2 if today's pods were packed, and 1 with the recommended sizes.", Estimate(nodes, sizes, Prices{}).Summary("")[0])
	require.Contains(t, Estimate(nodes, nil, prices).Summary("EUR")[0], "sizes would save nothing")
	require.Contains(t, Estimate(nodes, Sizes{"db": {Replicas: 5}}, prices).Summary("EUR")[0], "sizes would add 280")
}

func TestSmallerTypesHoldNoMoreThanIsKnown(t *testing.T) {
	for name, c := range map[string]struct {
		pods          int
		otherPermille int64
		want          Outcome
	}{
		"what 2 cores take on EKS": {pods: 29, want: Outcome{1, 60}},
		"a pod more":               {pods: 30, want: Outcome{1, 120}},
		"more than 4 cores take":   {pods: 59, want: Outcome{1, 240}},
		"half of the huge pages":   {pods: 2, otherPermille: 250, want: Outcome{1, 120}},
	} {
		node := fourNodes(nil)[0]
		node.MaxPods = 110
		node.Pods = slices.Repeat([]Pod{{OtherPermille: c.otherPermille, Containers: []Container{{Requests: Resources{10, 1 << 20}}}}}, c.pods)
		require.Equal(t, c.want, Estimate([]Node{node}, nil, prices).Total().AnyType, name)
	}
}

func TestLargeNodeIsReplacedBeforeSmallOnesFillIt(t *testing.T) {
	node := func(cores, gib int64, pods int) Node {
		capacity := Resources{1000 * cores, gib * gi}
		pod := Pod{Containers: []Container{{Requests: Resources{100, 4 * gi}}}}
		return Node{Name: fmt.Sprint(gib, pods), Pool: "any", Capacity: capacity, Allocatable: capacity, Pods: slices.Repeat([]Pod{pod}, pods)}
	}
	nodes := []Node{node(16, 128, 32), node(16, 128, 14), node(4, 32, 3)} // 49 pods are one more than 128 and 64 GiB take.
	require.Equal(t, Outcome{3, 720 + 360 + 60}, Estimate(nodes, nil, prices).Total().AnyType)
}

func TestPricesThatContradictTheOthersDoNotCount(t *testing.T) {
	for name, c := range map[string]struct {
		hourly  [4]float64
		prices  Prices
		want    float64
		caveats string
	}{
		"spot nodes":             {[4]float64{1, 1, 0.1, 0.1}, Prices{}, 2.2 * HoursPerMonth, "^$"},
		"one is far too high":    {[4]float64{1, 1, 1, 150}, Prices{}, 4 * HoursPerMonth, "1, such as 150 an hour for node-3"},
		"one is far too low":     {[4]float64{0.001, 1, 1, 1}, Prices{}, 4 * HoursPerMonth, "1, such as 0.001 an hour for node-0"},
		"all against the user's": {[4]float64{30, 30, 30, 30}, prices, 1120, "4, such as 30 an hour"},
	} {
		report := Estimate(fourNodes(func(i int, n *Node, _ *Pod) { n.HourlyCost = c.hourly[i] }), nil, c.prices)
		require.InDelta(t, c.want, report.Total().Cost, 0.01, name)
		require.Regexp(t, c.caveats, strings.Join(report.Caveats, " "), name)
	}
}

func TestNodeWithMoreRoomThanCapacityIsLeftOut(t *testing.T) {
	nodes := fourNodes(nil)
	nodes[0].Allocatable.MemoryBytes *= 8
	report := Estimate(nodes, nil, prices)
	require.Equal(t, []LeftOut{{Unknown, 1}}, report.LeftOut)
	require.Equal(t, 3, report.Total().Packed.Nodes)
}

func TestPoolsWithoutAPriceAreCountedInNodes(t *testing.T) {
	nodes := fourNodes(nil)
	nodes[0].Pool, nodes[0].HourlyCost = "priced", 1
	summary := Estimate(nodes, Sizes{"db": {MemoryBytes: gi}}, Prices{}).Summary("USD")
	require.Contains(t, strings.Join(summary, " "), "Their nodes: 3 now, an estimated 3 if today's pods were packed, and 1 with")
}

func TestNodesThatNobodyPaysForAreNotSaved(t *testing.T) {
	overfull := fourNodes(func(_ int, _ *Node, pod *Pod) { pod.Containers[0].Requests = Resources{7000, 40 * gi} })
	summary := Estimate(overfull, Sizes{"db": {MemoryBytes: 30 * gi}}, prices).Summary("USD")
	require.Contains(t, summary[0], "sizes would save nothing")
	require.NotContains(t, summary[1], "other types")
}

func TestCaveatsSayWhatTheFiguresLeaveOut(t *testing.T) {
	small := size.Size{MemoryBytes: gi}
	for name, c := range map[string]struct {
		change func(int, *Node, *Pod)
		sizes  Sizes
		prices Prices
		want   string
	}{
		"nothing":                  {sizes: Sizes{"db": small, "unchanged": {}}, prices: prices, want: "^$"},
		"a service elsewhere":      {sizes: Sizes{"db": small, "far": small}, want: "1 of 2 resizes.* far.$"},
		"no pool at all":           {sizes: Sizes{"db": small}, change: func(_ int, n *Node, _ *Pod) { n.LeftOut = GPU }, want: "^$"},
		"no request of memory":     {change: func(_ int, _ *Node, p *Pod) { p.Containers[0].Requests.MemoryBytes = 0 }, want: "4, such as db-0"},
		"daemons without requests": {change: func(_ int, _ *Node, p *Pod) { p.IsDaemon, p.Containers = true, nil }, want: "^$"},
		"only a price of CPU":      {prices: Prices{Core: 20}, want: "give --memory-price"},
		"only a price of memory":   {prices: Prices{GiB: 3}, want: "give --cpu-price"},
		"one price and OpenCost":   {prices: Prices{GiB: 3}, change: func(_ int, n *Node, _ *Pod) { n.HourlyCost = 1 }, want: "^$"},
	} {
		require.Regexp(t, c.want, strings.Join(Estimate(fourNodes(c.change), c.sizes, c.prices).Caveats, " "), name)
	}
}

func TestNotesNameTheirClusters(t *testing.T) {
	require.Equal(t, []string{"eu, us: Both.", "us: One."}, Notes{"eu": {"Both."}, "us": {"One.", "Both."}}.Sentences())
	require.Equal(t, []string{"Unnamed."}, Notes{"": {"Unnamed."}}.Sentences())
}

func TestPinsOfExpensiveNodesComeFirst(t *testing.T) {
	nodes := fourNodes(func(i int, node *Node, _ *Pod) { node.HourlyCost = float64(i + 1) })
	nodes[0].Pin, nodes[1].Pods[0].Pin = ScaleDownDisabled, LocalVolume
	nodes[2].Pods[0].Containers = append(nodes[2].Pods[0].Containers, Container{Kind: Init, Requests: Resources{1000, 20 * gi}})
	report := Estimate(nodes, Sizes{"db": {MemoryBytes: 6 * gi}}, prices)
	var sentences []string
	for _, pin := range report.Pins {
		sentences = append(sentences, pin.Sentence("USD"))
	}
	require.Equal(t, []string{
		"shop/db-1 pins the node node-1 (1,460 USD a month): it has a local volume. Move its data to a network volume.",
		"The node node-0 (730 USD a month) has the annotation cluster-autoscaler.kubernetes.io/scale-down-disabled. Remove it.",
		"shop/db-2 reserves room for an init container on the node node-2 (2,190 USD a month). Replace the pod with one whose init container requests less.",
	}, sentences)
	require.Equal(t, Resources{0, 14 * gi}, report.Reserved)
	require.Equal(t, 2, report.Total().Pinned)
}

func TestOnlyStatefulReplicasThatAreApartStayApart(t *testing.T) {
	for workload, want := range map[string]bool{"StatefulSet/db": true, "Cluster/db": true, "Deployment/db": false, "StatefulSet/together": false} {
		nodes := fourNodes(func(_ int, _ *Node, pod *Pod) { pod.Workload = workload })
		nodes[3].Pods = append(nodes[3].Pods, Pod{Namespace: "shop", Workload: "StatefulSet/together"}, Pod{Namespace: "lab", Workload: workload})
		GuessApart(nodes)
		require.Equal(t, want, nodes[0].Pods[0].StaysApart, workload)
	}
}

func TestReplicasThatAreSpreadEvenlyKeepTheirZones(t *testing.T) {
	for zones, want := range map[string]int{"abca": 3, "abab": 2, "aaab": 1, "aaaa": 1} {
		nodes := fourNodes(func(i int, node *Node, _ *Pod) { node.Zone = zones[i : i+1] })
		GuessSpread(nodes)
		require.Equal(t, want, Estimate(nodes, Sizes{"db": {MemoryBytes: gi}}, prices).Total().SameTypes.Nodes, zones)
	}
}

// fleetShape describes random nodes of mixed types in three zones. They are about three quarters full, and some are overfull.
type fleetShape struct{ pools, nodes, podsPerNode, services int }

func (f fleetShape) generate(random *rand.Rand) ([]Node, Sizes) {
	draw := func() Resources {
		return Resources{random.Int64N(24_000 / int64(f.podsPerNode)), random.Int64N(96 * gi / int64(f.podsPerNode))}
	}
	nodes, sizes := make([]Node, f.nodes), Sizes{}
	for i := range nodes {
		capacity := Resources{16_000 << (random.IntN(5) / 4), 64 * gi << (random.IntN(5) / 4)}
		node := &nodes[i]
		*node = Node{
			Name: fmt.Sprint(i), Pool: fmt.Sprint(i % f.pools), Zone: fmt.Sprint(random.IntN(3)),
			Capacity: capacity, Allocatable: capacity.minus(Resources{100, gi}), MaxPods: int64(f.podsPerNode * (1 + random.IntN(3))),
		}
		for j := range f.podsPerNode {
			number := (i*f.podsPerNode + j) % f.services
			service, recommended := fmt.Sprint(number), draw()
			sizes[service] = size.Size{CPUMillis: recommended.CPUMillis / 2, MemoryBytes: recommended.MemoryBytes * 3 / 4}
			node.Pods = append(node.Pods, Pod{
				Name: service, Workload: service, IsDaemon: j == 1, StaysApart: number%7 == 3, StaysInZone: number%5 == 2,
				Containers: []Container{{Service: service, Requests: draw()}},
			})
		}
		if random.IntN(8) == 0 {
			node.Pods[0].Pin = NoOwner
		}
	}
	return nodes, sizes
}

func drawFleet(t *rapid.T) ([]Node, Sizes, *rand.Rand) {
	shape := fleetShape{
		pools: rapid.IntRange(1, 2).Draw(t, "pools"), nodes: rapid.SampledFrom([]int{1, 3, 8, 15, 30, groupSize + 10}).Draw(t, "nodes"),
		podsPerNode: rapid.IntRange(1, 8).Draw(t, "pods"), services: rapid.IntRange(1, 100).Draw(t, "services"),
	}
	random := rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0))
	nodes, sizes := shape.generate(random)
	return nodes, sizes, random
}

func TestPackingLosesNoPodOverfillsNoNodeAndKeepsPinnedNodes(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		nodes, sizes, _ := drawFleet(t)
		sizes["0"] = size.Size{CPUMillis: rapid.Int64().Draw(t, "CPU"), MemoryBytes: rapid.Int64().Draw(t, "memory")}
		for _, pool := range groupByPool(nodes, prices) {
			sameTypes, anyType := pool.strategies(prices)
			checkPacking(t, pool, sizes, sameTypes.consolidate(pool.place(sizes, nil)))
			checkPacking(t, pool, sizes, anyType.consolidate(pool.place(sizes, nil)))
		}
	})
}

func checkPacking(t *rapid.T, pool *pricedPool, sizes Sizes, bins []*bin) {
	var wanted, placed load
	daemons := map[*pricedNode]load{}
	for _, node := range pool.nodes {
		for _, pod := range node.pods {
			if pod.IsDaemon {
				daemons[node] = daemons[node].plus(pod.load(sizes))
			} else {
				wanted = wanted.plus(pod.load(sizes))
			}
		}
		if node.Pods[0].Pin != "" {
			require.True(t, slices.ContainsFunc(bins, func(b *bin) bool { return b.origin == node && b.cost() >= node.cost }), "a pinned node is saved")
		}
	}
	for _, b := range bins {
		used, seen := daemons[b.origin], map[int]bool{}
		for _, it := range b.items {
			if (it.apart != 0 && seen[it.apart]) || (it.zone != "" && it.zone != b.origin.Zone) {
				t.Fatalf("%+v may not be on this node", it)
			}
			used, placed, seen[it.apart] = used.plus(it.load), placed.plus(it.load), true
		}
		require.LessOrEqual(t, used.shareOf(b.nodeType.room), 1.0)
	}
	require.Equal(t, wanted, placed)
}

func TestOrderOfNodesAndPodsChangesNothing(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		nodes, sizes, random := drawFleet(t)
		sizes["0"] = size.Size{Replicas: random.Int64N(10)}
		want := Estimate(nodes, sizes, prices)
		random.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
		for _, node := range nodes {
			random.Shuffle(len(node.Pods), func(i, j int) { node.Pods[i], node.Pods[j] = node.Pods[j], node.Pods[i] })
		}
		require.Equal(t, want, Estimate(nodes, sizes, prices))
	})
}

func TestSmallerPodsAndMoreTypesNeverCostMore(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		nodes, _, _ := drawFleet(t)
		for _, pool := range Estimate(nodes, Sizes{"2": {MemoryBytes: 1}}, prices).Pools {
			require.LessOrEqual(t, pool.SameTypes.Cost, pool.Packed.Cost)
			require.LessOrEqual(t, pool.AnyType.Cost, min(pool.SameTypes.Cost, pool.PackedAnyType.Cost)+1e-6)
		}
	})
}

// BenchmarkEstimate has 5,000 nodes with 150,000 pods, the most that Kubernetes supports.
func BenchmarkEstimate(b *testing.B) {
	for name, shape := range map[string]fleetShape{
		"50 pools":                  {50, 5000, 30, 15_000},
		"one pool":                  {1, 5000, 30, 15_000},
		"one pool, different sizes": {1, 5000, 30, 150_000},
		"one pool, few workloads":   {1, 5000, 30, 60},
	} {
		b.Run(name, func(b *testing.B) {
			nodes, sizes := shape.generate(rand.New(rand.NewPCG(1, 0)))
			for b.Loop() {
				Estimate(nodes, sizes, prices)
			}
		})
	}
}
