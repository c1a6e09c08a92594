package demo

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/internal/demo/fleet"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/report/nodepool"
	"github.com/tidemark-project/tidemark/internal/report/nodepool/poolapi"
	"github.com/tidemark-project/tidemark/internal/report/savings"
	"github.com/tidemark-project/tidemark/internal/wait/ctxtime"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// This file simulates the nodes on which the demo's services run, so that the demo can show savings in nodes. It packs the pods onto the
// nodes of three pools, and stores those nodes in ClickHouse, as the component that watches a real cluster would.
//
// A service is one container of a workload with all its replicas. It is named "namespace/workload" for the main container, and
// "namespace/workload:container" for a sidecar. The namespace is also called the tenant, and the fleet is the list of all services.

// nodesSource is the name under which the demo reports its nodes.
const nodesSource = "demo"

// pool is a simulated node pool.
type pool struct {
	name       string
	tenants    []string // the namespaces whose pods run here; empty for the last pool, which takes all others
	cores, gib int64    // the size of each node
	keepsNodes bool     // no autoscaler removes its nodes, so it never shrinks
}

var pools = []pool{
	{name: "analytics", tenants: []string{"analytics", "research", "ads"}, cores: 64, gib: 256},
	{name: "payments", tenants: []string{"payments", "identity"}, cores: 48, gib: 192, keepsNodes: true},
	{name: "general", cores: 48, gib: 192},
}

// cluster simulates the scheduler and the node autoscaler for a generated fleet.
type cluster struct {
	fleet *fleet.Fleet
	kept  map[string]int // by the name of a pool with keepsNodes: how many nodes it has reached
}

// saveHistory writes a row for each pool and each hour of the last 8 days. changes has each size that a service was given in that time.
func (c *cluster) saveHistory(ctx context.Context, tables *clickhouse.DB, changes []model.Service, now time.Time) error {
	const hoursPerPacking = 4 // The pods are packed anew only this often, so that the demo starts quickly.
	changes = slices.SortedStableFunc(slices.Values(changes), func(a, b model.Service) int { return a.Time.Compare(b.Time) })
	sizes := make([]size.Size, len(c.fleet.Services))
	var (
		rows  []clickhouse.PoolHour
		nodes []nodepool.Node
	)
	for hour := range int(recommender.Window / time.Hour) {
		at := now.Add(time.Duration(hour)*time.Hour - recommender.Window)
		for len(changes) > 0 && !changes[0].Time.After(at) {
			sizes[c.fleet.Find(changes[0].Name)] = changes[0].Size
			changes = changes[1:]
		}
		if hour%hoursPerPacking == 0 {
			nodes = c.schedule(func(service int) size.Size { return sizes[service] })
		}
		rows = append(rows, clickhouse.MeasurePools(nodes, at)...)
	}
	return tables.SavePoolHours(ctx, "", nodesSource, rows)
}

// report writes the present nodes every minute, until the context ends.
func (c *cluster) report(ctx context.Context, tables *clickhouse.DB) {
	for ctx.Err() == nil {
		request := poolapi.EncodeNodes(c.schedule(c.fleet.Size))
		request.Source = nodesSource
		_ = tables.SaveNodes(ctx, request, time.Now()) // The demo already says when ClickHouse is down.
		ctxtime.Sleep(ctx, time.Minute)
	}
}

// schedule builds the pods of all services, packs them onto nodes, and returns the nodes. sizeOf returns the requests of the service with
// an index in the fleet.
func (c *cluster) schedule(sizeOf func(service int) size.Size) (nodes []nodepool.Node) {
	pods := make([][]nodepool.Pod, len(pools)) // by the index of their pool
	for i := range c.fleet.Services {
		service, requests := &c.fleet.Services[i], sizeOf(i)
		tenant := savings.Tenant(service.Name)
		poolIndex := slices.IndexFunc(pools, func(p pool) bool { return len(p.tenants) == 0 || slices.Contains(p.tenants, tenant) })
		if isSidecar := strings.Contains(service.Name, ":"); !isSidecar {
			for _, name := range service.Replicas() {
				pod := nodepool.Pod{Namespace: tenant, Name: name, Workload: "StatefulSet/" + service.Workload.GetName(), StaysApart: true}
				if isPinned(service) { // The simulated platform refuses to resize it, and does not let its pods be evicted either.
					pod.Pin = nodepool.DoNotDisrupt
				}
				pods[poolIndex] = append(pods[poolIndex], pod)
			}
		}
		// The fleet lists a sidecar right after its main container. So for both, the pods of their workload are the last ones that were
		// appended to the pool. replicas shares its array with pods, so the loop adds the container to those pods.
		replicas := pods[poolIndex][len(pods[poolIndex])-int(service.Size.Replicas):]
		for r := range replicas {
			replicas[r].Containers = append(replicas[r].Containers, nodepool.Container{
				Service: service.Name, Requests: nodepool.Resources{CPUMillis: requests.CPUMillis, MemoryBytes: requests.MemoryBytes},
			})
		}
	}
	for i, p := range pools {
		placed := p.place(pods[i], c.kept[p.name])
		if p.keepsNodes {
			c.kept[p.name] = len(placed)
		}
		nodes = append(nodes, placed...)
	}
	return nodes
}

// place puts each pod on the first node with room, and returns at least minNodes nodes.
func (p pool) place(pods []nodepool.Pod, minNodes int) (nodes []nodepool.Node) {
	const openNodes = 50          // Only so many of the newest nodes are tried, or a large fleet would take long.
	var free []nodepool.Resources // what is left on each of the nodes
	addNode := func() {
		// Each node reserves 500 millicores and 6 GiB for the system.
		room := nodepool.Resources{CPUMillis: p.cores*1000 - 500, MemoryBytes: (p.gib - 6) << 30}
		free = append(free, room)
		nodes = append(nodes, nodepool.Node{
			Name: fmt.Sprintf("%s-%d", p.name, len(nodes)+1), Pool: p.name, MaxPods: 110,
			Capacity: nodepool.Resources{CPUMillis: p.cores * 1000, MemoryBytes: p.gib << 30}, Allocatable: room,
		})
	}
	nodeIndex := 0
	for i, pod := range pods {
		var cpu, memory int64
		for _, c := range pod.Containers {
			cpu, memory = cpu+c.Requests.CPUMillis, memory+c.Requests.MemoryBytes
		}
		if i > 0 && pod.Workload == pods[i-1].Workload {
			nodeIndex++ // Replicas must not share a node, so the search starts after the node of the previous one.
		} else {
			nodeIndex = max(0, len(nodes)-openNodes)
		}
		for nodeIndex < len(nodes) && (free[nodeIndex].CPUMillis < cpu || free[nodeIndex].MemoryBytes < memory) {
			nodeIndex++
		}
		if nodeIndex == len(nodes) {
			addNode()
		}
		nodes[nodeIndex].Pods = append(nodes[nodeIndex].Pods, pod)
		free[nodeIndex].CPUMillis -= cpu
		free[nodeIndex].MemoryBytes -= memory
	}
	for len(nodes) < minNodes {
		addNode()
	}
	return nodes
}
