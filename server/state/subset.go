package state

// Subset returns a read-only snapshot of some services, for counts and alerts.
func (s *State) Subset(contains func(service string) bool) *State {
	s.mu.Lock()
	defer s.mu.Unlock()
	subset := New(nil)
	for service, r := range s.records {
		if contains(service) {
			copied := *r
			subset.records[service] = &copied
		}
	}
	return subset
}
