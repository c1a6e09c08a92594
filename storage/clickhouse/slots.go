package clickhouse

import (
	"cmp"
	"slices"
	"sort"
	"sync"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
)

// This file allocates, orders and finds the slots of a history.

// windowSlots is the length of a whole history, with the slots that are not over.
const windowSlots = int(recommender.Window/recommender.SlotLength) + 2

// spareSlots holds the usage of recycled histories. At 64 KB each, it would be most of the server's garbage.
var spareSlots = sync.Pool{New: func() any { return new([windowSlots]recommender.Slot) }}

// Recycle lets later calls of Histories reuse the memory of these. They lose their usage, and nobody may have kept it.
func (db *DB) Recycle(histories map[string]*model.History) {
	for _, history := range histories {
		if cap(history.Usage) == windowSlots {
			spareSlots.Put((*[windowSlots]recommender.Slot)(history.Usage[:windowSlots]))
		}
		history.Usage = nil
	}
}

// usageBuilder puts the rows of one service in order, and keeps the highest version of each slot. The rows come part by part, and
// parts overlap.
type usageBuilder struct {
	first    int64                          // Unix time of the first slot of the window
	window   *[windowSlots]recommender.Slot // those without a version hold old values
	versions [windowSlots]uint64            // each plus 1, so that 0 means no row
	others   map[int64]*versionedSlot       // those after the window, or at no multiple of ten minutes
}

type versionedSlot struct {
	recommender.Slot
	version uint64 // plus 1
}

var spareBuilders = sync.Pool{New: func() any { return new(usageBuilder) }}

// newUsageBuilder returns a builder for the slots from a Unix time on.
func newUsageBuilder(since int64) *usageBuilder {
	b, _ := spareBuilders.Get().(*usageBuilder)
	b.first = (since + slotSeconds - 1) / slotSeconds * slotSeconds
	b.window, _ = spareSlots.Get().(*[windowSlots]recommender.Slot)
	return b
}

// add returns a slot to fill, or nil if the builder has a higher version of it.
func (b *usageBuilder) add(start int64, version uint64) *recommender.Slot {
	slot, highest := b.find(start)
	if version+1 < *highest {
		return nil
	}
	*slot, *highest = recommender.Slot{Start: start}, version+1
	return slot
}

func (b *usageBuilder) find(start int64) (slot *recommender.Slot, version *uint64) {
	if place := (start - b.first) / slotSeconds; start%slotSeconds == 0 && place >= 0 && place < int64(windowSlots) {
		return &b.window[place], &b.versions[place]
	}
	if b.others == nil {
		b.others = map[int64]*versionedSlot{}
	}
	if b.others[start] == nil {
		b.others[start] = &versionedSlot{}
	}
	return &b.others[start].Slot, &b.others[start].version
}

// finish returns the slots, oldest first. The builder must not be used afterwards.
func (b *usageBuilder) finish() []recommender.Slot {
	count := 0
	for place := range b.versions {
		if b.versions[place] == 0 {
			continue
		}
		if count < place {
			b.window[count] = b.window[place]
		}
		count++
	}
	usage := b.window[:count]
	if count < windowSlots/2 { // a short history should not hold the memory of a whole one
		usage = slices.Clone(usage)
		spareSlots.Put(b.window)
	}
	for _, other := range b.others {
		usage = append(usage, other.Slot)
	}
	if len(b.others) > 0 {
		slices.SortFunc(usage, func(a, b recommender.Slot) int { return cmp.Compare(a.Start, b.Start) })
	}
	*b = usageBuilder{}
	spareBuilders.Put(b)
	return usage
}

// slotsWithin returns the slots that begin within so many seconds from a Unix time on. Without gaps, that takes no search.
func slotsWithin(usage []recommender.Slot, start, seconds int64) []recommender.Slot {
	if len(usage) == 0 {
		return nil
	}
	first := int((start - usage[0].Start) / slotSeconds)
	if first < 0 || first >= len(usage) || usage[first].Start != start {
		first = sort.Search(len(usage), func(i int) bool { return usage[i].Start >= start })
	}
	end := first
	for end < len(usage) && usage[end].Start < start+seconds {
		end++
	}
	return usage[first:end]
}
