package recommender

import (
	"fmt"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file chooses the memory request of a service whose HorizontalPodAutoscaler scales on memory utilization. Unlike CPU, the memory of a
// replica hardly falls when replicas are added. So there are only three outcomes:
//   - Above the target, the autoscaler adds replicas until it reaches its maximum.
//   - A little below the target, it keeps whatever replicas it has, even if they were added for a peak that is long over.
//   - Only further below does it remove replicas.
//
// The request has to be large enough for the last case. Take a target of 80 %, a steady working set of 1 GiB, and a minReplicas of 2.
// aboveWorkingSet computes two requests, and takes the higher:
//   - So that no replica is added, the peak plus 10 % has to stay at the target. That takes 1.1 GiB / 0.8, or about 1.4 GiB.
//   - So that a third replica is removed again, the usual level plus 5 % has to stay at two thirds of the target. That takes about 2 GiB.
//     This counts only if the service may ever have more than minReplicas.
//
// mostForAutoscaler then limits the result, so that a request is raised only if memory really affects the replicas.
//
// The result is a floor: the least request that the service should have. The owner's request is the last one that a person chose, and
// Window is the last 8 days.

const (
	// peakMargin is the factor by which the peak of the working set stays below the target. returnMargin is the factor by which its usual
	// level stays below the utilization at which the autoscaler returns to minReplicas.
	peakMargin, returnMargin = 1.1, 1.05

	// stuckTime is how long the replicas have to stay unchanged above the minimum before the request is raised beyond the owner's.
	stuckTime = 6 * time.Hour
)

// workingSet returns the memory that an autoscaler reads, which includes the active page cache.
func (s *Slot) workingSet() int64 { return s.MemoryBytes + s.CacheBytes }

// aboveWorkingSet returns the floor for the memory request with which the autoscaler keeps no more replicas than the load needs.
func (f *facts) aboveWorkingSet() Floor {
	h, targets := f.history, f.history.Autoscaler.Memory
	percent, fewest := targets.lowestPercent(), h.Autoscaler.MinReplicas
	// If replicas are ever added, for another metric or as seen in the past, memory must be low enough to let the autoscaler remove them.
	mayLeaveMinimum := h.Autoscaler.CPU != AutoscalerTargets{} || h.Autoscaler.HasOtherMetrics || h.mostReplicasInWindow() > fewest
	requestFor := func(container *History) (request, peak int64) {
		peak, mean := container.workingSets(h.Now.Add(-Window))
		need := times(peakMargin, peak)
		if mayLeaveMinimum {
			usual := max(mean, min(peak, container.latestUsage(size.Memory)))
			// holdingRatio(n) is the share of the target below which the autoscaler removes one of n replicas.
			need = max(need, times(returnMargin/holdingRatio(fewest+1), usual))
		}
		return ceilDiv(100*need, percent), peak
	}
	request, peak := requestFor(h)
	if !f.policy.ForSidecar {
		// The autoscaler adds up the containers of the pod, so the main container makes up for what the others lack. What they have to
		// spare does not count, because they may be scaled down at the same time.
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
	slots := h.Since(since)
	for i := range slots {
		if slot := &slots[i]; slot.MemoryReplicas > 0 {
			used := slot.workingSet()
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

// mostForAutoscaler returns how far the memory request may rise for the autoscaler's sake. It does not rise while memory has no effect on
// the replicas. It rises beyond the owner's request only if the replicas are stuck.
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
	default: // The service gets back what earlier scale-downs have taken.
		return max(h.Current.MemoryBytes, h.ownersMemoryRequest())
	}
}

// isStuckOnMemory reports whether only the memory utilization keeps the autoscaler from removing replicas, so that a higher request would
// let it remove them. The ratio is that of the utilization to its target. Where the memory of a replica does follow its load, the number of
// replicas keeps changing, and the autoscaler works as its owner intends.
func (f *facts) isStuckOnMemory(ratio float64) bool {
	h := f.history
	cpuPercent, cpuTarget := h.utilization(size.CPU)
	switch {
	case h.Autoscaler.Gone:
		return false // A person has set the replicas.
	case f.policy.ForSidecar && h.Autoscaler.Memory.OwnPercent == 0:
		return false // The main container's request makes up for a sidecar's.
	case f.settingMayFollow(), f.keepsCache(), h.fillsWhatItGets(float64(h.Autoscaler.Memory.lowestPercent()) / 100):
		return false // The usage would grow with the memory, so the utilization would not fall.
	case h.isAtMaximum() && ratio > 1:
		return true // Memory alone asks for the maximum, whatever the other metrics say.
	case cpuTarget > 0 && float64(cpuPercent) > holdingRatio(h.Current.Replicas)*float64(cpuTarget):
		return false // The CPU load needs these replicas too.
	case h.Autoscaler.HasOtherMetrics:
		return false // Another metric may need these replicas.
	default:
		return h.Now.Sub(h.replicasSince()) >= stuckTime
	}
}
