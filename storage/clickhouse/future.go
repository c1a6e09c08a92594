package clickhouse

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
)

// The row with the latest time is the size of a service. If ClickHouse's clock was ahead for a while, the rows of that time would
// hide all that are written until their time has come. So a size that is written after them gets a copy that is dated just behind
// them. All readers then find that copy, and no row is changed.

// supersedeFuture copies the sizes that have been written after one that is dated in the future. The number of a row's
// block tells the order of the inserts, whatever the clock said.
func (db *DB) supersedeFuture(ctx context.Context) error {
	sql := fmt.Sprintf(`INSERT INTO %[1]s (service, cpu_millis, memory_bytes, replicas, labels, updated_at, since)
		SELECT service, present.1, present.2, present.3, present.4, present.5, last + INTERVAL 1 MILLISECOND FROM (
			SELECT service, max(since) AS last, argMax(_block_number, (since, arrived_at)) AS last_block,
				argMaxIf((cpu_millis, memory_bytes, replicas, labels, updated_at, _block_number), (since, arrived_at, updated_at), since <= now64(3)) AS present
			FROM %[1]s WHERE since > now64(3) - INTERVAL 90 DAY AND service IN (SELECT service FROM %[1]s WHERE arrived_at > now64(3))
			GROUP BY service)
		WHERE last > now64(3) AND present.6 > last_block`, db.table("service_allocations"))
	return db.exec(requireSetting(ctx, "insert_allow_materialized_columns"), sql)
}

// withoutSuperseded drops the copies from the rows of a service, and the rows that lie between a copy and its original. Only a copy
// is dated after its arrival.
func withoutSuperseded(rows []allocation) []allocation {
	for i := len(rows) - 1; i > 0; i-- {
		if rows[i].since <= rows[i].arrived {
			continue
		}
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
	fromEngine      bool
	since, reported time.Time
	present         time.Time // the since of the newest row that is not in the future
}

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
		ARRAY JOIN rows AS row`, db.table("service_settings"), oneOf(services), instant(now.Add(time.Second)))
	return found, db.scan(ctx, sql, func() { found[service] = append(found[service], row) }, &service, &row.fromEngine, &row.since, &row.reported, &row.present)
}
