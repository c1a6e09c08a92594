package clickhouse

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
)

// This file stores the sizes of services and reads the current ones. Each size is a row of service_allocations, which has the requests and
// replicas. Optional details, such as the limits and the workload, are in service_allocation_details. A row has three times:
//
//   - arrived_at is when ClickHouse has stored the row.
//   - updated_at is when the size took effect, according to the writer.
//   - since is updated_at, or arrived_at if updated_at is before 2000 or in the future. The row with the latest since is the newest size.
//
// The Go parameters named since are not that column. They are the position of a caller that polls, and select the rows stored after it.
//
// The newest sizes are read in two ways, both of which end in readNewest, which runs the query and adds the details:
//
//   - newestSizes, with the SQL of newestRows, looks up the newest row of selected services.
//   - allNewestSizes, with the SQL of allNewestRows, reads all services from a projection (aggregates that ClickHouse keeps with the
//     table).
//
// If ClickHouse's clock was ahead for a while, the rows from then are dated in the future. A row dated 15:00 would hide a size that is
// written at the real 12:00. supersedeFuture repairs that: it inserts a copy of the hidden size that is dated after 15:00.

// maxMessageBytes limits free texts that are read from the tables, such as the message of an external recommender.
const maxMessageBytes = 300

// Services returns the newest size of each service whose newest size was stored after since, or of all services if since is zero. To follow
// changes, call it again with the latest Time that it has returned. A service may then be returned twice.
func (db *DB) Services(ctx context.Context, since time.Time) ([]model.Service, error) {
	if since.IsZero() {
		return db.allNewestSizes(ctx)
	}
	services, hasFuture, err := db.newestSizes(ctx, "true", since, 0)
	var failure error // A failed repair is only stored, for DB.Skipped to report, because the other services must still be followed.
	if hasFuture {
		failure = db.supersedeFuture(ctx) // Another program may have written a size that such a row hides.
	}
	db.supersedeFailure.Store(&failure)
	if hasFuture && failure == nil {
		services, _, err = db.newestSizes(ctx, "true", since, 0)
	}
	return services, err
}

// NewestSizes returns the newest size of each of the named services that has one, deleted services included.
func (db *DB) NewestSizes(ctx context.Context, names []string) (map[string]model.Service, error) {
	names = validNames(names)
	found := make(map[string]model.Service, len(names))
	if len(names) == 0 {
		return found, nil
	}
	services, _, err := db.newestSizes(ctx, oneOf(names), time.Time{}, 0)
	for _, service := range services {
		found[service.Name] = service
	}
	return keepOnly(names, found), err
}

// SizesSince returns the size that each of the named services had at a time, and the later ones, oldest first.
func (db *DB) SizesSince(ctx context.Context, names []string, begin time.Time) (map[string][]recommender.Change, error) {
	changes := map[string][]recommender.Change{}
	for _, batch := range nameBatches(names) {
		lists, err := db.readSizesSince(ctx, batch, begin, time.Now())
		if err != nil {
			return nil, err
		}
		for _, list := range lists {
			changes[list.service] = list.changes
		}
	}
	return changes, nil
}

// Backdated returns the services for which a size has been stored after since that is dated more than 20 minutes before its arrival, as by
// an import. It also returns the value of since for the next call. A service may then be returned twice.
func (db *DB) Backdated(ctx context.Context, since time.Time) (services []string, next time.Time, err error) {
	const insertTime = 10 * time.Second // A row becomes visible a little after the time in its arrived_at.
	sql := fmt.Sprintf("SELECT groupUniqArray(service), now64(3) FROM %s WHERE arrived_at > %s AND since < arrived_at - INTERVAL 20 MINUTE",
		db.table("service_allocations"), timeSQL(since))
	if err := db.scanOne(ctx, sql, &services, &next); err != nil {
		return nil, since, err
	}
	return services, next.Add(-insertTime), nil
}

// ListSizes returns one page of what Services returns, ordered by name and starting after the given name. Only the last page has fewer than
// limit entries.
func (db *DB) ListSizes(ctx context.Context, after string, since time.Time, limit int) ([]model.Service, error) {
	services, _, err := db.newestSizes(ctx, "service > "+quoteText(after), since, limit)
	return services, err
}

// newestRows returns a query for some columns of each service's newest row. where and having select the services, in a subquery that
// ClickHouse answers from a projection (aggregates that it keeps with the table).
func (db *DB) newestRows(columns, where, having string) string {
	return fmt.Sprintf(`SELECT %[2]s FROM %[1]s WHERE (service, since) IN (SELECT service, max(since) FROM %[1]s WHERE %[3]s GROUP BY service HAVING %[4]s)
		ORDER BY service, arrived_at DESC, updated_at DESC LIMIT 1 BY service`, db.table("service_allocations"), columns, where, having)
}

// allNewestRows returns a query for the newest row of every service, written so that ClickHouse answers it from the table's projection
// "newest". It is slower than newestRows for a few services, but it does not read a thousand rows for each service.
func (db *DB) allNewestRows(table, columns string) string {
	// The maximum of a tuple is the tuple of the newest row, provided that columns begins with the times. Unpack it into columns again.
	fields := strings.Split(columns, ", ")
	for i, name := range fields {
		fields[i] = fmt.Sprintf("row.%d AS %s", i+1, name)
	}
	return fmt.Sprintf("SELECT service, %s FROM (SELECT service, max((%s)) AS row FROM %s GROUP BY service)", strings.Join(fields, ", "), columns, db.table(table))
}

