package prometheus

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/prometheus/common/model"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/report/nodepool"
)

// This file reads the pods on each node for the estimate of saved nodes: what each pod requests, and whether it pins its node. A pod pins
// its node if a node autoscaler cannot remove the node because of it, such as a pod with a local volume. This is unrelated to a size that a
// person has pinned.
//
// In the queries, $container and $pod stand for the labels that identify one, and `> 0 < Inf` drops values that cannot be used.

// The answers to placementQueries, besides podOwners, requests and claims.
const (
	scheduledPods  = "nodes of pods"
	initRequests   = "requests of init containers"
	otherRequests  = "requests of other resources"
	nativeSidecars = "native sidecars"
	podOverheads   = "overhead of pods"
	pinAnnotations = "annotations that pin nodes"
	localVolumes   = "local volumes"
	strictBudgets  = "budgets that allow no eviction"
)

func placementQueries(scrape scrapeInterval) map[string]string {
	const (
		doNotDisrupt = "annotation_karpenter_sh_do_not_disrupt"
		safeToEvict  = "annotation_cluster_autoscaler_kubernetes_io_safe_to_evict"
	)
	current := scrape.current
	requestsOf := func(series string) string {
		return "max by ($container, resource) (" + current(series+`{resource=~"cpu|memory"}`) + ") > 0 < Inf"
	}
	overhead := func(resource, series string) string {
		return fmt.Sprintf(`label_replace(max by ($pod) (%s), "resource", %q, "", "")`, current(series), resource)
	}
	budget := func(field string) string {
		return "max by (cluster, namespace, poddisruptionbudget) (" + current("kube_poddisruptionbudget_status_"+field) + ")"
	}
	mounts := current("kube_pod_spec_volumes_persistentvolumeclaims_info")
	localClaims := fmt.Sprintf(`%s and on (cluster, volumename) label_replace(%s or %s, "volumename", "$1", "persistentvolume", "(.+)")`,
		current("kube_persistentvolumeclaim_info"), current(`kube_persistentvolume_info{local_path!=""}`), current(`kube_persistentvolume_info{host_path!=""}`))
	return map[string]string{
		scheduledPods: fmt.Sprintf("max by ($pod, node, exported_node) (%s unless on ($pod, uid) (%s == 1 or %s))", current(`kube_pod_info{node!=""}`),
			current(`kube_pod_status_phase{phase=~"Failed|Succeeded"}`), current("kube_pod_deletion_timestamp")),
		podOwners:    "max by ($pod, owner_kind, owner_name) (" + current(`kube_pod_owner{owner_kind!~"|<none>", owner_is_controller!="false"}`) + ")",
		requests:     requestsOf("kube_pod_container_resource_requests"),
		initRequests: requestsOf("kube_pod_init_container_resource_requests"),
		otherRequests: "sum by ($pod, resource) (max by ($container, resource) (" +
			current(`kube_pod_container_resource_requests{resource!~"cpu|memory"}`) + ")) > 0 < Inf",
		nativeSidecars: "max by ($container) (" + current(`kube_pod_init_container_info{restart_policy="Always"}`) + ")",
		podOverheads:   overhead("cpu", "kube_pod_overhead_cpu_cores") + " or " + overhead("memory", "kube_pod_overhead_memory_bytes"),
		pinAnnotations: fmt.Sprintf("max by ($pod, %s, %s) (%s or %s)", doNotDisrupt, safeToEvict,
			current("kube_pod_annotations{"+doNotDisrupt+`!=""}`), current("kube_pod_annotations{"+safeToEvict+`!=""}`)),
		claims:       "count by ($pod) (max by ($pod, persistentvolumeclaim) (" + mounts + "))",
		localVolumes: fmt.Sprintf("max by ($pod) (%s and on (cluster, namespace, persistentvolumeclaim) (%s))", mounts, localClaims),
		// A budget allows no eviction at all if it wants every pod that it covers to be healthy. One that is only used up for now, as
		// during a rollout, wants fewer. The value is the number of covered pods.
		strictBudgets: fmt.Sprintf("(%s > 0) <= %s", budget("expected_pods"), budget("desired_healthy")),
	}
}

