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

// newSlots returns so many slots, which may hold old values.
func newSlots(count int) []recommender.Slot {
	if count < windowSlots/2 || count > windowSlots {
		return make([]recommender.Slot, count)
	}
	spare, _ := spareSlots.Get().(*[windowSlots]recommender.Slot)
	return spare[:count]
}

// Recycle lets later calls of Histories reuse the memory of these. They lose their usage, and nobody may have kept it.
func (db *DB) Recycle(histories map[string]*model.History) {
	for _, history := range histories {
		if cap(history.Usage) == windowSlots {
			spareSlots.Put((*[windowSlots]recommender.Slot)(history.Usage[:windowSlots]))
		}
		history.Usage = nil
	}
}

// orderOf appends the places of the starts in ascending order. ClickHouse sends a few runs of slots that follow each other, and
// the runs in any order, so it is usually enough to sort those.
func orderOf(order []int, starts []uint32) []int {
	type run struct{ begin, end int }
	runs := make([]run, 0, 16)
	for at := range starts {
		if at == 0 || int64(starts[at]) != int64(starts[at-1])+slotSeconds {
			runs = append(runs, run{begin: at})
		}
		runs[len(runs)-1].end = at + 1
	}
	slices.SortFunc(runs, func(a, b run) int { return cmp.Compare(starts[a.begin], starts[b.begin]) })
	overlaps := false
	for i, r := range runs {
		overlaps = overlaps || i > 0 && starts[r.begin] < starts[runs[i-1].end-1]
		for at := r.begin; at < r.end; at++ {
			order = append(order, at)
		}
	}
	if overlaps { // somebody has inserted slots that begin between two others
		slices.SortFunc(order, func(a, b int) int { return cmp.Compare(starts[a], starts[b]) })
	}
	return order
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
