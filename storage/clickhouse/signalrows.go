package clickhouse

import (
	"context"
	"fmt"
	"time"

	"github.com/ClickHouse/ch-go/proto"
)

// This file streams the rows of recommendation_signals (such as OOM kills) and service_trouble (incidents, such as crashes). The callers in
// signals.go and incidents.go thin the rows out as they arrive. Doing that in SQL would be worse: for most services, ClickHouse would take
// longer to plan the query than to send the rows, and it would need gigabytes for a tenant whose services crash all day.

// moment holds the rows that one replica of a service has with the same timestamp. They may be of different metrics, or repeated reports of
// one.
type moment struct {
	millis    int64 // the timestamp, in Unix milliseconds
	replica   string
	discarded bool // a person has declared the signals of that time wrong
	rows      []signalRow
}

type signalRow struct {
	metric  string
	value   float64
	arrived int64 // when ClickHouse has stored the row, in Unix milliseconds
}

// momentQuery asks for the rows of some services from a time on.
type momentQuery struct {
	table, value, where string // value is the SQL for signalRow.value, and where is a further condition
	services            []string
	from                time.Time
}

// readMoments calls yield with the moments of each service, oldest first, and with the service's index in q.services. A moment is only
// valid during the call.
func (db *DB) readMoments(ctx context.Context, h *histories, q momentQuery, yield func(position uint32, m *moment)) error {
	var (
		position        proto.ColUInt32
		millis, arrived proto.ColInt64
		replica         proto.ColStr
		metric          = new(proto.ColStr).LowCardinality()
		value           proto.ColFloat64
	)
	// current has the moment that is being collected for each service. The rows are sorted, so a moment is complete when a row has another
	// time or replica. flush then passes it on, and reuses its memory.
	current := make([]moment, len(q.services))
	flush := func(position uint32) {
		if m := &current[position]; len(m.rows) > 0 {
			m.discarded = h.discards.cover(q.services[position], m.millis)
			yield(position, m)
			m.rows = m.rows[:0]
		}
	}
	// selectPosition begins the query. It defines the list names, and selects the index of the row's service as the first column.
	sql := fmt.Sprintf(`%s, toUnixTimestamp64Milli(ts), CAST(replica, 'String'), metric_name, %s, toUnixTimestamp64Milli(arrived_at)
		FROM %s WHERE service IN names AND ts >= %s AND (%s) ORDER BY service, ts, replica`, selectPosition(q.services), q.value, db.table(q.table), timeSQL(q.from), q.where)
	err := db.query(ctx, sql, func(i int) {
		m := &current[position[i]]
		if m.millis != millis[i] {
			flush(position[i])
		}
		if name := replica.RowBytes(i); m.replica != string(name) {
			flush(position[i])
			m.replica = string(name)
		}
		m.millis, m.rows = millis[i], append(m.rows, signalRow{metric.Row(i), value[i], arrived[i]})
	}, &position, &millis, &replica, metric, &value, &arrived)
	// No row follows the last moment of each service.
	for i := range current {
		flush(uint32(i))
	}
	return err
}
