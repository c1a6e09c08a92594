package recommender

import (
	"slices"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file has the last stage of Decide, which answers questions of the form "what would the size be if". It begins when the target and
// the recommended size are final, and changes neither. Most answers take a further decision from changed input.
//
// A floor is the least that a service should have for one cause. A signal is an event that shows a shortage, such as an OOM kill.

// addReports adds what the size would be in these cases:
//
//   - once the waits for more data are over (Provisional);
//   - at other hours, and after a pin has ended (Overrides);
//   - after a rollback to an earlier release (EarlierReleases);
//   - if the owner followed advice (Advice), and what an autoscaler would make of the new request (Replay);
//   - if the signals counted that the policy only observes.
func (s *stages) addReports(d *draft, in input) {
	d.Provisional = s.provisionalSize(d.estimate)
	d.setOverrideSizes(s, in.policy, in.read)
	d.noteEarlierReleases(s, in.policy, in.enforced)
	if !in.reported.hasRunShortOfMemory() { // Signals that are only observed speak against a smaller heap too.
		d.Advice = s.adviseSmallerHeap(in.policy, in.read, &d.Decision)
	}
	d.Advice = append(d.Advice, d.autoscalerAdvice(&d.Decision)...)
	d.Replay = d.replayedReplicas(&d.Decision)
	if len(in.observed) > 0 {
		enforcing := *in.policy
		enforcing.Signals = SignalModes{}
		d.noteObserved(in.observed, s.decide(&enforcing, readHistory(&enforcing, in.reported)).Decision)
	}
}

// estimate is what Decision.Provisional is computed from. It has no temporary CPU, which is added only for a surge of load.
type estimate struct {
	facts       *facts
	floors      []Floor
	recommended size.Size // the size with all of the floors
}

// prepareEstimate returns the input for Decision.Provisional, or nil if no floor that such an estimate ignores is among the reasons.
func (d *draft) prepareEstimate(floors []Floor) *estimate {
	if !slices.ContainsFunc(floors, func(f Floor) bool { return f.isProvisional() && hasCode(d.Reasons, f.Cause.Code) }) {
		return nil
	}
	return &estimate{d.facts, floors, d.Recommended}
}

// provisionalSize returns the size that would be recommended without the provisional floors, or zero if that is the recommended size.
func (s *stages) provisionalSize(e *estimate) size.Size {
	if e == nil {
		return size.Size{}
	}
	others := slices.DeleteFunc(slices.Clone(e.floors), func(f Floor) bool { return f.isProvisional() })
	if estimated := s.recommend(e.facts, others).Recommended; estimated != e.recommended {
		return estimated
	}
	return size.Size{}
}

// isProvisional reports whether Decision.Provisional ignores the floor. It does if the floor only waits for more knowledge or for a
// restart, and enough is known for an estimate.
func (f *Floor) isProvisional() bool {
	if f.lack != lacksNothing {
		return f.lack == lacksSlots
	}
	return slices.Contains([]string{reason.NewService, reason.SettingUnknown, reason.NeedsRestart}, f.Cause.Code)
}
