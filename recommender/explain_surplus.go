package recommender

import (
	"cmp"
	"slices"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Surplus is a part of a recommended request that the usage does not ask for.
type Surplus struct {
	Code   string // of the floor that keeps it
	Amount int64  // for each replica
}

// Surplus divides what a recommended request has above the usage and its headroom among the floors, the highest first. Each gets what
// would be freed if it ended after those before it.
func (d *Decision) Surplus(r size.Resource) (parts []Surplus) {
	top, bottom := d.Recommended.Get(r), d.askedByRule.Get(r)
	var floors []Floor
	for _, f := range d.Floors {
		switch {
		case f.Resource != r:
		case f.Temporary && f.kind != kindHold: // Reports leave temporary CPU out.
		case f.request > top && reason.IsWait(f.Cause.Code): // It holds the recommended change back, and is no part of that size.
		case f.isUsage():
			bottom = max(bottom, f.request)
		default:
			f.request = min(f.request, top)
			floors = append(floors, f)
		}
	}
	// A hold at the amount that the service needs anyway keeps nothing.
	slices.SortStableFunc(floors, func(a, b Floor) int { return cmp.Or(cmp.Compare(b.request, a.request), cmp.Compare(b.kind, a.kind)) })
	for i, f := range floors {
		next := bottom
		if i+1 < len(floors) {
			next = max(next, floors[i+1].request)
		}
		if f.request > next {
			parts, top = append(parts, Surplus{f.Cause.Code, top - next}), next
		}
	}
	return parts
}
