package prometheus

import (
	"context"
	"fmt"
	"time"

	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/source/ingest"
	"github.com/tidemark-project/tidemark/internal/source/poll"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
)

// store is where the source writes: ClickHouse or a server.
type store interface {
	rows
	// check returns an error if the store cannot take the writes of this source.
	check(ctx context.Context) error
	// saveUrgentSizes is SaveSizes for sizes that a signal waits for.
	saveUrgentSizes(ctx context.Context, services []model.Service) error
	// usageSlots returns the starts of the slots in which any of the services has usage, at least from the given time on.
	usageSlots(ctx context.Context, services []string, since time.Time) (map[int64]bool, error)
}

// rows is what a store does just as ClickHouse does it.
type rows interface {
	Services(ctx context.Context, since time.Time) ([]model.Service, error)
	Components(ctx context.Context) ([]*tidemarkv1.Component, error)
	SaveSamples(ctx context.Context, samples []model.Sample) error
	SaveUsage(ctx context.Context, usage map[string][]recommender.Slot) error
	SaveSizes(ctx context.Context, services []model.Service) error
	SaveSettings(ctx context.Context, settings []model.Setting) error
}

// Tables is a *clickhouse.DB. This package names only its methods, so that it links no driver.
type Tables interface {
	rows
	CheckVersion(ctx context.Context) error
	Histories(ctx context.Context, services []string, now time.Time) (map[string]*model.History, error)
}

// directStore writes to ClickHouse.
type directStore struct{ Tables }

func (s directStore) check(ctx context.Context) error { return s.CheckVersion(ctx) }

func (s directStore) saveUrgentSizes(ctx context.Context, services []model.Service) error {
	return s.SaveSizes(ctx, services)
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

// ingestStore writes to a server.
type ingestStore struct {
	server  Server
	client  ingest.Client
	monitor *monitor.Monitor
}

func (s *ingestStore) check(ctx context.Context) error { return s.client.Check(ctx) }

func (s *ingestStore) Components(ctx context.Context) ([]*tidemarkv1.Component, error) {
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
	var services []model.Service
	err := s.client.ListSizes(ctx, since, func(page []*tidemarkv1.Allocation) {
		for _, allocation := range page {
			services = append(services, model.ServiceFromAPI(allocation))
		}
	})
	return services, err
}

func (s *ingestStore) SaveSizes(ctx context.Context, services []model.Service) error {
	rejections, err := s.client.WriteSizes(ctx, allocationsOf(services))
	return s.finishWrite("sizes", len(services), rejections, err)
}

func (s *ingestStore) saveUrgentSizes(ctx context.Context, services []model.Service) error {
	rejections, err := s.client.WriteUrgentSizes(ctx, allocationsOf(services))
	return s.finishWrite("sizes", len(services), rejections, err)
}

func allocationsOf(services []model.Service) []*tidemarkv1.Allocation {
	allocations := make([]*tidemarkv1.Allocation, len(services))
	for i, service := range services {
		allocations[i] = model.ServiceToAPI(service)
	}
	return allocations
}

func (s *ingestStore) SaveSamples(ctx context.Context, samples []model.Sample) error {
	rejections, err := s.client.WriteSamples(ctx, samples)
	return s.finishWrite("samples", len(samples), rejections, err)
}

func (s *ingestStore) SaveUsage(ctx context.Context, usage map[string][]recommender.Slot) error {
	rejections, err := s.client.WriteUsage(ctx, usage)
	return s.finishWrite("samples", len(usage), rejections, err)
}

func (s *ingestStore) SaveSettings(ctx context.Context, settings []model.Setting) error {
	rejections, err := s.client.WriteSettings(ctx, settings)
	return s.finishWrite("settings", len(settings), rejections, err)
}

// finishWrite turns rejections into a warning, which stays until a later write of some items has none.
func (s *ingestStore) finishWrite(what string, items int, rejections ingest.Rejections, err error) error {
	if err == nil && items > 0 {
		s.monitor.SetWarning("rejected "+what, rejections.Warning(what))
	}
	return err
}
