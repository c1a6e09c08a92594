package recommender

import (
	"slices"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Some requests are resized in place to follow the usage, so they change every day, or many times a day. This file gives such a small
// change the cause ROUTINE, which is stored with the change. Events, the history, the brake (the limit on scale-downs per hour) and the
// undo command skip routine changes, so that the changes that matter stay visible.

// routineFactors say how large a routine change may be: the larger request is at most this many times the smaller one.
var routineFactors = [...]float64{size.CPU: 2, size.Memory: 1.5}

// usageCauses are the causes which only say that the usage has changed.
var usageCauses = []string{
	reason.NeedsMoreCPU, reason.NeedsLessCPU, reason.CPUUsed, reason.NeedsMoreMemory, reason.NeedsLessMemory, reason.MemoryUsed,
}

// noteRoutine sets the cause ROUTINE on each routine change in the target. If the target has only such changes, it also adds a remark. The
// target is the size that the decision d wants applied now, and d.Adjustment is zero for a resource that the target leaves as it is.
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

// isRoutine reports whether the change of a resource is small, is not urgent, and only follows the usage. That requires a request which is
// resized often and in place (followsLoad). A change of the memory limit is never routine.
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

// hasLeftOwnersSize reports whether Tidemark has changed a resource since a person last did. Tidemark's first change after a person's is
// never routine, however small it is, because the person will want to know of it.
func (h *History) hasLeftOwnersSize(r size.Resource) bool {
	for i := range slices.Backward(h.Changes) {
		if author := h.Changes[i].authors[r]; author == AuthorTidemark || author == AuthorPerson {
			return author == AuthorTidemark
		}
	}
	return false
}
