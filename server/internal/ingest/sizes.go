package ingest

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server/internal/queue"
	"github.com/tidemark-project/tidemark/server/internal/scope"
)

// This file stores the sizes of services. Sources, which observe the workloads, report them through WriteSizes. Agents, which resize the
// workloads, report them through SaveReport and SaveGroup. One reported size is an allocation in the API, and a row (model.Service) in the
// table. A row with 0 replicas deletes its service, unless it is marked as asleep, which means scaled to zero.
//
// A source repeats all its sizes every minute, so a row is stored only if it changes something. Each item of WriteSizes ends in one of
// these ways:
//
//   - It is invalid, and is rejected.
//   - It equals the newest stored row, and is dropped. The cache s.repeats usually shows that without a query.
//   - It is dated before the newest stored size, as in an import. It is stored as history, unless the service had that size at that time
//     already (pastSizes). The present size stays as it is.
//   - It becomes the newest row. If another source owns the service, s.claims first decides how much of the report counts.
//
// Along the way, s.mistakes keeps the status's warnings about suspicious input. s.confirm notes that the present size of a service was
// reported. After a restore or a lag of the tables, the service is not changed until then.

const howToWriteReplicas = "write size.replicas, or asleep if it is scaled to zero, or no CPU and memory to delete it"

var errNothingToDelete = errors.New("size.replicas is 0, which deletes a service, and this one has never existed: " + howToWriteReplicas)

// WriteSizes stores the sizes that say something new, and enqueues their services. An invalid item is rejected alone, and blocks the
// scale-downs of its service (s.refuse) until a later item is valid (s.accept).
func (s *Service) WriteSizes(ctx context.Context, request *tidemarkv1.WriteSizesRequest) (*tidemarkv1.WriteSizesResponse, error) {
	tenants := scope.FromContext(ctx)
	deletionErrs, err := s.findNothingToDelete(ctx, request.GetAllocations())
	if err != nil {
		return nil, err
	}
	response := &tidemarkv1.WriteSizesResponse{}
	var reports []sizeReport
	// Both maps are by service. isNews has the services with an item that the cache could not drop, and that goes to saveReported.
	// lastRefused is the index of the service's last rejected item.
	isNews, lastRefused := map[string]bool{}, map[string]int{}
	for i, allocation := range request.GetAllocations() {
		source := tenants.Qualify(allocation.GetSource())
		reject := func(err error) {
			s.refuse(ctx, allocation.GetService(), source, err)
			lastRefused[allocation.GetService()] = max(lastRefused[allocation.GetService()], i)
			response.Rejections = append(response.Rejections, newRejection(i, len(request.GetAllocations()), err))
		}
		deletionErr := deletionErrs[allocation.GetService()]
		if err := cmp.Or(checkAllocation(tenants, allocation), tenants.Check(allocation.GetService()), deletionErr); err != nil {
			reject(err)
			continue
		}
		allocation.Labels = model.UsableLabels(allocation.GetLabels())
		allocation.Source = source
		row := model.ServiceFromAPI(allocation)
		// If the token does not cover the workload's namespace or cluster, a label keeps agents from changing the workload.
		row = withScopeLabel(row, outOfScope(tenants, row))
		s.warnOfOtherCluster(ctx, row)
		// Skip a report that repeats the stored row, unless an earlier item of this request may change that row.
		if isNews[row.Name] || !s.repeats.has(row) || !s.isKnown(row.Name) {
			reports, isNews[row.Name] = append(reports, sizeReport{row, reject}), true
		} else {
			s.mistakes.clear(lateSize, row.Name)
			s.confirm(row.Name, time.Now())
		}
	}
	warner := &warner{service: s}
	if len(reports) > 0 {
		err = s.saveReported(ctx, slices.Collect(maps.Keys(isNews)), reports, request, warner)
	}
	slices.SortFunc(response.GetRejections(), func(a, b *tidemarkv1.Rejection) int { return cmp.Compare(a.GetIndex(), b.GetIndex()) })
	// Allow scale-downs again for each service that has a valid item after its last rejected one.
	for i, allocation := range request.GetAllocations() {
		if last, isRefused := lastRefused[allocation.GetService()]; err == nil && (!isRefused || last < i) {
			s.accept(allocation.GetService(), allocation.GetSource())
		}
	}
	response.Warnings = warner.warnings
	return response, err
}

// sizeReport is an item of a request.
type sizeReport struct {
	model.Service
	reject func(error)
}

// isKnown reports whether the state has a service and the tables still have its rows. A service is forgotten after a week without usage.
func (s *Service) isKnown(service string) bool {
	return s.worker.State.Has(service) && !s.worker.State.HasReason(service, reason.RowsMissing)
}

// lacksReplicas reports whether a size has CPU or memory, but 0 replicas. Such a size deletes its service, although the writer may only
// have left the replicas out.
func lacksReplicas(s size.Size) bool { return s.Replicas == 0 && s != size.Size{} }

