package agent

import (
	"errors"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// Mediator is a Controller (an actuator that keeps running between changes) that also takes the initiative, as the one for Kubernetes does
// when it sees an OOM kill. It uses the Agent's methods in this file to ask for an earlier attempt, and to send reports to the server.
type Mediator interface {
	Controller
	// Attach is called once, before anything else.
	Attach(*Agent)
}

// Hurry makes the next attempt for a service due at once. A rescue (an urgent raise) then also skips the rate limit, because the Controller
// has seen the OOM kill itself. Hurry does nothing for a service that needs no change. It must not be called from Controller.Observe, which
// runs while a.updating is held.
func (a *Agent) Hurry(name string) {
	// The Controller observes a recommendation before the agent has stored it. This lock waits until the agent has done so.
	a.updating.Lock()
	defer a.updating.Unlock()
	a.mu.Lock()
	s := a.services[name]
	if s == nil || s.recommendation == nil {
		a.mu.Unlock()
		return
	}
	s.isHurried = true
	if model.IsRescue(s.recommendation) {
		s.queue = a.rescues.steps // the queue of rescues that has no rate limit
	}
	queue, isBusy := s.queue, s.busy
	a.mu.Unlock()
	// If an attempt is under way, it queues the service itself when it ends.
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

// ReportState tells the server the state of a service for which no change is pending, for example that a replica is missing or cannot get
// the service's size. err is read like the error of an Actuator, and is nil once all replicas have the size again. It does not block.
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
