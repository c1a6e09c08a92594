package recommender

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file raises memory for thrashing: a service reads the same data from disk again and again, because its page cache is too small. A
// database can thrash without ever being OOM-killed, and its usage does not show how much memory would be enough. So the limit is raised by
// half, and the reads from disk afterwards show whether that has helped.
//
// The functions return floors, which are amounts that the service must at least have. "Capacity" is the memory limit, or the request if no
// limit is known. A floor's cap is the capacity at which its raises stop. chosenChanges are the past changes of the capacity, without those
// in which new pods only fell back to the size in their template.

const (
	thrashingBumpRatio = 1.5              // the factor of a raise; thrashing shows that memory is short, but not by how much
	thrashingLifetime  = 15 * time.Minute // how long a signal counts; a source repeats it every minute or two during thrashing

	// Raises have helped if the reads in the hour after them are at most this share of those in the hour before.
	helpedReads = 0.85

	directReadsLifetime = time.Hour // how long a signal of direct reads counts; a source repeats it every ten minutes
)

// thrashingFloor raises memory in place while the service is thrashing. Its data may be far larger than any limit. So the raises stop at
// twice the size that a person or an OOM kill last set, unless they keep helping, in which case they stop at eight times that size.
func thrashingFloor(f *facts) []Floor {
	h := f.history
	capacity := h.capacity(size.Memory)
	recent := h.thrashingAt(capacity, h.Now.Add(-thrashingLifetime), h.Now)
	if len(recent) == 0 || h.unlimited(size.Memory) {
		return nil
	}
	last := recent[len(recent)-1].Time
	message, end := fmt.Sprintf("it was thrashing at its limit of %s on %s", Amount(size.Memory, capacity), Date(last)), last.Add(thrashingLifetime)
	budget := f.memoryBudget()
	most, whyNoMore := budget.cap(), "its raises have reached eight times its size" // the higher of the two caps
	// If the current capacity comes from a raise for thrashing that is not known to have helped, the lower cap applies. That is
	// capWithoutKill, twice the size.
	if raises := h.thrashingRaises(); len(raises) > 0 && raises[len(raises)-1].to == capacity && most > capacity {
		if useless := raises[len(raises)-1].whyUseless(); useless != "" {
			most, whyNoMore = budget.capWithoutKill(), useless
		}
	}
	// Check whether any raise fits under the cap. A limit that keeps its ratio to the request moves in large steps, so even the next step
	// may be too high. limitedFloor then keeps the present memory, and reports that only a person can help.
	if f.reachableCapacity(most) <= capacity {
		message += ", and gets no more for that, as " + whyNoMore + "; its data may be far larger than its memory: set a larger size yourself"
		return []Floor{f.limitedFloor(Reason{reason.ThrashingCap, message}, end)}
	}
	return []Floor{{
		Resource: size.Memory, Amount: h.thrashingNeed(last), Limit: true, Cause: Reason{reason.Thrashing, message}, End: end,
		Urgent: true, InPlace: true, cap: most,
	}}
}

// thrashingNeed returns the limit for a service that thrashed at the given time. Within a day of a scale-down (probationTime), that is no
// more than the previous limit, which is known to be enough. For example, a database is lowered from 10Gi to 8Gi, and thrashes. A raise by
// half would give it 12Gi, so the attempt to save memory would leave it larger than it was.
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

// pastThrashingFloor keeps a scale-down 20 % above the highest limit at which the service has thrashed. It raises nothing. It lasts as long
// as the floor for a failed scale-down does, which is up to 90 days. That is SignalLifetime, which scaleToMemoryWindow shortens in
// proportion for a policy that looks at fewer days of memory usage than the usual 8.
func pastThrashingFloor(f *facts) []Floor {
	h, lifetime := f.history, f.history.scaleToMemoryWindow(SignalLifetime)
	var worst Incident
	for _, t := range h.provenThrashing(lifetime) {
		if t.MemoryBytes >= worst.MemoryBytes {
			worst = t
		}
	}
	if worst.MemoryBytes == 0 {
		return nil
	}
	cause := Reason{reason.Thrashed, fmt.Sprintf("it thrashed at a limit of %s on %s", Amount(size.Memory, worst.MemoryBytes), Date(worst.Time))}
	floor := floorAboveLimit(size.Memory, worst.MemoryBytes, cause, worst.Time.Add(lifetime))
	floor.Amount = min(floor.Amount, h.capacity(size.Memory))
	return []Floor{floor}
}

// thrashingAt returns the incidents of thrashing that happened at the given capacity between two times.
func (h *History) thrashingAt(capacity int64, after, until time.Time) []Incident {
	return slices.DeleteFunc(h.incidentsOf(IncidentThrashing, after, until), func(t Incident) bool { return !nearly(t.MemoryBytes, capacity) })
}

// thrashingRaise is a raise that has followed thrashing.
type thrashingRaise struct {
	resize

	// base is the earlier capacity with which the raise is compared, to see whether it has helped. One raise alone may change too little to
	// be measured. So in a series of raises that have not ended the thrashing, the comparison spans a doubling where it can. In the series
	// 4Gi, 6Gi, 9Gi, 13.5Gi, the raises to 6Gi and 9Gi have the base 4Gi, and the raise to 13.5Gi has the base 6Gi.
	base          int64
	readsAtBase   float64   // reads from disk per second of CPU, while it thrashed at base; 0 if unknown
	readsAfter    float64   // the same, at the new capacity
	until         time.Time // when the next resize came; zero if there is none
	stillThrashes bool      // the service thrashed at the new capacity too, within an hour
	wasTakenBack  bool      // a later scale-down went to less than 20 % (clearance) above the capacity before it
}

