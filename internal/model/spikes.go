package model

import (
	"cmp"
	"slices"

	"github.com/tidemark-project/tidemark/recommender"
)

// The tables keep every sample, also one that no container of that size can have produced. A counter that has stepped back a little, for
// example, gives a minute at 900 cores. The recommender leaves such samples out of its decisions. This file leaves them out of what people
// see: charts, reports and the scores of simulations. There, a wrong unit or a limit that is not enforced must stay visible. So a sample is
// dropped only if it is a spike: impossible for the size, and also far above the usage around it.
//
// A slot is ten minutes of usage. It has the median CPU of those minutes, and the CPU of the busiest minute (the peak).

const (
	// spikeFactor is how far a spike is above the limit and the usage around it. That leaves room for the extra CPU of a start.
	spikeFactor = 10
	// mostMillisWithoutLimit is the CPU of a very large node.
	mostMillisWithoutLimit = 128_000
)

// CPUBound is the most CPU, in millicores, that a replica of a service can have used.
type CPUBound int64

// CPUBoundOf returns the bound for all sizes in a history.
func CPUBoundOf(h *recommender.History) CPUBound {
	most := func(request, limit int64) int64 {
		return cmp.Or(spikeFactor*limit, max(spikeFactor*request, mostMillisWithoutLimit))
	}
	bound := most(h.Current.CPUMillis, h.Limits.CPUMillis)
	for i := range h.Changes {
		bound = max(bound, most(h.Changes[i].Size.CPUMillis, h.Changes[i].Limits.CPUMillis))
	}
	return CPUBound(bound)
}

// IsSpike reports whether a sample is above the bound, and far above the usage around it.
func (b CPUBound) IsSpike(millis, around int64) bool {
	return millis > int64(b) && millis > spikeFactor*around
}

// WithoutSpikes returns the slots with the spikes of CPU made unknown. It copies the list only if there are any.
func (b CPUBound) WithoutSpikes(slots []recommender.Slot) []recommender.Slot {
	var edited []recommender.Slot
	for i := range slots {
		peak := max(slots[i].CPUPeakMillis, slots[i].CPUMillis)
		if peak <= int64(b) {
			continue
		}
		around := cmp.Or(busiestNeighbour(slots, i), slots[i].CPUMillis)
		if !b.IsSpike(peak, around) {
			continue
		}
		if edited == nil {
			edited = slices.Clone(slots)
		}
		slot := &edited[i]
		if slot.CPUMillis > spikeFactor*around { // An imported slot has the mean in place of the median, and the spike is a part of that.
			slot.CPUMillis, slot.CPUReplicas = 0, 0
		}
		slot.CPUPeakMillis, slot.CPUTotalMillis = 0, min(slot.CPUTotalMillis, slot.CPUMillis*int64(slot.CPUReplicas))
	}
	if edited == nil {
		return slots
	}
	return edited
}

// busiestNeighbour returns the higher median of the slots before and after the one with an index.
func busiestNeighbour(slots []recommender.Slot, i int) (millis int64) {
	if i > 0 {
		millis = slots[i-1].CPUMillis
	}
	if i+1 < len(slots) {
		millis = max(millis, slots[i+1].CPUMillis)
	}
	return millis
}

// WithoutCPUSpikes returns a copy of a history whose usage has no spikes of CPU.
func WithoutCPUSpikes(h *recommender.History) *recommender.History {
	shown := new(*h)
	shown.Usage = CPUBoundOf(h).WithoutSpikes(h.Usage)
	return shown
}
