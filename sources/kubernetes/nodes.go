package kubernetes

import (
	"context"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/internal/kube/watch"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/report/nodepool"
	"github.com/tidemark-project/tidemark/sources/ingest"
)

// This file describes the nodes and their pods for the server, which estimates from them how many nodes the recommended sizes would save. A
// note here is a sentence for the reader of that estimate, about something that makes it less certain. A pin is whatever keeps a pod on its
// node or a node in the cluster, such as a local volume or a PodDisruptionBudget. A service is one container of a workload, with all its
// replicas.

// reportsNodes reports whether the source sends nodes to the server. A source that sees only some namespaces does not, because the capacity
// that all other pods take would look idle.
func (c *Config) reportsNodes() bool {
	return c.SaveNodes != nil && (len(c.Namespaces) == 0 || slices.Contains(c.Namespaces, corev1.NamespaceAll))
}

// poolNodeOf describes a node for the estimate, without its pods.
func (c *Config) poolNodeOf(o *corev1.Node) nodepool.Node {
	traits := nodepool.Traits{Name: o.Name, Labels: o.Labels, Capacity: amountOf(o.Status.Capacity), ProviderID: o.Spec.ProviderID}
	for _, taint := range o.Spec.Taints {
		traits.Taints = append(traits.Taints, nodepool.Taint{Key: taint.Key, Value: taint.Value})
	}
	for name, amount := range o.Status.Capacity {
		if !amount.IsZero() {
			traits.Resources = append(traits.Resources, string(name))
		}
	}
	return nodepool.Node{
		Cluster: c.ClusterName, Name: o.Name, Pool: traits.Pool(c.PoolLabel), LeftOut: traits.Exclusion(), Zone: traits.Zone(),
		Capacity: traits.Capacity, Allocatable: amountOf(o.Status.Allocatable), MaxPods: o.Status.Allocatable.Pods().Value(),
		Class: traits.Class(), Pin: nodepool.NodePin(o.Annotations),
	}
}

// reportNodes reports the nodes of an informer with their pods, until the context ends.
func (s *source) reportNodes(ctx context.Context, nodes *informer) {
	reporter := ingest.NodeReporter{
		Source: s.name, FromAPIServer: true, Save: s.SaveNodes, Monitor: s.Monitor, Logger: s.Logger,
		Read: func(ctx context.Context) ([]nodepool.Node, nodepool.Notes, error) {
			if !nodes.HasSynced() || nodes.Err() != nil {
				return nil, nil, ingest.ErrNotReady
			}
			if !s.hasSynced(corev1.NamespaceAll) || s.isOutdated(corev1.NamespaceAll) {
				return nil, nil, ingest.ErrNotReady
			}
			pins := s.readPins(ctx)
			described, notes := s.describeNodes(nodes, pins)
			s.noteNeeds(pins.needs, described) // The budgets and zones also tell how few replicas an autoscaled workload may have.
			return described, nodepool.Notes{s.ClusterName: slices.Concat(pins.notes, notes, s.checkPoolLabel(nodes))}, nil
		},
	}
	reporter.Run(ctx)
}

// checkPoolLabel returns a note if the user has configured a label that names the node pools, but no node has that label.
func (s *source) checkPoolLabel(nodes *informer) []string {
	if s.PoolLabel == "" || slices.ContainsFunc(nodes.List(), func(object any) bool { return watch.ValueOf[any](object).(*node).labels[s.PoolLabel] != "" }) {
		return nil
	}
	return []string{nodepool.UnusedLabelNote(s.PoolLabel)}
}

// placedPod is a pod as it is sent to the server, with the details of its scheduling from which it was made.
type placedPod struct {
	nodepool.Pod
	placed *placement
}

