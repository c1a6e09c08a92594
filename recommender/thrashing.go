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
func thrashing(f *facts) []Floor {
	h := f.history
	capacity := h.capacity(size.Memory)
	current := h.thrashingAt(capacity, h.Now.Add(-thrashingLifetime), h.Now)
	if len(current) == 0 || h.unlimited(size.Memory) {
		return nil
	}
	last := current[len(current)-1].Time
	message, end := fmt.Sprintf("it was thrashing at its limit of %s on %s", Amount(size.Memory, capacity), Date(last)), last.Add(thrashingLifetime)
	budget := f.budget()
	most, whyNoMore := budget.cap(), "its raises have reached eight times its size"
	if useless := h.uselessRaise(budget.anchor); useless != "" && most > capacity {
		most, whyNoMore = budget.capWithoutKill(), useless
	}
	if f.reachable(most) <= capacity {
		message += ", and gets no more for that, as " + whyNoMore + "; its data may be far larger than its memory: set a larger size yourself"
		return []Floor{f.cannotRaise(Reason{reason.ThrashingCap, message}, end)}
	}
	return []Floor{{
		Resource: size.Memory, Amount: h.thrashingNeed(last), Limit: true, Cause: Reason{reason.Thrashing, message}, End: end,
		Urgent: true, InPlace: true, cap: most,
	}}
}

// thrashingNeed returns the limit for a service that thrashed at the given time. Just after a scale-down, the limit before is known to
// be enough. Otherwise each failed probe would leave a database larger than it was.
func (h *History) thrashingNeed(at time.Time) int64 {
	capacity := h.capacity(size.Memory)
	need := times(thrashingBumpRatio, capacity)
	if resizes := capacityChanges(h.chosenChanges()); len(resizes) > 0 {
		if last := resizes[len(resizes)-1]; last.from > capacity && last.to == capacity && at.Sub(last.time) <= probationTime {
			return min(need, last.from)
		}
	}
	return need
}

// thrashedAt keeps memory clear of the highest limit at which the service has thrashed, for as long as a failed scale-down does.
func thrashedAt(f *facts) []Floor {
	h, lifetime := f.history, f.history.scaled(SignalLifetime)
	var worst Trouble
	for _, t := range h.troubleOf(TroubleThrashing, h.Now.Add(-lifetime), h.Now) {
		if had := h.MemoryAt(t.signal()); had >= worst.MemoryBytes {
			worst = Trouble{Time: t.Time, MemoryBytes: had}
		}
	}
	if worst.MemoryBytes == 0 {
		return nil
	}
	cause := Reason{reason.Thrashed, fmt.Sprintf("it thrashed at a limit of %s on %s", Amount(size.Memory, worst.MemoryBytes), Date(worst.Time))}
	floor := clearOf(size.Memory, worst.MemoryBytes, cause, worst.Time.Add(lifetime))
	floor.Amount = min(floor.Amount, h.capacity(size.Memory))
	return []Floor{floor}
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
