package recommender

import (
	"sort"
	"time"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// resize is a change of one resource.
type resize struct {
	time     time.Time
	from, to int64
}

// resizes returns the lasting changes of a resource, oldest first. A service that is stopped and started again has not changed.
func (h *History) resizes(r size.Resource) []resize {
	return resizesOf(h.lastingChanges(), func(c *Change) int64 { return c.Size.Get(r) })
}

// capacityChanges is like resizes, for the capacity of memory.
func capacityChanges(changes []Change) []resize {
	return resizesOf(changes, func(c *Change) int64 { return c.capacity(size.Memory) })
}

func resizesOf(changes []Change, amountOf func(*Change) int64) []resize {
	var resizes []resize
	var before int64
	for i := range changes {
		change := &changes[i]
		amount := amountOf(change)
		if amount == 0 || amount == before {
			continue
		}
		if before > 0 {
			resizes = append(resizes, resize{change.Time, before, amount})
		}
		before = amount
	}
	return resizes
}

// changeAt returns the size that the service had at a time. Before its first known size, it is taken to have had that.
func (h *History) changeAt(t time.Time) Change {
	if len(h.Changes) == 0 {
		return Change{Size: h.Current, Limits: h.Limits}
	}
	return h.Changes[max(0, sort.Search(len(h.Changes), func(i int) bool { return h.Changes[i].Time.After(t) })-1)]
}

// ResizedSince reports whether CPU or memory has changed since the given time.
func (h *History) ResizedSince(since time.Time) bool {
	return h.lastResize(size.CPU).After(since) || h.lastResize(size.Memory).After(since)
}

// lastResize returns when the resource changed for the last time, or the zero time.
func (h *History) lastResize(r size.Resource) time.Time {
	return lastOf(h.resizes(r))
}

// lastCPUChange returns when the CPU request or limit changed for the last time, also temporarily, or the zero time.
func (h *History) lastCPUChange() time.Time {
	for i := len(h.Changes) - 1; i > 0; i-- {
		if h.Changes[i].cpu() != h.Changes[i-1].cpu() {
			return h.Changes[i].Time
		}
	}
	return time.Time{}
}

// lastCapacityChange returns when the capacity of memory changed for the last time, or the zero time.
func (h *History) lastCapacityChange() time.Time {
	return lastOf(capacityChanges(h.Changes))
}

func lastOf(resizes []resize) time.Time {
	if len(resizes) == 0 {
		return time.Time{}
	}
	return resizes[len(resizes)-1].time
}

// chosenChanges returns the memory sizes that somebody chose. A resize in place leaves the pod template as it is, so a new pod may
// fall back to an old size; that is left out. If the source does not say so, it shows as the return to an earlier size that
// lasted less than an hour or had already caused an OOM kill.
func (h *History) chosenChanges() []Change {
	var chosen []Change
	seen := map[int64]bool{}
	signals, killedAt := h.Signals, int64(0)
	for i, change := range h.Changes {
		for ; len(signals) > 0 && signals[0].Time.Before(change.Time); signals = signals[1:] {
			killedAt = max(killedAt, h.MemoryAt(signals[0]))
		}
		capacity := change.capacity(size.Memory)
		fellBack := change.Origin == OriginTemplate
		if change.Origin == "" && seen[capacity] {
			before := chosen[len(chosen)-1].capacity(size.Memory)
			fellBack = h.isUndone(i, before) || capacity < before && capacity <= killedAt
		}
		isRepeat := i > 0 && capacity == h.Changes[i-1].capacity(size.Memory)
		if capacity > 0 && (len(chosen) == 0 || !fellBack && !isRepeat) {
			chosen = append(chosen, change)
			seen[capacity] = true
		}
	}
	return chosen
}

// isUndone reports whether the next change of memory after the i-th change went back to a capacity within an hour.
func (h *History) isUndone(i int, capacity int64) bool {
	change := &h.Changes[i]
	for _, next := range h.Changes[i+1:] {
		if next.Time.Sub(change.Time) >= time.Hour {
			break
		}
		if to := next.capacity(size.Memory); to != change.capacity(size.Memory) {
			return to == capacity
		}
	}
	return false
}
