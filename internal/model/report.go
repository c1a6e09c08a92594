package model

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file interprets the recommendation for a service, which is one container of a workload. Its first half classifies the change from
// the current size to the target, which is the size that an agent (the component that resizes pods) is asked to apply now. For each
// resource that changes, an Adjustment says why, and whether the change is urgent or temporary. Temporary CPU is added for a surge of load,
// and taken back afterwards. A group is a further set of replicas beside the service's own.
//
// The second half, from IsRejection on, reads the agent's latest report, which is stored in the recommendation. A report names the revision
// (the version of the recommendation) that it is about. A revision is a time in Unix microseconds. These functions tell reports apart:
//   - IsRejection: the agent has refused the change, or has failed to make it.
//   - AwaitsRelease: the agent leaves a scale-down to new pods. That is reported as a refusal, but nobody has to act.
//   - IsObjection: any other rejection.
//   - Constraint: something has kept the agent from applying the whole target, such as a quota or a full node.
//   - LacksReplicas: the report is about no change. It says that not all replicas run at the size that the service already has.
//
// Refusal and Reasons turn the report into a reason that people can read.

// ScalesDown reports whether a recommendation's target has less CPU, memory or replicas than its current size, or a group fewer replicas.
func ScalesDown(r *tidemarkv1.Recommendation) bool {
	current, target := SizeFromAPI(r.GetCurrent()), SizeFromAPI(r.GetTarget())
	return lostGroupReplicas(r) > 0 || slices.ContainsFunc(size.Resources[:], func(resource size.Resource) bool {
		return target.Get(resource) > 0 && target.Get(resource) < current.Get(resource)
	})
}

// HasReason reports whether one of a recommendation's reasons has a code.
func HasReason(r *tidemarkv1.Recommendation, code string) bool {
	return slices.ContainsFunc(r.GetReasons(), func(why *tidemarkv1.Reason) bool { return why.GetCode() == code })
}

// IsRescue reports whether a target has an urgent raise that is meant to last, such as more memory after an OOM kill. Such a raise is
// called a rescue. It goes ahead of all other changes, and continues while the server is unreachable.
//
// It does not matter why the server has evaluated the service. A periodic evaluation may find an OOM kill, and an evaluation that an event
// has triggered may add memory for an ordinary reason.
func IsRescue(r *tidemarkv1.Recommendation) bool {
	return slices.ContainsFunc(size.Resources[:], func(resource size.Resource) bool { return IsUrgent(r, resource) && !IsTemporary(r, resource) })
}

// IsSurge reports whether a target adds temporary CPU that the service cannot wait for. That waits behind rescues, and goes ahead
// of all other changes.
func IsSurge(r *tidemarkv1.Recommendation) bool {
	return IsUrgent(r, size.CPU) && IsTemporary(r, size.CPU)
}

// HasChange reports whether a target differs from the current size, also if only in its CPU limit. Groups do not count.
func HasChange(r *tidemarkv1.Recommendation) bool {
	return Differs(r.GetCurrent(), r.GetTarget()) || CPULimitChange(r) != 0
}

// CPULimitChange returns by how many millicores a temporary change moves the CPU limit, or 0 for any other change. Only a temporary change
// can move the limit while the request stays.
func CPULimitChange(r *tidemarkv1.Recommendation) int32 {
	if !Adjustment(r, size.CPU).GetTemporary() {
		return 0
	}
	return r.GetTargetLimits().GetCpuMillis() - r.GetCurrentLimits().GetCpuMillis()
}

// IsUrgent reports whether a target raises a resource, and the service cannot wait for that.
func IsUrgent(r *tidemarkv1.Recommendation, resource size.Resource) bool {
	raisesLimit := resource == size.CPU && CPULimitChange(r) > 0
	if SizeFromAPI(r.GetTarget()).Get(resource) <= SizeFromAPI(r.GetCurrent()).Get(resource) && !raisesLimit {
		return false
	}
	return Adjustment(r, resource).GetUrgent()
}

