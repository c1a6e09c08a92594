package clickhouse

import (
	"context"
	"fmt"
	"time"

	"github.com/ClickHouse/ch-go/proto"
)

// This file reads the rows of recommendation_signals and service_trouble, which are thinned out as they come. ClickHouse would take
// longer to plan that than to send the rows of most services, and gigabytes for a tenant whose services crash all day.

// moment is the rows of one replica at one time.
type moment struct {
	millis    int64
	replica   string
	discarded bool
	rows      []signalRow
}

type signalRow struct {
	metric  string
	value   float64
	arrived int64 // milliseconds
}

// momentQuery asks for the rows of some services from a time on.
type momentQuery struct {
	table, value, where string
	services            []string
	from                time.Time
}

// readMoments calls yield with the moments of each service, oldest first, and with its place among the services. A moment is only
// valid during the call.
func (db *DB) readMoments(ctx context.Context, h *histories, q momentQuery, yield func(place uint32, m *moment)) error {
	var (
		place           proto.ColUInt32
		millis, arrived proto.ColInt64
		replica         proto.ColStr
		metric          = new(proto.ColStr).LowCardinality()
		value           proto.ColFloat64
	)
	open := make([]moment, len(q.services))
	end := func(place uint32) {
		if m := &open[place]; len(m.rows) > 0 {
			m.discarded = h.discards.cover(q.services[place], m.millis)
			yield(place, m)
			m.rows = m.rows[:0]
		}
	}
	sql := fmt.Sprintf(`%s, toUnixTimestamp64Milli(ts), CAST(replica, 'String'), metric_name, %s, toUnixTimestamp64Milli(arrived_at)
		FROM %s WHERE service IN names AND ts >= %s AND (%s) ORDER BY service, ts, replica`, selectPlace(q.services), q.value, db.table(q.table), instant(q.from), q.where)
	err := db.query(ctx, sql, func(i int) {
		m := &open[place[i]]
		if m.millis != millis[i] {
			end(place[i])
		}
		if name := replica.RowBytes(i); m.replica != string(name) {
			end(place[i])
			m.replica = string(name)
		}
		m.millis, m.rows = millis[i], append(m.rows, signalRow{metric.Row(i), value[i], arrived[i]})
	}, &place, &millis, &replica, metric, &value, &arrived)
	for i := range open {
		end(uint32(i))
	}
	return err
}
