package kubernetes

import (
	"context"
	"fmt"
	"time"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// This file has what the Controller tells people between two changes.

// reportOutage keeps a service from reading as applied while it lacks a pod or one is down, and ends that when the reason is empty.
func (k *Controller) reportOutage(s *step, why string) {
	host, r := k.sharer.host.Load(), s.Recommendation
	if host == nil || r == nil || model.HasChange(r) {
		return // The steps of a change have their own reports.
	}
	const over = int64(-1)
	reported, isKnown := k.outages.Load(r.GetService())
	switch {
	case why != "" && reported != r.GetRevision():
		k.outages.Store(r.GetService(), r.GetRevision())
		host.ReportState(r, &agent.Error{Err: fmt.Errorf("%s: %s", s.Workload, why), Outcome: refused})
	case why != "", reported == over:
	case pods.NewSet(s.Workload, s.Container, s.Pods).LacksPod(), s.HasKilledPod() && len(s.Cgroups) > 0: // An agent that has just started cannot tell yet for how long.
	case isKnown, model.LacksReplicas(r): // The second was reported before this agent started.
		k.outages.Store(r.GetService(), over)
		host.ReportState(r, nil)
	}
}

// warnTeam tells a team of settings that no source can read. If its workload has opted out, it tells it when new pods lose a rescue by
// that. The step that follows gives them the template, and has no recommendation that would tell of the kill.
func (k *Controller) warnTeam(ctx context.Context, w *pods.Workload) {
	items, _ := k.recommendations.ByIndex(byWorkload, keyOf(w).path()) // It fails only for an unknown index.
	for _, item := range items {
		r := item.(*tidemarkv1.Recommendation)
		if !model.MayHaveKind(r.GetWorkload(), w.Kind) || model.IsPool(r.GetLabels()) {
			continue
		}
		event, container, warning := planner.TemplateTooSmall, r.GetWorkload().GetContainer(), ""
		if w.OptedOut() {
			warning = planner.DescribeKilledTemplate(note.Read(note.InPool(w, kube.Split{}, "", time.Now()), container, time.Now()), r)
		} else if kube.MayLackSettings(r) { // Otherwise a new setting is only on its way.
			event, warning = planner.SettingIgnored, w.Resource().DescribeUnread(w.Resource().Team().Unread(r.GetLabels()))
		}
		if warning == "" {
			k.warned.Delete(r.GetService())
		} else if last, _ := k.warned.Swap(r.GetService(), event); last != event {
			k.actuator.createEvent(ctx, w, event, "container "+container+": "+warning)
		}
	}
}