// IsTemporary reports whether a resource has an amount that another change will soon replace, such as CPU for a surge of load. If the
// target does not change the resource, there is no adjustment to ask. The reason FollowsLoad then tells whether the CPU request is one that
// is resized all day to follow the load.
func IsTemporary(r *tidemarkv1.Recommendation, resource size.Resource) bool {
	if a := Adjustment(r, resource); a != nil {
		return a.GetTemporary()
	}
	return resource == size.CPU && HasReason(r, reason.FollowsLoad)
}

// Adjustment returns what a recommendation says about its change of a resource, or nil.
func Adjustment(r *tidemarkv1.Recommendation, resource size.Resource) *tidemarkv1.Adjustment {
	for _, a := range r.GetAdjustments() {
		if a.GetResource() == ResourceKey(resource) {
			return a
		}
	}
	return nil
}

// BrakedSizes returns the current size and the target as the brake counts them. The brake limits how many services are scaled down within
// an hour.
//
// The brake ignores three kinds of change. A resource with such a change is 0 in both sizes:
//   - The CPU request is resized all day to follow the load (followsLoad).
//   - The memory request only follows the usage (the cause Routine).
//   - The change is for a minimum, or for a size that a person has pinned (IsOverride).
//
// CPU for a surge is only subtracted from both sizes, so that the rest of the CPU still counts.
//
// The replicas include those of groups, and what one group gains does not make up for what another loses.
func BrakedSizes(r *tidemarkv1.Recommendation) (current, target size.Size) {
	// LastingCpu is set while any of the sizes includes temporary CPU.
	isSurge := r.GetLastingCpu() != nil && !HasReason(r, reason.FollowsLoad)
	followsLoad := IsTemporary(r, size.CPU) && !isSurge
	var isExempt [3]bool
	for _, resource := range size.Resources {
		cause := Adjustment(r, resource).GetCause()
		isExempt[resource] = reason.IsOverride(cause) || (resource == size.Memory && cause == reason.Routine)
	}
	isExempt[size.CPU] = isExempt[size.CPU] || followsLoad
	r = Lasting(r)
	current, target = SizeWithGroups(r), SizeFromAPI(r.GetTarget())
	// Add the replicas that the groups have now, less those that they lose.
	target.Replicas += current.Replicas - int64(r.GetCurrent().GetReplicas()) - lostGroupReplicas(r)
	for _, resource := range size.Resources {
		if isExempt[resource] {
			current.Set(resource, 0)
			target.Set(resource, 0)
		}
	}
	return current, target
}

// Differs reports whether the second size changes anything. Its amounts of 0 are unknown, and change nothing.
func Differs(from, to *tidemarkv1.Size) bool {
	before, after := SizeFromAPI(from), SizeFromAPI(to)
	return slices.ContainsFunc(size.Resources[:], func(r size.Resource) bool { return after.Get(r) != 0 && after.Get(r) != before.Get(r) })
}

// IsRejection reports whether a change was refused or has failed.
func IsRejection(outcome tidemarkv1.ScalingOutcome) bool {
	return outcome == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_REFUSED || outcome == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_FAILED
}

// NextRelease is the constraint with which an agent reports that only new pods get a scale-down of memory, because it may not restart
// the running ones. The outcome is a refusal, but nobody has to do anything.
const NextRelease = "next release"

// EarlierRelease is the constraint with which an agent reports that the pods of an earlier release keep their memory, because only a later
// release needs the raise. The outcome is a refusal, but no pod that is short of memory lacks the raise.
const EarlierRelease = "earlier release"

// NotInPlace is the constraint with which an agent refuses a memory request that follows the usage, because that would take a restart.
const NotInPlace = "resize in place"

// IsRoutine reports whether all changes that led to a size are routine, which means that a request has only followed the usage.
func IsRoutine(p *tidemarkv1.SizePoint) bool {
	isOther := func(c *tidemarkv1.ResourceChange) bool { return c.GetCause() != reason.Routine }
	return len(p.GetChanges()) > 0 && !slices.ContainsFunc(p.GetChanges(), isOther)
}

// IsOnFullNode reports whether an agent has named a node as the constraint of a change.
func IsOnFullNode(report *tidemarkv1.ScalingReport) bool {
	return strings.HasPrefix(report.GetConstraint(), "node ")
}

// IsObjection reports whether an agent has refused a change or failed to make it. It is false if the agent only leaves the change to new
// pods.
func IsObjection(report *tidemarkv1.ScalingReport) bool {
	return IsRejection(report.GetOutcome()) && report.GetConstraint() != NextRelease
}

