package kubernetes

import (
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// A DaemonSet may need more on large nodes than on small ones, so Tidemark's server can split it by node pool and recommend a size for each
// pool. The package planner, which decides the agent's next action, sees each pool as a workload of its own, with its own pods and notes
// (the agent's annotations, which hold the sizes for new pods). This file makes those workloads.

// splitOf returns how the server has split a DaemonSet into pools. It reads that from the recommendations and not from an annotation, which
// the team that owns the DaemonSet could forge.
func (k *Controller) splitOf(w *pods.Workload) kube.Split {
	items, _ := k.recommendations.ByIndex(byWorkload, keyOf(w).path()) // It fails only for an unknown index.

	// Each container has a recommendation of its own. Use the one that is first by name, among those for this cluster that describe a
	// split. That is the main container's, unless only a sidecar's has arrived so far.
	var first *tidemarkv1.Recommendation
	for _, item := range items {
		r := item.(*tidemarkv1.Recommendation)
		if model.IsSplit(r.GetLabels()) && k.checkCluster(r) == nil && (first == nil || r.GetService() < first.GetService()) {
			first = r
		}
	}
	return kube.SplitOf(first.GetLabels())
}

// splitByPool returns the workload and the pods of each pool. The workload of a pool is a copy of the DaemonSet with that pool's notes
// (note.InPool) and number of replicas. A workload that is not split has one pool, without a name.
func (k *Controller) splitByPool(ctx context.Context, w *pods.Workload, all []corev1.Pod) (parts []planner.Service, _ error) {
	if w.Kind != pods.DaemonSet {
		return []planner.Service{{Workload: w, Pods: all}}, nil
	}
	split := k.splitOf(w)
	if len(split.Pools) == 0 {
		return []planner.Service{{Workload: note.InPool(w, split, "", time.Now()), Pods: all}}, nil
	}
	nodeNames := make([]string, len(all))
	for i := range all {
		nodeNames[i] = nodeOfDaemonPod(&all[i])
	}
	reading, cancel := context.WithTimeout(ctx, rescueConstraintsTimeout)
	defer cancel()
	// After an error, an older list of the nodes is good enough.
	if nodes, err := k.nodes.get(reading, k.actuator.Client, nodeListLifetime, nodeNames); err != nil && nodes == nil {
		return nil, fmt.Errorf("find the node pools: %w", err)
	}
	nodes, inPool, hasPod := k.nodes.latest(), map[string][]corev1.Pod{}, map[string]bool{}
	counts := map[string]int32{} // how many nodes of each pool have a pod
	for i, name := range nodeNames {
		if node := nodes.find(name); node != nil && w.Owns(&all[i]) {
			pool := split.PoolOf(node.Labels)
			inPool[pool] = append(inPool[pool], all[i])
			if !hasPod[name] {
				hasPod[name], counts[pool] = true, counts[pool]+1
			}
		}
	}
	missing := max(0, w.Replicas-int32(len(hasPod)))
	for _, pool := range split.Pools {
		part := note.InPool(w, split, pool, time.Now())
		var reported int32
		for _, r := range k.recommendationsOf(part) {
			reported = max(reported, r.GetCurrent().GetReplicas())
		}
		// The status of a DaemonSet says how many pods are missing or outdated, but not in which pool. So each pool assumes the worst. The
		// missing pods are its own, as far as the server has reported that many replicas for it. All outdated pods are its own too. For
		// example, a pool has 3 pods, the server has reported 4, and the DaemonSet lacks 2. The pool then should have 4 replicas.
		part.Replicas = max(counts[pool], min(reported, counts[pool]+missing))
		part.Updated = max(0, part.Replicas-(w.Replicas-w.Updated))
		// The DaemonSet belongs to an operator.
		if w.Operated != nil { // A field of the custom resource would size all pools at once, so none is used.
			part.Operated = new(*w.Operated)
			part.Operated.SizeFields = nil
		}
		parts = append(parts, planner.Service{Workload: part, Pods: inPool[pool]})
	}
	return parts, nil
}

// readPool reads the pods of a workload from the API server. It returns the workload that stands for the named pool, and the pods in that
// pool.
func (k *Controller) readPool(ctx context.Context, w *pods.Workload, pool string) (*pods.Workload, []corev1.Pod, error) {
	all, err := k.actuator.listPods(ctx, w)
	if err != nil {
		return w, nil, err
	}
	parts, err := k.splitByPool(ctx, w, all)
	if err != nil {
		return w, nil, err
	}
	i := slices.IndexFunc(parts, func(part planner.Service) bool { return part.Workload.Pool.Name == pool })
	if i < 0 {
		return w, nil, wait(planner.BlockedInterval, "the recommendation for all its pods has other node pools")
	}
	return parts[i].Workload, parts[i].Pods, nil
}

// inPoolOfPod returns the DaemonSet with the notes of a new pod's pool. If the server does not know that pool yet, or the pod's node is
// unknown, it returns notes that are safe for all pools. A node that has just joined is not in the cached list yet, so that one node is
// read.
func (p *newPod) inPoolOfPod(ctx context.Context) *pods.Workload {
	split, name := p.splitOf(p.workload), nodeOfDaemonPod(p.pod)
	node := p.nodes.latest().find(name)
	if node == nil && name != "" && len(split.Pools) > 0 {
		found, _ := p.nodeReads.start(ctx, "node "+name, p.readsDue, func(ctx context.Context) ([]corev1.Node, error) {
			list, err := p.actuator.Client.CoreV1().Nodes().List(ctx, metav1.ListOptions{FieldSelector: "metadata.name=" + name})
			return list.Items, err
		}).wait(ctx)
		if len(found) == 1 {
			node = &found[0]
		}
	}
	if node == nil || !slices.Contains(split.Pools, split.PoolOf(node.Labels)) {
		return note.InPool(p.workload, kube.Split{}, "", time.Now())
	}
	return note.InPool(p.workload, split, split.PoolOf(node.Labels), time.Now())
}
