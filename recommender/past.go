package recommender

// This file has the first stage of Decide, which reads the history of a service once. What sources report is not always true: a sample may
// be in the wrong unit, and an OOM kill may name the usage in place of the limit. Nor does a change of the size say who has made it. All of
// that is settled here, so that rules and floors can take the history as it stands.
//
// A slot is ten minutes of usage. A signal is an event that shows a shortage, such as an OOM kill. Temporary CPU is added for a surge of
// load and taken back afterwards, and the rest of a size is lasting.

// readHistory returns a copy of a history that later stages can believe:
//
//   - Its slots have only plausible samples (past_samples.go).
//   - Each signal has the limit that the replica has really hit (past_signals.go).
//   - Each change has its authors (past_author.go).
//   - The shortages and peaks of releases that were rolled back are left out (past_releases.go).
//
// The order of the calls matters, because each reads what those above it have set. The reported history is not changed.
func readHistory(p *Policy, reported *History) *History {
	h := new(*reported)
	h.traits = p.Traits()
	h.noteMissingSeries()
	h.dropImplausibleSamples()
	h.resolveSignals()
	h.Changes = attributeChanges(p, h) // This needs the signals of all releases, also of those that were rolled back.
	h.forgetAbandonedReleases()
	h.lasting = withoutTemporaryCPU(h.Changes)
	h.findAdoptions()
	h.memoryPeakInWindow = h.MemoryPeak(h.Now.Add(-h.traits.MemoryWindow))
	h.readRelatedServices()
	return h
}

// Believed returns a copy of the history for reports, so that they agree with the decision. It has no impossible samples, and none of the
// shortages and peaks of releases that were rolled back. A peak that is possible but unconfirmed stays, because people should see it.
//
// Believed also returns when those releases ran, for a report that reads older usage than the history has.
func (h *History) Believed() (*History, []RolledBackPeriod) {
	read := new(*h)
	read.dropImpossibleSamples(read.findDoubtfulSamples())
	read.resolveSignals()
	read.dropAbandonedEvidence()
	var periods []RolledBackPeriod
	for _, period := range read.rollbacks.periods {
		periods = append(periods, period.RolledBackPeriod)
	}
	return read, periods
}

// readRelatedServices drops the implausible samples of the pod's other containers, and of the groups of replicas beside the service. An
// autoscaler adds up the usage of all containers, and a rule for groups that of all groups.
func (h *History) readRelatedServices() {
	read := func(reported *History) *History {
		related := new(*reported)
		related.dropImplausibleSamples()
		return related
	}
	containers, groups := h.Containers, h.Groups
	h.Containers, h.Groups = nil, nil
	for _, container := range containers {
		h.Containers = append(h.Containers, read(container))
	}
	if len(groups) > 0 {
		h.Groups = make(map[string]*History, len(groups))
	}
	for name, group := range groups {
		h.Groups[name] = read(group)
	}
}