// findNothingToDelete returns an error for each service that has never existed, and for which all sizes in the request lack replicas. The
// writer has probably left the replicas out by mistake. For a service that exists, the writer may mean the deletion.
func (s *Service) findNothingToDelete(ctx context.Context, allocations []*tidemarkv1.Allocation) (map[string]error, error) {
	// First collect the suspects: services that the server does not have in memory, and whose items all lack replicas. A nil entry marks a
	// service with a proper item, so that a later item cannot make it a suspect. Then drop the suspects that have a row in the table.
	found := map[string]error{}
	for _, a := range allocations {
		if _, ok := found[a.GetService()]; !ok && !s.worker.State.Has(a.GetService()) {
			found[a.GetService()] = errNothingToDelete
		}
		if a.GetAsleep() || !lacksReplicas(model.SizeFromAPI(a.GetSize())) {
			found[a.GetService()] = nil
		}
	}
	maps.DeleteFunc(found, func(_ string, err error) bool { return err == nil })
	stored, err := s.tables.NewestSizes(ctx, slices.Collect(maps.Keys(found)))
	for service := range stored {
		delete(found, service)
	}
	return found, err
}

// saveReported stores those of the reported sizes that differ from what their services had at their time.
//
// Under the lock of the services, it reads what is stored: the newest row of each service (newest), and its earlier sizes if a report may
// be dated among them (past). The first loop collects the rows to store in changes. The second loop runs after they are stored, and updates
// the warnings, the confirmations and the cache.
func (s *Service) saveReported(
	ctx context.Context, names []string, reported []sizeReport, request *tidemarkv1.WriteSizesRequest, warner *warner,
) error {
	lock, err := s.locks.lock(ctx, names...)
	if err != nil {
		return err
	}
	defer lock.unlock()
	newest, err := s.readNewest(ctx, names, reported)
	if err != nil {
		return err
	}
	past, err := s.readPast(ctx, reported, newest)
	if err != nil {
		return err
	}
	changes, reported := importPast(scope.FromContext(ctx), reported, newest, past)
	// These maps tell the second loop what the last report of each service did. deleted has an entry for each service with a new newest
	// row. The entry is true if that row has CPU or memory but no replicas, and so may delete the service by mistake.
	ignored := map[string]model.Service{} // the report was only history, and has not changed the present size
	deleted := map[string]bool{}
	isPresent := map[string]bool{} // the reported size is the present one, and so confirms it
	for _, report := range reported {
		stored := newest[report.Name]
		// resolve decides what counts if the service belongs to another source, and may return the stored row.
		row := keepScopeLabel(scope.FromContext(ctx), stored, s.claims.resolve(stored, report.Service))
		// This check has to come after resolve, because a report without a workload may inherit the stored one.
		if err := checkImpliedWorkload(scope.FromContext(ctx), row); err != nil {
			report.reject(err)
			continue
		}
		delete(ignored, row.Name)
		isPresent[row.Name] = row.Size == report.Size && !past.endsAfter(row)
		switch {
		case stored.Equal(row) && (!row.Exists() || s.worker.State.Has(row.Name)): // The report repeats the newest row.
			s.repeats.remember(stored) // saveSizes forgets it if it is one of the changes
		case past.endsAfter(row): // The report is only history.
			ignored[row.Name] = row
			if past.add(row) {
				changes = append(changes, row)
			}
		default: // The report becomes the newest row.
			changes, newest[row.Name] = append(changes, row), row
			deleted[row.Name] = !row.Asleep && lacksReplicas(row.Size)
		}
	}
	if err := s.saveShared(ctx, changes, request, lock); err != nil { // This may wait to share an insert with other calls.
		return err
	}
	for _, name := range names {
		s.mistakes.clear(lateSize, name)
		if row, ok := ignored[name]; ok && newest[name].Size != (size.Size{}) {
			warner.warnOfLateSize(row, past.end(name))
		}
		isDeleted, isChanged := deleted[name]
		if isDeleted {
			warner.warn(sizeWithoutReplicas, name, "it was deleted by a size that has CPU or memory, but 0 replicas: "+howToWriteReplicas)
		} else if isChanged {
			s.mistakes.clear(sizeWithoutReplicas, name)
		}
		if isPresent[name] {
			s.confirm(name, time.Now())
		}
		if last := newest[name]; isChanged && last.Time.IsZero() { // A row with a time of its own may not be the newest in the table.
			s.repeats.remember(last)
		}
	}
	return nil
}

// importPast separates the reports that only add history from the others. A service belongs to the source that watches its pods. Another
// source, such as Prometheus, may still add sizes for the same workload, if they are dated before the first stored size.
func importPast(
	tenants *scope.Scope, reported []sizeReport, newest map[string]model.Service, past pastSizes,
) (imported []model.Service, others []sizeReport) {
	for _, report := range reported {
		stored, row := newest[report.Name], report.Service
		belongsToWatcher := watcherOf(stored) != "" && watcherOf(row) == "" && row.Source != "" &&
			model.SameWorkload(stored.Workload, row.Workload)
		if belongsToWatcher && model.Precedes(row, past[row.Name]) && checkImpliedWorkload(tenants, row) == nil {
			imported = append(imported, row)
		} else {
			others = append(others, report)
		}
	}
	return imported, others
}

