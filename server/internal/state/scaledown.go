package state

import (
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// The brake (worker.Brake) limits how many services, which are containers of workloads, are scaled down within an hour. This file tracks,
// for each service, whether a scale-down counts against that limit.
//
// A recommendation has a target, the size that an agent is to apply, and a revision, which is the time of its publication in microseconds.
// A scale-down is open while the target is below the current size. It counts while it is open, and then until the recommendation's
// brake_end_time. Three methods keep this up to date:
//
//   - follow runs before a new recommendation is stored. If the scale-down has been made or withdrawn, it sets brake_end_time.
//   - followReport runs before an agent's report is stored. If the agent may have resized a pod, it extends brake_end_time.
//   - next runs when either is published. It derives the new ScaleDown from the recommendation.
//
// For example, a service with 4 GiB gets the target 2 GiB at 10:00. If it is found to have 2 GiB at 10:10, the scale-down counts until
// 11:10. If the target is instead withdrawn at 10:10, before an agent has begun, the scale-down counts until 10:15.

// How long a scale-down counts against the brake after it is over.
const (
	afterLoss       = time.Hour        // the service has become smaller, or may have
	afterWithdrawal = 5 * time.Minute  // an agent may have begun just before; its report or the new size arrives by then
	afterRefusal    = 10 * time.Second // the agent has refused, so nothing has changed
)

// ScaleDown is the state of a service's latest scale-down. It is derived from the recommendation, so it survives a restart.
type ScaleDown struct {
	Open    bool      // the target is below the current size
	Since   time.Time // since when it has been open at the current size
	Begun   bool      // an agent may be rolling it out
	Refused bool      // the agent has refused it
	End     time.Time // it counts against the brake until then, and while it is open

	// awaitsRelease says that the agent gives the smaller size only to new pods, as at the workload's next rollout (release). That may take
	// weeks, so the scale-down does not count as open, but as if it had been made when the agent first reported this.
	awaitsRelease   bool
	current, target size.Size // without the changes that the brake ignores
	lastOpen        int64     // the newest revision that may have been a scale-down
}

// ScaleDowns returns the scale-downs that are open, or end after the given time. Deleted services are included.
//
// It corrects the times that a clock that was ahead has set. Such a scale-down counts as if it had just been made.
func (s *State) ScaleDowns(after time.Time) map[string]ScaleDown {
	s.mu.Lock()
	defer s.mu.Unlock()
	found := map[string]ScaleDown{}
	for service, r := range s.records {
		if r.scaleDown == nil {
			continue
		}
		r.scaleDown = r.scaleDown.withoutFutureTimes()
		d := *r.scaleDown
		d.Open = d.Open && !d.awaitsRelease
		if d.Open || d.End.After(after) {
			found[service] = d
		}
	}
	return found
}

// withoutFutureTimes returns d, or a corrected copy if a clock that was ahead has set its times. It does not change d, which others may be
// reading.
func (d *ScaleDown) withoutFutureTimes() *ScaleDown {
	beginsAhead, endsAhead := model.IsAhead(d.Since), model.IsAhead(d.End.Add(-afterLoss))
	if !beginsAhead && !endsAhead {
		return d
	}
	corrected := *d
	if beginsAhead {
		corrected.Since = time.Now()
	}
	if endsAhead {
		corrected.End = time.Now().Add(afterLoss)
	}
	return &corrected
}

// IsScalingDown reports whether a service has an open scale-down that is not left to its next release.
func (s *State) IsScalingDown(service string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.records[service]
	return r != nil && r.scaleDown != nil && r.scaleDown.Open && !r.scaleDown.awaitsRelease
}

// AwaitedMemory returns the memory request that a scale-down leaves to the next release of a service, or 0.
func (s *State) AwaitedMemory(service string) int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.records[service]
	if r == nil || r.scaleDown == nil || !r.scaleDown.awaitsRelease {
		return 0
	}
	return r.scaleDown.target.MemoryBytes
}

