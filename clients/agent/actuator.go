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
	// Apply resizes a service to the target of a recommendation, or takes one step towards it. It returns the resulting size, or
	// nil if that is the target. After an error it is called again, as described at Error, until there is a newer recommendation.
	// There are no concurrent calls for the same service.
	Apply(ctx context.Context, r *tidemarkv1.Recommendation) (*tidemarkv1.Size, error)
}

// Controller is an Actuator that also looks after services between changes.
//
// A source may report the new size before a change has taken effect. The agent still calls ApplyWithLimits until the change
// has an outcome, unless a newer recommendation has another target.
type Controller interface {
	Actuator
	// ApplyWithLimits is called instead of Apply. It also returns the resulting limits, or nil if it does not know them.
	ApplyWithLimits(ctx context.Context, r *tidemarkv1.Recommendation) (*tidemarkv1.Size, *tidemarkv1.Limits, error)
	// Run works until ctx ends, whether or not the server can be reached.
	Run(ctx context.Context, paused func() Pause) error
	// Observe is called with every recommendation before it is applied, and with nil when a service is gone. It must not block.
	// If it returns false, the agent ignores the service.
	Observe(service string, r *tidemarkv1.Recommendation) bool
}

// Replica is a Controller that may run several times, with one acting. The others observe every recommendation, so that they can take
// over, but their agents apply and report nothing.
type Replica interface {
	Controller
	// IsActing reports whether this is the one that acts at the moment. It must not block.
	IsActing() bool
	// Synced is called when all recommendations have been observed. The agent leaves it to a Replica to make the Monitor ready.
	Synced()
}

// Restarter is an Actuator that replaces replicas for a recommendation with NeedsRestart, and never lowers their memory in place.
// Other actuators do not get such scale-downs.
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
	// Delegated says that another agent applies the change. The outcome is only logged, as the server would take a refusal for
	// that agent's, and withdraw the change.
	Delegated bool
	// NotStarted says that a deferred scale-down has taken nothing away yet. The server limits how many services are scaled down within an
	// hour (the "brake"), and may then let another service go first.
	NotStarted bool
	// Constraint names what has kept a refused change from all or part of its target, such as "ResourceQuota team".
	Constraint string
	// Remainder is set on a deferred change of which a constraint allows only a part. It is the refusal, with a Constraint, that the
	// actuator will return for the unapplied part. The applied part may start a cool-down before then, so that the actuator is not called
	// again. The agent then reports this refusal itself.
	Remainder *Error
}

func (e *Error) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// explain returns the outcome of an attempt with its message, and when to repeat the attempt.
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