// readNewest returns the newest row of each of the named services. It uses the cache if all reports differ from the cached rows in no more
// than size and limits, and asks ClickHouse otherwise.
func (s *Service) readNewest(ctx context.Context, names []string, reported []sizeReport) (map[string]model.Service, error) {
	newest := make(map[string]model.Service, len(names))
	for _, report := range reported {
		row, ok := s.repeats.recall(report.Service)
		if !ok || !s.isKnown(report.Name) {
			return s.tables.NewestSizes(ctx, names)
		}
		newest[report.Name] = row
	}
	return newest, nil
}

// pastSizes holds the stored sizes of services, oldest first. It has only the services for which a report may be dated before the newest
// row.
type pastSizes map[string][]recommender.Change

func (s *Service) readPast(ctx context.Context, reported []sizeReport, newest map[string]model.Service) (pastSizes, error) {
	var names []string
	begin := time.Now()
	for _, row := range reported {
		// stored.Time is when the newest row arrived, and its size took effect no later. So only a report that is dated before that time
		// can be history.
		if stored, ok := newest[row.Name]; ok && !row.Time.IsZero() && row.Time.Before(stored.Time.Add(time.Second)) {
			names = append(names, row.Name)
			if row.Time.Before(begin) {
				begin = row.Time
			}
		}
	}
	return s.tables.SizesSince(ctx, names, begin)
}

func (p pastSizes) end(service string) time.Time { return p[service][len(p[service])-1].Time }

// endsAfter reports whether a row is dated before the newest size of its service, so that it is only history.
func (p pastSizes) endsAfter(row model.Service) bool {
	return len(p[row.Name]) > 0 && !row.Time.IsZero() && row.Time.UnixMilli() < p.end(row.Name).UnixMilli()
}

// add inserts a row, and reports false instead if the service had that size at that time already.
func (p pastSizes) add(row model.Service) bool {
	changes := p[row.Name]
	i := slices.IndexFunc(changes, func(c recommender.Change) bool { return c.Time.UnixMilli() > row.Time.UnixMilli() })
	if i > 0 && changes[i-1].Size == row.Size && (changes[i-1].Limits == row.Limits || !row.Limits.Known) {
		return false
	}
	p[row.Name] = slices.Insert(changes, i, recommender.Change{Time: row.Time, Size: row.Size, Limits: row.Limits})
	return true
}

// SaveReport stores the size and limits that an agent reports. The rest of the row stays as its source last wrote it.
//
// If a running source watches the service's pods, a report of an applied size is not stored. That source reports the size itself, and the
// pods may already have the next size when the agent's report arrives.
func (s *Service) SaveReport(ctx context.Context, reported model.Service, outcome tidemarkv1.ScalingOutcome) error {
	isApplied := outcome == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED
	if isApplied && s.isRunning(s.repeats.watcher(reported.Name)) {
		return nil
	}
	lock, err := s.locks.lock(ctx, reported.Name)
	if err != nil {
		return err
	}
	defer lock.unlock()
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
	// Take the agent's limits only if the source reports limits too. A source that does not know the limits does not report kills at the
	// limit either.
	if reported.Limits.Known && stored.Limits.Known {
		row.Limits = reported.Limits
	}
	if stored.Equal(row) {
		return nil
	}
	return s.saveSizes(ctx, []model.Service{row})
}

// SaveGroup stores the size that an agent has given to a group, unless a source watches the group's pods. A group is a further set of a
// service's replicas, and is stored as a service of its own.
func (s *Service) SaveGroup(ctx context.Context, reported model.Service) error {
	lock, err := s.locks.lock(ctx, reported.Name)
	if err != nil {
		return err
	}
	defer lock.unlock()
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

// watcherOf returns the source of a row if it watches the pods through the Kubernetes API, and else "". Only such a source reports the
// workload's UID.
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
		latest, _ := s.worker.State.Get(row.Name) // nil if it is unknown
		s.worker.Enqueue(TriggerFor(row, latest), row.Name)
	}
	return nil
}

// TriggerFor says how soon a service with a new size has to be evaluated. Usually that can wait for a batch. But if somebody has raised the
// service while a scale-down is published for it, an agent could apply the old target and undo the raise. Such a service is evaluated at
// once. There are few of them, because the number of scale-downs in an hour is limited.
func TriggerFor(row model.Service, latest *tidemarkv1.Recommendation) queue.Trigger {
	if !model.ScalesDown(latest) {
		return queue.Periodic
	}
	current, target := model.SizeFromAPI(latest.GetCurrent()), model.SizeFromAPI(latest.GetTarget())
	for _, r := range []size.Resource{size.CPU, size.Memory} { // Autoscalers change the replicas all day.
		if row.Size.Get(r) > max(current.Get(r), target.Get(r)) {
			return queue.Manual
		}
	}
	return queue.Periodic
}
