package recommender

import (
	"slices"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// A request that follows the load or the usage changes every day, or many times a day. Such a step gets the cause ROUTINE, which is
// stored with it. Events, the history, the brake and an undo pass over it, so that the changes that matter stay in sight.

// routineFactors bound a routine step: the larger request is at most so many times the smaller one.
var routineFactors = [...]float64{size.CPU: 2, size.Memory: 1.5}

// usageCauses are the causes that say nothing but that the usage has moved.
var usageCauses = []string{
	reason.NeedsMoreCPU, reason.NeedsLessCPU, reason.CPUUsed, reason.NeedsMoreMemory, reason.NeedsLessMemory, reason.MemoryUsed,
}

// noteRoutine gives the routine steps of the target their cause, and adds a remark if the target has no other.
func (d *draft) noteRoutine() {
	hasRoutine, hasOther := false, false
	for _, r := range size.Resources {
		if d.isRoutine(r) {
			d.Adjustments[r].Cause, hasRoutine = reason.Routine, true
		} else if d.Adjustment(r) != (Adjustment{}) {
			hasOther = true
		}
	}
	if hasRoutine && !hasOther {
		d.remarks = append(d.remarks, Reason{reason.Routine, "this is one of the many small changes by which its requests follow the usage"})
	}
}

func (d *draft) isRoutine(r size.Resource) bool {
	a, from, to := d.Adjustment(r), d.Current.Get(r), d.Target.Get(r)
	switch {
	case !d.followsLoad(r), a.Urgent, !slices.Contains(usageCauses, a.Cause):
		return false
	case r == size.Memory && d.TargetLimits.MemoryBytes != d.CurrentLimits.MemoryBytes:
		return false
	case max(from, to) > times(routineFactors[r], min(from, to)):
		return false
	default:
		return d.history.hasLeftOwnersSize(r)
	}
}

// hasLeftOwnersSize reports whether Tidemark has changed a resource since a person last did. Its first change is news, however small.
func (h *History) hasLeftOwnersSize(r size.Resource) bool {
	for i := range slices.Backward(h.Changes) {
		if author := h.Changes[i].authors[r]; author == AuthorTidemark || author == AuthorPerson {
			return author == AuthorTidemark
		}
	}
	return false
}
