package agent

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/tidemark-project/tidemark/internal/text/phrase"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// This file has the interfaces between an Agent and the code that really resizes services. Only Actuator is required. An actuator may also
// implement the others, and the agent detects that by type assertions.

// Actuator changes services.
type Actuator interface {
	// Apply resizes a service to the target of a recommendation, which is the size that the service should have now, or takes one step
	// towards it. It returns the resulting size, or nil if the service has reached the target. After an error, Apply is called again, as
	// described at Error, until there is a newer recommendation. There are no concurrent calls for the same service.
	Apply(ctx context.Context, r *tidemarkv1.Recommendation) (*tidemarkv1.Size, error)
}

// Controller is an Actuator that also looks after services between changes.
//
// The server may learn a service's new size from its metrics before the change has taken effect. The agent still calls ApplyWithLimits
// until the change has an outcome, unless a newer recommendation has another target.
type Controller interface {
	Actuator
	// ApplyWithLimits is called instead of Apply. It also returns the resulting limits, or nil if it does not know them.
	ApplyWithLimits(ctx context.Context, r *tidemarkv1.Recommendation) (*tidemarkv1.Size, *tidemarkv1.Limits, error)
	// Run does the work between changes until ctx ends, whether or not the server can be reached. paused returns why the agent is paused at
	// the moment, or NotPaused.
	Run(ctx context.Context, paused func() Pause) error
	// Observe is called with every recommendation before it is applied, and with nil when a service is gone. It must not block.
	// If it returns false, the agent ignores the service.
	Observe(service string, r *tidemarkv1.Recommendation) bool
}

// Replica is a Controller that may run in several processes, of which only one acts. The others observe every recommendation, so that they
// can take over, but their agents apply and report nothing.
type Replica interface {
	Controller
	// IsActing reports whether this is the one that acts at the moment. It must not block.
	IsActing() bool
	// Synced is called when all current recommendations have been observed. The agent does not set its readiness (Config.Monitor) then, as
	// it does for other actuators: a Replica has to do that itself.
	Synced()
}

// Restarter is an Actuator that can lower the memory of a service which must be restarted for that. If a recommendation has NeedsRestart,
// it replaces the service's replicas, and never lowers their memory in place. The server sends other actuators no such scale-downs.
type Restarter interface {
	Actuator
	// HeedsNeedsRestart only marks the type.
	HeedsNeedsRestart()
}

// Error is an error of an Actuator that says when to try again. After any other error the attempt is repeated with exponential
// backoff of up to a minute.
type Error struct {
	Err error
	// Outcome is refused (it will not be applied), deferred (it has to wait), or failed, which is the default.
	Outcome tidemarkv1.ScalingOutcome
	// RetryAfter is the delay before the next attempt. If it is 0, a refused recommendation is not tried again, and any other is
	// tried with the usual backoff.
	RetryAfter time.Duration
	// Delegated says that another agent applies the change. The outcome is then logged, but not reported. The server would take a reported
	// refusal for the answer of that other agent, and withdraw the change.
	Delegated bool
	// NotStarted says that a deferred scale-down has taken nothing away yet. The server limits how many services are scaled down within an
	// hour (the "brake"), and may then let another service go first.
	NotStarted bool
	// Constraint names what has kept a refused change from all or part of its target, such as "ResourceQuota team".
	Constraint string
	// Remainder is set on a deferred change of which a constraint allows only a part, as when a ResourceQuota allows 2 GiB of the 4 GiB
	// that are recommended. It is the refusal, with a Constraint, that the actuator will return for the rest. But the raise to 2 GiB may
	// start a cool-down, in which the server asks for no change and the actuator is not called. The agent then reports this refusal itself.
	Remainder *Error
}

func (e *Error) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// explain converts the error of an attempt, which may be nil, into a report for the server, and returns when to repeat the attempt.
func explain(err error) (report *tidemarkv1.ReportScalingRequest, retryAfter time.Duration) {
	if err == nil {
		return &tidemarkv1.ReportScalingRequest{Outcome: tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED}, 0
	}
	const maxMessage, maxConstraint = 1000, 300 // the API allows 1,024 and 320 characters
	message := phrase.Shorten(err.Error(), maxMessage)
	report = &tidemarkv1.ReportScalingRequest{Outcome: tidemarkv1.ScalingOutcome_SCALING_OUTCOME_FAILED, Message: message}
	details, ok := errors.AsType[*Error](err)
	if !ok {
		return report, 0
	}
	report.Outcome = cmp.Or(details.Outcome, report.GetOutcome())
	report.Constraint = phrase.Shorten(details.Constraint, maxConstraint)
	report.NotStarted = details.NotStarted
	return report, details.RetryAfter
}
