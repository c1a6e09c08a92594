// Package nodepool estimates what node pools would cost if their pods had the recommended sizes. It does no I/O.
//
// A bill falls only when a node goes, so the price of the requests that are freed says little about it. A source of data describes each
// [Node] with its pods, and names its pool with [Traits.Pool]. [Estimate] then packs the pods of each pool into as few nodes as it
// can, once with today's sizes and once with the recommended ones. [Measure] only adds up what there is.
package nodepool

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// HoursPerMonth converts the price of an hour to that of a month.
const HoursPerMonth = 730

// Resources is an amount of CPU and memory.
type Resources struct{ CPUMillis, MemoryBytes int64 }

func (r Resources) plus(other Resources) Resources {
	return Resources{r.CPUMillis + other.CPUMillis, r.MemoryBytes + other.MemoryBytes}
}

func (r Resources) minus(other Resources) Resources {
	return Resources{r.CPUMillis - other.CPUMillis, r.MemoryBytes - other.MemoryBytes}
}

// or replaces each amount of 0 with the other's.
func (r Resources) or(other Resources) Resources {
	return Resources{cmp.Or(r.CPUMillis, other.CPUMillis), cmp.Or(r.MemoryBytes, other.MemoryBytes)}
}

// bounded keeps wrong amounts from making a sum negative.
func (r Resources) bounded() Resources {
	const mostMemory = 32 << 40
	return Resources{min(max(r.CPUMillis, 0), size.MaxCPUMillis), min(max(r.MemoryBytes, 0), mostMemory)}
}

func (r Resources) cores() float64 { return float64(r.CPUMillis) / 1000 }

func (r Resources) gib() float64 { return float64(r.MemoryBytes) / (1 << 30) }

func (r Resources) atMost(other Resources) Resources {
	return Resources{min(r.CPUMillis, other.CPUMillis), min(r.MemoryBytes, other.MemoryBytes)}
}

func (r Resources) atLeast(other Resources) Resources {
	return Resources{max(r.CPUMillis, other.CPUMillis), max(r.MemoryBytes, other.MemoryBytes)}
}

// Node is a node with the pods that have room reserved on it, from all namespaces. Pods that have finished, are being deleted or
// wait for a node are not listed.
type Node struct {
	Cluster, Name string
	Pool          string    // from Traits.Pool
	LeftOut       Exclusion // why the node is in no estimate, such as for its GPU; usually empty
	Zone          string    // from Traits.Zone
	Class         string    // its architecture, taints and the like; pods move only between nodes of the same class

	Capacity    Resources // what is paid for
	Allocatable Resources // what pods can request
	MaxPods     int64     // 0 if it is unknown
	HourlyCost  float64   // OpenCost's price, or 0

	Pin  Pin // the annotation of the node that keeps an autoscaler from removing it, if any
	Pods []Pod
}

// Pod is what the scheduler and a node autoscaler need to know of a pod.
type Pod struct {
	Namespace, Name string
	// Workload is the kind and the name of what the pod is a replica of, such as "StatefulSet/db".
	Workload string
	// IsDaemon is set for the pods of DaemonSets and for static pods, which come and go with their node.
	IsDaemon bool
	// StaysApart is set if the pod may not share a node with another replica. A source that cannot see anti-affinity calls GuessApart.
	StaysApart bool
	// StaysInZone is set if the pod cannot leave its zone, such as for a volume.
	StaysInZone bool
	Pin         Pin // why the pod keeps an autoscaler from removing its node, if it does

	// Containers has the init containers first, in the order in which they start.
	Containers []Container
	Overhead   Resources // of its RuntimeClass
	// Requests are those of the pod as a whole, if it has any. They count in place of its containers'.
	Requests Resources
	// OtherPermille is what the pod takes of its node besides CPU and memory, from the function of that name.
	OtherPermille int64
}

// OtherPermille returns the largest part of a node, in thousandths, that a pod takes with its attached volumes, or with its requests of
// resources other than CPU and memory, such as ephemeral storage and huge pages. The maps have amounts by resource.
func OtherPermille(volumes int, requests, allocatable map[string]float64) int64 {
	const mostVolumes = 25 // about what a machine of AWS can attach
	permille := float64(wholeNode*volumes) / mostVolumes
	for resource, amount := range requests {
		if room := allocatable[resource]; room > 0 {
			permille = max(permille, wholeNode*amount/room)
		}
	}
	return int64(math.Ceil(min(permille, wholeNode)))
}

// Container is a container of a pod.
type Container struct {
	// Service is the name under which Tidemark sizes the container, and its key in Sizes. It is empty if Tidemark does not size the
	// container. An init container that runs once keeps its requests in any case, as it does in a pod that is resized in place.
	Service  string
	Kind     ContainerKind
	Requests Resources
}

