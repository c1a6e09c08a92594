// Package external fetches advice from an outside recommender.
package external

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tidemark-project/tidemark/internal/clickhouse"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/sources/internal/poll"
)

// External asks an outside recommender about each service and saves its advice to ClickHouse, where the rule `external` reads it.
// Services whose advice has changed are evaluated at once.
type External struct {
	Server tidemarkv1.RecommendationServiceClient
	Tables interface {
		SaveAdvice(ctx context.Context, advice []clickhouse.Advice) error
	}
	// Ask asks about one service; AskJSON and AskTiDB make such functions.
	Ask      func(ctx context.Context, service string) (recommender.Advice, error)
	Services *tidemarkv1.Filter // whom to ask about
	Interval time.Duration
	Logger   *slog.Logger

	advised map[string]size.Size
}

// Run works until the context ends.
func (e *External) Run(ctx context.Context) {
	e.advised = map[string]size.Size{}
	poll.Repeat(ctx, e.Interval, e.Logger, e.askAll)
}

// askAll asks about every service once. Slow or invalid answers do not delay other services.
func (e *External) askAll(ctx context.Context) error {
	var services []string
	err := poll.List(ctx, e.Server, e.Services, func(r *tidemarkv1.Recommendation) { services = append(services, r.GetService()) })
	if err != nil {
		return err
	}
	answers := make(chan clickhouse.Advice)
	work, ctx := errgroup.WithContext(ctx)
	work.Go(func() error { return e.saveAll(ctx, answers) })

	var questions errgroup.Group
	questions.SetLimit(32)
	for _, service := range services {
		questions.Go(func() error {
			advice, err := e.Ask(ctx, service)
			if err != nil {
				return fmt.Errorf("%s: %w", service, err)
			}
			select {
			case answers <- clickhouse.Advice{Service: service, Advice: advice}:
			case <-ctx.Done():
			}
			return nil
		})
	}
	if err := questions.Wait(); err != nil && ctx.Err() == nil {
		e.Logger.WarnContext(ctx, "no advice for some services", "first", err)
	}
	close(answers)
	return work.Wait()
}

// saveAll saves answers once a second until the channel is closed.
func (e *External) saveAll(ctx context.Context, answers <-chan clickhouse.Advice) error {
	second := time.NewTicker(time.Second)
	defer second.Stop()
	var batch []clickhouse.Advice
	for {
		select {
		case advice, ok := <-answers:
			if !ok {
				return e.save(ctx, batch)
			}
			batch = append(batch, advice)
		case <-second.C:
			if err := e.save(ctx, batch); err != nil {
				return err
			}
			batch = nil
		}
	}
}

func (e *External) save(ctx context.Context, batch []clickhouse.Advice) error {
	if len(batch) == 0 {
		return nil
	}
	saving, cancel := context.WithTimeout(ctx, poll.CallTimeout)
	defer cancel()
	if err := e.Tables.SaveAdvice(saving, batch); err != nil {
		return err
	}
	var changed []*tidemarkv1.EnqueueRequest
	for _, advice := range batch {
		if advice.Size != e.advised[advice.Service] {
			changed = append(changed, &tidemarkv1.EnqueueRequest{
				Service: advice.Service, Trigger: tidemarkv1.Trigger_TRIGGER_SIGNAL,
			})
		}
	}
	if _, err := poll.Enqueue(ctx, e.Server, e.Logger, changed); err != nil {
		return err
	}
	for _, advice := range batch {
		e.advised[advice.Service] = advice.Size
	}
	return nil
}
