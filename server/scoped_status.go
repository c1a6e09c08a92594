package server

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/tidemark-project/tidemark/server/api"
	"github.com/tidemark-project/tidemark/server/internal/scope"
	"github.com/tidemark-project/tidemark/server/queue"
	"github.com/tidemark-project/tidemark/server/state"
)

const detailsHidden = "the details need a token for all tenants"

// scopedStatus returns the status for a token with tenants. It is built from their own services and components, not by filtering
// the full status. Of the server's own problems it shows only the subjects, as their texts may name any service.
func (s *Server) scopedStatus(ctx context.Context, services *state.State, stats queue.Stats) api.Status {
	s.problems.mu.Lock()
	subjects, usage := slices.Sorted(maps.Keys(s.problems.texts)), s.problems.usage
	s.problems.mu.Unlock()
	var texts []string
	for _, subject := range subjects {
		texts = append(texts, fmt.Sprintf("the server has a problem (%s): %s", subject, detailsHidden))
	}
	if s.worker.Outage() != nil {
		texts = append(texts, "evaluations wait for ClickHouse: "+detailsHidden)
	} else if !s.ready.Load() {
		texts = append(texts, "the server is loading its state from ClickHouse")
	}
	if stats.Failed > 0 {
		texts = append(texts, fmt.Sprintf("%d services cannot be evaluated: tidemark queue --state failed says why", stats.Failed))
	}
	if count, service, failure := services.FailedChanges(); count > 0 {
		texts = append(texts, fmt.Sprintf("agents could not change %d services, such as %s: %s", count, service, failure))
	}
	components := s.components.Within(scope.FromContext(ctx))
	reported, warnings := components.Status()
	alerts := services.Alerts()
	return api.Status{
		Problems:   slices.Concat(texts, describeAlerts(alerts, problemTitles), reported),
		Warnings:   slices.Concat(describeAlerts(alerts, warningTitles), warnings),
		Components: components.List(),
		Version:    s.config.Version, Leader: s.leader(), Start: s.start, UsageTime: usage,
	}
}
