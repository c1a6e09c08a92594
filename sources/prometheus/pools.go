package prometheus

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// The pods of a DaemonSet may need very different sizes on different nodes. So a DaemonSet that runs in several node pools is split: it
// gets a service for each pool. It also keeps the service for all of its pods, which is called the whole. For example, a DaemonSet with 3
// pods in the pool gpu and 20 in the pool web has three services, with 3, 20 and 23 replicas. The steps are:
//  1. readNodesOfDaemons finds the labels of each pod's node (daemonNode.labels).
//  2. readNodeLabels asks whether the policy names the label that tells the pools apart. catalog.nodeLabels has that name for each
//     DaemonSet. If the policy names none, the source's own setting (catalog.poolLabel) and the well-known labels apply.
//  3. splitLocked decides which pools there are. The result is stored in the labels of the whole, from which kube.SplitOf reads it.
//  4. poolsLocked makes a copy of the workload for each pool, with only that pool's pods, replicas and OOM kills.
//  5. withWholes copies each sample from the service of a pool to the whole.
//
// A service is one container of a workload. A fleet is a snapshot of the workloads and pods in a span of time, either the present or a part
// of history. The catalog maps its containers to services, and remembers what is stored of each. Another source is a second reporter of the
// same service, such as the one that watches the Kubernetes API.

const (
	daemonSetKind = "DaemonSet"

	daemonNodes      = "nodes of the pods of DaemonSets"
	daemonNodesQuery = `max by ($pod, node, exported_node) (last_over_time(kube_pod_info{node!=""}[$window])
		and on ($pod) last_over_time(kube_pod_owner{owner_kind="DaemonSet"}[$window]))`
)

// readNodesOfDaemons gives the pods of DaemonSets the labels of their nodes, as far as Prometheus has those or they were read from the API
// server (p.Metadata).
func (p *Prometheus) readNodesOfDaemons(ctx context.Context, f *fleet) error {
	var daemons []podID
	for _, w := range f.workloads {
		if w.Kind == daemonSetKind {
			daemons = append(daemons, w.pods...)
		}
	}
	if len(daemons) == 0 {
		return nil
	}
	queries := map[string]string{daemonNodes: daemonNodesQuery, nodeLabels: "last_over_time(kube_node_labels[$window])"}
	answers, err := p.askAllNamespaces(ctx, queries, at(f.to), f.window())
	// New sizes and OOM kills must be reported even if this query fails. Nodes rarely change their pool, so use the previous fleet's.
	if err != nil && !f.isHistory {
		p.Logger.WarnContext(ctx, "cannot read the node pools of DaemonSets", "error", err)
		for _, id := range daemons {
			if before := p.catalog.getPresent().pods[id]; before != nil {
				f.pods[id].node = before.node
			}
		}
		return nil
	}
	if err != nil {
		return err
	}
	nodes := map[nodeID]*daemonNode{}
	addLabels := func(id nodeID, labels map[string]string) {
		nodes[id] = cmp.Or(nodes[id], &daemonNode{map[string]string{}})
		maps.Copy(nodes[id].labels, labels)
	}
	for _, series := range answers[nodeLabels] {
		addLabels(f.nodeOf(series.Metric), labelsWithPrefix(series.Metric, "label_"))
	}
	for _, m := range p.Metadata {
		if cluster, ok := f.onlyCluster(); ok && m.Kind == "Node" {
			addLabels(nodeID{cluster, m.Name}, m.Labels)
		}
	}
	var ended []string
	for _, series := range answers[daemonNodes] {
		if daemon := f.pods[podOf(series.Metric)]; daemon != nil {
			daemon.node = nodes[f.nodeOf(series.Metric)]
			if f.isHistory && daemon.node != nil && !daemon.live {
				ended = append(ended, podOf(series.Metric).name)
			}
		}
	}
	return p.readLifetimes(ctx, f, ended) // They tell how many pods each pool has had.
}

// daemonNode is a node whose labels are known.
type daemonNode struct{ labels map[string]string }

// readNodeLabels asks which node label the policy names for each DaemonSet of a fleet: at once if there is a new DaemonSet, and otherwise
// every minute. catalog.assign must have been called for the fleet. The answer is kept in the catalog.
func (p *Prometheus) readNodeLabels(ctx context.Context, f *fleet) error {
	var daemonSets []*tidemarkv1.Allocation
	for name, s := range f.services {
		// Ask once for each DaemonSet, with the whole service of its main container.
		if s.workload.Kind == daemonSetKind && name == s.workload.name && !s.hasOtherSource && s.whole == nil {
			daemonSets = append(daemonSets, model.ServiceToAPI(s.Service))
		}
	}
	if !p.catalog.needsNodeLabels(daemonSets) {
		return nil
	}
	var found map[string]string
	if p.FindNodeLabels != nil {
		ctx, cancel := context.WithTimeout(ctx, killInterval)
		defer cancel()
		var err error
		if found, err = p.FindNodeLabels(ctx, daemonSets); err != nil {
			return err
		}
	}
	p.catalog.setNodeLabels(daemonSets, found)
	return nil
}

