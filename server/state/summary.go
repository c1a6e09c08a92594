package state

import (
	"bytes"
	"cmp"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// Evaluated counts the services that have a recommendation. Unlike Names, it leaves out those that may turn out to be long gone.
func (s *State) Evaluated() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.evaluated
}

// Held counts services by what holds them back.
func (s *State) Held() map[string]int32 {
	s.mu.Lock()
	defer s.mu.Unlock()
	held := map[string]int32{}
	for _, r := range s.records {
		if r.held != "" && !r.deleted {
			held[r.held]++
		}
	}
	return held
}

// FailedChanges counts the services that agents could not change, and returns the first of them and why.
func (s *State) FailedChanges() (count int, service, failure string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, r := range s.records {
		if r.failure == "" || r.deleted {
			continue
		}
		if count++; count == 1 || name < service {
			service, failure = name, r.failure
		}
	}
	return count, service, failure
}

// HeldBy returns the services that a reason holds back, the one with the oldest recommendation first.
func (s *State) HeldBy(code string) (services []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.log {
		if r := s.records[c.service]; r != nil && r.revision == c.revision && r.held == code && !r.deleted {
			services = append(services, c.service)
		}
	}
	return services
}

// HasLabel reports whether any service has a label with the name.
func (s *State) HasLabel(name string) bool {
	for _, service := range s.Names() {
		s.mu.Lock()
		r := s.records[service]
		s.mu.Unlock()
		if r == nil || !bytes.Contains(r.encoded, []byte(name)) { // much cheaper than decoding
			continue
		}
		recommendation, _ := decode(r.encoded)
		if _, ok := recommendation.GetLabels()[name]; ok {
			return true
		}
	}
	return false
}

func heldBy(r *tidemarkv1.Recommendation) string {
	if r.GetState() != tidemarkv1.RecommendationState_RECOMMENDATION_STATE_HELD || len(r.GetReasons()) == 0 {
		return ""
	}
	return r.GetReasons()[0].GetCode()
}

func failureOf(r *tidemarkv1.Recommendation) string {
	report := r.GetScalingReport()
	if report.GetOutcome() != tidemarkv1.ScalingOutcome_SCALING_OUTCOME_FAILED || report.GetRevision() != r.GetRevision() {
		return ""
	}
	return cmp.Or(report.GetMessage(), "no reason was given")
}
