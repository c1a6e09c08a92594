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

// Holds and pins begin and end at given times, and other servers may write them too. This file notices that, and brings the published
// recommendations into line with them.

// evaluationTimeout is how long a call waits for the new recommendations. Its overrides are in force either way.
const evaluationTimeout = 3 * time.Second

// Refresh reads the table if it has changed. Call Enforce afterwards.
func (s *Service) Refresh(ctx context.Context) error { return s.store.Refresh(ctx) }

// Enforce handles the overrides that have begun or ended since its last call. It withdraws the published changes that they forbid, and
// enqueues their services. It needs no ClickHouse. Call it every second.
func (s *Service) Enforce() {
	s.mu.Lock()
	defer s.mu.Unlock()
	set, now := s.store.Set(), time.Now()
	var services []*summary.Summary
	if set.IsIncomplete() != s.enforced.IsIncomplete() {
		services = s.worker.State.Summaries()
	} else if changed := override.Changes(s.enforced, s.enforcedAt, set, now); len(changed) > 0 {
		services = s.covered(override.NewSet(changed), nil)
	}
	s.enforced, s.enforcedAt = set, now
	s.worker.EnforceOverrides(names(services))
	for _, one := range services {
		trigger := queue.Manual
		if len(services) > evaluation.MaxBatchSize && one.Alert == nil { // A whole fleet must not queue ahead of the next OOM kill.
			trigger = queue.Periodic
		}
		s.worker.Enqueue(trigger, one.Service)
	}
}

// covered returns the services of some tenants to which one of the overrides applies, sorted by name.
func (s *Service) covered(set *override.Set, tenants *scope.Scope) []*summary.Summary {
	services := slices.DeleteFunc(s.worker.State.Summaries(), func(one *summary.Summary) bool {
		main, _ := one.Main()
		coversWhole := one.IsPool && len(set.Of(model.WithoutPool(one.Service), model.WithoutPool(main))) > 0
		return !tenants.Contains(one.Service) || (len(set.Of(one.Service, main)) == 0 && !coversWhole)
	})
	slices.SortFunc(services, func(a, b *summary.Summary) int { return cmp.Compare(a.Service, b.Service) })
	return services
}

// awaitEvaluations waits until the services of some effects have their new recommendations, so that the caller can read those.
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
