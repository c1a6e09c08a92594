package manifest

import (
	"slices"

	"github.com/tidemark-project/tidemark/clients/export/gitops"
	"github.com/tidemark-project/tidemark/internal/kube"
)

// This file compares the amounts (requests and limits) of a block of YAML with those that a service, which is one container of a workload,
// has in the cluster. Equal amounts are evidence that the service is deployed from that block. For example, if the overlay for staging
// requests 256Mi, the one for production 2Gi, and the pods have 2Gi, then the pods are probably from production.
//
// The right block need not have the size that the pods have now. So there are three tests, from the strongest sign to the weakest:
//
//   - hasPresentAmounts: the block has the size of the pods, or already has the recommended size.
//   - hadAmounts: the block has a size that the pods once had, as when an agent has resized them since.
//   - mayBeAhead: the block looks like a change that is merged, but not deployed yet. This never selects a block, but only keeps it from
//     being ruled out.
//
// An Entry is a service with the recommended size, and e.Unchanged() is the same service with the size of its pods. A match is a candidate
// for the service's manifest: a rendered object, and the path of the block in it. The path is nil if the block is unknown.

// narrowByAmounts drops the candidates whose amounts have nothing in common with the service's, provided that another candidate has the
// service's amounts.
//
// Amounts are weak evidence. Between a merge and its deployment, the right file already differs from the cluster, and another cluster's
// file may be the one that looks like the service. So a candidate that may just have been changed is kept too.
func (m *matcher) narrowByAmounts(e Entry, found []match) []match {
	// A candidate with several blocks that fit equally well (inDoubt) is never ruled out here. If no candidate has the present amounts, try
	// the service's earlier sizes.
	fits := func(c match) bool { return len(c.inDoubt) > 0 || m.hasPresentAmounts(e, c.object, c.block) }
	if len(found) > 1 && !slices.ContainsFunc(found, fits) {
		fits = func(c match) bool { return m.hadAmounts(e, c.object, c.block) }
	}
	if len(found) < 2 || !slices.ContainsFunc(found, fits) {
		return found
	}
	return prefer(found, func(c match) bool { return fits(c) || m.mayBeAhead(e, c) })
}

// mayBeAhead reports whether a candidate may be the service's manifest with a change that is not deployed yet. There are two signs:
//
//   - Either the CPU or the memory is still that of the pods.
//   - Both requests are within a factor of 1.5 of the recommended ones, and the memory is at least 90% of the recommended memory.
func (m *matcher) mayBeAhead(e Entry, c match) bool {
	if c.object.Release != nil && c.object.Release.Failure != "" {
		return true // The chart cannot be rendered, so its amounts are unknown.
	}
	blocks := []path{c.block}
	if c.block == nil {
		blocks = m.blocksOf(c.object)
	}
	isPresent := func(part kube.Resources) bool {
		return part != kube.Resources{} && hasAmountsOf(part, resourcesOf(e.Unchanged()))
	}
	isNear := func(a, b int64) bool { return 2*max(a, b) <= 3*min(a, b) } // within a factor of 1.5
	return slices.ContainsFunc(blocks, func(block path) bool {
		r, _ := resourcesAt(c.object.Tree, block)
		cpu, memory := kube.Resources{CPURequest: r.CPURequest, CPULimit: r.CPULimit}, kube.Resources{MemoryRequest: r.MemoryRequest, MemoryLimit: r.MemoryLimit}
		if isPresent(cpu) || isPresent(memory) {
			return true
		}
		// The block has less than 90% of the recommended memory.
		if 10*r.MemoryRequest < 9*e.Requests.MemoryBytes {
			return false // An export leaves headroom. A block with this little memory is more likely that of a smaller environment.
		}
		return isNear(r.CPURequest, e.Requests.CPUMillis) && isNear(r.MemoryRequest, e.Requests.MemoryBytes)
	})
}

// hasPresentAmounts reports whether a block has the amounts that the service has, or those that an earlier export has written.
func (m *matcher) hasPresentAmounts(e Entry, o *gitops.Object, block path) bool {
	written, err := resourcesAt(o.Tree, block)
	if block == nil || err != nil {
		return false
	}
	if hasAmountsOf(written, resourcesOf(e.Unchanged())) || hasAmountsOf(written, resourcesOf(e)) {
		return true
	}
	// An earlier export may have written more memory than is recommended, because a setting such as -Xmx needs it. Reading the setting is
	// slow, so first check that the CPU fits.
	written.MemoryRequest, written.MemoryLimit = 0, 0
	if written != (kube.Resources{}) && !hasAmountsOf(written, resourcesOf(e)) {
		return false
	}
	written, _ = resourcesAt(o.Tree, block) // Restore the memory.
	// withSetting raises the recommended memory to what the container's setting needs.
	return hasAmountsOf(written, resourcesOf(m.withSetting(e, m.evidenceIn(o, block))))
}

// hadAmounts reports whether a block has amounts that the service once had. An agent resizes pods without changing the repository, so the
// right block may still have an earlier size.
func (m *matcher) hadAmounts(e Entry, o *gitops.Object, block path) bool {
	written, err := resourcesAt(o.Tree, block)
	if block == nil || err != nil {
		return false
	}
	return slices.ContainsFunc(m.pastOf(e), func(past kube.Resources) bool { return hasAmountsOf(written, past) })
}

// pastOf returns the earlier sizes of a service. It asks the server only once for each service.
func (m *matcher) pastOf(e Entry) []kube.Resources {
	if _, ok := m.past[e.GetService()]; !ok && m.PastSizes != nil {
		m.past[e.GetService()] = m.PastSizes(m.ctx, e.GetService())
	}
	return m.past[e.GetService()]
}

// UnknownLimit stands for the limits of a service whose metrics do not include them. It matches any limit in a file.
const UnknownLimit = -1

func resourcesOf(e Entry) kube.Resources {
	r := kube.Resources{CPURequest: e.Requests.CPUMillis, MemoryRequest: e.Requests.MemoryBytes, CPULimit: UnknownLimit, MemoryLimit: UnknownLimit}
	if e.Limits.Known {
		r.CPULimit, r.MemoryLimit = e.Limits.CPUMillis, e.Limits.MemoryBytes
	}
	return r
}

// hasAmountsOf reports whether each amount that is written in a block equals the same amount of a size. An amount that the block lacks is
// ignored, as it may come from a chart or a LimitRange. But a block without any amount fits only a size without requests.
func hasAmountsOf(written, of kube.Resources) bool {
	if written == (kube.Resources{}) {
		return of.CPURequest == 0 && of.MemoryRequest == 0
	}
	fits := func(written, actual int64) bool { return written == 0 || actual == UnknownLimit || written == actual }
	fitsCPU := fits(written.CPURequest, of.CPURequest) && fits(written.CPULimit, of.CPULimit)
	// An amount such as 1.1Gi is no whole number of bytes. Kubernetes rounds it up, and a metric may not.
	fitsBytes := func(written, actual int64) bool { return fits(written, actual) || written == actual+1 }
	fitsMemory := fitsBytes(written.MemoryRequest, of.MemoryRequest) && fitsBytes(written.MemoryLimit, of.MemoryLimit)
	return fitsCPU && fitsMemory
}
