package clickhouse

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
)

// The current size of a service is its row with the latest time in the column since. Suppose that ClickHouse's clock was a day ahead for a
// while. The rows from that period would hide every size that is written during the next day.
//
// So a size that is written after such a row gets a copy, which is dated one millisecond after that row. All readers then find the copy,
// and no row has to be changed. For example, on Monday a service has these rows:
//   - A, 1Gi, is inserted first, but is wrongly dated Tuesday 10:00.
//   - B, 2Gi, is inserted when the clock is right again, and is dated Monday 11:00. A hides it.
//   - supersedeFuture adds a copy of B, dated Tuesday 10:00:00.001. The current size is now 2Gi.
//
// For the list of past sizes, withoutSuperseded removes A and the copy, which leaves B at its true time. Settings have the same problem
// with clocks, which SaveSettings solves with readFutureSettings.
//
// A service is one container of a workload, and its sizes are the rows of service_allocations. A row has three times: updated_at is when
// the writer says that the size began, arrived_at is when the row was inserted, and since is updated_at, but normally no later than the
// insert. Settings are the amounts of memory that programs such as a JVM are configured to use.

// supersedeFuture inserts that copy for each service whose latest size was written after a row that is dated in the future. ClickHouse's
// _block_number gives the order of the inserts, whatever the clock said.
func (db *DB) supersedeFuture(ctx context.Context) error {
	// For each service, last and last_block are the time and the insert number of the row with the latest date. present is the newest row
	// that is not dated in the future, and present.6 is its insert number.
	sql := fmt.Sprintf(`INSERT INTO %[1]s (service, cpu_millis, memory_bytes, replicas, labels, updated_at, since)
		SELECT service, present.1, present.2, present.3, present.4, present.5, last + INTERVAL 1 MILLISECOND FROM (
			SELECT service, max(since) AS last, argMax(_block_number, (since, arrived_at)) AS last_block,
				argMaxIf((cpu_millis, memory_bytes, replicas, labels, updated_at, _block_number), (since, arrived_at, updated_at), since <= now64(3)) AS present
			FROM %[1]s WHERE since > now64(3) - INTERVAL 90 DAY AND service IN (SELECT service FROM %[1]s WHERE arrived_at > now64(3))
			GROUP BY service)
		WHERE last > now64(3) AND present.6 > last_block`, db.table("service_allocations"))
	// since is a materialized column, which an insert may only write with this setting.
	return db.exec(requireSetting(ctx, "insert_allow_materialized_columns"), sql)
}

// withoutSuperseded removes the copies of supersedeFuture from a service's rows, which are oldest first. It also removes the wrongly dated
// rows between each copy and its original. A copy is the only kind of row that is dated after its arrival.
func withoutSuperseded(rows []allocation) []allocation {
	for i := len(rows) - 1; i > 0; i-- {
		if rows[i].since <= rows[i].arrived {
			continue
		}
		// rows[i] is a copy. Find its original, drop everything after that up to and including the copy, and go on at the original.
		for k, row := range slices.Backward(rows[:i]) {
			if row.since <= row.arrived && row.updated == rows[i].updated && row.size() == rows[i].size() {
				rows, i = slices.Concat(rows[:k+1], rows[i+1:]), k+1
				break
			}
		}
	}
	return rows
}

// futureSetting is the key and the version of a row of service_settings that is dated in the future.
type futureSetting struct {
	fromEngine      bool // the column from_engine, which is part of the key
	since, reported time.Time
	present         time.Time // the column since of the newest row that is not in the future
}

// readFutureSettings returns the stored rows that are dated in the future, for the services of the given settings.
func (db *DB) readFutureSettings(ctx context.Context, settings []model.Setting, now time.Time) (map[string][]futureSetting, error) {
	services := make([]string, len(settings))
	for i, s := range settings {
		services[i] = s.Service
	}
	var (
		found   = map[string][]futureSetting{}
		service string
		row     futureSetting
	)
	sql := fmt.Sprintf(`SELECT service, from_engine, row.1, row.2, present FROM (
			SELECT service, from_engine, groupArrayIf((since, reported_at), greatest(since, reported_at) > %[3]s) AS rows, maxIf(since, since <= %[3]s) AS present
			FROM %[1]s WHERE %[2]s GROUP BY service, from_engine)
		ARRAY JOIN rows AS row`, db.table("service_settings"), oneOf(services), timeSQL(now.Add(time.Second)))
	return found, db.scan(ctx, sql, func() { found[service] = append(found[service], row) }, &service, &row.fromEngine, &row.since, &row.reported, &row.present)
}
