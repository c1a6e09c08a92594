package recommender

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

const (
	thrashingBumpRatio = 1.5              // pressure tells that memory is short, but not by how much
	thrashingLifetime  = 15 * time.Minute // a source repeats the signal every minute or two while it lasts

	// A raise has helped if the reads in the hour after it are at most this share of those in the hour before.
	helpedReads = 0.85
)

// thrashing raises memory in place while the page cache is too small for the data in use. That data may be far larger than any
// limit, so the raises stop at twice the size that a person or a kill last set, unless each of them has helped.
func thrashing(d *draft) {
	h := d.history
	capacity := h.capacity(size.Memory)
	current := h.thrashingAt(capacity, h.Now.Add(-thrashingLifetime), h.Now)
	if len(current) == 0 || d.rescue || h.unlimited(size.Memory) {
		return
	}
	message := fmt.Sprintf("it was thrashing at its limit of %s on %s", Amount(size.Memory, capacity), Date(current[len(current)-1].Time))
	budget := d.budget()
	most, whyNoMore := min(budget.cap(), d.policy.roundMemoryDown(maxGrowth*budget.anchor)), "its raises have reached eight times its size"
	if useless := h.uselessRaise(budget.anchor); useless != "" && most > capacity {
		most, whyNoMore = budget.capWithoutKill(), useless
	}
	if most <= capacity {
		d.limited = append(d.limited, Reason{
			reason.ThrashingCap,
			fmt.Sprintf("%s, and gets no more, as %s; its data may be far larger than its memory: set a larger size yourself", message, whyNoMore),
		})
		d.keepAtLeast("it thrashes")
		return
	}
	d.rescue, d.Disruption = true, DisruptionNone
	d.raiseCapacity(size.Memory, min(times(thrashingBumpRatio, capacity), most), reason.Thrashing, message)
}

// thrashedAt keeps memory clear of the highest limit at which the service has thrashed, for as long as a failed scale-down does.
func thrashedAt(d *draft) {
	h := d.history
	var worst Trouble
	for _, t := range h.troubleOf(TroubleThrashing, h.Now.Add(-h.scaled(failureLifetime)), h.Now) {
		if had := h.MemoryAt(t.signal()); had >= worst.MemoryBytes {
			worst = Trouble{Time: t.Time, MemoryBytes: had}
		}
	}
	if worst.MemoryBytes > 0 {
		d.raiseCapacity(size.Memory, min(h.capacity(size.Memory), times(clearance, worst.MemoryBytes)), reason.Thrashed,
			fmt.Sprintf("it thrashed at a limit of %s on %s", Amount(size.Memory, worst.MemoryBytes), Date(worst.Time)))
	}
}

// thrashingAt returns the thrashing at a capacity between two times.
func (h *History) thrashingAt(capacity int64, after, until time.Time) []Trouble {
	return slices.DeleteFunc(h.troubleOf(TroubleThrashing, after, until), func(t Trouble) bool { return !nearly(h.MemoryAt(t.signal()), capacity) })
}

// uselessRaise describes a raise for thrashing, from the given capacity on, that is not known to have helped. It returns "" if
// there is none.
//
// A saturated disk serves as many reads a second after a raise that helps, only for more queries. So reads count per second of CPU.
func (h *History) uselessRaise(anchor int64) string {
	for _, raise := range slices.Backward(capacityChanges(h.chosenChanges())) {
		if raise.to < raise.from || raise.from < anchor {
			break
		}
		begin, end := raise.time.Add(-time.Hour), raise.time.Add(time.Hour)
		before, after := h.thrashingAt(raise.from, begin, end), h.thrashingAt(raise.to, begin, end)
		if len(before) == 0 || len(after) == 0 { // it had another cause, or it ended the thrashing
			continue
		}
		switch from, to := meanReads(before), meanReads(after); {
		case from == 0 || to == 0:
			return "its source does not tell whether the raises have reduced its reads from disk"
		case to > helpedReads*from:
			return fmt.Sprintf("the raise from %s to %s did not help (%.0f reads from disk per second of CPU before, %.0f after)",
				Amount(size.Memory, raise.from), Amount(size.Memory, raise.to), from, to)
		}
	}
	return ""
}

func meanReads(thrashing []Trouble) float64 {
	var sum float64
	for _, t := range thrashing {
		sum += t.ReadsPerCPUSecond
	}
	return sum / float64(len(thrashing))
}
