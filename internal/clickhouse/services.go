package clickhouse

import (
	"context"
	"fmt"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// maxMessageBytes is the longest message of an outside recommender that is read.
const maxMessageBytes = 300

// newestOfEach ends a query on service_allocations that selects the current row of each service.
const newestOfEach = "ORDER BY service, since DESC, arrived_at DESC, updated_at DESC LIMIT 1 BY service"

// Services returns the newest size of each service, if it became known after the given time; of all, if that is zero. To
// follow changes, call it again with the latest Time that it returned. A service may then come twice.
func (db *DB) Services(ctx context.Context, since time.Time) ([]model.Service, error) {
	return db.newestSizes(ctx, "true", since, "")
}

// NewestSizes returns the newest size of each of the named services that has one, deleted services included.
func (db *DB) NewestSizes(ctx context.Context, names []string) (map[string]model.Service, error) {
	names = validNames(names)
	found := make(map[string]model.Service, len(names))
	if len(names) == 0 {
		return found, nil
	}
	services, err := db.newestSizes(ctx, oneOf(names), time.Time{}, "")
	for _, service := range services {
		found[service.Name] = service
	}
	return only(names, found), err
}

// SizesSince returns the size that each of the named services had at a time, and the later ones, oldest first.
func (db *DB) SizesSince(ctx context.Context, names []string, begin time.Time) (map[string][]recommender.Change, error) {
	h := histories{now: time.Now(), found: map[string]*model.History{}}
	for _, batch := range nameBatches(names) {
		if err := db.readSizesSince(ctx, &h, nameList(batch), begin); err != nil {
			return nil, err
		}
	}
	changes := make(map[string][]recommender.Change, len(h.found))
	for service, history := range h.found {
		changes[service] = history.Changes
	}
	return changes, nil
}

// ListSizes returns a page of Services, ordered by name and starting after the given one. Only the last page is short.
func (db *DB) ListSizes(ctx context.Context, after string, since time.Time, limit int) ([]model.Service, error) {
	return db.newestSizes(ctx, "service > "+quoteText(after), since, fmt.Sprint("ORDER BY service LIMIT ", limit))
}

// newestSizes returns the newest size of the services that match a condition, if it arrived after since. page ends the query.
func (db *DB) newestSizes(ctx context.Context, where string, since time.Time, page string) ([]model.Service, error) {
	table := db.table("service_allocations")
	isNew := "true"
	if !since.IsZero() {
		isNew = fmt.Sprintf("arrived_at > fromUnixTimestamp64Milli(toInt64(%d))", since.UnixMilli())
		where += fmt.Sprintf(" AND service IN (SELECT service FROM %s WHERE %s)", table, isNew)
	}
	sql := fmt.Sprintf("SELECT %s FROM (SELECT *, since, arrived_at FROM %s WHERE %s %s) WHERE %s AND %s %s",
		allocationColumns, table, where, newestOfEach, hasValidName, isNew, page)
	var (
		allocations []allocation
		a           allocation
	)
	err := db.scan(ctx, sql, func() { allocations = append(allocations, a) },
		&a.service, &a.cpu, &a.memory, &a.replicas, &a.labels, &a.updated, &a.since, &a.arrived)
	if err != nil || len(allocations) == 0 {
		return nil, err
	}
	found, err := db.readNewestDetails(ctx, allocations)
	if err != nil {
		return nil, err
	}
	services := make([]model.Service, 0, len(allocations))
	for _, a := range allocations {
		services = append(services, a.toService(detailsOf(&a, found[a.service])))
	}
	if err := db.readReporters(ctx, services); err != nil {
		return nil, err
	}
	return services, nil
}

// SaveSizes stores sizes that services got. A Time that is zero or in the future means now, by ClickHouse's clock. Of several sizes
// of a service with the same time, the last one counts.
//
// A Service without any of Limits, Workload, Origin, Source, Conflict and Asleep inherits them as a plain INSERT does. Otherwise
// all six are stored as they are.
func (db *DB) SaveSizes(ctx context.Context, services []model.Service) error {
	if len(services) == 0 {
		return nil
	}
	var now time.Time
	if err := db.scanOne(ctx, "SELECT now64(3, 'UTC')", &now); err != nil {
		return err
	}
	var allocationRows, detailRows [][]any
	for i, updated := range updateTimes(services, now) {
		s := &services[i]
		allocationRows = append(allocationRows, []any{s.Name, uint32(s.Size.CPUMillis), uint64(s.Size.MemoryBytes), uint32(s.Size.Replicas), s.Labels, updated})
		if s.HasDetails() {
			detailRows = append(detailRows, detailRow(s, updated))
		}
	}
	if err := db.saveReporters(ctx, services, now); err != nil {
		return err
	}
	if err := db.insertRows(ctx, "service_allocation_details", detailColumns, detailRows); err != nil {
		return err
	}
	return db.insertRows(ctx, "service_allocations", "service, cpu_millis, memory_bytes, replicas, labels, updated_at", allocationRows)
}

// updateTimes returns updated_at for each size. Those of one service all differ, as the time ties a row to its details.
func updateTimes(services []model.Service, now time.Time) []time.Time {
	type key struct {
		service string
		millis  int64
	}
	taken := make(map[key]bool, len(services))
	times := make([]time.Time, len(services))
	for i, service := range services {
		row := key{service.Name, service.Time.UnixMilli()}
		if service.Time.UTC().Year() < 2000 || service.Time.After(now) { // as the column since does
			row.millis = now.UnixMilli()
		}
		for taken[row] {
			row.millis++
		}
		taken[row] = true
		times[i] = time.UnixMilli(row.millis)
	}
	return times
}

// allocation is a row of service_allocations.
type allocation struct {
	service                 string
	cpu, replicas           uint32
	memory                  uint64
	labels                  map[string]string
	updated, since, arrived int64 // milliseconds
}

// allocationColumns are what an allocation holds. A row may be seen a little later than it says that it arrived.
const allocationColumns = `service, cpu_millis, memory_bytes, replicas, labels, toUnixTimestamp64Milli(updated_at), toUnixTimestamp64Milli(since),
	toUnixTimestamp64Milli(least(arrived_at, now64(3) - INTERVAL 1 SECOND))`

// toService returns the row with its details.
func (a *allocation) toService(d details) model.Service {
	service := model.Service{Name: a.service, Size: a.size(), Labels: model.UsableLabels(a.labels), Time: time.UnixMilli(a.arrived)}
	d.addTo(&service)
	return service
}

func (a *allocation) size() size.Size {
	return model.AllocatedSize(a.cpu, a.memory, a.replicas)
}