func (c *catalog) needsNodeLabels(daemonSets []*tidemarkv1.Allocation) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.ContainsFunc(daemonSets, func(a *tidemarkv1.Allocation) bool {
		_, isKnown := c.nodeLabels[a.GetService()]
		return !isKnown || time.Since(c.nodeLabelsRead) >= repeatInterval
	})
}

func (c *catalog) setNodeLabels(daemonSets []*tidemarkv1.Allocation, found map[string]string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.nodeLabels, c.nodeLabelsRead = map[string]string{}, time.Now()
	for _, a := range daemonSets {
		c.nodeLabels[a.GetService()] = found[a.GetService()]
	}
}

// splitLocked returns the pools into which a workload is split. In history, a DaemonSet is split as it is at present. If another source
// reports it, that source's split counts. The stored split also stays until the policy's node label is known. c.mu must be held.
func (c *catalog) splitLocked(f *fleet, w *workload, hasOtherSource bool) kube.Split {
	previous := kube.SplitOf(c.sizes[w.name].Labels)
	label, isKnown := c.nodeLabels[w.name]
	switch present := c.present.services[w.name]; {
	case w.Kind != daemonSetKind || !w.declared: // OpenKruise has a DaemonSet too, for which kube-state-metrics has no series.
		return kube.Split{}
	case hasOtherSource:
		return previous
	case f.isHistory && present != nil:
		return kube.SplitOf(present.Labels)
	case w.hasLivePods && len(f.placementOf(w).Nodes) == 0:
		// The labels of nodes are not exported. No pod could be assigned to a pool, so its OOM kills would not count for the pool's service.
		return kube.Split{}
	case isKnown:
		return f.placementOf(w).Split(previous, f.to, label, c.poolLabel)
	default:
		return previous
	}
}

// placementOf returns where the live pods of a DaemonSet run. In history, those that have ended count too.
func (f *fleet) placementOf(w *workload) kube.Placement {
	placement, seen := kube.Placement{Desired: w.Replicas}, map[*daemonNode]bool{}
	for _, id := range w.pods {
		if p := f.pods[id]; (p.live || f.isHistory) && p.node != nil && !seen[p.node] {
			placement.Nodes, seen[p.node] = append(placement.Nodes, p.node.labels), true
		}
	}
	return placement
}

// poolsLocked returns the part of a DaemonSet in each pool of its split. c.mu must be held.
func (c *catalog) poolsLocked(f *fleet, w *workload, split kube.Split) map[string]*workload {
	if len(split.Pools) == 0 {
		return nil
	}
	byPool := map[string][]podID{}
	for _, id := range w.pods {
		if node := f.pods[id].node; node != nil {
			pool := split.PoolOf(node.labels)
			byPool[pool] = append(byPool[pool], id)
		}
	}
	if len(byPool) == 1 && len(split.Pools) > 1 {
		// If all pods seem to be on nodes without a pool, the split is by a label that another source sees and kube-state-metrics does not
		// export. The pools of the pods are unknown then.
		delete(byPool, kube.OtherPool)
	}
	pools, placement := map[string]*workload{}, f.placementOf(w)
	replicas := placement.Replicas(split, w.name, c.previousLocked)
	// If the DaemonSet has kept its nodes throughout the span, each pool's replicas are constant. Otherwise, in history, they are counted
	// from the lifetimes of the pool's pods.
	wasScaled := slices.ContainsFunc(w.changes, func(change replicaChange) bool { return change.replicas != w.Replicas })
	hasSameNodes := !wasScaled && len(placement.Nodes) <= int(w.Replicas)
	for _, pool := range split.Pools {
		part := *w
		part.pods, part.Shortages, part.Killed, part.changes = byPool[pool], nil, nil, nil
		// Derive the pool's live pods from part.pods.
		f.addPods(&part)
		names := map[string]bool{}
		for _, id := range part.pods {
			names[id.name], part.Shortages = true, append(part.Shortages, f.pods[id].shortages...)
		}
		part.Killed = slices.DeleteFunc(slices.Clone(w.Killed), func(killed kube.KilledContainer) bool { return !names[killed.Pod] })
		part.Replicas = replicas[pool]
		if f.isHistory && !hasSameNodes {
			f.countReplicas(&part, withoutPauses(f.livePodsOf(&part), f.to))
		}
		pools[pool] = &part
	}
	return pools
}

// withWhole returns a service and, if it is that of a node pool, also the service of the whole DaemonSet.
func (s *service) withWhole() []*service {
	if s.whole == nil {
		return []*service{s}
	}
	return []*service{s, s.whole}
}

// withWholes returns the samples, and for each sample of a node pool a copy for the service of the whole DaemonSet.
func (f *fleet) withWholes(samples []model.Sample) []model.Sample {
	var copies []model.Sample
	for _, sample := range samples {
		if s := f.services[sample.Service]; s != nil && s.whole != nil {
			sample.Service = s.whole.Name
			copies = append(copies, sample)
		}
	}
	return append(slices.Clip(samples), copies...)
}
