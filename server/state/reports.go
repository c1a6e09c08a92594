package state

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/storage"
)

// pendingReport waits for the next write. Its other fields are guarded by State.writing.
type pendingReport struct {
	service string
	report  *tidemarkv1.ScalingReport

	saved bool
	err   error // why it cannot be saved
}

// Report keeps what an agent says it did with a recommendation. That changes no answer, so watchers are not told.
//
// Reports that arrive during a write share the next one. Otherwise the answer to an OOM kill would wait for an insert for each.
// While changes are applied all the time, their reports wait up to four seconds for each other, as nothing is waiting for them.
func (s *State) Report(ctx context.Context, service string, report *tidemarkv1.ScalingReport) error {
	own := &pendingReport{service: service, report: report}
	s.mu.Lock()
	s.reports = append(s.reports, own)
	s.mu.Unlock()
	if report.GetOutcome() == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED {
		s.rounds.wait(ctx)
	}

	var batch []*pendingReport
	var result error
	err := s.write(ctx, func() ([]storage.Change, error) {
		if own.saved {
			result = own.err
			return nil, nil
		}
		s.mu.Lock()
		batch, s.reports = append(batch, s.reports...), nil
		s.mu.Unlock()
		if !slices.Contains(batch, own) { // the write that took it has failed
			batch = append(batch, own)
		}
		changes := s.reportChanges(batch)
		result = own.err
		return changes, nil
	}, func() {
		for _, pending := range batch {
			pending.saved = true
		}
	})
	if err != nil {
		s.mu.Lock()
		s.reports = slices.DeleteFunc(s.reports, func(pending *pendingReport) bool { return pending == own })
		s.mu.Unlock()
		return err
	}
	return result
}

// reportChanges returns a change for each report. Several about one service build on each other.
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
		old.scaleDown.followReport(r)
		latest[pending.service] = r
		changes = append(changes, storage.Change{Recommendation: r, OnlyReport: !old.pending && !s.isUnsaved(pending.service)})
	}
	return changes
}