// describeNodes returns all nodes with their pods. It adds a note if the Cluster Autoscaler, with its default flags, would keep nodes
// because of some of those pods.
func (s *source) describeNodes(watched *informer, pins *nodePins) (nodes []nodepool.Node, notes []string) {
	podsOn, objects := s.describePods(pins), watched.List()
	selectors, blockingPods := poolSelectors{}, 0
	for _, object := range objects {
		n := watch.ValueOf[any](object).(*node)
		described := n.inPool
		// The node counts in the estimate, and Karpenter does not manage it, so the Cluster Autoscaler may.
		isInNodeGroup := described.LeftOut == "" && !nodepool.Traits{Labels: n.labels}.IsOfKarpenter()
		for _, p := range podsOn[n.name] {
			// This is the share of the node that the pod takes in other ways than CPU and memory, such as by attached volumes.
			p.OtherPermille = nodepool.OtherPermille(countClaims(pins.zonal, p.Namespace, p.placed), p.placed.other, n.other)
			described.Pods = append(described.Pods, p.Pod)
			selectors.add(described.Pool, p.placed.selector)
			if isInNodeGroup && pins.stopsClusterAutoscaler(p.Namespace, p.placed) {
				blockingPods++
			}
		}
		allowPresentSharing(described.Pods)
		nodes = append(nodes, described)
	}
	// The estimate moves pods only between nodes of the same class. The class depends on the node selectors of all pods in the pool, so it
	// needs a second pass.
	for i, object := range objects {
		nodes[i].Class = selectors.classOf(watch.ValueOf[any](object).(*node))
	}
	if blockingPods > 0 {
		notes = append(notes, nodepool.ClusterAutoscalerNote(blockingPods))
	}
	return nodes, notes
}

// describePods returns the pods of each node. It locks s.mu for one pod at a time, so that it does not delay the report of an OOM kill.
func (s *source) describePods(pins *nodePins) map[string][]placedPod {
	informers := s.informersOf(corev1.NamespaceAll)
	pods := informers[slices.IndexFunc(informers, func(i *informer) bool { return i.resource == "pods" })]
	podsOn := map[string][]placedPod{}
	for _, object := range pods.List() {
		var (
			placed   *placement
			workload string
			services map[string]string
		)
		identity := object.(metav1.Object)
		switch kept := watch.ValueOf[any](object).(type) {
		case *pod:
			placed = kept.placement
			workload, services = s.findServices(kept)
		case *placement: // The informer keeps only this of a pod that belongs to no workload.
			placed, workload = kept, "Pod/"+identity.GetName()
		}
		if placed == nil {
			continue
		}
		namespace := identity.GetNamespace()
		p := nodepool.Pod{
			Namespace: namespace, Name: identity.GetName(), Workload: workload, IsDaemon: placed.isDaemon, Pin: pins.pinOf(namespace, placed),
			StaysApart: placed.spreadsOverNodes, StaysInZone: placed.spreadsOverZones || countClaims(pins.zonal, namespace, placed) > 0,
			Overhead: placed.overhead, Requests: placed.requests,
		}
		for _, c := range placed.containers {
			p.Containers = append(p.Containers, nodepool.Container{Service: services[c.name], Kind: c.kind, Requests: c.requests})
		}
		podsOn[placed.node] = append(podsOn[placed.node], placedPod{p, placed})
	}
	return podsOn
}

// allowPresentSharing takes the pods of one node. StaysApart makes the estimate put the replicas of a workload on different nodes. But
// replicas that merely prefer to be apart may share a node today, and the estimate must not give them more nodes than they have. So
// StaysApart remains set for only one replica of each workload.
func allowPresentSharing(pods []nodepool.Pod) {
	slices.SortFunc(pods, func(a, b nodepool.Pod) int { return strings.Compare(a.Name, b.Name) })
	seen := map[[2]string]bool{}
	for i, p := range pods {
		if p.StaysApart {
			workload := [2]string{p.Namespace, p.Workload}
			pods[i].StaysApart = !seen[workload]
			seen[workload] = true
		}
	}
}

// findServices returns the workload of a pod, and the name of each container's service.
func (s *source) findServices(p *pod) (workload string, services map[string]string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	ref, ok := s.cluster.workloadOf(p.controller.Ref)
	if !ok {
		ref = p.controller.Ref
	}
	workload, services = model.KindName(ref.Kind)+"/"+ref.Name, map[string]string{}
	r := s.cluster.replicas[p.uid]
	if r == nil {
		return workload, nil // The informer has the pod, but has not called source.handle for it yet.
	}
	for i, c := range r.containers {
		if known := s.serviceOfLocked(r, i); known != nil {
			services[c.Name] = known.allocation.GetService()
		}
	}
	return workload, services
}