// placement is the pods that have room reserved on a node.
type placement struct {
	pods                 map[podID]*placedPod
	clustersWithRequests map[string]bool
	hasPinAnnotations    map[string]bool     // by cluster
	unmatchedBudgets     map[string][]string // by cluster: the budgets that allow no eviction, and whose pods are unknown
}

type placedPod struct {
	nodepool.Pod
	node       nodeID
	containers map[string]*nodepool.Container
	volumes    int                // the number of its PersistentVolumeClaims
	other      map[string]float64 // its requests besides CPU and memory
}

func newPlacement(f *fleet, answers map[string]model.Matrix) *placement {
	p := &placement{
		pods: map[podID]*placedPod{}, clustersWithRequests: map[string]bool{},
		hasPinAnnotations: map[string]bool{}, unmatchedBudgets: map[string][]string{},
	}
	for _, series := range answers[pinAnnotations] {
		p.hasPinAnnotations[f.clusterOf(series.Metric)] = true
	}
	// Prometheus may overwrite the label node with the node on which kube-state-metrics runs, and move the pod's node to exported_node. In
	// such a cluster, a pod without exported_node has no node yet.
	isRenamed := map[string]bool{} // by cluster
	for _, series := range answers[scheduledPods] {
		if series.Metric["exported_node"] != "" {
			isRenamed[f.clusterOf(series.Metric)] = true
		}
	}
	for _, series := range answers[scheduledPods] {
		if isRenamed[f.clusterOf(series.Metric)] && series.Metric["exported_node"] == "" {
			continue // The pod waits for a node.
		}
		id := podOf(series.Metric)
		// A pod without an owner pins its node, as nothing would create it again. setOwner clears that for all other pods.
		p.pods[id] = &placedPod{
			Pod:  nodepool.Pod{Namespace: id.namespace, Name: id.name, Pin: nodepool.NoOwner},
			node: f.nodeOf(series.Metric), containers: map[string]*nodepool.Container{}, other: map[string]float64{},
		}
	}
	p.each(answers[podOwners], func(pod *placedPod, series *model.SampleStream) { pod.setOwner(f.ownerOf(series.Metric)) })
	p.addContainers(f, answers)
	p.each(answers[claims], func(pod *placedPod, series *model.SampleStream) {
		pod.StaysInZone, pod.volumes = true, int(last(series))
	})
	p.each(answers[otherRequests], func(pod *placedPod, series *model.SampleStream) {
		pod.other[string(series.Metric["resource"])] = last(series)
	})
	p.addBudgets(f, answers[strictBudgets])
	p.each(answers[localVolumes], func(pod *placedPod, _ *model.SampleStream) { pod.Pin = nodepool.LocalVolume })
	p.each(answers[pinAnnotations], func(pod *placedPod, series *model.SampleStream) {
		pod.Pin = cmp.Or(nodepool.PodPin(labelsWithPrefix(series.Metric, "annotation_")), pod.Pin)
	})
	return p
}

func (p *placement) each(matrix model.Matrix, visit func(*placedPod, *model.SampleStream)) {
	for _, series := range matrix {
		if pod := p.pods[podOf(series.Metric)]; pod != nil {
			visit(pod, series)
		}
	}
}

func (p *placement) addContainers(f *fleet, answers map[string]model.Matrix) {
	p.each(answers[requests], func(pod *placedPod, series *model.SampleStream) {
		c := pod.container(containerOf(series.Metric).name)
		setAmount(series, &c.Requests.CPUMillis, &c.Requests.MemoryBytes)
		p.clustersWithRequests[pod.node.cluster] = true
	})
	p.each(answers[initRequests], func(pod *placedPod, series *model.SampleStream) {
		c := pod.container(containerOf(series.Metric).name)
		c.Kind = nodepool.Init
		setAmount(series, &c.Requests.CPUMillis, &c.Requests.MemoryBytes)
	})
	p.each(answers[nativeSidecars], func(pod *placedPod, series *model.SampleStream) {
		pod.container(containerOf(series.Metric).name).Kind = nodepool.Sidecar
	})
	p.each(answers[podOverheads], func(pod *placedPod, series *model.SampleStream) {
		setAmount(series, &pod.Overhead.CPUMillis, &pod.Overhead.MemoryBytes)
	})
	// Give each container the name of its service, under which Tidemark recommends its size. This also adds the containers that request
	// nothing today, but would with their recommended sizes.
	for id, s := range f.byContainer {
		if pod := p.pods[id.pod]; pod != nil && f.pods[id.pod].containers[id.name] != nil {
			pod.container(id.name).Service = s.Name
		}
	}
	for _, pod := range p.pods {
		pod.listContainers()
	}
}

