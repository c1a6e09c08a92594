package recommender

import (
	"slices"
	"sort"
	"time"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file answers simple questions about History.Changes, the list of sizes that a service has had: what it had at some time, and when a
// resource last changed. The capacity is the limit, or else the request. CPU that is added for a surge of load is temporary, and the rest
// of a size is lasting.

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

// resizesOf returns the changes of the amount that amountOf picks. It skips amounts of 0, which are unknown or mean a stopped service.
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

// changeAt returns the size that the service had at a time. For a time before the first known size, it returns that first size.
func (h *History) changeAt(t time.Time) Change {
	if len(h.Changes) == 0 {
		return Change{Size: h.Current, Limits: h.Limits}
	}
	return h.Changes[max(0, h.indexAt(t))]
}

// indexAt returns the index of the last change up to a time, or -1.
func (h *History) indexAt(t time.Time) int {
	return sort.Search(len(h.Changes), func(i int) bool { return h.Changes[i].Time.After(t) }) - 1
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

// chosenChanges returns the first known size, and the changes of the memory capacity that a person or Tidemark has chosen. A resize in
// place leaves the pod template as it is, so new pods may start with the old size. Nobody has chosen such a change, and it is left out.
func (h *History) chosenChanges() (chosen []Change) {
	for i, change := range h.Changes {
		capacity := change.capacity(size.Memory)
		isRepeat := i > 0 && capacity == h.Changes[i-1].capacity(size.Memory)
		isChoice := !isRepeat && change.authors[size.Memory] != AuthorTemplate
		switch {
		case capacity == 0:
		case len(chosen) == 0, isChoice:
			chosen = append(chosen, change)
		}
	}
	return chosen
}

// isOverrideAt reports whether the change of a resource at a time was made because an override began or ended. An override is a minimum, or
// a pin, which is a size that a person has set by hand.
func (h *History) isOverrideAt(r size.Resource, at time.Time) bool {
	return h.authorAt(r, at) == AuthorOverride
}

// resizesWithoutOverrides is like resizes, without the changes that were made for an override.
func (h *History) resizesWithoutOverrides(r size.Resource) []resize {
	return slices.DeleteFunc(h.resizes(r), func(change resize) bool { return h.isOverrideAt(r, change.time) })
}
