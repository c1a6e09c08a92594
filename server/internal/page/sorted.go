package page

import "slices"

// Sorted returns what would be items[skip:skip+count] after sorting, or as much of that as exists. It overwrites the items.
// Early pages of a long list take about one comparison for each item.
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
