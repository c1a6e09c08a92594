package usagerule

import (
	"cmp"
	"fmt"
	"math"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// spikyFrom is how far the mean lies below the peak, as a share of it, where the headroom for spiky usage applies in full.
const spikyFrom = 0.1

func (r Rule) needMemory(h *recommender.History, need *recommender.Need) {
	window := cmp.Or(r.MemoryWindow, recommender.Window)
	since := h.Now.Add(-window)
	peak := h.MemoryPeak(since)
	if peak == 0 {
		need.Set(size.Memory, 0, "no memory usage data in the last "+h.DescribeWindow(window))
		return
	}
	need.Set(size.Memory, peak, fmt.Sprintf("in the last %s it used at most %s", h.DescribeWindow(window), h.DescribeMemoryPeak(since)),
		recommender.Value{Name: "used_memory_bytes", Value: float64(peak)})
	headroom := r.MemoryHeadroom
	if r.SpikyMemoryHeadroom > headroom { // usage that has varied is more likely to exceed its peak
		mean := meanMemory(h.Since(since), peak)
		spikiness := min(1, (1-mean/float64(peak))/spikyFrom)
		if more := math.Round(100*spikiness*(r.SpikyMemoryHeadroom-headroom)) / 100; more > 0 {
			headroom += more
			need.Set(size.Memory, peak, fmt.Sprintf("its average is %.1f %% below that, and spiky usage gets up to %.4g %% headroom instead of %.4g %%",
				100*(1-mean/float64(peak)), 100*r.SpikyMemoryHeadroom, 100*r.MemoryHeadroom))
		}
	}
	addHeadroom(need, size.Memory, headroom)
}

// meanMemory returns the mean usage of the slots, or the peak if none is known. Values above the peak are wrong, and left out.
func meanMemory(slots []recommender.Slot, peak int64) float64 {
	var sum, count float64
	for i := range slots {
		if use := slots[i].MemoryBytes; slots[i].MemoryReplicas > 0 && use > 0 && use <= peak {
			sum += float64(use)
			count++
		}
	}
	if count == 0 {
		return float64(peak)
	}
	return sum / count
}
