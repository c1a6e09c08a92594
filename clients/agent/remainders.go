package agent

import (
	"errors"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// remainders keeps a constraint named during a cool-down.
//
// When a constraint allows a part of a change, that part starts the cool-down, and the next recommendation has nothing to apply. The
// server shows a constraint only for the revision that it was reported for, so people would read that the rest merely has to wait.
// The constraint is therefore reported again for each revision of the cool-down.
type remainders struct {
	reports  *reports
	agent    string
	isActing func() bool

	mu       sync.Mutex
	services map[string]*remainder // those that have to change, or are in a cool-down
}

type remainder struct {
	refusal *tidemarkv1.ReportScalingRequest // nil if nothing has cut the last change
	held    *tidemarkv1.Recommendation       // the newest, if it is in a cool-down
}

// observe takes the newest recommendation of a service, which is nil if the service is gone. It does nothing on a nil receiver.
func (all *remainders) observe(service string, r *tidemarkv1.Recommendation) {
	if all == nil {
		return
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	isCoolingDown := model.HasReason(r, reason.CoolDown)
	if !isCoolingDown && !model.HasChange(r) {
		delete(all.services, service)
		return
	}
	rest := all.services[service]
	if rest == nil {
		rest = &remainder{}
		all.services[service] = rest
		if last := r.GetScalingReport(); last.GetConstraint() != "" && !model.HasChange(r) { // from before the agent started
			rest.refusal = &tidemarkv1.ReportScalingRequest{Outcome: last.GetOutcome(), Message: last.GetMessage(), Constraint: last.GetConstraint()}
		}
	}
	rest.held = nil
	if !model.HasChange(r) && r.GetScalingReport().GetRevision() != r.GetRevision() {
		rest.held = r
	}
	all.reportLocked(rest)
}

// record takes the result of an attempt, after its own report. The cool-down may have begun meanwhile. It does nothing on a nil receiver.
func (all *remainders) record(service string, err error) {
	if all == nil {
		return
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	rest := all.services[service]
	details, ok := errors.AsType[*Error](err)
	switch {
	case rest == nil:
		return
	case err == nil:
		rest.refusal = nil
	case ok && details.Remainder != nil:
		rest.refusal, _ = explain(details.Remainder)
	case ok && details.Constraint != "":
		rest.refusal, _ = explain(err)
	}
	all.reportLocked(rest)
}

// reportLocked reports the refusal for a recommendation in its cool-down. all.mu must be held.
func (all *remainders) reportLocked(rest *remainder) {
	if rest.refusal != nil && rest.held != nil && all.isActing() {
		report := proto.CloneOf(rest.refusal)
		report.Service, report.Revision, report.Agent = rest.held.GetService(), rest.held.GetRevision(), all.agent
		all.reports.add(report)
	}
}
