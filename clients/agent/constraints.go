package agent

import (
	"errors"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// constraintReporter repeats to the server why a change was cut short, for as long as the cool-down lasts. That is the time after a change
// in which the server asks for no further one.
//
// Suppose that a service should go from 1 to 4 GiB, and a ResourceQuota allows only 2. The raise to 2 GiB starts the cool-down, so the next
// recommendations have nothing to apply. The server shows a constraint only for the revision that it was reported for, and people would
// read that the other 2 GiB merely have to wait. The constraint is therefore reported again for each revision during the cool-down.
type constraintReporter struct {
	reports  *reports
	agent    string
	isActing func() bool // false while this process only stands by for another

	mu       sync.Mutex
	services map[string]*constraintState // those that have to change, or are in a cool-down
}

// constraintState is what a constraintReporter knows about one service.
type constraintState struct {
	refusal *tidemarkv1.ReportScalingRequest // nil unless a constraint has cut the last change short
	held    *tidemarkv1.Recommendation       // the newest recommendation, if it is in a cool-down and has no report
}

// observe is called with the newest recommendation of a service, which is nil if the service is gone. It does nothing on a nil receiver.
func (c *constraintReporter) observe(service string, r *tidemarkv1.Recommendation) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	isCoolingDown := model.HasReason(r, reason.CoolDown)
	if !isCoolingDown && !model.HasChange(r) {
		delete(c.services, service)
		return
	}
	state := c.services[service]
	if state == nil {
		state = &constraintState{}
		c.services[service] = state
		// The cool-down may have begun before this agent started. The refusal is then known only from the server's last report.
		if last := r.GetScalingReport(); last.GetConstraint() != "" && !model.HasChange(r) {
			state.refusal = &tidemarkv1.ReportScalingRequest{Outcome: last.GetOutcome(), Message: last.GetMessage(), Constraint: last.GetConstraint()}
		}
	}
	state.held = nil
	if !model.HasChange(r) && r.GetScalingReport().GetRevision() != r.GetRevision() {
		state.held = r
	}
	c.reportLocked(state)
}

// record is called with the result of an attempt, after the attempt's own report has been queued. The cool-down may have begun during the
// attempt, so record may have to report the constraint at once. It does nothing on a nil receiver.
func (c *constraintReporter) record(service string, err error) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	state := c.services[service]
	details, ok := errors.AsType[*Error](err)
	switch {
	case state == nil:
		return
	case err == nil:
		state.refusal = nil
	// A part of the change is under way, and Remainder is the refusal of the rest.
	case ok && details.Remainder != nil:
		state.refusal, _ = explain(details.Remainder)
	case ok && details.Constraint != "":
		state.refusal, _ = explain(err)
	}
	c.reportLocked(state)
}

// reportLocked reports the refusal for a recommendation in its cool-down. c.mu must be held.
func (c *constraintReporter) reportLocked(state *constraintState) {
	if state.refusal != nil && state.held != nil && c.isActing() {
		report := proto.CloneOf(state.refusal)
		report.Service, report.Revision, report.Agent = state.held.GetService(), state.held.GetRevision(), c.agent
		c.reports.add(report)
	}
}
