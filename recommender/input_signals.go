package recommender

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// A signal is an event that shows a shortage, such as an OOM kill. A policy can say that a kind of signal is only to be observed. People
// can then see what Tidemark would do about such signals before they allow it to act. Decide then leaves those signals out of the history,
// and adds a reason such as "the policy only observes OOM kills; otherwise the target would be ...".

// SignalModes holds the mode of each kind of signal. A service is sized as if it had no signals of a kind that is ModeObserveOnly. With any
// other mode they count.
//
// Kill covers OOM kills and evictions. Refusal covers requests that the service rejected for lack of memory. NearLimit covers memory usage
// that is about to reach the limit. Pressure covers thrashing, which is reading the same data from disk again and again. A service whose
// signals of CPU are only observed gets no temporary CPU for a surge of load.
type SignalModes struct{ Kill, Refusal, NearLimit, Pressure, CPU Mode }

// split returns the history without the signals that are only observed, and the names of the kinds that it has left out.
func (m SignalModes) split(h *History) (enforced *History, observed []string) {
	if !slices.Contains([]Mode{m.Kill, m.Refusal, m.NearLimit, m.Pressure, m.CPU}, ModeObserveOnly) {
		return h, nil
	}
	// The history keeps the signals in three lists: Signals (kills and refusals), NearLimit, and Incidents (all other kinds).
	rest := *h
	for _, kind := range []struct {
		name string
		mode Mode
		drop func() bool
	}{
		{"OOM kills", m.Kill, func() bool { return drop(&rest.Signals, func(s Signal) bool { return s.Kill }) }},
		{"evictions", m.Kill, func() bool { return drop(&rest.Incidents, func(t Incident) bool { return t.Kind == IncidentEviction }) }},
		{"rejected requests", m.Refusal, func() bool { return drop(&rest.Signals, func(s Signal) bool { return !s.Kill }) }},
		{"usage near the limit", m.NearLimit, func() bool { return drop(&rest.NearLimit, func(Signal) bool { return true }) }},
		{"thrashing", m.Pressure, func() bool {
			return drop(&rest.Incidents, func(t Incident) bool { return t.Kind == IncidentThrashing || t.Kind == IncidentDirectReads })
		}},
		{"shortages of CPU", m.CPU, func() bool { return drop(&rest.Incidents, func(t Incident) bool { return t.Kind.IsCPU() }) }},
	} {
		if kind.mode == ModeObserveOnly && kind.drop() {
			observed = append(observed, kind.name)
		}
	}
	return &rest, observed
}

// drop replaces a list by a copy without the items that match, and reports whether there were any.
func drop[T any](list *[]T, matches func(T) bool) bool {
	before := len(*list)
	*list = slices.DeleteFunc(slices.Clone(*list), matches)
	return len(*list) < before
}

// noteObserved adds a reason that says what the observed kinds of signals would change. ifEnforced is the decision in which they count. The
// target is the size to apply now, and the recommendation is the size that the service should have once nothing holds it back.
func (d *Decision) noteObserved(kinds []string, ifEnforced Decision) {
	var effect string
	switch {
	case ifEnforced.Target != d.Target || ifEnforced.TargetLimits != d.TargetLimits:
		effect = "the target would be " + describeSize(ifEnforced.Target, ifEnforced.TargetLimits)
	case ifEnforced.Recommended != d.Recommended:
		effect = "the recommendation would be " + describeSize(ifEnforced.Recommended, ifEnforced.RecommendedLimits)
	default:
		return
	}
	message := fmt.Sprintf("the policy only observes %s; otherwise %s", strings.Join(kinds, " and "), effect)
	d.Reasons = append(d.Reasons, Reason{reason.SignalObserved, message})
}

func describeSize(s size.Size, limits size.Limits) string {
	text := s.String()
	if limits.CPUMillis > s.CPUMillis {
		text += ", with a CPU limit of " + size.FormatCPU(limits.CPUMillis)
	}
	if limits.MemoryBytes > s.MemoryBytes {
		text += ", with a memory limit of " + size.FormatMemory(limits.MemoryBytes)
	}
	return text
}
