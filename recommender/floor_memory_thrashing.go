package recommender

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

const (
	thrashingBumpRatio = 1.5              // pressure tells that memory is short, but not by how much
	thrashingLifetime  = 15 * time.Minute // a source repeats the signal every minute or two while it lasts

	// Raises have helped if the reads in the hour after them are at most this share of those in the hour before.
	helpedReads = 0.85
	// A raise was not used if the service has stayed within this multiple of the limit before.
	unusedRaise = 1.05

	directReadsLifetime = time.Hour // a source repeats the signal every ten minutes while it lasts
)

// thrashing raises memory in place while the page cache is too small for the data in use. That data may be far larger than any
// limit, so the raises stop at twice the size that a person or a kill last set, unless they keep helping.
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
	if raises := h.thrashingRaises(); len(raises) > 0 && raises[len(raises)-1].to == capacity && most > capacity {
		if useless := raises[len(raises)-1].whyUseless(); useless != "" {
			most, whyNoMore = budget.capWithoutKill(), useless
		}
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
	for _, t := range h.provenThrashing(lifetime) {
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

// thrashingRaise is a raise that has followed thrashing.
type thrashingRaise struct {
	resize

	// base is the capacity that the raise is compared with: the last one with at most half as much in a series of raises that has not
	// ended the thrashing, or else the first. One step alone may change too little to be measured.
	base             int64
	readsAtBase      float64 // per second of CPU
	readsAfter       float64
	until            time.Time // of the next resize; zero without one
	thrashesStill    bool
	isLoweredFurther bool // a later scale-down has gone below what the thrashing would demand
}

// thrashingRaises returns the raises for thrashing, oldest first.
func (h *History) thrashingRaises() (raises []thrashingRaise) {
	type level struct {
		capacity int64
		reads    float64
	}
	var series []level
	resizes := capacityChanges(h.chosenChanges())
	for i, r := range resizes {
		begin, end := r.time.Add(-time.Hour), r.time.Add(time.Hour)
		before, after := h.thrashingAt(r.from, begin, end), h.thrashingAt(r.to, begin, end)
		if r.to < r.from || len(before) == 0 {
			series = nil
			continue
		}
		series = append(series, level{r.from, meanReads(before)})
		for len(series) > 1 && 2*series[1].capacity <= r.to {
			series = series[1:]
		}
		raises = append(raises, thrashingRaise{
			resize: r, base: series[0].capacity, readsAtBase: series[0].reads, readsAfter: meanReads(after), thrashesStill: len(after) > 0,
			isLoweredFurther: slices.ContainsFunc(resizes[i+1:], func(later resize) bool { return later.to < times(clearance, r.from) }),
		})
		if i+1 < len(resizes) {
			raises[len(raises)-1].until = resizes[i+1].time
		}
		if len(after) == 0 {
			series = nil
		}
	}
	return raises
}

// whyUseless describes a raise that is not known to have helped, or returns "". A saturated disk serves as many reads a second after a
// raise that helps, and is waited for as long, only for more queries. So reads count per second of CPU.
func (r *thrashingRaise) whyUseless() string {
	switch {
	case !r.thrashesStill:
		return ""
	case r.readsAtBase == 0 || r.readsAfter == 0:
		return "its source does not tell whether the raises have reduced its reads from disk"
	case r.didNotHelp():
		return fmt.Sprintf("the raise from %s to %s did not help (%.0f reads from disk per second of CPU before, %.0f after)",
			Amount(size.Memory, r.base), Amount(size.Memory, r.to), r.readsAtBase, r.readsAfter)
	default:
		return ""
	}
}

func (r *thrashingRaise) didNotHelp() bool {
	return r.readsAtBase > 0 && r.readsAfter > helpedReads*r.readsAtBase
}

// meanReads returns 0 without any signals.
func meanReads(thrashing []Trouble) (mean float64) {
	for _, t := range thrashing {
		mean += t.ReadsPerCPUSecond / float64(len(thrashing))
	}
	return mean
}

// provenThrashing returns the thrashing within some time that says how much memory the service needs. Thrashing says nothing about that
// if the raise for it was not used, or if the last of several raises did not help.
func (h *History) provenThrashing(within time.Duration) []Trouble {
	all := h.troubleOf(TroubleThrashing, h.Now.Add(-within), h.Now)
	if len(all) == 0 {
		return nil
	}
	raises := h.thrashingRaises()
	for i, r := range raises {
		isLast := i+1 == len(raises) || raises[i+1].from != r.to
		all = slices.DeleteFunc(all, func(t Trouble) bool {
			had := h.MemoryAt(t.signal())
			if isLast && r.didNotHelp() {
				return had >= r.base && had <= r.to && t.Time.After(r.time.Add(-day)) && (r.until.IsZero() || t.Time.Before(r.until))
			}
			return nearly(had, r.from) && t.Time.Before(r.time.Add(rolloutTime)) && !r.thrashesStill && h.wasUnused(&r)
		})
	}
	return all
}

// wasUnused reports whether the service has been measured for an hour since a raise, and has never needed it. When that usage is no longer
// known, a scale-down shows that it was so.
func (h *History) wasUnused(r *thrashingRaise) bool {
	if h.Now.Sub(r.time) > Window {
		return r.isLoweredFurther
	}
	measured := 0
	for _, slot := range h.Since(r.time) {
		if slot.MemoryBytes+slot.CacheBytes > times(unusedRaise, r.from) {
			return false
		}
		if slot.CacheKnown {
			measured++
		}
	}
	return measured >= int(time.Hour/SlotLength)
}

// directReads names a service whose reads bypass the page cache, and keeps the memory that a larger cache of its own will need.
func directReads(f *facts) []Floor {
	h := f.history
	recent := h.troubleOf(TroubleDirectReads, h.Now.Add(-directReadsLifetime), h.Now)
	if len(recent) == 0 {
		return nil
	}
	last, remedy := recent[len(recent)-1], "raise its buffer pool or cache"
	if s := &f.setting; s.Bytes > 0 {
		remedy = s.describe() + ": raise that"
	} else if s.Name != "" {
		remedy = "raise `" + s.Name + "`"
	}
	message := fmt.Sprintf("it lost %d %% of its time to reads that bypass the page cache (direct I/O) on %s, so more memory alone would not help; %s",
		last.LostPercent, Date(last.Time), remedy)
	return []Floor{f.cannotRaise(Reason{reason.DirectReads, message}, last.Time.Add(directReadsLifetime))}
}
