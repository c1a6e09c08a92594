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

// This file reports problems that the Controller finds while it is not applying a change: to Tidemark's server that a service (one
// container of a workload) lacks a pod, and to a team that its settings do not work as it may expect.

// reportOutage tells the server that a service lacks a pod or has one that is down, so that its recommendation is not shown as applied. If
// why is empty, it tells the server that an earlier outage is over.
func (k *Controller) reportOutage(s *step, why string) {
	// host is the agent that runs this Controller and talks to the server. It is nil if the Controller runs without one.
	host, r := k.sharer.host.Load(), s.Recommendation
	if host == nil || r == nil || model.HasChange(r) {
		return // While a change is being applied, its outcome tells the server of any outage.
	}
	// k.outages has, for each service, the revision of the recommendation for which an outage was last reported.
	const over = int64(-1) // in place of a revision: the end of the outage has been reported
	reported, isKnown := k.outages.Load(r.GetService())
	switch {
	case why != "" && reported != r.GetRevision():
		k.outages.Store(r.GetService(), r.GetRevision())
		host.ReportState(r, &agent.Error{Err: fmt.Errorf("%s: %s", s.Workload, why), Outcome: refused})
	case why != "", reported == over: // The server knows already.
	case pods.NewSet(s.Workload, s.Container, s.Pods).LacksPod(), s.HasKilledPod() && len(s.Cgroups) > 0:
		// A pod is missing, or is OOM-killed while a cgroup may still have an old limit, so the outage may not be over. why can be
		// empty all the same: an agent that has just started cannot tell yet whether this state has lasted long enough to report.
	case isKnown, model.LacksReplicas(r): // LacksReplicas shows an outage that was reported before this agent started.
		k.outages.Store(r.GetService(), over)
		host.ReportState(r, nil)
	}
}

// warnTeam creates a warning Event on a workload in two situations, once for each. The first is that the workload's team has put Tidemark's
// settings on an operator's custom resource, which the source (the part of Tidemark that collects metrics and settings for the server) does
// not read.
//
// The second is that the workload has opted out after the agent raised it for an OOM kill, so that new pods get the template's size that
// was too small. The code that undoes the agent's changes after an opt-out cannot warn of that, because it runs without the recommendation,
// which records the kill.
func (k *Controller) warnTeam(ctx context.Context, w *pods.Workload) {
	items, _ := k.recommendations.ByIndex(byWorkload, keyOf(w).path()) // It fails only for an unknown index.
	for _, item := range items {
		r := item.(*tidemarkv1.Recommendation)
		// Skip the recommendations for a workload of the same name but another kind, and those for a single node pool of a DaemonSet.
		if !model.MayHaveKind(r.GetWorkload(), w.Kind) || model.IsPool(r.GetLabels()) {
			continue
		}
		event, container, warning := planner.TemplateTooSmall, r.GetWorkload().GetContainer(), ""
		if w.OptedOut() {
			// The note is the agent's annotation with the size for new pods. InPool without a split merges the notes of all node pools.
			warning = planner.DescribeKilledTemplate(note.Read(note.InPool(w, kube.Split{}, "", time.Now()), container, time.Now()), r)
		} else if kube.MayLackSettings(r) { // Otherwise the source reads all settings, and will soon report a new one.
			event, warning = planner.SettingIgnored, w.Resource().DescribeUnread(w.Resource().Team().Unread(r.GetLabels()))
		}
		if warning == "" {
			k.warned.Delete(r.GetService())
		} else if last, _ := k.warned.Swap(r.GetService(), event); last != event {
			k.actuator.createEvent(ctx, w, event, "container "+container+": "+warning)
		}
	}
}
