package page

import "slices"

// Sorted returns what would be items[skip:skip+count] after sorting, or as much of that as exists. It overwrites the items.
//
// It avoids sorting a long list for an early page. Only the smallest skip+count items matter, so it collects candidates, and whenever it
// has four times that many, it sorts them and drops the excess. After that, one comparison with the last item that was kept rejects most
// others.
func Sorted[T any](items []T, skip, count int, compare func(a, b T) int) []T {
	if skip >= len(items) {
		return nil
	}
	end := min(skip+count, len(items))
	kept, trimmed := items[:0], false
	for _, item := range items {
		if trimmed && compare(item, kept[end-1]) >= 0 {
			continue
		}
		kept = append(kept, item)
		if len(kept) == 4*end {
			slices.SortFunc(kept, compare)
			kept, trimmed = kept[:end], true
		}
	}
	slices.SortFunc(kept, compare)
	return kept[skip:end]
}
