// Package ingest implements IngestService, by which sources write to ClickHouse through the server.
package ingest

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/model/evaluation"
	"github.com/tidemark-project/tidemark/internal/wait/gather"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/server/internal/page"
	"github.com/tidemark-project/tidemark/server/internal/queue"
	"github.com/tidemark-project/tidemark/server/internal/scope"
	"github.com/tidemark-project/tidemark/server/internal/state"
	"github.com/tidemark-project/tidemark/server/internal/worker"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// Sources are the programs that report usage and sizes. A signal is a sample that needs a quick answer, such as an OOM kill. A surge is a
// signal of a shortage of CPU, which waits behind the others. A setting is the memory that a program is configured to use, such as Redis'
// maxmemory. A caller's token may be limited to some tenants, which are its scope.

const pageSize = 500

// Tables is what the service reads and writes. *clickhouse.DB implements it.
type Tables interface {
	CheckVersion(ctx context.Context) error
	SaveSamples(ctx context.Context, samples []model.Sample) error
	SaveSettings(ctx context.Context, settings []model.Setting) error
	SaveUsage(ctx context.Context, usage map[string][]recommender.Slot) error
	SaveSizes(ctx context.Context, services []model.Service) error
	NewestSizes(ctx context.Context, names []string) (map[string]model.Service, error)
	SizesSince(ctx context.Context, names []string, begin time.Time) (map[string][]recommender.Change, error)
	SignalKinds(ctx context.Context) ([]string, error)
	Discardable(ctx context.Context, d *clickhouse.Discard, selects func(service string) bool) ([]string, *tidemarkv1.DiscardSignalsResponse, error)
	SaveDiscard(ctx context.Context, services []string, d clickhouse.Discard) error
	ListSizes(ctx context.Context, after string, since time.Time, limit int) ([]model.Service, error)
	SaveComponent(ctx context.Context, component *tidemarkv1.Component) error
	Components(ctx context.Context) ([]*tidemarkv1.Component, error)
}

var _ Tables = (*clickhouse.DB)(nil)

// Service implements IngestService and SignalService.
type Service struct {
	tidemarkv1.UnsafeIngestServiceServer
	tidemarkv1.UnsafeSignalServiceServer

	tables      Tables
	worker      *worker.Worker
	components  *Components // the latest report of each running source and agent
	claims      *claims     // which source a service belongs to, if several report it
	locks       serviceLocks
	sizeWriter  *gather.Writer[model.Service] // lets several calls share one insert
	repeats     repeats                       // a cache that recognizes sizes which are already stored
	mistakes    mistakes                      // warnings about input, for the status
	refusals    refusals                      // the services whose latest size was invalid
	unconfirmed unconfirmedSizes              // the services whose stored size may be outdated
	signalKinds signalKinds                   // the metrics that users have added as signals
}

// New returns a service that has the worker evaluate what changes, and keeps the components up to date.
func New(tables Tables, w *worker.Worker, components *Components) *Service {
	s := &Service{tables: tables, worker: w, components: components, claims: newClaims(components), repeats: repeats{newest: map[string]known{}}}
	s.sizeWriter = s.newSizeWriter()
	return s
}

// Load checks that the tables are those of this release, and reads which components there are.
func (s *Service) Load(ctx context.Context) error {
	if err := s.tables.CheckVersion(ctx); err != nil {
		return err
	}
	s.components.restartGrace()
	return s.Refresh(ctx)
}

// Refresh reads the reports of components, as some write them to ClickHouse directly.
func (s *Service) Refresh(ctx context.Context) error {
	reports, err := s.tables.Components(ctx)
	if err != nil {
		s.components.restartGrace() // Nobody can report during an outage, so silence must not count as a failure.
	}
	if err != nil && !errors.Is(err, clickhouse.ErrSetup) { // ErrSetup says that the table is missing or forbidden, but it is optional.
		return err
	}
	s.components.noteStored(reports)
	s.components.update(reports...)
	return nil
}

