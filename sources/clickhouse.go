package sources

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/sources/internal/poll"
)

// signalLookback is the age of the oldest signals that each poll reads. Older signals that were missed in a long outage are not lost: the
// server evaluates every service when it starts, and regularly after that.
const signalLookback = 5 * time.Minute

// ClickHouse requests an evaluation of each service that has a recent signal in ClickHouse. A service is one container of a
// workload, and an evaluation computes its recommended size. A signal is an event that should not wait for the next routine evaluation,
// such as an OOM kill. This source keeps no state: it always sends all recent signals, and the server ignores those that it has seen.
type ClickHouse struct {
	Server tidemarkv1.RecommendationServiceClient
	// Tables is usually a storage.DB. To implement it otherwise, use the name that package storage exports for model.Arrival.
	Tables interface {
		Signals(ctx context.Context, lookback time.Duration) ([]model.Arrival, error)
	}
	Interval time.Duration // default: two seconds
	// ObserveOnly logs what the server would recommend instead of requesting evaluations. That does not disable the signals: the next
	// routine evaluation still acts on them, unless the service's policy says signals: observe-only.
	ObserveOnly bool
	Logger      *slog.Logger
	Monitor     *monitor.Monitor // optional

	observed map[string]time.Time // the newest signal of each service that was logged
}

// Run works until the context ends.
func (c *ClickHouse) Run(ctx context.Context) {
	poll.Repeat(ctx, cmp.Or(c.Interval, 2*time.Second), c.Logger, poll.Monitored(c.Monitor, "signals", c.poll))
}

func (c *ClickHouse) poll(ctx context.Context) error {
	reading, cancel := context.WithTimeout(ctx, poll.CallTimeout)
	defer cancel()
	signals, err := c.Tables.Signals(reading, signalLookback)
	if err != nil {
		return err
	}
	if c.ObserveOnly {
		return c.observe(ctx, signals)
	}
	requests := make([]*tidemarkv1.EnqueueRequest, len(signals))
	for i, signal := range signals {
		requests[i] = &tidemarkv1.EnqueueRequest{
			Service: signal.Service, Trigger: tidemarkv1.Trigger_TRIGGER_SIGNAL, SignalTime: timestamppb.New(signal.Time), Surge: signal.Surge,
		}
	}
	queued, err := poll.Enqueue(ctx, c.Server, c.Logger, requests)
	if len(queued) > 0 {
		c.Logger.InfoContext(ctx, "signals", "services", len(queued), "first", queued[0])
	}
	return err
}

// observe logs the effect that each new signal would have.
func (c *ClickHouse) observe(ctx context.Context, signals []model.Arrival) error {
	observed := make(map[string]time.Time, len(signals))
	previews, ctx := errgroup.WithContext(ctx)
	previews.SetLimit(16)
	for _, signal := range signals {
		if signal.Time.After(observed[signal.Service]) {
			observed[signal.Service] = signal.Time
		}
		if signal.Time.After(c.observed[signal.Service]) {
			previews.Go(func() error { return c.preview(ctx, signal.Service) })
		}
	}
	if err := previews.Wait(); err != nil {
		return err
	}
	c.observed = observed
	return nil
}

// preview asks the server what it would recommend for a service, without storing that, and logs the answer. It fails only if the server is
// unavailable.
func (c *ClickHouse) preview(ctx context.Context, service string) error {
	ctx, cancel := context.WithTimeout(ctx, poll.CallTimeout)
	defer cancel()
	response, err := c.Server.Evaluate(ctx, &tidemarkv1.EvaluateRequest{
		Service: service, Trigger: tidemarkv1.Trigger_TRIGGER_SIGNAL, Preview: true,
	})
	if status.Code(err) == codes.Unavailable {
		return fmt.Errorf("evaluate %s: %w", service, err)
	}
	if err != nil {
		c.Logger.WarnContext(ctx, "cannot preview the effect of a signal", "service", service, "error", err)
		return nil
	}
	r := response.GetRecommendation()
	var reasons []string
	level, message := slog.LevelInfo, "a signal would have this effect"
	for _, why := range r.GetReasons() {
		reasons = append(reasons, why.GetMessage())
	}
	// The target is an urgent raise: a lasting one, as after an OOM kill (a rescue), or temporary CPU (a surge). The next routine
	// evaluation will make that raise anyway, which somebody who only meant to observe has to know.
	if model.IsRescue(r) || model.IsSurge(r) {
		level, message = slog.LevelWarn, "a signal will have this effect at the next sweep: to prevent that, write signals: observe-only in the policy"
	}
	c.Logger.Log(ctx, level, message, "service", service,
		"current", model.SizeFromAPI(r.GetCurrent()).String(), "target", model.SizeFromAPI(r.GetTarget()).String(), "reasons", reasons)
	return nil
}
