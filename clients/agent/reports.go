package agent

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"k8s.io/client-go/util/workqueue"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

const (
	reportTimeout = 10 * time.Second
	// reportSenders is how many reports are sent at once. A busy server delays concurrent reports, to store them with a single insert.
	reportSenders = 16
	// progressDelay delays the report of a deferred change, which is often just one step of many. If the next step follows at once, its
	// report replaces the waiting one.
	progressDelay = 2 * time.Second
)

// reports tells the server what became of recommendations, and retries while the server is unreachable. Only the newest report of each
// service is kept until the server has accepted it. A report that a replica was moved off its node is kept separately, as the history
// should show every move.
type reports struct {
	client tidemarkv1.RecommendationServiceClient
	logger *slog.Logger
	queue  workqueue.TypedRateLimitingInterface[string]

	mu      sync.Mutex
	waiting map[string]*tidemarkv1.ReportScalingRequest // by service, and for a move also by replica
}

func newReports(client tidemarkv1.RecommendationServiceClient, logger *slog.Logger) *reports {
	return &reports{
		client: client, logger: logger, waiting: make(map[string]*tidemarkv1.ReportScalingRequest),
		queue: workqueue.NewTypedRateLimitingQueue(
			workqueue.NewTypedItemExponentialFailureRateLimiter[string](minRetry, maxRetry)),
	}
}

func (r *reports) add(report *tidemarkv1.ReportScalingRequest) {
	key, isMove := report.GetService(), report.GetMovedReplica() != ""
	if isMove {
		key += " " + report.GetMovedReplica()
	}
	r.mu.Lock()
	r.waiting[key] = report
	r.mu.Unlock()
	if report.GetOutcome() == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_DEFERRED && !isMove {
		r.queue.AddAfter(key, progressDelay)
		return
	}
	r.queue.Add(key)
}

// run sends reports until the queue is shut down and everything has been tried once more, or ctx ends.
func (r *reports) run(ctx context.Context) {
	var senders sync.WaitGroup
	for range reportSenders {
		senders.Go(func() { r.sendQueued(ctx) })
	}
	senders.Wait()
	// The queue drops its delayed entries when it is shut down, so try those reports once more.
	for key := range r.waiting {
		r.send(ctx, key)
	}
}

func (r *reports) sendQueued(ctx context.Context) {
	for {
		key, stopped := r.queue.Get()
		if stopped {
			return
		}
		r.send(ctx, key)
		r.queue.Done(key)
	}
}

// send sends the report that waits under a key. If the server cannot take it now, it is tried again later.
func (r *reports) send(ctx context.Context, key string) {
	r.mu.Lock()
	report := r.waiting[key]
	r.mu.Unlock()
	if report == nil {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	_, err := r.client.ReportScaling(ctx, report)
	switch status.Code(err) {
	case codes.OK:
	// Sending the same report again would not help, so it is dropped.
	case codes.InvalidArgument, codes.NotFound, codes.FailedPrecondition, codes.PermissionDenied:
		r.logger.WarnContext(ctx, "the server refused a report", "service", report.GetService(), "revision", report.GetRevision(), "error", err)
	// This includes Unimplemented, which gRPC returns when a proxy in front of the server answers 404.
	default:
		r.queue.AddRateLimited(key)
		return
	}
	r.queue.Forget(key)
	r.mu.Lock()
	defer r.mu.Unlock()
	// A newer report may have replaced this one while it was being sent.
	if r.waiting[key] == report {
		delete(r.waiting, key)
	}
}
