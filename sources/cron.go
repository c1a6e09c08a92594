package sources

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/sources/internal/poll"
)

// Cron asks the server to evaluate every service once per period. A service is one container of a workload, and an evaluation computes its
// recommended size. The requests are spread evenly over the period. They are in alphabetical order, because ClickHouse reads services with
// neighbouring names several times faster when it reads them together.
type Cron struct {
	Server  tidemarkv1.RecommendationServiceClient
	Period  time.Duration // default: ten minutes
	Logger  *slog.Logger
	Monitor *monitor.Monitor // optional

	listed   time.Time      // when the services were last listed
	services []poll.Service // sorted by name
}

// Run works until the context ends.
func (c *Cron) Run(ctx context.Context) {
	c.Period = cmp.Or(c.Period, 10*time.Minute)
	poll.Repeat(ctx, time.Second, c.Logger, poll.Monitored(c.Monitor, "cron", c.sweep))
}

// sweep requests an evaluation of each service that has had none since it was last due. The server knows when services were
// evaluated, so a source that restarts neither skips nor repeats any. An evaluation that is dated in the future is ignored,
// because a clock was ahead then.
func (c *Cron) sweep(ctx context.Context) error {
	now := time.Now()
	if now.Sub(c.listed) >= c.Period {
		if err := c.listServices(ctx, now); err != nil {
			return err
		}
	}
	var due []*poll.Service
	var requests []*tidemarkv1.EnqueueRequest
	for i := range c.services {
		service := &c.services[i]
		// Each service is due at its own offset into every period, which follows from its position in the list.
		offset := time.Duration(float64(c.Period) * float64(i) / float64(len(c.services)))
		lastDue := now.Add(-offset).Truncate(c.Period).Add(offset)
		if service.Evaluated.Before(lastDue) || model.IsAhead(service.Evaluated) {
			due = append(due, service)
			requests = append(requests, &tidemarkv1.EnqueueRequest{Service: service.Name, Trigger: tidemarkv1.Trigger_TRIGGER_PERIODIC})
		}
	}
	queued, err := poll.Enqueue(ctx, c.Server, c.Logger, requests)
	if err != nil {
		return err
	}
	for _, service := range due {
		service.Evaluated = now
	}
	if len(queued) > 0 {
		c.Logger.DebugContext(ctx, "enqueued", "services", len(queued))
	}
	return nil
}

func (c *Cron) listServices(ctx context.Context, now time.Time) error {
	var services []poll.Service
	err := poll.List(ctx, c.Server, nil, func(r *tidemarkv1.Recommendation) {
		service := poll.Service{Name: r.GetService(), Evaluated: now}
		if r.GetEvaluateTime() != nil { // Otherwise the service is new, and the server is about to evaluate it.
			service.Evaluated = r.GetEvaluateTime().AsTime()
		}
		services = append(services, service)
	})
	if err != nil {
		return err
	}
	c.listed, c.services = now, services
	return nil
}
