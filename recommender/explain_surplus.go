package recommender

import (
	"cmp"
	"slices"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Surplus is a part of a recommended request that the usage does not call for. That part is kept by a floor, which is a minimum with a
// cause of its own, such as a past OOM kill. Reports use it to show why a service requests more than it uses.
type Surplus struct {
	Code   string // the reason code of the floor that keeps this part
	Amount int64  // for each replica
}

// Surplus takes the part of a recommended request that is above the usage and its headroom, and divides it among the floors, the highest
// first. Each floor gets the amount that would be freed if it ended, after all higher floors have ended.
//
// For example, usage calls for 1 GiB, a heap setting keeps 3 GiB, and a past OOM kill keeps 4 GiB. The kill then accounts for 1 GiB, and
// the setting for 2 GiB.
func (d *Decision) Surplus(r size.Resource) (parts []Surplus) {
	// The range from bottom, which the usage calls for, to top is divided. A floor's request is the request that satisfies that floor.
	top, bottom := d.Recommended.Get(r), d.askedByRule.Get(r)
	var floors []Floor
	for _, f := range d.Floors {
		switch {
		case f.Resource != r:
		case f.Temporary && f.kind != kindHold:
			// Reports leave out CPU that is added only for a surge of load.
		case f.request > top && reason.IsWait(f.Cause.Code):
			// This floor, such as a cool-down, only delays the recommended scale-down, and is no part of the recommended size.
		case f.isUsage(): // The floor only says that the service uses this much, which is no surplus.
			bottom = max(bottom, f.request)
		default:
			f.request = min(f.request, top)
			floors = append(floors, f)
		}
	}
	// Among floors of the same height, the last one gets the amount. Holds, which only forbid a scale-down, are sorted before the floors
	// for a real need, because ending a hold frees nothing while the service needs the amount anyway.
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