// addBudgets marks the pods that pin their nodes because a PodDisruptionBudget allows no eviction. kube-state-metrics does not export a
// budget's selector. So a budget is taken to cover the workload that has as many pods as the budget expects, and whose name is the longest
// part of the budget's name. For example, the budget web-api-pdb is tried against the workload web-api before web.
func (p *placement) addBudgets(f *fleet, budgets model.Matrix) {
	byName := map[kube.Ref][]*placedPod{}
	for id, pod := range p.pods {
		_, name, _ := strings.Cut(pod.Workload, "/")
		ref := kube.Ref{Cluster: id.cluster, Namespace: id.namespace, Name: name}
		byName[ref] = append(byName[ref], pod)
	}
	for _, series := range budgets {
		scope, budget := podOf(series.Metric), string(series.Metric["poddisruptionbudget"]) // scope has only cluster and namespace
		var covered []*placedPod
		for _, name := range partsOfName(budget) {
			if pods := byName[kube.Ref{Cluster: scope.cluster, Namespace: scope.namespace, Name: name}]; float64(len(pods)) == last(series) {
				covered = pods
				break
			}
		}
		for _, pod := range covered {
			pod.Pin = nodepool.Budget
		}
		if len(covered) == 0 {
			cluster := f.clusterOf(series.Metric)
			p.unmatchedBudgets[cluster] = append(p.unmatchedBudgets[cluster], scope.namespace+"/"+budget)
		}
	}
}

// partsOfName returns a name, and what remains of it without some words at its beginning or its end, the longest first.
func partsOfName(name string) []string {
	const longestName = 253
	parts := []string{name}
	for i := range min(len(name), longestName) {
		if name[i] == '-' {
			parts = append(parts, name[:i], name[i+1:])
		}
	}
	slices.SortStableFunc(parts, func(a, b string) int { return len(b) - len(a) })
	return parts
}

func (p *placement) sorted() []*placedPod {
	return slices.SortedFunc(maps.Values(p.pods), func(a, b *placedPod) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
}

// noteUnknownPins adds a sentence for the reader of the estimate wherever more nodes may be pinned than Prometheus shows.
func (p *placement) noteUnknownPins(notes nodepool.Notes) {
	for cluster := range p.clustersWithRequests {
		if !p.hasPinAnnotations[cluster] {
			notes.Add(cluster, "Annotations that pin a node are unknown, unless kube-state-metrics has "+
				"--metric-annotations-allowlist=pods=["+kube.DoNotDisruptAnnotation+","+kube.SafeToEvictAnnotation+"].")
		}
	}
	for cluster, budgets := range p.unmatchedBudgets {
		notes.Add(cluster, fmt.Sprintf("More nodes may be pinned: Prometheus does not show the pods of %d of the PodDisruptionBudgets "+
			"that allow no eviction, such as %.320s.", len(budgets), slices.Min(budgets)))
	}
}

func (p *placedPod) setOwner(owner kube.Ref) {
	p.Pin, p.Workload = "", owner.Kind+"/"+owner.Name
	switch owner.Kind {
	case "DaemonSet", "Node": // A node owns its static pods.
		p.IsDaemon = true
	case "ReplicaSet":
		if match := replicaSetName.FindStringSubmatch(owner.Name); match != nil {
			p.Workload = "Deployment/" + match[1]
		}
	}
}

func (p *placedPod) container(name string) *nodepool.Container {
	if p.containers[name] == nil {
		p.containers[name] = &nodepool.Container{}
	}
	return p.containers[name]
}

// listContainers puts sidecars before the other init containers. Their real order is unknown, and this one reserves the most.
func (p *placedPod) listContainers() {
	names := slices.Sorted(maps.Keys(p.containers))
	for _, kind := range []nodepool.ContainerKind{nodepool.Sidecar, nodepool.Init, nodepool.Regular} {
		for _, name := range names {
			if c := p.containers[name]; c.Kind == kind {
				p.Containers = append(p.Containers, *c)
			}
		}
	}
}