// Expire forgets outdated claims, warnings and refusals, and ends the waits for unconfirmed sizes whose time is over. Call it every few
// seconds.
func (s *Service) Expire() {
	s.claims.expire()
	s.mistakes.expire()
	s.refusals.expire()
	s.expireUnconfirmed()
}

// WriteSamples stores settings and samples. Most samples just wait for the regular evaluation of their service. Three kinds have it
// enqueued at once: a signal (urgent), a surge (surging), and memory usage that has outgrown the request (enqueueOutgrown).
//
// If the settings cannot be stored, the samples are still stored and evaluated. The call then fails, so that the source repeats it.
func (s *Service) WriteSamples(ctx context.Context, request *tidemarkv1.WriteSamplesRequest) (*tidemarkv1.WriteSamplesResponse, error) {
	settingRejections, settingsErr := s.saveSettings(ctx, request.GetSettings())
	valid, rejections := split(scope.FromContext(ctx), request.GetSamples(), checkSample)
	samples := make([]model.Sample, len(valid))
	var urgent, surging []string
	now := time.Now()
	for i, sample := range valid {
		samples[i] = model.SampleFromAPI(sample, now)
		metric, _ := model.FindMetric(sample.GetMetric()) // `tidemark source clickhouse` enqueues the custom kinds of signals.
		if metric.IsSurge() && sample.GetValue() > 0 {
			surging = append(surging, sample.GetService())
		} else if metric.Signal && sample.GetValue() > 0 {
			urgent = append(urgent, sample.GetService())
		}
	}
	if len(urgent) == len(samples) { // Only signals are written, so the usage can be read before they are stored.
		s.prefetchUsage(ctx, urgent)
	}
	if err := s.tables.SaveSamples(ctx, samples); err != nil {
		return nil, err
	}
	// Another call may be delaying a new size of these services, to share an insert. Have it stored now, so that the evaluation sees it.
	s.flushWaitingSizes(ctx, slices.Concat(urgent, surging))
	// Find loads the services that the server does not know yet. It is no error if one has no stored size: it is evaluated when it gets
	// one.
	if err := s.worker.Find(ctx, slices.Concat(urgent, surging)...); err != nil && !errors.Is(err, state.ErrNotFound) {
		return nil, err
	}
	s.worker.Enqueue(queue.Signal, urgent...)
	s.worker.Enqueue(queue.Surge, surging...)
	s.enqueueOutgrown(samples)
	warner := &warner{service: s}
	warner.checkSamples(ctx, samples)
	return &tidemarkv1.WriteSamplesResponse{Rejections: rejections, SettingRejections: settingRejections, Warnings: warner.warnings}, settingsErr
}

// enqueueOutgrown enqueues the services whose memory request follows their usage, and that now use more than that request. On a full node,
// they take that memory from the page cache of their neighbours, so the raise must not wait for the regular evaluation.
func (s *Service) enqueueOutgrown(samples []model.Sample) {
	for _, sample := range samples {
		if sample.Metric == model.MetricMemory && s.worker.State.IsOutgrownBy(sample.Service, int64(sample.Value)) {
			s.worker.Enqueue(queue.Periodic, sample.Service)
		}
	}
}

// prefetchUsage starts to read the usage of a service while its signals are being stored, so that its evaluation ends sooner. It does
// nothing if the signals are of several services, because those are read together as a batch.
func (s *Service) prefetchUsage(ctx context.Context, services []string) {
	tables, ok := s.tables.(interface{ Prefetch(context.Context, string) })
	if !ok || len(slices.Compact(slices.Clone(services))) != 1 {
		return
	}
	if s.worker.State.Has(services[0]) {
		tables.Prefetch(ctx, services[0])
	}
}

// saveSettings stores the valid settings, and enqueues their services.
func (s *Service) saveSettings(ctx context.Context, messages []*tidemarkv1.MemorySetting) ([]*tidemarkv1.Rejection, error) {
	valid, rejections := split(scope.FromContext(ctx), messages, checkSetting)
	if len(valid) == 0 {
		return rejections, nil
	}
	settings := make([]model.Setting, len(valid))
	for i, setting := range valid {
		settings[i] = model.SettingFromAPI(setting, time.Now())
	}
	if err := s.tables.SaveSettings(ctx, settings); err != nil {
		return nil, err
	}
	for _, setting := range settings {
		s.worker.Enqueue(queue.Periodic, setting.Service)
	}
	return rejections, nil
}

