package clickhouse

import (
	"cmp"
	"slices"
	"sort"
	"sync"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
)

// A slot is ten minutes of a service's usage, and the history from which a recommendation is computed has a window of up to 8 days of them.
// This file puts the slots in order while they are read, and reuses their memory from one evaluation to the next.

// windowSlots is the number of slots in a full history, plus 2 for the slots that have not ended yet.
const windowSlots = int(recommender.Window/recommender.SlotLength) + 2

// spareSlots holds the arrays of slots that Recycle has returned. At 72 KiB for each history, they would otherwise be most of the server's
// garbage.
var spareSlots = sync.Pool{New: func() any { return new([windowSlots]recommender.Slot) }}

// Recycle lets later calls of Histories reuse the memory of these histories' usage. It sets their Usage to nil. The caller must not keep
// any reference to the slots.
func (db *DB) Recycle(histories map[string]*model.History) {
	for _, history := range histories {
		if cap(history.Usage) == windowSlots { // Short histories have a smaller copy instead of a pooled array.
			spareSlots.Put((*[windowSlots]recommender.Slot)(history.Usage[:windowSlots]))
		}
		history.Usage = nil
	}
}

// usageBuilder puts the rows of one service in order. A slot is written again when more samples arrive, so it can have several rows, which
// are read in any order. The caller gives each row a version, and the builder keeps the row with the highest.
//
// Nearly all slots go straight to their position in the array window, so that nothing has to be sorted.
type usageBuilder struct {
	first    int64                          // Unix time of the first slot of the window
	window   *[windowSlots]recommender.Slot // reused memory, so only the slots with a version are valid
	versions [windowSlots]uint64            // the version at each position of window plus 1, so that 0 means no row
	others   map[int64]*versionedSlot       // by start; slots after the window, or not at a multiple of ten minutes
}

type versionedSlot struct {
	recommender.Slot
	version uint64 // plus 1, as in usageBuilder.versions
}

var spareBuilders = sync.Pool{New: func() any { return new(usageBuilder) }}

// newUsageBuilder returns a builder for the slots from a Unix time on.
func newUsageBuilder(since int64) *usageBuilder {
	b, _ := spareBuilders.Get().(*usageBuilder)
	b.first = (since + slotSeconds - 1) / slotSeconds * slotSeconds // rounded up to the start of a slot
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

// find returns where the slot with this start and its version are kept: in the window if it fits there, and otherwise in b.others.
func (b *usageBuilder) find(start int64) (slot *recommender.Slot, version *uint64) {
	if position := (start - b.first) / slotSeconds; start%slotSeconds == 0 && position >= 0 && position < int64(windowSlots) {
		return &b.window[position], &b.versions[position]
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
	// Move the valid slots to the front of the window, closing the gaps.
	count := 0
	for position := range b.versions {
		if b.versions[position] == 0 {
			continue
		}
		if count < position {
			b.window[count] = b.window[position]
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

// slotsWithin returns the slots that begin at the Unix time start or later, and before start+seconds. If the usage has no gaps, it computes
// the first index, and otherwise it searches.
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
