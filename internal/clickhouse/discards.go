package clickhouse

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
)

// This file has what keeps the signals of a faulty source from counting.

// CountSignals returns how many signals each service has from start to end, discarded ones included.
func (db *DB) CountSignals(ctx context.Context, start, end time.Time) (map[string]int64, error) {
	var (
		counts  = map[string]int64{}
		service string
		count   uint64
	)
	sql := fmt.Sprintf("SELECT service, uniqExact(ts, replica, metric_name) FROM %s WHERE toUnixTimestamp64Milli(ts) BETWEEN %d AND %d GROUP BY service",
		db.table("recommendation_signals"), start.UnixMilli(), end.UnixMilli())
	return counts, db.scan(ctx, sql, func() { counts[service] = int64(count) }, &service, &count)
}

// DiscardSignals makes reads leave out the signals that services have from start to end.
func (db *DB) DiscardSignals(ctx context.Context, services []string, start, end time.Time) error {
	var rows [][]any
	for _, service := range services {
		rows = append(rows, []any{service, start, end})
	}
	return db.insertRows(ctx, "signal_discards", "service, start_time, end_time", rows)
}

type period struct{ start, end time.Time }

// discards holds the periods whose signals do not count, by service.
type discards map[string][]period

func (d discards) cover(service string, at time.Time) bool {
	return slices.ContainsFunc(d[service], func(p period) bool { return !at.Before(p.start) && !at.After(p.end) })
}

func (db *DB) readDiscards(ctx context.Context, services []string, since time.Time) (discards, error) {
	var (
		found   = discards{}
		service string
		p       period
	)
	sql := fmt.Sprintf("SELECT service, start_time, end_time FROM %s WHERE %s AND end_time >= toDateTime(%d)",
		db.table("signal_discards"), oneOf(services), max(0, since.Unix()))
	return found, db.scan(ctx, sql, func() { found[service] = append(found[service], p) }, &service, &p.start, &p.end)
}

// dropDiscarded drops the discarded signals of services.
func (db *DB) dropDiscarded(ctx context.Context, h *histories, services []string) error {
	services = h.selectServices(services, func(*model.History) bool { return true })
	if len(services) == 0 {
		return nil
	}
	discarded, err := db.readDiscards(ctx, services, h.now.Add(-signalWindow))
	if err := db.tolerateRead(h, "signal_discards", err); err != nil {
		return err
	}
	for service := range discarded {
		history := h.found[service]
		isDiscarded := func(s recommender.Signal) bool { return discarded.cover(service, s.Time) }
		history.Signals, history.NearLimit = slices.DeleteFunc(history.Signals, isDiscarded), slices.DeleteFunc(history.NearLimit, isDiscarded)
		history.Trouble = slices.DeleteFunc(history.Trouble, func(t recommender.Trouble) bool { return discarded.cover(service, t.Time) })
	}
	return nil
}
