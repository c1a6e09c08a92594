package model

import (
	"slices"

	"github.com/tidemark-project/tidemark/internal/reason"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// ScalesDown reports whether a recommendation's target has less CPU, memory or replicas than its current size, or a group fewer replicas.
func ScalesDown(r *tidemarkv1.Recommendation) bool {
	current, target := r.GetCurrent(), r.GetTarget()
	return lostGroupReplicas(r) > 0 || target.GetCpuMillis() > 0 && target.GetCpuMillis() < current.GetCpuMillis() ||
		target.GetMemoryBytes() > 0 && target.GetMemoryBytes() < current.GetMemoryBytes() ||
		target.GetReplicas() > 0 && target.GetReplicas() < current.GetReplicas()
}

// HasReason reports whether one of a recommendation's reasons has a code.
func HasReason(r *tidemarkv1.Recommendation, code string) bool {
	return slices.ContainsFunc(r.GetReasons(), func(why *tidemarkv1.Reason) bool { return why.GetCode() == code })
}

// IsRescue is reason.IsRescue for a recommendation. Its triggers play no part: any evaluation may find an OOM kill, and one that a
// signal has triggered may add memory for an ordinary reason.
func IsRescue(r *tidemarkv1.Recommendation) bool {
	return reason.IsRescue(r.GetCurrent().GetMemoryBytes(), r.GetTarget().GetMemoryBytes(), r.GetReasons(), (*tidemarkv1.Reason).GetCode)
}

// BrakedSizes returns the current size and the target as the brake sees them: without a CPU request that follows the load, and with
// the replicas of groups. What one group gains does not make up for what another loses.
func BrakedSizes(r *tidemarkv1.Recommendation) (current, target size.Size) {
	current, target = SizeWithGroups(r), SizeFromAPI(r.GetTarget())
	target.Replicas += current.Replicas - int64(r.GetCurrent().GetReplicas()) - lostGroupReplicas(r)
	if HasReason(r, reason.FollowsLoad) {
		current.CPUMillis, target.CPUMillis = 0, 0
	}
	return current, target
}

// Differs reports whether the second size changes anything. Its amounts of 0 are unknown, and change nothing.
func Differs(from, to *tidemarkv1.Size) bool {
	return to.GetCpuMillis() != 0 && to.GetCpuMillis() != from.GetCpuMillis() ||
		to.GetMemoryBytes() != 0 && to.GetMemoryBytes() != from.GetMemoryBytes() ||
		to.GetReplicas() != 0 && to.GetReplicas() != from.GetReplicas()
}

// Constraint returns what keeps a service from the target of a recommendation, if an agent has reported that.
func Constraint(r *tidemarkv1.Recommendation) string {
	if r.GetScalingReport().GetRevision() != r.GetRevision() {
		return ""
	}
	return r.GetScalingReport().GetConstraint()
}

// Reasons returns the reasons of a recommendation, and one more if it has a Constraint.
func Reasons(r *tidemarkv1.Recommendation) []*tidemarkv1.Reason {
	if Constraint(r) == "" {
		return r.GetReasons()
	}
	return append(slices.Clip(r.GetReasons()), &tidemarkv1.Reason{Code: reason.Constrained, Message: r.GetScalingReport().GetMessage()})
}
