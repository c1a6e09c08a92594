// Package poolapi converts nodes and estimates to the messages of PoolService, and back.
package poolapi

import (
	"encoding/binary"
	"slices"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/report/nodepool"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// EncodeClusters returns a request for each cluster that the nodes are in.
func EncodeClusters(nodes []nodepool.Node) (requests []*tidemarkv1.WriteNodesRequest) {
	clusters := map[string][]nodepool.Node{}
	for _, node := range nodes {
		clusters[node.Cluster] = append(clusters[node.Cluster], node)
	}
	for _, nodes := range clusters {
		requests = append(requests, EncodeNodes(nodes))
	}
	return requests
}

// EncodeNodes returns a request with the nodes of one cluster. It cuts amounts and names to their limits, so that one odd pod does not have
// the whole cluster refused. To keep the request small, pods that differ only in their name share a PodGroup, which lists the index of each
// pod's node.
func EncodeNodes(nodes []nodepool.Node) *tidemarkv1.WriteNodesRequest {
	request := &tidemarkv1.WriteNodesRequest{}
	groups := map[groupKey]*tidemarkv1.PodGroup{}
	for i, node := range nodes {
		request.Cluster = cutName(node.Cluster)
		request.Nodes = append(request.Nodes, &tidemarkv1.Node{
			Name: cutName(node.Name), Pool: cutName(node.Pool), Zone: cutName(node.Zone), LeftOut: string(node.LeftOut), Pin: string(node.Pin),
			Capacity: EncodeResources(cutResources(node.Capacity)), Allocatable: EncodeResources(cutResources(node.Allocatable)),
			MaxPods: int32(min(max(node.MaxPods, 0), maxContainers)), HourlyCost: min(node.HourlyCost, maxHourlyCost), NodeClass: cutName(node.Class),
		})
		for _, pod := range node.Pods {
			key := keyOf(&pod)
			group := groups[key]
			if group == nil {
				group = newGroup(&pod)
				groups[key] = group
				request.PodGroups = append(request.PodGroups, group)
			}
			group.Nodes = append(group.Nodes, int32(i))
			if mayPin(&pod) {
				group.Names = append(group.Names, cutName(pod.Name))
			}
		}
	}
	return request
}

// mayPin reports whether a report could mention a pod by name: the pod keeps its node from being removed, or reserves room for an init
// container. The names of other pods are not sent, as they would be most of a large request.
func mayPin(pod *nodepool.Pod) bool {
	return pod.Pin != "" || slices.ContainsFunc(pod.Containers, func(c nodepool.Container) bool {
		return c.Kind == nodepool.Init && c.Requests != nodepool.Resources{}
	})
}

// groupKey is all of a pod but its name.
type groupKey struct {
	namespace, workload, containers   string
	isDaemon, staysApart, staysInZone bool
	pin                               nodepool.Pin
	overhead, requests                nodepool.Resources
	otherPermille                     int64
}

func keyOf(pod *nodepool.Pod) groupKey {
	// A slice cannot be part of a map key, so the containers are encoded as a string.
	containers := make([]byte, 0, 256)
	for _, c := range pod.Containers {
		for _, number := range [...]int64{int64(c.Kind), c.Requests.CPUMillis, c.Requests.MemoryBytes, int64(len(c.Service))} {
			containers = binary.AppendVarint(containers, number)
		}
		containers = append(containers, c.Service...)
	}
	return groupKey{
		pod.Namespace, pod.Workload, string(containers), pod.IsDaemon, pod.StaysApart, pod.StaysInZone, pod.Pin, pod.Overhead, pod.Requests, pod.OtherPermille,
	}
}

func newGroup(pod *nodepool.Pod) *tidemarkv1.PodGroup {
	group := &tidemarkv1.PodGroup{
		Namespace: cutName(pod.Namespace), Workload: cutName(pod.Workload), Pin: string(pod.Pin),
		Daemon: pod.IsDaemon, StaysApart: pod.StaysApart, StaysInZone: pod.StaysInZone, OtherPermille: int32(pod.OtherPermille),
		Overhead: EncodeResources(cutResources(pod.Overhead)), Requests: EncodeResources(cutResources(pod.Requests)),
	}
	for _, c := range pod.Containers {
		requests := cutResources(c.Requests)
		group.Containers = append(group.Containers, &tidemarkv1.PodContainer{
			Service: cutName(c.Service), Kind: tidemarkv1.ContainerKind(c.Kind), CpuMillis: requests.CPUMillis, MemoryBytes: requests.MemoryBytes,
		})
	}
	return group
}

func cutName(name string) string { return model.ValidText(name, model.MaxNameLength) }

func cutResources(r nodepool.Resources) nodepool.Resources {
	return nodepool.Resources{CPUMillis: min(max(r.CPUMillis, 0), maxCPUMillis), MemoryBytes: min(max(r.MemoryBytes, 0), maxMemoryBytes)}
}

// DecodeNodes returns the nodes of a request that has passed Check. The pods of a group share their containers. A pod whose name was not
// sent is named after its workload.
func DecodeNodes(request *tidemarkv1.WriteNodesRequest) []nodepool.Node {
	counts := make([]int, len(request.GetNodes()))
	for _, group := range request.GetPodGroups() {
		for _, node := range group.GetNodes() {
			counts[node]++
		}
	}
	nodes := make([]nodepool.Node, len(counts))
	for i, n := range request.GetNodes() {
		nodes[i] = nodepool.Node{
			Cluster: request.GetCluster(), Name: n.GetName(), Pool: n.GetPool(), Zone: n.GetZone(), LeftOut: nodepool.Exclusion(n.GetLeftOut()),
			Capacity: decodeResources(n.GetCapacity()), Allocatable: decodeResources(n.GetAllocatable()), MaxPods: int64(n.GetMaxPods()),
			Class: n.GetNodeClass(), HourlyCost: n.GetHourlyCost(), Pin: nodepool.Pin(n.GetPin()), Pods: make([]nodepool.Pod, 0, counts[i]),
		}
	}
	for _, g := range request.GetPodGroups() {
		pod := nodepool.Pod{
			Namespace: g.GetNamespace(), Name: g.GetWorkload(), Workload: g.GetWorkload(), Pin: nodepool.Pin(g.GetPin()),
			IsDaemon: g.GetDaemon(), StaysApart: g.GetStaysApart(), StaysInZone: g.GetStaysInZone(), OtherPermille: int64(g.GetOtherPermille()),
			Overhead: decodeResources(g.GetOverhead()), Requests: decodeResources(g.GetRequests()),
		}
		for _, c := range g.GetContainers() {
			pod.Containers = append(pod.Containers, nodepool.Container{
				Service: c.GetService(), Kind: nodepool.ContainerKind(c.GetKind()), Requests: decodeResources(c),
			})
		}
		for i, node := range g.GetNodes() {
			if len(g.GetNames()) > 0 {
				pod.Name = g.GetNames()[i]
			}
			nodes[node].Pods = append(nodes[node].Pods, pod)
		}
	}
	return nodes
}

// EncodeResources returns the message for an amount, or nil for none.
func EncodeResources(r nodepool.Resources) *tidemarkv1.NodeResources {
	if r == (nodepool.Resources{}) {
		return nil
	}
	return &tidemarkv1.NodeResources{CpuMillis: r.CPUMillis, MemoryBytes: r.MemoryBytes}
}

// amount is a message with CPU and memory.
type amount interface {
	GetCpuMillis() int64
	GetMemoryBytes() int64
}

func decodeResources(a amount) nodepool.Resources {
	return nodepool.Resources{CPUMillis: a.GetCpuMillis(), MemoryBytes: a.GetMemoryBytes()}
}