// next returns the state that follows d when the recommendation r is published. A nil ScaleDown stands for none.
func (d *ScaleDown) next(r *tidemarkv1.Recommendation, deleted bool) *ScaleDown {
	open := isScaleDown(r) && !deleted
	if !open && r.GetBrakeEndTime() == nil {
		return nil
	}
	next := &ScaleDown{Open: open, Since: time.UnixMicro(r.GetRevision())}
	// These sizes leave out the changes that the brake ignores, such as one to a size that a person has chosen.
	next.current, next.target = model.BrakedSizes(r)
	next.lastOpen = r.GetRevision()
	if d != nil && !open {
		next.lastOpen = d.lastOpen
	}
	if r.GetBrakeEndTime() != nil {
		next.End = r.GetBrakeEndTime().AsTime()
	}
	// The same scale-down is still open, and the service has not shrunk meanwhile, so it keeps its start. Lasting leaves out CPU that was
	// added only temporarily, whose removal is no scale-down.
	if d != nil && d.Open && open && !d.hasLost(model.SizeWithGroups(model.Lasting(r))) {
		next.Since, next.Begun = d.Since, d.Begun
	}
	// Use the agent's report if it is about this revision's change. A follow-up report is about a size that the service already had.
	if report := r.GetScalingReport(); open && report.GetRevision() == r.GetRevision() && !report.GetFollowUp() {
		next.Refused = report.GetOutcome() == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_REFUSED
		isUnderWay := report.GetOutcome() == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_DEFERRED && mayHaveChanged(report)
		next.Begun = next.Begun || isUnderWay
	}
	next.awaitsRelease = open && (model.AwaitsRelease(r) || d.stillAwaitsRelease(r))
	return next
}

// stillAwaitsRelease reports whether a later revision takes nothing away but the memory that has been left to the next release.
func (d *ScaleDown) stillAwaitsRelease(r *tidemarkv1.Recommendation) bool {
	if d == nil || !d.awaitsRelease || !r.GetNeedsRestart() || r.GetScalingReport().GetConstraint() != model.NextRelease {
		return false
	}
	// granted is the current size, but with the smaller memory that the brake has already let through.
	granted, target := model.BrakedSizes(r)
	granted.MemoryBytes = d.target.MemoryBytes
	return !granted.Exceeds(target)
}

// follow sets the brake_end_time of r, the service's next recommendation. The time depends on how the scale-down d has ended, if it has.
func (d *ScaleDown) follow(r *tidemarkv1.Recommendation) {
	if !d.isRecent() {
		return
	}
	if !d.End.IsZero() {
		r.BrakeEndTime = timestamppb.New(d.End)
	}
	closes := d.Open && !isScaleDown(r)
	switch {
	case d.hasLost(model.SizeWithGroups(model.Lasting(r))), closes && d.Begun:
		countFor(r, afterLoss)
	case closes && d.Refused:
		countFor(r, afterRefusal)
	case closes:
		countFor(r, afterWithdrawal)
	}
}

// followReport extends the brake_end_time of r if the agent's report in it says that a scale-down may have been made. The report may be
// about a scale-down that has been withdrawn meanwhile.
func (d *ScaleDown) followReport(r *tidemarkv1.Recommendation) {
	report := r.GetScalingReport()
	// A late report is about an older revision that may have been a scale-down.
	isLate := d != nil && report.GetRevision() < r.GetRevision() && report.GetRevision() <= d.lastOpen
	beginsToAwait := model.AwaitsRelease(r) && d != nil && !d.awaitsRelease
	if d.isRecent() && (d.Open || isLate) && (mayHaveChanged(report) || beginsToAwait) {
		countFor(r, afterLoss)
	}
}

// isRecent reports whether d is open, or has stopped counting less than an hour ago.
func (d *ScaleDown) isRecent() bool { return d != nil && (d.Open || time.Since(d.End) < afterLoss) }

// hasLost reports whether the service has shrunk: the size now has less of some resource than the service had when d was published.
// Replicas count only if the target lowered them, because otherwise an autoscaler may have removed them.
func (d *ScaleDown) hasLost(now size.Size) bool {
	if d.target.Replicas >= d.current.Replicas {
		now.Replicas = d.current.Replicas
	}
	return d.current.Exceeds(now)
}

// countFor makes r count against the brake for at least the given time from now.
func countFor(r *tidemarkv1.Recommendation, length time.Duration) {
	if end := time.Now().Add(length); end.After(r.GetBrakeEndTime().AsTime()) {
		r.BrakeEndTime = timestamppb.New(end)
	}
}

// mayHaveChanged reports whether the agent may have resized any pod. A failed or deferred change may have been made in part.
func mayHaveChanged(report *tidemarkv1.ScalingReport) bool {
	if report.GetFollowUp() {
		return false
	}
	return report.GetOutcome() != tidemarkv1.ScalingOutcome_SCALING_OUTCOME_REFUSED && !report.GetNotStarted()
}

func isScaleDown(r *tidemarkv1.Recommendation) bool {
	current, target := model.BrakedSizes(r)
	return current.Exceeds(target)
}

func isChanging(r *tidemarkv1.Recommendation) bool {
	return model.SizeFromAPI(r.GetCurrent()) != model.SizeFromAPI(r.GetTarget()) || model.CPULimitChange(r) != 0 || model.ChangesGroups(r)
}
