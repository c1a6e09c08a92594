package agent

import (
	"errors"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// Relay is a Controller that does not resize services itself, but passes their recommended sizes on to another autoscaler.
//
// The agent gives each recommendation to the Controller's method Observe, which answers whether the service is one to handle. For a Relay,
// that depends on the other autoscaler's objects in the cluster. So the answer can change without a new recommendation.
type Relay interface {
	Controller
	// Connect is called once, before anything else. The Relay calls recheck to have the agent observe and apply a service's recommendation
	// again. It must not call recheck from Observe.
	Connect(recheck func(service string))
	// Latest returns the recommendation that Observe got last for a service, or nil.
	Latest(service string) *tidemarkv1.Recommendation
	// Synced is called when Observe has got all current recommendations, at first and after each interruption.
	Synced()
}

// Recheck has a Controller observe a service again, because its answer may have changed. latest must return the recommendation that Observe
// received last, or nil. It is called under a.updating, so no newer recommendation can arrive in between. Observe runs under the same lock,
// and so must not call Recheck.
func (a *Agent) Recheck(service string, latest func(service string) *tidemarkv1.Recommendation) {
	a.updating.Lock()
	defer a.updating.Unlock()
	if r := latest(service); r != nil {
		a.updateLocked(service, r)
	}
}

// isDelegated reports whether an actuator's error says that another agent applies the change.
func isDelegated(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Delegated
}
