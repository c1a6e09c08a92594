package prometheus

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/prometheus/common/model"

	"github.com/tidemark-project/tidemark/internal/report/nodepool"
	"github.com/tidemark-project/tidemark/internal/report/nodepool/poolapi"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// This file reads the nodes and their pods, from which Tidemark estimates how many nodes the recommended sizes would save. A note here is a
// sentence for the reader of that estimate, about something that Prometheus does not show.
//
// A fleet is a snapshot of all workloads and pods. A node is pinned if a node autoscaler cannot remove it, because of an annotation or one
// of its pods.

// The answers to nodeQueries.
const (
	nodeCapacities  = "capacity of nodes"
	nodeAllocatable = "allocatable resources of nodes"
	nodeProviders   = "providers of nodes"
	nodeRoles       = "roles of nodes"
	nodeTaints      = "taints of nodes"
	nodeLabels      = "labels of nodes"
	nodeAnnotations = "annotations of nodes"
	nodePrices      = "prices of nodes"
	runningPods     = "pods that kubelets run"
)

// nodeQueries returns the queries about nodes. They aggregate, so that it does not matter how many copies of a series there are. The filter
// `> 0 < Inf` drops values that cannot be used, including NaN.
func nodeQueries(scrape scrapeInterval) map[string]string {
	byNode := func(labels, series string) string {
		return fmt.Sprintf("max by (cluster, node, exported_node, %s) (%s)", labels, scrape.current(series))
	}
	return map[string]string{
		nodeCapacities:  byNode("resource", "kube_node_status_capacity") + " > 0 < Inf",
		nodeAllocatable: byNode("resource", "kube_node_status_allocatable") + " > 0 < Inf",
		nodeProviders:   byNode("provider_id", "kube_node_info"),
		nodeRoles:       byNode("role", "kube_node_role"),
		nodeTaints:      byNode("key, value", "kube_node_spec_taint"),
		nodeLabels:      scrape.current("kube_node_labels"),
		nodeAnnotations: byNode("annotation_karpenter_sh_do_not_disrupt, annotation_cluster_autoscaler_kubernetes_io_scale_down_disabled", "kube_node_annotations"),
		nodePrices:      "last_over_time(node_total_hourly_cost[$window]) > 0 < Inf",
		// Two jobs may scrape one kubelet under different names. On k3s, the API server's port has the series too.
		runningPods: "max by (cluster) (sum by (cluster, job) (max by (cluster, job, instance) (kubelet_running_pods)))",
	}
}

type nodeID struct{ cluster, name string }

// seenNode collects the series of a node.
type seenNode struct {
	nodepool.Node
	traits nodepool.Traits    // labels, taints and the like, from which its pool is derived
	other  map[string]float64 // what is allocatable besides CPU, memory and pods
	prices model.Matrix       // its series of OpenCost's node_total_hourly_cost
}

// nodeSet is the nodes of all clusters.
type nodeSet struct {
	fleet *fleet
	nodes map[nodeID]*seenNode
	notes nodepool.Notes
}

// ReadNodes returns the nodes of each cluster as they were at the end of ReadOnce, and sentences about what Prometheus does not show.
func (p *Prometheus) ReadNodes(ctx context.Context) (clusters []*tidemarkv1.WriteNodesRequest, notes []string, err error) {
	nodes, byCluster, err := p.readNodes(ctx, p.catalog.getPresent())
	return poolapi.EncodeClusters(nodes), byCluster.Sentences(), err
}

// readNodes returns the nodes at the end of a fleet's span. The fleet's containers must have been mapped to services (catalog.assign). The
// nodes have the pods of all namespaces, since those take capacity whether Tidemark sizes them or not.
func (p *Prometheus) readNodes(ctx context.Context, f *fleet) (nodes []nodepool.Node, notes nodepool.Notes, err error) {
	ofNodes, err := p.askAllNamespaces(ctx, nodeQueries(f.scrape), at(f.to), f.scrape.lookback())
	if err != nil {
		return nil, nil, err
	}
	if len(ofNodes[nodeCapacities]) == 0 || len(ofNodes[nodeAllocatable]) == 0 {
		return nil, nodepool.Notes{"": {"An estimate of the bill needs the series kube_node_status_capacity and kube_node_status_allocatable."}}, nil
	}
	ofPods, err := p.askAllNamespaces(ctx, placementQueries(f.scrape), at(f.to), f.scrape.lookback())
	if err != nil {
		return nil, nil, err
	}
	set := newNodeSet(f, ofNodes, p.Metadata)
	placed := newPlacement(f, ofPods)
	for _, pod := range placed.sorted() {
		if node := set.nodes[pod.node]; node != nil {
			// The share of the node that the pod takes by volumes and by resources other than CPU and memory.
			pod.OtherPermille = nodepool.OtherPermille(pod.volumes, pod.other, node.other)
			node.Pods = append(node.Pods, pod.Pod)
		}
	}
	set.checkPoolLabel(p.PoolLabel)
	set.choosePrices()
	set.noteSystemPods()
	nodes = set.recognise(p.PoolLabel, placed.clustersWithRequests)
	// Prometheus shows neither anti-affinity nor topology spread constraints, so they are guessed from where the pods run today.
	nodepool.GuessApart(nodes)
	nodepool.GuessSpread(nodes)
	set.leaveOutPartlySeen(nodes, ofNodes[runningPods])
	placed.noteUnknownPins(set.notes)
	return nodes, set.notes, nil
}

