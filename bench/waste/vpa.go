package main

import (
	"cmp"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/bench/internal/vpa"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// verticalAutoscaler is one VerticalPodAutoscaler for a workload, which resizes in place. It changes only requests (RequestsOnly), because
// limits that fall with them would cause OOM kills that an owner can avoid with that one setting.
//
// VPA's manual forbids it beside an HPA on the same resource, so a container's controlledResources leave out those whose utilization its
// HPA counts.
type verticalAutoscaler struct {
	*vpa.Workload

	edits hpaEdits // that the owner makes
}

func newVPA(w *workload) sizer { return hpaEdits{}.newVPA(w) }

// newVPA returns a VPA whose owner makes the edits.
func (e hpaEdits) newVPA(w *workload) sizer {
	var limits []size.Size
	for _, c := range w.containers {
		limits = append(limits, size.Size{CPUMillis: c.CPULimit, MemoryBytes: c.MemoryLimit})
	}
	return verticalAutoscaler{vpa.NewWorkload(limits), e}
}

func (v verticalAutoscaler) observe(p *play) {
	now := timeOf(p.minute + 1)
	for i := range p.played {
		c := &p.played[i]
		for replica, u := range c.used {
			v.Observe(now, i, replica, u.cpu, u.workingSet())
		}
		if c.killed {
			v.Kill(now, i, p.sizes[i].MemoryRequest)
		}
	}
}

func (v verticalAutoscaler) resize(p *play) {
	if edited, ok := v.edits[p.minute]; ok {
		*p.hpa = *edited.clone()
	}
	if p.minute < installed || p.replicas == 0 {
		return
	}
	controlled := make([]size.Size, len(p.sizes))
	for i, has := range p.sizes {
		if p.hpa.target(corev1.ResourceCPU, p.containers[i].name) == 0 {
			controlled[i].CPUMillis = has.CPURequest
		}
		if p.hpa.target(corev1.ResourceMemory, p.containers[i].name) == 0 {
			controlled[i].MemoryBytes = has.MemoryRequest
		}
	}
	requests := v.Update
	if p.isRenewed {
		requests = v.Admit
	}
	for i, to := range requests(timeOf(p.minute), controlled) {
		has := &p.sizes[i]
		has.CPURequest, has.MemoryRequest = cmp.Or(to.CPUMillis, has.CPURequest), cmp.Or(to.MemoryBytes, has.MemoryRequest)
	}
}