// WriteUsage stores slots, each of which summarizes ten minutes of usage. They count from the next evaluation on.
func (s *Service) WriteUsage(ctx context.Context, request *tidemarkv1.WriteUsageRequest) (*tidemarkv1.WriteUsageResponse, error) {
	valid, rejections := split(scope.FromContext(ctx), request.GetSlots(), checkSlot)
	usage, warner := map[string][]recommender.Slot{}, &warner{service: s}
	for _, slot := range valid {
		warner.checkSlot(slot)
		usage[slot.GetService()] = append(usage[slot.GetService()], model.SlotFromAPI(slot))
	}
	return &tidemarkv1.WriteUsageResponse{Rejections: rejections, Warnings: warner.warnings}, s.tables.SaveUsage(ctx, usage)
}

// FindNodeLabels returns, by service, the label by which its policy divides nodes into pools. It answers from the policy file alone, so a
// source can ask before it has stored anything.
func (s *Service) FindNodeLabels(ctx context.Context, request *tidemarkv1.FindNodeLabelsRequest) (*tidemarkv1.FindNodeLabelsResponse, error) {
	found, tenants := evaluation.NodeLabels(s.worker.Policies(), request.GetAllocations()), scope.FromContext(ctx)
	maps.DeleteFunc(found, func(service, _ string) bool { return !tenants.Contains(service) })
	return &tidemarkv1.FindNodeLabelsResponse{NodeLabels: found}, nil
}

// ListSizes returns a page of sizes. The token of a page is the last service on the page before.
func (s *Service) ListSizes(ctx context.Context, request *tidemarkv1.ListSizesRequest) (*tidemarkv1.ListSizesResponse, error) {
	since := model.TimeFromAPI(request.GetSinceTime(), time.Time{})
	tenants := scope.FromContext(ctx)
	var listed []*tidemarkv1.Allocation
	after, more := tenants.Seek(request.GetPageToken())
	// Seek skips the names of other tenants. Read on until a row is visible to the caller, because the next page token is the name of a
	// listed service, and must not reveal one of another tenant.
	for more && len(listed) == 0 {
		rows, err := s.tables.ListSizes(ctx, after, since, pageSize)
		if err != nil {
			return nil, err
		}
		for _, row := range rows {
			if tenants.Contains(row.Name) {
				row.Source, _ = tenants.Reveal(row.Source) // the name as the caller knows it
				listed = append(listed, model.ServiceToAPI(row))
			}
		}
		more = len(rows) == pageSize
		if more {
			after, more = tenants.Seek(rows[pageSize-1].Name)
		}
	}
	fitting := page.Fit(listed, page.MaxBytes)
	response := &tidemarkv1.ListSizesResponse{Allocations: fitting}
	if more || len(fitting) < len(listed) {
		response.NextPageToken = fitting[len(fitting)-1].GetService()
	}
	return response, nil
}

// ReportComponent stores the state of a source or an agent. The status shows it even while ClickHouse is away.
func (s *Service) ReportComponent(
	ctx context.Context, request *tidemarkv1.ReportComponentRequest,
) (*tidemarkv1.ReportComponentResponse, error) {
	component := request.GetComponent()
	tenants := scope.FromContext(ctx)
	name := tenants.Qualify(component.GetName()) // This appends the tenants, so that one cannot overwrite the report of another.
	if err := cmp.Or(tenants.CheckName(component.GetName()), s.components.checkComponentLimit(name)); err != nil {
		return nil, err
	}
	component.Name, component.ReportTime = name, timestamppb.Now()
	s.components.update(component)
	return &tidemarkv1.ReportComponentResponse{}, s.tables.SaveComponent(ctx, component)
}
