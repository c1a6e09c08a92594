package main

import (
	"math"
	"strconv"

	corev1 "k8s.io/api/core/v1"
)

// The careful sizing is what a person would choose who knew the usage of the last week beforehand.
const (
	cpuHeadroom    = 1.2 // above the usual peak of the busiest replica
	memoryHeadroom = 1.15
	jvmHeadroom    = 1.3 // with the heap to match
	targetHeadroom = 1.1 // below an HPA's target for memory
	cpuStep        = 10
	memoryStep     = 16 * mi

	// Under an HPA on CPU:
	carefulTarget   = 70
	carefulReplicas = 3
	leastCPU        = 250
	leastJVMCPU     = 500
	mostCPU         = 4000
	searchStep      = 50
)

// sizeCarefully returns the workload with careful requests, and a DaemonSet with its own for each node.
func sizeCarefully(w *workload) (parts []*workload) {
	for _, part := range w.splitBy(func(p pod) string { return strconv.FormatUint(p.id, 10) }) {
		careful := editable(part)
		for i, seen := range part.playForPeaks() {
			c := &careful.containers[i]
			c.CPURequest, c.MemoryRequest = carefulCPU(seen.cpu), part.carefulMemory(c, seen.memory)
		}
		isTuned := part.hpa.target(corev1.ResourceCPU, part.containers[0].name) > 0
		if isTuned {
			careful.tuneHPA(part)
		}
		// The HPA may now run fewer replicas, each of which uses more CPU. A sidecar that was sized for the old number would starve.
		for i, seen := range careful.playForPeaks() {
			if i > 0 || !isTuned {
				careful.containers[i].CPURequest = carefulCPU(seen.cpu)
			}
		}
		parts = append(parts, careful)
	}
	return parts
}

func carefulCPU(minutes []float64) int64 { return roundUp(cpuHeadroom*usualPeak(minutes), cpuStep) }

func roundUp(amount float64, step int64) int64 { return step * int64(math.Ceil(amount/float64(step))) }

// peaks collects the usage of each container's busiest replica in the last week.
type peaks []struct {
	cpu    []float64 // by minute
	memory float64
}

func (w *workload) playForPeaks() peaks {
	seen := make(peaks, len(w.containers))
	w.playWith(seen, make([]tally, len(seen)))
	return seen
}

func (peaks) resize(*play) {}

func (seen peaks) observe(p *play) {
	if p.minute < settled || p.ready == 0 {
		return
	}
	for i := range seen {
		u := p.played[i].busiest()
		seen[i].cpu, seen[i].memory = append(seen[i].cpu, u.cpu), max(seen[i].memory, u.memory)
	}
}

// carefulMemory returns no more than the owner's request. A database keeps its page cache and its setting.
func (w *workload) carefulMemory(c *container, peak float64) int64 {
	need := memoryHeadroom * peak
	if c.isJVM {
		need = jvmHeadroom * peak
	}
	if w.kind == statefulSet {
		need = max(memoryHeadroom*(peak+c.cache), float64(w.engine(c).Setting(c.MemoryLimit).FloorBytes))
	}
	if target := w.hpa.target(corev1.ResourceMemory, c.name); target > 0 {
		need = max(need, targetHeadroom*(peak+c.cache)*100/float64(target))
	}
	return min(c.MemoryRequest, roundUp(need, memoryStep))
}

// tuneHPA gives the workload the cheapest requests, target and minimum that leave as much room as the owner's: its peak is no higher
// than the untouched one or than twice the owner's minimum, and it is no longer at its maximum.
func (w *workload) tuneHPA(untouched *workload) {
	own, main := untouched.hpa, &w.containers[0]
	before := untouched.replayHPA()
	leavesRoom := func(r replay) bool {
		return r.peak <= max(before.peak, 2*own.minReplicas) && r.minutesAtMax <= before.minutesAtMax
	}
	leastRequest, memories := int64(leastCPU), []int64{main.MemoryRequest}
	if main.isJVM {
		leastRequest = leastJVMCPU
	}
	if own.target(corev1.ResourceMemory, main.name) > 0 { // Memory that is near its target keeps the HPA from removing replicas.
		for _, factor := range []float64{1.25, 1.5, 2} {
			memories = append(memories, min(main.MemoryLimit, roundUp(factor*float64(main.MemoryRequest), memoryStep)))
		}
	}
	bestHPA, best, lowest := own, untouched.containers[0].Resources, math.Inf(1)
	for _, w.hpa = range []*hpa{own, own.withCarefulTarget(), own.withCarefulTarget().withCarefulMinimum()} {
		for _, main.MemoryRequest = range memories {
			for main.CPURequest = leastRequest; main.CPURequest <= mostCPU; main.CPURequest += searchStep {
				if r := w.replayHPA(); leavesRoom(r) && r.cost < lowest {
					bestHPA, best, lowest = w.hpa, main.Resources, r.cost
				}
			}
		}
	}
	w.hpa, main.Resources = bestHPA, best
}

func (h *hpa) withCarefulTarget() *hpa {
	edited := h.clone()
	for i, m := range edited.metrics {
		if m.resource == corev1.ResourceCPU {
			edited.metrics[i].percent = max(m.percent, carefulTarget)
		}
	}
	return edited
}

func (h *hpa) withCarefulMinimum() *hpa {
	edited := h.clone()
	edited.minReplicas = min(h.minReplicas, carefulReplicas)
	return edited
}

// replay is what an HPA does in the last week.
type replay struct {
	cost               float64 // the sum of each minute's price
	peak, minutesAtMax int
}

// replayHPA plays the last week without the noise of each pod, which is quick enough for a search.
func (w *workload) replayHPA() (r replay) {
	c, sizes, totals := newController(w), w.declared(), make([]usage, len(w.containers))
	var podPrice float64
	for _, has := range sizes {
		podPrice += priceOf(has)
	}
	for minute := settled; minute < end; minute++ {
		for i := range totals {
			u, ready := w.meanDemand(&w.containers[i], w.pods[0], minute, c.ready), float64(c.ready)
			totals[i] = usage{u.cpu * ready, u.memory * ready, u.cache * ready}
		}
		c.scale(sizes, totals)
		r.cost, r.peak = r.cost+float64(c.replicas)*podPrice, max(r.peak, c.replicas)
		if c.replicas == w.hpa.maxReplicas {
			r.minutesAtMax++
		}
	}
	return r
}