func newNodeSet(f *fleet, answers map[string]model.Matrix, known []Metadata) *nodeSet {
	s := &nodeSet{fleet: f, nodes: map[nodeID]*seenNode{}, notes: nodepool.Notes{}}
	for _, series := range slices.Concat(answers[nodeCapacities], answers[nodeAllocatable]) {
		if id := f.nodeOf(series.Metric); s.nodes[id] == nil && id.name != "" {
			s.nodes[id] = &seenNode{
				Node:   nodepool.Node{Cluster: id.cluster, Name: id.name},
				traits: nodepool.Traits{Name: id.name, Labels: map[string]string{}}, other: map[string]float64{},
			}
		}
	}
	s.each(answers[nodeCapacities], func(n *seenNode, series *model.SampleStream) {
		resource := string(series.Metric["resource"])
		n.traits.Resources = append(n.traits.Resources, resource)
		if resource == "cpu" || resource == "memory" {
			setAmount(series, &n.Capacity.CPUMillis, &n.Capacity.MemoryBytes)
			n.traits.Capacity = n.Capacity
		}
	})
	s.each(answers[nodeAllocatable], func(n *seenNode, series *model.SampleStream) {
		switch resource := string(series.Metric["resource"]); resource {
		case "pods":
			n.MaxPods = int64(last(series))
		case "cpu", "memory":
			setAmount(series, &n.Allocatable.CPUMillis, &n.Allocatable.MemoryBytes)
		default:
			n.other[resource] = last(series)
		}
	})
	s.each(answers[nodeProviders], func(n *seenNode, series *model.SampleStream) {
		n.traits.ProviderID = max(n.traits.ProviderID, string(series.Metric["provider_id"])) // the same in any order of series
	})
	s.each(answers[nodeRoles], func(n *seenNode, series *model.SampleStream) {
		n.traits.Labels["node-role.kubernetes.io/"+string(series.Metric["role"])] = ""
	})
	s.each(answers[nodeTaints], func(n *seenNode, series *model.SampleStream) {
		n.traits.Taints = append(n.traits.Taints, nodepool.Taint{Key: string(series.Metric["key"]), Value: string(series.Metric["value"])})
	})
	s.each(answers[nodeLabels], func(n *seenNode, series *model.SampleStream) {
		maps.Copy(n.traits.Labels, labelsWithPrefix(series.Metric, "label_"))
	})
	s.each(answers[nodeAnnotations], func(n *seenNode, series *model.SampleStream) {
		n.Pin = cmp.Or(n.Pin, nodepool.NodePin(labelsWithPrefix(series.Metric, "annotation_")))
	})
	s.each(answers[nodePrices], func(n *seenNode, series *model.SampleStream) { n.prices = append(n.prices, series) })
	s.addMetadata(known)
	return s
}

// nodeOf returns the node that a series is about. Prometheus may overwrite the label node with the node on which the exporter runs, and
// then keeps the original value in exported_node. So that label is preferred.
func (f *fleet) nodeOf(m model.Metric) nodeID {
	return nodeID{f.clusterOf(m), string(cmp.Or(m["exported_node"], m["node"]))}
}

// withOwnNode wraps a series so that its label node has the value of exported_node, if there is one. Queries that join by node need it.
func withOwnNode(series string) string {
	return `label_replace(` + series + `, "node", "$1", "exported_node", "(.+)")`
}

// labelsWithPrefix returns the labels of a series that have a prefix, without it.
func labelsWithPrefix(m model.Metric, prefix string) map[string]string {
	found := map[string]string{}
	for name, value := range m {
		if name, ok := strings.CutPrefix(string(name), prefix); ok {
			found[name] = string(value)
		}
	}
	return found
}

func (s *nodeSet) each(matrix model.Matrix, visit func(*seenNode, *model.SampleStream)) {
	for _, series := range matrix {
		if node := s.nodes[s.fleet.nodeOf(series.Metric)]; node != nil {
			visit(node, series)
		}
	}
}

// addMetadata adds the labels and annotations that were read from the API server. They name no cluster, so they are used only if Prometheus
// has just one.
func (s *nodeSet) addMetadata(known []Metadata) {
	cluster, ok := s.fleet.onlyCluster()
	if !ok {
		return
	}
	for _, m := range known {
		if node := s.nodes[nodeID{cluster, m.Name}]; node != nil && m.Kind == "Node" {
			maps.Copy(node.traits.Labels, m.Labels)
			node.Pin = nodepool.NodePin(m.Annotations)
		}
	}
}

