package agent

import (
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// appliedTargets remembers the target size that the agent has applied to each service, until the server has evaluated the service with its
// new size.
//
// The server makes a new revision of a recommendation whenever anything in it changes, even just a reason. A revision that was computed
// before the server stored the agent's report still asks for the change. Applying that revision could restart the service a second time.
//
// For example, the agent applies revision 7, which asks for 2 GiB in place of 1 GiB, and calls record. Revision 8 arrives with the same two
// sizes. observe answers that it is applied already, and returns a report that says so for revision 8. observe forgets the target in two
// cases:
//
//   - A revision asks for another change, or for none (sameChange is false).
//   - A revision asks for the same change, although the server knew of the resize by then (isKnownTo). Somebody has gone back to 1 GiB, so
//     the change is needed again.
//
// sameTarget compares only the sizes that two recommendations ask for. sameChange also compares the sizes from which they start.
type appliedTargets struct {
	mu       sync.Mutex
	services map[string]appliedTarget
}

type appliedTarget struct {
	recommendation *tidemarkv1.Recommendation       // the newest one with this target when the attempt ended
	report         *tidemarkv1.ReportScalingRequest // for the newest revision with this target so far
}

// record notes that a service has got the target of a recommendation.
func (all *appliedTargets) record(r *tidemarkv1.Recommendation, report *tidemarkv1.ReportScalingRequest) {
	all.mu.Lock()
	defer all.mu.Unlock()
	all.services[r.GetService()] = appliedTarget{r, report}
}

// forget drops the applied target of a service, so that its next recommendation is applied even if it has the same target.
func (all *appliedTargets) forget(service string) {
	all.mu.Lock()
	defer all.mu.Unlock()
	delete(all.services, service)
}

// observe is called with the newest recommendation of a service, or nil, and reports whether its target is applied already. If this
// revision has not been reported as applied yet, it also returns a report to send. The server needs that report to show the change as
// applied, and so that an agent that restarts does not repeat the change.
func (all *appliedTargets) observe(service string, r *tidemarkv1.Recommendation) (report *tidemarkv1.ReportScalingRequest, isApplied bool) {
	all.mu.Lock()
	defer all.mu.Unlock()
	applied, ok := all.services[service]
	if !ok || !sameChange(applied.recommendation, r) || applied.isKnownTo(r) {
		delete(all.services, service)
		return nil, false
	}
	if applied.report.GetRevision() == r.GetRevision() {
		return nil, true
	}
	applied.report = reportFor(r, applied.report)
	all.services[service] = applied
	return applied.report, true
}

// isKnownTo reports whether a recommendation was evaluated after the server had stored the applied size. If it asks for the same change
// nevertheless, somebody has changed the service back.
func (t appliedTarget) isKnownTo(r *tidemarkv1.Recommendation) bool {
	const maxClockSkew = time.Minute
	// The recommendation carries the last report that the server has stored. Two kinds of report show that the server knows of the change.
	// One has the outcome "applied". The other is a follow-up, which is a later report about a size that the service already has. While
	// replicas are OOM-killed, the server shows "applied" as "deferred". AsReported undoes that.
	stored := model.AsReported(r.GetScalingReport())
	isAfterChange := stored.GetOutcome() == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED || stored.GetFollowUp()
	if !isAfterChange || stored.GetRevision() < t.recommendation.GetRevision() || stored.GetReportTime() == nil {
		return false
	}
	reportTime := stored.GetReportTime().AsTime()
	if time.Until(reportTime) > maxClockSkew {
		return true // The server's clock was ahead. Every evaluation would seem to be older than the report until it has caught up.
	}
	return !r.GetEvaluateTime().AsTime().Before(reportTime)
}

// countsFor reports whether the attempt that has applied one recommendation also satisfies a later one, which may be nil.
func countsFor(later, applied *tidemarkv1.Recommendation, report *tidemarkv1.ReportScalingRequest) bool {
	if model.Differs(applied.GetTarget(), report.GetSize()) {
		// The attempt was only a step towards the target. A later recommendation that starts from the new size needs the next step.
		return sameChange(applied, later)
	}
	// The current sizes may differ, because the server's metrics may have shown the service in the middle of the change.
	return sameTarget(applied, later)
}

// reportFor copies the report of an applied target for another revision with the same target.
func reportFor(r *tidemarkv1.Recommendation, applied *tidemarkv1.ReportScalingRequest) *tidemarkv1.ReportScalingRequest {
	report := proto.CloneOf(applied)
	report.Revision = r.GetRevision()
	// If the target leaves the replicas alone, an autoscaler may have changed them since the attempt. The copy must not report the old
	// count.
	if report.GetSize().GetReplicas() > 0 && targetReplicas(r) == 0 && r.GetRevision() != applied.GetRevision() {
		report.Size.Replicas = r.GetCurrent().GetReplicas()
	}
	return report
}

// sameTarget reports whether two recommendations ask an actuator for the same. It is false if one of them is nil.
func sameTarget(a, b *tidemarkv1.Recommendation) bool {
	if a == nil || b == nil {
		return false
	}
	x, y := a.GetTarget(), b.GetTarget()
	if x.GetCpuMillis() != y.GetCpuMillis() || x.GetMemoryBytes() != y.GetMemoryBytes() || targetReplicas(a) != targetReplicas(b) {
		return false
	}
	return proto.Equal(a.GetTargetLimits(), b.GetTargetLimits()) && proto.Equal(a.GetLastingCpu().GetTarget(), b.GetLastingCpu().GetTarget()) &&
		model.SameGroupTargets(a, b) && proto.Equal(a.GetWorkload(), b.GetWorkload())
}

// sameChange reports whether two recommendations have the same target, and the server has seen no resize between them.
func sameChange(a, b *tidemarkv1.Recommendation) bool {
	x, y := a.GetCurrent(), b.GetCurrent()
	if x.GetCpuMillis() != y.GetCpuMillis() || x.GetMemoryBytes() != y.GetMemoryBytes() {
		return false
	}
	if targetReplicas(a) > 0 && x.GetReplicas() != y.GetReplicas() {
		return false
	}
	if model.CPULimitChange(a) != model.CPULimitChange(b) {
		return false // Temporary CPU may move only the limit.
	}
	return sameTarget(a, b) && proto.Equal(a.GetLastChange().GetChangeTime(), b.GetLastChange().GetChangeTime())
}

// targetReplicas returns the replicas of a target, or 0 if it leaves them alone. An autoscaler may then change them at any time.
func targetReplicas(r *tidemarkv1.Recommendation) int32 {
	if r.GetTarget().GetReplicas() == r.GetCurrent().GetReplicas() {
		return 0
	}
	return r.GetTarget().GetReplicas()
}
