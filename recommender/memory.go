package recommender

import (
	"fmt"
	"math"
	"time"

	"github.com/tidemark-project/tidemark/internal/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// memoryUsed keeps a service at the memory that it has used, with some to spare if it has that.
func memoryUsed(d *draft) {
	window := d.history.requestWindow()
	peak, current := d.history.MemoryPeak(d.history.Now.Add(-window)), d.Current.MemoryBytes
	if peak > current && (d.history.limitProtects && !d.history.unlimited(size.Memory) || d.history.fills(fullMemory)) {
		peak = min(peak, d.largestRequest(d.history.capacity(size.Memory)))
	}
	need := max(peak, min(current, int64(math.Ceil(float64(peak)/fullMemory))))
	d.raise(size.Memory, need, reason.MemoryUsed, fmt.Sprintf("it used %s in the last %s", GiB(peak), d.history.DescribeWindow(window)))
}

// MemoryPeak returns the highest memory use of any replica since the given time. Values above the capacity count
// from the second one on, or if a replica was killed then, which confirms them.
func (h *History) MemoryPeak(since time.Time) int64 {
	if h.memoryPeakInWindow > 0 && since.Equal(h.Now.Add(-h.traits.MemoryWindow)) {
		return h.memoryPeakInWindow
	}
	return h.memoryPeak(slotsFrom(h.OlderUsage, since.Unix()), h.Since(since))
}

func (h *History) memoryPeak(groups ...[]Slot) int64 {
	var peak, highest, second int64
	for _, slots := range groups {
		for past, slots := range h.stretches(slots) {
			most := past.mostMemory
			if past.killed {
				most *= 2
			}
			for i := range slots {
				switch use := slots[i].MemoryBytes; {
				case use <= most:
					peak = max(peak, use)
				case use > highest:
					highest, second = use, highest
				default:
					second = max(second, use)
				}
			}
		}
	}
	return max(peak, second)
}
