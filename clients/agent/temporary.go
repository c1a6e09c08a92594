package agent

import (
	"errors"

	"google.golang.org/protobuf/proto"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file handles temporary CPU. The server recommends that for a surge, which is load that needs more CPU at once, and takes it away
// again afterwards. The rest of a size is "lasting". A recommendation that involves temporary CPU has its lasting CPU in GetLastingCpu.
//
// Suppose that a target adds 1 CPU for a surge, and also lowers memory. The CPU is needed now, but the memory has to wait for the rate
// limit of ordinary changes. So the agent applies the target in two attempts:
//
//  1. surgeOf makes a copy of the recommendation that changes only the CPU. The agent keeps the copy in service.surge, and applies it under
//     a much higher rate limit.
//  2. afterSurge clears service.surge, and has the change reported as "deferred". The next attempt applies the whole target.

// temporaryRate multiplies MaxChangesPerMinute to give the rate limit of surges, and the separate one for taking their CPU back. It is high
// because load comes to many services at once, and these changes restart nothing.
const temporaryRate = 50

// InPlaceResizer is an Actuator that may be able to change the CPU of pods without restarting them. Other actuators get the recommendations
// of Kubernetes workloads without temporary CPU. For a service outside Kubernetes the actuator does not matter. Such a service opts in to
// temporary CPU by sending signals about its CPU, which are events for which the server evaluates it at once.
type InPlaceResizer interface {
	Actuator
	// AppliesTemporaryCPU reports whether the actuator really changes CPU in place.
	AppliesTemporaryCPU() bool
}

func (a *Agent) appliesTemporaryCPU() bool {
	resizer, ok := a.Actuator.(InPlaceResizer)
	return ok && resizer.AppliesTemporaryCPU()
}

// viewOf returns a recommendation as the actuator should see it: without temporary CPU, unless the actuator can apply that. The agent
// cannot leave this to the server. The server always includes temporary CPU in the answer of GetRecommendation, and in the watch of an
// actuator that restarts replicas to lower their memory (a Restarter).
func (a *Agent) viewOf(r *tidemarkv1.Recommendation) *tidemarkv1.Recommendation {
	if a.appliesTemporaryCPU() || r.GetWorkload() == nil {
		return r
	}
	return model.Lasting(r)
}

// isOnlyTemporary reports whether a target changes nothing but temporary CPU.
func isOnlyTemporary(r *tidemarkv1.Recommendation) bool {
	return r.GetLastingCpu() != nil && !model.HasChange(model.Lasting(r)) && !model.ChangesGroups(r)
}

// surgeOf returns the part of a recommendation that adds CPU for a surge, or nil. If the target also changes memory, replicas or groups
// (further sets of replicas beside the service), the result is a copy without those changes, because they have to wait for the rate limit
// of ordinary changes. A rescue, which is an urgent lasting raise, goes ahead of surges and is not split.
func surgeOf(r *tidemarkv1.Recommendation) *tidemarkv1.Recommendation {
	if !model.IsSurge(r) || model.IsRescue(r) {
		return nil
	}
	surge := proto.CloneOf(r)
	surge.Target.MemoryBytes, surge.Target.Replicas = r.GetCurrent().GetMemoryBytes(), r.GetCurrent().GetReplicas()
	if !model.Differs(surge.GetTarget(), r.GetTarget()) && !model.ChangesGroups(r) {
		return r
	}
	if surge.GetTargetLimits() != nil {
		surge.TargetLimits.MemoryBytes = r.GetCurrentLimits().GetMemoryBytes()
	}
	// The copy must not change the lasting CPU either.
	if lasting := surge.GetLastingCpu(); lasting != nil {
		lasting.Target = lasting.GetCurrent()
	}
	surge.Adjustments = []*tidemarkv1.Adjustment{model.Adjustment(surge, size.CPU)}
	surge.Groups, surge.NeedsRestart, surge.Disruption = nil, false, tidemarkv1.Disruption_DISRUPTION_NONE
	return surge
}

// afterSurge is called after an attempt that has tried only the surge of a target, with the error of that attempt. It returns the result to
// report for the whole target. There are two cases:
//
//   - The surge has failed, or its next step is due within progressDelay (2 seconds). The error is returned as it is, and the surge is
//     tried again.
//   - The surge is applied, is refused, or has to wait longer. The result is "deferred", and the whole target is tried next.
func (a *Agent) afterSurge(whole, surge *tidemarkv1.Recommendation, err error) error {
	const deferred = tidemarkv1.ScalingOutcome_SCALING_OUTCOME_DEFERRED
	isApplied := err == nil
	switch report, retryAfter := explain(err); {
	case isApplied:
		err = errors.New("it has its temporary CPU, and the rest of the change follows")
	case report.GetOutcome() == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_FAILED, report.GetOutcome() == deferred && retryAfter <= progressDelay:
		return err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	// Clearing s.surge makes the next attempt apply the whole target. A newer recommendation may have arrived meanwhile. Its surge is
	// cleared only if it is the same as the one that has just been applied.
	switch s := a.services[whole.GetService()]; {
	case isApplied && sameChange(surge, s.surge):
		s.surge, s.appliedSurge = nil, surge
	case s.recommendation == whole:
		s.surge = nil
	}
	return &Error{Err: err, Outcome: deferred, NotStarted: model.ScalesDown(whole), Delegated: isDelegated(err)}
}
