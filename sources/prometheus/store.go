package prometheus

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/sources/internal/poll"
)

// store is where the source writes: ClickHouse or a server.
type store interface {
	rows
	// check returns an error if the store is too old for this source.
	check(ctx context.Context) error
	components(ctx context.Context) ([]*tidemarkv1.Component, error)
	// usageSlots returns the starts of the slots in which any of the services has usage, at least from the given time on.
	usageSlots(ctx context.Context, services []string, since time.Time) (map[int64]bool, error)
}

type rows interface {
	Services(ctx context.Context, since time.Time) ([]model.Service, error)
	SaveSamples(ctx context.Context, samples []model.Sample) error
	SaveUsage(ctx context.Context, usage map[string][]recommender.Slot) error
	SaveSizes(ctx context.Context, services []model.Service) error
}

type tables interface {
	rows
	Histories(ctx context.Context, services []string, now time.Time) (map[string]*model.History, error)
}

// database has the optional methods of tables.
type database interface {
	CheckVersion(ctx context.Context) error
	Components(ctx context.Context) ([]*tidemarkv1.Component, error)
}

// directStore writes to ClickHouse.
type directStore struct{ tables }

func (s directStore) check(ctx context.Context) error {
	if db, ok := s.tables.(database); ok {
		return db.CheckVersion(ctx)
	}
	return nil
}

func (s directStore) components(ctx context.Context) ([]*tidemarkv1.Component, error) {
	if db, ok := s.tables.(database); ok {
		return db.Components(ctx)
	}
	return nil, nil
}

func (s directStore) usageSlots(ctx context.Context, services []string, since time.Time) (map[int64]bool, error) {
	histories, err := s.Histories(ctx, services, earlier(since.Add(recommender.Window), time.Now()))
	slots := map[int64]bool{}
	for _, history := range histories {
		for _, slot := range history.Usage {
			slots[slot.Start] = true
		}
	}
	return slots, err
}

// Server is a client of Tidemark's server, such as a *tidemark.Client. Its token needs the role source.
type Server interface {
	tidemarkv1.IngestServiceClient
	tidemarkv1.QueueServiceClient
	tidemarkv1.RecommendationServiceClient
}

const samplesPerCall, sizesPerCall = 5000, 500

// ingestStore writes to a server.
type ingestStore struct {
	server  Server
	monitor *monitor.Monitor
	logger  *slog.Logger
}

func (s *ingestStore) check(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, poll.CallTimeout)
	defer cancel()
	if _, err := s.server.WriteSizes(ctx, &tidemarkv1.WriteSizesRequest{}); err != nil {
		return fmt.Errorf("write to the server: %w", err)
	}
	return nil
}

func (s *ingestStore) components(ctx context.Context) ([]*tidemarkv1.Component, error) {
	status, err := s.server.GetStatus(ctx, &tidemarkv1.GetStatusRequest{})
	if err != nil {
		return nil, fmt.Errorf("list sources: %w", err)
	}
	return status.GetComponents(), nil
}

// usageSlots assumes that there are no gaps before the newest usage.
func (s *ingestStore) usageSlots(ctx context.Context, services []string, since time.Time) (map[int64]bool, error) {
	var end time.Time
	err := poll.List(ctx, s.server, &tidemarkv1.Filter{Services: services}, func(r *tidemarkv1.Recommendation) {
		if r.GetDataTime() != nil {
			end = later(end, r.GetDataTime().AsTime())
		}
	})
	slots := map[int64]bool{}
	if !end.IsZero() {
		for start := earlier(since, end.Add(-time.Second).Truncate(recommender.SlotLength)); start.Before(end); start = start.Add(recommender.SlotLength) {
			slots[start.Unix()] = true
		}
	}
	return slots, err
}