// thrashingRaises returns the raises for thrashing, oldest first. A raise is one for thrashing if the service thrashed at the old capacity
// within an hour of it.
func (h *History) thrashingRaises() (raises []thrashingRaise) {
	type level struct {
		capacity int64
		reads    float64
	}
	var series []level // the capacities of the current series of raises, from its base on, each with the reads there
	resizes := capacityChanges(h.chosenChanges())
	for i, r := range resizes {
		begin, end := r.time.Add(-time.Hour), r.time.Add(time.Hour)
		before, after := h.thrashingAt(r.from, begin, end), h.thrashingAt(r.to, begin, end)
		if r.to < r.from || len(before) == 0 {
			series = nil
			continue
		}
		series = append(series, level{r.from, meanReads(before)})
		// Move the base forward to the last capacity that is at most half of the new one.
		for len(series) > 1 && 2*series[1].capacity <= r.to {
			series = series[1:]
		}
		raises = append(raises, thrashingRaise{
			resize: r, base: series[0].capacity, readsAtBase: series[0].reads, readsAfter: meanReads(after), stillThrashes: len(after) > 0,
			wasTakenBack: slices.ContainsFunc(resizes[i+1:], func(later resize) bool { return later.to < times(clearance, r.from) }),
		})
		if i+1 < len(resizes) {
			raises[len(raises)-1].until = resizes[i+1].time
		}
		if len(after) == 0 { // The raise has ended the thrashing, and so the series.
			series = nil
		}
	}
	return raises
}

// whyUseless says why the raise is not known to have helped. It returns "" if the raise has ended the thrashing or reduced the reads.
//
// Reads are counted per second of CPU, which stands for the work done. Reads per second would not show an improvement: a saturated disk
// serves as many reads after a raise that helps, and the service waits for it just as long. It only answers more queries meanwhile.
func (r *thrashingRaise) whyUseless() string {
	switch {
	case !r.stillThrashes:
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

// meanReads returns the mean of ReadsPerCPUSecond over the incidents, or 0 if there are none.
func meanReads(thrashing []Incident) (mean float64) {
	for _, t := range thrashing {
		mean += t.ReadsPerCPUSecond / float64(len(thrashing))
	}
	return mean
}

// provenThrashing returns those recent incidents of thrashing that show that the service needs more memory than it had. An incident does
// not show that if the service never used the raise that followed, or if the last of a series of raises did not help.
func (h *History) provenThrashing(within time.Duration) []Incident {
	all := h.incidentsOf(IncidentThrashing, h.Now.Add(-within), h.Now)
	if len(all) == 0 {
		return nil
	}
	raises := h.thrashingRaises()
	for i, r := range raises {
		isLast := i+1 == len(raises) || raises[i+1].from != r.to
		all = slices.DeleteFunc(all, func(t Incident) bool {
			capacity := t.MemoryBytes
			// More memory did not help, so the thrashing at the sizes of this series proves nothing.
			if isLast && r.didNotHelp() {
				isAtSizeOfSeries := capacity >= r.base && capacity <= r.to
				isAroundRaise := t.Time.After(r.time.Add(-day)) && (r.until.IsZero() || t.Time.Before(r.until))
				return isAtSizeOfSeries && isAroundRaise
			}
			// The thrashing stopped, but the added memory was never used, so the raise is not what stopped it. Some replicas
			// may keep the old size for rolloutTime after the raise, so their thrashing counts as before it.
			precedesRaise := nearly(capacity, r.from) && t.Time.Before(r.time.Add(rolloutTime))
			return precedesRaise && !r.stillThrashes && h.wasUnused(&r)
		})
	}
	return all
}

// wasUnused reports whether the service has been measured for at least an hour since a raise, and has never used the added memory. After 8
// days (Window) the usage of that time is gone. A later scale-down that took the raise back then shows that it was unused.
func (h *History) wasUnused(r *thrashingRaise) bool {
	if h.Now.Sub(r.time) > Window {
		return r.wasTakenBack
	}
	measured := 0
	for _, slot := range h.Since(r.time) {
		if slot.MemoryBytes+slot.CacheBytes > r.from {
			return false
		}
		if slot.CacheKnown {
			measured++
		}
	}
	return measured >= int(time.Hour/SlotLength)
}

// directReads handles a service that loses time to reads that bypass the page cache (direct I/O). More memory alone would not help, so the
// floor tells the owner to enlarge the program's own cache. It also keeps the current memory, which that larger cache will need.
func directReads(f *facts) []Floor {
	h := f.history
	recent := h.incidentsOf(IncidentDirectReads, h.Now.Add(-directReadsLifetime), h.Now)
	if len(recent) == 0 {
		return nil
	}
	last, remedy := recent[len(recent)-1], "raise its buffer pool or cache"
	// f.setting is the program's own memory setting, such as innodb_buffer_pool_size. Its value or even its name may be unknown.
	if s := &f.setting; s.Bytes > 0 {
		remedy = s.describe() + ": raise that"
	} else if s.Name != "" {
		remedy = "raise `" + s.Name + "`"
	}
	message := fmt.Sprintf("it lost %d %% of its time to reads that bypass the page cache (direct I/O) on %s, so more memory alone would not help; %s",
		last.LostPercent, Date(last.Time), remedy)
	return []Floor{f.limitedFloor(Reason{reason.DirectReads, message}, last.Time.Add(directReadsLifetime))}
}