// checkPoolLabel notes the clusters in which no node has the label that the user has named.
func (s *nodeSet) checkPoolLabel(label string) {
	if label == "" {
		return
	}
	hasLabel := map[string]bool{}
	for _, n := range s.nodes {
		hasLabel[n.Cluster] = hasLabel[n.Cluster] || n.traits.HasLabel(label)
	}
	for cluster, ok := range hasLabel {
		if !ok {
			s.notes.Add(cluster, nodepool.UnusedLabelNote(label)+" It also has to be in the --metric-labels-allowlist of kube-state-metrics.")
		}
	}
}

// choosePrices gives each node the lowest of its prices, since a higher one would promise more savings. OpenCost has exported stray series
// without an instance type, so those count only if there is no other. It adds a note if the prices of a node differ by more than the factor
// tolerance.
func (s *nodeSet) choosePrices() {
	const tolerance = 1.5 // A new exporter may have a newer spot price than the one that it replaces.
	byPrice := func(a, b *model.SampleStream) int { return cmp.Compare(last(a), last(b)) }
	disputed := map[string][]string{} // by cluster
	for _, n := range s.nodes {
		prices := slices.DeleteFunc(slices.Clone(n.prices), func(series *model.SampleStream) bool { return series.Metric["instance_type"] == "" })
		if len(prices) == 0 {
			prices = n.prices
		}
		if len(prices) == 0 {
			continue
		}
		n.HourlyCost = last(slices.MinFunc(prices, byPrice))
		if last(slices.MaxFunc(n.prices, byPrice)) > tolerance*last(slices.MinFunc(n.prices, byPrice)) {
			disputed[n.Cluster] = append(disputed[n.Cluster], fmt.Sprintf("%.320s, which counts with %g an hour", n.Name, n.HourlyCost))
		}
	}
	for cluster, nodes := range disputed {
		s.notes.Add(cluster, fmt.Sprintf("Nodes have several prices in node_total_hourly_cost that contradict each other (%d, such as %s).",
			len(nodes), slices.Min(nodes)))
	}
}

// noteSystemPods adds a note with the number of pods in kube-system that may keep the Cluster Autoscaler from removing their nodes. Whether
// they do is unknown, as Prometheus shows neither which pods a PodDisruptionBudget covers, nor their emptyDir volumes.
func (s *nodeSet) noteSystemPods() {
	counts := map[string]int{}
	for _, n := range s.nodes {
		if n.traits.IsOfKarpenter() || n.traits.Exclusion() != "" {
			continue
		}
		for _, pod := range n.Pods {
			if pod.Namespace == "kube-system" && !pod.IsDaemon {
				counts[n.Cluster]++
			}
		}
	}
	for cluster, count := range counts {
		s.notes.Add(cluster, nodepool.ClusterAutoscalerNote(count))
	}
}

// recognise derives each node's pool, zone and class, and whether it is left out of the estimate. It returns the nodes in the order of
// clusters and names.
func (s *nodeSet) recognise(poolLabel string, clustersWithRequests map[string]bool) (nodes []nodepool.Node) {
	for _, n := range s.nodes {
		n.Pool, n.Zone, n.Class, n.LeftOut = n.traits.Pool(poolLabel), n.traits.Zone(), n.traits.Class(), n.traits.Exclusion()
		if !clustersWithRequests[n.Cluster] { // Its nodes would look empty, and all of them would count as idle.
			n.LeftOut = nodepool.Unknown
			s.notes.Add(n.Cluster, "The nodes are left out, because kube_pod_container_resource_requests is missing, or kube_pod_info with the label node.")
		}
		if n.LeftOut == "" && n.traits.LabeledPool(poolLabel) == "" {
			s.notes.Add(n.Cluster, "Nodes without a pool's label are grouped by capacity and taints. For pools and zones, give kube-state-metrics "+
				"--metric-labels-allowlist=nodes=[*], and name a label of your own with --pool-label.")
		}
		nodes = append(nodes, n.Node)
	}
	slices.SortFunc(nodes, func(a, b nodepool.Node) int {
		return cmp.Or(cmp.Compare(a.Cluster, b.Cluster), cmp.Compare(a.Name, b.Name))
	})
	return nodes
}

// leaveOutPartlySeen leaves out the clusters whose kubelets run clearly more pods than kube-state-metrics shows, as when that watches only
// some namespaces. The room of the other pods would count as idle. The two are scraped at different times, so a small difference means nothing.
func (s *nodeSet) leaveOutPartlySeen(nodes []nodepool.Node, running model.Matrix) {
	const tolerance = 1.2
	seen := map[string]int{}
	for _, node := range s.nodes {
		seen[node.Cluster] += len(node.Pods)
	}
	isPartlySeen := map[string]bool{}
	for _, series := range running {
		cluster := s.fleet.clusterOf(series.Metric)
		if count := seen[cluster]; count > 0 && last(series) > tolerance*float64(count) {
			isPartlySeen[cluster] = true
			s.notes.Add(cluster, fmt.Sprintf("Kubelets run %.0f pods, but kube-state-metrics shows %d, so their cluster is left out. "+
				"Let it watch all namespaces.", last(series), count))
		}
	}
	for i := range nodes {
		if isPartlySeen[nodes[i].Cluster] {
			nodes[i].LeftOut = nodepool.Unknown
		}
	}
}
