package worker

import (
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// A memory request may follow the recent usage only if an agent can resize the pods in place. Otherwise it has to cover the peak of the
// whole window of 8 days. A source may not see that a resize restarts a container, or that the cluster cannot resize at all. The agent
// finds that out at the first such change, and refuses it. Each recommendation then copies the time of that refusal from the one before.

// inPlaceRetry is how long after such a refusal the request covers the whole window. Then a resize in place is tried again, as the pods may
// have changed.
const inPlaceRetry = 30 * 24 * time.Hour

// AddAgentFacts adds to a history what the service's agent can do. model.AddFacts has to come first.
func (w *Worker) AddAgentFacts(service string, h *model.History) {
	if w.Agents == nil || !h.Pods.Known {
		return
	}
	r := &tidemarkv1.Recommendation{Service: service, Workload: h.Workload, Labels: h.Labels}
	h.CanAwaitRelease = w.Agents.SizesNewPods(r)
	_, isOptedOut := labelname.FindOptOut(h.Labels)
	h.InPlaceRefused = w.inPlaceRefusal(service, h.Now)
	h.HasInPlaceAgent = !isOptedOut && h.InPlaceRefused.IsZero() && w.Agents.ResizesInPlace(r)
}

// inPlaceRefusal returns when an agent has found that it cannot change the service's memory in place, or zero if that is too long ago.
// A refusal that is dated in the future does not count either. The agent repeats it if it still holds.
func (w *Worker) inPlaceRefusal(service string, now time.Time) time.Time {
	if !w.State.HasReason(service, reason.Constrained) && !w.State.HasReason(service, reason.NotInPlace) {
		return time.Time{} // This spares a sweep from decoding each recommendation.
	}
	latest, _ := w.State.Get(service) // nil if it has just gone
	refused := latest.GetInPlaceRefuseTime()
	if model.Constraint(latest) == model.NotInPlace {
		refused = latest.GetScalingReport().GetReportTime()
	}
	if now.Sub(refused.AsTime()) > inPlaceRetry || model.IsAhead(refused.AsTime()) {
		return time.Time{}
	}
	return refused.AsTime()
}

// noteInPlaceRefusal says why the memory request does not follow the usage, if an agent has refused that.
func noteInPlaceRefusal(h *model.History, d *recommender.Decision) {
	if !h.InPlaceRefused.IsZero() {
		addReason(d, recommender.Reason{Code: reason.NotInPlace, Message: "its agent could not change its memory in place on " +
			recommender.Date(h.InPlaceRefused) + ", so for 30 days the request covers the whole window"})
	}
}
