package clickhouse

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"
)

// presence says which services of a batch have rows in the tables where most have none.
type presence struct {
	signals, trouble, settings, advice, discards []string
	// These count the signals and the trouble of each service before signalsSettledAt, and from then on.
	settledRows, recentRows map[string]int
}

// readPresence asks all these tables in one query. The queries that summarize their rows cost ClickHouse more to plan than that,
// even when there is nothing to summarize.
//
// If a table is missing or forbidden, all services count as present everywhere, so that the read of each table meets its own error.
func (db *DB) readPresence(ctx context.Context, services []string, now time.Time) (presence, error) {
	p := presence{settledRows: map[string]int{}, recentRows: map[string]int{}}
	counts, none := "count(), countIf(ts < "+instant(signalsSettledAt(now))+")", "toUInt64(0), toUInt64(0)"
	tables := []struct {
		name, counts string
		services     *[]string
	}{
		{"recommendation_signals", counts, &p.signals},
		{"service_trouble", counts, &p.trouble},
		{"service_settings", none, &p.settings},
		{"service_advice", none, &p.advice},
		{"service_group_advice", none, &p.advice},
		{"signal_discards", none, &p.discards},
	}
	selects := make([]string, len(tables))
	for i, table := range tables {
		selects[i] = fmt.Sprintf("SELECT %d, service, %s FROM %s WHERE service IN names GROUP BY service", i, table.counts, db.table(table.name))
	}
	var (
		table         uint8
		service       string
		rows, settled uint64
	)
	sql := "WITH " + nameList(services) + " AS names " + strings.Join(selects, " UNION ALL ")
	err := db.scan(ctx, sql, func() {
		*tables[table].services = append(*tables[table].services, service)
		p.recentRows[service] += int(rows - settled)
		if settled > 0 {
			p.settledRows[service] += int(settled)
		}
	}, &table, &service, &rows, &settled)
	if errors.Is(err, ErrSetup) {
		return presence{signals: services, trouble: services, settings: services, advice: services, discards: services}, nil
	} else if err != nil {
		return presence{}, err
	}
	p.advice = validNames(p.advice) // each once, or the list may not fit into a query
	return p, nil
}
