package prometheus

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/sources/ingest"
	"github.com/tidemark-project/tidemark/sources/internal/poll"
)

// This file has the two places to which the source can write: the tables in ClickHouse, or Tidemark's server. A service is one container of
// a workload. A model.Service is one row of its sizes: its requests, limits and replicas from some time on.

// store is where the source writes: ClickHouse or a server.
type store interface {
	rows
	// check returns an error if the store cannot take the writes of this source.
	check(ctx context.Context) error
	// saveUrgentSizes is like SaveSizes, for sizes that have to be stored before a signal, such as an OOM kill, can be evaluated.
	saveUrgentSizes(ctx context.Context, services []model.Service) error
	// usageSlots returns the starts of the slots (periods of ten minutes) in which any of the services has usage, at least from the given
	// time on.
	usageSlots(ctx context.Context, services []string, since time.Time) (map[int64]bool, error)
	// sizesBegin returns the time of the oldest size of the services, or the present if they have none. It need not look before since.
	sizesBegin(ctx context.Context, services []string, since time.Time) (time.Time, error)
	// savePast stores past sizes. It ignores each one that is not older than all stored sizes of its service. Each service must be stored
	// already.
	savePast(ctx context.Context, rows []model.Service) error
	// announce has the server compute new recommendations for some services, after their past has been imported. oldest has the oldest size
	// of each service. announce may change the times in that slice.
	announce(ctx context.Context, oldest []model.Service) error
}

// rows has the methods of a store that Tables has too, so that directStore needs no code for them.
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
	SizesSince(ctx context.Context, services []string, begin time.Time) (map[string][]recommender.Change, error)
}

// directStore writes to ClickHouse.
type directStore struct{ Tables }

func (s directStore) check(ctx context.Context) error { return s.CheckVersion(ctx) }

func (s directStore) saveUrgentSizes(ctx context.Context, services []model.Service) error {
	return s.SaveSizes(ctx, services)
}

func (s directStore) usageSlots(ctx context.Context, services []string, since time.Time) (map[int64]bool, error) {
	// Histories returns the usage of one recommender.Window before the given time, so that time is chosen to reach back to since.
	histories, err := s.Histories(ctx, services, earlier(since.Add(recommender.Window), time.Now()))
	slots := map[int64]bool{}
	for _, history := range histories {
		for _, slot := range history.Usage {
			slots[slot.Start] = true
		}
	}
	return slots, err
}

func (s directStore) sizesBegin(ctx context.Context, services []string, since time.Time) (time.Time, error) {
	stored, err := s.SizesSince(ctx, services, since)
	begin := time.Now()
	for _, changes := range stored {
		begin = earlier(begin, changes[0].Time)
	}
	return begin, err
}

func (s directStore) savePast(ctx context.Context, rows []model.Service) error {
	stored, err := s.SizesSince(ctx, namesOf(rows), slices.MinFunc(rows, byTime).Time)
	if err != nil {
		return err
	}
	return s.SaveSizes(ctx, slices.DeleteFunc(slices.Clone(rows), func(row model.Service) bool { return !model.Precedes(row, stored[row.Name]) }))
}

// announce stores each size again, dated a millisecond earlier. A source that writes to ClickHouse may have no way to call the server. But
// the server looks for new rows that are dated in the past, and evaluates their services.
func (s directStore) announce(ctx context.Context, oldest []model.Service) error {
	for i := range oldest {
		oldest[i].Time = oldest[i].Time.Add(-time.Millisecond)
	}
	return s.savePast(ctx, oldest)
}

// Server is a client of Tidemark's server, such as a *tidemark.Client. Its token needs the role source.
type Server interface {
	tidemarkv1.IngestServiceClient
	tidemarkv1.QueueServiceClient
	tidemarkv1.RecommendationServiceClient
	tidemarkv1.HistoryServiceClient
}

// ingestStore writes to a server.
type ingestStore struct {
	server  Server
	client  ingest.Client
	monitor *monitor.Monitor
	logger  *slog.Logger
}

func (s *ingestStore) check(ctx context.Context) error { return s.client.Check(ctx) }

func (s *ingestStore) Components(ctx context.Context) ([]*tidemarkv1.Component, error) {
	response, err := s.server.GetStatus(ctx, &tidemarkv1.GetStatusRequest{})
	if err != nil {
		return nil, fmt.Errorf("list sources: %w", err)
	}
	return response.GetComponents(), nil
}

// usageSlots cannot ask the server for single slots. It takes the time of the newest usage from the services' recommendations, and assumes
// that there are no gaps before that.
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

func (s *ingestStore) sizesBegin(ctx context.Context, services []string, since time.Time) (time.Time, error) {
	const longestPeriod, mostPoints = 90 * day, 2000 // the limits of the API
	begin, period := time.Now(), min(time.Since(since)+recommender.SlotLength, longestPeriod)
	for _, service := range services {
		history, err := s.server.GetHistory(ctx, &tidemarkv1.GetHistoryRequest{Service: service, Period: durationpb.New(period), MaxPoints: mostPoints})
		if code := status.Code(err); code != codes.OK && code != codes.NotFound && code != codes.Unimplemented {
			return begin, fmt.Errorf("read the sizes of %s: %w", service, err)
		}
		if sizes := history.GetSizes(); len(sizes) > 0 {
			begin = earlier(begin, sizes[0].GetChangeTime().AsTime())
		}
	}
	return begin, nil
}

// savePast sends the newest sizes first. The rows may be sent in several calls, and the server takes a past size only if it is older than
// all that it has of the service, including those from earlier calls.
func (s *ingestStore) savePast(ctx context.Context, rows []model.Service) error {
	return s.SaveSizes(ctx, slices.SortedFunc(slices.Values(rows), func(a, b model.Service) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), byTime(b, a))
	}))
}

func (s *ingestStore) announce(ctx context.Context, oldest []model.Service) error {
	requests := make([]*tidemarkv1.EnqueueRequest, len(oldest))
	for i, row := range oldest {
		requests[i] = &tidemarkv1.EnqueueRequest{Service: row.Name, Trigger: tidemarkv1.Trigger_TRIGGER_PERIODIC}
	}
	_, err := poll.Enqueue(ctx, s.server, s.logger, requests)
	return err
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

// finishWrite turns the items that the server has rejected into a warning in the status. The warning stays until a later write of that kind
// has items, and none is rejected.
func (s *ingestStore) finishWrite(what string, items int, rejections ingest.Rejections, err error) error {
	if err == nil && items > 0 {
		s.monitor.SetWarning("rejected "+what, rejections.Warning(what))
	}
	return err
}
