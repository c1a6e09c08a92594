// Package ingest implements IngestService, by which sources write to ClickHouse through the server.
package ingest

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/clickhouse"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server/internal/page"
	"github.com/tidemark-project/tidemark/server/internal/scope"
	"github.com/tidemark-project/tidemark/server/queue"
	"github.com/tidemark-project/tidemark/server/state"
	"github.com/tidemark-project/tidemark/server/worker"
)

const pageSize = 500

// signals are the metrics that cause an evaluation at once. Kinds added by `schema apply --signal` wait for the ClickHouse source.
var signals = []string{
	model.MetricMemoryKill, model.MetricMemoryRefusal, model.MetricMemoryNearLimit, model.MetricMemoryEviction,
	model.MetricMemoryPressure, model.MetricCrash,
}

// Tables is what the service reads and writes. *clickhouse.DB implements it.
type Tables interface {
	CheckVersion(ctx context.Context) error
	SaveSamples(ctx context.Context, samples []model.Sample) error
	SaveSettings(ctx context.Context, settings []model.Setting) error
	SaveUsage(ctx context.Context, usage map[string][]recommender.Slot) error
	SaveSizes(ctx context.Context, services []model.Service) error
	NewestSizes(ctx context.Context, names []string) (map[string]model.Service, error)
	ListSizes(ctx context.Context, after string, since time.Time, limit int) ([]model.Service, error)
	SaveComponent(ctx context.Context, component *tidemarkv1.Component) error
	Components(ctx context.Context) ([]*tidemarkv1.Component, error)
}

var _ Tables = (*clickhouse.DB)(nil)

// Service implements IngestService.
type Service struct {
	tidemarkv1.UnsafeIngestServiceServer

	tables     Tables
	worker     *worker.Worker
	components *Components
	claims     *claims
	locks      serviceLocks
	repeats    repeats
}

// New returns a service that has the worker evaluate what changes, and keeps the components up to date.
func New(tables Tables, w *worker.Worker, components *Components) *Service {
	return &Service{tables: tables, worker: w, components: components, claims: newClaims(components), repeats: repeats{newest: map[string]known{}}}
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
		s.components.restartGrace() // nobody can report meanwhile
		return err
	}
	s.components.update(reports...)
	s.claims.expire()
	return nil
}

// WriteSamples stores settings and samples, and enqueues the services that have a signal among them.
func (s *Service) WriteSamples(ctx context.Context, request *tidemarkv1.WriteSamplesRequest) (*tidemarkv1.WriteSamplesResponse, error) {
	settingRejections, err := s.saveSettings(ctx, request.GetSettings())
	if err != nil {
		return nil, err
	}
	valid, rejections := split(scope.FromContext(ctx), request.GetSamples(), checkSample)
	samples := make([]model.Sample, len(valid))
	var urgent []string
	now := time.Now()
	for i, sample := range valid {
		samples[i] = model.SampleFromAPI(sample, now)
		if sample.GetValue() > 0 && slices.Contains(signals, sample.GetMetric()) {
			urgent = append(urgent, sample.GetService())
		}
	}
	if err := s.tables.SaveSamples(ctx, samples); err != nil {
		return nil, err
	}
	// A service without a size is evaluated when it gets one.
	if err := s.worker.Find(ctx, urgent...); err != nil && !errors.Is(err, state.ErrNotFound) {
		return nil, err
	}
	for _, service := range urgent {
		s.enqueue(service, queue.Signal)
	}
	return &tidemarkv1.WriteSamplesResponse{Rejections: rejections, SettingRejections: settingRejections}, nil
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
		s.enqueue(setting.Service, queue.Periodic)
	}
	return rejections, nil
}

// WriteUsage stores slots. They count from the next evaluation on.
func (s *Service) WriteUsage(ctx context.Context, request *tidemarkv1.WriteUsageRequest) (*tidemarkv1.WriteUsageResponse, error) {
	valid, rejections := split(scope.FromContext(ctx), request.GetSlots(), checkSlot)
	usage := map[string][]recommender.Slot{}
	for _, slot := range valid {
		usage[slot.GetService()] = append(usage[slot.GetService()], model.SlotFromAPI(slot))
	}
	return &tidemarkv1.WriteUsageResponse{Rejections: rejections}, s.tables.SaveUsage(ctx, usage)
}

// WriteSizes stores the sizes that differ from the newest ones, and enqueues their services.
func (s *Service) WriteSizes(ctx context.Context, request *tidemarkv1.WriteSizesRequest) (*tidemarkv1.WriteSizesResponse, error) {
	tenants := scope.FromContext(ctx)
	valid, rejections := split(tenants, request.GetAllocations(), func(a *tidemarkv1.Allocation) error { return checkAllocation(tenants, a) })
	response := &tidemarkv1.WriteSizesResponse{Rejections: rejections}
	var (
		reported []model.Service
		names    []string
		isNews   = map[string]bool{}
	)
	for _, allocation := range valid {
		allocation.Labels = model.UsableLabels(allocation.GetLabels())
		allocation.Source = tenants.Qualify(allocation.GetSource())
		row := model.ServiceFromAPI(allocation)
		if isNews[row.Name] || !s.repeats.has(row) || !s.worker.State.Has(row.Name) {
			reported, names, isNews[row.Name] = append(reported, row), append(names, row.Name), true
		}
	}
	if len(reported) == 0 {
		return response, nil
	}
	unlock, err := s.locks.lock(ctx, names...)
	if err != nil {
		return nil, err
	}
	defer unlock()
	newest, err := s.tables.NewestSizes(ctx, names)
	if err != nil {
		return nil, err
	}
	var changes []model.Service
	for _, report := range reported {
		stored := newest[report.Name]
		row := s.claims.resolve(stored, report)
		isForgotten := row.Exists() && !s.worker.State.Has(row.Name) // after a week without usage
		if isForgotten || !stored.Equal(row) {
			changes = append(changes, row)
			newest[row.Name] = row
		} else {
			s.repeats.remember(stored) // saveSizes forgets it if it is one of the changes
		}
	}
	if err := s.saveSizes(ctx, changes); err != nil {
		return nil, err
	}
	for _, row := range changes {
		if last := newest[row.Name]; last.Time.IsZero() { // one with a time may lie before others
			s.repeats.remember(last)
		}
	}
	return response, nil
}

