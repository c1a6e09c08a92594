package overrideapi

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/model/evaluation"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server/internal/override"
	"github.com/tidemark-project/tidemark/server/internal/queue"
	"github.com/tidemark-project/tidemark/server/internal/scope"
	"github.com/tidemark-project/tidemark/server/internal/summary"
)

// People can override the recommendations for a time: a hold stops all changes of some services, and a pin gives a service a chosen size. A
// service is one container of a workload, with all its replicas. Overrides begin and end at given times, and other servers may write them
// too. This file notices that, and updates the recommendations that have already been published.

// evaluationTimeout is how long an API call that has stored overrides waits for the new recommendations. The overrides are in force even if
// the wait times out.
const evaluationTimeout = 3 * time.Second

// Refresh reads the ClickHouse table of overrides if it has changed. Call Enforce afterwards.
func (s *Service) Refresh(ctx context.Context) error { return s.store.Refresh(ctx) }

// Enforce handles the overrides that have begun or ended since its last call. It withdraws the published changes that they forbid, and
// enqueues their services. It needs no ClickHouse. Call it every second.
func (s *Service) Enforce() {
	s.mu.Lock()
	defer s.mu.Unlock()
	set, now := s.store.Set(), time.Now()
	var services []*summary.Summary
	// A set is incomplete while the table cannot be read. Any service may then have an unknown hold, so all scale-downs are blocked. When
	// that begins or ends, all services are affected.
	if set.IsIncomplete() != s.enforced.IsIncomplete() {
		services = s.worker.State.Summaries()
	} else if changed := override.Changes(s.enforced, s.enforcedAt, set, now); len(changed) > 0 {
		services = s.covered(override.NewSet(changed), nil) // nil stands for all tenants.
	}
	s.enforced, s.enforcedAt = set, now
	s.worker.EnforceOverrides(names(services))
	for _, one := range services {
		// A Manual evaluation is as urgent as one for an OOM kill, so thousands of them would delay the answer to the next kill. If there
		// is more than a batch, only the services with an alert, such as a crash loop, stay urgent.
		trigger := queue.Manual
		if len(services) > evaluation.MaxBatchSize && one.Alert == nil {
			trigger = queue.Periodic
		}
		s.worker.Enqueue(trigger, one.Service)
	}
}

// covered returns the services to which an override of the set applies, sorted by name. It leaves out those that do not belong to the
// tenants, which are usually namespaces.
func (s *Service) covered(set *override.Set, tenants *scope.Scope) []*summary.Summary {
	services := slices.DeleteFunc(s.worker.State.Summaries(), func(one *summary.Summary) bool {
		main, _ := one.Main() // A hold of a pod's main container also covers its sidecars.
		// A DaemonSet may have a service for each node pool, such as "shop/logs@batch". An override of "shop/logs" covers that too.
		coversWhole := one.IsPool && len(set.Of(model.WithoutPool(one.Service), model.WithoutPool(main))) > 0
		if !tenants.Contains(one.Service) {
			return true
		}
		isCovered := len(set.Of(one.Service, main)) > 0 || coversWhole
		return !isCovered
	})
	slices.SortFunc(services, func(a, b *summary.Summary) int { return cmp.Compare(a.Service, b.Service) })
	return services
}

// awaitEvaluations waits until the services that an API response lists, one in each effect, have been evaluated again. A client that reads
// their recommendations right after the call then sees the result of its override.
func (s *Service) awaitEvaluations(ctx context.Context, effects []*tidemarkv1.OverrideEffect) {
	ctx, cancel := context.WithTimeout(ctx, evaluationTimeout)
	defer cancel()
	var evaluations []*queue.Evaluation
	for _, effect := range effects {
		if evaluation, _, err := s.worker.Queue.Enqueue(effect.GetService(), queue.Manual); err == nil {
			evaluations = append(evaluations, evaluation)
		}
	}
	for _, evaluation := range evaluations {
		select {
		case <-evaluation.Done():
		case <-ctx.Done():
		}
	}
}
