package agent

import (
	"errors"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// Mediator is a Controller whose services share room, so that the time for one's change can depend on what happens to others.
type Mediator interface {
	Controller
	// Attach is called once, before anything else.
	Attach(*Agent)
}

// Hurry has the next attempt for a service made now, as when there is more room for it. A scale-down that has not begun then takes a
// spare token of the rescues, because it makes room for one. It does nothing for a service that needs no change, and does not block.
func (a *Agent) Hurry(name string) {
	a.mu.Lock()
	s := a.services[name]
	if s == nil || s.recommendation == nil {
		a.mu.Unlock()
		return
	}
	s.isHurried = true
	isWaiting := s.queue == a.changes.first || s.queue == a.changes.retries
	if isWaiting && model.ScalesDown(s.recommendation) {
		s.queue = a.rescues.retries
	}
	queue, isBusy := s.queue, s.busy
	a.mu.Unlock()
	if !isBusy {
		queue.Add(name)
	}
}

// ReportMove tells the server that a replica was removed from a node without room, and why. It does not block.
func (a *Agent) ReportMove(r *tidemarkv1.Recommendation, replica, why string) {
	report, _ := explain(&Error{Err: errors.New(why), Outcome: tidemarkv1.ScalingOutcome_SCALING_OUTCOME_DEFERRED})
	report.Service, report.Revision, report.Agent, report.MovedReplica = r.GetService(), r.GetRevision(), a.Name, replica
	a.reports.add(report)
}

// ReportState tells the server how a service is doing that needs no change. The error is like that of an Actuator, and nil once the
// service has its size again. It does not block.
func (a *Agent) ReportState(r *tidemarkv1.Recommendation, err error) {
	report, _ := explain(err)
	report.Service, report.Revision, report.Agent = r.GetService(), r.GetRevision(), a.Name
	a.reports.add(report)
}

// isHurried reports whether Hurry was called during the last attempt for a service.
func (a *Agent) isHurried(name string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	s := a.services[name]
	return s != nil && s.isHurried
}
