package kubernetes

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// A service is what Tidemark sizes: normally one container of a workload, with all its replicas. But the pods of a DaemonSet may need very
// different sizes on different nodes. So a DaemonSet that runs in several node pools is split: it gets a service for each pool. It also
// keeps the service for all of its pods, which is called the whole, and which gets a copy of every pool's samples.
//
// The user's sizing policy may name the node label that tells the pools apart. Only the server has the policies, so the source asks it for
// that label.

const daemonSetKind = "DaemonSet"

// part is the pods of a workload in one pool, or all of them.
type part struct {
	pool     string
	top      *controller // the workload; nil for a custom resource
	replicas []*replica  // the pods that have neither finished nor are being deleted, oldest first
}

// partsOf returns the part for each pool, and under the key "" the part with all pods.
func (c *cluster) partsOf(ref kube.Ref, split kube.Split) map[string]*part {
	whole := &part{top: c.controllers[ref], replicas: c.liveReplicas(ref)}
	parts := map[string]*part{"": whole}
	for _, pool := range split.Pools {
		// The agent records the size for new pods in annotations of the DaemonSet, separately for each pool. So each pool gets a copy of
		// the workload that knows the prefix of its annotations.
		top := *whole.top
		top.poolNotePrefix = split.NotePrefixOf(pool)
		parts[pool] = &part{pool: pool, top: &top}
	}
	for _, r := range whole.replicas {
		if p := parts[c.poolOf(r, split)]; p != nil && p != whole {
			p.replicas = append(p.replicas, r)
		}
	}
	return parts
}

// nextSplit returns the pools into which a workload is to be split. Until the server has said which node label the policy names, the source
// keeps the label of the previous split, and does not split a DaemonSet for the first time. name is that of the workload's main service.
// poolLabel is the source's own configured label for node pools.
func (set *serviceSet) nextSplit(name string, w *kube.Workload, placement kube.Placement, poolLabel string) kube.Split {
	previous := kube.SplitOf(set.previous(name).GetLabels())
	switch {
	case w.Kind != daemonSetKind:
		return kube.Split{}
	case set.nodeLabel != nil:
		return placement.Split(previous, time.Now(), *set.nodeLabel, poolLabel)
	case len(previous.Pools) > 0:
		return placement.Split(previous, time.Now(), previous.Label)
	default:
		return kube.Split{}
	}
}

// placementOf returns where the pods of a DaemonSet run. It is empty for other kinds.
func (c *cluster) placementOf(w *kube.Workload) kube.Placement {
	if w.Kind != daemonSetKind {
		return kube.Placement{}
	}
	nodes := map[string]map[string]string{} // A rollout may have two pods on a node.
	for r := range c.replicasOf[w.Ref] {
		if k := c.kubelets[r.node]; k != nil {
			nodes[r.node] = k.labels
		}
	}
	return kube.Placement{Nodes: slices.Collect(maps.Values(nodes)), Desired: w.Replicas}
}

// poolOf returns the pool of a pod, or "" if its workload is not split or its node is unknown.
func (c *cluster) poolOf(r *replica, split kube.Split) string {
	if k := c.kubelets[r.node]; k != nil && len(split.Pools) > 0 {
		return split.PoolOf(k.labels)
	}
	return ""
}

func poolOfService(a *tidemarkv1.Allocation) string { return a.GetLabels()[labelname.NodePool] }

// appendWithWhole appends a sample. If the sample is from a pool, it also appends a copy for the service of the whole DaemonSet.
func appendWithWhole(batch []model.Sample, sample model.Sample, pool string) []model.Sample {
	batch = append(batch, sample)
	if pool != "" {
		sample.Service = model.WithoutPool(sample.Service)
		batch = append(batch, sample)
	}
	return batch
}

// readNodeLabels asks the server which node label the policy of each DaemonSet names. It asks at once for a new DaemonSet, and then every
// minute. A DaemonSet whose label has changed is marked to be computed again.
func (s *source) readNodeLabels(ctx context.Context) error {
	daemonSets := s.nextDaemonSets()
	if len(daemonSets) == 0 {
		return nil
	}
	found, err := s.client.FindNodeLabels(ctx, daemonSets)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, a := range daemonSets {
		set, label := s.sets[a.GetService()], found[a.GetService()]
		if set == nil {
			continue
		}
		// A DaemonSet that has only one pool left stops being split after some time. No event shows that, so it is computed again here.
		if set.nodeLabel == nil || *set.nodeLabel != label || len(set.split.Pools) == 1 {
			s.stale[a.GetService()] = true
		}
		set.nodeLabel, set.nodeLabelRead = &label, time.Now()
	}
	return nil
}

// nextDaemonSets returns the last reports of the DaemonSets whose node label is due to be read. It forgets DaemonSets that are gone.
func (s *source) nextDaemonSets() (due []*tidemarkv1.Allocation) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name := range s.daemonSets {
		set := s.sets[name]
		switch {
		case set == nil || set.previous(name).GetWorkload().GetKind() != daemonSetKind:
			delete(s.daemonSets, name)
		case time.Since(set.nodeLabelRead) >= repeatInterval:
			due = append(due, set.previous(name))
		}
	}
	return due
}
