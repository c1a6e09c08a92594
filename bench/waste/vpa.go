package main

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/bench/internal/vpa"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// verticalAutoscaler is one VerticalPodAutoscaler for a workload, which resizes in place and keeps each limit's ratio to its request.
// VPA's manual forbids it beside an HPA on the same resource, so a container's controlledResources leave out those that its HPA counts.
type verticalAutoscaler struct{ *vpa.Workload }

func newVPA(w *workload) sizer { return verticalAutoscaler{vpa.NewWorkload(len(w.containers))} }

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
		if to != controlled[i] {
			setRequests(&p.sizes[i], p.containers[i].Resources, to)
		}
	}
}

// setRequests sets the requests that are not 0, and gives their limits the declared ratio.
func setRequests(has *kube.Resources, declared kube.Resources, to size.Size) {
	limit := func(request, declaredRequest, declaredLimit int64) int64 {
		return int64(float64(request) * (float64(declaredLimit) / float64(declaredRequest)))
	}
	if to.CPUMillis > 0 {
		has.CPURequest, has.CPULimit = to.CPUMillis, limit(to.CPUMillis, declared.CPURequest, declared.CPULimit)
	}
	if to.MemoryBytes > 0 {
		has.MemoryRequest, has.MemoryLimit = to.MemoryBytes, limit(to.MemoryBytes, declared.MemoryRequest, declared.MemoryLimit)
	}
}