// SaveReport stores the size and limits that an agent reports. All else stays as its source last wrote it. A size that was
// applied is left to a source that watches the pods: by the time that the report arrives, they may have the next one.
func (s *Service) SaveReport(ctx context.Context, reported model.Service, outcome tidemarkv1.ScalingOutcome) error {
	isApplied := outcome == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED
	if isApplied && s.isRunning(s.repeats.watcher(reported.Name)) {
		return nil
	}
	unlock, err := s.locks.lock(ctx, reported.Name)
	if err != nil {
		return err
	}
	defer unlock()
	newest, err := s.tables.NewestSizes(ctx, []string{reported.Name})
	if err != nil {
		return err
	}
	stored := newest[reported.Name]
	if !stored.Exists() || isApplied && s.isWatched(stored) {
		return nil
	}
	row := rewritten(stored)
	row.Size = FillSize(reported.Size, stored.Size)
	row.Limits, row.Asleep = stored.Limits.Scaled(stored.Size, row.Size), row.Size.Replicas == 0
	// Only a source makes limits known: one that does not know them does not report kills at the limit either.
	if reported.Limits.Known && stored.Limits.Known {
		row.Limits = reported.Limits
	}
	if stored.Equal(row) {
		return nil
	}
	return s.saveSizes(ctx, []model.Service{row})
}

// SaveGroup stores the size that an agent has given to a group, unless a source watches the group's pods.
func (s *Service) SaveGroup(ctx context.Context, reported model.Service) error {
	unlock, err := s.locks.lock(ctx, reported.Name)
	if err != nil {
		return err
	}
	defer unlock()
	newest, err := s.tables.NewestSizes(ctx, []string{reported.Name})
	if err != nil {
		return err
	}
	stored, row := newest[reported.Name], reported
	if stored.Exists() {
		row = rewritten(stored)
		row.Size, row.Limits, row.Asleep = reported.Size, stored.Limits.Scaled(stored.Size, reported.Size), false
	}
	if s.isWatched(stored) || stored.Equal(row) {
		return nil
	}
	return s.saveSizes(ctx, []model.Service{row})
}

// isWatched reports whether a running source sees every change of a service's pods.
func (s *Service) isWatched(stored model.Service) bool { return s.isRunning(watcherOf(stored)) }

func (s *Service) isRunning(source string) bool {
	return source != "" && s.components.isRunning(source)
}

// watcherOf returns the source of a row if it watches the pods, and else "".
func watcherOf(row model.Service) string {
	if row.Workload.GetUid() == "" {
		return ""
	}
	return row.Source
}

// FillSize returns a reported size with the known amounts in place of those that are 0.
func FillSize(reported, known size.Size) size.Size {
	for _, resource := range size.Resources {
		reported.Set(resource, cmp.Or(reported.Get(resource), known.Get(resource)))
	}
	return reported
}

// saveSizes stores rows and enqueues their services. The evaluation removes those that are gone.
func (s *Service) saveSizes(ctx context.Context, rows []model.Service) error {
	for _, row := range rows {
		s.repeats.forget(row.Name)
	}
	if err := s.tables.SaveSizes(ctx, rows); err != nil {
		return err
	}
	s.worker.State.Add(slices.DeleteFunc(slices.Clone(rows), func(row model.Service) bool { return !row.Exists() }))
	for _, row := range rows {
		s.enqueue(row.Name, queue.Periodic)
	}
	return nil
}

func (s *Service) enqueue(service string, trigger queue.Trigger) {
	if s.worker.State.Has(service) {
		_, _, _ = s.worker.Queue.Enqueue(service, trigger) // refused only when the server stops; the next one evaluates everything
	}
}

// ListSizes returns a page of sizes. The token of a page is the last service on the page before.
func (s *Service) ListSizes(ctx context.Context, request *tidemarkv1.ListSizesRequest) (*tidemarkv1.ListSizesResponse, error) {
	var since time.Time
	if request.GetSinceTime() != nil {
		since = request.GetSinceTime().AsTime()
	}
	tenants := scope.FromContext(ctx)
	var listed []*tidemarkv1.Allocation
	after, more := tenants.Seek(request.GetPageToken())
	for more && len(listed) == 0 { // a page token must not name the service of another tenant
		rows, err := s.tables.ListSizes(ctx, after, since, pageSize)
		if err != nil {
			return nil, err
		}
		for _, row := range rows {
			if tenants.Contains(row.Name) {
				row.Source, _ = tenants.Reveal(row.Source)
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
	name := tenants.Qualify(component.GetName())
	if err := cmp.Or(tenants.CheckName(component.GetName()), s.components.checkRoom(name)); err != nil {
		return nil, err
	}
	component.Name, component.ReportTime = name, timestamppb.Now()
	s.components.update(component)
	return &tidemarkv1.ReportComponentResponse{}, s.tables.SaveComponent(ctx, component)
}
