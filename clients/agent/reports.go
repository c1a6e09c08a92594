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
	// reportSenders is how many reports are under way at once. A busy server lets them wait for each other to share an insert.
	reportSenders = 16
	// progressDelay delays reports of steps, as the next step may follow at once.
	progressDelay = 2 * time.Second
)

// reports tells the server what became of recommendations. The newest report of each service is kept until the server has
// taken it.
type reports struct {
	client tidemarkv1.RecommendationServiceClient
	logger *slog.Logger
	queue  workqueue.TypedRateLimitingInterface[string]

	mu      sync.Mutex
	waiting map[string]*tidemarkv1.ReportScalingRequest // by service
}

func newReports(client tidemarkv1.RecommendationServiceClient, logger *slog.Logger) *reports {
	return &reports{
		client: client, logger: logger, waiting: make(map[string]*tidemarkv1.ReportScalingRequest),
		queue: workqueue.NewTypedRateLimitingQueue(
			workqueue.NewTypedItemExponentialFailureRateLimiter[string](minRetry, maxRetry)),
	}
}

func (r *reports) add(report *tidemarkv1.ReportScalingRequest) {
	r.mu.Lock()
	r.waiting[report.GetService()] = report
	r.mu.Unlock()
	if report.GetOutcome() == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_DEFERRED {
		r.queue.AddAfter(report.GetService(), progressDelay)
		return
	}
	r.queue.Add(report.GetService())
}

// run sends reports until the queue is shut down and everything has been tried once more, or ctx ends.
func (r *reports) run(ctx context.Context) {
	var senders sync.WaitGroup
	for range reportSenders {
		senders.Go(func() { r.sendQueued(ctx) })
	}
	senders.Wait()
	for service := range r.waiting { // those that the server could not take before
		r.send(ctx, service)
	}
}

func (r *reports) sendQueued(ctx context.Context) {
	for {
		service, stopped := r.queue.Get()
		if stopped {
			return
		}
		r.send(ctx, service)
		r.queue.Done(service)
	}
}

// send sends the report of a service. If the server cannot take it now, it is tried again later.
func (r *reports) send(ctx context.Context, service string) {
	r.mu.Lock()
	report := r.waiting[service]
	r.mu.Unlock()
	if report == nil {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	_, err := r.client.ReportScaling(ctx, report)
	switch status.Code(err) {
	case codes.OK:
	case codes.InvalidArgument, codes.NotFound, codes.FailedPrecondition, codes.PermissionDenied:
		r.logger.WarnContext(ctx, "the server refused a report", "service", service, "revision", report.GetRevision(), "error", err)
	default: // also Unimplemented, which is a proxy's 404
		r.queue.AddRateLimited(service)
		return
	}
	r.queue.Forget(service)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.waiting[service] == report {
		delete(r.waiting, service)
	}
}
