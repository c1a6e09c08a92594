package recommender

import (
	"fmt"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// The memory of a replica hardly falls when replicas are added. So the replay of a target for memory has only three outcomes. Above the
// target, the autoscaler goes to its maximum. A little below, it keeps whatever replicas it has. Only further below does it let them go.

const (
	// peakMargin is how far the peak of the working set stays under the target, and returnMargin how far its usual level stays under the
	// utilization at which the last extra replica goes. Both are factors.
	peakMargin, returnMargin = 1.1, 1.05

	// stuckTime is how long the replicas have to stand still above the minimum until the owner's request is raised for it.
	stuckTime = 6 * time.Hour
)

// workingSet returns the memory that an autoscaler reads, which includes the active page cache.
func (s *Slot) workingSet() int64 { return s.MemoryBytes + s.CacheBytes }

// aboveWorkingSet returns the memory request with which the autoscaler has no more replicas than the load asks for.
func (f *facts) aboveWorkingSet() Floor {
	h, targets := f.history, f.history.Autoscaler.Memory
	percent, fewest := targets.lowestPercent(), h.Autoscaler.MinReplicas
	mayLeaveMinimum := h.Autoscaler.CPU != AutoscalerTargets{} || h.Autoscaler.HasOtherMetrics || h.mostReplicasInWindow() > fewest
	requestFor := func(container *History) (request, peak int64) {
		peak, mean := container.workingSets(h.Now.Add(-Window))
		need := times(peakMargin, peak)
		if mayLeaveMinimum {
			usual := max(mean, min(peak, container.latestUsage(size.Memory)))
			need = max(need, times(returnMargin/holdingRatio(fewest+1), usual))
		}
		return ceilDiv(100*need, percent), peak
	}
	request, peak := requestFor(h)
	if !f.policy.ForSidecar {
		// What the others have to spare does not count, because they may be scaled down at the same time.
		for _, other := range h.countedContainers(size.Memory) {
			theirs, _ := requestFor(other)
			request += max(0, theirs-other.Current.MemoryBytes)
		}
	}
	message := fmt.Sprintf("its HPA aims at %d %% of the memory request, and would keep replicas for a working set of %s", percent, GiB(peak))
	return Floor{
		Resource: size.Memory, Amount: min(request, f.mostForAutoscaler()), Cause: Reason{reason.Autoscaled, message}, brief: message,
	}
}

// workingSets returns the highest and the mean working set since a time.
func (h *History) workingSets(since time.Time) (peak, mean int64) {
	var sum float64
	var count int
	resident, slots := h.MemoryPeak(since), h.Since(since)
	for i := range slots {
		if slot := &slots[i]; slot.MemoryReplicas > 0 {
			used := min(slot.MemoryBytes, resident) + slot.CacheBytes
			peak, sum, count = max(peak, used), sum+float64(used), count+1
		}
	}
	return peak, int64(sum / float64(max(count, 1)))
}

// mostReplicasInWindow returns how many replicas the service has had at most within the Window.
func (h *History) mostReplicasInWindow() int64 {
	most := h.Current.Replicas
	first, after := h.changesDuring(h.Now.Add(-Window), h.Now)
	for i := first; i < after; i++ {
		most = max(most, h.Changes[i].Size.Replicas)
	}
	return most
}

// mostForAutoscaler returns how far the memory request may rise for the autoscaler's sake.
func (f *facts) mostForAutoscaler() int64 {
	h := f.history
	percent, target := h.utilization(size.Memory)
	ratio := float64(percent) / float64(max(target, 1))
	holdsReplicas := h.Current.Replicas > h.Autoscaler.MinReplicas && ratio > holdingRatio(h.Current.Replicas)
	switch {
	case ratio < 1 && !holdsReplicas:
		return h.Current.MemoryBytes
	case holdsReplicas && f.isStuckOnMemory(ratio):
		return uncapped
	default: // It gets back what was taken.
		return max(h.Current.MemoryBytes, h.ownersMemoryRequest())
	}
}

// isStuckOnMemory reports whether replicas that their memory holds are there for no load, and more memory would let them go. Where the
// memory of a replica does follow its load, the replicas keep changing, and the autoscaler works as its owner has meant it to.
func (f *facts) isStuckOnMemory(ratio float64) bool {
	h := f.history
	cpuPercent, cpuTarget := h.utilization(size.CPU)
	switch {
	case h.Autoscaler.Gone:
		return false // A person has set the replicas.
	case f.policy.ForSidecar && h.Autoscaler.Memory.OwnPercent == 0:
		return false // The main container makes up for it.
	case f.settingMayFollow(), f.keepsCache(), h.fills(float64(h.Autoscaler.Memory.lowestPercent()) / 100):
		return false // Its usage would grow with the memory.
	case h.isAtMaximum() && ratio > 1:
		return true
	case cpuTarget > 0 && float64(cpuPercent) > holdingRatio(h.Current.Replicas)*float64(cpuTarget):
		return false // Its CPU needs them too.
	case h.Autoscaler.HasOtherMetrics:
		return false // Something else may need them.
	default:
		return h.Now.Sub(h.replicasSince()) >= stuckTime
	}
}
