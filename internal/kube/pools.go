package kube

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/report/nodepool"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// The pods of a DaemonSet may need much more on some nodes than on others. So a DaemonSet that runs in several node pools is split, and
// gets a size for each pool.
//
// Tidemark sizes services. A service is one container, in a set of pods that all get the same size. If the DaemonSet "shop/logs" runs in
// the pools batch and web, it has three services: "shop/logs@batch", "shop/logs@web", and "shop/logs" for all its pods. The last is called
// the whole. They come about in three steps:
//  1. Placement.Split finds the pools from the labels of the nodes.
//  2. Placement.Replicas counts the pods of each pool.
//  3. AllocationsByPool builds an Allocation for each service, which is the report of its current size and labels. The labels of the whole
//     record the split, and SplitOf reads it from them the next time.
//
// The function parameter previous returns the last Allocation of a service, or nil.

const (
	// MaxPools is the most pools into which a DaemonSet is split. Each costs a service and an annotation for each container.
	MaxPools = 32
	// OtherPool has the nodes without a pool.
	OtherPool = "other"
)

// Split says how the pods of a DaemonSet are divided by their nodes. The zero value means that it is not split.
type Split struct {
	Label        string   // the node label that names the pool; "" for those of Karpenter, EKS, GKE and AKS
	Pools        []string // sorted
	exported     string   // the Label as kube-state-metrics spells it
	onePoolSince string   // since when only one pool is left, in RFC 3339, or ""
}

// SplitOf returns the split that the labels of a service describe.
func SplitOf(labels map[string]string) Split {
	if !model.IsSplit(labels) {
		return Split{}
	}
	pools := strings.Split(labels[labelname.NodePools], ",")
	s := splitBy(labels[labelname.NodeLabel])
	s.Pools, s.onePoolSince = pools[:min(len(pools), MaxPools)], labels[labelname.OnePoolSince]
	return s
}

func splitBy(label string) Split {
	return Split{Label: label, exported: labelname.ViaPrometheus(label)}
}

// Placement is where the pods of a DaemonSet run.
type Placement struct {
	Nodes   []map[string]string // the labels of each known node that has a pod
	Desired int32               // how many nodes should have one
}

// isComplete is false while a pod is being replaced, or its node is unknown.
func (p Placement) isComplete() bool { return len(p.Nodes) >= int(p.Desired) }

// Split returns how the DaemonSet is split now, given its previous split. The pool of a node is the value of a node label. Split uses the
// first of the given labels that makes no more than MaxPools pools, and else the labels of Karpenter and the cloud providers.
//
// A DaemonSet is split once it runs in two pools. If only one is left, it stays split for recommender.Window (8 days), which is how long
// past usage counts. Otherwise a pool that exists only at night would end the split each morning, and its usage would set the size of the
// other pool.
func (p Placement) Split(previous Split, now time.Time, labels ...string) Split {
	labels = slices.DeleteFunc(slices.Clone(labels), func(label string) bool { return label == "" })
	for _, label := range append(labels, "") { // "" stands for the labels of Karpenter and the cloud providers.
		s := splitBy(label)
		for _, node := range p.Nodes {
			s.Pools = append(s.Pools, s.PoolOf(node))
		}
		// continues says that the DaemonSet is already split by this label.
		continues := len(previous.Pools) > 0 && previous.Label == label
		if continues && !p.isComplete() { // A pool must not vanish while its only pod is being replaced.
			s.Pools = append(s.Pools, previous.Pools...)
		}
		slices.Sort(s.Pools)
		s.Pools = slices.Compact(s.Pools)
		switch {
		case len(s.Pools) > MaxPools:
			continue
		case len(s.Pools) > 1:
			return s
		case len(s.Pools) == 0 || !continues:
			return Split{}
		}
		// The DaemonSet was split by this label, and only one pool is left.
		s.onePoolSince = cmp.Or(previous.onePoolSince, now.UTC().Format(time.RFC3339))
		if since, _ := time.Parse(time.RFC3339, s.onePoolSince); now.Sub(since) > recommender.Window {
			return Split{}
		}
		return s
	}
	return Split{}
}

// Replicas returns how many pods a DaemonSet should have in each pool. name is the service of the whole.
//
// While a pod is being replaced, it is unknown in which pool it is missing. So any pool that has shrunk is given the missing pods, up to
// its last reported number. For example, a pool had 5 pods and now has 3. If the DaemonSet lacks one pod, the pool counts 4.
func (p Placement) Replicas(s Split, name string, previous func(service string) *tidemarkv1.Allocation) map[string]int32 {
	replicas, missing := map[string]int32{}, max(0, p.Desired-int32(len(p.Nodes)))
	for _, node := range p.Nodes {
		replicas[s.PoolOf(node)]++
	}
	for _, pool := range s.Pools {
		had := previous(model.PoolService(name, pool)).GetSize().GetReplicas()
		replicas[pool] = max(1, replicas[pool], min(had, replicas[pool]+missing))
	}
	return replicas
}

