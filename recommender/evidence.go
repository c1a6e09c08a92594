package recommender

import (
	"cmp"
	"fmt"
	"time"

	"github.com/tidemark-project/tidemark/internal/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// evidence raises what the rule asks for to what is known to be needed, whatever the rule. The functions are in oom.go,
// memory.go, cpu.go and here.
var evidence = []func(*draft){
	killed, nearLimit, changeNotApplied, crashLoop, enoughMemory, memoryUsed, capMemory, memoryFollows, cpuAtLimit, missingData, newService,
}

const (
	minCoverage = 0.9   // of the slots of all replicas
	recentSlots = 18    // in which no replica may be silent for more than one slot
	leastMemory = 0.001 // of its size; a service that seems to use less is measured in KiB or MiB

	newServiceCPU    = 24 * time.Hour // until CPU may be lowered
	newServiceMemory = 3 * 24 * time.Hour
)

// untilMeasured says what ends a hold for missing data.
const untilMeasured = "; it waits until all replicas have reported usage for the last 3 hours, and for 90 % of the last 8 days"

// missingData keeps a service from falling while a part of its usage is not known. A silent replica is not an idle one.
func missingData(d *draft) {
	for _, r := range size.Resources {
		if d.Need.Get(r) >= d.Current.Get(r) {
			continue
		}
		if missing := d.history.missingFor(r); missing != "" {
			d.keep(r, reason.MissingData, missing+untilMeasured)
		}
	}
}

// missingFor says which missing usage forbids scaling a resource down. Replicas depend on both CPU and memory.
func (h *History) missingFor(r size.Resource) string {
	if r == size.Replicas {
		return cmp.Or(h.missing(size.CPU), h.missing(size.Memory))
	}
	return h.missing(r)
}

// missing says which part of the use of CPU or memory is not known, if it is too much to lower anything.
func (h *History) missing(r size.Resource) string {
	slots := complete(h.Since(h.Now.Add(-Window)), h.Now)
	if len(slots) == 0 {
		return "no usage data in the last 8 days"
	}
	c := h.coverage(r, slots)
	newest := time.Unix(slots[len(slots)-1].Start+slotSeconds, 0)
	switch {
	case c.expected == 0:
		return "no usage data since it started"
	case c.silent > 1 && h.Now.Sub(newest) > 2*SlotLength: // nobody measures, or a clock is wrong
		return "its newest samples are from " + Date(newest)
	case c.silent > 1:
		return fmt.Sprintf("%s usage of %d of %d replicas seen in the last 3 hours", r, c.fewest, c.replicas)
	case c.seen < minCoverage*c.expected:
		return fmt.Sprintf("only %.0f %% of its %s usage in the last %s is known", 100*c.seen/c.expected, r, h.DescribeWindow(Window))
	case r == size.Memory && float64(h.memoryPeakInWindow) < leastMemory*float64(h.Current.MemoryBytes):
		return "it seems to use nearly no memory; samples must be in bytes"
	default:
		return ""
	}
}

// coverage is how much is known of the use of CPU or memory.
type coverage struct {
	expected, seen   float64 // slots in which the service ran; a part of its replicas counts as that part of a slot
	silent           int     // slots of the last 3 hours in which a replica was not seen
	fewest, replicas int64   // seen in the worst of them, and there
}

// coverage compares the replicas that were seen with those that there were, also in the gaps between the slots.
func (h *History) coverage(r size.Resource, known []Slot) (c coverage) {
	recent := h.Now.Unix() - (recentSlots+1)*slotSeconds
	for _, slots := range [][]Slot{known, gaps(known, h.Now)} {
		for past, slots := range h.stretches(slots) {
			if past.fewestReplicas == 0 && h.Current.Replicas > 0 || !past.settled { // stopped, or starting
				continue
			}
			c.expected += float64(len(slots))
			c.seen += float64(len(slots))
			replicas := max(past.fewestReplicas, 1)
			for i := range slots {
				seen := int64(slots[i].replicas(r))
				if seen >= replicas {
					continue
				}
				c.seen -= 1 - float64(seen)/float64(replicas)
				if slots[i].Start <= recent {
					continue
				}
				if c.silent == 0 || seen < c.fewest {
					c.fewest, c.replicas = seen, replicas
				}
				c.silent++
			}
		}
	}
	return c
}

// gaps returns an empty slot for each ten minutes that are missing between the slots and since the last one.
func gaps(slots []Slot, now time.Time) []Slot {
	next := slots[0].Start
	if (now.Unix()-next)/slotSeconds == int64(len(slots)) { // as nearly always
		return nil
	}
	var empty []Slot
	for i := range slots {
		for ; next < slots[i].Start; next += slotSeconds {
			empty = append(empty, Slot{Start: next})
		}
		next += slotSeconds
	}
	for ; next+slotSeconds <= now.Unix(); next += slotSeconds {
		empty = append(empty, Slot{Start: next})
	}
	return empty
}

// newService keeps a service from falling until its habits are known.
func newService(d *draft) {
	if len(d.history.Usage) == 0 {
		return
	}
	first := time.Unix(d.history.Usage[0].Start, 0)
	for r, wait := range []time.Duration{size.CPU: newServiceCPU, size.Memory: newServiceMemory} {
		r, until := size.Resource(r), first.Add(wait)
		if d.Need.Get(r) < d.Current.Get(r) && d.history.Now.Before(until) {
			d.keep(r, reason.NewService, d.tooNew(r, until))
		}
	}
}

func (d *draft) tooNew(r size.Resource, until time.Time) string {
	return "the service is new and has too little history; it waits until " + Date(d.earliest(r, until))
}
