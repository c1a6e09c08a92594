// Package poll has the retry loop and the calls to Tidemark's server that all sources share. A source is a program that collects data, or
// asks the server for evaluations. An evaluation computes the recommended size of a service, which is one container of a workload.
package poll

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/cenkalti/backoff/v7"
	"google.golang.org/grpc/codes"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/wait/ctxtime"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

const (
	// CallTimeout bounds each call, so that a server that hangs is treated like one that is down.
	CallTimeout = 30 * time.Second
	// maxBatch is the maximum number of requests in one call.
	maxBatch = 10_000
)

// Repeat calls work at every interval until the context ends. Work that fails is tried again after a
// growing pause of up to 5 seconds. An error is not logged again while it stays the same.
func Repeat(ctx context.Context, interval time.Duration, logger *slog.Logger, work func(context.Context) error) {
	pauses := backoff.NewExponentialBackOff()
	pauses.MaxInterval = 5 * time.Second
	lastError := ""
	for {
		begin := time.Now()
		err := work(ctx)
		pause := interval - time.Since(begin)
		switch {
		case ctx.Err() != nil && err != nil:
			return
		case err != nil:
			pause = pauses.NextBackOff()
			if err.Error() != lastError {
				logger.WarnContext(ctx, "interrupted, trying again", "error", err)
			}
			lastError = err.Error()
		case lastError != "":
			logger.InfoContext(ctx, "working again")
			pauses.Reset()
			lastError = ""
		}
		ctxtime.Sleep(ctx, pause)
		if ctx.Err() != nil {
			return
		}
	}
}

// Retry repeats work until it succeeds or the context ends.
func Retry(ctx context.Context, logger *slog.Logger, work func(context.Context) error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	Repeat(ctx, 0, logger, func(ctx context.Context) error {
		err := work(ctx)
		if err == nil {
			cancel()
		}
		return err
	})
}

// Enqueue requests evaluations, and returns the services that were not in the server's queue already. A request that the server refuses is
// logged and dropped, as it would be refused again. The exception is the code Unavailable, which is returned so that the caller retries.
func Enqueue(
	ctx context.Context, server tidemarkv1.RecommendationServiceClient, logger *slog.Logger, requests []*tidemarkv1.EnqueueRequest,
) (queued []string, err error) {
	for batch := range slices.Chunk(requests, maxBatch) {
		calling, cancel := context.WithTimeout(ctx, CallTimeout)
		response, err := server.BatchEnqueue(calling, &tidemarkv1.BatchEnqueueRequest{Requests: batch})
		cancel()
		if err != nil {
			return nil, fmt.Errorf("enqueue services: %w", err)
		}
		for i, result := range response.GetResults() {
			service, refusal := batch[i].GetService(), result.GetError()
			switch {
			case codes.Code(refusal.GetCode()) == codes.Unavailable:
				return nil, fmt.Errorf("enqueue %s: %s", service, refusal.GetMessage())
			case refusal != nil:
				logger.DebugContext(ctx, "refused", "service", service, "reason", refusal.GetMessage())
			case result.GetOutcome() == tidemarkv1.EnqueueOutcome_ENQUEUE_OUTCOME_QUEUED:
				queued = append(queued, service)
			}
		}
	}
	return queued, nil
}

// Service is the name of a service, and the time when it was last evaluated or an evaluation was last requested.
type Service struct {
	Name      string
	Evaluated time.Time
}

// EvaluateTime returns when a service was last evaluated. If that is in the future, a clock was ahead. It then returns the zero time, so
// that the service is due at once instead of waiting for that date.
func EvaluateTime(r *tidemarkv1.Recommendation) time.Time {
	if at := r.GetEvaluateTime().AsTime(); !model.IsAhead(at) {
		return at
	}
	return time.Time{}
}

// List calls visit with the latest recommendation of each service that the filter selects. Callers keep only what they need:
// all recommendations of a large fleet take hundreds of megabytes.
func List(
	ctx context.Context, server tidemarkv1.RecommendationServiceClient, filter *tidemarkv1.Filter, visit func(*tidemarkv1.Recommendation),
) error {
	request := &tidemarkv1.ListRecommendationsRequest{Filter: filter}
	for {
		calling, cancel := context.WithTimeout(ctx, CallTimeout)
		page, err := server.ListRecommendations(calling, request)
		cancel()
		if err != nil {
			return fmt.Errorf("list services: %w", err)
		}
		for _, recommendation := range page.GetRecommendations() {
			visit(recommendation)
		}
		request.PageToken = page.GetNextPageToken()
		if request.PageToken == "" {
			return nil
		}
	}
}