// ContainerKind says when a container runs.
type ContainerKind int

// The kinds of containers.
const (
	Regular ContainerKind = iota
	Init                  // runs once, before the regular ones
	Sidecar               // an init container that keeps running
)

// Sizes are the recommended requests and replicas, by Container.Service. An amount of 0 means that the present one stays.
type Sizes map[string]size.Size

// requests returns what the scheduler would reserve for the pod, and how much of that only an init container asks for. With nil sizes, it
// uses today's requests.
//
// As in Kubernetes, a pod needs the larger of two amounts: the sum of the containers that keep running, and the most that it needs while it
// starts, which is an init container plus the sidecars before it. Requests of the pod as a whole replace both.
func (p *Pod) requests(sizes Sizes) (reserved, forInit Resources) {
	var running, sidecars, starting Resources
	for _, c := range p.Containers {
		if c.Kind == Init {
			starting = starting.atLeast(sidecars.plus(c.Requests.bounded()))
			continue
		}
		recommended := sizes[c.Service]
		requests := Resources{recommended.CPUMillis, recommended.MemoryBytes}.or(c.Requests).bounded()
		running = running.plus(requests)
		if c.Kind == Sidecar {
			sidecars = sidecars.plus(requests)
		}
	}
	podLevel := p.Requests.bounded()
	reserved = podLevel.or(running.atLeast(starting))
	return reserved.plus(p.Overhead.bounded()).bounded(), reserved.minus(podLevel.or(running))
}

// load returns what the pod takes of its node.
func (p *Pod) load(sizes Sizes) load {
	reserved, _ := p.requests(sizes)
	return load{reserved, 1, p.OtherPermille}
}

// comparePods orders pods by name. A source may give all replicas one name, so those are ordered by their requests.
func comparePods(a, b *Pod) int {
	if order := cmp.Or(strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Name, b.Name)); order != 0 {
		return order
	}
	if a.OtherPermille != b.OtherPermille {
		return cmp.Compare(a.OtherPermille, b.OtherPermille)
	}
	return slices.CompareFunc(a.Containers, b.Containers, func(a, b Container) int {
		return cmp.Or(cmp.Compare(a.Requests.CPUMillis, b.Requests.CPUMillis), cmp.Compare(a.Requests.MemoryBytes, b.Requests.MemoryBytes))
	})
}

type workloadID struct{ cluster, namespace, name string }

// GuessApart sets StaysApart for the replicas of a StatefulSet or an operator that all have different nodes today. It leaves
// Deployments and Jobs alone, because the scheduler spreads their pods also where nothing requires that.
func GuessApart(nodes []Node) {
	replicas, lastNode, sharesNode := map[workloadID][]*Pod{}, map[workloadID]*Node{}, map[workloadID]bool{}
	for i := range nodes {
		node := &nodes[i]
		for j, pod := range node.Pods {
			switch kind, _, _ := strings.Cut(pod.Workload, "/"); kind {
			case "", "Deployment", "ReplicaSet", "Rollout", "DeploymentConfig", "ReplicationController", "Job", "CronJob", "DaemonSet":
				continue
			}
			id := workloadID{node.Cluster, pod.Namespace, pod.Workload}
			if lastNode[id] == node {
				sharesNode[id] = true
			}
			replicas[id], lastNode[id] = append(replicas[id], &node.Pods[j]), node
		}
	}
	for id, pods := range replicas {
		if sharesNode[id] || len(pods) == 1 {
			continue
		}
		for _, pod := range pods {
			pod.StaysApart = true
		}
	}
}

// GuessSpread sets StaysInZone for the replicas of a workload that is spread evenly over several zones today. It is for a source that
// cannot see topology spread constraints. A wrong guess adds at most about one node in each zone to the estimate, so it errs towards
// smaller savings.
func GuessSpread(nodes []Node) {
	replicas := map[workloadID]map[string][]*Pod{} // by zone
	for _, node := range nodes {
		for i, pod := range node.Pods {
			if node.Zone == "" || pod.Workload == "" || pod.IsDaemon {
				continue
			}
			id := workloadID{node.Cluster, pod.Namespace, pod.Workload}
			if replicas[id] == nil {
				replicas[id] = map[string][]*Pod{}
			}
			replicas[id][node.Zone] = append(replicas[id][node.Zone], &node.Pods[i])
		}
	}
	for _, byZone := range replicas {
		zones := slices.SortedFunc(maps.Values(byZone), func(a, b []*Pod) int { return len(a) - len(b) })
		if skew := len(zones[len(zones)-1]) - len(zones[0]); len(zones) == 1 || skew > 1 {
			continue
		}
		for _, pod := range slices.Concat(zones...) {
			pod.StaysInZone = true
		}
	}
}
