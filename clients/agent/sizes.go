package agent

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"k8s.io/client-go/util/workqueue"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// sizeInterval is how often the size of each service is compared with what the server knows.
const sizeInterval = 5 * time.Minute

// Sizer is an Actuator that can tell how big services are. The agent then tells the server when a service has another size
// than the server knows, because somebody else has changed it.
type Sizer interface {
	// Size returns the actual size of a service, or nil if that is unknown.
	Size(ctx context.Context, service string) (*tidemarkv1.Size, error)
}

// sizes periodically compares the actual size of each service with the size that the server knows, and reports differences.
type sizes struct {
	sizer   Sizer // nil if the actuator cannot tell sizes
	agent   string
	reports *reports
	applied *appliedTargets
	logger  *slog.Logger
	queue   workqueue.TypedDelayingInterface[string]

	mu    sync.Mutex
	known map[string]knownSize // by service
}

type knownSize struct {
	revision int64
	size     *tidemarkv1.Size
}

func newSizes(sizer Sizer, agent string, reports *reports, applied *appliedTargets, logger *slog.Logger) *sizes {
	return &sizes{
		sizer: sizer, agent: agent, reports: reports, applied: applied, logger: logger, known: make(map[string]knownSize),
		queue: workqueue.NewTypedDelayingQueue[string](),
	}
}

// watch begins to compare the actual size of a service with the size in its recommendation. A nil recommendation ends the comparisons,
// because the service is gone or about to change.
func (s *sizes) watch(service string, r *tidemarkv1.Recommendation) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r == nil || s.sizer == nil {
		delete(s.known, service)
		return
	}
	size := r.GetCurrent()
	// The agent watches only services that it need not change. A target that differs from the current size has therefore been applied
	// already, and the server has not evaluated the service since.
	if model.Differs(size, r.GetTarget()) {
		size = r.GetTarget()
	}
	s.known[service] = knownSize{r.GetRevision(), size}
	s.queue.Add(service)
}

// run compares one service after the other until ctx ends.
func (s *sizes) run(ctx context.Context) error {
	for {
		service, _ := s.queue.Get()
		if ctx.Err() != nil {
			return ctx.Err()
		}
		s.mu.Lock()
		known, ok := s.known[service]
		s.mu.Unlock()
		if ok {
			s.compare(ctx, service, known)
			s.queue.AddAfter(service, sizeInterval)
		}
		s.queue.Done(service)
	}
}

// compare reports the size of a service to the server if it is not the known one.
func (s *sizes) compare(ctx context.Context, service string, known knownSize) {
	actual, err := s.sizer.Size(ctx, service)
	if err != nil {
		s.logger.DebugContext(ctx, "cannot read the size of a service", "service", service, "error", err)
		return
	}
	if actual == nil || !model.Differs(known.size, actual) {
		return
	}
	s.logger.InfoContext(ctx, "a service was resized outside Tidemark", "service", service,
		"known", describe(known.size), "has", describe(actual))
	// The agent skips a target that it remembers as applied. After somebody else's resize, the same target must be applied again.
	s.applied.forget(service)
	s.reports.add(&tidemarkv1.ReportScalingRequest{
		Service: service, Revision: known.revision, Size: actual, Agent: s.agent,
		Outcome: tidemarkv1.ScalingOutcome_SCALING_OUTCOME_DEFERRED, Message: "its size differs from the recorded one, so it is evaluated again",
	})
}
