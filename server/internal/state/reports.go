package state

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/wait/gather"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/storage"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// An agent resizes the pods of a service, which is one container of a workload. It reports what it did with a recommendation: it has
// applied, deferred or refused the change, or has failed. This file stores such a report in ClickHouse, as part of the service's
// recommendation. The report names the revision, or version, of the recommendation that it is about.
//
// Reports share inserts. Report appends its report to State.reports, and then has saveReports called, which saves all that wait there. The
// report of an applied change first waits for others in State.applied. Any other report is saved at once. So a call of saveReports may find
// that an earlier call has already saved its reports, and then writes nothing.

// pendingReport is a report that waits for the next write. Until it is saved, its fields saved and err are guarded by State.writing.
type pendingReport struct {
	service string
	report  *tidemarkv1.ScalingReport

	saved bool
	err   error // why it cannot be saved
}

// Report stores what an agent says it did with a recommendation. The revision stays the same, so the report is not sent to agents, but only
// to watchers that have asked to observe.
//
// The state makes one write at a time, and reports that arrive during a write share the next one. Otherwise the recommendation after an OOM
// kill would have to wait for one insert for each report. While agents apply changes all the time, the reports of applied changes also wait
// up to six seconds to share an insert, as nothing depends on them.
func (s *State) Report(ctx context.Context, service string, report *tidemarkv1.ScalingReport) error {
	own := &pendingReport{service: service, report: report}
	s.mu.Lock()
	s.reports = append(s.reports, own) // A later report that does not wait saves this one too, so they stay in order.
	s.mu.Unlock()
	var err error
	if report.GetOutcome() == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED {
		err = s.applied.Write(ctx, gather.Call[*pendingReport]{Items: []*pendingReport{own}, Weight: 1})
	} else {
		err = s.saveReports(ctx, []*pendingReport{own})
	}
	if err != nil {
		s.mu.Lock()
		s.reports = slices.DeleteFunc(s.reports, func(pending *pendingReport) bool { return pending == own })
		s.mu.Unlock()
		return err
	}
	return own.err
}

// newReportWriter returns the writer that collects the reports of applied changes into batches. It stops waiting for a while if a batch has
// fewer than two reports, as waiting has then saved no insert.
func (s *State) newReportWriter() *gather.Writer[*pendingReport] {
	const (
		interval      = 6 * time.Second // between batches; agents give up after ten seconds
		promptReports = 20              // writes that may start without a wait after a quiet time
		fullReports   = 8               // make a batch that is written at once; agents send up to twice as many in parallel
	)
	return &gather.Writer[*pendingReport]{
		Tick: gather.NewTick(interval, promptReports), Store: s.saveReports, Full: fullReports, Enough: 2, IsOutage: clickhouse.IsOutage,
	}
}

// saveReports saves the reports in own, and with them all others that wait in s.reports. s.write calls the first function to get the
// changes, possibly more than once. It calls the second function when they are saved.
func (s *State) saveReports(ctx context.Context, own []*pendingReport) error {
	var batch []*pendingReport
	return s.write(ctx, func() ([]storage.Change, error) {
		unsaved := slices.DeleteFunc(slices.Clone(own), func(pending *pendingReport) bool { return pending.saved })
		if len(unsaved) == 0 {
			return nil, nil
		}
		s.mu.Lock()
		batch, s.reports = append(batch, s.reports...), nil
		s.mu.Unlock()
		for _, pending := range unsaved {
			if !slices.Contains(batch, pending) { // An earlier write has taken it from s.reports, and has failed.
				batch = append(batch, pending)
			}
		}
		return s.reportChanges(batch), nil
	}, func() {
		for _, pending := range batch {
			pending.saved = true
		}
	})
}

// reportChanges returns a change for each report. If several are about one service, each starts from the result of the one before.
func (s *State) reportChanges(batch []*pendingReport) (changes []storage.Change) {
	latest := map[string]*tidemarkv1.Recommendation{}
	for _, pending := range batch {
		old, r, err := s.find(pending.service)
		if pending.err = err; err != nil {
			continue
		}
		if earlier := latest[pending.service]; earlier != nil {
			r = proto.CloneOf(earlier)
		}
		r.ScalingReport = pending.report
		old.scaleDown.followReport(r) // A scale-down that may have been made counts longer against the hourly limit.
		latest[pending.service] = r
		// Only the report is new, unless ClickHouse lacks the recommendation itself: the service is not evaluated yet (pending), or has an
		// unsaved edit.
		changes = append(changes, storage.Change{Recommendation: r, OnlyReport: !old.pending && !s.isUnsaved(pending.service)})
	}
	return changes
}

// shownReport returns the report to store and show with a recommendation. That is usually the agent's own. But an agent may report a size
// as applied while replicas are still being OOM-killed, because it does not watch the replicas, or is gone by now. The server then
// overrules the report: it shows the outcome as deferred.
func shownReport(r *tidemarkv1.Recommendation) *tidemarkv1.ScalingReport {
	// Start from what the agent has sent, so that an overruled report shows as applied again once the kills stop.
	report := model.AsReported(r.GetScalingReport())
	switch {
	case report.GetOutcome() != tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED:
		return report
	case runsJobAtKilledSize(r):
		return model.Overrule(report)
	case report.GetRevision() == r.GetRevision() && isChanging(r):
		// The agent has applied this revision, so the reasons describe the time before the change. If the report were shown as deferred, an
		// agent that restarts would make the change again.
		return report
	case isBeingKilled(r):
		return model.Overrule(report)
	default:
		return report
	}
}

// runsJobAtKilledSize reports whether the present run of a CronJob has memory with which it was killed. An agent sizes only the next
// pods, so under the restart policy OnFailure the kills go on after it has applied the change.
func runsJobAtKilledSize(r *tidemarkv1.Recommendation) bool {
	isRunning := r.GetWorkload().GetKind() == "CronJob" && r.GetCurrent().GetReplicas() > 0
	return isRunning && model.IsUrgent(r, size.Memory) && hasKilledSize(r)
}

// isBeingKilled reports whether OOM kills go on: either a replica was killed with less memory than the service should have by now, or
// replicas are killed again and again at the present size.
func isBeingKilled(r *tidemarkv1.Recommendation) bool {
	if model.HasReason(r, reason.ChangeNotApplied) {
		return true
	}
	return model.HasReason(r, reason.CrashLoop) && hasKilledSize(r)
}

// hasKilledSize reports whether a replica was OOM-killed with at least the present memory limit, or the request if there is no limit.
func hasKilledSize(r *tidemarkv1.Recommendation) bool {
	capacity := cmp.Or(r.GetCurrentLimits().GetMemoryBytes(), r.GetCurrent().GetMemoryBytes())
	return r.GetKilledMemoryBytes() >= capacity
}