// PoolOf returns the pool of the node with some labels. One that lacks the Label is in the pool that Karpenter, EKS, GKE or AKS name.
func (s Split) PoolOf(node map[string]string) string {
	return cmp.Or(node[s.Label], node[s.exported], nodepool.Traits{Labels: node}.LabeledPool(""), OtherPool)
}

// NotePrefixOf returns the prefix of the annotations in which Tidemark records the sizes of a pool's containers. Such an annotation is
// called a note, and the name of a container completes its name. It uses a hash of the pool's name, which may not be valid in the name of
// an annotation.
func (s Split) NotePrefixOf(pool string) string {
	return fmt.Sprintf("%s%.6x.%s", poolNotePrefix, sha256.Sum256([]byte(s.Label+"="+pool)), NotePrefix)
}

const poolNotePrefix = "pool-"

// CutNote returns the container whose size an annotation of this name records, for all pods or for a pool. It returns false for any other
// annotation.
func CutNote(annotation string) (container string, ok bool) {
	before, container, ok := strings.Cut(annotation, NotePrefix)
	return container, ok && (before == "" || strings.HasPrefix(before, poolNotePrefix))
}

// AllocationsByPool returns an Allocation for each container of the whole, and one for each container in each pool of a split. inPool
// returns the workload with the pods and the replicas of one pool.
//
// The whole has the largest amounts of any pool. The DaemonSet's single pod template would need those to suit every pool.
func (w *Workload) AllocationsByPool(
	name string, previous func(service string) *tidemarkv1.Allocation, s Split, inPool func(pool string) *Workload,
) []*tidemarkv1.Allocation {
	all := w.Allocations(name, previous)
	if len(s.Pools) == 0 {
		return all
	}
	wholes := map[string]*tidemarkv1.Allocation{}
	for _, a := range all {
		wholes[a.GetService()] = a
	}
	// A new pool has no previous report. It takes that of the whole, so that both choose the same main container.
	previousOrWhole := func(service string) *tidemarkv1.Allocation {
		if before := previous(service); before.GetWorkload() != nil {
			return before
		}
		return wholes[model.WithoutPool(service)]
	}
	largest := map[string]Resources{}
	for _, pool := range s.Pools {
		for _, a := range inPool(pool).Allocations(model.PoolService(name, pool), previousOrWhole) {
			a.Labels = withLabels(a.GetLabels(), map[string]string{labelname.NodePool: pool})
			whole, amounts := model.WithoutPool(a.GetService()), ResourcesOfService(a)
			if others, ok := largest[whole]; ok {
				amounts = amounts.atLeast(others)
			}
			all, largest[whole] = append(all, a), amounts
		}
	}
	for service, a := range wholes {
		a.Labels = withLabels(a.GetLabels(), map[string]string{
			labelname.NodePools: strings.Join(s.Pools, ","), labelname.NodeLabel: s.Label, labelname.OnePoolSince: s.onePoolSince,
			labelname.UndersizedPod: "", labelname.UndersizedUntil: "", // Only its pool can tell whether a pod is too small.
		})
		if r, ok := largest[service]; ok {
			a.Size.CpuMillis, a.Size.MemoryBytes = int32(r.CPURequest), r.MemoryRequest
			a.Limits.CpuMillis, a.Limits.MemoryBytes = int32(r.CPULimit), r.MemoryLimit
		}
	}
	return all
}

// ResourcesOfService returns the requests and limits of a service.
func ResourcesOfService(a *tidemarkv1.Allocation) Resources {
	return Resources{
		CPURequest: int64(a.GetSize().GetCpuMillis()), MemoryRequest: a.GetSize().GetMemoryBytes(),
		CPULimit: int64(a.GetLimits().GetCpuMillis()), MemoryLimit: a.GetLimits().GetMemoryBytes(),
	}
}

// atLeast returns the larger of each amount. If either side has no limit, the result has none.
func (r Resources) atLeast(other Resources) Resources {
	limit := func(a, b int64) int64 {
		if a == 0 || b == 0 {
			return 0
		}
		return max(a, b)
	}
	return Resources{
		CPURequest: max(r.CPURequest, other.CPURequest), MemoryRequest: max(r.MemoryRequest, other.MemoryRequest),
		CPULimit: limit(r.CPULimit, other.CPULimit), MemoryLimit: limit(r.MemoryLimit, other.MemoryLimit),
	}
}

// withLabels returns some labels with some changes. It makes a copy, because services share their maps of labels. An empty value removes a
// label.
func withLabels(labels, changes map[string]string) map[string]string {
	changed := map[string]string{}
	maps.Copy(changed, labels)
	for name, value := range changes {
		changed[name] = value
		if value == "" {
			delete(changed, name)
		}
	}
	return model.UsableLabels(changed)
}

// withoutPoolLabels removes from a workload's own labels those with which Tidemark marks the services of a split DaemonSet. A workload that
// had them would be mistaken for a pool or for a whole.
func withoutPoolLabels(labels map[string]string) map[string]string {
	for _, name := range labelname.OfPools {
		if labels[name] != "" {
			labels = withLabels(labels, map[string]string{name: ""})
		}
	}
	return labels
}
