package worker

import (
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/tidemark-project/tidemark/internal/clickhouse"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/server/state"
)

// HoldUntilLabel is the label that freezes a service until a day, such as "2026-12-24".
const HoldUntilLabel = "tidemark.dev/hold-until"

// hold keeps a service at its size if the policy file or a label says so, or if it is unclear which workload it is.
func hold(h *clickhouse.History, policies *policy.Set, decision *recommender.Decision) {
	if h.Conflict != "" {
		decision.Recommended, decision.Target, decision.TargetLimits = decision.Current, decision.Current, decision.CurrentLimits
		decision.State = recommender.StateHeld
		decision.Reasons = []recommender.Reason{{Code: state.ReasonNameCollision, Message: h.Conflict +
			"; tell them apart by {{.Kind}} or {{.Cluster}} in the source's --service-name, and give each cluster a --cluster-name"}}
		return
	}
	reason, isHeld := holdReason(h, policies)
	switch {
	case isHeld && decision.Target != decision.Current:
		decision.Hold(reason)
	case isHeld && h.Workload != nil: // the Kubernetes agent also repairs resizes while the target is the current size
		decision.Reasons = append(decision.Reasons, reason)
	}
}

func holdReason(h *clickhouse.History, policies *policy.Set) (reason recommender.Reason, isHeld bool) {
	if policies.Hold {
		return recommender.Reason{Code: "HOLD", Message: "the policy file holds all changes back"}, true
	}
	day, ok := h.Labels[HoldUntilLabel]
	if !ok {
		return recommender.Reason{}, false
	}
	until, err := time.Parse(time.DateOnly, day)
	if err != nil {
		return recommender.Reason{Code: "HOLD_UNTIL", Message: fmt.Sprintf(
			"its label %s is %q, which is no day: write one such as 2026-12-24", HoldUntilLabel, day)}, true
	}
	return recommender.Reason{Code: "HOLD_UNTIL", Message: "its label holds changes back until " + day}, h.Now.Before(until)
}

// brake keeps a service at its size if too many have been lowered within the hour, unless it also needs more of something.
func (w *Worker) brake(service string, decision *recommender.Decision) {
	if w.lowersMore(service, decision) && !w.Brake.allow(service, len(w.State.Names())) && !decision.Target.Exceeds(decision.Current) {
		decision.Hold(recommender.Reason{Code: "BRAKE", Message: "many services would be lowered within this hour; this one waits for its turn"})
	}
}

// lowersMore reports whether the decision gives a service less of something than it has, and than its latest target had.
func (w *Worker) lowersMore(service string, decision *recommender.Decision) bool {
	if !decision.Current.Exceeds(decision.Target) {
		return false
	}
	before, err := w.State.Get(service)
	return err != nil || SizeFromAPI(before.GetTarget()).Exceeds(decision.Target)
}

// Brake bounds how many services are lowered within an hour. An exporter that suddenly reads half must not shrink a fleet.
type Brake struct {
	share float64 // of all services; 0 is no bound

	mu      sync.Mutex
	lowered map[string]time.Time // when services were lowered, within the last hour
}

// minLowered is how many services may be lowered within an hour however small the fleet is.
const minLowered = 10

// NewBrake returns a brake that lets a share of the fleet be lowered within an hour; 0 is no bound. Lowered says when services
// were lowered before.
func NewBrake(share float64, lowered map[string]time.Time) *Brake {
	return &Brake{share: share, lowered: lowered}
}

// allow reports whether a service of the fleet may be lowered. Each service counts once within an hour.
func (b *Brake) allow(service string, fleet int) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.share == 0 {
		return true
	}
	now := time.Now()
	maps.DeleteFunc(b.lowered, func(_ string, at time.Time) bool { return now.Sub(at) >= time.Hour })
	if _, ok := b.lowered[service]; ok {
		return true
	}
	if len(b.lowered) >= max(minLowered, int(b.share*float64(fleet))) {
		return false
	}
	b.lowered[service] = now
	return true
}
