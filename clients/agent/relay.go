package agent

import (
	"errors"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// Relay is a Controller that passes targets on to another autoscaler. That autoscaler's objects say which services are the
// relay's, so the answer of Observe can change without a new recommendation.
type Relay interface {
	Controller
	// Connect is called once, before anything else. Recheck has the agent observe and apply a service's recommendation again.
	// It must not be called from Observe.
	Connect(recheck func(service string))
	// Latest returns the recommendation that Observe got last for a service, or nil.
	Latest(service string) *tidemarkv1.Recommendation
	// Synced is called when Observe has got all current recommendations, at first and after each interruption.
	Synced()
}

// Recheck has a Controller observe a service again, because its answer may have changed. The function returns the recommendation that
// Observe got last, or nil; no newer one arrives in between. Recheck must not be called from Observe.
func (a *Agent) Recheck(service string, latest func(service string) *tidemarkv1.Recommendation) {
	a.updating.Lock()
	defer a.updating.Unlock()
	if r := latest(service); r != nil {
		a.updateLocked(service, r)
	}
}

func isDelegated(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Delegated
}