func (s *ingestStore) Services(ctx context.Context, since time.Time) ([]model.Service, error) {
	request := &tidemarkv1.ListSizesRequest{}
	if !since.IsZero() {
		request.SinceTime = timestamppb.New(since)
	}
	var services []model.Service
	for {
		page, err := s.server.ListSizes(ctx, request)
		if err != nil {
			return nil, fmt.Errorf("list sizes: %w", err)
		}
		for _, allocation := range page.GetAllocations() {
			services = append(services, model.ServiceFromAPI(allocation))
		}
		request.PageToken = page.GetNextPageToken()
		if request.PageToken == "" {
			return services, nil
		}
	}
}

func (s *ingestStore) SaveSizes(ctx context.Context, services []model.Service) error {
	allocations := make([]*tidemarkv1.Allocation, len(services))
	for i, service := range services {
		allocations[i] = model.ServiceToAPI(service)
	}
	return write(ctx, s, "sizes", allocations, sizesPerCall, func(ctx context.Context, batch []*tidemarkv1.Allocation) (response, error) {
		return s.server.WriteSizes(ctx, &tidemarkv1.WriteSizesRequest{Allocations: batch})
	})
}

func (s *ingestStore) SaveSamples(ctx context.Context, samples []model.Sample) error {
	messages := make([]*tidemarkv1.Sample, len(samples))
	for i, sample := range samples {
		messages[i] = &tidemarkv1.Sample{
			Service: sample.Service, Replica: sample.Replica, Metric: sample.Metric, SampleTime: timestamppb.New(sample.Time), Value: sample.Value,
		}
	}
	return write(ctx, s, "samples", messages, samplesPerCall, func(ctx context.Context, batch []*tidemarkv1.Sample) (response, error) {
		return s.server.WriteSamples(ctx, &tidemarkv1.WriteSamplesRequest{Samples: batch})
	})
}

func (s *ingestStore) SaveUsage(ctx context.Context, usage map[string][]recommender.Slot) error {
	var messages []*tidemarkv1.UsageSlot
	for service, slots := range usage {
		for _, slot := range slots {
			message := &tidemarkv1.UsageSlot{
				Service: service, StartTime: timestamppb.New(time.Unix(slot.Start, 0)),
				CpuMillis: int32(slot.CPUMillis), CpuTotalMillis: slot.CPUTotalMillis, CpuReplicas: slot.CPUReplicas,
				MemoryBytes: slot.MemoryBytes, MemoryReplicas: slot.MemoryReplicas, CpuPeakMillis: int32(slot.CPUPeakMillis),
			}
			if slot.ThrottlingKnown {
				message.CpuThrottledSeconds = &slot.ThrottledSeconds
			}
			messages = append(messages, message)
		}
	}
	return write(ctx, s, "samples", messages, samplesPerCall, func(ctx context.Context, batch []*tidemarkv1.UsageSlot) (response, error) {
		return s.server.WriteUsage(ctx, &tidemarkv1.WriteUsageRequest{Slots: batch})
	})
}

type response interface {
	GetRejections() []*tidemarkv1.Rejection
}

type item interface {
	proto.Message
	GetService() string
}

// write sends items in batches. Rejected items become a warning, as they would be rejected again.
func write[Item item](
	ctx context.Context, s *ingestStore, what string, items []Item, perCall int, call func(context.Context, []Item) (response, error),
) error {
	if len(items) == 0 {
		return nil
	}
	var rejected error
	for batch := range poll.Batches(items, perCall) {
		calling, cancel := context.WithTimeout(ctx, poll.CallTimeout)
		answer, err := call(calling, batch)
		cancel()
		if err != nil {
			return fmt.Errorf("write %s: %w", what, err)
		}
		for _, rejection := range answer.GetRejections() {
			rejected = fmt.Errorf("the server rejects %s of %q: %s", what, batch[rejection.GetIndex()].GetService(), rejection.GetMessage())
			s.logger.DebugContext(ctx, "rejected", "error", rejected)
		}
	}
	s.monitor.SetWarning("rejected "+what, rejected)
	return nil
}