// AwaitsRelease reports whether an agent has left the scale-down in a recommendation to new pods, such as those of the next release.
func AwaitsRelease(r *tidemarkv1.Recommendation) bool {
	report := r.GetScalingReport()
	return r.GetNeedsRestart() && ScalesDown(r) && report.GetRevision() == r.GetRevision() && report.GetConstraint() == NextRelease
}

// Constraint returns what keeps a service from the target of a recommendation, if an agent has reported that.
func Constraint(r *tidemarkv1.Recommendation) string {
	if r.GetScalingReport().GetRevision() != r.GetRevision() || AwaitsRelease(r) {
		return ""
	}
	return r.GetScalingReport().GetConstraint()
}

// followUpLifetime is for how long a follow-up report also counts for later revisions of the recommendation. Such a report is not about a
// change: the agent says in it whether all replicas run at the size that the service already has. The report has to expire, because the
// agent may be gone, and would then never send a newer one.
const followUpLifetime = time.Hour

// LacksReplicas reports whether an agent says that a replica is missing, or cannot get the size that the service has.
func LacksReplicas(r *tidemarkv1.Recommendation) bool {
	report := AsReported(r.GetScalingReport())
	if !report.GetFollowUp() || report.GetOutcome() == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED {
		return false
	}
	return time.UnixMicro(r.GetRevision()).Sub(report.GetReportTime().AsTime()) < followUpLifetime
}

// overruledMessage begins the message of a report that the server has overruled.
const overruledMessage = "the agent has applied the size, but a replica has been OOM-killed with the memory that it still has"

// Overrule returns a copy of an agent's report in which the outcome is deferred instead of applied. The server uses it if the agent says
// that it has raised the memory, but a replica is still OOM-killed with the old amount. AsReported undoes it.
func Overrule(applied *tidemarkv1.ScalingReport) *tidemarkv1.ScalingReport {
	report := proto.CloneOf(applied)
	report.Outcome, report.Overruled, report.Message = tidemarkv1.ScalingOutcome_SCALING_OUTCOME_DEFERRED, true, overruledMessage
	if applied.GetMessage() != "" {
		report.Message += "; " + applied.GetMessage()
	}
	return report
}

// AsReported returns a report with the outcome that its agent has sent, also if the server has overruled that.
func AsReported(report *tidemarkv1.ScalingReport) *tidemarkv1.ScalingReport {
	if !report.GetOverruled() {
		return report
	}
	report = proto.CloneOf(report)
	report.Outcome, report.Overruled = tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED, false
	report.Message = strings.TrimPrefix(strings.TrimPrefix(report.GetMessage(), overruledMessage), "; ")
	return report
}

// Refusal returns the reason for which an agent has applied only a part of a recommendation, or none of it. It is nil otherwise.
func Refusal(r *tidemarkv1.Recommendation) *tidemarkv1.Reason {
	switch report := r.GetScalingReport(); {
	case LacksReplicas(r):
		return &tidemarkv1.Reason{Code: reason.ReplicasNotAtSize, Message: cmp.Or(report.GetMessage(), "the agent gave no reason")}
	case AwaitsRelease(r):
		return nil
	case Constraint(r) != "":
		return &tidemarkv1.Reason{Code: reason.Constrained, Message: report.GetMessage()}
	case report.GetRevision() == r.GetRevision() && report.GetOutcome() == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_REFUSED:
		return &tidemarkv1.Reason{Code: reason.ChangeRefused, Message: cmp.Or(report.GetMessage(), "the agent gave no reason")}
	default:
		return nil
	}
}

// Reasons returns the reasons of a recommendation, and the one that follows from its agent's report, such as a Refusal.
func Reasons(r *tidemarkv1.Recommendation) []*tidemarkv1.Reason {
	if AwaitsRelease(r) {
		return append(slices.Clip(r.GetReasons()), &tidemarkv1.Reason{Code: reason.NextRelease, Message: r.GetScalingReport().GetMessage()})
	}
	if refusal := Refusal(r); refusal != nil {
		return append(slices.Clip(r.GetReasons()), refusal)
	}
	return r.GetReasons()
}