// allNewestSizes is newestSizes for all services. It tries allNewestRows first. While ClickHouse is still building the projection, as after
// an upgrade, that query takes ten times as long as the one of newestSizes. So it gets only half of the usual time, and newestSizes is the
// fallback if it takes too much time or memory.
func (db *DB) allNewestSizes(ctx context.Context) ([]model.Service, error) {
	brief, cancel := context.WithTimeout(ctx, queryTimeout/2)
	defer cancel()
	rows := db.allNewestRows("service_allocations", "since, arrived_at, updated_at, cpu_millis, memory_bytes, replicas, labels")
	services, _, err := db.readNewest(brief, "("+rows+") WHERE "+hasValidName+" ORDER BY service", db.readAllDetails)
	if IsOverload(err) {
		services, _, err = db.newestSizes(ctx, "true", time.Time{}, 0)
	}
	return services, err
}

// newestSizes returns the newest size of each service that matches an SQL condition, if that size was stored after since. hasFuture says
// whether any of them is dated in the future. A limit of 0 means no limit.
func (db *DB) newestSizes(ctx context.Context, where string, since time.Time, limit int) (services []model.Service, hasFuture bool, err error) {
	// These variables are pieces of SQL. The subquery picks services by where and having. The outer query then keeps the newest rows that
	// meet isNew, and page cuts them to the limit.
	//
	// Without since, the outer query drops nothing, so the subquery can stop at the limit too. With since, the subquery picks the services
	// with any new row. That row may be dated in the past, so isNew checks that the service's newest row is new as well.
	having, isNew, page := hasValidName, "true", ""
	if limit > 0 {
		page = fmt.Sprint(" ORDER BY service LIMIT ", limit)
	}
	if since.IsZero() {
		having += page
	} else {
		where += fmt.Sprintf(" AND service IN (SELECT service FROM %s WHERE arrived_at > %s)", db.table("service_allocations"), timeSQL(since))
		isNew = "greatest(arrived_at, since) > " + timeSQL(since)
	}
	return db.readNewest(ctx, fmt.Sprintf("(%s) WHERE %s%s", db.newestRows("*, since, arrived_at", where, having), isNew, page), db.readDetailsOf)
}

// readDetailsFunc reads the details that belong to the given row of each service.
type readDetailsFunc func(ctx context.Context, newest map[string]allocation) (map[string]details, error)

// readNewest reads services with their details. rows is the SQL after FROM, and has to select the newest row of each service.
func (db *DB) readNewest(ctx context.Context, rows string, readDetails readDetailsFunc) (services []model.Service, hasFuture bool, err error) {
	sql := fmt.Sprintf("SELECT service, %s, labels, now64(3) FROM %s", allocationNumbers, rows)
	var (
		names  []string
		newest = map[string]allocation{}
		name   string
		a      allocation
		now    time.Time
	)
	err = db.scan(ctx, sql, func() {
		names, newest[name], hasFuture = append(names, name), a, hasFuture || a.since > now.UnixMilli()
	}, &name, &a.cpu, &a.memory, &a.replicas, &a.updated, &a.since, &a.arrived, &a.labels, &now)
	if err != nil {
		return nil, false, err
	}
	found, err := readDetails(ctx, newest)
	if err != nil {
		return nil, false, err
	}
	for _, name := range names {
		a := newest[name]
		services = append(services, a.toService(name, found[name], now))
	}
	// If several workloads map to one service (a conflict), add which component has found that.
	if err := db.readReporters(ctx, services); err != nil {
		return nil, false, err
	}
	return services, hasFuture, nil
}

// SaveSizes stores new sizes of services. A Time that is zero or in the future means now, by ClickHouse's clock. Of several sizes of a
// service with the same time, the last one counts.
//
// If a Service sets none of Limits, Workload, Origin, Source, Conflict and Asleep, no details are stored. It then inherits the earlier
// details, like a row from a plain INSERT. Otherwise all six are stored as they are.
func (db *DB) SaveSizes(ctx context.Context, services []model.Service) error {
	if len(services) == 0 {
		return nil
	}
	var now, lastArrival time.Time
	if err := db.scanOne(ctx, "SELECT now64(3, 'UTC'), max(arrived_at) FROM "+db.table("service_allocations"), &now, &lastArrival); err != nil {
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
	// The sizes are inserted last, so that a reader who sees a size also sees its details, and who has reported its conflict.
	if err := db.saveReporters(ctx, services, now); err != nil {
		return err
	}
	if err := db.insertRows(ctx, "service_allocation_details", detailColumns, detailRows); err != nil {
		return err
	}
	err := db.insertRows(ctx, "service_allocations", "service, cpu_millis, memory_bytes, replicas, labels, updated_at", allocationRows)
	if err != nil || lastArrival.Sub(now) < time.Second {
		return err
	}
	// Some stored row has arrived "in the future", so ClickHouse's clock was ahead. Such rows may hide the new ones.
	return db.supersedeFuture(ctx)
}

// updateTimes returns updated_at for each size. The times of one service all differ, because the time links a row to its details.
func updateTimes(services []model.Service, now time.Time) []time.Time {
	type key struct {
		service string
		millis  int64
	}
	taken := make(map[key]bool, len(services))
	times := make([]time.Time, len(services))
	for i, service := range services {
		row := key{service.Name, service.Time.UnixMilli()}
		if service.Time.UTC().Year() < 2000 || service.Time.After(now) { // the same rule as for the column since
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
