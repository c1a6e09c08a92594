package worker

import (
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// This file finds out what the agent of a service can do. A service is one container of a workload, and its agent resizes the pods.
//
// A memory request may follow the recent usage only if the agent can resize the pods in place. Otherwise it has to cover the peak of the
// whole window of 8 days. The server cannot always know beforehand that a resize restarts a container, or that the cluster cannot resize at
// all. The agent finds that out at the first such change, and reports a refusal.
//
// The next report replaces that one, so the time of the refusal is passed on: AddAgentFacts puts it into the history, toAPI stores it in
// the new recommendation, and the next evaluation reads it from there.

// inPlaceRetry is how long after such a refusal the request covers the whole window. Then a resize in place is tried again, as the pods may
// have changed.
const inPlaceRetry = 30 * 24 * time.Hour

// AddAgentFacts records in a history whether the service's agent can size new pods alone, and whether it can resize running pods in place.
// Call model.AddFacts first, because that sets h.Pods.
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

// inPlaceRefusal returns when an agent has found that it cannot change the service's memory in place, or zero if that is too long ago. A
// refusal that a wrong clock has dated in the future does not count either. The agent will refuse again if the cause remains.
func (w *Worker) inPlaceRefusal(service string, now time.Time) time.Time {
	// A fresh refusal shows as the reason Constrained, and an earlier one as NotInPlace. Checking for these first is cheap, and avoids
	// decoding the stored recommendation in nearly all evaluations.
	if !w.State.HasReason(service, reason.Constrained) && !w.State.HasReason(service, reason.NotInPlace) {
		return time.Time{}
	}
	latest, _ := w.State.Get(service) // nil if it has just gone
	// Use the time that earlier evaluations have passed on, unless the agent's current report is itself a refusal.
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
