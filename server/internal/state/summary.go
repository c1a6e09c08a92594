package state

import (
	"cmp"
	"slices"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/server/internal/summary"
)

// This file answers questions about all services together, such as counts and alerts. A service is one container of a workload. The state
// keeps a small summary beside the encoded recommendation of each service, so nothing here has to decode a recommendation.

// Summaries returns a snapshot of all known services, in no order. It holds the lock only to copy a pointer for each, so
// whatever looks at the whole fleet begins here and delays no evaluation.
func (s *State) Summaries() []*summary.Summary {
	// Allocate outside the lock, because a large allocation may have to do work for the garbage collector first.
	snapshot := make([]*summary.Summary, 0, s.Len())
	s.mu.Lock()
	defer s.mu.Unlock()
	return append(snapshot, s.summaries...)
}

// addSummary gives a record that was unknown or deleted a place in s.summaries. s.mu must be held.
func (s *State) addSummary(r *record) {
	r.index = len(s.summaries)
	s.summaries = append(s.summaries, r.summary)
	s.names = nil // The sorted names are rebuilt when they are next needed.
}

// removeSummary removes the summary of a record from s.summaries, by moving the last one into its position. It also drops the record's
// claim to its Kubernetes workload. s.mu must be held.
func (s *State) removeSummary(r *record) {
	last := len(s.summaries) - 1
	s.summaries[r.index] = s.summaries[last]
	s.records[s.summaries[last].Service].index = r.index
	s.summaries = slices.Delete(s.summaries, last, last+1)
	s.setClaim(r, nil)
	s.names = nil
}

// ForgetRescues clears the time of the latest scale-up (Summary.Rescued) of some services. The server raises an alarm if too many services
// are scaled up within an hour, as after false reports of OOM kills. Once a person has discarded those reports, the scale-ups must no
// longer count.
func (s *State) ForgetRescues(services []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, service := range services {
		if r := s.records[service]; r != nil && !r.deleted {
			next := *r.summary // Summaries are shared with readers, so change a copy.
			next.Rescued = 0
			r.summary, s.summaries[r.index] = &next, &next
		}
	}
}

// RolledBack returns when releases ran that have been rolled back, by service. It knows only the services that this server has evaluated.
func (s *State) RolledBack() map[string][]recommender.RolledBackPeriod {
	periods := map[string][]recommender.RolledBackPeriod{}
	for _, one := range s.Summaries() {
		if len(one.RolledBack) > 0 {
			periods[one.Service] = one.RolledBack
		}
	}
	return periods
}

// Subset returns a read-only snapshot of some services. It has only their summaries, so use it only for counts and alerts.
func (s *State) Subset(contains func(service string) bool) *State {
	subset := New(nil)
	subset.summaries = slices.DeleteFunc(s.Summaries(), func(one *summary.Summary) bool { return !contains(one.Service) })
	return subset
}

// Len counts the known services.
func (s *State) Len() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.summaries)
}

// Held counts the services whose recommended change is held back, by the code of the reason.
func (s *State) Held() map[string]int32 {
	held := map[string]int32{}
	for _, one := range s.Summaries() {
		if code := one.HeldBy(); code != "" {
			held[code]++
		}
	}
	return held
}

// FailedChanges counts the services that an agent has tried and failed to resize. It also returns the first of them by name, and its error.
func (s *State) FailedChanges() (count int, service, failure string) {
	for _, one := range s.Summaries() {
		if one.Failure == "" {
			continue
		}
		count++
		if count == 1 || one.Service < service {
			service, failure = one.Service, one.Failure
		}
	}
	return count, service, failure
}

// HeldBy returns the services that a reason holds back, the one with the oldest recommendation first.
func (s *State) HeldBy(code string) (services []string) {
	held := slices.DeleteFunc(s.Summaries(), func(one *summary.Summary) bool { return one.HeldBy() != code })
	slices.SortFunc(held, func(a, b *summary.Summary) int { return cmp.Compare(a.Revision, b.Revision) })
	for _, one := range held {
		services = append(services, one.Service)
	}
	return services
}

// HasLabel reports whether any service has a label with the name.
func (s *State) HasLabel(name string) bool {
	return slices.ContainsFunc(s.Summaries(), func(one *summary.Summary) bool {
		_, ok := one.Label(name)
		return ok
	})
}

// Alert is a reason of a service's latest recommendation that needs a person.
type Alert struct {
	Service, Code, Message string
	// HoldCode and HoldMessage are set if the service is short of CPU or memory, and its scale-up is held back. They say by what.
	HoldCode, HoldMessage string
}

// Alerts returns at most one alert for each service, ordered by service.
func (s *State) Alerts() []Alert {
	var alerts []Alert
	for _, one := range s.Summaries() {
		if one.Alert != nil {
			alerts = append(alerts, Alert{
				Service: one.Service, Code: one.Alert.GetCode(), Message: one.Alert.GetMessage(),
				HoldCode: one.Hold.GetCode(), HoldMessage: one.Hold.GetMessage(),
			})
		}
	}
	slices.SortFunc(alerts, func(a, b Alert) int { return cmp.Compare(a.Service, b.Service) })
	return alerts
}
